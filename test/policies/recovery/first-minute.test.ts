import { describe, expect, test } from 'vitest';
import { stringScripts, symfonyScripts } from '../../comparison/scripts.ts';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import {
  type Args,
  enter,
  extend,
  leave,
  permit,
  REFUSED,
  recover,
  recoverCluster,
  redlock,
  renewPermit,
  script,
  spring,
  steal,
} from './recovering-cluster.ts';

/** Returns a script that runs the commands on the key `k`, and replies 1. */
function calling(...lines: string[]): Args {
  const calls = lines.map((line) => `redis.call('${line.split(' ').join("', '")}')`);
  return script(`${calls.join(' ')} return 1`);
}

/** Like `calling`, but replies 0 unless the condition holds. */
function callingIf(condition: string, ...lines: string[]): Args {
  return script(`if not (${condition}) then return 0 end ${calling(...lines)[1]}`);
}

const isFree = "redis.call('exists', 'k') == 0";
const isOwner = "redis.call('get', 'k') == 'a'";
const hasField = "redis.call('hexists', 'k', 'a') == 1";
const hasScore = "redis.call('zscore', 'k', 'a')";
const held = 'SET k a NX PX 90000';
const entered = script(enter, 'a', '90000');
const isError = expect.stringMatching(/^[A-Z]{3,} /);
const numbers = Array.from({ length: 3_000 }, (_, at) => `${at}`);

