import { ByteSlots, IntegerList, offsetOf } from '../base/byte-slots.ts';
import { type ByteString, writeByteString } from '../base/byte-string.ts';
import { assertFatal } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { type LeaseGroup, type PendingDigest, StateHash } from './digest.ts';
import { packedGrantOf } from './grant.ts';
import { type Lease, leaseOf, NEVER, tokenOf, valueBytesOf, valueTypes } from './lease.ts';

/**
 * Stores the leases of a database. Each has a row number, which is reused after it is deleted.
 *
 * A lease starts as the object that its command created. Most locks are released or expire within
 * seconds, so they are never copied. A lease that stays unused is *packed* outside V8's object
 * heap: numbers in typed arrays, strings as bytes in slots. As objects, a million leases would take
 * three times the memory, and the garbage collector's pauses would exceed a few milliseconds.
 *
 * A renewal of a lease that has outlived a sweep is packed at once. Its object would live just long
 * enough to reach V8's old generation, so that steady renewals would cause a major collection every
 * few seconds. Packing costs CPU time, so a key that changes often becomes an object again.
 *
 * Leases with long strings are never packed, so that replies and scripts that refer to a value
 * thousands of times can share one copy. Leases with `elements` count as long.
 *
 * Rows are grouped into chunks, so adding rows never copies existing ones, and empty chunks can be
 * freed.
 */
export class LeaseRows {
  /** With so many short leases as objects, further ones are packed at once. */
  objectCountMax: number = limits.leaseObjectCountMin;
  readonly #db: number;
  readonly #chunks: (Chunk | undefined)[] = [];
  readonly #freeNumbers: number[] = [];
  /** The chunk for new leases. Using one at a time lets the others become empty. */
  #filling: Chunk | undefined;
  /** The other chunks with free rows. */
  readonly #open = new Set<Chunk>();
  readonly #texts = new ByteSlots();
  /** Covers the long and the packed leases. Most others are gone before a checkpoint needs it. */
  readonly #hash = new StateHash();
  #objectCount = 0;
  /** The number of calls of `packUnused`. */
  #sweepCount = 0;
  #leaseBytes = 0;
  #longLeaseBytes = 0;

  /** @param db the database number */
  constructor(db: number) {
    this.#db = db;
  }

  /** Memory allocated for all rows and packed strings. */
  get byteCount(): number {
    const chunkCount = this.#chunks.length - this.#freeNumbers.length;
    return chunkCount * rowsPerChunk * bytesPerRow + this.#texts.byteCount;
  }

  /** The number of short leases that are objects. */
  get objectCount(): number {
    return this.#objectCount;
  }

  /** Estimated memory use of the leases; see `bytesOfLease`. */
  get leaseBytes(): number {
    return this.#leaseBytes;
  }

  /** The part of `leaseBytes` that belongs to leases with long strings, which are on V8's heap. */
  get longLeaseBytes(): number {
    return this.#longLeaseBytes;
  }

  /**
   * Adds a lease and returns its row.
   *
   * @param isOld whether it is packed at once
   */
  add(lease: Lease, isOld = false): number {
    const row = this.#takeRow();
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    chunk.expiryPositions[at] = UNSCHEDULED;
    chunk.listPositions[at] = -1;
    chunk.packedUpdatesLeft[at] = 0;
    this.#fill(chunk, at, lease, isOld);
    return row;
  }

  /** Replaces `previous`, the lease in `row`, with another lease for the same key. */
  update(row: number, previous: Lease, lease: Lease): void {
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    const left = chunk.packedUpdatesLeft[at] ?? 0;
    if (left > 0) chunk.packedUpdatesLeft[at] = left - 1;
    this.#clear(chunk, at, previous);
    this.#fill(chunk, at, lease, left > 0);
  }

