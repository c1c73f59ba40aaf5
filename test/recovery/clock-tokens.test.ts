import { expect, test } from 'vitest';
import { findTokenWarning, tokenFloorAt } from '../../src/recovery/clock-tokens.ts';

const nowMs = Date.UTC(2027, 0, 1);

test('the floor grows by 250,000 per second since 2026', () => {
  expect(tokenFloorAt(nowMs)).toBe(365 * 86_400 * 250_000);
});

test('the last floor leaves room for 2^40 grants with 15 digits', () => {
  const floor = tokenFloorAt(Date.UTC(2050, 0, 1));
  expect(floor).toBeGreaterThan(1.8e14);
  expect(floor + 2 ** 40).toBeLessThan(1e15);
});

test.each([0, Date.UTC(2025, 11, 31), Date.UTC(2050, 0, 2), Date.UTC(9_000, 0, 1)])(
  'a clock that shows %i gives no floor, and a warning',
  (wallMs) => {
    expect(tokenFloorAt(wallMs)).toBe(0);
    expect(findTokenWarning(1, wallMs)).toMatch(/clock shows .* can't be right/);
  },
);

test('tokens that are ahead of the clock give a warning, which says until when', () => {
  expect(findTokenWarning(tokenFloorAt(nowMs + 5_000), nowMs)).toBeUndefined();
  expect(findTokenWarning(tokenFloorAt(nowMs + 6_000), nowMs)).toContain(
    "tokens are ahead of this node's clock until it shows 2027-01-01 00:00:06 UTC",
  );
  expect(findTokenWarning(Number.MAX_SAFE_INTEGER, nowMs)).toContain('until it shows 3167-');
});
