import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { findFreePort } from '../harness/free-port.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { Prng } from '../harness/prng.ts';
import { median } from '../harness/statistics.ts';
import { readMetric, type TargetGroup } from './cluster-target.ts';
import { cpuMsOfAll } from './contender.ts';
import { measureInRotation } from './in-turns.ts';
import type { LoadClient } from './load-client.ts';
import type { Dialect } from './requests.ts';
import { loadScripts, startTarget, startTlsTarget } from './target.ts';

/** The CPU time that each of two builds needs to acquire and release a lock. */
export interface CostResult {
  readonly dialect: Dialect;
  /** The median of all rounds, in microseconds, for the old and the new build. */
  readonly pairMicros: readonly [old: number, new: number];
  /** The median ratio of new to old, and its 95 % confidence interval. */
  readonly ratio: number;
  readonly interval: Interval;
  /** The median of the bytes that one node writes to its log; only for forwarded pairs. */
  readonly pairBytes?: readonly [old: number, new: number];
}

export interface Interval {
  readonly low: number;
  readonly high: number;
}

export interface CostOptions {
  /** The checkouts with the old and the new build. */
  readonly builds: readonly [old: string, new: string];
  /** Whether the clients of the new build use TLS. */
  readonly usesTls: boolean;
  /** Whether the old build runs with `--tokens-above 0`, which shows what the clock costs. */
  readonly hasClockTokens: boolean;
  /** Whether each build runs as a cluster of three, with the clients on the followers. */
  readonly isForwarded: boolean;
  readonly rounds: number;
  readonly seconds: number;
  readonly folder: string;
}

const comparedDialects: readonly Dialect[] = ['set', 'custom', 'klock'];

const forwardedDialects: readonly Dialect[] = ['set', 'klock'];

/** The servers of one build. */
interface Servers extends TargetGroup {
  /** The ports for the clients. */
  readonly ports: readonly number[];
  readonly usesTls: boolean;
  /** The leader's HTTP port, in a cluster. */
  readonly metricsPort?: number;
}

interface PairCost {
  readonly micros: number;
  readonly bytes: number;
}

const UNMEASURED: PairCost = { micros: Number.NaN, bytes: Number.NaN };

const connections = 50;
const resampleCount = 5_000;

/**
 * Loads the servers of two builds alternately, and measures their CPU time. Other processes on the
 * machine reduce the throughput, but hardly change the CPU time per pair, and they affect both
 * builds in the same round.
 *
 * Each round starts new servers. Two processes of the same build can differ by 4 %, because the
 * compiler and the allocator make different decisions, and that difference lasts until they exit.
 */
export async function measureCpuCost(
  { builds, usesTls, hasClockTokens, isForwarded, rounds, seconds, folder }: CostOptions,
  client: LoadClient,
  progress: (line: string) => void,
): Promise<readonly CostResult[]> {
  const measured = (isForwarded ? forwardedDialects : comparedDialects).map((dialect) => ({
    dialect,
    pairs: [] as [PairCost, PairCost][],
  }));
  for (let round = 1; round <= rounds; round += 1) {
    progress(`CPU time, round ${round} of ${rounds}`);
    const servers = await Promise.all(
      builds.map((build, at) => {
        const dataFolder = join(folder, `${round}-${at}`);
        const args = at === 0 && hasClockTokens ? ['--tokens-above', '0'] : [];
        if (isForwarded) return startCluster(build, dataFolder, args);
        return startSingle(build, dataFolder, args, at === 1 && usesTls);
      }),
    );
    try {
      for (const { dialect, pairs } of measured) {
        // Ignore the first measurement of each server, in which it warms up.
        const [[, oldCost = UNMEASURED] = [], [, newCost = UNMEASURED] = []] =
          await measureInRotation(servers, 2, (each) =>
            measurePair(each, { dialect, seconds }, client),
          );
        pairs.push([oldCost, newCost]);
      }
    } finally {
      await Promise.all(servers.map((each) => each.stop()));
    }
  }
  return measured.map(({ dialect, pairs }) => {
    const ratios = pairs.map(([oldCost, newCost]) => newCost.micros / oldCost.micros);
    const mediansOf = (name: keyof PairCost): readonly [number, number] => [
      median(pairs.map(([cost]) => cost[name])),
      median(pairs.map(([, cost]) => cost[name])),
    ];
    return {
      dialect,
      pairMicros: mediansOf('micros'),
      ratio: median(ratios),
      interval: intervalOfMedian(ratios),
      ...(isForwarded && { pairBytes: mediansOf('bytes') }),
    };
  });
}

