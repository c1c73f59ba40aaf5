import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { packedGrantOf } from '../../src/keyspace/grant.ts';
import { type Lease, leaseOf, NEVER, tokenOf, valueTypes } from '../../src/keyspace/lease.ts';
import { LeaseRows, NO_ROW } from '../../src/keyspace/lease-rows.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

const seed = seedOf();

const text = (maxLength: number) =>
  fc.uint8Array({ maxLength, size: 'max' }).map((bytes) => Buffer.from(bytes).toString('latin1'));
const number = fc.oneof(fc.constant(NEVER), fc.maxSafeNat());
const fields = fc.record({
  db: fc.nat(15),
  key: text(100),
  type: fc.constantFrom(...valueTypes),
  value: fc.oneof({ weight: 9, arbitrary: text(100) }, { weight: 1, arbitrary: text(3_000) }),
  token: fc.maxSafeNat().map(tokenOf),
  expiresAtMs: number,
  serverExpiresAtMs: number,
  grant: text(40).map(packedGrantOf),
});

test('a row stores every field of its lease', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fields, fields), { maxLength: 40 }), (pairs) => {
      const rows = new LeaseRows(3);
      const expected = new Map<number, Lease>();
      for (const [first, second] of pairs) {
        const lease = leaseOf({ ...first, db: 3 });
        const row = rows.add(lease);
        const next = leaseOf({ ...second, db: 3, key: first.key });
        if (second.db % 3 === 0) rows.update(row, lease, next);
        expected.set(row, second.db % 3 === 0 ? next : lease);
        if (second.db % 5 !== 0) continue;
        rows.free(row, rows.peekAt(row));
        expected.delete(row);
      }
      sweep(rows, 2);
      expect(rows.objectCount).toBe(0);
      for (const [row, lease] of expected) {
        expect(rows.leaseAt(row)).toEqual(lease);
        expect(rows.hasKey(row, lease.key)).toBe(true);
        expect(rows.hasKey(row, `${lease.key}x`)).toBe(false);
        expect(rows.serverExpiresAtMs(row)).toBe(lease.serverExpiresAtMs);
      }
    }),
    { seed, numRuns: 60 },
  );
});

function sweep(rows: LeaseRows, count: number): void {
  for (let tick = 0; tick < count * limits.packingTicks; tick += 1) rows.packUnused();
}

test('a lease stays an object while it is used, and only so many do', () => {
  const rows = new LeaseRows(0);
  const lease = leaseOf({ ...emptyLease, key: 'used' });
  const row = rows.add(lease);
  for (let at = 0; at < 1_000; at += 1) rows.add(leaseOf({ ...emptyLease, key: `${at}` }));
  expect(rows.objectCount).toBe(rows.objectCountMax);
  for (let round = 0; round < 3; round += 1) {
    sweep(rows, 1);
    expect(rows.leaseAt(row)).toBe(lease);
  }
  expect(rows.objectCount).toBe(1);
  sweep(rows, 2);
  expect(rows.objectCount).toBe(0);
  expect(rows.leaseAt(row)).toEqual(lease);
});

describe('an update', () => {
  function setUp() {
    const rows = new LeaseRows(0);
    const row = rows.add(leaseOf({ ...emptyLease, key: 'key' }));
    let expiresAtMs = 0;
    /** Returns whether the new lease is an object. */
    const renew = (): boolean => {
      expiresAtMs += 1;
      const lease = leaseOf({ ...emptyLease, key: 'key', expiresAtMs });
      rows.update(row, rows.leaseAt(row), lease);
      expect(rows.peekAt(row)).toEqual(lease);
      return rows.objectCount === 1;
    };
    return { rows, row, renew };
  }

  test('of an old lease is packed at once, even if the lease is never idle for long', () => {
    const { rows, renew } = setUp();
    for (let round = 0; round < 10; round += 1) {
      sweep(rows, 1);
      expect([renew(), renew(), renew()]).toEqual([false, false, false]);
    }
  });

  test('of a busy key is packed only a few times in each sweep', () => {
    const { rows, renew } = setUp();
    for (let round = 0; round < 3; round += 1) {
      sweep(rows, 1);
      const packed = Array.from({ length: 1_000 }, renew).filter((isObject) => !isObject);
      expect(packed).toHaveLength(limits.packedUpdateCountMax);
    }
  });

  test('of a young lease is not packed, even in the row of an old one', () => {
    const { rows, row, renew } = setUp();
    expect(renew()).toBe(true);
    sweep(rows, 1);
    rows.free(row, rows.peekAt(row));
    expect(rows.add(leaseOf({ ...emptyLease, key: 'key' }))).toBe(row);
    expect(renew()).toBe(true);
  });
});

