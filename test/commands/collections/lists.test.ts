import { expect, test, vi } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { TimeLimit } from '../../../src/base/meter.ts';
import { bulk, bulks, integer, type Reply } from '../../../src/resp/reply.ts';
import { openSingle } from '../../harness/small-cluster.ts';
import { timeLimitOf } from '../../time-limit.ts';
import { OnePartition } from '../one-partition.ts';

/** Returns a partition with the list `l`, whose elements are the numbers from 0. */
function withList(length: number): OnePartition {
  const partition = new OnePartition();
  for (let start = 0; start < length; start += 1_000) {
    const count = Math.min(1_000, length - start);
    partition.run('RPUSH', 'l', ...Array.from({ length: count }, (_, at) => `${start + at}`));
  }
  return partition;
}

test('a move to a full list changes neither list, but a full list can be rotated', () => {
  const partition = withList(limits.elementCountMax);
  partition.runLine('RPUSH source x');
  for (const line of ['RPOPLPUSH source l', 'LINSERT l AFTER 0 x']) {
    expect(partition.runLine(line)).toMatchObject({ text: expect.stringContaining('at most') });
  }
  expect(partition.runLine('LRANGE source 0 -1')).toEqual(bulks(['x']));
  expect(partition.runLine('LMOVE l l LEFT RIGHT')).toEqual(bulk('0'));
  expect(partition.runLine('LLEN l')).toEqual(integer(limits.elementCountMax));
});

test('commands that stop early take as many steps for 10,000 elements as for 1,000', () => {
  const lines = [
    ...['LPOS l 5', 'LPOS l x MAXLEN 100', 'LINSERT l BEFORE 5 x', 'LREM l 1 x', 'RPUSH l x'],
    ...['LPOS l x RANK -1', 'LREM l -1 x', 'LSET l 500 y', 'LTRIM l 1 -2', 'LRANGE l 500 510'],
    ...['LMOVE l p LEFT LEFT', 'LMPOP 1 l RIGHT COUNT 3', 'LPOS l missing'],
  ];
  const [few = [], many = []] = [1_000, 10_000].map((length) => {
    const partition = withList(length);
    return lines.map((line) => {
      const step = vi.spyOn(TimeLimit.prototype, 'step');
      partition.runLine(line);
      const total = step.mock.calls.reduce((sum, [count = 1]) => sum + count, 0);
      step.mockRestore();
      return total;
    });
  });
  expect(many.slice(0, -1)).toEqual(few.slice(0, -1));
  // The last command searches the whole list.
  expect(many.at(-1)).toBeGreaterThan(9_000);
});

test('a script that exceeds the time limit leaves lists and hashes as they were', () => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(200_000) } });
  const ask = (...args: string[]): Reply => {
    const outcome = client.run(...args);
    client.node.cluster.settle();
    return outcome.reply;
  };
  const texts = Array.from({ length: 2_000 }, (_, at) => `${at}`);
  ask('RPUSH', 'l', ...texts);
  ask('HSET', 'h', ...texts);
  const reads = ['LRANGE l 0 -1', 'EXISTS p', 'HGETALL h', 'KGET l', 'KGET h'];
  const before = reads.map((line) => ask(...line.split(' ')));
  const changes = `
    redis.call('lset', 'l', 7, 'x'); redis.call('linsert', 'l', 'after', 'x', 'y')
    redis.call('lrem', 'l', 0, '9'); redis.call('lmove', 'l', 'p', 'left', 'left')
    redis.call('lmpop', 1, 'l', 'right', 'count', 50); redis.call('ltrim', 'l', 3, 900)
    redis.call('hincrbyfloat', 'h', '0', 0.5); redis.call('hdel', 'h', '2')`;
  expect(ask('EVAL', `${changes} while true do end`, '3', 'l', 'p', 'h')).toMatchObject({
    text: expect.stringContaining('command-time-limit'),
  });
  expect(reads.map((line) => ask(...line.split(' ')))).toEqual(before);
  ask('EVAL', changes, '3', 'l', 'p', 'h');
  expect([ask('LLEN', 'l'), ask('HGET', 'h', '0')]).toEqual([integer(898), bulk('1.5')]);
});

test.each(['LMOVE a b LEFT LEFT', 'BRPOPLPUSH a b 0', 'LMPOP 2 a b LEFT', 'BLMPOP 0 2 a b LEFT'])(
  'with several partitions, %s is refused',
  (line) => {
    const { reply } = openSingle({ partitionCount: 4 }).say(line);
    expect(reply).toMatchObject({ text: expect.stringMatching(/^CROSSSLOT /) });
  },
);
