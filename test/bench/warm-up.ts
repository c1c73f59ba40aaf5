import type { Sample } from './target-results.ts';

export interface WarmupSide {
  readonly measure: (ms: number) => Promise<Sample>;
  /** The number of operations that the side needs. */
  readonly count: number;
  /** While this returns true, the side continues, for up to three times its `count`. */
  readonly isCompiling?: (sample: Sample) => boolean;
}

/** A side that is warm continues with steps of this share. */
const warmStepShare = 1 / 5;

/**
 * Warms up all sides in turns. V8 compiles a function after a number of calls, so a warm-up of a
 * fixed time would end too early for the slowest loads. No side rests until all are warm, because a
 * process that has been idle for half a minute needs several rounds to regain its speed.
 */
export async function warmUp(sides: readonly WarmupSide[], stepMs: number): Promise<void> {
  const doneCounts = new Map(sides.filter(({ count }) => count > 0).map((side) => [side, 0]));
  while (doneCounts.size > 0) {
    for (const side of sides) {
      const before = doneCounts.get(side);
      const ms = before === undefined ? Math.ceil(stepMs * warmStepShare) : stepMs;
      const sample = await side.measure(ms);
      if (before === undefined) continue;
      const doneCount = before + (sample.perSecond * ms) / 1_000;
      const neededCount = side.isCompiling?.(sample) ? 3 * side.count : side.count;
      if (doneCount < neededCount) doneCounts.set(side, doneCount);
      else doneCounts.delete(side);
    }
  }
}
