import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import { pairTrial, zooKeeperTrial } from './target-pairs.ts';
import type { Sample } from './target-results.ts';
import type { Trial } from './target-trials.ts';
import { warmUp } from './targets.ts';
import { describeZooKeeper } from './zookeeper-target.ts';

/* `--zookeeper` compares `KLOCK` and `KUNLOCK` with ZooKeeper's `create` and `delete`. */

export interface ZooKeeperResults {
  readonly versions: string;
  readonly single: Comparison;
  readonly cluster: Comparison;
}

/** The samples of servers that took turns, one per round. */
export interface Comparison {
  readonly nodeCount: number;
  readonly fencepost: readonly Sample[];
  /** The first one has the usual heap. */
  readonly zookeepers: readonly {
    readonly heapMibMax: number;
    readonly samples: readonly Sample[];
  }[];
}

interface Context {
  readonly folder: string;
  readonly progress: (line: string) => void;
}

/** The limit that Apache's `zkEnv.sh` sets. The JVM's default depends on the machine's memory. */
const usualHeapMib = 1_000;
/** A JVM fills a large heap with garbage, so the usual limit alone would overstate its needs. */
const smallHeapMib = 64;

export async function measureZooKeeper(
  options: BenchOptions,
  context: Context,
): Promise<ZooKeeperResults> {
  return {
    versions: describeZooKeeper(),
    single: await compare(1, [usualHeapMib], options, context),
    cluster: await compare(3, [usualHeapMib, smallHeapMib], options, context),
  };
}

async function compare(
  nodeCount: 1 | 3,
  heapsMib: readonly number[],
  { rounds, seconds, warmupCount }: BenchOptions,
  context: Context,
): Promise<Comparison> {
  const root = join(context.folder, `zookeeper-${nodeCount}`);
  const measureMs = seconds * 1_000;
  const trials: (Trial & { readonly name: string })[] = [];
  const add = async (server: string, open: (folder: string) => Promise<Trial>): Promise<void> => {
    const name = `${nodeCount} × ${server}`;
    const folder = join(root, `${trials.length}`);
    await mkdir(folder, { recursive: true });
    const trial = await open(folder);
    trials.push({ ...trial, name });
    context.progress(`${name}: warming up`);
    await warmUp(trial, { count: warmupCount, stepMs: measureMs });
  };
  try {
    const entrant = { name: 'Fencepost', kind: 'fencepost' } as const;
    await add(entrant.name, (folder) =>
      pairTrial({ entrant, folder, leases: 0 }, 'klock', nodeCount === 1 ? 'single' : 'all'),
    );
    for (const heapMibMax of heapsMib) {
      await add(`ZooKeeper -Xmx${heapMibMax}m`, (folder) =>
        zooKeeperTrial({ folder, nodeCount, heapMibMax }),
      );
    }
    const samples = await measureInRotation(trials, rounds, (each) => each.measure(measureMs));
    // Rates that rise from round to round show that the warm-up was too short.
    for (const [at, { name }] of trials.entries()) {
      const rates = samples[at]?.map(({ perSecond }) => Math.round(perSecond));
      context.progress(`${name}: ${rates?.join(', ')} pairs/s`);
    }
    const [fencepost = [], ...others] = samples;
    const zookeepers = heapsMib.map((heapMibMax, at) => ({
      heapMibMax,
      samples: others[at] ?? [],
    }));
    return { nodeCount, fencepost, zookeepers };
  } finally {
    for (const trial of trials) await trial.close();
    await rm(root, { recursive: true, force: true });
  }
}
