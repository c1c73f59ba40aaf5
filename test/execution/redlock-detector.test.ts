import { describe, expect, test } from 'vitest';
import { plainReply, SmallCluster } from '../routing/small-cluster.ts';

const owner = 'a-random-owner-1';
const other = 'a-random-owner-2';
const acquire = (value = owner): string => `SET k ${value} NX PX 60000`;

/** The script with which node-redlock acquires locks, without spaces. */
const script =
  "return\nredis.call('exists',KEYS[1])==0\nand\nredis.call('set',KEYS[1],ARGV[1])or\n0";

/** Returns the reports of all nodes. */
function reportsOf(cluster: SmallCluster): readonly string[] {
  return cluster.nodes.flatMap(({ log }) => log.lines.filter((line) => /^redlock/.test(line)));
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
    expect(sendThrough(ids, [acquire()])).toEqual(['redlock: k']);
  });

  test('if it acquires the lock with a script', () => {
    const cluster = new SmallCluster().lead(2);
    for (const id of [1, 2, 3]) {
      cluster.node(id).open().run('EVAL', script, '1', 'k', owner);
      cluster.settle();
    }
    expect(reportsOf(cluster)).toEqual(['redlock: k']);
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
  expect(reportsOf(cluster)).toEqual(['redlock: k']);
});

describe('nothing is reported', () => {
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
