import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { type Client, plainReply } from '../../harness/small-client.ts';
import {
  type Args,
  delay,
  enter,
  faults,
  ifOwner,
  join,
  LATE,
  read,
  script,
  setNx,
  start,
} from './delays.ts';

/** The acquisition, the command that is delayed, and the commands that overtake it. */
const overtaken: readonly (readonly [string, Args | string, Args | string, (Args | string)[]])[] = [
  ['KUNLOCK', 'KLOCK k a 60000', 'KUNLOCK k a', ['KUNLOCK k a', 'KLOCK k a 60000']],
  ['KUNLOCK after a shorter KLOCK', 'KLOCK k a 90000', 'KUNLOCK k a', ['KLOCK k a 100']],
  ['KUNLOCK of a permit', 'KLOCK k a 90000 LIMIT 2', 'KUNLOCK k a', ['KLOCK k a 100 LIMIT 2']],
  ['KMUNLOCK', 'KMLOCK 1 k a 90000', 'KMUNLOCK 1 k a', ['KMLOCK 1 k a 100']],
  ['a release script', setNx, ifOwner("'del', KEYS[1]"), ['DEL k', setNx]],
  ['DEL', 'SET k a NX PX 500', 'DEL k', ['SET k b PX 60000']],
  ['a shorter PEXPIRE', setNx, ifOwner("'pexpire', KEYS[1], 1"), ['PEXPIRE k 60000']],
  ['a script with an undeclared key', setNx, ['EVAL', "redis.call('del', 'k')", '0'], ['SET k b']],
  ['FLUSHDB', setNx, 'FLUSHDB', ['SET k b']],
  ['RENAME', 'SET j a', 'RENAME j k', ['SET k b']],
  ['the release of a hash lock', enter, 'HDEL k a', ['DEL k', enter]],
  ['ZREM', join('a'), 'ZREM k a', [join('b'), 'ZADD k 2 a']],
  ['SREM after an extension', 'SADD k a b', 'SREM k a', ['PEXPIRE k 60000']],
  ['DEL of a set that another member has joined', 'SADD k a', 'DEL k', ['SADD k b']],
  ['SREM after a repeated SADD', 'SADD k a b', 'SREM k a', [read('a')]],
  [
    'an extension that would shorten the lease of a new member',
    join('a'),
    script("redis.call('zadd', KEYS[1], 2, 'a') redis.call('pexpire', KEYS[1], 1)"),
    [join('b')],
  ],
  [
    'an increment that shortens the expiry',
    'SET k 1 PX 60000',
    script("redis.call('incr', KEYS[1]) redis.call('pexpire', KEYS[1], 1)"),
    ['SET k 7 PX 60000'],
  ],
  ['LREM', 'RPUSH k a', 'LREM k 1 a', ['LREM k 1 a', 'RPUSH k a']],
];

