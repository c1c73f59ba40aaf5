import { deepEqual, equal } from 'node:assert/strict';
import { expect, test } from 'vitest';
import { ChurnMap, ChurnSet } from '../../src/base/churn-map.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

test('a ChurnMap behaves like a Map', () => {
  const seed = seedOf(20_261_121);
  const prng = new Prng(seed);
  const churned = new ChurnMap<number, number>();
  const model = new Map<number, number>();
  for (let step = 0; step < 100_000; step += 1) {
    const keyCount = step % 20_000 < 10_000 ? 8 : 6_000;
    const key = prng.below(keyCount);
    if (prng.oneIn(2)) {
      churned.set(key, step);
      model.set(key, step);
    } else {
      equal(churned.delete(key), model.delete(key));
    }
    const asked = prng.below(keyCount);
    if (churned.get(asked) !== model.get(asked) || churned.has(asked) !== model.has(asked)) {
      throw new Error(`seed ${seed}, step ${step}: wrong value of ${asked}`);
    }
    if (step % 1000 !== 0) continue;
    expect(churned.size).toBe(model.size);
    deepEqual([...churned], [...model]);
    deepEqual([...churned.keys()], [...model.keys()]);
    deepEqual([...churned.values()], [...model.values()]);
  }
  churned.clear();
  expect(churned.size).toBe(0);
});

test('a ChurnSet keeps the order of its items through its copies', () => {
  const set = new ChurnSet<number>();
  for (let item = 0; item < 1_000; item += 1) {
    set.add(item);
    expect(set.delete(item - 3)).toBe(item >= 3);
  }
  expect([set.size, ...set]).toEqual([3, 997, 998, 999]);
  set.clear();
  expect([...set]).toEqual([]);
});
