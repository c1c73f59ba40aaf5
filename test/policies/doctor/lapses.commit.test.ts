import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { encodeClientGrant } from '../../../src/keyspace/grant.ts';
import { leaseOfHold, tokenOf } from '../../../src/keyspace/lease.ts';
import { Lapses } from '../../../src/policies/doctor/lapses.ts';
import { collectGarbage } from '../../harness/garbage.ts';

const holder = { peerAddress: '10.0.0.1:40000', name: 'worker', account: { name: 'default' } };

/** Adds lapses for `count` keys, and returns a function that counts those that are left. */
function fill(lapses: Lapses, prefix: string, count: number, atMs: number): () => number {
  for (let at = 0; at < count; at += 1) {
    const owner = `owner-${at}`;
    const lease = leaseOfHold({ db: 0, key: `${prefix}:${at}` }, owner, {
      token: tokenOf(at + 1),
      expiresAtMs: atMs,
      serverExpiresAtMs: atMs,
      grant: encodeClientGrant('', atMs - 1, holder),
    });
    const flags = { isLock: true, isShared: false, isRetried: false, reported: undefined };
    lapses.add({ lease, owners: [owner], ending: 'expired', endedBy: undefined, ...flags });
  }
  return () =>
    Array.from({ length: count }).filter((_, at) => lapses.find(`${prefix}:${at}`)).length;
}

test('a full table evicts only the oldest key for a new one', () => {
  const lapses = new Lapses(100_000);
  const countLeft = fill(lapses, 'lock', 500, 10);
  const before = countLeft();
  fill(lapses, 'jobs', 1, 20);
  expect(countLeft()).toBe(before - 1);
  expect(lapses.find(`lock:${500 - before}`)).toBeUndefined();
});

test('a flood of throttles displaces the lapses of locks only once these are outdated', () => {
  const lapses = new Lapses(100_000);
  const countLocks = fill(lapses, 'lock', 20, 10);
  fill(lapses, 'throttle', 1_000, 20);
  expect(countLocks()).toBe(20);
  fill(lapses, 'throttle', 1_000, 20 + limits.lapseMsMin);
  expect(countLocks()).toBe(0);
});

test('a full table takes no more memory than its limit', () => {
  collectGarbage();
  const before = process.memoryUsage().heapUsed;
  const countLeft = fill(new Lapses(limits.lapseBytesMax), 'lock', 30_000, 10);
  collectGarbage();
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(limits.lapseBytesMax);
  expect(countLeft()).toBeGreaterThan(limits.lapseBurstCount);
});