describe.each(Object.keys(faults))('after %s', (fault) => {
  test.each(overtaken)('%s leaves the newer lease', (_, first, command, meanwhile) => {
    const { ask, replies } = delay(fault, { before: [first], delayed: [command], meanwhile });
    expect([replies, ask('EXISTS k')]).toEqual([[LATE], 1]);
  });

  test.each(overtaken)('%s applies if nothing has overtaken it', (_, first, command) => {
    const { replies } = delay(fault, { before: [first], delayed: [command] });
    expect(replies).not.toEqual([LATE]);
    expect(replies).not.toEqual(['waits']);
  });

  test('a client that waits gets LATE too', () => {
    const steps = { before: [setNx], delayed: ['DEL k'], meanwhile: ['SET k b'], hangsUp: false };
    expect(delay(fault, steps).replies).toEqual([LATE]);
  });

  test('a transaction changes nothing at all', () => {
    const delayed = ['MULTI', 'SET j 1', 'DEL k', 'EXEC'];
    const { ask, replies } = delay(fault, { before: [setNx], delayed, meanwhile: ['SET k b'] });
    expect([replies.at(-1), ask('MGET j k')]).toEqual([LATE, [null, 'b']]);
  });

  test.each([
    ['WATCH', ['WATCH k', 'MULTI', 'DEL k', 'EXEC']],
    ['a read', ['GET k', 'DEL k']],
    ['a write', ['SET j 1', 'DEL k']],
  ])('%s in the same pipeline does not make a release look new', (_, delayed) => {
    const { ask } = delay(fault, { before: [setNx], delayed, meanwhile: ['SET k b'] });
    expect(ask('GET k')).toBe('b');
  });

  test('an acquisition that its own release has overtaken leaves no lock', () => {
    const { ask } = delay(fault, { delayed: [setNx], meanwhile: [setNx, 'DEL k'] });
    expect(ask('EXISTS k')).toBe(0);
  });

  test('an expiry is no write', () => {
    const steps = { before: ['SET k b PX 300'], delayed: ['SET k a'], ms: 3_000 };
    expect(delay(fault, steps).replies).toEqual(['OK']);
  });

  test('SET and PEXPIRE do not conflict with each other', () => {
    const { replies } = delay(fault, { delayed: ['SET k a', 'PEXPIRE k 60000'] });
    expect(replies).toEqual(['OK', 1]);
  });

  test('the end of a long pipeline is as old as its start', () => {
    const delayed = [...Array.from({ length: 5_000 }, () => 'GET other'), 'DEL k'];
    const { ask } = delay(fault, { before: [setNx], delayed, meanwhile: ['SET k b'] });
    expect(ask('GET k')).toBe('b');
  });

  test.each(['SET k 5', 'SET k 5 EX 600'])('a counter loses no change after %s', (first) => {
    const steps = { before: [first], delayed: ['DECR k'], meanwhile: ['DECR k'] };
    expect(delay(fault, steps).replies).toEqual([3]);
  });

  const many = Array.from({ length: 2_000 }, (_, at) => `m${at}`);
  test.each([
    ['a sorted set', [join('a')], 'ZREM k a', [join('b'), join('c'), 'ZREM k b']],
    ['its last member', [join('a')], 'ZREM k a', [join('b'), 'ZREM k b']],
    ['a large set', [['SADD', 'k', 'a', ...many]], 'SREM k a', ['SADD k b', 'SREM k m7']],
    ['a set that has grown', ['SADD k a'], 'SREM k a', [['SADD', 'k', ...many.slice(0, 99)]]],
    ['a hash', ['HSET k a 1 b 1'], 'HDEL k a', ['HSET k b 2']],
    ['a semaphore', ['KLOCK k a 60000 LIMIT 3'], 'KUNLOCK k a', ['KLOCK k b 60000 LIMIT 3']],
    [
      'a semaphore whose holder repeats KLOCK',
      ['KLOCK k a 60000 LIMIT 3', 'KLOCK k b 60000 LIMIT 3'],
      'KUNLOCK k a',
      ['KLOCK k b 100 LIMIT 3'],
    ],
    ['a set whose reader extends it', ['SADD k a b'], 'SREM k a', [read('b')]],
    [
      'a set whose expiry it shortens',
      [join('a')],
      script("redis.call('zrem', KEYS[1], 'a') return redis.call('pexpire', KEYS[1], 9000)"),
      [join('b')],
    ],
    [
      'a list that it gives an expiry',
      ['RPUSH k p'],
      script("redis.call('rpush', KEYS[1], 'p') return redis.call('pexpire', KEYS[1], 60000)"),
      ['RPUSH k p'],
    ],
    ['a list of permits', ['RPUSH k p'], 'RPUSH k p', ['LPOP k']],
  ])('a release in %s applies if only others have changed', (_, before, command, meanwhile) => {
    expect(delay(fault, { before, delayed: [command], meanwhile }).replies).toEqual([1]);
  });
});

describe.each(['a frozen follower', 'a frozen leader'])(
  'after %s, on an open connection',
  (fault) => {
    const steps = { before: [setNx], meanwhile: ['SET k b'], hangsUp: false };

    test.each([1_000, 4_500])('a command that has waited for %i ms gets LATE', (ms) => {
      expect(delay(fault, { ...steps, delayed: ['DEL k'], ms }).replies).toEqual([LATE]);
    });

    test('a read and a wait get their usual replies', () => {
      const delayed = ['GET k', 'BLPOP list 0', 'DEL k'];
      const meanwhile = ['SET k b', 'RPUSH list item'];
      const { replies } = delay(fault, { ...steps, delayed, meanwhile, ms: 6_000 });
      expect(replies).toEqual(['b', ['list', 'item'], LATE]);
    });
  },
);

