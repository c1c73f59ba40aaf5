import { expect, test } from 'vitest';
import { ifOwner, owner, rival, start } from './voting-cluster.ts';

const force = "return redis.call('kforce', KEYS[1], 'owner', ARGV[1])";

test('KFORCE in a script returns 0 for a lock whose owner has just released it', () => {
  const { acquire, release, through } = start();
  acquire([1]);
  release([1]);
  expect(through([3, 2, 1], 'EVAL', force, '1', 'k', owner)).toEqual([0, 0, 0]);
});

test('a script that reaches KFORCE only on a stand-in gets the reply for the free lock', () => {
  const { acquire, release, ask } = start();
  acquire([1, 2, 3]);
  release([1, 2]);
  expect(ask(3, 'EVAL', ifOwner(force, "'free'"), '1', 'k', owner)).toBe('free');
});

test.for([[[1]], [[1, 2]], [[1, 2, 3]]])(
  'KFORCE in a script frees a lock at once that has the votes of %j',
  ([ids = []]) => {
    const { acquire, ask, holder } = start();
    acquire(ids);
    expect(ask(3, 'EVAL', force, '1', 'k', owner)).toBe(1);
    expect(holder()).toBe(null);
    expect(acquire([1, 2, 3], { value: rival })).toEqual(['OK', 'OK', 'OK']);
  },
);

test('a script can force a lock with votes, and take it over', () => {
  const { acquire, release, ask, holder } = start();
  acquire([1, 2, 3]);
  const script = "redis.call('kforce', KEYS[1]) return redis.call('set', KEYS[1], ARGV[2], 'nx')";
  expect(ask(3, 'EVAL', script, '1', 'k', owner, rival)).toBe('OK');
  release([1, 2, 3]);
  expect(holder()).toBe(rival);
});

test.for([
  ['a free key', "redis.call('kforce', KEYS[2])"],
  ['a held key', "redis.call('set', KEYS[2], 'x') redis.call('kforce', KEYS[2])"],
  ['another owner of the same key', "redis.call('kforce', KEYS[1], 'owner', 'stale')"],
])('KFORCE of %s leaves the votes of a lock in force', ([, first]) => {
  const { ask, through, holder } = start();
  const keys = ['2', 'k', 'other', owner];
  const acquire = `${first} return redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', 60000)`;
  expect(through([1, 2, 3], 'EVAL', acquire, ...keys)).toEqual(['OK', 'OK', 'OK']);
  const release = `${first} ${ifOwner("return redis.call('del', KEYS[1])", '0')}`;
  expect([ask(3, 'EVAL', release, ...keys), holder()]).toEqual([1, owner]);
  expect([ask(2, 'EVAL', release, ...keys), holder()]).toEqual([1, null]);
});
