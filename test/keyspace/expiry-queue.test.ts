import { expect, test } from 'vitest';
import { ExpiryQueue } from '../../src/keyspace/expiry-queue.ts';
import { type Lease, leaseOf, tokenOf } from '../../src/keyspace/lease.ts';
import { LeaseRows, NO_ROW } from '../../src/keyspace/lease-rows.ts';
import { Prng } from '../harness/prng.ts';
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

test.each([3, 100, 10_000])('the queue orders rows with %i expiries while they change', (count) => {
  const seed = seedOf(20_250_901);
  const prng = new Prng(seed);
  const rows = new LeaseRows(0);
  const queue = new ExpiryQueue(rows);
  const model = new Map<number, Lease>();
  for (let step = 0; step < 5_000; step += 1) {
    const action = prng.below(10);
    const known = [...model.keys()][prng.below(Math.max(1, model.size))];
    const lease = leaseUntil(1 + prng.below(count));
    if (action < 5 || known === undefined) {
      const row = rows.add(lease);
      queue.add(row);
      model.set(row, lease);
    } else if (action < 7) {
      queue.remove(known);
      expect(queue.has(known)).toBe(false);
      rows.free(known, rows.peekAt(known));
      model.delete(known);
    } else {
      queue.remove(known);
      rows.update(known, model.get(known) ?? lease, lease);
      queue.add(known);
      model.set(known, lease);
    }
    const first = queue.peek();
    if (step % 50 === 0 && model.size > 0) {
      const smallest = Math.min(
        ...[...model.values()].map(({ serverExpiresAtMs }) => serverExpiresAtMs),
      );
      expect(rows.serverExpiresAtMs(first), `seed ${seed} step ${step}`).toBe(smallest);
    }
  }
  const ends: number[] = [];
  for (let row = queue.peek(); row !== NO_ROW; row = queue.peek()) {
    ends.push(rows.serverExpiresAtMs(row));
    queue.remove(row);
  }
  const expected = [...model.values()]
    .map(({ serverExpiresAtMs }) => serverExpiresAtMs)
    .sort((a, b) => a - b);
  expect(ends).toEqual(expected);
});

test('a row can be added to the queue only once', () => {
  const rows = new LeaseRows(0);
  const queue = new ExpiryQueue(rows);
  const row = rows.add(leaseUntil(1));
  queue.add(row);
  expect(() => queue.add(row)).toThrow('once');
});
