import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

function fields(count: number, prefix = 'f'): readonly string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${at}`);
}

/** Returns a partition with the hash `h`, in which the field `f` has the value `value of f`. */
function withHash(size: number): OnePartition {
  const partition = new OnePartition();
  partition.run('HSET', 'h', ...fields(size).flatMap((field) => [field, `value of ${field}`]));
  return partition;
}

function textsOf(reply: Reply): readonly string[] {
  if (reply.kind === 'array') return reply.items.flatMap(textsOf);
  if (reply.kind === 'pairs') return reply.entries.flat().flatMap(textsOf);
  if (reply.kind === 'bulk') return [reply.value];
  throw new Error(`unexpected reply: ${JSON.stringify(reply)}`);
}

describe('HSCAN', () => {
  test('returns every field that stays, in small steps, while others come and go', () => {
    const partition = withHash(2_000);
    const seen: string[] = [];
    let [cursor, stepCount] = ['0', 0];
    do {
      const [next = '', ...texts] = textsOf(partition.run('HSCAN', 'h', cursor, 'COUNT', '50'));
      expect(texts.length).toBeLessThan(110);
      seen.push(...texts.filter((text) => text.startsWith('f')));
      partition.run('HDEL', 'h', ...fields(20, `${stepCount - 1}:`));
      partition.run('HSET', 'h', ...fields(20, `${stepCount}:`).flatMap((field) => [field, 'v']));
      [cursor, stepCount] = [next, stepCount + 1];
    } while (cursor !== '0');
    expect(seen.sort()).toEqual(fields(2_000).toSorted());
  });

  test('returns a hash with few but long values in several steps', () => {
    const partition = new OnePartition();
    partition.run('HSET', 'h', ...fields(100).flatMap((field) => [field, 'v'.repeat(65)]));
    const [cursor, ...texts] = textsOf(partition.run('HSCAN', 'h', '0'));
    expect([cursor === '0', texts.length]).toEqual([false, 20]);
  });

  test('ends at a cursor that is beyond all fields', () => {
    expect(textsOf(withHash(1_000).run('HSCAN', 'h', '18446744073709551615'))).toEqual(['0']);
  });
});

describe('HRANDFIELD', () => {
  test.each([1, 7, 2_999])('returns %i different fields with their values', (count) => {
    const texts = textsOf(withHash(3_000).run('HRANDFIELD', 'h', `${count}`, 'WITHVALUES'));
    const picked = texts.filter((_, at) => at % 2 === 0);
    expect(new Set(picked).size).toBe(count);
    expect(texts).toEqual(picked.flatMap((field) => [field, `value of ${field}`]));
  });

  test.each([
    [[], 1],
    [['4'], 4],
    [['-20'], 20],
  ])('with the count %j picks all fields about equally often', (count, pickCount) => {
    const partition = withHash(10);
    const picked = Array.from({ length: 10_000 / pickCount }, () =>
      textsOf(partition.run('HRANDFIELD', 'h', ...count)),
    ).flat();
    for (const field of fields(10)) {
      expect(Math.abs(picked.filter((each) => each === field).length - 1_000)).toBeLessThan(150);
    }
  });

  test('refuses to repeat more fields than a hash can have', () => {
    const partition = withHash(3);
    const { elementCountMax } = limits;
    const most = partition.run('HRANDFIELD', 'h', `-${elementCountMax}`);
    expect(textsOf(most)).toHaveLength(elementCountMax);
    expect(partition.run('HRANDFIELD', 'h', '-9999999999')).toEqual({
      kind: 'error',
      reason: 'reply_size',
      text: `ERR value is out of range, a negative count must be at least -${elementCountMax}`,
    });
  });
});
