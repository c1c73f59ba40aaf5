import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { LineLimiter } from '../../src/base/line-limiter.ts';

test('a repeated line is logged at intervals, with the number of suppressed lines', () => {
  let nowMs = 0;
  const limiter = new LineLimiter(() => nowMs);
  expect(limiter.admit('one', 'refused')).toBe(0);
  expect(limiter.admit('one', 'refused')).toBeUndefined();
  nowMs = limits.logIntervalMs - 1;
  expect(limiter.admit('one', 'refused')).toBeUndefined();
  expect(limiter.admit('one', 'silent')).toBe(0);
  expect(limiter.admit('two', 'refused')).toBe(0);
  nowMs = limits.logIntervalMs;
  expect(limiter.admit('one', 'refused')).toBe(2);
});

test('the number of lines is limited, even if each is about a new peer', () => {
  let nowMs = 0;
  const limiter = new LineLimiter(() => nowMs);
  let count = 0;
  for (let peer = 0; peer < 10_000; peer += 1) {
    if (limiter.admit(`${peer}`, 'refused') !== undefined) count += 1;
  }
  expect(count).toBe(limits.logLineCountMax);
  nowMs = limits.logIntervalMs;
  expect(limiter.admit('another', 'refused')).toBe(10_000 - limits.logLineCountMax);
  expect(limiter.admit('a third', 'refused')).toBe(0);
});
