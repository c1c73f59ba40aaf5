import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { encodeClientGrant, lastingIdOf, packedGrantOf } from '../../src/keyspace/grant.ts';
import { kindOf } from '../../src/keyspace/key-kind.ts';
import { leaseOf, NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import { LockHistory } from '../../src/keyspace/lock-history.ts';
import { encodeReply, ONE } from '../../src/resp/reply.ts';
import { callerWith } from '../caller.ts';
import { OnePartition } from '../commands/one-partition.ts';

const holder = { peerAddress: '10.0.0.1:5000', name: '', account: { name: 'default' } };

function after(lines: string): OnePartition {
  const partition = new OnePartition();
  partition.keyspace.enter(callerWith(holder), '');
  for (const line of lines.split('; ')) expect(partition.runLine(line).kind).not.toBe('error');
  return partition;
}

const textOf = (partition: OnePartition, line: string): string =>
  encodeReply(partition.runLine(line), 2).replaceAll('\r\n', ' ');

const reentrant = "if(redis.call('exists','k')==0)then(redis.call)('hincrby','k','ann',1)end";

test.each([
  ['INCR k', 'counter'],
  ['INCRBYFLOAT k 1.5', 'counter'],
  ['SET k 5; INCRBY k 0', 'counter'],
  ['SETNX k 0; INCR k', 'counter'],
  ['INCR k; SET k 9042', 'counter'],
  ['INCR k; EXPIRE k 60; INCR k', 'counter'],
  ['INCR old; RENAME old k', 'counter'],
  ['HSET k a 1; HINCRBY k a 1', 'counter'],
  ['ZINCRBY k 1 a', 'counter'],
  ['RPUSH k permit', 'data'],
  ['CL.THROTTLE k 5 1 60', 'data'],
  ['SET k ann', 'lock'],
  ['SET k 4711', 'lock'],
  ['SET k 4711 EX 60; PERSIST k', 'lock'],
  ['SET old 4711; RENAME old k', 'lock'],
  ['SETNX k 4711', 'lock'],
  ['SET k 1 NX EX 60; INCR k; INCR k', 'lock'],
  ['INCR k; SET k ann', 'lock'],
  ['KLOCK k 4711 60000', 'lock'],
  ['HSET k ann 1', 'lock'],
  ['HINCRBY k ann 1; PEXPIRE k 60000; HINCRBY k ann 1', 'lock'],
  [`EVAL ${reentrant} 1 k`, 'lock'],
] as const)('after %s, lists, totals and KFORCE treat the key as %s', (lines, kind) => {
  const partition = after(lines);
  const { committed } = partition.keyspace;
  expect(committed.kindCounts()).toEqual({ lock: 0, counter: 0, data: 0, [kind]: 1 });
  expect(textOf(partition, 'KLOCKS').includes('key $1 k')).toBe(kind === 'lock');
  expect(textOf(partition, 'KSTATS')).toContain(`held :${kind === 'lock' ? 1 : 0}`);
  expect(textOf(partition, 'KGET k').includes(`kind $${kind.length} ${kind}`)).toBe(
    kind !== 'lock',
  );
  if (kind !== 'lock') expect(textOf(partition, 'KFORCE k')).toMatch(/^-WRONGTYPE .* not a lock/);
  expect(partition.runLine(kind === 'lock' ? 'KFORCE k' : 'DEL k')).toEqual(ONE);
  expect(committed.kindCounts()).toEqual({ lock: 0, counter: 0, data: 0 });
});

const pushIfFree = "if(redis.call('exists','k')==0)then(redis.call)('rpush','k','ann')end";

test.each([
  [`EVAL ${pushIfFree};redis.call('pexpire','k',60000) 1 k`, ':1 '],
  [`EVAL ${pushIfFree} 1 k`, '-WRONGTYPE'],
  ['RPUSH k job; PEXPIRE k 60000', '-WRONGTYPE'],
])('KFORCE frees a list only if it was taken like a lock: %s', (lines, reply) => {
  expect(textOf(after(lines), 'KFORCE k')).toContain(reply);
});

function stored(value: string, id: string, expiresAtMs = NEVER) {
  const terms = { expiresAtMs, serverExpiresAtMs: expiresAtMs, token: tokenOf(1) };
  const grant = encodeClientGrant(id, 1, holder);
  return leaseOf({ db: 0, key: 'k', type: 'string', value, ...terms, grant });
}

test('without a mark, as from earlier releases, only a lasting integer is a counter', () => {
  expect(kindOf(stored('9042', ''))).toBe('counter');
  expect(kindOf({ ...stored('9042', ''), grant: packedGrantOf('') })).toBe('counter');
  const locks = [stored('ann', ''), stored('7', '', 5_000), stored('7', 'n'), stored('7', '1:a:2')];
  expect(locks.map(kindOf)).toEqual(['lock', 'lock', 'lock', 'lock']);
});

test('only the marks outlast a request', () => {
  const ids = ['c', 'p', 'nv2', 'w1:a:2', '1:a:2', ''].map((id) => lastingIdOf(stored('7', id)));
  expect(ids).toEqual(['c', 'p', 'n', 'n', '', '']);
});

test('increments count neither as grants nor as releases', () => {
  const history = new LockHistory();
  const [first, second] = [stored('1', 'c'), { ...stored('2', 'c'), token: tokenOf(2) }];
  history.add({ kind: 'put', lease: first, minted: true }, undefined, 1, true);
  history.add({ kind: 'put', lease: second, minted: true }, first, 2, true);
  expect(history.counts.events).toMatchObject({ granted: 0, replaced: 0 });
  history.add({ kind: 'put', lease: stored('ann', ''), minted: true }, second, 3, true);
  expect(history.counts.events).toMatchObject({ granted: 1, replaced: 0 });
});

test('KLOCKS skips a bounded number of counters to find a lock', () => {
  const partition = after('SET k ann');
  const addCounters = (from: number, to: number): void => {
    for (let at = from; at < to; at += 1) partition.run('INCR', `token:${at}`);
  };
  addCounters(0, 500);
  expect(textOf(partition, 'KLOCKS COUNT 20')).toContain('key $1 k');
  addCounters(500, 2 * limits.skippedKeyCountMax);
  expect(textOf(partition, 'KLOCKS COUNT 20')).toMatch(/ [1-9]\d* \*0 $/);
});
