import { expect, test } from 'vitest';
import { SortedList } from '../../src/base/sorted-list.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

test('a sorted list has the same items as a set after random changes, in order', () => {
  const prng = new Prng(seedOf());
  const list = new SortedList<number>((one, other) => one - other);
  const model = new Set<number>();
  for (let step = 0; step < 5_000; step += 1) {
    const isGrowing = step % 200 < 100;
    const item = prng.oneIn(2) && !isGrowing ? (list.first ?? 0) : prng.below(40);
    const change = prng.oneIn(4) === isGrowing ? 'delete' : 'add';
    list[change](item);
    model[change](item);
    const sorted = [...model].sort((one, other) => one - other);
    const expected = [sorted, sorted.length, sorted[0], sorted.at(-1)];
    expect([[...list], list.size, list.first, list.last]).toEqual(expected);
  }
});
