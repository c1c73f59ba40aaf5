import { createHash } from 'node:crypto';
import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import type { RecoveredCheckpoint } from '../store/types.ts';
import {
  type BackupHeader,
  backupHashBytes,
  backupMagic,
  decodeHeader,
  encodeStart,
  entryPieceBytes,
  type LogTail,
  recordOf,
} from './backup-format.ts';

/*
 * Combines the backups of the nodes that have survived the loss of a majority. Each partition comes
 * from the node that would win an election among them (thesis 3.6.1). That node's log contains
 * every committed entry that any survivor has. The headers decide that, so the rest is streamed.
 */

export interface Survivor {
  readonly address: string;
  readonly header: BackupHeader;
  readonly replicas: readonly SavedReplica[];
  /** The records after the header, with undefined after each partition. Verifies the hash last. */
  readonly records: AsyncGenerator<Buffer | undefined, undefined>;
}

interface SavedReplica extends LogTail {
  readonly checkpoint: RecoveredCheckpoint;
  readonly lastIndex: number;
}

export interface Combination {
  readonly pieces: AsyncIterable<Buffer>;
  /** Whether a node had a leader after all, so that nothing is missing. */
  readonly isComplete: boolean;
  readonly createdAtMs: number;
  /** The address of the chosen node, by partition. */
  readonly sources: readonly string[];
}

/** Reads only the header of a backup. @throws FencepostError `DATA_…` */
export async function readSurvivor(
  address: string,
  pieces: AsyncIterator<Buffer>,
): Promise<Survivor> {
  const incomplete = (why: string): never => {
    throw new FencepostError('DATA_DAMAGED', `the backup of ${address} is incomplete: ${why}`);
  };
  const hash = createHash('sha256');
  let rest: Buffer = Buffer.alloc(0);
  const take = async (length: number): Promise<Buffer> => {
    while (rest.length < length) {
      const { done, value } = await pieces.next();
      if (done) incomplete('it ends too early');
      rest = rest.length === 0 ? value : Buffer.concat([rest, value]);
    }
    const bytes = rest.subarray(0, length);
    rest = rest.subarray(length);
    hash.update(bytes);
    return bytes;
  };
  const nextRecord = async (): Promise<Buffer> => take((await take(4)).readUInt32LE());
  await take(backupMagic.length);
  const header = decodeHeader(await nextRecord());
  const replicas = header.checkpoints.map((checkpoint, id) => {
    const tail = header.tails[id] ?? { entryCount: 0, lastTerm: checkpoint.term };
    return { ...tail, checkpoint, lastIndex: checkpoint.index + tail.entryCount };
  });
  async function* records(): Survivor['records'] {
    for (const { entryCount } of replicas) {
      for (let count = 0, isLast = false; !isLast; count += 1) {
        const record = await nextRecord();
        isLast = count >= entryCount && new ByteReader(record).varint() === 0;
        yield record;
      }
      yield undefined;
    }
    const digest = hash.copy().digest();
    if (!digest.equals(await take(backupHashBytes))) incomplete("its SHA-256 doesn't match");
  }
  return { address, header, replicas, records: records() };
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
  const isComplete = current !== undefined;
  const chosen = first.replicas.map((_, id) =>
    mostRecentOf(isComplete ? [current] : survivors, id),
  );
  const createdAtMs = Math.min(...chosen.map(({ survivor }) => survivor.header.createdAtMs));
  const checkpoints = chosen.map(({ checkpoint }) => checkpoint);
  const start = encodeStart({
    clusterId,
    createdAtMs,
    checkpoints,
    tails: isComplete ? [] : chosen,
  });
  const nodes = chosen.map(({ survivor }) => survivor);
  const sources = nodes.map(({ address }) => address);
  return { pieces: piecesOf(start, nodes), isComplete, createdAtMs, sources };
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

/** @param sources the chosen node, by partition */
async function* piecesOf(start: Buffer, sources: readonly Survivor[]): AsyncGenerator<Buffer> {
  const hash = createHash('sha256');
  const writer = new ByteWriter();
  const flush = (): Buffer => {
    const piece = writer.take();
    hash.update(piece);
    return piece;
  };
  writer.bytes(start);
  for (const source of sources) {
    // The nodes take turns, because a node ends a backup that its client has stopped reading.
    for (const reading = new Set(sources); reading.size > 0;) {
      for (const node of reading) {
        const { value: record } = await node.records.next();
        if (record === undefined) reading.delete(node);
        else if (node === source) writer.bytes(recordOf(record));
      }
      if (writer.length >= entryPieceBytes) yield flush();
    }
  }
  // The file gets its hash only after those of its sources have been verified.
  for (const { records } of sources) await records.next();
  yield Buffer.concat([flush(), hash.digest()]);
}
