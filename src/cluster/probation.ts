import { assert } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { timing } from '../base/timing.ts';

export interface ProbationOptions {
  readonly partition: number;
  readonly monotonicMs: () => number;
  readonly log: Log;
  /** Whether the new leader would give the partition back to the node that has lost it. */
  readonly wouldReturn: (change: LeaderChange) => boolean;
}

/** The ids of two nodes that have led a partition one after the other. */
export interface LeaderChange {
  readonly from: number;
  readonly to: number;
}

/**
 * Delays the return of a partition to a node that keeps losing it. Such a node may look healthy as
 * a follower: it stalls only briefly, or its link fails only under a leader's traffic. So the cause
 * of a loss doesn't matter. Every node keeps count, because any of them may win the next election.
 */
export class Probation {
  readonly #options: ProbationOptions;
  /** The last loss of each node. */
  readonly #losses = new Map<number, { readonly atMs: number; readonly waitMs: number }>();
  #leader: { readonly nodeId: number; readonly sinceMs: number } | undefined;

  constructor(options: ProbationOptions) {
    this.#options = options;
  }

  isOver(nodeId: number): boolean {
    const loss = this.#losses.get(nodeId);
    return loss === undefined || this.#options.monotonicMs() - loss.atMs >= loss.waitMs;
  }

  noteLeader(nodeId: number): void {
    const former = this.#leader;
    if (former?.nodeId === nodeId) return;
    const { partition, monotonicMs, log, wouldReturn } = this.#options;
    const nowMs = monotonicMs();
    this.#leader = { nodeId, sinceMs: nowMs };
    if (former === undefined || !wouldReturn({ from: former.nodeId, to: nodeId })) return;
    const last = this.#losses.get(former.nodeId);
    const isRelapse = last !== undefined && nowMs - former.sinceMs < timing.leaderReturnMs;
    const waitMs = isRelapse ? Math.min(4 * last.waitMs, timing.steadyMsMax) : timing.steadyMs;
    assert(!isRelapse || waitMs >= last.waitMs, 'a relapse never shortens the probation');
    this.#losses.set(former.nodeId, { atMs: nowMs, waitMs });
    // A single relapse may be a second restart.
    if (!isRelapse || last.waitMs === timing.steadyMs) return;
    const message = 'a node keeps losing leadership; check its log, CPU, memory, network and MTU';
    log(message, { partition, peer: former.nodeId, nextAttemptMs: waitMs }, 'warn');
  }
}
