import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { findEtcdVersion } from './cluster-target.ts';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import { etcdTrial, klockTrial, type Use, type UseTrial, zooKeeperTrial } from './target-pairs.ts';
import type { Sample } from './target-results.ts';
import { warmUp } from './warm-up.ts';
import { describeZooKeeper, usualHeapMib } from './zookeeper-target.ts';

/* `--zookeeper` compares `KLOCK` with the locks of ZooKeeper and, if it is installed, of etcd. */

export interface ZooKeeperResults {
  readonly versions: string;
  readonly comparisons: readonly Comparison[];
}

/** The samples of servers that took turns, one per round. Fencepost comes first. */
export interface Comparison {
  readonly nodeCount: number;
  readonly use: Use;
  readonly servers: readonly { readonly name: string; readonly samples: readonly Sample[] }[];
}

interface Context {
  readonly folder: string;
  readonly progress: (line: string) => void;
}

interface Server {
  readonly name: string;
  readonly uses: readonly Use[];
  /** The length of the first warm-up, as a multiple of `--warmup`. */
  readonly warmupFactor: number;
  readonly open: (folder: string) => Promise<UseTrial>;
}

/** A JVM fills a large heap with garbage, so the usual limit alone would overstate its needs. */
const smallHeapMib = 64;
/** The JVM needs more calls than V8 before it has optimised a function. */
const jvmWarmupFactor = 3;
/** A further use runs mostly code that the first one has warmed up, but large batches don't. */
const warmupShares: Record<Use, number> = { leader: 1, all: 1 / 12, shared: 1 / 2, busy: 1 / 12 };

export async function measureZooKeeper(
  options: BenchOptions,
  context: Context,
): Promise<ZooKeeperResults> {
  const comparisons: Comparison[] = [];
  for (const nodeCount of [1, 3]) comparisons.push(...(await compare(nodeCount, options, context)));
  return { versions: describeZooKeeper(), comparisons };
}

async function compare(
  nodeCount: number,
  { rounds, seconds, warmupCount }: BenchOptions,
  { folder: parent, progress }: Context,
): Promise<readonly Comparison[]> {
  const root = join(parent, `zookeeper-${nodeCount}`);
  const uses: readonly Use[] =
    nodeCount === 1 ? ['leader', 'busy'] : ['leader', 'all', 'shared', 'busy'];
  const stepMs = seconds * 500;
  const running: (Server & UseTrial)[] = [];
  try {
    for (const server of serversOf(nodeCount, uses)) {
      const folder = join(root, `${running.length}`);
      await mkdir(folder, { recursive: true });
      running.push({ ...server, ...(await server.open(folder)) });
    }
    const comparisons: Comparison[] = [];
    for (const use of uses) {
      const entrants = running.filter((each) => each.uses.includes(use));
      const sides = entrants.map(({ measure, warmupFactor }) => ({
        measure: (ms: number) => measure(ms, use),
        count: Math.max(1, warmupCount * warmupFactor * warmupShares[use]),
      }));
      await warmUp(sides, stepMs);
      const all = await measureInRotation(entrants, rounds, (each) => each.measure(stepMs, use));
      const servers = entrants.map(({ name }, at) => ({ name, samples: all[at] ?? [] }));
      // Rates that rise from round to round show that the warm-up was too short.
      for (const { name, samples } of servers) {
        const rates = samples.map(({ perSecond }) => Math.round(perSecond));
        progress(`${nodeCount} × ${name}, ${use}: ${rates.join(', ')} pairs/s`);
      }
      comparisons.push({ nodeCount, use, servers });
    }
    return comparisons;
  } finally {
    for (const each of running) await each.close();
    await rm(root, { recursive: true, force: true });
  }
}

function serversOf(nodeCount: number, uses: readonly Use[]): readonly Server[] {
  const zooKeeper = (name: string, heapMibMax: number, own: readonly Use[]): Server => ({
    name,
    uses: own,
    warmupFactor: jvmWarmupFactor,
    open: (folder) => zooKeeperTrial({ folder, nodeCount, heapMibMax }),
  });
  const servers: Server[] = [
    { name: 'Fencepost', uses, warmupFactor: 1, open: (folder) => klockTrial(folder, nodeCount) },
    zooKeeper('ZooKeeper', usualHeapMib, uses),
  ];
  if (nodeCount === 1) return servers;
  servers.push(zooKeeper(`ZooKeeper, -Xmx${smallHeapMib}m`, smallHeapMib, ['leader']));
  if (findEtcdVersion() === undefined) return servers;
  return [...servers, { name: 'etcd', uses: ['leader', 'all'], warmupFactor: 0, open: etcdTrial }];
}
