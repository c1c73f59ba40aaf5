import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { crc32c } from '../base/crc32c.ts';
import { assert, FencepostError } from '../base/errors.ts';
import { checkVersion, logVersions } from '../base/versions.ts';
import { type Index, indexOf } from '../raft/types.ts';
import { emptyLog, type LogEnd } from './log-format.ts';
import { type Disk, type StoreTimers, writeAll, writeAllSync } from './platform.ts';
import { replaceFileOn } from './replace-file.ts';
import type { CreateIdentity, Identity } from './types.ts';

/*
 * The identity file has two slots that are written alternately, so that a torn write leaves the
 * other one intact. A slot, little endian:
 *
 *    0  8 bytes  magic "FENCEID1"
 *    8  u32      CRC-32C of everything after it
 *   12  u32      length of the body
 *   16  u32      format version
 *   20           body: the generation of the slot, the node, the floor, the peers
 *
 * The floor is a position up to which the log is known to be durable, with the CRC of the last
 * record before it. It also contains the last index of each partition at that position. Later
 * records can still truncate a partition's log to a lower index, as AppendEntries does.
 */

export const slotBytes = 64 * 1024;

const headBytes = 20;

const magic = Buffer.from('FENCEID1', 'latin1');

/**
 * A slot stores `lostToken` in two parts. The multiples of this unit have been there since the
 * first release. The remainder, `writtenAtMs` and `hasLostLeases` end a slot, where older builds
 * ignore them.
 */
const lostTokenUnit = 2 ** 40;

export interface PartitionFloor {
  /** The last index of the partition's log at the floor. */
  readonly index: Index;
  /** The state is known to contain a checkpoint at this index or a later one. */
  readonly checkpoint: Index;
}

export interface IdentityRecord {
  readonly clusterId: string;
  readonly nodeId: number;
  readonly incarnation: number;
  /** See `Identity`. */
  readonly lostToken: number;
  readonly hasLostLeases?: boolean;
  readonly writtenAtMs: number;
  /** The first segment of the log. */
  readonly firstSegment: number;
  /** The log was durable up to here. Segment 0 means that there is no log yet. */
  readonly floor: LogEnd;
  readonly partitions: ReadonlyMap<number, PartitionFloor>;
  /** Last known addresses by node id; empty for a single node. */
  readonly peers: ReadonlyMap<number, string>;
  /** The address at which peers reach this node; empty for a single node. */
  readonly peerAddress: string;
}

/** A token above which new ones start, and the time at which it was chosen. */
export type Leap = Pick<IdentityRecord, 'lostToken' | 'writtenAtMs'>;

export interface ReadIdentity {
  readonly record: IdentityRecord;
  readonly generation: number;
}

/**
 * Reads the newest valid slot. Returns undefined if there is no identity file.
 *
 * @throws FencepostError DATA_DAMAGED if neither slot is valid, DATA_FORMAT
 */
export function readIdentity(disk: Disk, path: string): ReadIdentity | undefined {
  if (!disk.existsSync(path)) return undefined;
  const bytes = disk.readFileSync(path);
  const slots = [readSlot(bytes, 0, path), readSlot(bytes, slotBytes, path)];
  const readable = slots.filter((slot) => slot !== undefined);
  const newest = readable.sort((left, right) => right.generation - left.generation)[0];
  if (newest === undefined) {
    const expected = `expected a valid slot at byte 0 or ${slotBytes}`;
    throw new FencepostError('DATA_DAMAGED', `${path}: ${expected}, found none`);
  }
  return newest;
}

/** Returns the part of the record that the node uses. */
export function identityOf(record: IdentityRecord): Identity {
  const { clusterId, nodeId, incarnation, lostToken, writtenAtMs, peers, peerAddress } = record;
  const floors = [...record.partitions].map(([id, floor]) => [id, floor.index] as const);
  const node = { clusterId, nodeId, incarnation, lostToken, writtenAtMs, peers, peerAddress };
  return { ...node, ...(record.hasLostLeases && { hasLostLeases: true }), floors: new Map(floors) };
}

