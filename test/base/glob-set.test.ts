import { expect, onTestFinished, test, vi } from 'vitest';
import { Glob } from '../../src/base/glob.ts';
import { GlobSet } from '../../src/base/glob-set.ts';
import { limits } from '../../src/base/limits.ts';
import { Prng } from '../harness/prng.ts';

const { globSetBytesMax } = limits;

test.each([globSetBytesMax, 1_500])('a set agrees with its patterns, in %i bytes', (bytesMax) => {
  Object.assign(limits, { globSetBytesMax: bytesMax });
  onTestFinished(() => void Object.assign(limits, { globSetBytesMax }));
  const prng = new Prng(1);
  const textOf = (parts: readonly string[]): string =>
    Array.from({ length: prng.pick([0, 1, 2, 3, 4, 6]) }, () => prng.pick(parts)).join('');
  const items = ['a', 'b', '*', '*', '?', '[ab]', '[^a]', '\\*', '\xff', '[', '\\'];
  for (let round = 0; round < 500; round += 1) {
    const patterns = Array.from({ length: prng.pick([1, 2, 4]) }, () => textOf(items));
    const names = Array.from({ length: 40 }, () => textOf(['a', 'a', 'b', '*', '\xff']));
    const set = new GlobSet(patterns);
    const expected = names.filter((name) => patterns.some((each) => new Glob(each).matches(name)));
    expect(
      names.filter((name) => set.matches(name)),
      patterns.join(' '),
    ).toEqual(expected);
  }
});

test('a key like earlier ones is compared with none of the patterns', () => {
  const set = new GlobSet(Array.from({ length: 1_000 }, (_, at) => `*:kind${at}:*`));
  set.matches('app0123456789:kind999:1');
  const compare = vi.spyOn(Glob.prototype, 'acceptsAt');
  onTestFinished(() => compare.mockRestore());
  expect(set.matches('app42:kind999:other')).toBe(true);
  expect(compare).not.toHaveBeenCalled();
});

test('a full automaton computes no further states, and still abandons no match', () => {
  Object.assign(limits, { globSetBytesMax: 1 });
  onTestFinished(() => void Object.assign(limits, { globSetBytesMax }));
  const set = new GlobSet([`*${'a'.repeat(100)}b`]);
  const inspect = vi.spyOn(Glob.prototype, 'isStarAt');
  onTestFinished(() => inspect.mockRestore());
  expect(set.matches(`${'a'.repeat(300)}b`)).toBe(true);
  expect(inspect.mock.calls.length).toBe(0);
});
