import { describe, expect, test } from 'vitest';
import type { Answer, Client } from '../harness/small-client.ts';
import { openSingle } from '../harness/small-cluster.ts';
import { timeLimitOf } from '../time-limit.ts';

/*
 * In these tests, the clock advances with the number of steps, so that no test depends on the speed
 * of the machine.
 */

const EXCEEDED = {
  kind: 'error',
  reason: 'time',
  text: 'ERR execution took longer than command-time-limit (100 ms); nothing was written',
};

/** One partition with 20,000 committed keys and a lease. */
function filled(partitionCount = 1): Client {
  const client = openSingle({ partitionCount, server: { timeLimit: timeLimitOf(1_000_000) } });
  const names = Array.from({ length: 20_000 }, (_, at) => [`{tag}${at}`, 'v']).flat();
  client.run('MSET', ...names);
  client.node.cluster.settle();
  client.say('SET {tag}lease before PX 5000');
  client.node.cluster.settle();
  return client;
}

function stateOf({ node }: Client): readonly unknown[] {
  const keyspace = node.partition(1).keyspace;
  return [keyspace.lastToken, keyspace.effectCount, keyspace.size(0), keyspace.effectBytes];
}

describe('a command that takes too long is rolled back', () => {
  const writes = `
    redis.call('set', '{tag}lease', 'after') redis.call('set', '{tag}b', 'after')
    redis.call('del', '{tag}1') redis.call('publish', 'c', 'm') redis.call('flushall')
    redis.call('set', '{tag}d', 'after')`;
  const everything = Array.from({ length: 32_000 }, (_, at) => `{tag}${at}`);
  const long = 'x'.repeat(1_000_000);
  const cases: readonly (readonly [string, (client: Client) => Answer])[] = [
    ['a script', (client) => client.run('EVAL', `${writes} while true do end`, '0')],
    [
      'a script that catches errors',
      (client) => {
        const loop = 'while true do pcall(function() while true do end end) end';
        return client.run('EVAL', `${writes} ${loop}`, '0');
      },
    ],
    [
      'a script of commands',
      (client) => {
        const loop = "while true do redis.pcall('set', KEYS[1], 'after') end";
        return client.run('EVAL', loop, '1', '{tag}e');
      },
    ],
    [
      'a script whose commands take long',
      (client) => {
        const loop = "redis.call('set', 'a', 'after') redis.call('keys', 'x*')";
        return client.run('EVAL', `for i = 1, 100 do ${loop} end`, '0');
      },
    ],
    [
      'a script of few commands with a long argument',
      (client) => {
        const loop = "for i = 1, 300 do redis.pcall('set', KEYS[1], 'v', ARGV[1]) end";
        return client.run('EVAL', loop, '1', '{tag}e', long);
      },
    ],
    [
      'a transaction of commands that are quick by themselves',
      (client) => {
        const scans = new Array<string>(300).fill('KEYS *x*y*z*');
        return client.transaction('SET {tag}a after', ...scans);
      },
    ],
    [
      'a transaction that scans keys without returning any',
      (client) => {
        const scans = new Array<string>(833).fill('SCAN 0 COUNT 10000 TYPE hash');
        return client.transaction('SET {tag}a after', ...scans);
      },
    ],
    [
      'a transaction with a script in it',
      (client) => {
        client.run('SCRIPT', 'LOAD', 'return 1');
        const outcome = client.transaction('SCRIPT FLUSH', 'SET k v', 'EVAL while(1)do\nend 0');
        expect(client.node.partitions[0]?.keyspace.scriptCount).toBe(1);
        return outcome;
      },
    ],
    [
      'a transaction of commands with many keys',
      (client) => {
        const queue = new Array<string>(10).fill(`DEL ${everything.join(' ')}`);
        return client.transaction(...queue);
      },
    ],
  ];
  test.each(cases)('%s', (_, run) => {
    const client = filled();
    const before = stateOf(client);
    const outcome = run(client);
    expect(stateOf(client)).toEqual(before);
    client.node.cluster.settle();
    expect(outcome.reply).toEqual(EXCEEDED);
    expect(client.say('KLOCK {tag}new me 1000').reply).toEqual({ kind: 'integer', value: 20_002 });
  });
});

test('the long arguments of a transaction count towards its time limit', () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(50_000) } });
  const queue = new Array<string>(20).fill(`SET k v ${'x'.repeat(1_000_000)}`);
  const outcome = client.transaction(...queue);
  client.node.cluster.settle();
  expect(outcome.reply).toMatchObject({ kind: 'error', reason: 'time' });
});

test('KEYS in a large database returns an error that recommends SCAN', () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(20_000) } });
  const names = Array.from({ length: 20_000 }, (_, at) => [`${at}`, 'v']).flat();
  for (let at = 0; at < names.length; at += 2_000)
    client.run('MSET', ...names.slice(at, at + 2_000));
  const outcome = client.say('KEYS *');
  client.node.cluster.settle();
  expect(outcome.reply).toMatchObject({ text: expect.stringMatching(/; use SCAN instead$/) });
});

test('each wait that ends has a time limit of its own', () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(100_000) } });
  for (let at = 0; at < 500; at += 1) client.say(`KLOCK a holder${at} 1000 LIMIT 500`);
  const waits = Array.from({ length: 100 }, (_, at) =>
    client.node.open().say(`KLOCK a waiter${at} 1000 LIMIT 500 WAIT 1000 GET`),
  );
  for (const wait of waits) wait.client.connection.endWait();
  client.node.cluster.settle();
  expect(new Set(waits.map(({ reply }) => reply.kind))).toEqual(new Set(['map']));
});
