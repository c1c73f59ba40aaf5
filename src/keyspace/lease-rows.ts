import { ByteSlots, IntegerList, offsetOf } from '../base/byte-slots.ts';
import { type ByteString, writeByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { packedGrantOf } from './grant.ts';
import { type Lease, NEVER, tokenOf, valueBytesOf, valueTypes } from './lease.ts';

/**
 * Stores the leases of a database outside V8's object heap: numbers in typed arrays, strings as
 * bytes in slots. Stored as objects, a million leases would take three times the memory, half of it
 * left unused by the garbage collector, whose pauses would exceed a few milliseconds.
 *
 * Leases with long strings are still stored as objects, so that replies and scripts that refer to a
 * value thousands of times can share one copy. Leases with `elements` count as long.
 *
 * Each lease has a row number, which is reused after the lease is deleted. The rows also store
 * their positions in the expiry heap and the list. Rows are grouped into chunks, so adding rows
 * never copies existing ones, and empty chunks can be freed.
 */
export class LeaseRows {
  readonly #db: number;
  readonly #chunks: (Chunk | undefined)[] = [];
  readonly #freeNumbers: number[] = [];
  /** The chunk for new leases. Using one at a time lets the others become empty. */
  #filling: Chunk | undefined;
  /** The other chunks with free rows. */
  readonly #open = new Set<Chunk>();
  readonly #texts = new ByteSlots();
  /** Leases with long strings, by row. Their strings aren't stored in a slot. */
  readonly #long = new Map<number, Lease>();
  /** Recently used leases, indexed by the low bits of their rows; see `recentCount`. */
  readonly #recent: (Lease | undefined)[] = new Array(recentCount).fill(undefined);
  readonly #recentRows = new Int32Array(recentCount).fill(NO_ROW);
  #leaseBytes = 0;
  #longLeaseBytes = 0;

  /** @param db the database number */
  constructor(db: number) {
    this.#db = db;
  }

  /** Memory allocated for all rows and strings. */
  get byteCount(): number {
    const chunkCount = this.#chunks.length - this.#freeNumbers.length;
    return chunkCount * rowsPerChunk * bytesPerRow + this.#texts.byteCount;
  }

  /** Estimated memory use of the leases; see `bytesOfLease`. */
  get leaseBytes(): number {
    return this.#leaseBytes;
  }

  /** The part of `leaseBytes` that belongs to leases with long strings, which are on V8's heap. */
  get longLeaseBytes(): number {
    return this.#longLeaseBytes;
  }

  /** Adds a lease and returns its row. */
  add(lease: Lease): number {
    const row = this.#takeRow();
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    chunk.heapPositions[at] = -1;
    chunk.listPositions[at] = -1;
    setNumbers(chunk, at, lease);
    this.#setTexts(row, lease);
    return row;
  }

  /** Replaces `previous`, the lease in `row`, with another lease for the same key. */
  update(row: number, previous: Lease, lease: Lease): void {
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    setNumbers(chunk, at, lease);
    const isSameText = previous.value === lease.value && previous.grant === lease.grant;
    if (isSameText && previous.type === lease.type && previous.elements === lease.elements) {
      if (isLong(lease)) this.#long.set(row, lease);
      else this.#remember(row, lease);
      return;
    }
    this.#freeTexts(row);
    this.#setTexts(row, lease);
  }

  free(row: number): void {
    this.#freeTexts(row);
    const chunk = this.#chunkOf(row);
    chunk.listPositions[row & rowMask] = chunk.freeAt;
    chunk.freeAt = row & rowMask;
    chunk.usedCount -= 1;
    if (chunk === this.#filling) return;
    if (chunk.usedCount === rowsPerChunk - 1) this.#open.add(chunk);
    else if (chunk.usedCount === 0) this.#dropChunk(chunk);
  }

  /**
   * Returns the lease in a row.
   *
   * @param knownKey its key, if the caller has it, to avoid decoding it
   */
  leaseAt(row: number, knownKey?: ByteString): Lease {
    if (this.#recentRows[row & recentMask] === row) {
      const recent = this.#recent[row & recentMask];
      if (recent !== undefined) return recent;
    }
    const long = this.#findLong(row);
    if (long !== undefined) return long;
    const lease = this.#read(row, knownKey);
    this.#remember(row, lease);
    return lease;
  }

  /** Like `leaseAt`, but leaves the cache alone. */
  peekAt(row: number): Lease {
    const recent =
      this.#recentRows[row & recentMask] === row ? this.#recent[row & recentMask] : undefined;
    return recent ?? this.#findLong(row) ?? this.#read(row, undefined);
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
    if (this.#recentRows[row & recentMask] === row) {
      return this.#recent[row & recentMask]?.key === key;
    }
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    if (chunk.keyBytes[at] !== key.length) return false;
    const long = this.#findLong(row);
    if (long !== undefined) return long.key === key;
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

  /** Returns the row's position in the expiry heap; -1 if it isn't there. */
  heapPosition(row: number): number {
    return this.#chunkOf(row).heapPositions[row & rowMask] ?? -1;
  }

  setHeapPosition(row: number, position: number): void {
    this.#chunkOf(row).heapPositions[row & rowMask] = position;
  }

  /** Returns the row's position in the `LeaseList`; -1 if it isn't there. */
  listPosition(row: number): number {
    return this.#chunkOf(row).listPositions[row & rowMask] ?? -1;
  }

  setListPosition(row: number, position: number): void {
    this.#chunkOf(row).listPositions[row & rowMask] = position;
  }

  #read(row: number, knownKey: ByteString | undefined): Lease {
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    const address = chunk.addresses[at] ?? 0;
    const bytes = this.#texts.bytesAt(address);
    const start = offsetOf(address);
    const valueStart = chunk.keyBytes[at] ?? 0;
    const grantStart = valueStart + (chunk.valueBytes[at] ?? 0);
    // Decoding has a high fixed cost, but a part of a string has none.
    const text = bytes.toString('latin1', start, start + grantStart + grantBytesAt(chunk, at));
    return {
      db: this.#db,
      key: knownKey ?? text.slice(0, valueStart),
      type: valueTypes[(chunk.typesAndGrantBytes[at] ?? 0) >>> typeShift] ?? 'string',
      value: text.slice(valueStart, grantStart),
      elements: undefined,
      token: tokenOf(chunk.tokens[at] ?? 0),
      expiresAtMs: chunk.expiries[at] ?? NEVER,
      serverExpiresAtMs: chunk.ends[at] ?? NEVER,
      grant: packedGrantOf(text.slice(grantStart)),
    };
  }

  #findLong(row: number): Lease | undefined {
    return this.#long.size === 0 ? undefined : this.#long.get(row);
  }

  #remember(row: number, lease: Lease): void {
    const at = row & recentMask;
    const replaced = this.#recent[at];
    const replacedRow = this.#recentRows[at] ?? NO_ROW;
    if (replaced !== undefined && replacedRow !== row) this.#store(replacedRow, replaced);
    this.#recentRows[at] = row;
    this.#recent[at] = lease;
  }

  #forget(row: number): void {
    if (this.#recentRows[row & recentMask] !== row) return;
    this.#recentRows[row & recentMask] = NO_ROW;
    this.#recent[row & recentMask] = undefined;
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
    assert(number < chunkCountMax, 'row numbers fit in 31 bits');
    const chunk = newChunk(number);
    this.#chunks[number] = chunk;
    return chunk;
  }

  #dropChunk(chunk: Chunk): void {
    this.#open.delete(chunk);
    this.#chunks[chunk.number] = undefined;
    this.#freeNumbers.push(chunk.number);
  }

  #setTexts(row: number, lease: Lease): void {
    const chunk = this.#chunkOf(row);
    const at = row & rowMask;
    const { key, type, grant } = lease;
    assert(grant.length <= grantBytesMask, 'the length fits next to the type');
    chunk.keyBytes[at] = key.length;
    chunk.valueBytes[at] = valueBytesOf(lease);
    const typeBits = valueTypes.indexOf(type) << typeShift;
    chunk.typesAndGrantBytes[at] = typeBits | grant.length;
    this.#count(textBytesOf(lease), 1);
    if (isLong(lease)) {
      this.#long.set(row, lease);
      return;
    }
    chunk.addresses[at] = NO_SLOT;
    this.#remember(row, lease);
  }

  /** Copies the strings of a lease that leaves the cache to a slot, unless they have one. */
  #store(row: number, { key, value, grant }: Lease): void {
    const chunk = this.#chunkOf(row);
    if (chunk.addresses[row & rowMask] !== NO_SLOT) return;
    const address = this.#texts.allocate(key.length + value.length + grant.length);
    const bytes = this.#texts.bytesAt(address);
    const start = offsetOf(address);
    writeByteString(bytes, start, key);
    writeByteString(bytes, start + key.length, value);
    writeByteString(bytes, start + key.length + value.length, grant);
    chunk.addresses[row & rowMask] = address;
  }

  #freeTexts(row: number): void {
    this.#forget(row);
    const chunk = this.#chunkOf(row);
    const address = chunk.addresses[row & rowMask] ?? NO_SLOT;
    this.#count(textBytesAt(chunk, row & rowMask), -1);
    if (this.#findLong(row) !== undefined) this.#long.delete(row);
    else if (address !== NO_SLOT) this.#texts.free(address);
  }

  /** @param sign 1 for an added lease, -1 for a removed one */
  #count(textBytes: number, sign: 1 | -1): void {
    const bytes = sign * bytesOfLease(textBytes);
    this.#leaseBytes += bytes;
    if (textBytes > longTextBytes) this.#longLeaseBytes += bytes;
  }

  #chunkOf(row: number): Chunk {
    const chunk = this.#chunks[row >>> rowBits];
    assert(chunk !== undefined, 'the row is in use');
    return chunk;
  }
}

