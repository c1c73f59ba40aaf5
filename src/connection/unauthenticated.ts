import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import type { Session } from '../commands/connection/session.ts';

/**
 * All unauthenticated sessions of this node. Anyone who can reach the port can open them, so
 * together they get only as much as one client: a small part of each turn
 * (`Turn.unauthenticated`), and one budget of memory for their requests.
 */
export class UnauthenticatedSessions {
  /** Requests that a session may run before the next session's turn: enough to authenticate. */
  readonly quota = 16;
  /** How often each session has exceeded its quota. The oldest connection comes first. */
  readonly #excessCounts = new Map<Session, number>();

  /** The query buffer limit of each session. */
  get queryBytesMax(): number {
    const bytesEach = limits.unauthenticatedTotalBytesMax / this.#excessCounts.size;
    return Math.min(limits.unauthenticatedQueryBytesMax, bytesEach);
  }

  add(session: Session): void {
    // HTTP has its own limits, and such a session takes no place among `maxclients`.
    if (!session.isInternal) this.#excessCounts.set(session, 0);
  }

  /** Called when a session has authenticated or closed. */
  remove(session: Session): void {
    this.#excessCounts.delete(session);
  }

  /**
   * Closes the oldest unauthenticated connection, unless it has had too little time to log in.
   *
   * @returns whether a connection was closed
   */
  makeRoom(nowMs: number): boolean {
    for (const session of this.#excessCounts.keys()) {
      if (nowMs - session.connectedAtMs < limits.loginMs) break;
      session.connection.close('not authenticated while maxclients was reached');
      return true;
    }
    return false;
  }

  /**
   * Notes that a session has requests left after its quota, and closes it if it floods the server.
   * Redis closes such a connection after about 500 requests.
   */
  countExcess(session: Session): void {
    const count = (this.#excessCounts.get(session) ?? 0) + 1;
    if (count > excessCountMax) session.connection.close('too many requests before authentication');
    else if (this.#excessCounts.has(session)) this.#excessCounts.set(session, count);
  }
}

const excessCountMax = 10;

/** Counts wrong passwords by client address. */
export class FailedLogins {
  readonly #failures = new RecentMap<string, Failures>(limits.failedLoginAddressCountMax);

  /** Returns how many wrong passwords the address has sent recently, including this one. */
  add(address: string, nowMs: number): number {
    const known = this.#failures.find(address);
    const isRecent = known !== undefined && nowMs - known.atMs < forgottenMs;
    const count = isRecent ? known.count + 1 : 1;
    this.#failures.set(address, { count, atMs: nowMs }, 1);
    return count;
  }
}

interface Failures {
  readonly count: number;
  readonly atMs: number;
}

const forgottenMs = 600_000;

/**
 * Returns how long to delay the reply to a wrong password. Only failed logins are delayed, so
 * clients that share an address with an attacker can still log in.
 */
export function loginDelayMs(failureCount: number): number {
  const delayMs = limits.failedLoginDelayMsMin * 2 ** (failureCount - 1);
  return Math.min(limits.failedLoginDelayMsMax, delayMs);
}