describe.each([1, 3])('the first minute on %i nodes', (nodeCount) => {
  const start = (restored: readonly Args[]) =>
    recoverCluster(new SmallCluster({ nodeCount }).lead(Math.min(2, nodeCount)), restored);

  test.each<[string, Args, ...Args[]]>([
    ['SET NX', 'SET k b NX PX 1'],
    ['KLOCK', 'KLOCK k b 1'],
    ['KMLOCK', 'KMLOCK 2 k other b 1'],
    ['KLOCK of the restored owner', 'KLOCK k a 1000', 'KLOCK k a 90000'],
    ['joining readers', 'KLOCK k b 1 SHARED', 'KLOCK k a 90000 SHARED'],
    ['a plain SET', 'SET k b'],
    ['a plain SET of a number', 'SET k 1'],
    ['SETNX', 'SETNX k 1'],
    ['MSETNX', 'MSETNX k b other b'],
    ['GETSET', 'GETSET k b'],
    ['GETSET of a stale lock', 'GETSET k 2', 'SETNX k 1'],
    ['SET XX GET of a stale lock', 'SET k b XX GET PX 1000', held],
    ['SET XX of a value', 'SET k b XX', 'SET k free'],
    ['SET IFEQ with another owner', 'SET k b IFEQ a PX 1000', held],
    ['HSETNX', 'HSETNX k owner b'],
    ['HSET of a restored field', 'HSET k owner b', 'HSET k owner none'],
    ['HINCRBY', 'HINCRBY k a 1'],
    ['HINCRBY of a restored hold', 'HINCRBY k a 1', entered],
    ['a negative HINCRBY of a new field', 'HINCRBY k b -1', entered],
    ['SADD', 'SADD k b'],
    ['ZADD', 'ZADD k 9e12 b', 'ZADD k 9e12 a'],
    ['RPUSH', 'RPUSH k b'],
    ['RPUSH of an equal item', 'RPUSH k b', 'RPUSH k b'],
    ['LMOVE', 'LMOVE pool k LEFT LEFT', 'RPUSH pool permit'],
    ['RENAME', 'RENAME free k', 'SET free permit'],
    ['RENAME of a large list', 'RENAME free k', ['RPUSH', 'free', ...numbers]],
    ['a script that checks first', script(redlock, 'b', '1')],
    ['a reentrant lock', script(enter, 'b', '1000')],
    ['re-entering a hash', script(enter, 'a', '1000'), entered],
    ['HSETNX with a count', calling('hsetnx k owner b', 'hincrby k count 1', 'expire k 1')],
    ['a list with an expiry', callingIf(isFree, 'rpush k b', 'expire k 1')],
    ['a list after a deletion', calling('del old', 'rpush k b'), 'SET old a'],
    ['taking over a stale lock', script(steal, '9', '1000'), 'SET k 1'],
    ['taking over a stale score', calling('zadd k 2 job'), 'ZADD k 1 job'],
    ['replacing a stale member', callingIf(hasScore, 'zrem k a', 'zadd k 2 b'), 'ZADD k 1 a'],
    ['swapping the value of a field', callingIf(hasField, 'hset k a b'), 'HSET k a free'],
    ['swapping a string', callingIf(isOwner, 'set k b'), held],
    [
      'moving a permit between lists',
      script("local it = redis.call('lpop', 'pool') return it and redis.call('rpush', 'k', it)"),
      'RPUSH pool permit',
    ],
    ['a token bucket', calling('hset k tokens 8', 'expire k 1'), 'HSET k tokens 9'],
    ['a counter next to a lock', calling('incr hits', 'setnx k b')],
  ])('refuses %s, and leaves nothing behind', (_, args, ...restored) => {
    const { cluster, ask } = start(restored);
    const stored = () => [
      cluster.node(1).partition(1).keyspace.committed.find(0, 'k'),
      ask('DBSIZE'),
    ];
    const before = stored();
    expect([ask(args), stored()]).toEqual([REFUSED, before]);
    ask('FENCEPOST END-RECOVERY');
    expect(ask(args)).not.toEqual(isError);
  });

  const readers = ['KLOCK k b 90000 SHARED', 'KLOCK k a 90000 SHARED'];
  const counter = calling('incr k', 'expire k 60');
  test.each<[string, Args, unknown, ...Args[]]>([
    ['INCR', 'INCR k', 1],
    ['DECRBY of a restored number', 'DECRBY k 2', 3, 'SET k 5 EX 90'],
    ['the EXPIRE of a counter', 'EXPIRE k 60', 1, 'INCR k'],
    ['a counter in a script', counter, 1],
    ['a restored counter in a script', counter, 1, counter],
    ['a counter that SET NX starts', calling('set k 0 EX 60 NX', 'incr k'), 1],
    ['CL.THROTTLE', 'CL.THROTTLE k 5 5 60', expect.any(Array), 'CL.THROTTLE k 5 5 60'],
    ['KWRITE', 'KWRITE k b', 'OK'],
    ['KFENCE', 'KFENCE k 7', 1],
    ['SCRIPT LOAD', ['SCRIPT', 'LOAD', 'return 1'], expect.stringMatching(/^[0-9a-f]{40}$/)],
    ['ACL SETUSER', 'ACL SETUSER app on', 'OK'],
    ['FLUSHALL', 'FLUSHALL', 'OK', held],
    ['KFORCE', 'KFORCE k', 1, held],
    ['DEL', 'DEL k', 1, held],
    ['LPOP', 'LPOP k', 'a', 'RPUSH k a a'],
    ['LTRIM of a large list', 'LTRIM k 0 0', 'OK', ['RPUSH', 'k', ...numbers]],
    ['ZREM', 'ZREM k a', 1, 'ZADD k 1 a 2 b'],
    ['KUNLOCK of a reader', 'KUNLOCK k a', 1, ...readers],
    ['a negative HINCRBY', 'HINCRBY k a -1', 1, entered, entered],
    ["Redisson's inner unlock", script(leave, 'a', '60000'), 1, entered, entered],
    ["Redisson's last unlock", script(leave, 'a', '60000'), 1, entered],
    [
      "the unlock of Redisson's writer that also reads",
      callingIf(hasField, 'hincrby k a -1', 'hdel k a', 'hset k mode read'),
      1,
      'HSET k mode write a 1 reader 1',
    ],
    [
      "leaving the queue of Redisson's fair lock",
      callingIf(hasScore, 'zincrby k -5 b', 'zrem k a', 'lrem queue 0 a'),
      1,
      'ZADD k 10 a 20 b',
      'RPUSH queue a b',
    ],
    [
      "python-redis-lock's release",
      callingIf(isOwner, 'del signal', 'lpush signal 1', 'pexpire signal 1000', 'del k'),
      1,
      held,
    ],
    ['the release of a permit', callingIf(hasScore, 'zrem k a', 'incr free'), 1, 'ZADD k 1 a'],
    ['PEXPIRE', 'PEXPIRE k 600000', 1, held],
    ['PEXPIRE of a large list', 'PEXPIRE k 600000', 1, ['RPUSH', 'k', ...numbers]],
    ['PERSIST', 'PERSIST k', 1, held],
    ['KEXTEND', 'KEXTEND k a 600000', expect.any(Number), held],
    ['KEXTEND of a reader', 'KEXTEND k a 600000', expect.any(Number), ...readers],
    ['SET IFEQ', 'SET k a PX 600000 IFEQ a', 'OK', held],
    ["ShedLock's extension", 'SET k later xx px 600000', 'OK', held],
    ['an extension by a script', script(extend, 'a', '600000'), 1, held],
    ["node-redlock's extension", callingIf(isOwner, 'set k a PX 600000'), 1, held],
    ['an extension that would also take a free lock', script(spring, 'a', '600000'), 1, held],
    ["Redisson's watchdog", callingIf(hasField, 'pexpire k 600000'), 1, entered],
    ['an extension in a field', callingIf(hasField, 'hset k a 2'), 1, 'HSET k a 1'],
    ['a renewal with ZADD', 'ZADD k XX CH 2 a', 1, 'ZADD k 1 a'],
    ['a renewal by a script', script(renewPermit, 'a', '600000'), 1, script(permit, 'a', '90000')],
    [
      'a renewal that removes a stale permit',
      callingIf(hasScore, 'zremrangebyscore k 0 1', 'zadd k 9 a', 'expire k 600'),
      1,
      'ZADD k 1 stale 2 a',
    ],
    ['the record of a minimum hold', 'RPUSH k:job:a:hold-at-least-5ms ended', 1],
    ['a request for a held lock', 'KLOCK k b 1000', null, held],
  ])('allows %s', (_, args, reply, ...restored) => {
    expect(start(restored).ask(args)).toEqual(reply);
  });
});

