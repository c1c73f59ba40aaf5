import type { FencepostError } from '../../../src/base/errors.ts';
import { timing } from '../../../src/base/timing.ts';
import type { Entrance } from '../../../src/cluster/bootstrap.ts';
import type { PartitionListener } from '../../../src/partition/partition.ts';
import { tokenFloorAt } from '../../../src/recovery/clock-tokens.ts';
import { leapIfForked, passLeap } from '../../../src/recovery/fork.ts';
import {
  isDamage,
  type Machine,
  type OpenData,
  type OpenOptions,
  openData,
  recoverPartitions,
  reopenDamaged,
} from '../../../src/recovery/open-data.ts';
import type { Profile } from '../profile.ts';
import { longMs } from '../real-client/jobs.ts';
import type { OpenedData } from './sim-process.ts';
import { hostOf } from './sim-transport.ts';

/** Stands in for the folder's mark, which needs real files, and for the operator's request. */
export interface SimFolder {
  isCopy: boolean;
  startsOver: boolean;
  readonly onLeap: (partition: number, token: number) => void;
}

interface SimOpenOptions extends Pick<OpenOptions, 'log'> {
  readonly nodeId: number;
  readonly profile: Profile;
  /** The addresses of the cluster's founders, by node id. */
  readonly founders: ReadonlyMap<number, string>;
  readonly machine: Machine;
  readonly folder: SimFolder | undefined;
  readonly wallMs: () => number;
  readonly listener: PartitionListener;
  readonly onFailure: (failure: FencepostError) => void;
  /** Called when damaged data was set aside, before the node rejoins as a new replica. */
  readonly onDamage: () => void;
}

export const dataFolder = '/data';

/**
 * Takes the steps of `Node.open` on a simulated machine, and those of an operator's first start.
 */
export async function openSimData(sim: SimOpenOptions): Promise<OpenedData> {
  const isNew = !sim.machine.disk.existsSync(`${dataFolder}/identity`);
  const options = flagsOf(sim, isNew);
  const enter = async (entrance: Entrance<OpenData>): Promise<OpenedData> => {
    if (!isNew) sim.onDamage();
    if (sim.folder?.startsOver === true) entrance.waiting.startOver();
    entrance.waiting.requestCluster(0);
    return await load(await entrance.enter(), sim);
  };
  const opened = await openData(options, sim.onFailure);
  if ('waiting' in opened) return await enter(opened);
  try {
    return await load(opened, sim);
  } catch (failure) {
    if (opened.cluster === undefined || !isDamage(failure)) throw failure;
    return await enter(await reopenDamaged(options, sim.onFailure, failure));
  }
}

function flagsOf(
  { nodeId, profile, founders, machine, log }: SimOpenOptions,
  isNew: boolean,
): OpenOptions {
  const cluster = {
    nodeId,
    peers: isNew ? founders : new Map(),
    peerHost: hostOf(nodeId),
    peerPort: 1,
    secret: undefined,
    clientAddress: () => `${hostOf(nodeId)}:6379`,
  };
  const { partitionCount, nodeCount } = profile;
  const fsyncMode = profile.disk.onLoop ? 'on-loop' : 'asynchronous';
  return { dataFolder, partitionCount, fsyncMode, machine, log, ...(nodeCount > 1 && { cluster }) };
}

async function load(data: OpenData, sim: SimOpenOptions): Promise<OpenedData> {
  const { profile, machine, listener, wallMs } = sim;
  const options = {
    partitionCount: data.partitionCount,
    leaseGuardPercent: profile.leaseGuardPercent,
    ttlMsMax: () => (profile.workload === undefined ? 0 : longMs),
    tokenFloor: profile.hasClockTokens ? () => tokenFloorAt(wallMs()) : undefined,
    electionTimeoutTicks: timing.electionTimeoutTicks,
    heartbeatTicks: timing.heartbeatTicks,
    monotonicMs: machine.timers.nowMs(),
    graceMs: 2 * timing.electionTimeoutTicks * profile.tickMs,
    listener,
  };
  try {
    const leap = sim.folder && (await leapIfCopied(data, sim, sim.folder));
    const partitions = await recoverPartitions(data.store, options, data.founders);
    if (leap === undefined) return { ...data, partitions };
    passLeap(leap, partitions, data.store);
    for (const { id } of partitions) sim.folder?.onLeap(id, leap.lostToken);
    return { ...data, cluster: data.cluster && { ...data.cluster, leap }, partitions };
  } catch (failure) {
    await data.store.close();
    throw failure;
  }
}

function leapIfCopied({ store }: OpenData, sim: SimOpenOptions, folder: SimFolder) {
  const mark = {
    origin: async () => (folder.isCopy ? ('copy' as const) : ('original' as const)),
    markOriginal: async () => {
      folder.isCopy = false;
    },
  };
  return leapIfForked(store, {
    folder: dataFolder,
    mark,
    isMoving: false,
    tokensFollowClock: sim.profile.hasClockTokens,
    wallMs: () => Math.floor(sim.wallMs()),
    log: sim.log,
  });
}
