import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { crc32c } from '../base/crc32c.ts';
import { assert, FencepostError, messageOf } from '../base/errors.ts';
import { indexOf, termOf } from '../raft/types.ts';
import {
  findOpenFilesError,
  type KeyAndValue,
  type RowRange,
  type StateBackend,
  type StateIterator,
} from './platform.ts';
import type { RecoveredCheckpoint, SnapshotReader, SnapshotStage } from './types.ts';

/**
 * Reads a partition's checkpoint for a follower. Later checkpoints can be written in the meantime.
 */
export class StoredSnapshot implements SnapshotReader {
  readonly checkpoint: RecoveredCheckpoint;
  readonly #rows: RowReader;
  readonly #onEnd: () => void;
  readonly #onDamage: (error: unknown) => FencepostError;
  #closed: Promise<void> | undefined;

  constructor(
    checkpoint: RecoveredCheckpoint,
    options: {
      readonly rows: RowReader;
      readonly onEnd: () => void;
      readonly onDamage: (error: unknown) => FencepostError;
    },
  ) {
    const { index, term, timeMs, meta } = checkpoint;
    this.checkpoint = { index, term, timeMs, meta };
    this.#rows = options.rows;
    this.#onEnd = options.onEnd;
    this.#onDamage = options.onDamage;
  }

