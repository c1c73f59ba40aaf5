import { expect, test } from 'vitest';
import { indexOf, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { Driver } from './replica-driver.ts';

const payload = Buffer.from('x');

function transferringLeader(): Driver {
  const driver = new Driver().elect().sync().accept(2, 1, 1).accept(3, 1, 2).sync();
  driver.raft.propose('effects', payload, 0);
  driver.take();
  driver.raft.transferLeadership(replicaIdOf(3));
  driver.messages = [];
  return driver;
}

test('a leader transfers leadership only once its whole log is committed', () => {
  const driver = transferringLeader();
  // The target has the entry on disk, but the leader doesn't: one of three is not a majority.
  driver.accept(3, 2, 2);
  expect(driver.take().sent('timeout-now')).toEqual([]);
  driver.raft.appended(indexOf(2), termOf(1));
  driver.take();
  expect(driver.raft.commitIndex).toBe(2);
  expect(driver.sent('timeout-now')).toMatchObject([{ to: 3 }]);
});

test('a leader transfers leadership without waiting for its own disk', () => {
  const driver = transferringLeader();
  driver.accept(3, 2, 2).accept(2, 2, 1);
  expect(driver.raft.commitIndex).toBe(2);
  expect(driver.take().sent('timeout-now')).toMatchObject([{ to: 3 }]);
});
