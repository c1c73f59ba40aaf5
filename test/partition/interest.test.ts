import { expect, test } from 'vitest';
import { SmallCluster } from '../harness/small-cluster.ts';

const publish = "EVAL redis.call('publish','news','free') 1 lock";

test.each([
  ['SUBSCRIBE news', publish, true],
  ['PSUBSCRIBE n*', publish, true],
  ['SSUBSCRIBE news', 'SPUBLISH news free', true],
  ['CLIENT TRACKING ON', 'SET lock me', true],
  ['SUBSCRIBE news', 'SET lock me', false],
  ['PING', publish, false],
])('after %s, a follower applies %s during a batch: %s', (listen, line, isApplied) => {
  const cluster = new SmallCluster().lead(1);
  const [leader, , follower] = cluster.nodes.map(({ partitions }) => partitions[1]);
  if (leader === undefined || follower === undefined) throw new Error('no partition');
  const write = (text: string): void => {
    cluster.node(1).open().say(text);
    cluster.node(1).endTurn();
  };
  write(publish);
  cluster.node(3).open().say(listen);
  cluster.settle();
  leader.peerInterests.set(3, follower.interest);
  leader.raft.beginBatch();
  const index = leader.raft.lastIndex + 1;
  write(line);
  // This entry would carry the commit index, but may itself wait for the batch.
  write('SET other me');
  cluster.settle();
  expect(leader.appliedIndex).toBe(index + 1);
  expect(follower.appliedIndex >= index).toBe(isApplied);
});
