import { expect, test } from 'vitest';
import { hashKey } from '../../src/keyspace/key-index.ts';
import { KeyTable } from '../../src/keyspace/key-table.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

test.each([
  { hashMask: -1, keyCount: 40_000 },
  { hashMask: 0xf0, keyCount: 300 },
])('the table behaves like a map while $keyCount keys come and go', ({ hashMask, keyCount }) => {
  const prng = new Prng(seedOf());
  const table = new KeyTable<number>((key) => hashKey(key, 1) & hashMask);
  const model = new Map<string, number>();
  for (const count of [keyCount, 5, keyCount]) {
    let wrongCount = 0;
    for (let step = 0; step < 2 * keyCount; step += 1) {
      const key = `k${prng.below(count)}`;
      const expected = model.get(key);
      if (table.get(key) !== expected) wrongCount += 1;
      if (prng.below(3) === 0) {
        if (table.delete(key) !== model.delete(key)) wrongCount += 1;
      } else {
        if (table.set(key, step) !== expected) wrongCount += 1;
        model.set(key, step);
      }
    }
    expect(wrongCount).toBe(0);
    expect([...table.values()].sort()).toEqual([...model.values()].sort());
    expect([...model.keys()].every((key) => table.delete(key))).toBe(true);
    expect(table.size).toBe(0);
    model.clear();
  }
});
