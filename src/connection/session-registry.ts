import { assert } from '../base/errors.ts';
import { type Linked, LinkedList } from '../base/linked-list.ts';
import { heldBytesOf } from '../commands/connection/client.ts';
import type { Session } from '../commands/connection/session.ts';
import type { ServerPort } from '../commands/context.ts';
import type { Connection } from './connection.ts';

type SessionsPort = ServerPort['sessions'];

/** How long a closing session waits for a client that doesn't read its replies. */
const closingMsMax = 10_000;

/** The results of the last visit to a session. */
interface Visit extends Linked<Visit> {
  /**
   * Undefined once it has closed. V8 frees the former entries of a busy map only in a full
   * collection, and many HTTP requests have their own session.
   */
  session: Session<Connection> | undefined;
  isActive: boolean;
  heldBytes: number;
  lastActiveAtMs: number;
  /** The session is visited again when the idle timeout has passed since this time. */
  sinceMs: number;
}

/**
 * All sessions of the process. The periodic checks visit only those that are active or reach the
 * idle timeout, so idle connections take no CPU time.
 */
export class SessionRegistry implements SessionsPort {
  /** How many sessions have lost their sockets, but still run requests. */
  lostCount = 0;
  readonly #visits = new Map<number, Visit>();
  /** May include closed sessions. A `Set` would leave its former tables in V8's old generation. */
  readonly #active: Visit[] = [];
  /** Ordered by `sinceMs`, to within the interval of `sweep`. */
  readonly #byIdleTime = new LinkedList<Visit>();
  #lastId = 0;
  #heldBytes = 0;
  #onEmpty: (() => void) | undefined;

  get size(): number {
    return this.#visits.size;
  }

  /** Memory used by all connections, as of the last call to `limitMemory`. */
  get heldBytes(): number {
    return this.#heldBytes;
  }

  /** Returns an id that no session of this process has had. */
  nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  find(id: number): Session<Connection> | undefined {
    return this.#visits.get(id)?.session;
  }

  /**
   * Iterates over the sessions in the order in which they connected. Sessions may close during the
   * iteration.
   */
  *all(): Iterable<Session<Connection>> {
    for (const { session } of this.#visits.values()) if (session !== undefined) yield session;
  }

  add(session: Session<Connection>): void {
    const { lastActiveAtMs } = session;
    const visit: Visit = {
      session,
      isActive: false,
      heldBytes: 0,
      lastActiveAtMs,
      sinceMs: lastActiveAtMs,
      older: undefined,
      newer: undefined,
    };
    this.#visits.set(session.id, visit);
    this.#byIdleTime.add(visit);
  }

  /** Includes the session in the checks, until `Connection.tryRest` succeeds. */
  wake(session: Session<Connection>): void {
    const visit = this.#visits.get(session.id);
    if (visit === undefined || visit.isActive) return;
    visit.isActive = true;
    this.#active.push(visit);
  }

  remove(session: Session<Connection>): void {
    const visit = this.#visits.get(session.id);
    if (visit === undefined) return;
    this.#heldBytes -= visit.heldBytes;
    this.#byIdleTime.delete(visit);
    this.#visits.delete(session.id);
    visit.session = undefined;
    if (this.#visits.size === 0) {
      this.#onEmpty?.();
      this.#onEmpty = undefined;
    }
  }

  /** Calls `listener` once, as soon as no session is left. */
  onEmpty(listener: () => void): void {
    if (this.#visits.size === 0) listener();
    else this.#onEmpty = listener;
  }

  /**
   * Closes sessions that have been idle for more than `idleMsMax` (0: never), except those without
   * an idle timeout. Also closes those that are closing, but whose client has stopped reading.
   */
  sweep(nowMs: number, idleMsMax: number): void {
    for (const visit of this.#active) {
      const { session } = visit;
      if (session === undefined) continue;
      if (session.lastActiveAtMs !== visit.lastActiveAtMs)
        this.#requeue(visit, session.lastActiveAtMs);
      closeIfOverdue(session, nowMs, idleMsMax);
    }
    while (idleMsMax > 0) {
      const visit = this.#byIdleTime.oldest;
      // If the wall clock was set back, a time in the future must not hold up the other sessions.
      if (visit === undefined || Math.abs(nowMs - visit.sinceMs) <= idleMsMax) return;
      this.#requeue(visit, nowMs);
      closeIfOverdue(sessionOf(visit), nowMs, idleMsMax);
    }
  }

  /**
   * Closes the connections that use the most memory until the rest use at most `bytesMax`, as Redis
   * does for `maxmemory-clients`. A client that only takes locks uses almost no memory. Call it
   * after `sweep`, because it ends the visits to the sessions that have come to rest.
   */
  limitMemory(bytesMax: number, subscriptions: ServerPort['subscriptions']): void {
    for (const visit of this.#active.splice(0)) {
      const { session } = visit;
      if (session === undefined) continue;
      const bytes = heldBytesOf(session, subscriptions);
      this.#heldBytes += bytes - visit.heldBytes;
      visit.heldBytes = bytes;
      visit.isActive = !session.connection.tryRest();
      if (visit.isActive) this.#active.push(visit);
    }
    if (this.#heldBytes <= bytesMax) return;
    const visits = [...this.#visits.values()].filter(({ heldBytes }) => heldBytes > 0);
    for (const { session } of visits.sort((one, other) => other.heldBytes - one.heldBytes)) {
      if (this.#heldBytes <= bytesMax) break;
      session?.connection.close('evicted because all clients together exceed maxmemory-clients');
    }
  }

  #requeue(visit: Visit, sinceMs: number): void {
    visit.lastActiveAtMs = sessionOf(visit).lastActiveAtMs;
    visit.sinceMs = sinceMs;
    this.#byIdleTime.delete(visit);
    this.#byIdleTime.add(visit);
  }
}

function sessionOf({ session }: Visit): Session<Connection> {
  assert(session !== undefined, 'a closed session gets no visit');
  return session;
}

function closeIfOverdue(
  { connection, lastActiveAtMs }: Session<Connection>,
  nowMs: number,
  idleMsMax: number,
): void {
  if (connection.closing) {
    if (connection.measureUnreadMs(nowMs) > closingMsMax) connection.close('connection error');
  } else if (idleMsMax > 0 && nowMs - lastActiveAtMs > idleMsMax && !connection.mayBeIdle) {
    connection.close('idle timeout');
  }
}
