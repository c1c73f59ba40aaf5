import { expect, test } from 'vitest';
import { findLeadersWarning } from '../../../src/commands/server/cluster-view.ts';
import { QuietCluster } from './quiet-cluster.ts';

const start = (partitionCount: number, preferredLeaders: readonly string[]) =>
  QuietCluster.start({
    seed: 5,
    nodeCount: preferredLeaders.length,
    partitionCount,
    preferredLeaders,
  });

const leadersOf = (cluster: QuietCluster) =>
  new Set(cluster.world.groups.map(({ partition }) => cluster.findLeader(partition)?.nodeId));

const termsOf = ({ leader }: QuietCluster) =>
  leader.process?.partitions?.map(({ raft }) => raft.term);

test.each([1, 4])(
  '%i partitions go to any preferred node that runs, and else to another',
  { tags: 'nightly' },
  async (count) => {
    const cluster = await start(count, Array(5).fill('4,5'));
    expect([4, 5]).toEqual(expect.arrayContaining([...leadersOf(cluster)]));
    cluster.crash(cluster.node(4), true);
    await cluster.wait(5_000);
    expect(leadersOf(cluster)).toEqual(new Set([5]));
    cluster.crash(cluster.node(5), true);
    await cluster.wait(5_000);
    expect(leadersOf(cluster)).not.toContain(undefined);
    cluster.node(4).start();
    await cluster.wait(20_000);
    expect(leadersOf(cluster)).toEqual(new Set([4]));
    cluster.node(5).start();
    await cluster.wait(20_000);
    // A single partition has no reason to move.
    expect(leadersOf(cluster)).toEqual(new Set(count === 1 ? [4] : [4, 5]));
  },
);

test.each([
  [1, ['2', '1', '']],
  [1, ['2', '3', '1']],
  [3, ['1', '', '']],
  [3, ['1,2', '1,2', '']],
  [3, ['1,2', '2,3', '1,3']],
])(
  '%i partitions stay where they are if the lists are %j',
  { tags: 'nightly' },
  async (count, lists) => {
    const cluster = await start(count, lists);
    const terms = termsOf(cluster);
    await cluster.wait(30_000);
    expect(termsOf(cluster)).toEqual(terms);
  },
);

test("an operator's transfer overrides the list while that node runs", async () => {
  const cluster = await start(1, ['1', '1', '1']);
  await cluster.ask(cluster.leader, ['FENCEPOST', 'TRANSFER', 'all', '3']);
  await cluster.wait(20_000);
  expect(leadersOf(cluster)).toEqual(new Set([3]));
  cluster.crash(cluster.node(3));
  await cluster.wait(5_000);
  expect(leadersOf(cluster)).toEqual(new Set([1]));
});

test('a list without a voter changes nothing, and the status says so', async () => {
  const cluster = await start(3, ['7', '7', '7']);
  expect(leadersOf(cluster)).toEqual(new Set([1, 2, 3]));
  expect(findLeadersWarning(cluster.leader.process?.view?.nodes() ?? [])).toContain('node 7');
});
