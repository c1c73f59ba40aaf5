import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { TimeLimit, TimeLimitExceeded } from '../../src/base/meter.ts';

/** Returns the time after which a unit of work with this many quick calls is stopped. */
function stoppedAfterMs(limitMs: number, callCount: number, cpuShare = 1): number {
  let nowMs = 0;
  const limit = new TimeLimit({
    nowMs: () => nowMs,
    cpuMs: () => 7 + cpuShare * nowMs,
    limitMs: () => limitMs,
  });
  limit.countQuickCall();
  limit.begin();
  for (let at = 0; at < callCount; at += 1) limit.countQuickCall();
  for (; ; nowMs += 1) {
    try {
      limit.step(limits.stepsPerClockRead);
    } catch (thrown) {
      if (thrown instanceof TimeLimitExceeded) return nowMs - 1;
      throw thrown;
    }
  }
}

test.each([
  [100, 0, 100],
  [100, 200, 200],
  [100, 1_000, 250],
  [100, 30_001, 100],
  [10, 400, 30],
  [1_000, 10_000, 1_000],
])('with a limit of %i ms, %i quick calls may take %i ms', (limitMs, callCount, expectedMs) => {
  expect(stoppedAfterMs(limitMs, callCount)).toBe(expectedMs);
});

test.each([
  [1_000, 0.5, 500],
  [1_000, 0.1, 1_000],
  [0, 0.1, 100],
  [2, 0.1, 404],
  [30_001, 0.1, 100],
])(
  '%i quick calls in a process with %f of a CPU may take %i ms',
  (callCount, share, expectedMs) => {
    expect(stoppedAfterMs(100, callCount, share)).toBe(expectedMs);
  },
);

test('a higher limit never gives a starved loop less time', () => {
  const limitsMs = [100, 249, 250, 500, 2_000];
  expect(limitsMs.map((limitMs) => stoppedAfterMs(limitMs, 2_000, 0.2))).toEqual([
    1_000, 1_000, 1_000, 1_000, 2_000,
  ]);
});
