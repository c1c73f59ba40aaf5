import { expect, test } from 'vitest';
import { type Claim, violationsOf } from '../harness/rivals.ts';

const first: Claim = { holder: 'A', fromMs: 0, untilMs: 10, token: 1 };
const second: Claim = { holder: 'B', fromMs: 20, untilMs: 30, token: 2 };

test('claims that follow each other with growing tokens are accepted', () => {
  expect(violationsOf([second, first, { ...first, fromMs: 11, untilMs: 19 }])).toEqual([]);
});

test.each([
  { change: { fromMs: 9 }, violation: 'B overlaps with A' },
  { change: { token: 1 }, violation: 'B has token 1, which is not larger than 1' },
  { change: { token: undefined }, violation: 'B lost the lock before it expired' },
])('the check of rivals reports that $violation', ({ change, violation }) => {
  expect(violationsOf([first, { ...second, ...change }])).toEqual([violation]);
});