  async read(): Promise<readonly KeyAndValue[]> {
    if (this.#closed !== undefined) throw closedError();
    try {
      return await this.#rows.read();
    } catch (error) {
      // Closing the store interrupts a read in progress.
      if (this.#closed !== undefined) throw closedError();
      throw this.#onDamage(error);
    }
  }

  close(): Promise<void> {
    this.#closed ??= this.#rows.close().finally(this.#onEnd);
    return this.#closed;
  }
}

function closedError(): FencepostError {
  return new FencepostError('DISK_FAILED', 'the snapshot is closed');
}

interface StagePort {
  /** Runs `work` after earlier operations on the state. */
  run(work: () => Promise<void>): Promise<void>;
  install(checkpoint: RecoveredCheckpoint): Promise<void>;
  /** Deletes the staged rows in the background. */
  drop(): void;
}

/** A snapshot that is being received. Its rows replace the state once it is installed. */
export class StoredStage implements SnapshotStage {
  readonly #port: StagePort;
  readonly #rows: StagedRows;
  #ended = false;

  constructor(rows: StagedRows, port: StagePort) {
    this.#port = port;
    this.#rows = rows;
  }

  async add(rows: readonly KeyAndValue[]): Promise<void> {
    assert(!this.#ended, 'no rows are added after install or abort');
    this.#rows.check(rows);
    await this.#port.run(() => this.#rows.write(rows));
  }

  async install(checkpoint: RecoveredCheckpoint): Promise<void> {
    assert(!this.#ended, 'a snapshot is installed or aborted only once');
    this.#ended = true;
    await this.#port.install(checkpoint);
  }

  abort(): Promise<void> {
    if (!this.#ended) this.#port.drop();
    this.#ended = true;
    return Promise.resolve();
  }
}

/** The rows of a snapshot that is being received. They belong to a new generation. */
export class StagedRows {
  readonly of: Generation;
  readonly digest = new RowDigest();
  readonly #backend: StateBackend;
  #lastKey: Buffer | undefined;

  constructor(backend: StateBackend, of: Generation) {
    this.#backend = backend;
    this.of = of;
  }

  /** Checks that the keys are in ascending order, which also excludes duplicates. */
  check(rows: readonly KeyAndValue[]): void {
    for (const [key] of rows) {
      if (this.#lastKey !== undefined && key.compare(this.#lastKey) <= 0) {
        throw new FencepostError('DATA_DAMAGED', 'the rows of a snapshot are not sorted by key');
      }
      this.#lastKey = key;
    }
  }

  /**
   * Writes rows that `check` has accepted. Syncs every batch, because after a power loss, LevelDB
   * may contain a later synced write but not an earlier unsynced one.
   */
  async write(rows: readonly KeyAndValue[]): Promise<void> {
    const batch = this.#backend.batch();
    for (const [name, value] of rows) {
      const key = rowKey(this.of, name);
      batch.put(key, encodeRow(key, value, this.digest));
    }
    await batch.write();
  }
}

const rowsPerRead = 1000;

/** Reads and verifies the rows of one checkpoint in batches. */
export class RowReader {
  readonly #iterator: StateIterator;
  readonly #expected: RowDigest;
  readonly #prefixBytes: number;
  readonly #where: string;
  readonly #digest = new RowDigest();
  #next: Promise<readonly KeyAndValue[]> | undefined;

  constructor(options: {
    readonly iterator: StateIterator;
    readonly digest: RowDigest;
    /** Length of the prefix that the store adds to each key. */
    readonly prefixBytes: number;
    /** Describes the source of the rows in error messages. */
    readonly where: string;
  }) {
    this.#iterator = options.iterator;
    this.#expected = options.digest;
    this.#prefixBytes = options.prefixBytes;
    this.#where = options.where;
  }

  /**
   * Returns the next rows in ascending order, and an empty list at the end.
   *
   * @throws FencepostError DATA_DAMAGED if a row is damaged, or at the end if rows are missing
   */
  async read(): Promise<readonly KeyAndValue[]> {
    const rows = await (this.#next ?? this.#fetch());
    if (rows.length === 0) {
      this.#next = Promise.resolve(rows);
      if (this.#digest.equals(this.#expected)) return rows;
      throw damaged(this.#where, this.#expected.describe(), this.#digest.describe());
    }
    // Read ahead while the caller processes these rows.
    this.#next = this.#fetch();
    // Avoid an unhandled rejection if the caller stops early.
    this.#next.catch(() => undefined);
    return rows.map(([key, value]) => this.#check(key, value));
  }

  async close(): Promise<void> {
    await this.#iterator.close();
  }

  async #fetch(): Promise<readonly KeyAndValue[]> {
    try {
      return await this.#iterator.next(rowsPerRead);
    } catch (error) {
      throw unreadable(this.#where, error);
    }
  }

  #check(key: Buffer, value: Buffer): KeyAndValue {
    const crc = findRowCrc(key, value);
    const name = key.subarray(this.#prefixBytes);
    if (crc === undefined) {
      const found = `a CRC mismatch in row ${name.toString('latin1')}`;
      throw damaged(this.#where, 'intact rows', found);
    }
    this.#digest.add(crc);
    return [name, value.subarray(4)];
  }
}

/** Returns the CRC at the start of a row, or undefined if the row is damaged. */
export function findRowCrc(key: Buffer, row: Buffer): number | undefined {
  if (row.length < 4) return undefined;
  const crc = row.readUInt32LE(0);
  return crc === crc32c(row, 4, row.length, crc32c(key)) ? crc : undefined;
}

export function damaged(where: string, expected: string, found: string): FencepostError {
  return new FencepostError('DATA_DAMAGED', `${where}: expected ${expected}, found ${found}`);
}

/** Returns the error for a failed read of the database. */
export function unreadable(where: string, error: unknown): FencepostError {
  const exhausted = findOpenFilesError(error, `reading ${where}`);
  if (exhausted !== undefined) return exhausted;
  const reason = messageOf(error);
  const what = `${where}: expected readable tables, found: ${reason}`;
  return new FencepostError('DATA_DAMAGED', what, error);
}

/**
 * A digest of a set of rows: their number and two sums over their CRCs. It doesn't depend on their
 * order, and can be updated when a row is added or removed.
 */
export class RowDigest {
  #count = 0;
  #sum = 0;
  #mixed = 0;

  static read(reader: ByteReader): RowDigest {
    const digest = new RowDigest();
    digest.#count = reader.varint();
    digest.#sum = reader.u32();
    digest.#mixed = reader.u32();
    return digest;
  }

  add(crc: number): void {
    this.#count += 1;
    this.#sum = (this.#sum + crc) >>> 0;
    this.#mixed = (this.#mixed + mix(crc)) >>> 0;
  }

  remove(crc: number): void {
    this.#count -= 1;
    this.#sum = (this.#sum - crc) >>> 0;
    this.#mixed = (this.#mixed - mix(crc)) >>> 0;
  }

  copy(): RowDigest {
    const copy = new RowDigest();
    copy.#count = this.#count;
    copy.#sum = this.#sum;
    copy.#mixed = this.#mixed;
    return copy;
  }

  equals(other: RowDigest): boolean {
    const { count, sum, mixed } = this.#parts();
    const parts = other.#parts();
    return count === parts.count && sum === parts.sum && mixed === parts.mixed;
  }

  write(writer: ByteWriter): void {
    writer.varint(this.#count);
    writer.u32(this.#sum);
    writer.u32(this.#mixed);
  }

  describe(): string {
    const { count, sum, mixed } = this.#parts();
    return `${count} rows with sums ${sum.toString(16)} and ${mixed.toString(16)}`;
  }

  #parts(): { readonly count: number; readonly sum: number; readonly mixed: number } {
    return { count: this.#count, sum: this.#sum, mixed: this.#mixed };
  }
}

/** A non-linear function, so that opposite changes to two CRCs don't cancel out in both sums. */
function mix(crc: number): number {
  const square = Math.imul(crc ^ (crc >>> 15), 0x2c1b3c6d);
  return Math.imul(square ^ (square >>> 12), 0x297a2d39) >>> 0;
}

/*
 * The rows of the state:
 *
 *   "m" partition(u16)                      the checkpoint: index, term, log time, generation, row
 *                                           digest, meta
 *   "s" partition(u16) generation(u32) key  CRC-32C of key and value, then the value
 *
 * Numbers in keys are big endian, so that they sort correctly. Rows of generations other than the
 * one in the meta row belong to a snapshot that is being received, or are being deleted.
 *
 * LevelDB doesn't detect all damage: it can open with rows missing, or even empty. So each row has
 * its own CRC, and the meta row has a digest of all rows.
 */

const metaMark = 0x6d;

const rowMark = 0x73;

const metaKeyBytes = 3;

export const rowPrefixBytes = 7;

/** Identifies a set of rows in one partition. Each snapshot gets a new generation. */
export interface Generation {
  readonly partition: number;
  readonly generation: number;
}

/** A checkpoint with the generation and the digest of its rows. */
export interface StoredCheckpoint extends RecoveredCheckpoint {
  readonly generation: number;
  readonly digest: RowDigest;
}

export const metaRange: RowRange = {
  gte: Buffer.from([metaMark]),
  lt: Buffer.from([metaMark + 1]),
};

export function metaKey(partition: number): Buffer {
  return prefix(metaMark, { partition, generation: 0 }).subarray(0, metaKeyBytes);
}

export function partitionOfMeta(key: Buffer): number {
  return key.readUInt16BE(1);
}

export function rowKey(of: Generation, key: Buffer): Buffer {
  return Buffer.concat([prefix(rowMark, of), key]);
}

export function rowsOf(of: Generation): RowRange {
  return { gte: prefix(rowMark, of), lt: rowsFrom(of).gte };
}

/** Returns the range of all rows after those of `before`, or of all rows if it is undefined. */
export function rowsFrom(before: Generation | undefined): RowRange {
  const lt = Buffer.from([rowMark + 1]);
  if (before === undefined) return { gte: Buffer.from([rowMark]), lt };
  const gte = prefix(rowMark, before);
  // Increment the prefix as a big-endian number. If it overflows, no rows can follow.
  for (let at = rowPrefixBytes - 1; at > 0; at -= 1) {
    const byte = gte.readUInt8(at);
    gte.writeUInt8((byte + 1) & 0xff, at);
    if (byte < 0xff) return { gte, lt };
  }
  return { gte: lt, lt };
}

export function generationOfRow(key: Buffer): Generation {
  return { partition: key.readUInt16BE(1), generation: key.readUInt32BE(3) };
}

/** Encodes a row with its CRC, and adds it to `digest`. */
export function encodeRow(key: Buffer, value: Buffer, digest: RowDigest): Buffer {
  const row = Buffer.allocUnsafe(4 + value.length);
  row.set(value, 4);
  const crc = crc32c(row, 4, row.length, crc32c(key));
  row.writeUInt32LE(crc, 0);
  digest.add(crc);
  return row;
}

export function encodeMeta(partition: number, checkpoint: StoredCheckpoint): Buffer {
  const writer = new ByteWriter();
  writer.varint(checkpoint.index);
  writer.varint(checkpoint.term);
  writer.varint(checkpoint.timeMs);
  writer.varint(checkpoint.generation);
  checkpoint.digest.write(writer);
  writer.bytes(checkpoint.meta);
  return encodeRow(metaKey(partition), writer.take(), new RowDigest());
}

export function decodeMeta(key: Buffer, row: Buffer): StoredCheckpoint | undefined {
  if (findRowCrc(key, row) === undefined) return undefined;
  const reader = new ByteReader(row, 4);
  const index = indexOf(reader.varint());
  const term = termOf(reader.varint());
  const timeMs = reader.varint();
  const generation = reader.varint();
  const digest = RowDigest.read(reader);
  const meta = Buffer.from(row.subarray(reader.offset));
  return { index, term, timeMs, generation, digest, meta };
}

function prefix(mark: number, { partition, generation }: Generation): Buffer {
  assert(partition >= 0 && partition <= 0xffff, 'a partition number fits into two bytes');
  assert(generation >= 0 && generation <= 0xffffffff, 'a generation fits into four bytes');
  const bytes = Buffer.allocUnsafe(rowPrefixBytes);
  bytes.writeUInt8(mark, 0);
  bytes.writeUInt16BE(partition, 1);
  bytes.writeUInt32BE(generation, 3);
  return bytes;
}
