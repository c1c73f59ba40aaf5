import { expect, test } from 'vitest';
import { digestOf, StateHash } from '../../src/keyspace/digest.ts';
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
  expect(digestOf([hash])).toBe('6de5cd241d04f28a');
  hash.replace(lease, longLease);
  expect(digestOf([hash])).toBe('3ac47083a465b07e');
});

test('a hash and a string with the same bytes have different hashes', () => {
  const string = new StateHash();
  string.add(lease);
  const other = new StateHash();
  other.add({ ...lease, type: 'hash' });
  expect(digestOf([other])).not.toBe(digestOf([string]));
  string.replace(lease, { ...lease, type: 'hash' });
  expect(digestOf([string])).toBe(digestOf([other]));
});

test('replacing a lease gives the same hash as adding only the new one', () => {
  for (const value of [longLease.value, lease.value]) {
    const next = leaseOf({ ...longLease, value, serverExpiresAtMs: 2_000 });
    const replaced = new StateHash();
    replaced.add(longLease);
    replaced.replace(longLease, next);
    const added = new StateHash();
    added.add(next);
    expect(digestOf([replaced])).toBe(digestOf([added]));
  }
});
