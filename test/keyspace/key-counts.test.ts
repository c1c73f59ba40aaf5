import { expect, test } from 'vitest';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';

function keyspaceWith(...keys: readonly string[]): Keyspace {
  const keyspace = new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 });
  for (const key of keys) keyspace.put(0, key, 'me', 10);
  keyspace.seal(1);
  keyspace.commit(1, 0);
  return keyspace;
}

test('read() counts a hit or a miss, but find() counts neither', () => {
  const keyspace = keyspaceWith('a');
  keyspace.read(0, 'a');
  keyspace.read(0, 'b');
  keyspace.read(1, 'a');
  keyspace.find(0, 'a');
  keyspace.find(0, 'b');
  expect(keyspace.counts).toEqual({ hitCount: 1, missCount: 2, expiredCount: 0 });
});

test('reading an expired key counts a miss and expires the key', () => {
  const keyspace = keyspaceWith('a', 'b', 'c');
  keyspace.setTime({ nowMs: 10, horizonMs: 10 });
  keyspace.read(0, 'a');
  keyspace.read(0, 'a');
  expect(keyspace.counts).toEqual({ hitCount: 0, missCount: 2, expiredCount: 1 });
  keyspace.expireDue(10, Number.POSITIVE_INFINITY);
  expect(keyspace.counts.expiredCount).toBe(3);
});

test('a rollback also restores the count of expired keys, and a snapshot keeps all counts', () => {
  const keyspace = keyspaceWith('a');
  keyspace.setTime({ nowMs: 10, horizonMs: 10 });
  const savepoint = keyspace.savepoint();
  keyspace.read(0, 'a');
  keyspace.rollback(savepoint);
  expect(keyspace.counts.expiredCount).toBe(0);
  keyspace.find(0, 'a');
  expect(keyspace.counts.expiredCount).toBe(1);
  const another = keyspace.withCommitted(new CommittedState(16));
  another.read(0, 'a');
  expect(another.counts).toEqual({ hitCount: 0, missCount: 2, expiredCount: 1 });
});
