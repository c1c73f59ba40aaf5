import { expect, test } from 'vitest';
import { Driver, type DriverOptions } from './replica-driver.ts';

/** A leader in a batch. Its followers have accepted the no-op in the given order. */
function leaderOf(options: DriverOptions, order: readonly number[]) {
  const driver = new Driver(options).elect().sync();
  const sessions = new Map(driver.sent('append-entries').map(({ to, session }) => [to, session]));
  const accept = (peer: number): void => {
    driver.accept(peer, driver.raft.lastIndex, sessions.get(peer) ?? 0);
  };
  const receivers = (): number[] =>
    driver
      .sync()
      .sent('append-entries')
      .map(({ to }) => to);
  const propose = (isEarly = false): number[] => {
    driver.raft.propose('effects', Buffer.from('effects'), 0, isEarly);
    return receivers();
  };
  for (const peer of order) accept(peer);
  expect(driver.raft.beginBatch()).toBe(true);
  return { raft: driver.raft, accept, receivers, propose };
}

test('of five voters, the two followers that acknowledged first get each entry at once', () => {
  const { raft, propose, receivers } = leaderOf({ voters: [1, 2, 3, 4, 5] }, [5, 3, 2, 4]);
  expect(propose()).toEqual([3, 5]);
  expect(propose()).toEqual([3, 5]);
  expect(raft.endBatch()).toBe(true);
  expect(receivers()).toEqual([2, 4]);
});

test('a follower that overtakes the quick one takes its place', () => {
  const { raft, propose, receivers, accept } = leaderOf({}, [2, 3]);
  expect(propose()).toEqual([2]);
  raft.endBatch();
  expect(receivers()).toEqual([3]);
  raft.beginBatch();
  accept(3);
  accept(2);
  expect(propose()).toEqual([3]);
});

test('a quick learner replaces no voter', () => {
  expect(leaderOf({ learners: [4] }, [4, 3, 2]).propose()).toEqual([3]);
});

test('an entry with an early reply goes to every follower', () => {
  expect(leaderOf({}, [2, 3]).propose(true)).toEqual([2, 3]);
});
