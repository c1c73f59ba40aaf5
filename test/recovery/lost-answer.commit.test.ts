import { expect, test, vi } from 'vitest';
import { QuietCluster } from '../sim/scenarios/quiet-cluster.ts';

test('a follower catches up soon after its answers to a snapshot were lost', async () => {
  const knobs = { checkpointRowCount: 1 };
  const cluster = await QuietCluster.start({ seed: 1, nodeCount: 3, partitionCount: 1, knobs });
  const {
    leader,
    world: { network },
  } = cluster;
  const follower = cluster.node((leader.nodeId % 3) + 1);
  const received = follower.process?.partitions?.[1];
  const write = () => cluster.ask(leader, ['SET', cluster.key, 'x']);
  let isLost = (_from: number, to: number) => to === follower.nodeId;
  const sendFrame = network.sendFrame.bind(network);
  vi.spyOn(network, 'sendFrame').mockImplementation((from, to, frame) => {
    if (!isLost(from, to)) sendFrame(from, to, frame);
  });
  for (let count = 0; count < 20; count += 1) await write();

  // The follower's connection returns after a second. Only its request for a snapshot gets through.
  network.delayDials(follower.nodeId, 1_000_000);
  network.reset(follower.nodeId, leader.nodeId);
  network.delayDials(follower.nodeId, 0);
  isLost = (from) => from === follower.nodeId && received?.counts.installedSnapshots === 1;
  await cluster.wait(900);
  expect(received?.counts.installedSnapshots).toBe(1);
  expect(network.isUp(follower.nodeId, leader.nodeId)).toBe(false);

  isLost = () => false;
  await write();
  const index = leader.process?.partitions?.[1]?.appliedIndex ?? Infinity;
  await cluster.wait(2_000);
  expect(received?.appliedIndex).toBeGreaterThanOrEqual(index);
});