test('a write works after a minute, and a longer lock after its time to live', () => {
  const { cluster, ask } = recover();
  const requests = ['SETNX a b', 'RPUSH b b', 'SET c b NX PX 1000', 'SET d b NX PX 62000'];
  const leftSeconds = () => requests.map((args) => /for (\d+) s/.exec(`${ask(args)}`)?.[1]);
  expect(leftSeconds()).toEqual(['60', '60', '60', '62']);
  cluster.run(59_800);
  expect(leftSeconds()).toEqual(['1', '1', '1', '3']);
  cluster.run(300);
  expect(requests.map(ask)).toEqual([1, 1, 'OK', REFUSED]);
});

test('waiters for a lock and for a move are served after the minute, and a pop at once', () => {
  const { cluster, send, ask } = recover('RPUSH pool 1 2');
  const waits = ['KLOCK k b 5000 WAIT 90000', 'BLMOVE pool mine LEFT LEFT 90'].map(send);
  const short = ['KLOCK j b 5000 WAIT 1000', 'BLMOVE pool mine LEFT LEFT 1'].map(send);
  expect(ask('BLPOP pool 1')).toEqual(['pool', '1']);
  cluster.run(59_800);
  expect(short.map(plainReply)).toEqual([REFUSED, REFUSED]);
  expect(waits.map(({ isDone }) => isDone)).toEqual([false, false]);
  cluster.run(300);
  expect(waits.map(plainReply)).toEqual([expect.any(Number), '2']);
});

test.each<[string[], unknown, ...Args[]]>([
  [
    ['INCR k', 'EXPIRE k 60'],
    [1, 1],
  ],
  [['PEXPIRE k 600000'], [1], held],
  [['INCR hits', 'SETNX k b'], REFUSED],
  [['ZADD k 1 b', 'ZRANK k b'], REFUSED],
])('the transaction %j gets %j', (lines, reply, ...restored) => {
  const { cluster, ask } = recover(...restored);
  const answer = cluster
    .node(1)
    .open()
    .transaction(...lines);
  cluster.settle();
  expect([plainReply(answer), ask('EXISTS hits')]).toEqual([reply, 0]);
});

describe('on the Redlock port', () => {
  const owner = 'a-random-owner-1';
  const setNx = `SET k ${owner} NX PX 90000`;
  const symfony = (text: string, ttl: string) => script(text, '0', owner, ttl);
  const release = script(stringScripts.release, owner);

  /** Sends the request to each node, as a library with a list does. */
  function voter(cluster: SmallCluster, ids = cluster.ids) {
    return (args: Args) =>
      ids.map((id) => {
        const words = typeof args === 'string' ? args.split(' ') : args;
        const answer = cluster
          .node(id)
          .openRedlockPort()
          .run(...words);
        cluster.settle();
        return plainReply(answer);
      });
  }

  test.each<[string, Args, Args, Args]>([
    ['Redsync', setNx, script(stringScripts.extend, owner, '600000'), release],
    [
      'aioredlock',
      script(stringScripts.acquireOrReplace, owner, '90000'),
      script(stringScripts.acquireOrReplace, owner, '600000'),
      release,
    ],
    [
      'Symfony',
      symfony(symfonyScripts.write, '90000'),
      symfony(symfonyScripts.extend, '600000'),
      script(symfonyScripts.release, owner),
    ],
  ])('%s extends and releases its lock, but gets no new one', (_, acquire, renew, unlock) => {
    const cluster = new SmallCluster().lead(2);
    const vote = voter(cluster);
    expect(vote(acquire)).not.toContainEqual(isError);
    const { ask } = recoverCluster(cluster, []);
    expect([vote(renew), ask('TTL k')]).toEqual([[1, 1, 1], 600]);
    expect([vote(unlock), ask('EXISTS k')]).toEqual([[1, 1, 1], 0]);
    expect(vote(acquire)).toEqual([REFUSED, REFUSED, REFUSED]);
  });

  test('a restored vote gets no second one', () => {
    const cluster = new SmallCluster().lead(2);
    expect(voter(cluster, [1])(setNx)).toEqual(['OK']);
    recoverCluster(cluster, []);
    expect(voter(cluster, [2])(setNx)).toEqual([REFUSED]);
  });
});
