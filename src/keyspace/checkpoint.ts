import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { type ByteString, bytesOf } from '../base/byte-string.ts';
import { FencepostError } from '../base/errors.ts';
import { checkVersion, keyspaceVersions } from '../base/versions.ts';
import type { Base, Changes, Database, StoredTokens } from './base.ts';
import { decodeLease, encodeLease } from './effect.ts';
import { type Lease, type Token, tokenOf, valueTypes } from './lease.ts';

/**
 * A checkpoint of a base: its metadata and the rows that changed since the last checkpoint. The row
 * key of a lease is `l`, the database and the key; that of a script is `s` and the SHA-1.
 *
 * The rows can be encoded later and incrementally, but only once. They reflect the base at the time
 * of the checkpoint; see `FrozenLeases`.
 */
interface BaseCheckpoint {
  readonly meta: Buffer;
  readonly changes: Iterable<readonly [Buffer, Buffer | undefined]>;
  /**
   * Returns whether a row belongs to a flushed lease; undefined if there are no such rows. Such
   * rows can be deleted from disk at any time, because `restoreRow` skips them.
   */
  readonly isObsolete: ((row: Row) => boolean) | undefined;
}

type Row = readonly [Buffer, Buffer];

const LEASE_ROW = 'l'.charCodeAt(0);

const SCRIPT_ROW = 's'.charCodeAt(0);

/** Takes a checkpoint of the base. The next one contains only later changes. */
export function takeCheckpoint(base: Base): BaseCheckpoint {
  const { leases, scripts: changedScripts, flushedTokens, hasFlushedRows } = base.takeChanges();
  const scripts = [...changedScripts].map((sha1) => [sha1, base.scripts.get(sha1)] as const);
  return {
    meta: encodeMeta(base, flushedTokens),
    changes: rowsOf(leases.read(), scripts),
    isObsolete: hasFlushedRows ? (row) => isFlushed(row, flushedTokens) : undefined,
  };
}

/** Prepares an empty base for the rows of the checkpoint with this metadata. */
export function beginRestore(base: Base, meta: Buffer): void {
  base.restoreTokens(decodeMeta(meta));
}

/** Restores one row of a checkpoint. */
export function restoreRow(base: Base, [rowKey, value]: Row): void {
  const kind = rowKey[0];
  if (kind === LEASE_ROW) {
    base.restoreLease(leaseOfRow([rowKey, value]));
  } else if (kind === SCRIPT_ROW) {
    base.restoreScript(rowKey.toString('latin1', 1), value.toString('latin1'));
  } else {
    throw new FencepostError('DATA_DAMAGED', `unknown checkpoint row kind ${kind}`);
  }
}

/**
 * Verifies the base after all rows have been restored.
 *
 * @throws FencepostError `DATA_DAMAGED` if the rows differ from those written to the checkpoint
 */
export function endRestore(base: Base, meta: Buffer): void {
  const { digest } = decodeMeta(meta);
  if (digest !== base.stateDigest) {
    throw new FencepostError(
      'DATA_DAMAGED',
      `state hash mismatch: the checkpoint has ${digest}, its rows have ${base.stateDigest}`,
    );
  }
}

interface Meta extends StoredTokens {
  readonly digest: string;
}

/** The versions of the metadata that introduced a field. */
const flushedTokensVersion = 2;
const tokenCeilingVersion = 3;

function encodeMeta(base: Base, flushedTokens: readonly Token[]): Buffer {
  const writer = new ByteWriter(64);
  const { tokenCeiling } = base;
  writer.u8(tokenCeiling === 0 ? flushedTokensVersion : tokenCeilingVersion);
  if (tokenCeiling > 0) writer.varint(tokenCeiling);
  writer.varint(base.lastToken);
  writer.string(base.stateDigest);
  for (const token of flushedTokens) writer.varint(token);
  return writer.take();
}

/**
 * Version 1 ends after the digest: its flushes deleted their rows, so none are obsolete. Its digest
 * is still valid, because it had only strings, and `hashText` must never change for those.
 */
function decodeMeta(meta: Buffer): Meta {
  const reader = new ByteReader(meta);
  const version = reader.u8();
  checkVersion('the checkpoint', version, keyspaceVersions);
  const tokenCeiling = tokenOf(version < tokenCeilingVersion ? 0 : reader.varint());
  const lastToken = tokenOf(reader.varint());
  const digest = reader.string();
  const flushedTokens: Token[] = [];
  while (!reader.done) flushedTokens.push(tokenOf(reader.varint()));
  return { lastToken, tokenCeiling, digest, flushedTokens };
}

function isFlushed(row: Row, flushedTokens: readonly Token[]): boolean {
  if (row[0][0] !== LEASE_ROW) return false;
  const { db, token } = leaseOfRow(row);
  return token <= (flushedTokens[db] ?? 0);
}

