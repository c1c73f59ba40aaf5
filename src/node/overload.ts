import { formatDuration } from '../base/duration-text.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import type { Log } from '../base/log.ts';
import { timing } from '../base/timing.ts';
import { overloadAdvice } from '../commands/server/cluster-view.ts';
import type { Router } from '../routing/router.ts';
import type { Turn } from '../scheduler/turn.ts';

export interface QueueStatus {
  /** How long the oldest request has been waiting for this node. */
  readonly delayMs: number;
  /** The total time for which the node has been overloaded. */
  readonly overloadedMs: number;
}

interface OverloadOptions {
  readonly turn: Turn;
  readonly router: Router;
  readonly log: Log;
}

/**
 * Reports an overload: requests wait for longer than the `Horizon` holds expiry back, so that an
 * extension can lose its lease. It is no `NodeState`, because moving clients or leaders away would
 * overload the other nodes.
 */
export class OverloadWatch {
  readonly #options: OverloadOptions;
  readonly #limiter = new LineLimiter(() => this.#checkedMs);
  #checkedMs = 0;
  #delayMs = 0;
  #overloadedMs = 0;

  constructor(options: OverloadOptions) {
    this.#options = options;
  }

  get status(): QueueStatus {
    return { delayMs: this.#delayMs, overloadedMs: this.#overloadedMs };
  }

  tick(): void {
    const { turn, router, log } = this.#options;
    const { nowMs, nowMicros, horizon } = turn;
    const passedMs = Math.min(nowMs - this.#checkedMs, timing.silentMs);
    this.#checkedMs = nowMs;
    const backlogMs = nowMs - horizon.oldestBacklogMs;
    const routerMs = Math.floor((nowMicros - router.oldestRunnableMicros) / 1_000);
    const ageMs = Math.max(0, backlogMs, routerMs);
    // Suppose that a client has waited a minute for a lock. Its next request is then a minute old,
    // but has only begun to wait for this node. So the delay grows no faster than time passes.
    this.#delayMs = Math.min(ageMs, this.#delayMs + passedMs);
    if (findOverloadMs(this.status) === undefined) return;
    this.#overloadedMs += passedMs;
    if (this.#limiter.admit('node', 'overload') === undefined) return;
    const caller =
      backlogMs > routerMs ? horizon.oldestBacklog?.session : router.findOldestCaller();
    const waited = `a request has waited ${formatDuration(this.#delayMs)}`;
    const details = { client: caller?.peerAddress, clientName: caller?.name };
    log(`this node is overloaded: ${waited}; ${overloadAdvice}`, details, 'warn');
  }
}

/** Returns the delay of a node that is overloaded. */
export function findOverloadMs({ delayMs }: QueueStatus): number | undefined {
  return delayMs > timing.expiryDelayMsMax ? delayMs : undefined;
}
