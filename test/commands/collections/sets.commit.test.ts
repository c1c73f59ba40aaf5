import { describe, expect, test, vi } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { shownReply } from '../../harness/small-client.ts';
import { openSingle } from '../../harness/small-cluster.ts';
import { timeLimitOf } from '../../time-limit.ts';
import { OnePartition } from '../one-partition.ts';

/* Behaviour of sets and sorted sets that a comparison with Redis can't show. */

const namesOf = (count: number, first = 0): string[] =>
  Array.from({ length: count }, (_, at) => `m${first + at}`);

/** Creates the set `s` and the sorted set `z`, both with the members m0, m1, … */
function fill(run: (...args: string[]) => unknown, count: number): void {
  for (let first = 0; first < count; first += 1_000) {
    const names = namesOf(Math.min(1_000, count - first), first);
    run('SADD', 's', ...names);
    run('ZADD', 'z', ...names.flatMap((name) => [name.slice(1), name]));
  }
}

function filled(count: number): OnePartition {
  const partition = new OnePartition();
  fill((...args) => partition.run(...args), count);
  return partition;
}

function itemsOf(partition: OnePartition, line: string): readonly unknown[] {
  const reply = partition.runLine(line);
  return 'items' in reply ? reply.items.map(shownReply) : [shownReply(reply)];
}

describe('random members', () => {
  test('SPOP returns each member exactly once, in a random order', () => {
    const partition = filled(3_000);
    const popped = ['SPOP s', 'SPOP s 1500', 'SPOP s 1498', 'SPOP s'].flatMap((line) =>
      itemsOf(partition, line),
    );
    expect(popped.toSorted()).toEqual(namesOf(3_000).sort());
    expect(popped.slice(0, 10)).not.toEqual(namesOf(10));
    expect(itemsOf(partition, 'EXISTS s')).toEqual([0]);
  });

  test.each(['SPOP s', 'SRANDMEMBER s', 'ZRANDMEMBER z'])('%s can return every member', (line) => {
    const partition = new OnePartition();
    const seen = new Set<unknown>();
    for (let round = 0; round < 200; round += 1) {
      fill((...args) => partition.run(...args), 5);
      seen.add(itemsOf(partition, line)[0]);
    }
    expect([...seen].sort()).toEqual(namesOf(5));
  });

  test.each(['SRANDMEMBER s', 'ZRANDMEMBER z'])(
    '%s repeats members only for a negative count',
    (line) => {
      const partition = filled(3_000);
      expect(new Set(itemsOf(partition, `${line} 2900`)).size).toBe(2_900);
      const repeated = itemsOf(partition, `${line} -4000`);
      expect(repeated).toHaveLength(4_000);
      expect(new Set([...repeated, ...namesOf(3_000)]).size).toBe(3_000);
      expect(partition.runLine(`${line} -9999999999`).kind).toBe('error');
    },
  );
});

test.each([
  ['SSCAN s', 'SREM s'],
  ['ZSCAN z', 'ZREM z'],
])('%s returns all members while a client removes those that it has seen', (scan, remove) => {
  const partition = filled(3_000);
  const seen: string[] = [];
  let cursor = '0';
  let callCount = 0;
  do {
    const [next, items] = itemsOf(partition, `${scan} ${cursor} COUNT 50`);
    const names = [items]
      .flat()
      .map(String)
      .filter((item) => item.startsWith('m'));
    if (names.length > 0) partition.runLine(`${remove} ${names.join(' ')}`);
    seen.push(...names);
    cursor = String(next);
    callCount += 1;
  } while (cursor !== '0' && callCount < 1_000);
  expect(seen.sort()).toEqual(namesOf(3_000).sort());
  expect(callCount).toBeGreaterThan(10);
});

test('a full destination refuses SMOVE and stored results, and nothing changes', {
  tags: 'nightly',
}, () => {
  const partition = filled(limits.elementCountMax);
  partition.runLine('SADD t extra');
  partition.runLine('SET d before');
  for (const line of ['SMOVE t s extra', 'SUNIONSTORE d s t', 'ZUNIONSTORE d 2 z t']) {
    expect(itemsOf(partition, line), line).toEqual([expect.stringMatching(/^ERR .* at most/)]);
  }
  expect(['SMEMBERS t', 'GET d', 'SCARD s'].flatMap((line) => itemsOf(partition, line))).toEqual([
    'extra',
    'before',
    limits.elementCountMax,
  ]);
});