  /** @param lease the lease in the row */
  free(row: number, lease: Lease): void {
    const chunk = this.#chunkOf(row);
    this.#clear(chunk, row & rowMask, lease);
    chunk.listPositions[row & rowMask] = chunk.freeAt;
    chunk.freeAt = row & rowMask;
    chunk.usedCount -= 1;
    if (chunk === this.#filling) return;
    if (chunk.usedCount === rowsPerChunk - 1) this.#open.add(chunk);
    else if (chunk.usedCount === 0) this.#dropChunk(chunk);
  }

  /**
   * Returns the lease in a row, for a command. It stays an object for a while.
   *
   * @param knownKey its key, if the caller has it, to avoid decoding it
   */
  leaseAt(row: number, knownKey?: ByteString): Lease {
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    const object = chunk.objects[at];
    if (object !== undefined) {
      if (chunk.states[at] === IDLE) chunk.states[at] = USED;
      return object;
    }
    const lease = this.#unpack(chunk, at, knownKey);
    if (this.#objectCount < this.objectCountMax) this.#keep(chunk, at, lease);
    return lease;
  }

  /** Like `leaseAt`, for a pass over many rows. */
  peekAt(row: number): Lease {
    const chunk = this.#chunkOf(row);
    return chunk.objects[row & rowMask] ?? this.#unpack(chunk, row & rowMask, undefined);
  }

  /**
   * Packs the leases that haven't been used since their last visit. A chunk is visited in every
   * `limits.packingTicks`th call.
   */
  packUnused(): void {
    this.#sweepCount += 1;
    const step = limits.packingTicks;
    for (let number = this.#sweepCount % step; number < this.#chunks.length; number += step) {
      const chunk = this.#chunks[number];
      if (chunk === undefined) continue;
      chunk.packedUpdatesLeft.fill(limits.packedUpdateCountMax);
      for (let at = 0; this.#objectCount > 0 && at < rowsPerChunk; at += 1) {
        if (chunk.states[at] === IDLE) this.#drop(chunk, at);
        else if (chunk.states[at] === USED) chunk.states[at] = IDLE;
      }
    }
  }

  addTo(digest: PendingDigest): void {
    digest.addHash(this.#hash);
    if (this.#objectCount === 0) return;
    for (const chunk of this.#chunks) {
      if (chunk === undefined) continue;
      chunk.unhashed ??= unhashedLeasesOf(chunk);
      digest.addGroup(chunk.unhashed);
    }
  }

  /** Returns the row's marks for `Changes`. They are 0 in free rows. */
  marksOf(row: number): number {
    return this.#chunkOf(row).marks[row & rowMask] ?? 0;
  }

  setMarks(row: number, marks: number): void {
    this.#chunkOf(row).marks[row & rowMask] = marks;
  }

  /** Returns the first row from `start` on that has one of these marks, or `NO_ROW`. */
  findMarked(start: number, mask: number): number {
    for (let number = start >>> rowBits; number < this.#chunks.length; number += 1) {
      const marks = this.#chunks[number]?.marks;
      if (marks === undefined) continue;
      const first = number * rowsPerChunk;
      for (let at = Math.max(0, start - first); at < rowsPerChunk; at += 1) {
        if (((marks[at] ?? 0) & mask) !== 0) return first + at;
      }
    }
    return NO_ROW;
  }

  hasKey(row: number, key: ByteString): boolean {
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    const object = chunk.objects[at];
    if (object !== undefined) return object.key === key;
    if (chunk.keyBytes[at] !== key.length) return false;
    const address = chunk.addresses[at] ?? 0;
    const bytes = this.#texts.bytesAt(address);
    const start = offsetOf(address);
    for (let offset = 0; offset < key.length; offset += 1) {
      if (bytes[start + offset] !== key.charCodeAt(offset)) return false;
    }
    return true;
  }

  serverExpiresAtMs(row: number): number {
    return this.#chunkOf(row).ends[row & rowMask] ?? NEVER;
  }

  /** Returns the log time, in seconds, of the last use; 0 if unknown. */
  usedAtSeconds(row: number): number {
    return this.#chunkOf(row).uses[row & rowMask] ?? 0;
  }

  markUsed(row: number, seconds: number): void {
    this.#chunkOf(row).uses[row & rowMask] = seconds;
  }

  /** Returns the index of the entry that last changed the lease; 0 if unknown. */
  writtenIndex(row: number): number {
    return this.#chunkOf(row).writes[row & rowMask] ?? 0;
  }

  /** A write counts as a use too. */
  markWritten(row: number, seconds: number, index: number): void {
    const chunk = this.#chunkOf(row);
    chunk.uses[row & rowMask] = seconds;
    chunk.writes[row & rowMask] = index;
  }

  /** Returns the row's position in `ExpiryQueue`. */
  expiryPosition(row: number): number {
    return this.#chunkOf(row).expiryPositions[row & rowMask] ?? UNSCHEDULED;
  }

  setExpiryPosition(row: number, position: number): void {
    this.#chunkOf(row).expiryPositions[row & rowMask] = position;
  }

  /** Returns the next row in the same bucket of `ExpiryQueue`, or `NO_ROW`. */
  nextToExpire(row: number): number {
    return this.#chunkOf(row).nextToExpire[row & rowMask] ?? NO_ROW;
  }

  setNextToExpire(row: number, next: number): void {
    this.#chunkOf(row).nextToExpire[row & rowMask] = next;
  }

  /** Returns the row's position in the `LeaseList`; -1 if it isn't there. */
  listPosition(row: number): number {
    return this.#chunkOf(row).listPositions[row & rowMask] ?? -1;
  }

  setListPosition(row: number, position: number): void {
    this.#chunkOf(row).listPositions[row & rowMask] = position;
  }

  #fill(chunk: Chunk, at: number, lease: Lease, isOld: boolean): void {
    if (chunk.unhashed !== undefined) detachUnhashed(chunk);
    const textBytes = textBytesOf(lease);
    this.#count(textBytes, 1);
    chunk.ends[at] = lease.serverExpiresAtMs;
    chunk.addresses[at] = NO_SLOT;
    if (textBytes > longTextBytes) {
      chunk.objects[at] = lease;
      this.#hash.add(lease);
    } else if (isOld || this.#objectCount >= this.objectCountMax) this.#pack(chunk, at, lease);
    else this.#keep(chunk, at, lease);
  }

  #clear(chunk: Chunk, at: number, lease: Lease): void {
    if (chunk.unhashed !== undefined) detachUnhashed(chunk);
    const textBytes = textBytesOf(lease);
    this.#count(textBytes, -1);
    const address = chunk.addresses[at] ?? NO_SLOT;
    if (address !== NO_SLOT || textBytes > longTextBytes) this.#hash.remove(lease);
    if (address !== NO_SLOT) this.#texts.free(address);
    if (chunk.states[at] !== SETTLED) this.#objectCount -= 1;
    chunk.states[at] = SETTLED;
    chunk.objects[at] = undefined;
  }

  #keep(chunk: Chunk, at: number, lease: Lease): void {
    chunk.objects[at] = lease;
    chunk.states[at] = USED;
    this.#objectCount += 1;
  }

  /** Drops the object of a short lease. A lease that has only been read is packed already. */
  #drop(chunk: Chunk, at: number): void {
    if (chunk.unhashed !== undefined) detachUnhashed(chunk);
    const lease = chunk.objects[at];
    assertFatal(lease !== undefined, 'the row has an object');
    if (chunk.addresses[at] === NO_SLOT) this.#pack(chunk, at, lease);
    chunk.objects[at] = undefined;
    chunk.states[at] = SETTLED;
    this.#objectCount -= 1;
  }

  #pack(chunk: Chunk, at: number, lease: Lease): void {
    const { key, type, value, token, expiresAtMs, grant } = lease;
    this.#hash.add(lease);
    const address = this.#texts.allocate(key.length + value.length + grant.length);
    const bytes = this.#texts.bytesAt(address);
    const start = offsetOf(address);
    writeByteString(bytes, start, key);
    writeByteString(bytes, start + key.length, value);
    writeByteString(bytes, start + key.length + value.length, grant);
    chunk.addresses[at] = address;
    chunk.tokens[at] = token;
    chunk.expiries[at] = expiresAtMs;
    chunk.keyBytes[at] = key.length;
    chunk.valueBytes[at] = value.length;
    chunk.grantBytes[at] = grant.length;
    chunk.types[at] = valueTypes.indexOf(type);
  }

