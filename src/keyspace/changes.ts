import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import type { Database } from './base.ts';
import type { Collection } from './collection.ts';
import type { Lease } from './lease.ts';

/** Whether the last checkpoint contains a key; or its elements there, if they have rows. */
type Stored = boolean | Collection;

/**
 * The keys that changed since the last checkpoint, and whether that checkpoint contains them. A
 * lock that was taken and released since then is not listed, so it never reaches the disk. Flushed
 * leases aren't listed either: `Base` recognizes their rows by token.
 */
export class Changes {
  readonly #heldByDatabase: ChurnMap<ByteString, Stored>[];
  #count = 0;
  #flushedCount = 0;
  #elementCount = 0;

  constructor(databaseCount: number) {
    this.#heldByDatabase = Array.from({ length: databaseCount }, () => new ChurnMap());
  }

  get count(): number {
    return this.#count;
  }

  /** The number of leases deleted by flushes. */
  get flushedCount(): number {
    return this.#flushedCount;
  }

  /** The number of elements by which the collections have grown or shrunk. */
  get elementCount(): number {
    return this.#elementCount;
  }

  /** Records that a lease was put. `previous` is the one that the key had before. */
  put(previous: Lease | undefined, lease: Lease): void {
    const held = this.#of(lease.db);
    let stored = held.get(lease.key);
    if (stored === undefined) {
      stored = previous?.elements ?? previous !== undefined;
      held.set(lease.key, stored);
      this.#count += 1;
    }
    this.#countElements(stored, previous?.elements, lease.elements);
  }

  /** Records that a lease was deleted. */
  remove({ db, key, elements }: Lease): void {
    const held = this.#of(db);
    const stored = held.get(key);
    if (stored === undefined) {
      held.set(key, elements ?? true);
      this.#count += 1;
    } else if (stored === false) {
      held.delete(key);
      this.#count -= 1;
    }
    this.#countElements(stored ?? elements ?? true, elements, undefined);
  }

  /** Returns the elements of a changed key that have rows in the last checkpoint. */
  findStored(db: number, key: ByteString): Collection | undefined {
    const stored = this.#of(db).get(key);
    return typeof stored === 'object' ? stored : undefined;
  }

  /** Records that a flush deleted `leaseCount` leases. */
  flush(db: number, leaseCount: number): void {
    this.#count -= this.#of(db).size;
    this.#heldByDatabase[db] = new ChurnMap();
    this.#flushedCount += leaseCount;
  }

  has(db: number, key: ByteString): boolean {
    return this.#of(db).has(key);
  }

  /** Removes the key from the changed keys. */
  delete(db: number, key: ByteString): void {
    if (this.#of(db).delete(key)) this.#count -= 1;
  }

  /**
   * Iterates over the changed keys. Keys that are deleted before the iteration reaches them are
   * skipped.
   */
  *keys(): Iterable<{ readonly db: number; readonly key: ByteString }> {
    for (const [db, held] of this.#heldByDatabase.entries()) {
      for (const key of held.keys()) yield { db, key };
    }
  }

  #countElements(stored: Stored, before: Collection | undefined, after?: Collection): void {
    if (before === after) return;
    const storedSize = typeof stored === 'object' ? stored.size : 0;
    this.#elementCount -= Math.abs((before?.size ?? 0) - storedSize);
    this.#elementCount += Math.abs((after?.size ?? 0) - storedSize);
  }

  #of(db: number): ChurnMap<ByteString, Stored> {
    const held = this.#heldByDatabase[db];
    if (held === undefined) throw new RangeError(`database ${db} does not exist`);
    return held;
  }
}

/** A changed key and its lease, if any, at the time of the checkpoint. */
export interface FrozenLease {
  readonly db: number;
  readonly key: ByteString;
  readonly lease: Lease | undefined;
  /** See `Changes.findStored`. */
  readonly stored: Collection | undefined;
}

interface FrozenLeasesOptions {
  readonly keys: Changes;
  /** The current databases. A flush replaces them in the base, but not here. */
  readonly databases: readonly Database[];
  readonly hashOf: (key: ByteString) => number;
}

/**
 * The leases of all changed keys as of the checkpoint, to be read later and incrementally. Creating
 * this object takes constant time: a lease is looked up when it is read, and `Base` calls
 * `preserve` before it changes one (copy on write).
 */
export class FrozenLeases {
  /** The keys that have not been read yet. */
  readonly #keys: Changes;
  readonly #hashOf: (key: ByteString) => number;
  #databases: readonly Database[];
  readonly #preserved = new Map<number, Map<ByteString, Lease | undefined>>();

  constructor({ keys, databases, hashOf }: FrozenLeasesOptions) {
    this.#keys = keys;
    this.#databases = databases;
    this.#hashOf = hashOf;
  }

  /** Keeps the current lease of a key that is about to change in `database`. */
  preserve(database: Database, key: ByteString, lease: Lease | undefined): void {
    const { db } = database;
    if (this.#keys.count === 0 || !this.#keys.has(db, key)) return;
    if (this.#databases[db] === database) this.#keep(db, key, lease);
  }

  /** Looks up all leases that have not been read yet, so that `preserve` is no longer needed. */
  materialize(): void {
    for (const { db, key } of this.#keys.keys()) this.#keep(db, key, this.#find(db, key));
    this.#databases = [];
  }

  /** Iterates over the leases, each of which can be read only once. */
  *read(): Iterable<FrozenLease> {
    for (const { db, key } of this.#keys.keys()) {
      const preserved = this.#preserved.get(db);
      const lease = preserved?.has(key) ? preserved.get(key) : this.#find(db, key);
      preserved?.delete(key);
      const stored = this.#keys.findStored(db, key);
      this.#keys.delete(db, key);
      yield { db, key, lease, stored };
    }
    // Release flushed databases. Nothing else references them.
    this.#databases = [];
  }

  #find(db: number, key: ByteString): Lease | undefined {
    return this.#databases[db]?.find(key, this.#hashOf(key));
  }

  #keep(db: number, key: ByteString, lease: Lease | undefined): void {
    let preserved = this.#preserved.get(db);
    if (preserved === undefined) {
      preserved = new Map();
      this.#preserved.set(db, preserved);
    }
    if (!preserved.has(key)) preserved.set(key, lease);
  }
}