test.each<[string, (old: Client) => Client]>([
  ['an old', (old) => old],
  ['a new', (old) => old.node.open()],
])('a fresh command on %s connection is not late while its node settles', (_, connect) => {
  const { cluster, ask } = start();
  const old = cluster.node(3).open();
  cluster.run(100).freeze(3);
  cluster.run(6_000);
  ask(setNx);
  cluster.resume(3, () => undefined);
  cluster.run(50);
  const answer = connect(old).say('DEL k');
  expect(cluster.node(3).router.isSettling).toBe(true);
  cluster.run(500);
  expect(plainReply(answer)).toBe(1);
});

test('a command that its own client has delayed is not late', () => {
  const { cluster, ask } = start();
  const client = cluster.node(3).open();
  client.say('BLPOP list 0');
  const answer = client.say('DEL k');
  cluster.run(5_000).freeze(3);
  cluster.run(500).resume(3, () => undefined);
  ask(setNx);
  ask('RPUSH list item');
  cluster.run(500);
  expect(plainReply(answer)).toBe(1);
});

test('a late release applies however many other keys were written', () => {
  const { cluster, ask } = start();
  ask(setNx, 3);
  const client = cluster.node(3).open();
  cluster.run(100).freeze(3);
  cluster.run(1_000);
  for (let round = 0; round < 10; round += 1) {
    const keys = Array.from({ length: 4_000 }, (_, at) => `${round}:${at}`);
    ask(['MSET', ...keys.flatMap((key) => [key, 'v'])]);
    ask(['DEL', ...keys]);
  }
  const answer = cluster.resume(3, () => [client.say('DEL k'), client.connection.endInput()][0]);
  cluster.run(1_000);
  expect(answer && plainReply(answer)).toBe(1);
});

test.each([
  ['after a failover', (cluster: FreezingCluster) => cluster.kill(2)],
  ['after a stall', (cluster: FreezingCluster) => cluster.stall(3)],
])('a late PEXPIRE follows the SETNX of its connection that ran in time, %s', (_, fail) => {
  const { cluster, ask } = start();
  const client = cluster.node(3).open();
  cluster.run(500);
  ask('GET k', 3);
  const acquired = client.say('SETNX k a');
  cluster.node(3).endTurn();
  while (cluster.deliver(3, 2));
  const granted = cluster.node(2).partition(1).keyspace.peek(0, 'k');
  expect([granted?.value, plainReply(acquired)]).toEqual(['a', 'waits']);
  while (cluster.deliver(2, 1));
  fail(cluster);
  const answer = client.say('PEXPIRE k 60000');
  client.connection.endInput();
  cluster.run(1_000).heal();
  cluster.run(2_000);
  expect([plainReply(answer), ask('PERSIST k')]).toEqual([1, 1]);
});

test.each([
  ['ends no lease', 'ZADD k 2 a', LATE],
  ['applies if only another member has changed', join('b'), 1],
])('under a new leader, a late release %s', (_, meanwhile, reply) => {
  const { cluster, ask } = start({ nodeCount: 5 });
  ask(join('a'), 3);
  const client = cluster.node(3).open();
  cluster.run(100).freeze(3);
  cluster.run(1_000);
  ask(meanwhile);
  cluster.kill(2);
  cluster.run(2_000);
  const answer = cluster.resume(3, () => [client.say('ZREM k a'), client.connection.endInput()][0]);
  cluster.run(2_000);
  expect(answer && plainReply(answer)).toEqual(reply);
});

test('a new leader knows of a repeated KLOCK that shares its entry with another holder', () => {
  const { cluster, ask } = start({ nodeCount: 5 });
  ask('KLOCK k a 90000 LIMIT 3');
  const client = cluster.node(3).open();
  cluster.run(100).freeze(3);
  const leader = cluster.run(500).node(2);
  leader.runPass(() => {
    for (const owner of ['b', 'a']) leader.open().say(`KLOCK k ${owner} 30000 LIMIT 3`);
  });
  cluster.run(200).kill(2);
  const answer = cluster.run(2_000).resume(3, () => client.say('KUNLOCK k a'));
  client.connection.endInput();
  cluster.run(2_000);
  expect(plainReply(answer)).toEqual(LATE);
});

test('a late acquisition whose client still listens is safe from a late release elsewhere', () => {
  const { cluster, ask } = start({ nodeCount: 5 });
  const [first, second] = [cluster.node(3).open(), cluster.node(4).open()];
  cluster.run(100).freeze(3);
  cluster.freeze(4);
  const acquired = cluster.run(6_000).resume(4, () => second.say(setNx));
  const released = cluster.run(500).resume(3, () => first.say('DEL k'));
  cluster.run(500);
  expect([plainReply(acquired), plainReply(released), ask('GET k')]).toEqual(['OK', LATE, 'a']);
});