async function startSingle(
  build: string,
  folder: string,
  args: readonly string[],
  usesTls: boolean,
): Promise<Servers> {
  const options = { kind: 'fencepost', folder, build, args } as const;
  const tls = usesTls ? await startTlsTarget(options) : undefined;
  const server = tls?.server ?? (await startTarget(options));
  await loadScripts(server);
  const stop = tls?.close ?? (async () => void (await server.end('SIGKILL')));
  return { members: [server], ports: [tls?.tlsPort ?? server.port], usesTls, stop };
}

/** Starts three nodes, of which the first one leads. */
async function startCluster(
  build: string,
  folder: string,
  args: readonly string[],
): Promise<Servers> {
  await mkdir(folder, { recursive: true });
  const group = await NodeGroup.choose({ partitionCount: 1, folder, build, args });
  const metricsPort = await findFreePort();
  const leader = group.start(1, [...group.foundingFlags(1), '--http-port', `${metricsPort}`]);
  await Promise.all([leader, group.start(2), group.start(3), group.init(1)]);
  await group.leaders();
  const reply = await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '1');
  if (reply !== 'OK') throw new Error(`FENCEPOST TRANSFER replied ${reply}`);
  await loadScripts(group.place(1));
  return {
    members: group.running.map((id) => group.server(id)),
    ports: [2, 3].map((id) => group.place(id).port),
    usesTls: false,
    metricsPort,
    stop: async () => void (await Promise.all(group.running.map((id) => group.end(id, 'SIGKILL')))),
  };
}

/** Returns the bootstrapped 95 % confidence interval of the median. The seed is fixed. */
export function intervalOfMedian(values: readonly number[]): Interval {
  const prng = new Prng(1);
  const medians = Array.from({ length: resampleCount }, () =>
    median(values.map(() => prng.pick(values))),
  ).sort((a, b) => a - b);
  const at = (share: number): number => medians[Math.floor(share * resampleCount)] ?? Number.NaN;
  return { low: at(0.025), high: at(0.975) };
}

async function measurePair(
  { members, ports, usesTls, metricsPort }: Servers,
  { dialect, seconds }: { readonly dialect: Dialect; readonly seconds: number },
  client: LoadClient,
): Promise<PairCost> {
  const times = { warmupMs: 0, measureMs: seconds * 1_000 };
  const job = { port: ports[0] ?? 0, ports, usesTls, dialect, connections, ...times };
  const readLogBytes = async (): Promise<number> =>
    metricsPort === undefined
      ? Number.NaN
      : await readMetric(metricsPort, 'fencepost_disk_wal_write_bytes_total');
  const bytesBefore = await readLogBytes();
  const cpuMsBefore = await cpuMsOfAll(members);
  const { pairsPerSecond } = await client.measure({ kind: 'load', job });
  const cpuMsAfter = await cpuMsOfAll(members);
  if (cpuMsBefore === undefined || cpuMsAfter === undefined) {
    throw new Error('measuring CPU time requires /proc');
  }
  // After the measurement, each connection completes one or both commands of its last pair.
  const pairCount = pairsPerSecond * seconds + 0.75 * connections;
  return {
    micros: ((cpuMsAfter - cpuMsBefore) * 1_000) / pairCount,
    bytes: ((await readLogBytes()) - bytesBefore) / pairCount,
  };
}
