import { expect, test } from 'vitest';
import { exceededUnits } from './budget.ts';
import { Load } from './loads.ts';

const stored = { blocks: 1_000, bytes: 2_000 };

test.each([
  [500, 500, []],
  [1_029, 2_099, []],
  [1_030, 2_000, ['blocks']],
  [900, 2_100, ['bytes']],
])('with a budget of 1000 blocks and 2000 bytes, %i and %i exceed %j', (blocks, bytes, units) => {
  expect(exceededUnits({ blocks, bytes }, stored)).toEqual(units);
});

test('a load without a stored cost fails', () => {
  expect(exceededUnits(stored, undefined)).toEqual(['blocks', 'bytes']);
});

test('a load whose requests are refused has no cost, but fails', () => {
  const load = new Load({ pair: 'set', nodeCount: 3, isList: true });
  expect(() => load.runRound((work) => work())).toThrow("got the reply '$-1'");
});
