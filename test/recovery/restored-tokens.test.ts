import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { firstRestoredToken, tokenAfterFork } from '../../src/recovery/restored-tokens.ts';
import { seedOf } from '../seed.ts';

const savedAtMs = Date.UTC(2027, 0, 1);
const dayMs = 86_400_000;
const saved = { lastToken: 1_000, tokensAbove: 0, savedAtMs };

test('a later restore starts above all tokens that an earlier one can have granted', async () => {
  const token = fc.integer({ min: 0, max: 2 ** 52 });
  const ms = fc.integer({ min: 0, max: 2_000 * dayMs });
  await fc.assert(
    fc.property(token, token, ms, ms, (lastToken, tokensAbove, ageMs, laterMs) => {
      const at = (nowMs: number) =>
        firstRestoredToken({ lastToken, tokensAbove, savedAtMs, nowMs });
      const [first, second] = [at(savedAtMs + ageMs), at(savedAtMs + ageMs + laterMs)];
      expect(first).toBeGreaterThanOrEqual(Math.max(lastToken + 2 ** 40, tokensAbove));
      expect(second - first).toBe(250 * laterMs);
      expect(Number.isSafeInteger(second + 2 ** 45)).toBe(true);
    }),
    { seed: seedOf() },
  );
});

test('backups of one cluster can be restored in any order', () => {
  const nowMs = savedAtMs + 30 * dayMs;
  const newer = { ...saved, lastToken: 9e9, savedAtMs: nowMs - 1, nowMs: nowMs + 1 };
  expect(firstRestoredToken(newer)).toBeGreaterThan(firstRestoredToken({ ...saved, nowMs }));
});

test('a restore in 2049 follows the clock, with 15 digits', () => {
  const nowMs = Date.UTC(2049, 11, 31);
  expect(firstRestoredToken({ ...saved, nowMs })).toBe(clockToken(nowMs));
  expect(`${clockToken(nowMs)}`).toHaveLength(15);
});

test.each([0, Date.UTC(9_000, 0, 1)])('a clock that shows %i is refused', (nowMs) => {
  expect(() => firstRestoredToken({ ...saved, nowMs })).toThrow(/this machine's clock shows/);
});

test('an older backup can follow one that was taken soon after a restore', () => {
  const first = firstRestoredToken({ ...saved, nowMs: savedAtMs + 1_000 });
  const newer = { lastToken: first + 50, tokensAbove: 0, savedAtMs: savedAtMs + 2_000 };
  const second = firstRestoredToken({ ...newer, nowMs: savedAtMs + 3_000 });
  expect(second).toBeGreaterThan(newer.lastToken);
  expect(firstRestoredToken({ ...saved, nowMs: savedAtMs + 4_000 })).toBeGreaterThan(second);
});

test.each([0, Date.UTC(9_000, 0, 1)])('a node that starts at the time %i still leaps', (nowMs) => {
  expect(tokenAfterFork({ ...saved, nowMs })).toBe(saved.lastToken + 2 ** 40);
});

const clockToken = (ms: number): number => (ms - Date.UTC(2026, 0, 1)) * 250;

test.each([
  ['the clock shows 2099', { nowMs: Date.UTC(2099, 0, 1) }],
  ['the data was saved in 1970', { savedAtMs: 0, nowMs: savedAtMs }],
])('a leap has at most 14 digits if %s', (_, times) => {
  for (const lastToken of [1_000, clockToken(savedAtMs - dayMs)]) {
    const token = tokenAfterFork({ ...saved, lastToken, ...times });
    expect(token).toBeGreaterThan(lastToken);
    expect(token).toBeLessThan(1e14);
  }
});

test('with a clock after 2049, a restore needs a token from its operator', () => {
  const nowMs = Date.UTC(2050, 0, 2);
  expect(() => firstRestoredToken({ ...saved, nowMs })).toThrow(/or pass --tokens-above/);
  expect(firstRestoredToken({ ...saved, nowMs, tokensAbove: 2e14 })).toBe(2e14);
});

test('tokens that were a little ahead of the clock when they were saved stay on the clock', () => {
  const lastToken = clockToken(savedAtMs + 2_000);
  const after = (ms: number) => tokenAfterFork({ ...saved, lastToken, nowMs: savedAtMs + ms });
  expect(after(3_000)).toBe(clockToken(savedAtMs + 3_000));
  // The clock hasn't caught up, so it covers none of the grants after the copy.
  expect(after(1_000)).toBeGreaterThan(lastToken + 10_000_000);
});

test.each([
  // The last token is from the time of the copy by a right clock, and the copy is 10 s old.
  ['the time of the copy is from before a long pause', -dayMs, 10_000],
  ["this node's clock is two minutes slow", -120_000, -110_000],
])('with clock-based tokens, a leap ends at the right clock if %s', (_, savedMs, nowMs) => {
  const times = { savedAtMs: savedAtMs + savedMs, nowMs: savedAtMs + nowMs };
  const lastToken = clockToken(savedAtMs);
  expect(tokenAfterFork({ ...saved, lastToken, ...times, tokensFollowClock: true })).toBe(
    clockToken(savedAtMs + 10_000),
  );
});

test("the operator's token doesn't put a restore ahead of a clock that has passed it", () => {
  const nowMs = savedAtMs + dayMs;
  const fork = { ...saved, tokensAbove: clockToken(nowMs - 1), nowMs, tokensFollowClock: true };
  expect(firstRestoredToken(fork)).toBe(clockToken(nowMs));
});

test('with clock-based tokens, a clock that has gone back still makes tokens leap', () => {
  const lastToken = clockToken(savedAtMs);
  const fork = { ...saved, lastToken, nowMs: savedAtMs - dayMs, tokensFollowClock: true };
  expect(tokenAfterFork(fork)).toBe(lastToken + 2 ** 40);
});
