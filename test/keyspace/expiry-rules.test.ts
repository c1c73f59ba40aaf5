import { describe, expect, test } from 'vitest';
import { ownerWithMinimumHold } from '../../src/base/minimum-hold.ts';
import { ExpiryRules } from '../../src/keyspace/expiry-rules.ts';
import { holdersOf } from '../../src/keyspace/holders.ts';
import { OnePartition, type OnePartitionOptions } from '../commands/one-partition.ts';
import { releaseScript } from '../sim/clients/operation.ts';

test.each([
  ['auto', 1_000, 10, 10],
  ['auto', 10_000, 100, 100],
  ['auto', 100_000, 100, 100],
  ['auto', 100_001, 100, 101],
  ['auto', 180_000, 100, 180],
  ['auto', 86_100_000, 100, 86_100],
  [1, 86_100_000, 861_000, 861_000],
  [0.1, 3_600_000, 3_600, 3_600],
  [0.25, 10_000, 25, 25],
  [0, 10_000, 0, 0],
] as const)(
  "with the guard %s, %i ms get a margin of %i from Redis' commands and %i from Fencepost's",
  (percent, ttlMs, ...marginsMs) => {
    const rules = new ExpiryRules({ leaseGuardPercent: percent });
    const expiries = [rules.at(5 + ttlMs, 5, 'redis'), rules.at(5 + ttlMs, 5, 'fencepost')];
    expect(expiries.map((each) => each.serverExpiresAtMs - each.expiresAtMs)).toEqual(marginsMs);
  },
);

describe('a lease of an hour', () => {
  const extendScript = releaseScript.replace("'del', KEYS[1]", "'pexpire', KEYS[1], ARGV[2]");

  test.each([
    ['SET k me EX 3600', 100],
    ['SET k me NX PX 3600000', 100],
    ['SET k me EXAT 1700003600', 100],
    ['SETEX k 3600 me', 100],
    ['PSETEX k 3600000 me', 100],
    ['SET k me; GETEX k EX 3600', 100],
    ['SETNX k me; EXPIRE k 3600', 100],
    ['SET k me; PEXPIRE k 3600000', 100],
    ['SET k me; EXPIREAT k 1700003600', 100],
    ['SET k me; PEXPIREAT k 1700003600000', 100],
    ['HSET k me 1; EXPIRE k 3600', 100],
    ['KLOCK k me 3600000', 3_600],
    ['KLOCK k me 3600000 SHARED', 3_600],
    ['KLOCK k me 3600000 LIMIT 2', 3_600],
    ['KMLOCK 2 j k me 3600000', 3_600],
    ['KLOCK k me 1000; KEXTEND k me 3600000', 3_600],
    ['KLOCK k me 1000 SHARED; KEXTEND k me 3600000', 3_600],
    // The command that sets the expiry decides the margin.
    ['KLOCK k me 1000; EXPIRE k 3600', 100],
    ['KLOCK k me 7200000; EXPIRE k 3600', 100],
    ['KLOCK k me 3600000; SET k me EX 3600', 100],
    ['KLOCK k me 3600000; SET k you KEEPTTL', 3_600],
    ['SET k me EX 1; KLOCK k me 3600000', 3_600],
    ['SET k me EX 3600; KLOCK k me 3599000', 3_600],
    // The client's handover.
    ['KLOCK k you 1000; SET k me IFEQ you PX 3600000; KEXTEND k me 3600000', 3_600],
    // An extension never makes the server's deadline earlier: it stays at 3,602,599 ms.
    ['KLOCK k me 3599000; EXPIRE k 3600', 2_599],
  ])('after %s has a margin of %i ms', (lines, marginMs) => {
    expect(marginAfter(lines.split('; ').map((line) => line.split(' ')))).toBe(marginMs);
  });

  test.each([
    ["return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])", 100],
    [extendScript, 100],
    ["return redis.call('KLOCK', KEYS[1], ARGV[1], ARGV[2])", 3_600],
  ])('from the script %s has a margin of %i ms', (script, marginMs) => {
    const commands = ['SET k me EX 1'.split(' '), ['EVAL', script, '1', 'k', 'me', '3600000']];
    expect(marginAfter(commands)).toBe(marginMs);
  });

  test.each(['SET k me', 'SETNX k me', 'APPEND k me', 'HSET k me you'])(
    'that max-ttl implies for %s has a margin of 100 ms',
    (line) => {
      expect(marginAfter([line.split(' ')], { ttlMsMax: 3_600_000 })).toBe(100);
    },
  );

  test.each(['SET k me EX 3600', 'KLOCK k me 3600000'])(
    'from %s has the margin of an explicit guard',
    (line) => {
      expect(marginAfter([line.split(' ')], { leaseGuardPercent: 1 })).toBe(36_000);
    },
  );

  function marginAfter(commands: readonly string[][], options: OnePartitionOptions = {}): number {
    const partition = new OnePartition({ leaseGuardPercent: 'auto', ...options });
    for (const command of commands) expect(partition.run(...command).kind).not.toBe('error');
    const lease = partition.keyspace.peek(0, 'k');
    const hold = lease?.type === 'holders' ? holdersOf(lease)[0] : lease;
    expect(hold?.expiresAtMs).toBe(3_600_000);
    return (hold?.serverExpiresAtMs ?? 0) - 3_600_000;
  }
});

test('an hourly job that locks with SET NX EX 3599 runs every hour', () => {
  const partition = new OnePartition({ leaseGuardPercent: 'auto' });
  for (const owner of ['a', 'b', 'c']) {
    expect(partition.runLine(`SET job ${owner} NX EX 3599`)).toMatchObject({ text: 'OK' });
    partition.advanceClock(3_600_000);
  }
});

test('the record of a minimum hold lasts as long as its lease', () => {
  const partition = new OnePartition({ leaseGuardPercent: 'auto' });
  const owner = ownerWithMinimumHold('me', 86_340_000);
  const record = `daily:job:${owner}`;
  partition.runLine(`KLOCK daily ${owner} 86340000`);
  partition.runLine(`RPUSH ${record} ended`);
  partition.runLine(`PEXPIRE ${record} 86340000`);
  partition.advanceClock(86_340_000 + 86_339);
  expect(partition.runLine(`EXISTS daily ${record}`)).toMatchObject({ value: 2 });
  partition.advanceClock(1);
  expect(partition.runLine(`EXISTS daily ${record}`)).toMatchObject({ value: 0 });
});

test.each([0, 1, 50])('with a guard of %d %%, only an overlong hold counts as expired', (guard) => {
  const partition = new OnePartition({ leaseGuardPercent: guard });
  const owner = ownerWithMinimumHold('me', 600_000);
  partition.runLine(`KLOCK planned ${owner} 600000`);
  partition.runLine(`KLOCK crashed ${owner} 610000`);
  partition.advanceClock(1_000_000);
  expect(partition.runLine('EXISTS planned crashed')).toMatchObject({ value: 0 });
  expect(partition.keyspace.history.counts.events).toMatchObject({ released: 1, expired: 1 });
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