function leaseOfRow([rowKey, value]: Row): Lease {
  return decodeLease(rowKey[1] ?? 0, rowKey.toString('latin1', 2), value);
}

function* rowsOf(
  leases: Iterable<FrozenLease>,
  scripts: readonly (readonly [ByteString, ByteString | undefined])[],
): Iterable<readonly [Buffer, Buffer | undefined]> {
  for (const { db, key, lease } of leases) {
    yield [leaseRowKey(db, key), lease === undefined ? undefined : encodeLease(lease)];
  }
  for (const [sha1, source] of scripts) {
    const rowKey = Buffer.from(`s${sha1}`, 'latin1');
    yield [rowKey, source === undefined ? undefined : bytesOf(source)];
  }
}

function leaseRowKey(db: number, key: ByteString): Buffer {
  const rowKey = Buffer.allocUnsafe(key.length + 2);
  rowKey[0] = LEASE_ROW;
  rowKey[1] = db;
  rowKey.write(key, 2, 'latin1');
  return rowKey;
}

/** A changed key and its lease, if any, at the time of the checkpoint. */
interface FrozenLease {
  readonly db: number;
  readonly key: ByteString;
  readonly lease: Lease | undefined;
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
      this.#keys.delete(db, key);
      yield { db, key, lease };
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

/**
 * An incremental hash of a database: the sum of the hashes of its leases, in two 32-bit halves. It
 * verifies checkpoints and snapshots when they are read, and the simulator uses it to compare
 * replicas.
 */
export class StateHash {
  #high = 0;
  #low = 0;
  /** The lease that was added last, which is often the next to change, and its `hashText`. */
  #latest: Lease | undefined;
  #latestText = 0;

  add(lease: Lease, text = hashText(lease)): void {
    this.#latest = lease;
    this.#latestText = text;
    this.#low = (this.#low + mix(text, lease.token, lease.expiresAtMs)) | 0;
    this.#high = (this.#high + mix(~text, lease.serverExpiresAtMs, lease.db)) | 0;
  }

  /** Replaces a lease with another one for the same key. Hashes unchanged strings only once. */
  replace(previous: Lease, lease: Lease): void {
    const text = this.#textOf(previous);
    this.remove(previous, text);
    const isSame = previous.value === lease.value && previous.type === lease.type;
    this.add(lease, isSame ? text : hashText(lease));
  }

  remove(lease: Lease, text = this.#textOf(lease)): void {
    this.#low = (this.#low - mix(text, lease.token, lease.expiresAtMs)) | 0;
    this.#high = (this.#high - mix(~text, lease.serverExpiresAtMs, lease.db)) | 0;
  }

  get high(): number {
    return this.#high;
  }

  get low(): number {
    return this.#low;
  }

  #textOf(lease: Lease): number {
    return lease === this.#latest ? this.#latestText : hashText(lease);
  }
}

/** Returns the hash of all databases as 16 hexadecimal digits, all 0 if there are no leases. */
export function digestOf(hashes: readonly StateHash[]): string {
  const high = hashes.reduce((sum, hash) => (sum + hash.high) | 0, 0);
  const low = hashes.reduce((sum, hash) => (sum + hash.low) | 0, 0);
  return hex32(high) + hex32(low);
}

/** Returns the 32-bit FNV-1a hash of the key, type and value. */
function hashText({ key, type, value }: Lease): number {
  const hash = hashBytes(key, 0x811c9dc5 | 0);
  return hashBytes(value, Math.imul(hash ^ (0x1ff + valueTypes.indexOf(type)), fnvPrime));
}

/** Copies long strings to a buffer first, because reading them from there takes half the time. */
function hashBytes(text: ByteString, seed: number): number {
  let hash = seed;
  if (text.length < longStringBytes) {
    for (let at = 0; at < text.length; at += 1) {
      hash = Math.imul(hash ^ text.charCodeAt(at), fnvPrime);
    }
    return hash;
  }
  for (let start = 0; start < text.length; start += block.length) {
    const count = block.write(text.slice(start, start + block.length), 'latin1');
    for (let at = 0; at < count; at += 1) hash = Math.imul(hash ^ (block[at] ?? 0), fnvPrime);
  }
  return hash;
}

const fnvPrime = 0x01000193;

const longStringBytes = 1024;

const block = Buffer.alloc(16 * 1024);

/** Mixes two integers of up to 53 bits into a hash, using the MurmurHash3 finalizer. */
function mix(hash: number, first: number, second: number): number {
  let mixed = finalize(hash ^ first ^ Math.floor(first / 0x1_0000_0000));
  mixed = finalize(mixed ^ second ^ Math.imul(Math.floor(second / 0x1_0000_0000), 0x9e3779b1));
  return mixed;
}

function finalize(value: number): number {
  let hash = value;
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

function hex32(value: number): string {
  return (value >>> 0).toString(16).padStart(8, '0');
}
