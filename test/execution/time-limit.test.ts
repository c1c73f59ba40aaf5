import { describe, expect, test } from 'vitest';
import type { Request } from '../../src/execution/request.ts';
import { Routed } from '../routing/routed.ts';
import { timeLimitOf } from '../time-limit.ts';

/*
 * In these tests, the clock advances with the number of steps, so that no test depends on the speed
 * of the machine.
 */

const EXCEEDED = {
  kind: 'error',
  text: 'ERR execution took longer than command-time-limit (100 ms); nothing was written',
};

/** One partition with 20,000 committed keys and a lease. */
function filled(partitionCount = 1): Routed {
  const routed = new Routed(partitionCount).lead();
  const names = Array.from({ length: 20_000 }, (_, at) => [`{tag}${at}`, 'v']).flat();
  routed.run('MSET', ...names);
  routed.settle();
  routed.say('SET {tag}lease before PX 5000');
  routed.settle();
  return routed;
}

function stateOf({ partitions }: Routed): readonly unknown[] {
  const keyspace = partitions[1]?.keyspace;
  return [keyspace?.lastToken, keyspace?.effectCount, keyspace?.size(0), keyspace?.effectBytes];
}

describe('a command that takes too long is rolled back', () => {
  const writes = `
    redis.call('set', '{tag}lease', 'after') redis.call('set', '{tag}b', 'after')
    redis.call('del', '{tag}1') redis.call('publish', 'c', 'm') redis.call('flushall')
    redis.call('set', '{tag}d', 'after')`;
  const everything = Array.from({ length: 32_000 }, (_, at) => `{tag}${at}`);
  const cases: readonly (readonly [string, (routed: Routed) => Request])[] = [
    ['a script', (routed) => routed.run('EVAL', `${writes} while true do end`, '0')],
    [
      'a script that catches errors',
      (routed) => {
        const loop = 'while true do pcall(function() while true do end end) end';
        return routed.run('EVAL', `${writes} ${loop}`, '0');
      },
    ],
    [
      'a script of commands',
      (routed) => {
        const loop = "while true do redis.pcall('set', KEYS[1], 'after') end";
        return routed.run('EVAL', loop, '1', '{tag}e');
      },
    ],
    [
      'a script whose commands take long',
      (routed) => {
        const loop = "redis.call('set', 'a', 'after') redis.call('keys', 'x*')";
        return routed.run('EVAL', `for i = 1, 100 do ${loop} end`, '0');
      },
    ],
    [
      'a transaction of commands that are quick by themselves',
      (routed) => {
        const scans = new Array<string>(300).fill('KEYS *x*y*z*');
        return routed.transaction('SET {tag}a after', ...scans);
      },
    ],
    [
      'a transaction that scans keys without returning any',
      (routed) => {
        const scans = new Array<string>(833).fill('SCAN 0 COUNT 10000 TYPE hash');
        return routed.transaction('SET {tag}a after', ...scans);
      },
    ],
    [
      'a transaction with a script in it',
      (routed) => {
        routed.run('SCRIPT', 'LOAD', 'return 1');
        const outcome = routed.transaction('SCRIPT FLUSH', 'SET k v', 'EVAL while(1)do\nend 0');
        expect(routed.partitions[0]?.keyspace.scriptCount).toBe(1);
        return outcome;
      },
    ],
    [
      'a transaction of commands with many keys',
      (routed) => {
        const queue = new Array<string>(10).fill(`DEL ${everything.join(' ')}`);
        return routed.transaction(...queue);
      },
    ],
  ];
  test.each(cases)('%s', (_, run) => {
    const routed = filled();
    const before = stateOf(routed);
    const outcome = run(routed);
    expect(stateOf(routed)).toEqual(before);
    routed.settle();
    expect(outcome.reply).toEqual(EXCEEDED);
    expect(routed.say('KLOCK {tag}new me 1000').reply).toEqual({ kind: 'integer', value: 20_002 });
  });
});

test('KEYS in a large database returns an error that recommends SCAN', () => {
  const routed = new Routed(1, { timeLimit: timeLimitOf(20_000) }).lead();
  const names = Array.from({ length: 20_000 }, (_, at) => [`${at}`, 'v']).flat();
  for (let at = 0; at < names.length; at += 2_000)
    routed.run('MSET', ...names.slice(at, at + 2_000));
  const outcome = routed.say('KEYS *');
  routed.settle();
  expect(outcome.reply).toMatchObject({ text: expect.stringMatching(/; use SCAN instead$/) });
});

test('each wait that ends has a time limit of its own', () => {
  const routed = new Routed(1, { timeLimit: timeLimitOf(100_000) }).lead();
  for (let at = 0; at < 500; at += 1) routed.say(`KLOCK a holder${at} 1000 LIMIT 500`);
  const klock = routed.say('KLOCK a first 1000').command ?? expect.unreachable();
  const waits = Array.from({ length: 100 }, (_, at) =>
    routed.router.execute(
      routed.open(),
      klock,
      `KLOCK a waiter${at} 1000 WAIT 1000 GET`.split(' '),
    ),
  );
  for (const request of waits) routed.router.waits.end(request);
  routed.settle();
  expect(new Set(waits.map(({ reply }) => reply.kind))).toEqual(new Set(['map']));
});
