import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Arrivals } from '../../src/connection/arrivals.ts';
import type { PollTimes } from '../../src/scheduler/horizon.ts';

const at = (nowMs: number): PollTimes => ({ nowMs, readMs: nowMs - 1 });

test('the oldest waiting bytes give the arrival time', () => {
  const arrivals = new Arrivals();
  arrivals.add(100, 7, false);
  arrivals.add(200, 9, false);
  const oldestMs = (start: number) =>
    arrivals.measureOldestMs({ start, end: 200, isPaused: false }, at(500));
  expect([0, 99, 100, 200].map(oldestMs)).toEqual([7, 7, 9, undefined]);
});

test('bytes that waited in a paused socket keep their age until they have run', () => {
  const arrivals = new Arrivals();
  arrivals.add(100, 7, true);
  expect(arrivals.measureOldestMs({ start: 100, end: 100, isPaused: false }, at(400))).toBe(7);
  arrivals.add(200, 500, false);
  const oldestMs = (start: number) =>
    arrivals.measureOldestMs({ start, end: 200, isPaused: false }, at(500));
  expect([150, 199, 200].map(oldestMs)).toEqual([7, 7, undefined]);
});

test('the requests of a client that never stops sending have a constant age', () => {
  const arrivals = new Arrivals();
  const chunkBytes = limits.unreadBytesMax / 16;
  let ageMsMax = 0;
  for (let ms = 1; ms < 1_000; ms += 1) {
    const end = ms * chunkBytes;
    arrivals.add(end, ms, true);
    const oldestMs = arrivals.measureOldestMs(
      { start: end - chunkBytes, end, isPaused: true },
      at(ms),
    );
    ageMsMax = Math.max(ageMsMax, ms - (oldestMs ?? 0));
  }
  expect(ageMsMax).toBe(16);
});
