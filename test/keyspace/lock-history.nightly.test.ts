import { expect, test } from 'vitest';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { LockCounts, LockHistory } from '../../src/keyspace/lock-history.ts';
import { callerWith } from '../caller.ts';

/** Takes and releases the lock `key` in each call. */
function userOf(history: LockHistory, releasedBy = '10.0.0.1:1'): (key: string) => void {
  const keyspace = new Keyspace(new CommittedState(1), { leaseGuardPercent: 0, history });
  const enter = (peerAddress: string): void =>
    void keyspace.enter(callerWith({ peerAddress, name: '', account: { name: 'default' } }), '');
  keyspace.setTime({ nowMs: 1, horizonMs: 1 });
  let index = 0;
  return (key) => {
    enter('10.0.0.1:1');
    keyspace.put(0, key, 'me', 100);
    enter(releasedBy);
    keyspace.delete(0, key);
    index += 1;
    keyspace.seal(index);
    keyspace.commit(index, 1);
  };
}

function countOf(history: LockHistory, keys: readonly string[]): number {
  return keys.filter((key) => history.eventsOf(0, key, undefined).length > 0).length;
}

test('the history of all locks is limited, and keeps the latest ones', () => {
  const history = new LockHistory(100_000);
  const use = userOf(history);
  const keys = Array.from({ length: 4_000 }, (_, at) => `lock ${at}`);
  for (const key of keys) use(key);
  const keptCount = countOf(history, keys);
  // An event takes about 50 bytes here. The older half of the memory is cleared at once.
  expect(keptCount).toBeGreaterThan(900);
  expect(keptCount).toBeLessThan(2_100);
  expect(countOf(history, keys.slice(-900))).toBe(900);
});

test('a release through another connection takes little more of the history', () => {
  const history = new LockHistory(100_000);
  const use = userOf(history, '10.0.0.2:2');
  const keys = Array.from({ length: 2_000 }, (_, at) => `lock ${at}`);
  for (const key of keys) use(key);
  expect(countOf(history, keys.slice(0, 500))).toBe(0);
  const causes = keys.slice(-700).map((key) => history.eventsOf(0, key, undefined).at(-1)?.cause);
  expect(causes).toEqual(Array(700).fill({ kind: 'actor', peerAddress: '10.0.0.2:2', name: '' }));
});

test('only the leader that ran a command counts it', () => {
  const [leader, follower] = [0, 1].map(
    () => new Keyspace(new CommittedState(1), { leaseGuardPercent: 0 }),
  );
  leader?.setTime({ nowMs: 1, horizonMs: 1 });
  leader?.put(0, 'key', 'me', 100);
  leader?.delete(0, 'key');
  leader?.seal(1);
  const effects = leader?.commit(1, 1) ?? [];
  follower?.apply(effects, 1);
  expect(leader?.history.counts.events).toMatchObject({ granted: 1, released: 1 });
  expect(follower?.history.counts).toEqual(new LockCounts());
});

test('changes from before a restart are not reported again', () => {
  const reported: string[] = [];
  const history = new LockHistory(undefined, (key) => reported.push(key));
  const replica = new Keyspace(new CommittedState(1), {
    leaseGuardPercent: 0,
    history,
    reportedUntilMs: 5,
  });
  const leader = new Keyspace(new CommittedState(1), { leaseGuardPercent: 0 });
  for (const [index, key] of ['old', 'new'].entries()) {
    const atMs = 4 + index;
    leader.setTime({ nowMs: atMs, horizonMs: atMs });
    leader.put(0, key, 'me', 100);
    leader.seal(index);
    replica.apply(leader.commit(index, atMs), atMs);
  }
  expect(reported).toEqual(['new']);
});

test('the end of a minimum hold counts as a release, unless the lease was much longer', () => {
  const keyspace = new Keyspace(new CommittedState(1), { leaseGuardPercent: 0 });
  keyspace.setTime({ nowMs: 1, horizonMs: 1 });
  keyspace.put(0, 'kept', 'me:hold-at-least-60000ms', 60_000);
  keyspace.put(0, 'crashed', 'me:hold-at-least-1000ms', 60_000);
  keyspace.seal(1);
  keyspace.commit(1, 1);
  keyspace.setTime({ nowMs: 60_010, horizonMs: 60_010 });
  keyspace.expireDue(10, 10_000);
  keyspace.seal(2);
  keyspace.commit(2, 60_010);
  expect(keyspace.history.counts.events).toMatchObject({ released: 1, expired: 1 });
});
