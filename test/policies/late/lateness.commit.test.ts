import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { plainReply } from '../../harness/small-client.ts';
import { type Args, type Delay, delay, join, script, setNx, start } from './delays.ts';

const OVERTAKEN = expect.stringMatching(/^LATE .* its key has been written since/);
const ABANDONED = expect.stringMatching(/^LATE .* a client that has closed its connection/);
const ORPHANED = expect.stringMatching(/^LATE .* would have created its key was dropped/);

const lock = (ttlMs = 60_000): Args =>
  script(`
    if redis.call('exists', 'k') == 1 and redis.call('hexists', 'k', 'a') == 0 then return 0 end
    local count = redis.call('hincrby', 'k', 'a', 1)
    redis.call('pexpire', 'k', ${ttlMs})
    return count`);

/** Returns the holds that are left. Like Redisson, it stores its reply under the request's id. */
const unlock = (id: string): Args =>
  script(`
    if redis.call('get', '${id}') or redis.call('hexists', 'k', 'a') == 0 then return nil end
    local count = redis.call('hincrby', 'k', 'a', -1)
    if count > 0 then redis.call('pexpire', 'k', 60000) else redis.call('del', 'k') end
    redis.call('set', '${id}', count, 'px', 9000)
    return count`);

const read = script(`
  local count = redis.call('hincrby', 'k', 'a', 1)
  redis.call('set', '{k}:a:rwlock_timeout:' .. count, 1, 'px', 60000)
  redis.call('pexpire', 'k', 60000)`);

const otherRead = script(`
  redis.call('hincrby', 'k', 'b', 1)
  redis.call('pexpire', 'k', 60000)`);

const endRead = script(`
  local count = redis.call('hincrby', 'k', 'a', -1)
  redis.call('del', '{k}:a:rwlock_timeout:' .. count + 1)
  if count == 0 then redis.call('hdel', 'k', 'a') end
  return count`);

const endOtherRead = script(`
  if redis.call('hincrby', 'k', 'b', -1) == 0 then redis.call('hdel', 'k', 'b') end
  return 0`);

const renewRead = script(`
  for hold = 1, redis.call('hget', 'k', 'a') + 0 do
    redis.call('pexpire', '{k}:a:rwlock_timeout:' .. hold, 90000)
  end
  return redis.call('pexpire', 'k', 90000)`);

interface Story extends Delay {
  readonly replies: readonly unknown[];
  /** A read after the delay, and its reply. */
  readonly leaves: readonly [string, unknown];
}

const waits = { hangsUp: false, ms: 4_500 };
const free = ['EXISTS k', 0] as const;
const held = ['EXISTS k', 1] as const;
const holds = (count: number) => ['HGET k a', `${count}`] as const;
const refused = (command: Args | string): Story => ({
  delayed: [command],
  replies: [ABANDONED],
  leaves: free,
});
const orphaned = (first: Args | string, second: string): Story => ({
  delayed: [first, second, second],
  replies: [ABANDONED, ORPHANED, ORPHANED],
  leaves: free,
});
const stored = (command: string, reply: unknown): Story => ({
  delayed: [command],
  replies: [reply],
  leaves: held,
});

