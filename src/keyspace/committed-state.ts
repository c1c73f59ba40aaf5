import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever } from '../base/errors.ts';
import type { IndexTable } from '../base/index-table.ts';
import { limits } from '../base/limits.ts';
import { Changes } from './changes.ts';
import { type EditEffect, type LeaseEffect, resolve } from './collections/edit.ts';
import { hashBytes, mix, PendingDigest } from './digest.ts';
import type { Effect } from './effect.ts';
import { ExpiryQueue } from './expiry-queue.ts';
import { hasExpired } from './holders.ts';
import { hashKey, KeyIndex } from './key-index.ts';
import { type KeyKind, type KindCounts, kindOf, sumKindCounts } from './key-kind.ts';
import { type Lease, NEVER, type Token, tokenOf } from './lease.ts';
import { LeaseList, LeaseRows, NO_ROW } from './lease-rows.ts';

/** The changes that a checkpoint writes. */
interface CheckpointChanges {
  /** By database; undefined if it is unused. */
  readonly leases: readonly (Changes | undefined)[];
  readonly scripts: ReadonlySet<ByteString>;
  /** For each database, the last token granted before its last flush. */
  readonly flushedTokens: readonly Token[];
  /** Whether the disk may contain rows of flushed leases. */
  readonly hasFlushedRows: boolean;
}

/** The tokens in the metadata of a checkpoint. */
export interface StoredTokens {
  readonly lastToken: Token;
  readonly tokenCeiling: Token;
  /**
   * For each database, the last token granted before its last flush. Leases with that token or a
   * lower one are obsolete.
   */
  readonly flushedTokens: readonly Token[];
}

/**
 * The committed state: the lower of a keyspace's two layers.
 *
 * Only `apply` changes it, in log order, so all replicas that applied the same entries have the
 * same committed state. Checkpoints, snapshots and notifications read only this layer.
 */
export class CommittedState {
  readonly #databases: Database[];
  /** Those that aren't `EMPTY`, in order. Every turn asks for sums, and most servers use one. */
  #used: readonly Database[] = [];
  /**
   * For each database, the last token granted before its last flush. To run in constant time, a
   * flush leaves the rows of the deleted leases on disk. Their tokens show that they are obsolete.
   */
  readonly #flushedTokens: Token[];
  #hasFlushedRows = false;
  readonly #hashSeed: number;
  /** The last hashed key, cached because one command looks up its key several times. */
  #hashedKey: ByteString = '';
  #keyHash: number;
  readonly #scripts = new Map<ByteString, ByteString>();
  #scriptsHash = 0;
  #lastToken: Token = tokenOf(0);
  #tokenCeiling: Token = tokenOf(0);
  /** The number of leases deleted by flushes since the last checkpoint. */
  #flushedCount = 0;
  #changedScripts = new Set<ByteString>();

  /** Whether checkpoints may contain rows of elements, which older builds can't read. */
  hasElementRows = false;

  /** The number of short leases that may be objects. Half of it is shared by size. */
  objectCountMax: number = limits.leaseObjectCountMin;

  /** The index of the entry that is being applied. */
  entryIndex = 0;

  /** Keeps the `writtenIndex` of keys that are gone. A single node doesn't need it. */
  removals: IndexTable | undefined;

  /** The number of databases for SELECT. */
  readonly databaseCount: number;

  /** @param hashSeed see `hashKey`; replicas may use different seeds */
  constructor(databaseCount: number, hashSeed = 0) {
    this.databaseCount = databaseCount;
    const count = databaseCountWithHidden(databaseCount);
    this.#hashSeed = hashSeed;
    this.#keyHash = hashKey('', hashSeed);
    this.#databases = new Array<Database>(count).fill(EMPTY);
    this.#flushedTokens = new Array<Token>(count).fill(tokenOf(0));
  }

