import { asPredecessors, OldNodes } from '../../../src/cluster/predecessors.ts';
import { Prng } from '../../harness/prng.ts';
import { check } from '../checkers/violation.ts';
import { addressOf } from '../world/sim-transport.ts';
import { QuietCluster } from './quiet-cluster.ts';

/*
 * The life of a cluster whose backup is restored twice: for a drill, and then in its place. A world
 * has only one cluster, so each restored one consists of its `OldNodes`, which answers handshakes.
 */

/** @throws Violation */
export async function runSuccession(seed: number): Promise<void> {
  const prng = new Prng(seed);
  const nodeCount = seed % 2 === 0 ? 3 : 5;
  const cluster = await QuietCluster.start({ seed, nodeCount, partitionCount: 1 + prng.below(3) });
  const successor = restoreBackup(cluster);
  await addDrillMachine(cluster);

  const survivor = prng.pick(cluster.nodes);
  const lost = cluster.nodes.filter((node) => node !== survivor);
  for (const node of cluster.nodes) cluster.crash(node, true);
  cluster.world.strangers.set(survivor.nodeId, (hello, to) => successor.findRefusal(hello, to));
  for (const node of lost) {
    node.rollback.hasSuccessor = true;
    await cluster.wait(prng.below(3_000));
    node.start();
  }
  await cluster.wait(5_000);

  // The successor stops, and the old machines lose power once more.
  cluster.world.strangers.delete(survivor.nodeId);
  for (const node of lost) {
    cluster.crash(node, true);
    node.disk.losePower();
    node.start();
  }
  await cluster.wait(10_000);
  for (const { nodeId, status } of lost) {
    check(status !== 'up', 'a replaced cluster stays dead', () => `node ${nodeId} serves`);
  }
  await cluster.finish();
}

function restoreBackup({ leader: { process }, world }: QuietCluster): OldNodes {
  const meta = process?.partitions?.[0]?.keyspace.committed;
  const predecessors = meta ? asPredecessors(process?.view?.clusterId ?? '', meta) : [];
  return new OldNodes({
    predecessors: () => predecessors,
    monotonicMs: () => world.scheduler.nowMs,
  });
}

/** Production meets a drill only if an operator adds its machine, and forgets to empty it. */
async function addDrillMachine(cluster: QuietCluster): Promise<void> {
  const { world, nodes, key } = cluster;
  const drill = restoreBackup(cluster);
  const nodeId = nodes.length + 1;
  const callerIds = new Set<number>();
  world.strangers.set(nodeId, (hello, to) => {
    callerIds.add(hello.nodeId);
    return drill.findRefusal(hello, to);
  });
  const request = { kind: 'member', nodeId, role: 'learner', address: addressOf(nodeId) } as const;
  cluster.leader.process?.administer((each) => each.setMember(request));
  await cluster.wait(10_000);
  const invariant = 'a drill never stops production';
  for (const node of nodes) {
    const describe = (): string => `node ${node.nodeId}`;
    check(node.status === 'up', invariant, describe);
    check(callerIds.has(node.nodeId), 'every node dials a new member', describe);
    await cluster.expect(node, ['SET', `${key}${node.nodeId}`, 'owner', 'NX'], 'simple', invariant);
  }
}
