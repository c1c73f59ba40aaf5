import { existsSync } from 'node:fs';
import { FencepostError } from '../base/errors.ts';
import { publicClusterId } from '../cluster/cluster-identity.ts';
import { noMembers } from '../raft/configuration.ts';
import { indexOf, termOf } from '../raft/types.ts';
import { openStateCopy } from '../store/state-copy.ts';
import { Store } from '../store/store.ts';
import type { RecoveredPartition } from '../store/types.ts';
import { encodeBackup } from './backup-format.ts';
import { encodeCheckpointMeta } from './checkpointer.ts';
import { markedAtMs } from './folder-mark.ts';
import { writtenAtMs } from './fork.ts';
import { markFileOf } from './incarnation-marks.ts';

/* Reads the data folder of a stopped node, without changing it. */

interface StoppedNode {
  readonly clusterId: string;
  /** The Unix time at which the log was last written. */
  readonly savedAtMs: number;
  readonly recovered: readonly RecoveredPartition[];
  readonly close: () => Promise<void>;
}

/** @throws FencepostError `BAD_OPTION`, `DATA_…` */
export async function openStopped(folder: string): Promise<StoppedNode> {
  const identity = Store.findIdentity(folder);
  if (identity === undefined) {
    throw new FencepostError('BAD_OPTION', `${folder} isn't a data folder that this user can read`);
  }
  const mark = markFileOf(folder, 'diverged', identity.incarnation);
  if (existsSync(mark)) {
    const advice = `use another node or a backup; if there is none, delete ${mark} to accept that`;
    const what = `${folder} has different data than the majority had`;
    throw new FencepostError('DATA_FOLDER_UNUSABLE', `${what}: ${advice}`);
  }
  const options = { folder, readOnly: true, openState: openStateCopy };
  const store = await Store.open({ ...options, onFailure: () => undefined });
  try {
    const recovered = Array.from({ length: store.recovered.size }, (_, id) =>
      store.recovered.get(id),
    );
    if (recovered.length < 2 || !recovered.every((partition) => partition !== undefined)) {
      throw new FencepostError('DATA_FOLDER_UNUSABLE', `${folder} hasn't received all data yet`);
    }
    // If a crash has followed the first write after a long pause, only the mark is up to date.
    const savedAtMs = Math.max(writtenAtMs(folder, store.identity), markedAtMs(folder));
    const clusterId = publicClusterId(store.identity.clusterId);
    return { clusterId, savedAtMs, recovered, close: () => store.close() };
  } catch (failure) {
    await store.close();
    throw failure;
  }
}

/** Generates a backup file with everything that the folder contains. */
export async function* backUpStopped(folder: string): AsyncGenerator<Buffer> {
  const { clusterId, savedAtMs, recovered, close } = await openStopped(folder);
  try {
    const meta = encodeCheckpointMeta({ configuration: noMembers, keyspace: undefined });
    const empty = { index: indexOf(0), term: termOf(0), timeMs: 0, meta };
    const checkpoints = recovered.map(({ checkpoint = empty }) => checkpoint);
    const tails = recovered.map(({ checkpoint = empty, entries }) => ({
      entryCount: entries.length,
      lastTerm: (entries.at(-1) ?? checkpoint).term,
    }));
    yield* encodeBackup(
      { clusterId, createdAtMs: Math.floor(savedAtMs), checkpoints, tails },
      recovered,
    );
  } finally {
    await close();
  }
}

export interface StoredCluster {
  /** The public ID. */
  readonly cluster: string;
  /** Each is `CLUSTER@HOST:PORT`, as in `restore --replaces`. */
  readonly nodes: readonly string[];
}

/** Reads only the folder's identity file. */
export function findStoredCluster(folder: string): StoredCluster | undefined {
  const identity = Store.findIdentity(folder);
  if (identity === undefined) return undefined;
  const cluster = publicClusterId(identity.clusterId);
  const addresses = [identity.peerAddress, ...identity.peers.values()].filter(Boolean);
  return { cluster, nodes: addresses.map((address) => `${cluster}@${address}`) };
}
