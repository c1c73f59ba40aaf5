import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import {
  findEtcdVersion,
  groupOf,
  leaderPortsOf,
  portsOf,
  startEtcdGroup,
  startFencepostGroup,
  type TargetGroup,
} from './cluster-target.ts';
import { type Contender, measureScenario, pairContender, type Row } from './contender.ts';
import type { LoadClient } from './load-client.ts';
import type { BenchOptions } from './options.ts';
import { laneOf } from './requests.ts';
import { scenariosOf } from './throughput.ts';

/** The baseline for all cluster ratios. */
export const clusterReferenceName = 'Fencepost x3, KLOCK';

/** The default is one partition. With eight, every node leads at least one. */
const manyPartitions = 8;

/** Compares clusters of three servers. Each round measures every contender once. */
export async function measureClusters(
  options: BenchOptions,
  folder: string,
  client: LoadClient,
  progress: (line: string) => void,
): Promise<readonly Row[]> {
  const contenders: Contender[] = [];
  const groups: TargetGroup[] = [];
  try {
    const lanes = Math.max(...options.connections);
    await startContenders({ folder, lanes }, { contenders, groups }, progress);
    const rows: Row[] = [];
    for (const scenario of scenariosOf(options)) {
      progress(`${scenario.name}: ${options.rounds} rounds of ${contenders.length} clusters`);
      rows.push(...(await measureScenario(scenario, contenders, options, client)));
    }
    return rows;
  } finally {
    for (const group of groups) await group.stop();
  }
}

async function startContenders(
  place: { readonly folder: string; readonly lanes: number },
  { contenders, groups }: { readonly contenders: Contender[]; readonly groups: TargetGroup[] },
  progress: (line: string) => void,
): Promise<void> {
  const root = join(place.folder, 'clusters');
  await mkdir(root, { recursive: true });
  const tags = Array.from({ length: place.lanes }, (_, connection) => laneOf(connection));
  for (const partitions of [1, manyPartitions]) {
    const folder = join(root, `partitions-${partitions}`);
    await mkdir(folder, { recursive: true });
    const nodes = await startFencepostGroup(folder, partitions);
    const group = groupOf(nodes);
    groups.push(group);
    // Like a client that reads CLUSTER SLOTS, each connection goes to the leader of its keys.
    const routed = (): Promise<readonly number[]> => leaderPortsOf(nodes, tags);
    const { members } = group;
    const spread = (): readonly number[] => portsOf(group);
    const name = partitions === 1 ? 'Fencepost x3' : `Fencepost x3, ${partitions} partitions`;
    contenders.push(
      pairContender(`${name}, SET + script`, members, { dialect: 'set', findPorts: spread }),
      pairContender(`${name}, KLOCK`, members, { dialect: 'klock', findPorts: spread }),
      pairContender(`${name}, KLOCK EPHEMERAL`, members, {
        dialect: 'ephemeral',
        findPorts: spread,
      }),
      pairContender(`${name}, KLOCK, routed`, members, { dialect: 'klock', findPorts: routed }),
    );
  }
  const version = findEtcdVersion();
  if (version === undefined) {
    progress('etcd is not installed, so it is not measured');
    return;
  }
  const etcd = await startEtcdGroup(root);
  groups.push(etcd);
  contenders.push({
    name: `etcd ${version} x3, lock over gRPC`,
    members: etcd.members,
    requestOf: ({ connections: clients }, times) => ({
      kind: 'etcd',
      job: { ports: portsOf(etcd), clients, ...times },
    }),
  });
}
