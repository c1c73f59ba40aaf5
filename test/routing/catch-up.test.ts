import { beforeEach, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

let cluster: SmallCluster;

beforeEach(() => {
  cluster = new SmallCluster().lead(1);
});

/** Lets a node catch up with partition 1. Returns `waits`, `done` or the error. */
function catchUp(nodeId: number): () => string {
  let result = 'waits';
  cluster.node(nodeId).router.catchUp(1, (failure) => {
    result = failure?.text ?? 'done';
  });
  return () => result;
}

/** Whether the node's replica contains the lock `k`. */
function hasLock(nodeId: number): boolean {
  return cluster.node(nodeId).partition(1).keyspace.committed.find(0, 'k') !== undefined;
}

/** Delivers everything except Raft messages from the leader to node 3. */
function settleWithoutReplication(): void {
  const link = cluster.link(1, 3);
  for (let round = 0; round < 10; round += 1) {
    while (cluster.deliver(1, 2) || cluster.deliver(2, 1) || cluster.deliver(3, 1));
    link.packets = link.packets.filter(({ kind }) => kind !== 'raft');
    while (cluster.deliver(1, 3));
  }
}

test('a follower waits until it has applied every lock that was acknowledged before', () => {
  const lock = cluster.node(1).open().say('SET k me');
  cluster.node(1).endTurn();
  settleWithoutReplication();
  expect(plainReply(lock)).toBe('OK');
  const result = catchUp(3);
  settleWithoutReplication();
  expect([result(), hasLock(3)]).toEqual(['waits', false]);
  cluster.run(1_000);
  expect([result(), hasLock(3)]).toEqual(['done', true]);
});

test('an up-to-date follower catches up although an idle leader sends no entries', () => {
  const { lastIndex } = cluster.node(1).raft(1);
  const results = [1, 2, 3].map(catchUp);
  cluster.settle();
  expect(results.map((result) => result())).toEqual(['done', 'done', 'done']);
  expect(cluster.node(1).raft(1).lastIndex).toBe(lastIndex);
});

test('a leader that has lost its majority fails, because there may be a newer one', () => {
  cluster.isolate(1);
  expect(cluster.node(1).leads(1)).toBe(true);
  const result = catchUp(1);
  cluster.run(limits.leaderWaitMs - 2 * tickMs);
  expect(result()).toBe('waits');
  cluster.run(3 * tickMs);
  expect(result()).toMatch(/^CLUSTERDOWN /);
});

test('a follower fails if its leader is lost after it has returned the index', () => {
  cluster.node(1).open().say('SET k me');
  cluster.node(1).endTurn();
  settleWithoutReplication();
  const result = catchUp(3);
  settleWithoutReplication();
  cluster.isolate(3);
  cluster.run(limits.leaderWaitMs - 2 * tickMs);
  expect(result()).toBe('waits');
  cluster.run(4 * tickMs);
  expect(result()).toBe('CLUSTERDOWN this node has not caught up with the leader');
});
