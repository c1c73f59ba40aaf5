import { describe, expect, test } from 'vitest';
import { redlockRemedy } from '../../../src/policies/doctor/wording.ts';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';

const owner = 'a-random-owner-1';
const other = 'a-random-owner-2';
const acquire = (value = owner): string => `SET k ${value} NX PX 60000`;

/** The script with which node-redlock acquires locks, without spaces. */
const script =
  "return\nredis.call('exists',KEYS[1])==0\nand\nredis.call('set',KEYS[1],ARGV[1])or\n0";

/** Returns the reports of all nodes. */
function reportsOf(cluster: SmallCluster): readonly string[] {
  const problems = ['client-port', 'short-owner', 'same-node', 'hash'] as const;
  const events = cluster.nodes.flatMap(({ log }) => log.doctorEvents);
  return events.flatMap(({ finding }) => {
    const problem = problems.find(
      (each) => finding?.remedy === redlockRemedy({ problem: each, addresses: [] }),
    );
    return problem === undefined ? [] : [`redlock: ${finding?.key} ${problem}`];
  });
}

/** Sends a command through each of the nodes, in this order, and returns the reports. */
function sendThrough(
  ids: readonly number[],
  lines: readonly string[],
  db?: 'own',
): readonly string[] {
  const cluster = new SmallCluster().lead(2);
  for (const line of lines) {
    for (const id of ids) {
      const client = cluster.node(id).open();
      if (db === 'own') client.session.db = id;
      client.say(line);
      cluster.settle();
    }
  }
  return reportsOf(cluster);
}

describe('a Redlock library with several addresses of a cluster is reported', () => {
  test.each([[[1, 2, 3]], [[3, 1, 2]], [[2, 3, 1]]])('if it uses nodes %j in this order', (ids) => {
    expect(sendThrough(ids, [acquire()])).toEqual(['redlock: k client-port']);
  });

  test('once, if it retries with the same owner', () => {
    expect(sendThrough([1, 2, 3], [acquire(), acquire()])).toEqual(['redlock: k client-port']);
  });

  test('if it acquires the lock with a script', () => {
    const cluster = new SmallCluster().lead(2);
    for (const id of [1, 2, 3]) {
      cluster.node(id).open().run('EVAL', script, '1', 'k', owner);
      cluster.settle();
    }
    expect(reportsOf(cluster)).toEqual(['redlock: k client-port']);
  });
});

describe.each(['open', 'openRedlockPort'] as const)('a hash lock, with %s', (open) => {
  const renew = "redis.call('expire', 'k', 7200)";
  const take = `redis.call('hset', 'k', 'EX:' .. ARGV[1], 9) ${renew}`;
  const enter = `redis.call('hincrby', 'k', ARGV[1], 1) ${renew}`;
  test.each([
    ['is reported if a list takes it', [take, take], [1, 3], ['redlock: k hash']],
    ['may be taken again through its node', [take, take], [1, 1], []],
    ['may be renewed through another node', [take, renew], [1, 3], []],
    ['may be reentered through another node', [enter, enter], [1, 3], []],
  ])('%s', (_, scripts, ids, reports) => {
    const cluster = new SmallCluster().lead(2);
    for (const [at, id] of ids.entries()) {
      const client = cluster.node(id)[open]();
      client.run('EVAL', scripts[at] ?? '', '1', 'locks:EX:k', '9f2c4e0a7b1d5c3e8a60');
      cluster.settle();
      cluster.run(100);
    }
    expect(reportsOf(cluster)).toEqual(reports);
  });
});

test('a library that selects one database on all nodes is reported', () => {
  const cluster = new SmallCluster().lead(2);
  const selecting = `redis.call('select',0)\n${script}`;
  for (const id of [1, 2, 3]) {
    const client = cluster.node(id).open();
    client.session.db = id;
    client.run('EVAL', selecting, '1', 'k', owner);
    cluster.settle();
  }
  expect(reportsOf(cluster)).toEqual(['redlock: k client-port']);
});

describe.each([
  ['a string', "return redis.call('set', KEYS[1], ARGV[1], 'PX', 9000)"],
  ['a sorted set', "redis.call('zadd', KEYS[1], 1, ARGV[1]) redis.call('pexpire', KEYS[1], 9000)"],
])('a script that accepts its own owner in %s', (_, accepting) => {
  function sendThroughAll(cluster: SmallCluster, pauseMs = 0): readonly string[] {
    cluster.lead(2);
    for (const id of [1, 2, 3]) {
      cluster.node(id).open().run('EVAL', accepting, '1', 'k', owner);
      cluster.settle().run(id === 1 ? pauseMs : 0);
    }
    return reportsOf(cluster);
  }

  test('is reported, because an old release could end its lease', () => {
    expect(sendThroughAll(new SmallCluster())).toEqual(['redlock: k client-port']);
  });

  test('is not reported if it gets votes', () => {
    const cluster = new SmallCluster();
    cluster.uniqueOwners = () => true;
    expect(sendThroughAll(cluster)).toEqual([]);
  });

  test('is not reported if it only extends the lock later', () => {
    expect(sendThroughAll(new SmallCluster(), 2_000)).toEqual([]);
  });
});