  #unpack(chunk: Chunk, at: number, knownKey: ByteString | undefined): Lease {
    const address = chunk.addresses[at] ?? 0;
    const bytes = this.#texts.bytesAt(address);
    const start = offsetOf(address);
    const valueStart = chunk.keyBytes[at] ?? 0;
    const grantStart = valueStart + (chunk.valueBytes[at] ?? 0);
    // Decoding has a high fixed cost, but a part of a string has none.
    const text = bytes.toString('latin1', start, start + grantStart + (chunk.grantBytes[at] ?? 0));
    return leaseOf({
      db: this.#db,
      key: knownKey ?? text.slice(0, valueStart),
      type: valueTypes[chunk.types[at] ?? 0] ?? 'string',
      value: text.slice(valueStart, grantStart),
      token: tokenOf(integerAt(chunk.tokens, at)),
      expiresAtMs: integerAt(chunk.expiries, at),
      serverExpiresAtMs: integerAt(chunk.ends, at),
      grant: packedGrantOf(text.slice(grantStart)),
    });
  }

  #takeRow(): number {
    let chunk = this.#filling;
    if (chunk === undefined || chunk.freeAt === rowsPerChunk) {
      const [open = this.#addChunk()] = this.#open;
      this.#open.delete(open);
      this.#filling = open;
      chunk = open;
    }
    const at = chunk.freeAt;
    chunk.freeAt = chunk.listPositions[at] ?? 0;
    chunk.usedCount += 1;
    return chunk.number * rowsPerChunk + at;
  }

  #addChunk(): Chunk {
    const number = this.#freeNumbers.pop() ?? this.#chunks.length;
    assertFatal(number < chunkCountMax, 'row numbers fit in 31 bits');
    const chunk = newChunk(number);
    this.#chunks[number] = chunk;
    return chunk;
  }

  #dropChunk(chunk: Chunk): void {
    this.#open.delete(chunk);
    this.#chunks[chunk.number] = undefined;
    this.#freeNumbers.push(chunk.number);
  }

  /** @param sign 1 for an added lease, -1 for a removed one */
  #count(textBytes: number, sign: 1 | -1): void {
    const bytes = sign * bytesOfLease(textBytes);
    this.#leaseBytes += bytes;
    if (textBytes > longTextBytes) this.#longLeaseBytes += bytes;
  }

  #chunkOf(row: number): Chunk {
    const chunk = this.#chunks[row >>> rowBits];
    assertFatal(chunk !== undefined, 'the row is in use');
    return chunk;
  }
}