test('100,000 leases take less than 120 bytes each', () => {
  const rows = new LeaseRows(0);
  for (let at = 0; at < 100_000; at += 1) {
    const value = `owner-${at}`;
    rows.add(leaseOf({ ...emptyLease, key: `lease:${at}`, value, token: tokenOf(at + 1) }));
  }
  expect(rows.byteCount / 100_000).toBeLessThan(120);
  expect(rows.leaseAt(54_321)).toMatchObject({ key: 'lease:54321', value: 'owner-54321' });
});

test('the memory of removed leases is released, regardless of the order of removal', () => {
  const prng = new Prng(seed);
  const rows = new LeaseRows(0);
  const add = (at: number): number => rows.add(leaseOf({ ...emptyLease, key: `lease:${at}` }));
  const few = Array.from({ length: 100 }, (_, at) => add(at));
  const fewBytes = rows.byteCount;
  const many = Array.from({ length: 100_000 }, (_, at) => add(1_000 + at));
  expect(rows.byteCount).toBeGreaterThan(100 * fewBytes);
  while (many.length > 0) {
    const at = prng.below(many.length);
    rows.free(many[at] ?? NO_ROW, rows.peekAt(many[at] ?? NO_ROW));
    many[at] = many.at(-1) ?? NO_ROW;
    many.pop();
  }
  expect(rows.byteCount).toBeLessThan(5 * fewBytes);
  for (const [at, row] of few.entries()) expect(rows.leaseAt(row).key).toBe(`lease:${at}`);
});

test('chunks allocated during a peak become empty while leases come and go', () => {
  const rows = new LeaseRows(0);
  const add = (at: number): number => rows.add(leaseOf({ ...emptyLease, key: `lease:${at}` }));
  const peak = Array.from({ length: 50_000 }, (_, at) => add(at));
  const peakBytes = rows.byteCount;
  // Every tenth lease is replaced later than the others.
  const [early, late] = [peak.filter((row) => row % 10 > 0), peak.filter((row) => row % 10 === 0)];
  for (const row of early) rows.free(row, rows.peekAt(row));
  const later = late.map((row, at) => {
    const next = add(at);
    rows.free(row, rows.peekAt(row));
    return next;
  });
  expect(new Set(later).size).toBe(late.length);
  expect(rows.byteCount).toBeLessThan(peakBytes / 5);
});

const emptyLease: Lease = {
  db: 0,
  key: '',
  type: 'string',
  value: '',
  token: tokenOf(1),
  expiresAtMs: NEVER,
  serverExpiresAtMs: NEVER,
  grant: '',
};

test('reading a long value repeatedly does not copy it', () => {
  const rows = new LeaseRows(0);
  const bytes = 2 ** 20;
  const row = rows.add(leaseOf({ ...emptyLease, key: 'big', value: 'v'.repeat(bytes) }));
  const moved = { ...rows.leaseAt(row), expiresAtMs: 5 };
  rows.update(row, rows.leaseAt(row), moved);
  const used = (): number => process.memoryUsage().heapUsed + process.memoryUsage().external;
  const before = used();
  const values = Array.from({ length: 500 }, () => rows.leaseAt(row, 'big').value);
  expect(used() - before).toBeLessThan(50 * bytes);
  expect(values.every(({ length }) => length === bytes)).toBe(true);
  expect(rows.leaseAt(row).expiresAtMs).toBe(5);
});
