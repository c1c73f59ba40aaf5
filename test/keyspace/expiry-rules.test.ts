import { expect, test } from 'vitest';
import { ExpiryRules } from '../../src/keyspace/expiry-rules.ts';
import { OnePartition } from '../commands/one-partition.ts';

test.each([
  ['auto', 1_000, 10],
  ['auto', 10_000, 100],
  ['auto', 60_000, 100],
  ['auto', 180_000, 180],
  ['auto', 86_100_000, 86_100],
  [1, 86_100_000, 861_000],
  [0.25, 10_000, 25],
  [0, 10_000, 0],
] as const)('with the guard %s, a lease of %i ms lasts %i ms longer', (percent, ttlMs, guardMs) => {
  const expiry = new ExpiryRules({ leaseGuardPercent: percent }).at(5 + ttlMs, 5);
  expect(expiry.serverExpiresAtMs - expiry.expiresAtMs).toBe(guardMs);
});

test('a waiter that sleeps for PTTL gets the lock with its third attempt', () => {
  const partition = new OnePartition({ leaseGuardPercent: 1 });
  partition.runLine('SET lock a PX 180000');
  for (const ms of [180_000, 1_800]) {
    expect(partition.runLine('PTTL lock')).toMatchObject({ value: ms });
    partition.advanceClock(ms);
  }
  expect(partition.runLine('SETNX lock b')).toMatchObject({ value: 1 });
});
