import fc from 'fast-check';
import { expect, test } from 'vitest';
import {
  type CollectionFormat,
  HASH,
  LIST,
  packStrings,
  SET,
  SORTED_SET,
  unpackStrings,
} from '../../src/keyspace/collection.ts';
import { seedOf } from '../seed.ts';

fc.configureGlobal({ seed: seedOf() });

const meter = { step: () => {} };

const text = fc
  .oneof(fc.uint8Array({ maxLength: 20 }), fc.uint8Array({ minLength: 100, maxLength: 400 }))
  .map((bytes) => Buffer.from(bytes).toString('latin1'));
const score = fc.oneof(
  fc.double({ noNaN: true }),
  fc.constantFrom(-0, 0, Infinity, -Infinity, 1_700_000_000_123),
);

function encode<Content>(format: CollectionFormat<Content>, content: Content): string {
  return packStrings(format.toStrings(content), meter);
}

function decode<Content>(format: CollectionFormat<Content>, value: string): Content {
  return format.fromStrings(unpackStrings(value, meter));
}

test('lists, sets and hashes keep their bytes and their order', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(text, text)), (pairs) => {
      const hash = new Map(pairs);
      expect([...decode(HASH, encode(HASH, hash))]).toEqual([...hash]);
      const list = pairs.flat();
      expect(decode(LIST, encode(LIST, list))).toEqual(list);
      const set = new Set(list);
      expect([...decode(SET, encode(SET, set))]).toEqual([...set]);
    }),
  );
});

test('a sorted set keeps its exact scores and is sorted by score, then by member', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(text, score)), (pairs) => {
      const set = new Map(pairs);
      const decoded = decode(SORTED_SET, encode(SORTED_SET, set));
      expect(decoded).toEqual(set);
      let previous: readonly [string, number] = ['', -Infinity];
      for (const [member, value] of decoded) {
        const isLater = value > previous[1] || (value === previous[1] && member >= previous[0]);
        expect(isLater).toBe(true);
        previous = [member, value];
      }
    }),
  );
});

test('the same elements have the same encoding, regardless of how a sorted set was built', () => {
  const [first, second] = [new Map([['a', 1]]), new Map([['b', 2]])];
  const forwards = encode(SORTED_SET, new Map([...first, ...second]));
  expect(encode(SORTED_SET, new Map([...second, ...first]))).toBe(forwards);
});

test('strings of any length are decoded', () => {
  const strings = [0, 1, 127, 128, 16_383, 16_384, 1_000_000].map((length) => 'x'.repeat(length));
  expect(unpackStrings(packStrings(strings, meter), meter)).toEqual(strings);
});
