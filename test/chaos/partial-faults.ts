import { Connection } from '../harness/connection.ts';
import { allDirections } from '../harness/network.ts';
import { type Cluster, fileCountMax } from './cluster.ts';
import type { Fault, FaultContext } from './faults.ts';
import { untilServedBy } from './recovery.ts';

/** glibc gives up after two attempts of five seconds. */
const unanswered = { delayMs: 10_000, fails: true };

/** The nodes that a fault leaves running must serve within this time, while it is still active. */
const serveMsMax = 30_000;

export const slowDns: Fault = {
  name: 'slow-dns',
  summary: 'lookups of all names or of stopped nodes are slow or unanswered, and nodes restart',
  keepsMajority: false,
  run: async (context) => {
    await context.prng.pick([slowLookups, deadNames, deadNameServer])(context);
    context.tell('repair DNS');
    context.cluster.setLookups([], {});
    await context.cluster.start(context.cluster.nodeIds);
  },
};

export const leak: Fault = {
  name: 'leak',
  summary: `clients leak connections to nodes with ${fileCountMax} open files; one node restarts`,
  keepsMajority: false,
  run: async (context) => {
    const { cluster, busiestLeader, tell } = context;
    const victim = busiestLeader();
    const [place] = cluster.places.filter(({ nodeId }) => nodeId !== victim);
    const writer = place && (await Connection.tryOpen(place, serveMsMax));
    if (writer === undefined) throw new Error('no connection before the leak');
    const leaked = [writer];
    try {
      await leakConnections(context, leaked);
      await fillSegments(writer);
      // The other nodes have to accept and dial new links while they have no room for clients.
      await restart(victim, context);
      await untilServedBy(cluster, [victim], serveMsMax);
      await fillSegments(writer);
    } finally {
      tell('close the leaked connections');
      for (const connection of leaked) connection.close();
    }
  },
};

async function slowLookups(context: FaultContext): Promise<void> {
  const { cluster, prng, busiestLeader, tell } = context;
  const delayMs = prng.between(1_200, 5_000);
  tell(`all lookups take ${delayMs} ms`);
  cluster.setLookups(cluster.nodeIds, { delayMs });
  await restart(busiestLeader(), context);
  await untilServedBy(cluster, cluster.nodeIds, serveMsMax);
}

/** The largest minority is gone with its names, and then a node of the majority restarts. */
async function deadNames(context: FaultContext): Promise<void> {
  const { cluster, prng, hold, tell } = context;
  const gone = cluster.nodeIds.slice(0, Math.ceil(cluster.nodeIds.length / 2) - 1);
  tell(`kill -9 node ${gone.join()}, whose names get no answer`);
  cluster.setLookups(gone, unanswered);
  await cluster.end(gone, 'SIGKILL');
  await hold(prng.between(4_000, 8_000));
  const others = othersOf(cluster, gone);
  await restart(prng.pick(others), context);
  await untilServedBy(cluster, others, serveMsMax);
}

async function deadNameServer(context: FaultContext): Promise<void> {
  const { cluster, prng, busiestLeader, hold, tell } = context;
  const leader = busiestLeader();
  tell('no lookup gets an answer; cut and restore all links');
  cluster.setLookups(cluster.nodeIds, unanswered);
  await cluster.network.cut(allDirections(cluster.nodeIds));
  await hold(prng.between(2_500, 4_000));
  await cluster.network.cut([]);
  await restart(leader, context);
  // Behind a proxy, the restarted node can't learn its peers' addresses from their connections.
  await untilServedBy(cluster, othersOf(cluster, [leader]), serveMsMax);
}

async function restart(nodeId: number, { cluster, prng, tell }: FaultContext): Promise<void> {
  const signal = prng.pick(['SIGKILL', 'SIGTERM'] as const);
  tell(`${signal} to node ${nodeId}, and start it`);
  await cluster.end([nodeId], signal);
  cluster.launch([nodeId]);
}

function othersOf({ nodeIds }: Cluster, some: readonly number[]): readonly number[] {
  return nodeIds.filter((nodeId) => !some.includes(nodeId));
}

/** Opens more connections to each node than it can have files. */
async function leakConnections(
  { cluster, tell }: FaultContext,
  leaked: Connection[],
): Promise<void> {
  const stepCount = 32;
  for (const place of cluster.places) {
    tell(`leak connections to node ${place.nodeId}`);
    for (let count = 0; count <= fileCountMax; count += stepCount) {
      const opened = Array.from({ length: stepCount }, () => Connection.tryOpen(place, 2_000));
      leaked.push(...(await Promise.all(opened)).filter((one) => one !== undefined));
    }
  }
}

/** Makes every node open new log segments. Messages pass through the log, but take no tokens. */
async function fillSegments(writer: Connection): Promise<void> {
  const message = 'm'.repeat(64 * 1024);
  for (let count = 0; count < 128; count += 1) {
    const reply = await writer.ask(['PUBLISH', 'leak', message], serveMsMax);
    const isFailover = reply instanceof Error && /^(UNCERTAIN|CLUSTERDOWN) /.test(reply.message);
    if (reply instanceof Error && !isFailover) throw reply;
  }
}