describe('the report names the cause', () => {
  function sendTo(cluster: SmallCluster, ids: readonly number[], value = owner) {
    cluster.lead(2);
    for (const id of ids) cluster.node(id).open().say(acquire(value));
    return reportsOf(cluster.settle());
  }

  test.each([false, true])('one node is listed three times (unique owners: %s)', (isUnique) => {
    const cluster = new SmallCluster();
    cluster.uniqueOwners = () => isUnique;
    expect(sendTo(cluster, [3, 3, 3])).toEqual(['redlock: k same-node']);
  });

  test('the key matches the setting, but the owner is short', () => {
    const cluster = new SmallCluster();
    cluster.uniqueOwners = () => true;
    expect(sendTo(cluster, [1, 2, 3], 'worker-1')).toEqual(['redlock: k short-owner']);
  });
});

describe('nothing is reported', () => {
  test('if workers behind a load balancer add the same pickled value', () => {
    expect(sendThrough([1, 2, 3], [acquire('\x80\x05\x95\0\0\0\0\x8c\x06locked\x94.')])).toEqual(
      [],
    );
  });

  test.each([
    ['is the only holder', []],
    ['shares the semaphore', [`ZADD k 9 ${other}`]],
  ])('if a client that %s takes its lapsed permit again through other nodes', (_, setUp) => {
    const cluster = new SmallCluster().lead(2);
    for (const line of setUp) cluster.node(2).open().say(line);
    const take = `redis.call('zremrangebyscore', 'k', '-inf', ARGV[2] - 1)
      redis.call('zadd', 'k', ARGV[2], ARGV[1]) return redis.call('pexpire', 'k', 9000)`;
    for (const id of [1, 2, 3]) {
      const answer = cluster.node(id).open().run('EVAL', take, '1', 'k', owner, `${id}`);
      cluster.settle().run(300);
      expect(plainReply(answer)).toBe(1);
    }
    expect(reportsOf(cluster)).toEqual([]);
  });

  test('if the owner has votes, and tries again', () => {
    const cluster = new SmallCluster().lead(2);
    cluster.uniqueOwners = () => true;
    const clients = [1, 2, 3].map((id) => cluster.node(id).open());
    for (let attempt = 0; attempt < 3; attempt += 1) {
      for (const client of clients) client.say(acquire());
      cluster.run(100);
    }
    expect(reportsOf(cluster)).toEqual([]);
  });

  test('if the retries of a client have queued up during a stall, and run at once', () => {
    const cluster = new SmallCluster().lead(2);
    const client = cluster.node(2).open();
    for (let attempt = 0; attempt < 4; attempt += 1) client.say(acquire());
    expect(reportsOf(cluster.settle())).toEqual([]);
  });

  test('if a client polls for a lock with a fixed owner', () => {
    const cluster = new SmallCluster().lead(2);
    const client = cluster.node(1).open();
    for (let attempt = 0; attempt < 30; attempt += 1) {
      client.say(acquire());
      cluster.run(100);
    }
    expect(reportsOf(cluster)).toEqual([]);
  });

  test.each([
    ['its node', 3],
    ['its connection', 1],
  ])('if the leader of an election requests its lock in each round, and changes %s', (_, next) => {
    const cluster = new SmallCluster().lead(2);
    for (const id of [1, next]) {
      const client = cluster.node(id).open();
      for (let round = 0; round < 4; round += 1) {
        client.say(acquire());
        client.say(`SET k ${owner} IFEQ ${owner} PX 60000`);
        cluster.run(500);
      }
    }
    expect(reportsOf(cluster)).toEqual([]);
  });

  test('if a client repeats a handover through several nodes', () => {
    const cluster = new SmallCluster().lead(2);
    cluster.node(1).open().say(acquire());
    for (const id of [1, 2, 3]) {
      cluster.settle().node(id).open().say(`SET k ${other} IFEQ ${owner} PX 60000`);
    }
    expect(reportsOf(cluster.settle())).toEqual([]);
  });

  test('if a Redlock library uses a database for each address', () => {
    expect(sendThrough([1, 2, 3], [acquire(), acquire(other)], 'own')).toEqual([]);
  });

  test('if several clients compete for a lock', () => {
    const cluster = new SmallCluster().lead(2);
    const waiting = new Set(Array.from({ length: 5 }, (_, at) => `a-random-owner-${at}`));
    for (let round = 0; waiting.size > 0; round += 1) {
      // A client uses another node for each attempt, until it gets the lock.
      const client = cluster.node((round % 3) + 1).open();
      for (const one of waiting) {
        const outcome = client.say(acquire(one));
        cluster.settle();
        if (plainReply(outcome) === 'OK') waiting.delete(one);
      }
      if (round % 4 === 3) client.say('DEL k');
    }
    expect(reportsOf(cluster)).toEqual([]);
  });

  test('if all clients use the same short owner', () => {
    expect(sendThrough([1, 2, 3], [acquire('locked'), acquire('locked')])).toEqual([]);
  });

  test('if workers on different machines use the same owner', () => {
    const cluster = new SmallCluster().lead(2);
    for (const id of [1, 2, 3]) {
      cluster.node(id).open(`10.0.0.${id}`).say(acquire());
      cluster.settle();
    }
    expect(reportsOf(cluster)).toEqual([]);
  });

  test('if a client repeats its request once, on another node', () => {
    expect(sendThrough([1, 3], [acquire()])).toEqual([]);
  });

  test('if the requests are more than a second apart', () => {
    const cluster = new SmallCluster().lead(2);
    for (const id of [1, 2, 3]) {
      cluster.node(id).open().say(acquire());
      cluster.run(1_200);
    }
    expect(reportsOf(cluster)).toEqual([]);
  });
});
