import { limits } from '../base/limits.ts';
import type { Turn, Worker } from '../scheduler/turn.ts';

/** A session with a postponed slow request. */
export interface SlowSession {
  /** The client's address, without the port. */
  readonly peerHost: string;
  /** Runs the request. Calls `onOutcome` once, when the outcome is final. */
  runSlow(onOutcome: () => void): void;
}

/**
 * Runs the slow requests of this node's clients one at a time: each one starts when the outcome of
 * the previous one is known, even if they run on other nodes. So this node never keeps a leader
 * busy with several of them. Client addresses take turns, so that a client with many connections
 * doesn't delay the others.
 *
 * Without a leader, a request can't run, and fails after `leaderWaitMs`. If a request has no
 * outcome after one second for that reason, all others start at once. Otherwise, each would have to
 * wait for the timeouts of all requests before it.
 */
export class SlowRequests implements Worker {
  isQueued = false;
  readonly #turn: Turn;
  readonly #isLeaderMissing: () => boolean;
  readonly #sessions: SlowSession[] = [];
  #runningCount = 0;
  /** When the first of the running requests started. */
  #busySinceMs = 0;
  #timer: NodeJS.Timeout | undefined;
  #lastHost = '';

  /** @param isLeaderMissing whether a partition has no leader as far as this node knows */
  constructor(turn: Turn, isLeaderMissing: () => boolean) {
    this.#turn = turn;
    this.#isLeaderMissing = isLeaderMissing;
  }

  /** A session must not be added again before its request has run. */
  add(session: SlowSession): void {
    this.#sessions.push(session);
    this.#startNextIfIdle();
  }

  work(): void {
    const other = this.#sessions.findIndex(({ peerHost }) => peerHost !== this.#lastHost);
    const [session] = this.#sessions.splice(Math.max(0, other), 1);
    if (session === undefined) return;
    this.#lastHost = session.peerHost;
    if (this.#runningCount === 0) {
      this.#busySinceMs = performance.now();
      this.#timer = setInterval(() => this.#startNextIfIdle(), leaderCheckMs).unref();
    }
    this.#runningCount += 1;
    session.runSlow(() => {
      this.#runningCount -= 1;
      if (this.#runningCount === 0) clearInterval(this.#timer);
      this.#startNextIfIdle();
    });
    this.#startNextIfIdle();
  }

  #startNextIfIdle(): void {
    if (this.#sessions.length === 0) return;
    if (this.#runningCount === 0 || this.#isStuckWithoutLeader) this.#turn.enqueueSlow(this);
  }

  get #isStuckWithoutLeader(): boolean {
    const busyMs = performance.now() - this.#busySinceMs;
    return busyMs >= limits.slowRequestWaitMs && this.#isLeaderMissing();
  }
}

/** How often to check whether there is a leader. */
const leaderCheckMs = 100;