/** Means that there is no row. */
export const NO_ROW = -1;

/** The `expiryPosition` of a row that isn't in `ExpiryQueue`. */
export const UNSCHEDULED = -1;

/** The address of a lease that isn't packed. */
const NO_SLOT = -1;

/** The state of a row with nothing to pack: it is free, long, or has no object. */
const SETTLED = 0;
/** The states of an object that has been used since the last sweep, and of one that hasn't. */
const USED = 1;
const IDLE = 2;

/** A lease is never packed if the total length of its strings exceeds this. */
const longTextBytes = 512;

function textBytesOf(lease: Lease): number {
  return lease.key.length + valueBytesOf(lease) + lease.grant.length;
}

/**
 * Memory used by a lease, excluding its strings, as measured with a million leases: its row, its
 * index entries, and memory that the allocator and the garbage collector leave unused. A lease with
 * long strings consists of several objects.
 */
const overheadBytes = 244;

const longOverheadBytes = 500;

/**
 * Returns the estimated memory use of a lease, which is the same on every replica.
 *
 * @param textBytes the total length of key, value and grant
 */
export function bytesOfLease(textBytes: number): number {
  return textBytes + (textBytes > longTextBytes ? longOverheadBytes : overheadBytes);
}

const rowBits = 8;

const rowsPerChunk = 2 ** rowBits;

const rowMask = rowsPerChunk - 1;

const chunkCountMax = 2 ** (31 - rowBits);

interface Chunk {
  readonly number: number;
  usedCount: number;
  /**
   * The first free row, or `rowsPerChunk` if none is free. Each free row stores the next one in
   * `listPositions`.
   */
  freeAt: number;
  /** The leases that a `PendingDigest` has yet to hash. Set until the chunk changes. */
  unhashed: LeaseGroup | undefined;
  readonly objects: (Lease | undefined)[];
  readonly ends: Float64Array;
  /** The slot that contains the key, value and grant, in this order; or `NO_SLOT`. */
  readonly addresses: Float64Array;
  /** These columns are set only in packed rows. */
  readonly tokens: Float64Array;
  readonly expiries: Float64Array;
  readonly keyBytes: Uint16Array;
  readonly valueBytes: Uint16Array;
  readonly grantBytes: Uint16Array;
  readonly types: Uint8Array;
  readonly expiryPositions: Int32Array;
  readonly nextToExpire: Int32Array;
  readonly listPositions: Int32Array;
  /** See `usedAtSeconds`. */
  readonly uses: Uint32Array;
  /** See `writtenIndex`. */
  readonly writes: Float64Array;
  readonly marks: Uint8Array;
  readonly states: Uint8Array;
  /** How many further updates are packed at once, until the next sweep. */
  readonly packedUpdatesLeft: Uint8Array;
}

