import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { type Collection, Draft } from '../../../src/keyspace/collections/collection.ts';
import {
  pack,
  packStrings,
  unpack,
  unpackStrings,
} from '../../../src/keyspace/collections/packed.ts';
import { leaseOf, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import { seedOf } from '../../seed.ts';

fc.configureGlobal({ seed: seedOf() });

const text = fc
  .oneof(fc.uint8Array({ maxLength: 20 }), fc.uint8Array({ minLength: 100, maxLength: 400 }))
  .map((bytes) => Buffer.from(bytes).toString('latin1'));
const score = fc.oneof(
  fc.double({ noNaN: true }),
  fc.constantFrom(-0, 0, Infinity, -Infinity, 1_700_000_000_123),
);

function repacked(collection: Collection) {
  const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
  const fields = { db: 0, key: 'k', token: tokenOf(1), grant: '', ...times } as const;
  return unpack(leaseOf({ ...fields, type: collection.type, value: pack(collection) })).slice();
}

test('lists, sets and hashes keep their bytes and their order', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(text, text)), (pairs) => {
      const [hash, list, set] = [new Draft('hash'), new Draft('list'), new Draft('set')];
      for (const [name, value] of pairs) {
        hash.set(name, value);
        list.insert(list.size, value);
        set.set(name);
      }
      expect(repacked(hash).map(({ name, value }) => [name, value])).toEqual([...new Map(pairs)]);
      expect(repacked(list).map(({ value }) => value)).toEqual(pairs.map(([, value]) => value));
      expect(repacked(set).map(({ name }) => name)).toEqual([...new Map(pairs).keys()]);
    }),
  );
});

test('a sorted set keeps its exact scores and is sorted by score, then by member', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(text, score)), (pairs) => {
      const set = new Draft('zset');
      for (const [name, value] of pairs) set.setScore(name, value);
      const decoded = new Map(repacked(set).map(({ name, score }) => [name, score]));
      expect(decoded).toEqual(new Map(pairs));
      let previous: readonly [string, number] = ['', -Infinity];
      for (const [member, value] of decoded) {
        const isLater = value > previous[1] || (value === previous[1] && member >= previous[0]);
        expect(isLater).toBe(true);
        previous = [member, value];
      }
    }),
  );
});

test('strings of any length are decoded', () => {
  const strings = [0, 1, 127, 128, 16_383, 16_384, 1_000_000].map((length) => 'x'.repeat(length));
  expect(unpackStrings(packStrings(strings))).toEqual(strings);
});