  /**
   * Returns the hidden database that belongs to a database for SELECT. It stores data that isn't
   * visible as keys. Names there have a prefix that ends in a colon, followed by the key that
   * determines the partition.
   */
  hiddenDatabaseOf(db: number): number {
    return this.databaseCount + db;
  }

  isHidden(db: number): boolean {
    return db >= this.databaseCount;
  }

  readonly hashOf = (key: ByteString): number => {
    if (key !== this.#hashedKey) {
      this.#keyHash = hashKey(key, this.#hashSeed);
      this.#hashedKey = key;
    }
    return this.#keyHash;
  };

  /** The token of the last grant. */
  get lastToken(): Token {
    return this.#lastToken;
  }

  /**
   * The highest token that a client may know although its grant isn't committed; 0 if there is
   * none. The grant can then be lost, so every new leader starts its tokens above the ceiling.
   */
  get tokenCeiling(): Token {
    return this.#tokenCeiling;
  }

  get stateDigest(): string {
    return this.takeDigest().finish().digest;
  }

  /** Returns the digest of the current state, most of whose work can be done later. */
  takeDigest(): PendingDigest {
    const digest = new PendingDigest(mix(this.#scriptsHash, this.#lastToken, this.#tokenCeiling));
    for (const database of this.#databases) database.addTo(digest);
    return digest;
  }

  /** Scripts by SHA-1. */
  get scripts(): ReadonlyMap<ByteString, ByteString> {
    return this.#scripts;
  }

  /** About how many rows the next checkpoint writes or deletes, including flushed ones. */
  get changedRowCount(): number {
    return this.#used.reduce((sum, { changes }) => sum + changes.count, this.#flushedCount);
  }

  /** @param useSeconds see `Database.find` */
  find(db: number, key: ByteString, useSeconds = 0): Lease | undefined {
    return this.#database(db).find(key, this.hashOf(key), useSeconds);
  }

  /** Returns the log time, in seconds, of a key's last use, or 0 if unknown. */
  usedAtSeconds(db: number, key: ByteString): number {
    const database = this.#database(db);
    const row = database.rowOf(key, this.hashOf(key));
    return row === NO_ROW ? 0 : database.usedAtSeconds(row);
  }

  /**
   * Returns the index of the entry that last changed or deleted a key; an expiry doesn't count.
   * That is exact if the key exists, and otherwise may be too high. It leaves out flushes, and
   * everything before the checkpoint from which this state was restored.
   */
  writtenIndex(db: number, key: ByteString): number {
    const database = this.#database(db);
    const hash = this.hashOf(key);
    const row = database.rowOf(key, hash);
    return row === NO_ROW ? (this.removals?.get(hash ^ db) ?? 0) : database.writtenIndex(row);
  }

  list(db: number): LeaseList {
    return this.#database(db).list;
  }

  size(db: number): number {
    return this.#database(db).size;
  }

  /** Returns the number of leases in the database that have an expiry. */
  expiringCount(db: number): number {
    return this.#database(db).expiringCount;
  }

  /** Returns the number of keys of each kind in one database, or in all that SELECT offers. */
  kindCounts(db?: number): KindCounts {
    const databases = this.#databases.slice(
      db ?? 0,
      db === undefined ? this.databaseCount : db + 1,
    );
    return sumKindCounts(databases.map(({ kindCounts }) => kindCounts));
  }

  /** Estimated memory use of all leases; see `bytesOfLease`. */
  get leaseBytes(): number {
    return this.#used.reduce((sum, { leaseBytes }) => sum + leaseBytes, 0);
  }

  /** The part of `leaseBytes` that is on V8's heap. */
  get longLeaseBytes(): number {
    return this.#used.reduce((sum, { longLeaseBytes }) => sum + longLeaseBytes, 0);
  }

  /** Memory on V8's heap that the next checkpoint frees; see `Changes.retainedBytes`. */
  get retainedBytes(): number {
    return this.#used.reduce((sum, { changes }) => sum + changes.retainedBytes, 0);
  }

  /** Memory on V8's heap that the running checkpoint frees. */
  get frozenBytes(): number {
    return this.#used.reduce((sum, { changes }) => sum + changes.frozenBytes, 0);
  }

  /** Whether any lease has an expiry. */
  get anyExpires(): boolean {
    return this.#used.some(({ expiringCount }) => expiringCount > 0);
  }

  /** When the next lease expires, ignoring cancelled expiries; `NEVER` if none does. */
  get nextExpiryMs(): number {
    return this.#firstDatabase().nextExpiryMs;
  }

  /**
   * Removes the lease that expires next from the expiry queue and returns it, if it is due. The
   * caller must expire it, unless an uncommitted effect replaces it. If that effect is dropped,
   * `scheduleExpiry` adds the lease again.
   *
   * @param isSkipped returns whether to ignore a database
   */
  takeDue(timeMs: number, isSkipped?: (db: number) => boolean): Lease | undefined {
    return this.#firstDatabase(isSkipped).takeDue(timeMs);
  }

  /** Adds the key's lease, if any, back to the expiry queue. */
  scheduleExpiry(db: number, key: ByteString): void {
    const database = this.#database(db);
    const row = database.rowOf(key, this.hashOf(key));
    if (row !== NO_ROW) database.scheduleExpiry(row);
  }

  /** Called every tick; see `LeaseRows`. */
  packUnused(): void {
    const used = this.#used;
    const total = used.reduce((sum, { size }) => sum + size, 1);
    for (const database of used) {
      database.packUnused((this.objectCountMax * (database.size / total + 1 / used.length)) / 2);
    }
  }

  /** Returns the effect that an edit stands for, if it is the next one to be applied. */
  resolve(effect: EditEffect): LeaseEffect {
    const { db, source } = effect;
    return resolve(effect, source === undefined ? undefined : this.find(db, source));
  }

  /**
   * Applies one effect of a committed entry.
   *
   * @param timeMs the entry's log time
   * @returns the lease that the key had before, if the effect changes a single key
   * @throws AssertionError if a new token isn't the next one, or a lease would expire early
   */
  apply(effect: Effect, timeMs: number): Lease | undefined {
    switch (effect.kind) {
      case 'edit':
        return this.apply(this.resolve(effect), timeMs);
      case 'put':
        return this.#applyPut(effect.lease, effect.minted, timeMs);
      case 'set-expiry':
        return this.#applyMove(effect.lease, timeMs);
      case 'delete':
        return this.#applyDelete(effect.db, effect.key);
      case 'expire':
        return this.#applyExpire(effect.db, effect.key, effect.token, timeMs);
      case 'flush':
        this.#applyFlush(effect.db);
        return undefined;
      case 'raise-token':
        assert(effect.token > this.#lastToken, 'tokens never decrease');
        this.#lastToken = effect.token;
        return undefined;
      case 'token-ceiling':
        assert(effect.token > this.#tokenCeiling, 'the token ceiling never decreases');
        this.#tokenCeiling = effect.token;
        return undefined;
      case 'publish':
      case 'spublish':
      case 'author':
      case 'force':
      case 'actor':
        return undefined;
      case 'script':
        this.restoreScript(effect.sha1, effect.source);
        this.#changedScripts.add(effect.sha1);
        return undefined;
      case 'flush-scripts':
        for (const sha1 of this.#scripts.keys()) this.#changedScripts.add(sha1);
        this.#scripts.clear();
        this.#scriptsHash = 0;
        return undefined;
      default:
        return assertNever(effect);
    }
  }

  /**
   * Restores the tokens from a checkpoint. Call this before restoring rows, because the tokens show
   * which rows are obsolete.
   */
  restoreTokens({ lastToken, tokenCeiling, flushedTokens }: StoredTokens): void {
    this.#lastToken = lastToken;
    this.#tokenCeiling = tokenCeiling;
    for (const [db, token] of flushedTokens.entries()) this.#flushedTokens[db] = token;
  }

  /**
   * Restores a lease from a checkpoint, unless a flush deleted it. Call this before applying
   * entries.
   */
  restoreLease(lease: Lease): void {
    const { db, key } = lease;
    if (this.skipsRow(db, lease.token)) return;
    const hash = this.hashOf(key);
    const database = this.#databaseForLease(db);
    assert(database.rowOf(key, hash) === NO_ROW, 'a checkpoint contains each key once');
    database.markWritten(database.insert(lease, hash, true), 0, 0);
  }

  /** Returns whether a flush deleted the stored lease or collection with this token. */
  skipsRow(db: number, token: number): boolean {
    if (token > (this.#flushedTokens[db] ?? 0)) return false;
    this.#hasFlushedRows = true;
    return true;
  }

  restoreScript(sha1: ByteString, source: ByteString): void {
    const seed = hashBytes(sha1, 1);
    const previous = this.#scripts.get(sha1);
    if (previous !== undefined) this.#scriptsHash ^= hashBytes(previous, seed);
    this.#scriptsHash ^= hashBytes(source, seed);
    this.#scripts.set(sha1, source);
  }

  /** Returns the changes since the last call, for the next checkpoint. */
  takeChanges(): CheckpointChanges {
    const taken = {
      leases: this.#databases.map((each) => (each === EMPTY ? undefined : each.takeChanges())),
      scripts: this.#changedScripts,
      flushedTokens: [...this.#flushedTokens],
      hasFlushedRows: this.#hasFlushedRows,
    };
    this.#flushedCount = 0;
    this.#changedScripts = new Set();
    this.#hasFlushedRows = false;
    return taken;
  }

  #applyPut(lease: Lease, minted: boolean, timeMs: number): Lease | undefined {
    const { db, key } = lease;
    const hash = this.hashOf(key);
    const database = this.#databaseForLease(db);
    const row = database.rowOf(key, hash);
    const previous = row === NO_ROW ? undefined : database.leaseAt(row, key);
    if (minted) {
      assert(lease.token === this.#lastToken + 1, 'a new token is the last token plus one');
      this.#lastToken = lease.token;
    } else {
      assert(previous?.token === lease.token, 'only an existing lease keeps its token');
    }
    if (lease.elements !== undefined) this.hasElementRows = true;
    const stored = previous === undefined ? database.insert(lease, hash, false) : row;
    database.changes.put(stored, previous, lease);
    if (previous !== undefined) database.replace(row, previous, lease);
    database.markWritten(stored, secondsOf(timeMs), this.entryIndex);
    return previous;
  }

  #applyMove(lease: Lease, timeMs: number): Lease {
    const { db, key } = lease;
    const database = this.#database(db);
    const row = this.#getRow(database, key);
    const previous = database.leaseAt(row, key);
    assert(previous.token === lease.token, 'a set-expiry effect has the current token');
    database.changes.put(row, previous, lease);
    if (lease.elements !== undefined) this.hasElementRows = true;
    database.replace(row, previous, lease);
    database.markWritten(row, secondsOf(timeMs), this.entryIndex);
    return previous;
  }

  #applyDelete(db: number, key: ByteString): Lease {
    const database = this.#database(db);
    const row = this.#getRow(database, key);
    return this.#remove(database, row, database.leaseAt(row, key), this.entryIndex);
  }

  #applyExpire(db: number, key: ByteString, token: Token, timeMs: number): Lease {
    const database = this.#database(db);
    const row = this.#getRow(database, key);
    const lease = database.leaseAt(row, key);
    assert(lease.token === token, 'an expire effect has the current token');
    assert(hasExpired(lease, timeMs), 'no lease expires early');
    return this.#remove(database, row, lease, database.writtenIndex(row));
  }

  #applyFlush(db: number): void {
    const size = this.size(db);
    if (size === 0) return;
    this.#setDatabase(db, EMPTY);
    this.#flushedCount += size;
    this.#flushedTokens[db] = this.#lastToken;
    this.#hasFlushedRows = true;
  }

  #remove(database: Database, row: number, lease: Lease, writtenIndex: number): Lease {
    const hash = this.hashOf(lease.key);
    database.changes.remove(row, lease);
    database.remove(row, lease, hash);
    this.removals?.raise(hash ^ lease.db, writtenIndex);
    return lease;
  }

  #getRow(database: Database, key: ByteString): number {
    const row = database.rowOf(key, this.hashOf(key));
    assert(row !== NO_ROW, 'the key has a lease');
    return row;
  }

  /** Returns the database whose next lease expires first. */
  #firstDatabase(isSkipped?: (db: number) => boolean): Database {
    let first = EMPTY;
    for (const database of this.#used) {
      const { nextExpiryMs } = database;
      if (nextExpiryMs === NEVER || isSkipped?.(database.db) === true) continue;
      if (first === EMPTY || nextExpiryMs < first.nextExpiryMs) first = database;
    }
    return first;
  }

  #database(db: number): Database {
    const database = this.#databases[db];
    assert(database !== undefined, 'the database number is in range');
    return database;
  }

