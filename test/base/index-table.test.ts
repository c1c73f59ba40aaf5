import { expect, test } from 'vitest';
import { IndexTable } from '../../src/base/index-table.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

test('a table with room knows the exact index of each hash, and 0 for others', () => {
  const table = new IndexTable(16);
  table.raise(-7, 2 ** 40);
  table.raise(-7, 5);
  table.raise(9, 3);
  expect([table.get(-7), table.get(9), table.get(25)]).toEqual([2 ** 40, 3, 0]);
});

test('a full table never reports too low an index', () => {
  const prng = new Prng(seedOf());
  const table = new IndexTable(64);
  const exact = new Map<number, number>();
  for (let step = 0; step < 5_000; step += 1) {
    const [hash, index] = [prng.below(500) - 250, step + prng.below(100)];
    table.raise(hash, index);
    exact.set(hash, Math.max(exact.get(hash) ?? 0, index));
  }
  expect([...exact].filter(([hash, index]) => table.get(hash) < index)).toEqual([]);
});