/** The rows of the table in the design, by their functions. A client hangs up unless it `waits`. */
const rows: Record<string, Record<string, Story>> = {
  waitsForOthers: {
    'a waiter gets the lock that was released meanwhile': {
      ...waits,
      before: ['KLOCK k b 60000'],
      delayed: ['KLOCK k a 60000 WAIT 9000'],
      meanwhile: ['KUNLOCK k b'],
      replies: [expect.any(Number)],
      leaves: ['GET k', 'a'],
    },
    'a waiter that has hung up takes no item': {
      delayed: ['BLPOP k 0'],
      meanwhile: ['RPUSH k item'],
      replies: [OVERTAKEN],
      leaves: held,
    },
  },
  acquiresAfterHangUp: {
    'SET NX takes no lock': refused(setNx),
    'SETNX takes no lock': refused('SETNX k a'),
    'MSETNX takes no lock': refused('MSETNX k a j a'),
    'KLOCK takes no lock': refused('KLOCK k a 60000'),
    'KLOCK with WAIT takes no lock': refused('KLOCK k a 60000 WAIT 9000'),
    'KMLOCK takes no lock': refused('KMLOCK 2 k j a 60000'),
    'a script takes no reentrant lock': refused(lock()),
    'SET NX takes no lock that has expired': {
      ...refused(setNx),
      before: ['SET k b PX 200'],
      replies: [null],
      ms: 3_000,
    },
    'KLOCK takes no first permit': refused('KLOCK k a 60000 LIMIT 2'),
    'KLOCK takes no further permit': {
      ...refused('KLOCK k a 60000 LIMIT 2'),
      before: ['KLOCK k b 60000 LIMIT 2'],
      leaves: ['KUNLOCK k a', 0],
    },
    'a transaction takes no lock': {
      delayed: ['MULTI', 'SETNX k a', 'PEXPIRE k 60000', 'EXEC'],
      replies: ['OK', 'QUEUED', 'QUEUED', ABANDONED],
      leaves: free,
    },
    'the retry on a new connection gets the lock': {
      delayed: [setNx],
      delayedToo: [setNx],
      replies: [ABANDONED, 'OK'],
      leaves: held,
    },
    'a client that waits gets the lock': { ...waits, ...stored(setNx, 'OK') },
    'a permit is extended': {
      ...stored('KEXTEND k a 90000', expect.any(Number)),
      before: ['KLOCK k a 60000 LIMIT 2'],
    },
    'SET stores its value': stored('SET k a PX 60000', 'OK'),
    'HSET stores its value': stored('HSET k a 1', 1),
    'a counter gets its first value and its expiry': {
      delayed: ['SET k 10 NX EX 60', 'DECR k'],
      replies: ['OK', 9],
      leaves: ['PERSIST k', 1],
    },
    'INCR creates a counter': stored('INCR k', 1),
    'a script that also queues a job applies': {
      delayed: [script("redis.call('setnx', 'k', 'a') return redis.call('rpush', 'jobs', 1)")],
      replies: [1],
      leaves: held,
    },
    'an unlock that stores its reply applies': {
      before: [lock()],
      delayed: [unlock('late')],
      replies: [0],
      leaves: free,
    },
  },
  flushesNewerWrite: {
    'FLUSHDB ends no newer lease': {
      delayed: ['FLUSHDB'],
      meanwhile: [setNx],
      replies: [OVERTAKEN],
      leaves: held,
    },
    'FLUSHDB ends an older lease': {
      before: [setNx],
      delayed: ['FLUSHDB'],
      replies: ['OK'],
      leaves: free,
    },
  },
  followsDroppedCreation: {
    'INCRBYFLOAT creates no endless counter': orphaned('SET k 0.0 NX EX 60', 'INCRBYFLOAT k 1.5'),
    'APPEND creates no endless string': orphaned(setNx, 'APPEND k more'),
    'HINCRBY creates no endless hash': orphaned(lock(), 'HINCRBY k hits 1'),
    'INCR creates no endless counter after its SET was overtaken': {
      ...waits,
      delayed: ['SET k 0 NX EX 60', 'INCR k'],
      meanwhile: ['SET k 0 PX 100'],
      replies: [OVERTAKEN, ORPHANED],
      leaves: free,
    },
    'a counter that exists counts': {
      before: ['SET k 5 EX 60'],
      delayed: ['SET k 0 NX EX 60', 'INCR k'],
      replies: [null, 6],
      leaves: ['PERSIST k', 1],
    },
    'another key is created': {
      delayed: ['SETNX j a', 'INCR k'],
      replies: [ABANDONED, 1],
      leaves: held,
    },
    "a permit is released after another one's acquisition was dropped": {
      before: ['KLOCK k b 60000 LIMIT 2'],
      delayed: ['KLOCK k a 60000 LIMIT 2', 'KUNLOCK k b'],
      replies: [ABANDONED, 1],
      leaves: free,
    },
  },
  changesCounter: {
    'DECR follows another one': {
      before: ['SET k 5 EX 600'],
      delayed: ['DECR k'],
      meanwhile: ['DECR k'],
      replies: [3],
      leaves: ['GET k', '3'],
    },
    'DEL removes a counter': {
      delayed: ['DEL k'],
      meanwhile: ['INCR k'],
      replies: [1],
      leaves: free,
    },
  },
  unlocksOldHold: {
    'the inner and the outer unlock both count': {
      ...waits,
      before: [lock(), lock()],
      delayed: [unlock('inner')],
      delayedToo: [unlock('outer')],
      meanwhile: ['PEXPIRE k 60000'],
      replies: [1, 0],
      leaves: free,
    },
    'as many unlocks count as there are old holds': {
      ...waits,
      before: Array.from({ length: 30 }, () => lock()),
      delayed: Array.from({ length: 31 }, (_, at) => unlock(`late:${at}`)),
      meanwhile: [lock(), lock()],
      replies: [...Array.from({ length: 30 }, (_, at) => 31 - at), OVERTAKEN],
      leaves: holds(2),
    },
    'an unlock does not delete the hash with a newer hold of another owner': {
      before: [lock()],
      delayed: [unlock('late')],
      meanwhile: [otherRead],
      replies: [OVERTAKEN],
      leaves: ['HGET k b', '1'],
    },
    'an unlock of all holds leaves a newer one': {
      before: [lock()],
      delayed: ['HINCRBY k a -2'],
      meanwhile: [lock()],
      replies: [OVERTAKEN],
      leaves: holds(2),
    },
    'an unlock leaves a hash that one script has deleted and created': {
      before: [lock(), otherRead],
      delayed: [unlock('late')],
      meanwhile: [
        script(
          "redis.call('del', 'k') redis.call('hset', 'k', 'a', 1) redis.call('expire', 'k', 60)",
        ),
      ],
      replies: [OVERTAKEN],
      leaves: holds(1),
    },
    'an unlock leaves a lease whose owner was overwritten': {
      before: [lock(), 'HSET k owner first'],
      delayed: [unlock('late')],
      meanwhile: ['HSET k owner second'],
      replies: [OVERTAKEN],
      leaves: holds(1),
    },
    'an unlock counts after a deadline in the hash was extended': {
      before: [lock(), 'HSET k deadline 1800000000'],
      delayed: [unlock('late')],
      meanwhile: ['HSET k deadline 1800000060'],
      replies: [0],
      leaves: free,
    },
    'an unlock counts after its thread has left the write lock': {
      before: [lock(), 'HSET k mode write a:write 1'],
      delayed: [unlock('late')],
      meanwhile: [
        script("redis.call('hdel', 'k', 'a:write') redis.call('hset', 'k', 'mode', 'read')"),
      ],
      replies: [0],
      leaves: free,
    },
    'an unlock counts after the thread has entered again': {
      before: [lock()],
      delayed: [unlock('late')],
      meanwhile: [lock()],
      replies: [1],
      leaves: holds(1),
    },
    'an unlock counts after further jobs and an extension': {
      ...waits,
      before: [lock()],
      delayed: [unlock('late')],
      meanwhile: [lock(), unlock('next'), 'PEXPIRE k 60000'],
      replies: [0],
      leaves: free,
    },
    'an unlock leaves a lease with a new token': {
      before: [lock()],
      delayed: [unlock('late')],
      meanwhile: [unlock('again'), lock()],
      replies: [OVERTAKEN],
      leaves: holds(1),
    },
    'an unlock leaves the lease that follows an expiry': {
      before: [lock(200)],
      delayed: [unlock('late')],
      meanwhile: [lock()],
      ms: 3_000,
      replies: [OVERTAKEN],
      leaves: holds(1),
    },
    'an unlock counts, but does not shorten a newer hold': {
      before: [lock()],
      delayed: [unlock('late')],
      meanwhile: [lock(600_000)],
      replies: [1],
      leaves: ['TTL k', expect.closeTo(600, -2)],
    },
    'an unlock shortens an older hold': {
      before: [lock(), lock(600_000)],
      delayed: [unlock('late')],
      replies: [1],
      leaves: ['TTL k', expect.closeTo(60, -1)],
    },
    'an unlock that was sent twice counts once': {
      ...waits,
      before: [lock()],
      delayed: [unlock('late')],
      delayedToo: [unlock('again')],
      meanwhile: [lock()],
      replies: [1, OVERTAKEN],
      leaves: holds(1),
    },
    'an unlock is dropped with the nested entry that it undoes': {
      ...waits,
      before: [lock()],
      delayed: [lock()],
      delayedToo: [unlock('late')],
      meanwhile: ['PEXPIRE k 60000'],
      replies: [OVERTAKEN, OVERTAKEN],
      leaves: holds(1),
    },
    'an unlock counts after a dropped extension': {
      ...waits,
      before: [lock()],
      delayed: ['PEXPIRE k 90000'],
      delayedToo: [unlock('late')],
      meanwhile: [lock()],
      replies: [OVERTAKEN, 1],
      leaves: holds(1),
    },
    'a nested unlock that is repeated elsewhere counts twice, as on Redis': {
      before: [lock(), lock()],
      delayed: [unlock('late')],
      meanwhile: [unlock('again')],
      replies: [0],
      leaves: free,
    },
  },
  withoutReadTimers: {
    'a read unlock counts after a renewal': {
      ...waits,
      before: [read],
      delayed: ['PEXPIRE k 90000', 'PEXPIRE {k}:a:rwlock_timeout:1 90000'],
      delayedToo: [endRead],
      replies: [1, 1, 0],
      leaves: free,
    },
    'a read unlock counts after another reader has joined': {
      ...waits,
      before: [read],
      delayed: [endRead],
      meanwhile: [otherRead],
      replies: [0],
      leaves: ['HKEYS k', ['b']],
    },
    'a read unlock counts after both another reader and a renewal': {
      ...waits,
      before: [read],
      delayed: [endRead],
      meanwhile: [otherRead, renewRead],
      replies: [0],
      leaves: ['HKEYS k', ['b']],
    },
    'the unlocks of two readers count after a renewal': {
      ...waits,
      before: [read, otherRead],
      delayed: [endOtherRead],
      delayedToo: [endRead],
      meanwhile: [renewRead],
      replies: [0, 0],
      leaves: free,
    },
    'an inner read unlock counts after a renewal': {
      ...waits,
      before: [read, read],
      delayed: [endRead],
      meanwhile: [renewRead],
      replies: [1],
      leaves: holds(1),
    },
    'a read unlock leaves a new hold in a hash that another reader has kept': {
      before: [read, otherRead],
      delayed: [endRead],
      meanwhile: [endRead, read],
      replies: [OVERTAKEN],
      leaves: holds(1),
    },
    'a read unlock leaves a lease with a new token': {
      before: [read],
      delayed: [endRead],
      meanwhile: [endRead, read],
      replies: [OVERTAKEN],
      leaves: holds(1),
    },
    // Redis would run it: docs/reference/rare-cases.md#a-reentrant-lock-loses-a-late-unlock.
    'a read unlock leaves the expiry of a newer entry': {
      before: [read],
      delayed: [endRead],
      meanwhile: [read],
      replies: [OVERTAKEN],
      leaves: holds(2),
    },
  },
  changesWrittenKey: {
    'DEL leaves a lease that was extended': {
      before: [setNx],
      delayed: ['DEL k'],
      meanwhile: ['PEXPIRE k 90000'],
      replies: [OVERTAKEN],
      leaves: held,
    },
    'DEL ignores the writes of other keys': {
      before: [setNx],
      delayed: ['DEL k'],
      meanwhile: ['SET j 1'],
      replies: [1],
      leaves: free,
    },
  },
  changesWrittenElement: {
    'ZREM leaves a member that was renewed': {
      before: [join('a')],
      delayed: ['ZREM k a'],
      meanwhile: ['ZADD k 2 a'],
      replies: [OVERTAKEN],
      leaves: held,
    },
    'ZREM ignores other members': {
      before: [join('a')],
      delayed: ['ZREM k a'],
      meanwhile: [join('b')],
      replies: [1],
      leaves: ['ZRANGE k 0 -1', ['b']],
    },
    'RPUSH follows an equal item': {
      delayed: ['RPUSH k p'],
      meanwhile: ['RPUSH k p'],
      replies: [2],
      leaves: ['LLEN k', 2],
    },
  },
  overtakesNoOther: {
    'a worker gets the lock that another has released': {
      ...waits,
      before: ['SET k b'],
      delayed: ['DEL k'],
      delayedToo: [setNx],
      replies: [1, 'OK'],
      leaves: ['GET k', 'a'],
    },
    'a member joins again after its removal': {
      ...waits,
      before: ['SADD k a b'],
      delayed: ['SREM k a'],
      delayedToo: ['SADD k a'],
      replies: [1, 1],
      leaves: ['SCARD k', 2],
    },
    'a connection acquires, releases and acquires again': {
      ...waits,
      delayed: [setNx, 'DEL k', setNx],
      replies: ['OK', 1, 'OK'],
      leaves: held,
    },
    'a release follows the extension of a client that has hung up': {
      ms: 4_500,
      before: [setNx],
      delayed: ['PEXPIRE k 90000'],
      delayedToo: ['DEL k'],
      replies: [1, 1],
      leaves: free,
    },
    'a release follows an extension on another connection': {
      ...waits,
      before: [setNx],
      delayed: ['PEXPIRE k 90000'],
      delayedToo: ['DEL k'],
      replies: [1, 1],
      leaves: free,
    },
    'an extension hides no write that ran in time': {
      ...waits,
      before: ['SET k b PX 60000'],
      delayed: ['PEXPIRE k 90000'],
      delayedToo: ['DEL k'],
      meanwhile: ['SET k a PX 60000'],
      replies: [OVERTAKEN, OVERTAKEN],
      leaves: held,
    },
    'a removal hides no write that ran in time': {
      ...waits,
      before: ['SADD k a'],
      delayed: ['SREM k a'],
      delayedToo: ['DEL k'],
      meanwhile: ['SADD k b'],
      replies: [1, OVERTAKEN],
      leaves: held,
    },
    'an acquisition does overtake a release': {
      ...waits,
      delayed: [setNx],
      delayedToo: ['DEL k'],
      replies: ['OK', OVERTAKEN],
      leaves: held,
    },
  },
};