  /** Returns the database. Creates it first if it is still the shared empty one. */
  #databaseForLease(db: number): Database {
    const database = this.#database(db);
    if (database !== EMPTY) return database;
    const created = new Database(db, this.hashOf);
    this.#setDatabase(db, created);
    return created;
  }

  #setDatabase(db: number, database: Database): void {
    this.#databases[db] = database;
    this.#used = this.#databases.filter((each) => each !== EMPTY);
  }
}

/**
 * Returns the number of databases including the hidden ones; see `CommittedState.hiddenDatabaseOf`.
 */
export function databaseCountWithHidden(databaseCount: number): number {
  return 2 * databaseCount;
}

/** Converts log time to seconds. Last-use times are stored in 32 bits, enough for 136 years. */
export function secondsOf(timeMs: number): number {
  return Math.floor(timeMs / 1000);
}

/**
 * The leases of one database, with their indexes. A flush drops the whole object, which takes
 * constant time; the garbage collector frees the leases later.
 */
export class Database {
  readonly db: number;
  readonly #rows: LeaseRows;
  readonly #index: KeyIndex;
  readonly #expiry: ExpiryQueue;
  readonly list: LeaseList;
  readonly kindCounts: Record<KeyKind, number> = { lock: 0, counter: 0, data: 0 };
  #expiringCount = 0;
  #changes: Changes;

