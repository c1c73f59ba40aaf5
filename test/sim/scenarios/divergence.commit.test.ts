import { expect, test } from 'vitest';
import { differenceKinds, plant, reportMs, runDivergence, startHolding } from './divergence.ts';
import { stateAt } from './sick-parts.ts';

const three = { seed: 1, nodeCount: 3, partitionCount: 1 };

test('a node that has misread a key grants no lock twice, and can be replaced', () =>
  expect(runDivergence(differenceKinds.indexOf('key'))).resolves.toBeUndefined());

test.each(differenceKinds.map((kind, seed) => [kind, seed] as const))(
  'a node with a different %s is named, grants nothing, and is healthy once it is replaced',
  { tags: 'nightly' },
  (_, seed) => expect(runDivergence(seed)).resolves.toBeUndefined(),
);

test('if no majority agrees, the cluster reports that and keeps running', async () => {
  const cluster = await startHolding(three);
  plant(cluster, cluster.node(1), 'owner');
  plant(cluster, cluster.node(2), 'expiry');
  await cluster.wait(reportMs);
  for (const node of cluster.nodes) {
    expect(stateAt(node)).toMatch(/^degraded: nodes 1 and 2 and 3 disagree about the data/);
    const reply = await cluster.ask(node, ['SET', `new${node.nodeId}`, 'owner', 'NX']);
    expect(reply).toMatchObject({ kind: 'simple' });
  }
});

test('in a tie of two against two, no node is outvoted', async () => {
  const cluster = await startHolding({ ...three, nodeCount: 4 });
  for (const id of [2, 4]) plant(cluster, cluster.node(id), 'key');
  await cluster.wait(reportMs);
  for (const node of cluster.nodes) {
    expect(stateAt(node)).toMatch(/^degraded: nodes 1 and 2 and 3 and 4 disagree about the data/);
    expect(node.process?.partitions?.[1]?.hasDiverged).toBe(false);
  }
});

test('a node that returns decides between two that disagree', async () => {
  const cluster = await startHolding(three);
  cluster.crash(cluster.node(3));
  plant(cluster, cluster.node(1), 'owner');
  await cluster.wait(reportMs + 3_000);
  expect(stateAt(cluster.node(2))).toContain('nodes 1 and 2 disagree');
  cluster.node(3).start();
  await cluster.wait(5_000);
  expect(stateAt(cluster.node(2))).toMatch(/^degraded: node 1 has different data[^;]*$/);
});

test('two of five nodes with the same wrong data are both named', async () => {
  const cluster = await startHolding({ ...three, nodeCount: 5, partitionCount: 5 });
  for (const id of [2, 4]) plant(cluster, cluster.node(id), 'key');
  await cluster.wait(reportMs);
  const states = cluster
    .node(1)
    .process?.view?.nodes()
    .map(({ state }) => state);
  expect(states).toEqual(['up', 'diverged', 'up', 'diverged', 'up']);
});

test('some node still leads if each one is wrong in another partition', async () => {
  const cluster = await startHolding({ ...three, partitionCount: 3 });
  for (const { nodeId, process } of cluster.nodes) {
    cluster.world.corruptedIds.add(nodeId);
    process?.partitions?.[nodeId]?.keyspace.committed.restoreScript('sha', 'return 1');
  }
  await cluster.wait(2 * reportMs);
  expect(stateAt(cluster.node(1))).toContain('disagree');
  expect([0, 1, 2, 3].map((id) => cluster.findLeader(id))).not.toContain(undefined);
});

const smallLog = { checkpointRowCount: 2 };

