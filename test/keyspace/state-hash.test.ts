import { expect, test } from 'vitest';
import { PendingDigest, StateHash } from '../../src/keyspace/digest.ts';
import { leaseOf, tokenOf } from '../../src/keyspace/lease.ts';

const lease = leaseOf({
  db: 1,
  key: 'k',
  type: 'string',
  value: 'worker-1',
  token: tokenOf(5),
  expiresAtMs: 1_000,
  serverExpiresAtMs: 1_010,
  grant: '',
});
const longLease = leaseOf({ ...lease, value: 'v\xff'.repeat(20_000) });

test('hashes match those in existing checkpoints', () => {
  const hash = new StateHash();
  hash.add(lease);
  expect(hash.digest).toBe('6de5cd241d04f28a');
  hash.remove(lease);
  hash.add(longLease);
  expect(hash.digest).toBe('3ac47083a465b07e');
});

test('a digest that is computed in steps equals the one that is computed at once', () => {
  const [hash, pending] = [new StateHash(), new PendingDigest()];
  for (const key of 'abcde') {
    hash.add({ ...lease, key });
    pending.addLease({ ...lease, key });
  }
  expect([2, 2, 2].map((count) => pending.advance(count))).toEqual([false, false, true]);
  expect(pending.finish().digest).toBe(hash.digest);
});

test('a hash and a string with the same bytes have different hashes', () => {
  const string = new StateHash();
  string.add(lease);
  const other = new StateHash();
  other.add({ ...lease, type: 'hash' });
  expect(other.digest).not.toBe(string.digest);
  string.remove(lease);
  string.add({ ...lease, type: 'hash' });
  expect(string.digest).toBe(other.digest);
});

test('replacing a lease gives the same hash as adding only the new one', () => {
  for (const value of [longLease.value, lease.value]) {
    const next = leaseOf({ ...longLease, value, serverExpiresAtMs: 2_000 });
    const replaced = new StateHash();
    replaced.add(longLease);
    replaced.remove(longLease);
    replaced.add(next);
    const added = new StateHash();
    added.add(next);
    expect(replaced.digest).toBe(added.digest);
  }
});