describe.each(Object.entries(rows))('%s', (_, stories) => {
  describe.each(['a frozen follower', 'a frozen leader'])('after %s', (fault) => {
    test.each(Object.entries(stories))('%s', (_, story) => {
      const { ask, replies } = delay(fault, story);
      expect([replies, ask(story.leaves[0])]).toEqual([story.replies, story.leaves[1]]);
    });
  });
});

test.each([
  ['counts for an old hold', [lock()], 1],
  ['counts after another reader has come and gone', [otherRead, endOtherRead, lock()], 1],
  ['leaves a new hold in the same hash', [otherRead, endRead, read, endOtherRead], OVERTAKEN],
  ['leaves a lease with a new token', ['DEL k', lock()], OVERTAKEN],
])('under a new leader, a late unlock %s', (_, meanwhile, reply) => {
  const { cluster, ask } = start({ nodeCount: 5 });
  ask(lock(), 3);
  const client = cluster.node(3).open();
  cluster.run(100).freeze(3);
  cluster.run(1_000);
  for (const args of meanwhile) ask(args);
  cluster.kill(2);
  const answer = cluster.run(4_000).resume(3, () => client.run(...unlock('late')));
  cluster.run(2_000);
  expect([plainReply(answer), ask('HGET k a')]).toEqual([reply, '1']);
});

test('every row of the design has a test', () => {
  const read = (path: string) => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');
  const table = read('docs/design/forwarding.md').matchAll(/ (?:applies|dropped) \| `(\w+)` \|$/gm);
  expect([...table].map(([, name]) => name)).toEqual(Object.keys(rows));
});