test('a diverged node sends no snapshot, even if the cluster has to wait for that', async () => {
  const cluster = await startHolding({ ...three, knobs: smallLog });
  plant(cluster, cluster.node(1), 'lost lease');
  await cluster.wait(reportMs);
  cluster.crash(cluster.node(3));
  await cluster.wait(4_000);
  for (let at = 0; at < 100; at += 1) await cluster.ask(cluster.leader, ['SET', `key${at}`, 'x']);
  cluster.crash(cluster.node(2));
  cluster.node(3).start();
  await cluster.wait(10_000);
  expect([cluster.world.installCount, cluster.findLeader()]).toEqual([0, undefined]);
  expect(stateAt(cluster.node(3))).toMatch(/^the service is unavailable.*node 1 has different/);
  cluster.node(2).start();
  await cluster.wait(10_000);
  const reply = await cluster.ask(cluster.node(3), ['SET', cluster.key, 'rival', 'NX']);
  expect([cluster.world.installCount, reply?.kind]).toEqual([1, 'null']);
});

test('no node copies the data of a leader while another node disputes it', async () => {
  const preferredLeaders = ['1', '1', '1'];
  const cluster = await startHolding({ ...three, knobs: smallLog, preferredLeaders });
  plant(cluster, cluster.node(3), 'owner');
  await cluster.wait(reportMs);
  plant(cluster, cluster.leader, 'lost lease');
  for (let at = 0; at < 100; at += 1) await cluster.ask(cluster.leader, ['SET', `key${at}`, 'x']);
  await cluster.wait(reportMs);
  expect(stateAt(cluster.leader)).not.toContain('cluster replace');
  const reply = await cluster.ask(cluster.leader, ['FENCEPOST', 'REPLACE', '3']);
  expect(reply).toMatchObject({ text: expect.stringContaining('disagree too') });
  cluster.crash(cluster.node(3));
  cluster.node(3).erase();
  cluster.node(3).start();
  await cluster.wait(reportMs);
  expect(stateAt(cluster.leader)).toContain('nodes 1 and 2 disagree');
});

test('leadership does not return to a node that has restarted with wrong data', async () => {
  const preferredLeaders = ['1', '1', '1'];
  const cluster = await startHolding({ ...three, knobs: smallLog, preferredLeaders });
  const wrong = cluster.node(1);
  // Just after a sample, the node has the most time before the next one.
  const lastSample = () => wrong.process?.partitions?.[1]?.samples.finished.at(-1);
  for (const before = lastSample(); lastSample() === before;) await cluster.wait(50);
  plant(cluster, wrong, 'lost lease');
  for (let at = 0; at < 20; at += 1) await cluster.ask(wrong, ['SET', `key${at}`, 'x']);
  cluster.crash(wrong);
  await cluster.wait(1_000);
  wrong.start();
  await cluster.wait(reportMs);
  expect(wrong.process?.partitions?.[1]).toMatchObject({
    hasDiverged: true,
    counts: { leaderChanges: 0 },
  });
});

test('a wrong node is named right after an election, before the next period', async () => {
  const cluster = await startHolding({ ...three, knobs: { comparisonMs: 3_600_000 } });
  const wrong = cluster.node((cluster.leader.nodeId % 3) + 1);
  plant(cluster, wrong, 'key');
  await cluster.ask(wrong, ['FENCEPOST', 'TRANSFER', 'all', `${wrong.nodeId}`]);
  await cluster.wait(1_000);
  expect(stateAt(cluster.leader)).toContain(`node ${wrong.nodeId} has different data`);
});

test("a node that can't apply an entry before it is outvoted stops with advice", async () => {
  const cluster = await startHolding(three);
  plant(cluster, cluster.node((cluster.leader.nodeId % 3) + 1), 'lost lease');
  const release = cluster.ask(cluster.leader, ['DEL', cluster.key]).then(() => cluster.wait(500));
  await expect(release).rejects.toThrow(/doesn't fit this node's data.*recover\.md/);
});

test('the simulator fails if a node is reported although its data was not changed', async () => {
  const cluster = await startHolding(three);
  plant(cluster, cluster.node(1), 'grant');
  cluster.world.corruptedIds.clear();
  await expect(cluster.wait(reportMs)).rejects.toThrow('equal replicas cause no report');
});