  constructor(db: number, hashOf: (key: ByteString) => number) {
    this.db = db;
    this.#rows = new LeaseRows(db);
    this.#index = new KeyIndex(this.#rows);
    this.#expiry = new ExpiryQueue(this.#rows);
    this.list = new LeaseList(this.#rows);
    this.#changes = new Changes(this.#rows, hashOf);
  }

  /**
   * The changes since the last checkpoint. Flushed leases aren't among them; see `CommittedState`.
   */
  get changes(): Changes {
    return this.#changes;
  }

  /** Returns the frozen changes for a checkpoint. */
  takeChanges(): Changes {
    const taken = this.#changes;
    this.#changes = taken.freeze();
    return taken;
  }

  get size(): number {
    return this.#index.size;
  }

  /** The number of leases that have an expiry. */
  get expiringCount(): number {
    return this.#expiringCount;
  }

  get leaseBytes(): number {
    return this.#rows.leaseBytes;
  }

  get longLeaseBytes(): number {
    return this.#rows.longLeaseBytes;
  }

  /** When the next lease expires, ignoring cancelled expiries; `NEVER` if none does. */
  get nextExpiryMs(): number {
    const row = this.#expiry.peek();
    return row === NO_ROW ? NEVER : this.#rows.serverExpiresAtMs(row);
  }

  addTo(digest: PendingDigest): void {
    this.#rows.addTo(digest);
  }

  packUnused(objectCountMax: number): void {
    this.#rows.objectCountMax = objectCountMax;
    this.#rows.packUnused();
  }

  /** See `CommittedState.takeDue`. */
  takeDue(timeMs: number): Lease | undefined {
    const row = this.#expiry.peek();
    if (row === NO_ROW || this.#rows.serverExpiresAtMs(row) > timeMs) return undefined;
    this.#expiry.remove(row);
    return this.#rows.leaseAt(row);
  }

  /**
   * @param hash the key's hash from `hashKey`
   * @param useSeconds the log time, in seconds, to record as the last use; 0 to leave it unchanged
   */
  find(key: ByteString, hash: number, useSeconds = 0): Lease | undefined {
    const row = this.#index.find(key, hash);
    if (row === NO_ROW) return undefined;
    if (useSeconds > 0) this.#rows.markUsed(row, useSeconds);
    return this.#rows.leaseAt(row, key);
  }

  /** See `LeaseRows.usedAtSeconds`. */
  usedAtSeconds(row: number): number {
    return this.#rows.usedAtSeconds(row);
  }

  writtenIndex(row: number): number {
    return this.#rows.writtenIndex(row);
  }

  markWritten(row: number, seconds: number, index: number): void {
    this.#rows.markWritten(row, seconds, index);
  }

  /** Returns the row of the key, or `NO_ROW`. */
  rowOf(key: ByteString, hash: number): number {
    return this.#index.find(key, hash);
  }

  leaseAt(row: number, key: ByteString): Lease {
    return this.#rows.leaseAt(row, key);
  }

  /** Adds a row to the expiry queue unless it is already there or its lease never expires. */
  scheduleExpiry(row: number): void {
    if (this.#rows.serverExpiresAtMs(row) !== NEVER && !this.#expiry.has(row))
      this.#expiry.add(row);
  }

  /**
   * Adds a lease for a new key, and returns its row.
   *
   * @param isRestored whether it comes from a checkpoint. It is then packed at once.
   */
  insert(lease: Lease, hash: number, isRestored: boolean): number {
    const row = this.#rows.add(lease, isRestored);
    this.#index.add(row, hash);
    this.list.add(row);
    this.kindCounts[kindOf(lease)] += 1;
    if (lease.serverExpiresAtMs !== NEVER) {
      this.#expiry.add(row);
      this.#expiringCount += 1;
    }
    return row;
  }

  /** Replaces `previous`, the lease in `row`, with another lease for the same key. */
  replace(row: number, previous: Lease, lease: Lease): void {
    this.#expiringCount += countExpiring(lease) - countExpiring(previous);
    this.kindCounts[kindOf(previous)] -= 1;
    this.kindCounts[kindOf(lease)] += 1;
    const isMoved = lease.serverExpiresAtMs !== previous.serverExpiresAtMs;
    if (isMoved && this.#expiry.has(row)) this.#expiry.remove(row);
    this.#rows.update(row, previous, lease);
    this.scheduleExpiry(row);
  }

  remove(row: number, lease: Lease, hash: number): void {
    this.#index.remove(row, hash);
    this.list.remove(row);
    this.kindCounts[kindOf(lease)] -= 1;
    this.#expiringCount -= countExpiring(lease);
    if (this.#expiry.has(row)) this.#expiry.remove(row);
    this.#rows.free(row, lease);
  }
}

function countExpiring(lease: Lease): number {
  return lease.serverExpiresAtMs === NEVER ? 0 : 1;
}

/**
 * Shared by all unused and flushed databases, and never modified. A process has thousands of
 * databases, most of which are never used.
 */
const EMPTY = new Database(-1, () => 0);
