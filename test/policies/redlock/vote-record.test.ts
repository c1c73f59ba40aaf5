import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { owner, rival, start } from './voting-cluster.ts';

/** Stores a record as 0.3.0 wrote it. `END` stands for a log time in ten seconds. */
function startWith(record: string, { isHeld }: { isHeld: boolean }) {
  const locks = start();
  if (isHeld) locks.acquire([1]);
  const { keyspace } = locks.cluster.node(2).partition(1);
  const endMs = keyspace.nowMs + 10_000;
  const value = record.replace('END', `${endMs}`);
  keyspace.putInternal(limits.databaseCount, 'votes a%3Arandom%25owner-1:k', value, endMs);
  locks.cluster.run(200);
  expect(locks.recordCount()).toBe(1);
  return locks;
}

describe('with a record of 0.3.0', () => {
  test.each([
    ['1,2,3   0 0', owner],
    ['1,2 3  0 0', null],
    ['1   0 0', null],
  ])('the votes "%s" and one release leave the holder %s', (record, left) => {
    const { release, holder } = startWith(record, { isHeld: true });
    expect([release([1]), holder()]).toEqual([[1], left]);
    release([2]);
    expect(holder()).toBeNull();
  });

  test('one node cannot shorten the lease of a list, and all can extend it', () => {
    const { extend, ask } = startWith('1,2,3   0 0', { isHeld: true });
    extend([3], 100);
    expect(ask(1, 'PTTL', 'k')).toBeGreaterThan(9_000);
    expect(extend([1, 2, 3], 60_000)).toEqual([1, 1, 1]);
    expect(ask(1, 'PTTL', 'k')).toBeGreaterThan(59_000);
  });

  test('a released lock still confirms the release through its last node, once', () => {
    const { release } = startWith('3 1,2 3 END 1', { isHeld: false });
    expect(release([1, 3, 3])).toEqual([0, 1, 0]);
  });

  test.each(['3 1,2 3 END 1', '1,2,3   0 0'])('the votes "%s" revive no lease', (record) => {
    const { acquire, extend, release, holder } = startWith(record, { isHeld: false });
    expect(extend([1, 2])).toEqual([0, 0]);
    expect(acquire([1, 2, 3], { value: rival })).toEqual(['OK', 'OK', 'OK']);
    release([1, 2, 3]);
    expect(holder()).toBe(rival);
  });
});
