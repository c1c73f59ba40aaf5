import { limits } from '../../base/limits.ts';
import { timing } from '../../base/timing.ts';

/** The highest index that the node has learned within a tick from `fromMs`. */
interface Sample {
  readonly fromMs: number;
  index: number;
}

/**
 * Remembers up to which index this node has known a partition's log to be committed, and when. A
 * write with a higher index may have happened later, so this dates a request for any leader.
 */
export class SeenIndexes {
  readonly #samples: Sample[] = [];
  #last: Sample = { fromMs: Number.NEGATIVE_INFINITY, index: 0 };

  note(index: number, nowMs: number): void {
    if (index <= this.#last.index) return;
    if (nowMs - this.#last.fromMs < timing.tickMs) {
      this.#last.index = index;
      return;
    }
    this.#last = { fromMs: nowMs, index };
    if (this.#samples.push(this.#last) > limits.seenIndexCountMax) this.#samples.shift();
  }

  /**
   * Returns the index for a request that arrived no earlier than `earliestMs`; 0 if that is too
   * long ago. It includes up to two ticks more: a node dates what it reads after a pause before its
   * last turns, but the replies of those turns are older than the delay.
   */
  indexAt(earliestMs: number): number {
    const untilMs = earliestMs + timing.tickMs;
    if (this.#last.fromMs <= untilMs) return this.#last.index;
    return this.#samples.findLast(({ fromMs }) => fromMs <= untilMs)?.index ?? 0;
  }
}
