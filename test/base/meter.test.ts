import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { TimeLimit, TimeLimitExceeded, TrialOver } from '../../src/base/meter.ts';

/** Runs endless work under a limit of 100 ms. Returns what stopped it, and the time that it got. */
function stop(cpuShare: number, trialMicros?: number): readonly [unknown, number] {
  let nowMs = 0;
  const cpuMs = (): number => 7 + cpuShare * nowMs;
  const limit = new TimeLimit({ nowMs: () => nowMs, cpuMs, limitMs: () => 100 });
  limit.begin(trialMicros);
  for (; ; nowMs += 1) {
    try {
      limit.step(limits.stepsPerClockRead);
    } catch (thrown) {
      return [thrown, nowMs - 1];
    }
  }
}

test.each([
  [1, 100],
  [0.5, 200],
  [1 / 64, 6_400],
  // The CPU time may include other threads.
  [3, 100],
])('work that gets %f CPUs may take %i ms', (cpuShare, expectedMs) => {
  expect(stop(cpuShare)).toStrictEqual([new TimeLimitExceeded(100), expectedMs]);
});

test.each([
  [0, 100],
  [2_000, 150],
  [1_000_000, 250],
])('work with %i calls may take %i ms', (callCount, expectedMs) => {
  let nowMs = 0;
  const limit = new TimeLimit({ nowMs: () => nowMs, limitMs: () => 100 });
  limit.begin();
  for (let at = 0; at < callCount; at += 1) limit.call(0);
  expect(() => {
    for (; ; nowMs += 1) limit.step(limits.stepsPerClockRead);
  }).toThrow(TimeLimitExceeded);
  expect(nowMs).toBe(expectedMs + 1);
});

test('a trial ends after its budget of real time', () => {
  expect(stop(0.5, 2_000)).toStrictEqual([new TrialOver(), 2]);
});

test('the actions of a trial run only if it counts', () => {
  const limit = new TimeLimit({ nowMs: () => 0, limitMs: () => 100 });
  const seen: string[] = [];
  for (const name of ['stopped', 'counted']) {
    limit.begin(1_000);
    limit.whenCounted(() => seen.push(name));
  }
  expect([limit.isTrial, seen]).toEqual([true, []]);
  limit.count();
  limit.whenCounted(() => seen.push('later'));
  limit.count();
  expect([limit.isTrial, seen]).toEqual([false, ['counted', 'later']]);
});