/** Encodes one slot. */
export function encodeIdentity(record: IdentityRecord, generation: number): Buffer {
  const writer = new ByteWriter();
  writer.bytes(magic);
  writer.u32(0);
  writer.u32(0);
  writer.u32(logVersions.current);
  writer.varint(generation);
  writer.bytes(Buffer.from(record.clusterId, 'hex'));
  writer.varint(record.nodeId);
  writer.varint(record.incarnation);
  writer.varint(Math.floor(record.lostToken / lostTokenUnit));
  writer.varint(record.firstSegment);
  writer.varint(record.floor.segment);
  writer.varint(record.floor.offset);
  writer.u32(record.floor.crc);
  writer.varint(record.partitions.size);
  for (const [partition, floor] of record.partitions) {
    writer.varint(partition);
    writer.varint(floor.index);
    writer.varint(floor.checkpoint);
  }
  writeText(writer, record.peerAddress);
  writer.varint(record.peers.size);
  for (const [nodeId, address] of record.peers) {
    writer.varint(nodeId);
    writeText(writer, address);
  }
  const remainder = record.lostToken % lostTokenUnit;
  const ends = [remainder, record.writtenAtMs, Number(record.hasLostLeases === true)];
  for (const end of ends.slice(0, ends.findLastIndex((each) => each > 0) + 1)) writer.varint(end);
  const bytes = writer.take();
  assert(
    bytes.length <= slotBytes,
    'the floors of all partitions fit into a slot of the identity file',
  );
  bytes.writeUInt32LE(bytes.length - headBytes, 12);
  bytes.writeUInt32LE(crc32c(bytes, 12), 8);
  return bytes;
}

function readSlot(file: Buffer, start: number, path: string): ReadIdentity | undefined {
  const slot = file.subarray(start, start + slotBytes);
  if (slot.length < headBytes || !slot.subarray(0, 8).equals(magic)) return undefined;
  const end = headBytes + slot.readUInt32LE(12);
  if (end > slot.length || slot.readUInt32LE(8) !== crc32c(slot, 12, end)) return undefined;
  checkVersion(path, slot.readUInt32LE(16), logVersions);
  const reader = new ByteReader(slot.subarray(headBytes, end));
  const generation = reader.varint();
  const clusterId = reader.bytes(16).toString('hex');
  const nodeId = reader.varint();
  const incarnation = reader.varint();
  const unitCount = reader.varint();
  const firstSegment = reader.varint();
  const segment = reader.varint();
  const offset = reader.varint();
  const floor = { segment, offset, crc: reader.u32() };
  const partitions = new Map<number, PartitionFloor>();
  const count = reader.varint();
  for (let at = 0; at < count; at += 1) {
    const partition = reader.varint();
    const index = indexOf(reader.varint());
    partitions.set(partition, { index, checkpoint: indexOf(reader.varint()) });
  }
  const addresses = readPeers(reader);
  const lostToken = unitCount * lostTokenUnit + (reader.done ? 0 : reader.varint());
  const writtenAtMs = reader.done ? 0 : reader.varint();
  const loss = !reader.done && reader.varint() === 1 && { hasLostLeases: true };
  const node = { clusterId, nodeId, incarnation, lostToken, writtenAtMs, ...loss };
  const record = { ...node, firstSegment, floor, partitions, ...addresses };
  return { record, generation };
}

function readPeers(reader: ByteReader): Pick<IdentityRecord, 'peers' | 'peerAddress'> {
  const peerAddress = readText(reader);
  const peers = new Map<number, string>();
  const count = reader.varint();
  for (let at = 0; at < count; at += 1) peers.set(reader.varint(), readText(reader));
  return { peerAddress, peers };
}

function writeText(writer: ByteWriter, text: string): void {
  const bytes = Buffer.from(text);
  writer.varint(bytes.length);
  writer.bytes(bytes);
}

function readText(reader: ByteReader): string {
  return reader.bytes(reader.varint()).toString();
}

