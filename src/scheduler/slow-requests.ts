import { limits } from '../base/limits.ts';
import type { TurnClock, Worker, WorkQueue } from './work-queue.ts';

/** A session with a postponed slow request. */
export interface SlowSession {
  /** The client's address, without the port. */
  readonly peerHost: string;
  /** Runs the request. Calls `onOutcome` once, when the outcome is final. */
  runSlow(onOutcome: () => void): void;
}

interface SlowRequestsOptions {
  readonly clock: TurnClock;
  /** The queue in which slow requests run, together with those of other nodes. */
  readonly queue: WorkQueue;
  readonly isLeaderMissing: () => boolean;
}

/**
 * Admits the slow requests of this node's clients one at a time: each starts when the outcome of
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
  readonly #options: SlowRequestsOptions;
  readonly #sessions: SlowSession[] = [];
  #runningCount = 0;
  /** When the first of the running requests started. */
  #busySinceMicros = 0;
  #lastHost = '';

  constructor(options: SlowRequestsOptions) {
    this.#options = options;
  }

  /** A session must not be added again before its request has run. */
  add(session: SlowSession): void {
    this.#sessions.push(session);
    this.maybeQueue();
  }

  work(): void {
    const other = this.#sessions.findIndex(({ peerHost }) => peerHost !== this.#lastHost);
    const [session] = this.#sessions.splice(Math.max(0, other), 1);
    if (session === undefined) return;
    this.#lastHost = session.peerHost;
    if (this.#runningCount === 0) this.#busySinceMicros = this.#options.clock.micros;
    this.#runningCount += 1;
    session.runSlow(() => {
      this.#runningCount -= 1;
      this.maybeQueue();
    });
    this.maybeQueue();
  }

  /** Queues the next request if it may start. Called in every turn. */
  maybeQueue(): void {
    if (this.#sessions.length === 0) return;
    if (this.#runningCount === 0 || this.#isStuckWithoutLeader()) this.#options.queue.add(this);
  }

  #isStuckWithoutLeader(): boolean {
    const { clock, isLeaderMissing } = this.#options;
    const busyMicros = clock.micros - this.#busySinceMicros;
    return busyMicros >= limits.slowRequestWaitMs * 1_000 && isLeaderMissing();
  }
}
