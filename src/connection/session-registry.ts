import { heldBytesOf } from '../commands/connection/client.ts';
import type { Session } from '../commands/connection/session.ts';
import type { ServerPort } from '../commands/context.ts';
import type { Connection } from './connection.ts';

type SessionsPort = ServerPort['sessions'];

/** How long a closing session waits for a client that doesn't read its replies. */
const closingMsMax = 10_000;

/** All sessions of the process. */
export class SessionRegistry implements SessionsPort {
  readonly #sessions = new Map<number, Session<Connection>>();
  #lastId = 0;
  #heldBytes = 0;
  #onEmpty: (() => void) | undefined;

  get size(): number {
    return this.#sessions.size;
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
    return this.#sessions.get(id);
  }

  /**
   * Iterates over the sessions in the order in which they connected. Sessions may close during the
   * iteration.
   */
  all(): Iterable<Session<Connection>> {
    return this.#sessions.values();
  }

  add(session: Session<Connection>): void {
    this.#sessions.set(session.id, session);
  }

  remove(session: Session<Connection>): void {
    this.#sessions.delete(session.id);
    if (this.#sessions.size === 0) {
      this.#onEmpty?.();
      this.#onEmpty = undefined;
    }
  }

  /** Calls `listener` once, as soon as no session is left. */
  onEmpty(listener: () => void): void {
    if (this.#sessions.size === 0) listener();
    else this.#onEmpty = listener;
  }

  /**
   * Closes sessions that have been idle for more than `idleMsMax` (0: never), except those without
   * an idle timeout. Also closes those that are closing, but whose client has stopped reading.
   */
  sweep(nowMs: number, idleMsMax: number): void {
    for (const { connection, lastActiveAtMs } of this.#sessions.values()) {
      const idleMs = nowMs - lastActiveAtMs;
      if (connection.closing) {
        if (connection.measureUnreadMs(nowMs) > closingMsMax) connection.close('connection error');
      } else if (idleMsMax > 0 && idleMs > idleMsMax && !connection.mayBeIdle) {
        connection.close('idle timeout');
      }
    }
  }

  /**
   * Closes the connections that use the most memory until the rest use at most `bytesMax`, as Redis
   * does for `maxmemory-clients`. A client that only takes locks uses almost no memory.
   */
  limitMemory(bytesMax: number, subscriptions: ServerPort['subscriptions']): void {
    const bytesOf = (session: Session): number => heldBytesOf(session, subscriptions);
    let total = 0;
    for (const session of this.#sessions.values()) total += bytesOf(session);
    if (total > bytesMax) {
      const held = [...this.#sessions.values()].map(
        (session) => [session, bytesOf(session)] as const,
      );
      for (const [session, bytes] of held.sort(([, left], [, right]) => right - left)) {
        if (total <= bytesMax) break;
        session.connection.close('evicted because all clients together exceed maxmemory-clients');
        total -= bytes;
      }
    }
    this.#heldBytes = total;
  }
}
