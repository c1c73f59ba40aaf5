import { FencepostError } from '../../src/base/errors.ts';
import { deleteFounding, findFounding, openEntrance } from '../../src/cluster/bootstrap.ts';
import { firstIncarnation } from '../../src/cluster/member-record.ts';
import type { PartitionListener } from '../../src/partition/partition.ts';
import { createPartitions, recoverPartitions } from '../../src/recovery/open-data.ts';
import { checkRollbackMark, markRollback } from '../../src/recovery/rollback-mark.ts';
import { type Disk, diskError, type OpenState } from '../../src/store/platform.ts';
import { Store } from '../../src/store/store.ts';
import type { SetAside, StoreOptions } from '../../src/store/types.ts';
import type { Profile } from './profile.ts';
import type { SimClock } from './sim-clock.ts';
import { type OpenedData, simTiming } from './sim-process.ts';
import { hostOf } from './sim-transport.ts';

export interface DataOpeningOptions {
  readonly nodeId: number;
  readonly profile: Profile;
  /** The addresses of the cluster's founders, by node id. */
  readonly founders: ReadonlyMap<number, string>;
  /** Returns an id of 32 hexadecimal digits. */
  readonly randomId: () => string;
  readonly onPublish: PartitionListener['onPublish'];
  readonly clock: SimClock;
  readonly disk: Disk;
  readonly openState: OpenState;
  readonly after: (ms: number, act: () => void) => () => void;
  readonly onFailure: (failure: FencepostError) => void;
  /** Called when damaged data was set aside, before the node rejoins as a new replica. */
  readonly onDamage: (failure: FencepostError) => void;
}

interface OpenedStore {
  readonly store: Store;
  readonly founders: readonly number[];
}

export const dataFolder = '/data';

/**
 * Opens the data folder on a simulated disk, as `recovery/open-data.ts` and `node/node.ts` do on a
 * real one. Handles first starts, later starts, and starts with damaged data.
 */
export class DataOpening {
  readonly #options: DataOpeningOptions;

  constructor(options: DataOpeningOptions) {
    this.#options = options;
  }

  async open(): Promise<OpenedData> {
    try {
      return await this.#recover(await this.#openFound());
    } catch (failure) {
      const damaged = failure instanceof FencepostError && failure.code === 'DATA_DAMAGED';
      if (!damaged || this.#alone) throw failure;
      return await this.#recover(await this.#rejoin(failure));
    }
  }

  get #alone(): boolean {
    return this.#options.profile.nodeCount === 1;
  }

  async #openFound(): Promise<OpenedStore> {
    const { disk, nodeId, profile, founders: peers, randomId } = this.#options;
    if (!disk.existsSync(`${dataFolder}/identity`)) {
      if (!this.#alone) return await this.#enter('', firstIncarnation, peers);
      return { store: await this.#openStore({ clusterId: randomId(), nodeId }), founders: [] };
    }
    const store = await this.#openStore(undefined);
    const { incarnation } = store.identity;
    const founding = findFounding(dataFolder, disk);
    if (founding?.clusterId === store.identity.clusterId) return await this.#found(store);
    if (this.#alone) return { store, founders: [] };
    if (store.recovered.size === 0) await refuseHalf(store);
    const isFounder = incarnation === firstIncarnation && store.identity.peers.has(nodeId);
    const founders = isFounder ? [...peers.keys()] : [];
    await createPartitions(store, profile.partitionCount, founders);
    return { store, founders };
  }

  /** Founds or joins a cluster, like `enter` in `recovery/open-data.ts`. */
  async #enter(
    clusterId: string,
    incarnation: number,
    peers: ReadonlyMap<number, string>,
  ): Promise<OpenedStore> {
    const { nodeId, profile, disk, randomId, clock, after } = this.#options;
    const { partitionCount } = profile;
    const entrance = await openEntrance({
      folder: dataFolder,
      nodeId,
      clusterId,
      incarnation,
      partitionCount,
      peers,
      disk,
      randomId,
      listen: { host: hostOf(nodeId), port: 1 },
      secret: undefined,
      log: () => undefined,
      after,
      monotonicMs: () => clock.monotonicMs,
    });
    entrance.waiting.requestCluster(0);
    const entry = await entrance.enter();
    if (entry.kind === 'founder') {
      const { founding } = entry;
      const identity = { clusterId: founding.clusterId, nodeId, peers: founding.peers };
      return await this.#found(await this.#openStore(identity));
    }
    const known = new Map(peers);
    for (const peer of entry.member.peers) known.set(peer.nodeId, peer.address);
    if (entry.incarnation === firstIncarnation) known.delete(nodeId);
    deleteFounding(dataFolder, disk);
    const create = { clusterId: entry.member.clusterId, incarnation: entry.incarnation };
    const store = await this.#openStore({ ...create, nodeId, peers: known });
    await createPartitions(store, partitionCount, []);
    return { store, founders: [] };
  }

  async #found(store: Store): Promise<OpenedStore> {
    const founders = [...store.identity.peers.keys()];
    await createPartitions(store, this.#options.profile.partitionCount, founders);
    deleteFounding(dataFolder, this.#options.disk);
    return { store, founders };
  }

  async #rejoin(damage: FencepostError): Promise<OpenedStore> {
    const { identity } = this.#setAside();
    if (identity === undefined) throw damage;
    const { clusterId, incarnation, peers } = identity;
    this.#options.onDamage(damage);
    return await this.#enter(clusterId, incarnation + 1, peers);
  }

  /** Sets the damaged data aside. A disk error ends the process, as in production. */
  #setAside(): SetAside {
    try {
      return Store.setAside(dataFolder, this.#options.disk);
    } catch (failure) {
      throw diskError(failure, 'putting damaged data aside');
    }
  }

  #openStore(create: StoreOptions['create'] | undefined): Promise<Store> {
    const { disk, openState, after, clock, profile, onFailure } = this.#options;
    return Store.open({
      folder: dataFolder,
      disk,
      openState,
      timers: { nowMs: () => clock.monotonicMs, after },
      mode: profile.disk.onLoop ? 'on-loop' : 'asynchronous',
      segmentBytes: profile.knobs.segmentBytes,
      ballastBytes: 0,
      onFailure,
      ...(create && { create }),
    });
  }

  async #recover({ store, founders }: OpenedStore): Promise<OpenedData> {
    const { profile, clock, disk } = this.#options;
    const data = { disk, folder: dataFolder };
    const { incarnation } = store.identity;
    try {
      checkRollbackMark(data, incarnation);
      const options = {
        partitionCount: profile.partitionCount,
        leaseGuardPercent: profile.leaseGuardPercent,
        electionTimeoutTicks: simTiming.electionTimeoutTicks,
        heartbeatTicks: simTiming.heartbeatTicks,
        monotonicMs: clock.monotonicMs,
        graceMs: 2 * simTiming.electionTimeoutTicks * profile.tickMs,
        listener: { onPublish: this.#options.onPublish },
      };
      const partitions = await recoverPartitions(
        store,
        options,
        this.#alone ? undefined : founders,
      );
      const peers = this.#alone ? undefined : store.identity.peers;
      const mark = (proof: FencepostError) => markRollback(data, incarnation, proof);
      return { store, partitions, peers, markRollback: mark };
    } catch (failure) {
      await store.close();
      throw failure;
    }
  }
}

/** Fails like `openKnown` in `recovery/open-data.ts`. An operator has to delete the folder. */
async function refuseHalf(store: Store): Promise<never> {
  await store.close();
  const what = 'the first start of this node ended before it was complete';
  throw new FencepostError('DATA_FOLDER_UNUSABLE', what);
}