/** Finds the leases only on demand, because visiting a million rows at once takes 10 ms. */
function unhashedLeasesOf({ objects, states, addresses }: Chunk): LeaseGroup {
  let leases: readonly Lease[] | undefined;
  return () => {
    leases ??= objects.filter(
      (lease, at): lease is Lease =>
        lease !== undefined && states[at] !== SETTLED && addresses[at] === NO_SLOT,
    );
    return leases;
  };
}

/** Called before a chunk changes, so that pending digests keep its present leases. */
function detachUnhashed(chunk: Chunk): void {
  chunk.unhashed?.();
  chunk.unhashed = undefined;
}

const columnBytes = 5 * 8 + 4 * 4 + 3 * 2 + 4;

/** Includes the reference to the object. */
const bytesPerRow = columnBytes + 8;

/** Allocates all columns in one buffer, the widest first for alignment. */
function newChunk(number: number): Chunk {
  const buffer = new ArrayBuffer(rowsPerChunk * columnBytes);
  const startOf = (bytesBefore: number): number => bytesBefore * rowsPerChunk;
  const listPositions = new Int32Array(buffer, startOf(48), rowsPerChunk);
  for (let at = 0; at < rowsPerChunk; at += 1) listPositions[at] = at + 1;
  return {
    number,
    usedCount: 0,
    freeAt: 0,
    unhashed: undefined,
    objects: new Array<Lease | undefined>(rowsPerChunk).fill(undefined),
    ends: new Float64Array(buffer, startOf(0), rowsPerChunk),
    addresses: new Float64Array(buffer, startOf(8), rowsPerChunk),
    tokens: new Float64Array(buffer, startOf(16), rowsPerChunk),
    expiries: new Float64Array(buffer, startOf(24), rowsPerChunk),
    writes: new Float64Array(buffer, startOf(32), rowsPerChunk),
    expiryPositions: new Int32Array(buffer, startOf(40), rowsPerChunk),
    nextToExpire: new Int32Array(buffer, startOf(44), rowsPerChunk),
    listPositions,
    uses: new Uint32Array(buffer, startOf(52), rowsPerChunk),
    keyBytes: new Uint16Array(buffer, startOf(56), rowsPerChunk),
    valueBytes: new Uint16Array(buffer, startOf(58), rowsPerChunk),
    grantBytes: new Uint16Array(buffer, startOf(60), rowsPerChunk),
    types: new Uint8Array(buffer, startOf(62), rowsPerChunk),
    marks: new Uint8Array(buffer, startOf(63), rowsPerChunk),
    states: new Uint8Array(buffer, startOf(64), rowsPerChunk),
    packedUpdatesLeft: new Uint8Array(buffer, startOf(65), rowsPerChunk),
  };
}

/**
 * The leases of one database in a dense list, for SCAN.
 *
 * Removing a lease moves the last one into the gap, and SCAN walks from the end to the start. So a
 * lease that SCAN hasn't reached can only move closer to the start, where SCAN still finds it.
 * Every lease that exists during the whole SCAN is returned at least once, as Redis promises, and a
 * cursor is just a position.
 */
export class LeaseList {
  readonly #rows: LeaseRows;
  readonly #list = new IntegerList();

  constructor(rows: LeaseRows) {
    this.#rows = rows;
  }

  get size(): number {
    return this.#list.length;
  }

  add(row: number): void {
    this.#rows.setListPosition(row, this.#list.length);
    this.#list.push(row);
  }

  remove(row: number): void {
    const position = this.#rows.listPosition(row);
    assertFatal(this.#list.at(position) === row, 'a row stores its position in the list');
    this.#rows.setListPosition(row, -1);
    const last = this.#list.pop();
    if (last === row) return;
    this.#rows.setListPosition(last, position);
    this.#list.set(position, last);
  }

  at(position: number): Lease | undefined {
    return position < this.#list.length ? this.#rows.peekAt(this.#list.at(position)) : undefined;
  }

  *[Symbol.iterator](): Iterator<Lease> {
    for (let position = 0; position < this.#list.length; position += 1) {
      yield this.#rows.peekAt(this.#list.at(position));
    }
  }
}

/**
 * V8 reads even a small integer from such an array as a double. That would change the shape of
 * every object that gets the number, and V8 would then rebuild those that optimized code creates.
 */
function integerAt(numbers: Float64Array, at: number): number {
  return Math.trunc(numbers[at] ?? 0);
}
