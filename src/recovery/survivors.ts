import { createHash } from 'node:crypto';
import { ByteReader } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import type { RecoveredCheckpoint } from '../store/types.ts';
import {
  type BackupHeader,
  backupHashBytes,
  backupMagic,
  decodeHeader,
  encodeStart,
  type LogTail,
} from './backup-format.ts';

/*
 * Combines the backups of the nodes that have survived the loss of a majority. Each partition comes
 * from the node that would win an election among them (thesis 3.6.1). That node's log contains
 * every committed entry that any survivor has.
 */

export interface Survivor {
  readonly address: string;
  readonly header: BackupHeader;
  readonly file: Buffer;
  readonly replicas: readonly SavedReplica[];
}

interface SavedReplica extends LogTail {
  readonly checkpoint: RecoveredCheckpoint;
  readonly lastIndex: number;
  /** The partition's records. */
  readonly bytes: Buffer;
}

export interface Combination {
  readonly pieces: readonly Buffer[];
  /** Whether a node had a leader after all, so that nothing is missing. */
  readonly isComplete: boolean;
  readonly createdAtMs: number;
  /** The address of the chosen node, by partition. */
  readonly sources: readonly string[];
}

/** @throws FencepostError `DATA_…` */
export function readSurvivor(address: string, file: Buffer): Survivor {
  if (!hashOf([file.subarray(0, -backupHashBytes)]).equals(file.subarray(-backupHashBytes))) {
    throw new FencepostError('DATA_DAMAGED', 'its backup is incomplete');
  }
  const reader = new ByteReader(file);
  reader.bytes(backupMagic.length);
  const nextRecord = (): Buffer => reader.bytes(reader.u32());
  const header = decodeHeader(nextRecord());
  const replicas = header.checkpoints.map((checkpoint, id) => {
    const tail = header.tails[id] ?? { entryCount: 0, lastTerm: checkpoint.term };
    const start = reader.offset;
    for (let count = 0; count < tail.entryCount; count += 1) nextRecord();
    for (let rowCount = 1; rowCount > 0; ) rowCount = new ByteReader(nextRecord()).varint();
    const lastIndex = checkpoint.index + tail.entryCount;
    return { ...tail, checkpoint, lastIndex, bytes: file.subarray(start, reader.offset) };
  });
  return { address, header, file, replicas };
}

/** @throws FencepostError `BAD_OPTION` if the nodes belong to different clusters */
export function combine(survivors: readonly Survivor[]): Combination {
  const [first] = survivors;
  assert(first !== undefined, 'a node has survived');
  const { clusterId } = first.header;
  if (survivors.some(({ header }) => header.clusterId !== clusterId)) {
    const ids = survivors.map(({ address, header }) => `${address} has ${header.clusterId}`);
    const problem = `the nodes belong to different clusters (${ids.join(', ')})`;
    throw new FencepostError('BAD_OPTION', `${problem}; name those of one cluster with --node`);
  }
  const current = survivors.find(({ header }) => header.tails.length === 0);
  if (current !== undefined) {
    const { address, header, file, replicas } = current;
    const sources = replicas.map(() => address);
    return { pieces: [file], isComplete: true, createdAtMs: header.createdAtMs, sources };
  }
  const chosen = first.replicas.map((_, id) => mostRecentOf(survivors, id));
  const createdAtMs = Math.min(...chosen.map(({ survivor }) => survivor.header.createdAtMs));
  const checkpoints = chosen.map(({ checkpoint }) => checkpoint);
  const start = encodeStart({ clusterId, createdAtMs, checkpoints, tails: chosen });
  const pieces = [start, ...chosen.map(({ bytes }) => bytes)];
  const sources = chosen.map(({ survivor }) => survivor.address);
  return { pieces: [...pieces, hashOf(pieces)], isComplete: false, createdAtMs, sources };
}

/** Returns whether an earlier backup of the same cluster has entries that all survivors lack. */
export function isAhead({ header, replicas }: Survivor, survivors: readonly Survivor[]): boolean {
  if (header.clusterId !== survivors[0]?.header.clusterId) return false;
  return replicas.some((replica, id) => compare(replica, mostRecentOf(survivors, id)) > 0);
}

function compare(one: SavedReplica, other: SavedReplica): number {
  return one.lastTerm - other.lastTerm || one.lastIndex - other.lastIndex;
}

function mostRecentOf(
  survivors: readonly Survivor[],
  partition: number,
): SavedReplica & { readonly survivor: Survivor } {
  const replicas = survivors.map((survivor) => {
    const replica = survivor.replicas[partition];
    assert(replica !== undefined, 'the nodes of a cluster have the same partitions');
    return { ...replica, survivor };
  });
  return replicas.reduce((best, next) => {
    const order =
      compare(next, best) ||
      // Partition 0 rarely changes, so even a node that left long ago may have all its entries.
      next.survivor.header.createdAtMs - best.survivor.header.createdAtMs;
    return order > 0 ? next : best;
  });
}

function hashOf(pieces: readonly Buffer[]): Buffer {
  return pieces.reduce((hash, piece) => hash.update(piece), createHash('sha256')).digest();
}