/** Means that there is no row. */
export const NO_ROW = -1;

/** The address of a lease whose strings have never left the cache. */
const NO_SLOT = -1;

/**
 * The number of leases cached as objects. A lock that is taken and released reuses the row that was
 * freed last, so a small cache saves most commands from decoding a lease. If the lock is held only
 * briefly, its strings are never copied to a slot.
 */
const recentCount = 2 ** 10;

const recentMask = recentCount - 1;

/** A lease is stored as an object if the total length of its strings exceeds this. */
const longTextBytes = 512;

function isLong(lease: Lease): boolean {
  return textBytesOf(lease) > longTextBytes;
}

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

function textBytesAt(chunk: Chunk, at: number): number {
  const { keyBytes, valueBytes } = chunk;
  return (keyBytes[at] ?? 0) + (valueBytes[at] ?? 0) + grantBytesAt(chunk, at);
}

function grantBytesAt(chunk: Chunk, at: number): number {
  return (chunk.typesAndGrantBytes[at] ?? 0) & grantBytesMask;
}

/** One column stores the type in its highest byte and the length of the grant in the rest. */
const typeShift = 24;

const grantBytesMask = 2 ** typeShift - 1;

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
  readonly tokens: Float64Array;
  readonly expiries: Float64Array;
  readonly ends: Float64Array;
  /** The slot that contains the key, value and grant, in this order; or `NO_SLOT`. */
  readonly addresses: Float64Array;
  readonly keyBytes: Uint32Array;
  readonly valueBytes: Uint32Array;
  /** See `typeShift`. */
  readonly typesAndGrantBytes: Uint32Array;
  readonly heapPositions: Int32Array;
  readonly listPositions: Int32Array;
  /** See `usedAtSeconds`. */
  readonly uses: Uint32Array;
  readonly marks: Uint8Array;
}