/** Returns the identity of a node that has no log yet. */
export function newIdentity(create: CreateIdentity): IdentityRecord {
  return {
    incarnation: 1,
    peers: new Map(),
    peerAddress: '',
    lostToken: 0,
    writtenAtMs: 0,
    ...create,
    firstSegment: 1,
    floor: emptyLog,
    partitions: new Map(),
  };
}

/** Atomically creates or replaces the identity file, with `record` in both slots. */
export function createIdentity(disk: Disk, file: string, record: IdentityRecord): ReadIdentity {
  const bytes = Buffer.alloc(2 * slotBytes);
  encodeIdentity(record, 1).copy(bytes, 0);
  encodeIdentity(record, 2).copy(bytes, slotBytes);
  replaceFileOn(disk, { file }, bytes);
  return { record, generation: 2 };
}

/** Writes the identity file of an open store, one save at a time. */
export class IdentityFile {
  readonly #disk: Disk;
  readonly #file: number;
  #generation: number;
  #saved: Promise<void> = Promise.resolve();

  constructor(disk: Disk, file: string, generation: number) {
    this.#disk = disk;
    this.#file = disk.openSync(file, 'r+');
    this.#generation = generation;
  }

  /** Blocks the event loop. Use this only at startup, while no other save is in progress. */
  saveSync(record: IdentityRecord): void {
    const slot = this.#nextSlot(record);
    writeAllSync(this.#disk, this.#file, slot.bytes, slot.position);
    this.#disk.fdatasyncSync(this.#file);
  }

  /**
   * Saves the record after earlier saves have finished. `record` is called just before the write,
   * so it is up to date.
   */
  save(record: () => IdentityRecord): Promise<void> {
    const saved = this.#saved.then(() => this.#saveNow(record()));
    // The caller handles a failure. Later saves must not fail because of it.
    this.#saved = saved.catch(() => undefined);
    return saved;
  }

  async close(): Promise<void> {
    await this.#saved;
    this.#disk.closeSync(this.#file);
  }

  #saveNow(record: IdentityRecord): Promise<void> {
    const slot = this.#nextSlot(record);
    return new Promise((resolve, reject) => {
      writeAll(this.#disk, { file: this.#file, ...slot }, (error) => {
        if (error !== null) return reject(error);
        this.#disk.fdatasync(this.#file, (failed) => (failed ? reject(failed) : resolve()));
      });
    });
  }

  #nextSlot(record: IdentityRecord): { readonly bytes: Buffer; readonly position: number } {
    this.#generation += 1;
    const position = this.#generation % 2 === 1 ? 0 : slotBytes;
    return { bytes: encodeIdentity(record, this.#generation), position };
  }
}

const tickMs = 100;

const saveEveryMs = 1000;

/**
 * Saves the floor about once per second while records are written, and again soon after the last
 * one. Records before the floor are known to be durable, so an invalid one is damage and not a torn
 * write.
 */
export class FloorClock {
  readonly #save: () => Promise<void>;
  readonly #timers: StoreTimers;
  #cancel: (() => void) | undefined;
  #touched = false;
  #savedAtMs = 0;
  #stopped = false;

  constructor(timers: StoreTimers, save: () => Promise<void>) {
    this.#timers = timers;
    this.#save = save;
  }

  /** Call this when a record has become durable. */
  touch(): void {
    this.#touched = true;
    if (this.#cancel === undefined) this.#arm();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel?.();
  }

  #arm(): void {
    if (this.#stopped) return;
    this.#cancel = this.#timers.after(tickMs, () => this.#tick());
  }

  #tick(): void {
    const nowMs = this.#timers.nowMs();
    const busy = this.#touched;
    this.#touched = false;
    if (busy && nowMs - this.#savedAtMs < saveEveryMs) return this.#arm();
    this.#savedAtMs = nowMs;
    // `save` reports its own failures.
    void this.#save().then(() => {
      this.#cancel = undefined;
      if (this.#touched) this.#arm();
    });
  }
}