test('a script that exceeds the time limit leaves all sets as they were', () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(500_000) } });
  fill((...args) => client.run(...args), 2_000);
  client.exec('SADD t x', 'SET d before');
  const read = () =>
    client.exec('SMEMBERS s', 'SMEMBERS t', 'ZRANGE z 0 -1 WITHSCORES', 'GET d', 'EXISTS e');
  const before = read();
  const calls = [
    ...['SMOVE s t m7', 'SPOP s 50', 'SUNIONSTORE d s t', 'SDIFFSTORE t t t', 'SINTERSTORE s s d'],
    ...['ZPOPMIN z 9', 'ZPOPMAX z', 'ZMPOP 1 z MAX', 'BZMPOP 0 1 z MIN', 'ZINCRBY z 5 m500'],
    ...['ZREMRANGEBYSCORE z 100 900', 'ZRANGESTORE e z 0 9', 'ZINTERSTORE z 2 z s WEIGHTS 0 0'],
    ...['ZREMRANGEBYLEX z - [m15', 'ZUNIONSTORE d 2 z e', 'ZDIFFSTORE z 2 z z'],
  ].map((line) => `redis.call('${line.replaceAll(' ', "', '")}')`);
  const outcome = client.run('EVAL', `${calls.join(' ')} while true do end`, '0');
  client.node.cluster.settle();
  expect(shownReply(outcome.reply)).toMatch(/command-time-limit/);
  expect(read()).toEqual(before);
});

describe('the work for 20,000 members', () => {
  const timeLimit = timeLimitOf();
  const client = openSingle({ server: { timeLimit } });
  fill((...args) => client.run(...args), 20_000);
  client.exec('SADD few m1 m2 x');

  function stepsOf(line: string): number {
    const step = vi.spyOn(timeLimit, 'step');
    const outcome = client.say(line);
    const steps = step.mock.calls.reduce((sum, [count = 1]) => sum + count, 0);
    step.mockRestore();
    client.node.cluster.settle();
    expect(outcome.reply.kind).not.toBe('error');
    return steps;
  }

  test.each([
    ...['SPOP s 3', 'SRANDMEMBER s 3', 'SSCAN s 0', 'SINTER s few', 'SDIFF few s', 'SMOVE s t m9'],
    ...['SINTERCARD 2 s s LIMIT 5', 'ZINTERSTORE d 2 z few', 'ZDIFF 2 few z', 'ZPOPMAX z 3'],
    ...[
      'ZRANGE z 0 +inf BYSCORE LIMIT 15000 3',
      'ZCOUNT z -inf +inf',
      'ZREMRANGEBYRANK z 9000 9002',
    ],
  ])('is small in %s', (line) => {
    expect(stepsOf(line)).toBeLessThan(1_000);
  });

  test.each([
    ...['SMEMBERS s', 'SUNION s few', 'SDIFF s few', 'SINTERCARD 2 s s', 'SRANDMEMBER few -20000'],
    ...['ZRANGE z 0 -1', 'ZINTER 2 z s', 'ZRANGESTORE d z 0 -1', 'ZPOPMIN d 20000'],
  ])('counts towards the time limit in %s', (line) => {
    expect(stepsOf(line)).toBeGreaterThan(19_000);
  });
});

test.each([
  ...['SMOVE a b m', 'SUNION a b', 'SDIFFSTORE a b', 'SINTERCARD 2 a b', 'ZRANGESTORE a b 0 1'],
  ...[
    'ZUNIONSTORE a 1 b',
    'ZINTER 2 a b',
    'ZMPOP 2 a b MIN',
    'BZMPOP 0 2 a b MIN',
    'BZPOPMIN a b 0',
  ],
])('%s needs all keys in one slot if there are several partitions', (line) => {
  const client = openSingle({ partitionCount: 4 });
  expect(shownReply(client.say(line).reply)).toMatch(/^CROSSSLOT/);
});

test('numkeys and options do not count as keys when a command is client', () => {
  const client = openSingle({ partitionCount: 4 });
  client.exec('ZADD {a}z 1 m');
  const outcome = client.say('ZUNIONSTORE {a}d 1 {a}z WEIGHTS 2 AGGREGATE MAX');
  client.node.cluster.settle();
  expect(shownReply(outcome.reply)).toBe(1);
  expect(shownReply(client.exec('ZRANGE {a}d 2 2 BYSCORE'))).toEqual([['m']]);
});

test('a command on two collections of the largest size finishes on any machine', {
  tags: 'nightly',
}, () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(0) } });
  const ask = (...args: string[]): string => {
    const outcome = client.run(...args);
    client.node.cluster.settle();
    return outcome.reply.kind;
  };
  const names = Array.from({ length: limits.elementCountMax }, (_, at) => `${(at * 7_919) % 1e6}`);
  for (const half of [names.slice(0, 50_000), names.slice(50_000)]) ask('SADD', 's', ...half);
  const lines = ['ZINTERSTORE z 2 s s', 'ZUNION 2 s z', 'SPOP s 99999', 'ZRANGESTORE d z 0 -1'];
  const kinds = lines.map((line) => ask(...line.split(' ')));
  expect(kinds).toEqual(['integer', 'array', 'set', 'integer']);
  expect(ask('ZUNION', '3', 'z', 'z', 'z')).toBe('error');
  expect(ask('EVAL', "return redis.call('zinter', 1, 'z')", '0')).toBe('error');
});
