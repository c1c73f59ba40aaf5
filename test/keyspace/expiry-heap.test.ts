import { expect, test } from 'vitest';
import { Prng } from '../../src/base/prng.ts';
import { ExpiryHeap } from '../../src/keyspace/committed-state.ts';
import { type Lease, leaseOf, tokenOf } from '../../src/keyspace/lease.ts';
import { LeaseRows, NO_ROW } from '../../src/keyspace/lease-rows.ts';
import { seedOf } from '../seed.ts';

const leaseUntil = (serverExpiresAtMs: number): Lease => {
  const text = { key: 'k', value: 'me', grant: '' } as const;
  return leaseOf({
    db: 0,
    type: 'string',
    ...text,
    token: tokenOf(1),
    expiresAtMs: serverExpiresAtMs,
    serverExpiresAtMs: serverExpiresAtMs,
  });
};

test('the heap orders rows by expiry while they are added, removed and changed', () => {
  const seed = seedOf(20_250_901);
  const prng = new Prng(seed);
  const rows = new LeaseRows(0);
  const heap = new ExpiryHeap(rows);
  const model = new Map<number, Lease>();
  for (let step = 0; step < 20_000; step += 1) {
    const action = prng.below(10);
    const known = [...model.keys()][prng.below(Math.max(1, Math.min(model.size, 8)))];
    const lease = leaseUntil(1 + prng.below(1000));
    if (action < 5 || known === undefined) {
      const row = rows.add(lease);
      heap.add(row);
      model.set(row, lease);
    } else if (action < 7) {
      heap.remove(known);
      expect(heap.has(known)).toBe(false);
      rows.free(known);
      model.delete(known);
    } else {
      rows.update(known, model.get(known) ?? lease, lease);
      heap.reorder(known);
      model.set(known, lease);
    }
    const first = heap.peek();
    if (step % 50 === 0 && model.size > 0) {
      const smallest = Math.min(
        ...[...model.values()].map(({ serverExpiresAtMs }) => serverExpiresAtMs),
      );
      expect(rows.serverExpiresAtMs(first), `seed ${seed} step ${step}`).toBe(smallest);
    }
    expect(heap.size).toBe(model.size);
  }
  const ends: number[] = [];
  for (let row = heap.peek(); row !== NO_ROW; row = heap.peek()) {
    ends.push(rows.serverExpiresAtMs(row));
    heap.remove(row);
  }
  const expected = [...model.values()]
    .map(({ serverExpiresAtMs }) => serverExpiresAtMs)
    .sort((a, b) => a - b);
  expect(ends).toEqual(expected);
});

test('a row can be added to the heap only once', () => {
  const rows = new LeaseRows(0);
  const heap = new ExpiryHeap(rows);
  const row = rows.add(leaseUntil(1));
  heap.add(row);
  expect(() => heap.add(row)).toThrow('once');
});