const bytesPerRow = 4 * 8 + 6 * 4 + 1;

/** Allocates all columns in one buffer, the widest first for alignment. */
function newChunk(number: number): Chunk {
  const buffer = new ArrayBuffer(rowsPerChunk * bytesPerRow);
  const startOf = (bytesBefore: number): number => bytesBefore * rowsPerChunk;
  const listPositions = new Int32Array(buffer, startOf(52), rowsPerChunk);
  for (let at = 0; at < rowsPerChunk; at += 1) listPositions[at] = at + 1;
  return {
    number,
    usedCount: 0,
    freeAt: 0,
    tokens: new Float64Array(buffer, startOf(0), rowsPerChunk),
    expiries: new Float64Array(buffer, startOf(8), rowsPerChunk),
    ends: new Float64Array(buffer, startOf(16), rowsPerChunk),
    addresses: new Float64Array(buffer, startOf(24), rowsPerChunk),
    keyBytes: new Uint32Array(buffer, startOf(32), rowsPerChunk),
    valueBytes: new Uint32Array(buffer, startOf(36), rowsPerChunk),
    typesAndGrantBytes: new Uint32Array(buffer, startOf(40), rowsPerChunk),
    heapPositions: new Int32Array(buffer, startOf(48), rowsPerChunk),
    listPositions,
    uses: new Uint32Array(buffer, startOf(44), rowsPerChunk),
    marks: new Uint8Array(buffer, startOf(56), rowsPerChunk),
  };
}

function setNumbers(chunk: Chunk, at: number, lease: Lease): void {
  chunk.tokens[at] = lease.token;
  chunk.expiries[at] = lease.expiresAtMs;
  chunk.ends[at] = lease.serverExpiresAtMs;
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
    assert(this.#list.at(position) === row, 'a row stores its position in the list');
    this.#rows.setListPosition(row, -1);
    const last = this.#list.pop();
    if (last === row) return;
    this.#rows.setListPosition(last, position);
    this.#list.set(position, last);
  }

  at(position: number): Lease | undefined {
    return position < this.#list.length ? this.#rows.leaseAt(this.#list.at(position)) : undefined;
  }

  *[Symbol.iterator](): Iterator<Lease> {
    for (let position = 0; position < this.#list.length; position += 1) {
      yield this.#rows.leaseAt(this.#list.at(position));
    }
  }
}
