import { createHash } from 'node:crypto';
import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { backupVersions, checkVersion } from '../base/versions.ts';
import type { Entry } from '../raft/types.ts';
import type { RecoveredCheckpoint, RecoveredPartition } from '../store/types.ts';
import { readCheckpoint, writeCheckpoint, writeRows } from './snapshot-transfer.ts';

/*
 * A backup file starts with `backupMagic` and ends with the SHA-256 of everything before it. In
 * between are records, each preceded by its length (u32, little endian): first the header, then the
 * rows of each partition's checkpoint. An empty list of rows ends a partition.
 *
 * Version 2 comes from nodes without a leader, which can't know which of their entries are
 * committed. Before a partition's rows, it has a record for each entry after the checkpoint.
 */

export const backupMagic = Buffer.from('FENCEBK1', 'latin1');

export const backupHashBytes = 32;

export interface BackupHeader {
  /** The id that clients see. */
  readonly clusterId: string;
  /** Unix time. In version 2, that of the last write to the log. */
  readonly createdAtMs: number;
  /** By partition, starting with partition 0. */
  readonly checkpoints: readonly RecoveredCheckpoint[];
  /** By partition; empty in version 1. */
  readonly tails: readonly LogTail[];
}

/** The entries after a checkpoint. */
export interface LogTail {
  readonly entryCount: number;
  readonly lastTerm: number;
}

export type SavedEntry = Pick<Entry, 'kind' | 'timeMs' | 'payload'>;

type PartitionContent = Pick<RecoveredPartition, 'entries' | 'state'>;

/** Generates the content of a file, in pieces of a limited size. */
export async function* encodeBackup(
  header: BackupHeader,
  partitions: readonly PartitionContent[],
): AsyncGenerator<Buffer, void, void> {
  const hash = createHash('sha256');
  const hashed = (piece: Buffer): Buffer => {
    hash.update(piece);
    return piece;
  };
  yield hashed(encodeStart(header));
  const writer = new ByteWriter(64 * 1024);
  for (const partition of partitions) {
    for (const piece of piecesOfEntries(partition.entries)) yield hashed(piece);
    for await (const rows of partition.state()) {
      if (rows.length === 0) continue;
      writeRows(writer, rows);
      yield hashed(recordOf(writer.take()));
    }
    writeRows(writer, []);
    yield hashed(recordOf(writer.take()));
  }
  yield hash.digest();
}

export const entryPieceBytes = 256 * 1024;

function* piecesOfEntries(entries: readonly SavedEntry[]): Generator<Buffer> {
  const records: Buffer[] = [];
  let bytes = 0;
  for (const entry of entries) {
    const record = recordOf(encodeEntry(entry));
    records.push(record);
    bytes += record.length;
    if (bytes < entryPieceBytes && entry !== entries.at(-1)) continue;
    yield Buffer.concat(records.splice(0));
    bytes = 0;
  }
}

export function recordOf(body: Buffer): Buffer {
  const length = Buffer.alloc(4);
  length.writeUInt32LE(body.length);
  return Buffer.concat([length, body]);
}

/** Returns the start of a file, in the oldest version that suffices. */
export function encodeStart({ clusterId, createdAtMs, checkpoints, tails }: BackupHeader): Buffer {
  const writer = new ByteWriter();
  writer.u8(tails.length === 0 ? 1 : 2);
  writer.string(clusterId);
  writer.varint(createdAtMs);
  writer.varint(checkpoints.length);
  for (const checkpoint of checkpoints) writeCheckpoint(writer, checkpoint);
  for (const { entryCount, lastTerm } of tails) {
    writer.varint(entryCount);
    writer.varint(lastTerm);
  }
  return Buffer.concat([backupMagic, recordOf(writer.take())]);
}

/** @throws FencepostError `DATA_FORMAT` */
export function decodeHeader(record: Buffer): BackupHeader {
  const reader = new ByteReader(record);
  const version = reader.u8();
  checkVersion('the backup', version, backupVersions);
  const clusterId = reader.string();
  const createdAtMs = reader.varint();
  const count = reader.varint(record.length);
  const checkpoints = Array.from({ length: count }, () => readCheckpoint(reader));
  const tails = Array.from({ length: version === 1 ? 0 : count }, () => ({
    entryCount: reader.varint(),
    lastTerm: reader.varint(),
  }));
  return { clusterId, createdAtMs, checkpoints, tails };
}

/** Returns the cluster ID in the first bytes of a backup file, unless it is damaged. */
export function findClusterId(start: Buffer): string | undefined {
  // The header's length, its version and the length of the ID come first.
  const offset = backupMagic.length + 4 + 1 + 1;
  return /^[0-9a-f]{32}/.exec(start.toString('latin1', offset, offset + 32))?.[0];
}

/** Keeps only the time of an entry without effects, because a restore chooses new members. */
export function encodeEntry({ kind, timeMs, payload }: SavedEntry): Buffer {
  const writer = new ByteWriter(16 + payload.length);
  writer.varint(timeMs);
  if (kind === 'effects') writer.bytes(payload);
  return writer.take();
}

export function decodeEntry(record: Buffer): SavedEntry {
  const reader = new ByteReader(record);
  const timeMs = reader.varint();
  return {
    kind: reader.done ? 'noop' : 'effects',
    timeMs,
    payload: record.subarray(reader.offset),
  };
}
