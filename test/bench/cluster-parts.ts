import { clusterReferenceName, measureClusters } from './cluster-throughput.ts';
import type { Row } from './contender.ts';
import { type FailoverResult, measureFailover } from './failover.ts';
import { failoverContenders } from './failover-clusters.ts';
import { type IdleResult, measureIdle } from './idle.ts';
import type { LoadClient } from './load-client.ts';
import type { BenchOptions } from './options.ts';
import { failoverTable, idleTable, type Ratios, ratiosOf, throughputTable } from './report.ts';

/** All benchmark results for three-node clusters. */
export interface ClusterResult {
  readonly reference: string;
  readonly ratios: readonly Ratios[];
  readonly rows: readonly Row[];
  readonly failover: readonly FailoverResult[];
  readonly idle: IdleResult | undefined;
}

export interface ClusterPartsContext {
  readonly folder: string;
  readonly client: LoadClient;
  readonly print: (text: string) => void;
  readonly progress: (line: string) => void;
}

/** Compares a three-node cluster with etcd, then measures failover and idle cost. */
export async function runClusterParts(
  options: BenchOptions,
  { folder, client, print, progress }: ClusterPartsContext,
): Promise<ClusterResult> {
  const rows = await measureClusters(options, folder, client, progress);
  const { rounds, seconds } = options;
  print(
    `\nthree servers each, on one machine: medians of ${rounds} rounds of ${seconds} s; ` +
      'ratios to KLOCK\nwith one partition in the same round; server CPU is that of all three\n\n' +
      `${throughputTable(rows, clusterReferenceName)}\n`,
  );
  const { idleSeconds } = options;
  const failover = await runFailoverPart(options, { folder, print, progress });
  const idle =
    idleSeconds === 0 ? undefined : await measureIdle(idleSeconds, folder, client, progress);
  if (idle !== undefined) print(`\n${idleTable(idle)}\n`);
  const ratios = ratiosOf(rows, clusterReferenceName);
  return { reference: clusterReferenceName, ratios, rows, failover, idle };
}

export async function runFailoverPart(
  { kills, freezes, compared }: BenchOptions,
  { folder, print, progress }: Pick<ClusterPartsContext, 'folder' | 'print' | 'progress'>,
): Promise<readonly FailoverResult[]> {
  if (kills + freezes === 0) return [];
  const contenders = failoverContenders(folder, compared);
  const results = await measureFailover(contenders, { kill: kills, freeze: freezes }, progress);
  print(`\n${failoverTable(results)}\n`);
  return results;
}