test('a command that has timed out on a stalled link no longer runs', () => {
  const { cluster, ask } = start();
  ask('GET k', 3);
  cluster.stall(3);
  const answer = cluster.node(3).open().say('DEL k');
  cluster.run(limits.leaderWaitMs + 500);
  ask(setNx);
  cluster.heal();
  cluster.run(1_000);
  expect([plainReply(answer), ask('GET k')]).toEqual([expect.stringMatching(/^UNCERTAIN/), 'a']);
});

test('the end of a long pipeline is late after a wait for a leader', () => {
  const { cluster, ask } = start();
  const client = cluster.node(3).open();
  cluster.isolate(3);
  for (let at = 0; at < limits.shareCountMax + 100; at += 1) client.say('EXISTS k');
  const answer = client.say('DEL k');
  cluster.run(5_000);
  ask(setNx);
  cluster.heal();
  cluster.run(3_000);
  expect([plainReply(answer), ask('GET k')]).toEqual([LATE, 'a']);
});

test('a flush that is late in only some partitions does not claim that it changed nothing', () => {
  const steps = { delayed: ['FLUSHDB'], meanwhile: ['SET k b'] };
  const { ask, replies } = delay('a frozen follower', steps, start({ partitionCount: 4 }));
  expect([replies, ask('GET k')]).toEqual([[expect.stringMatching(/^UNCERTAIN/)], 'b']);
});

test('a late release ends no lease that another connection of its node has just got', () => {
  const { cluster, ask } = start();
  const [first, second] = [cluster.node(3).open(), cluster.node(3).open()];
  cluster.run(100).freeze(3);
  const answers = cluster.run(6_000).resume(3, () => [second.say(setNx), first.say('DEL k')]);
  cluster.run(500);
  expect([...answers.map(plainReply), ask('GET k')]).toEqual(['OK', LATE, 'a']);
});

test('a throttled node gives no error to a client that waits, however long that takes', () => {
  const { cluster, ask } = start();
  const clients = Array.from({ length: 12 }, () => cluster.node(3).open());
  const answers = clients.map((client) => {
    cluster.run(50).freeze(3);
    cluster.run(500);
    ask('SET k other');
    return cluster.resume(3, () => client.say('SET k v'));
  });
  cluster.run(1_000);
  expect(new Set(answers.map(plainReply))).toEqual(new Set(['OK']));
});

test('a node that runs for one tick after each pause gets all its commands through', () => {
  const { cluster, ask } = start();
  const clients = Array.from({ length: 40 }, () => cluster.node(3).open());
  ask('GET k', 3);
  const answers = clients.map((client, at) => {
    cluster.freeze(3);
    cluster.run(350 + 150 * (at % 2));
    const answer = cluster.resume(3, () => client.say('SET k v'));
    cluster.run(50);
    return answer;
  });
  // The node still pauses, so this shows that it makes progress meanwhile.
  expect(new Set(answers.slice(0, -4).map(plainReply))).toEqual(new Set(['OK']));
});

test('every late SETNX gets its expiry, also if there are more than the leader remembers', () => {
  const { lateWriteCountMax } = limits;
  onTestFinished(() => void Object.assign(limits, { lateWriteCountMax }));
  Object.assign(limits, { lateWriteCountMax: 10 });
  const delayed = Array.from({ length: 100 }, (_, at) => [`SETNX ${at} a`, `PEXPIRE ${at} 60000`]);
  const steps = { delayed: delayed.flat(), hangsUp: false, ms: 5_000 };
  expect(new Set(delay('a frozen follower', steps).replies)).toEqual(new Set([1]));
});

test.each(['DEL k', 'SETNX j a'])('a single node runs a delayed %s', (command) => {
  const cluster = new FreezingCluster({ nodeCount: 1 }).lead(1);
  const [old, next] = [cluster.node(1).open(), cluster.node(1).open()];
  cluster.run(100).freeze(1);
  const answer = cluster.run(6_000).resume(1, () => {
    next.say(setNx);
    return [old.say(command), old.connection.endInput()][0];
  });
  cluster.run(100);
  expect(answer && plainReply(answer)).toBe(1);
});
