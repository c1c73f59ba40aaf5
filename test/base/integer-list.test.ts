import { equal } from 'node:assert/strict';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { IntegerList } from '../../src/base/byte-slots.ts';
import { seedOf } from '../seed.ts';

const seed = seedOf();

const step = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({ kind: fc.constant('push'), item: fc.nat(9_999), count: fc.nat(120) }),
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('pop') }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('drain'), left: fc.nat(20) }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('set'), at: fc.nat(), item: fc.nat() }) },
);

test('an IntegerList behaves like an array', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), (steps) => {
      const list = new IntegerList();
      const model: number[] = [];
      for (const one of steps) {
        if (one.kind === 'push') {
          for (let at = 0; at < one.count; at += 1) {
            list.push(one.item + at);
            model.push(one.item + at);
          }
        } else if (one.kind === 'set' && model.length > 0) {
          list.set(one.at % model.length, one.item);
          model[one.at % model.length] = one.item;
        } else if (one.kind === 'pop' || one.kind === 'drain') {
          const left = one.kind === 'drain' ? one.left : model.length - 1;
          while (model.length > Math.max(0, left)) equal(list.pop(), model.pop());
        }
        expect(model.every((item, at) => list.at(at) === item)).toBe(true);
        expect(list.length).toBe(model.length);
      }
    }),
    { seed, numRuns: 50 },
  );
});

test('accessing an IntegerList out of bounds fails an assertion', () => {
  const list = new IntegerList();
  expect(() => list.at(0)).toThrow('the position is within the list');
  expect(() => list.set(0, 1)).toThrow('the position is within the list');
  expect(() => list.pop()).toThrow('the position is within the list');
});
