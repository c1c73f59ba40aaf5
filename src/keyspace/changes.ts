import type { ByteString } from '../base/byte-string.ts';
import type { Collection } from './collections/collection.ts';
import { KeyTable } from './key-table.ts';
import type { Lease } from './lease.ts';
import { type LeaseRows, NO_ROW } from './lease-rows.ts';

/*
 * Each row of `LeaseRows` has a byte of marks, so that tracking a change needs no lookup and no
 * memory. It is 0 if a checkpoint contains the lease. The marks of successive checkpoints alternate
 * between the two halves of the byte.
 */
const CHANGED = 1;
/** No checkpoint contains the key. */
const NEW = 2;

/**
 * The keys of one database that changed since the last checkpoint. A lock that was taken and
 * released since then is not among them, so it never reaches the disk.
 */
export class Changes {
  readonly #rows: LeaseRows;
  /** The position of this checkpoint's marks. */
  readonly #shift: number;
  /** The changes of the last checkpoint, until it has read them. */
  #earlier: Changes | undefined;
  /** The deleted keys that the last checkpoint contains. */
  #deleted: KeyTable<ByteString>;
  readonly #hashOf: (key: ByteString) => number;
  /** The elements that have rows in the last checkpoint, for keys that have changed. */
  readonly #stored = new Map<ByteString, Collection>();
  /** Leases that changed again after `freeze`, as they were before. */
  readonly #preserved: Lease[] = [];
  #count = 0;
  #elementCount = 0;
  #retainedBytes = 0;

  constructor(rows: LeaseRows, hashOf: (key: ByteString) => number, earlier?: Changes) {
    this.#hashOf = hashOf;
    this.#deleted = new KeyTable(hashOf);
    this.#rows = rows;
    this.#earlier = earlier;
    this.#shift = earlier === undefined ? 0 : 4 - earlier.#shift;
  }

  /** The number of changed keys, and of elements by which collections have grown or shrunk. */
  get count(): number {
    return this.#count + this.#elementCount;
  }

  /** The memory that only the next checkpoint needs: deleted keys and old versions of elements. */
  get retainedBytes(): number {
    return this.#retainedBytes;
  }

  /** The same for the last checkpoint, until it has read its changes. */
  get frozenBytes(): number {
    return this.#earlier?.retainedBytes ?? 0;
  }

  /**
   * Records that a row gets a lease.
   *
   * @param previous the lease that it had before; undefined if the row is new
   */
  put(row: number, previous: Lease | undefined, lease: Lease): void {
    const marks = previous === undefined ? this.#add(lease.key) : this.#change(row, previous);
    this.#rows.setMarks(row, marks << this.#shift);
    if (previous?.elements !== lease.elements) this.#countElements(lease.key, previous, lease);
  }

  /** Records that the lease of a row is about to be deleted. */
  remove(row: number, lease: Lease): void {
    const marks = this.#change(row, lease);
    if (marks & NEW) this.#count -= 1;
    else {
      this.#deleted.set(lease.key, lease.key);
      this.#retainedBytes += lease.key.length;
    }
    this.#rows.setMarks(row, 0);
    if (lease.elements !== undefined) this.#countElements(lease.key, lease, undefined);
  }

  /**
   * Returns the object for later changes. This one can then be read incrementally, and reflects the
   * database as it is now (copy on write). Takes constant time once the last checkpoint is read.
   */
  freeze(): Changes {
    const earlier = this.#earlier;
    if (earlier !== undefined)
      for (const [lease] of earlier.#takeMarked()) earlier.#preserved.push(lease);
    this.#earlier = undefined;
    return new Changes(this.#rows, this.#hashOf, this);
  }

  /** Iterates over the frozen changes, each of which can be read only once. */
  *read(): Iterable<FrozenLease> {
    for (const key of this.#deleted.values()) yield* this.#readOne(key, undefined);
    for (const [lease, isNew] of this.#takeMarked()) yield* this.#readOne(lease.key, lease, isNew);
    for (const lease of this.#preserved) yield* this.#readOne(lease.key, lease);
    this.#deleted = new KeyTable(this.#hashOf);
    this.#preserved.length = 0;
    this.#retainedBytes = 0;
  }

  *#readOne(key: ByteString, lease: Lease | undefined, isNew = false): Iterable<FrozenLease> {
    const stored = this.#stored.size === 0 ? undefined : this.#stored.get(key);
    yield { key, lease, stored, isNew };
    if (stored === undefined) return;
    this.#stored.delete(key);
    this.#retainedBytes -= stored.bytesRetainedAfter(lease?.elements);
  }

  /** Returns the marks of a new row. */
  #add(key: ByteString): number {
    if (this.#deleted.delete(key)) {
      this.#retainedBytes -= key.length;
      return CHANGED;
    }
    this.#count += 1;
    return CHANGED | NEW;
  }

  /** Returns the marks of a row whose lease is about to change. */
  #change(row: number, previous: Lease): number {
    const both = this.#rows.marksOf(row);
    const marks = (both >> this.#shift) & 0xf;
    if (marks !== 0) return marks;
    const earlier = this.#earlier;
    if (both !== 0 && earlier !== undefined) {
      earlier.#preserved.push(previous);
      earlier.#retainedBytes += previous.key.length + previous.value.length;
    }
    if (previous.elements !== undefined) this.#stored.set(previous.key, previous.elements);
    this.#count += 1;
    return CHANGED;
  }

  #countElements(key: ByteString, before: Lease | undefined, after: Lease | undefined): void {
    const stored = this.#stored.get(key);
    const storedSize = stored?.size ?? 0;
    this.#retainedBytes -= stored?.bytesRetainedAfter(before?.elements) ?? 0;
    this.#retainedBytes += stored?.bytesRetainedAfter(after?.elements) ?? 0;
    this.#elementCount -= Math.abs((before?.elements?.size ?? 0) - storedSize);
    this.#elementCount += Math.abs((after?.elements?.size ?? 0) - storedSize);
  }

  /** Iterates over the leases with marks of this checkpoint, and clears these. */
  *#takeMarked(): Iterable<readonly [Lease, isNew: boolean]> {
    const rows = this.#rows;
    const mask = CHANGED << this.#shift;
    // Once the next checkpoint has frozen its changes, the marks belong to the one after it.
    for (let row = 0; this.#count > 0; row += 1) {
      row = rows.findMarked(row, mask);
      if (row === NO_ROW) break;
      const isNew = (rows.marksOf(row) & (NEW << this.#shift)) !== 0;
      rows.setMarks(row, 0);
      yield [rows.peekAt(row), isNew];
    }
    this.#count = 0;
  }
}

/** A changed key and its lease, if any, at the time of the checkpoint. */
export interface FrozenLease {
  readonly key: ByteString;
  readonly lease: Lease | undefined;
  /** The elements of the key that have rows in the checkpoint before. */
  readonly stored: Collection | undefined;
  /** True only if the checkpoint before lacks the key. */
  readonly isNew: boolean;
}
