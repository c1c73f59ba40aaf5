import type { ByteString } from '../base/byte-string.ts';
import { type Lease, valueTypes } from './lease.ts';

/**
 * An incremental hash of a database: the sum of the hashes of its leases, in two 32-bit halves. It
 * verifies checkpoints and snapshots when they are read, and running replicas compare it.
 */
export class StateHash {
  #high = 0;
  #low = 0;
  /** The parts of the state that `digest` lacks, because its stored values must stay valid. */
  #rest = 0;
  /** The lease that was hashed last, whose next version often has the same long value. */
  #latest: Lease | undefined;
  #latestText = 0;
  #latestGrant = 0;

  add(lease: Lease): void {
    this.#count(lease, 1);
  }

  remove(lease: Lease): void {
    this.#count(lease, -1);
  }

  addHash(other: StateHash): void {
    this.#high = (this.#high + other.#high) | 0;
    this.#low = (this.#low + other.#low) | 0;
    this.addRest(other.#rest);
  }

  addRest(hash: number): void {
    this.#rest = (this.#rest + hash) | 0;
  }

  /** 16 hexadecimal digits, all 0 if there are no leases. */
  get digest(): string {
    return hex32(this.#high) + hex32(this.#low);
  }

  /** Also covers grants, tokens and scripts. If its value changes, raise `fingerprintVersion`. */
  get fingerprint(): string {
    return this.digest + hex32(this.#rest);
  }

  #count(lease: Lease, sign: 1 | -1): void {
    if (!hasSameText(lease, this.#latest)) this.#latestText = hashText(lease);
    if (lease.grant !== this.#latest?.grant) this.#latestGrant = hashBytes(lease.grant, 1);
    this.#latest = lease;
    const text = this.#latestText;
    this.#low = (this.#low + sign * mix(text, lease.token, lease.expiresAtMs)) | 0;
    this.#high = (this.#high + sign * mix(~text, lease.serverExpiresAtMs, lease.db)) | 0;
    this.#rest = (this.#rest + sign * Math.imul(this.#latestGrant, text | 1)) | 0;
  }
}

/** The hash of a state at one time. Leases are immutable, so they can be hashed later, in steps. */
export class PendingDigest {
  readonly #hash = new StateHash();
  readonly #groups: LeaseGroup[] = [];

  /** @param rest the hash of the state apart from its leases */
  constructor(rest = 0) {
    this.#hash.addRest(rest);
  }

  get isComplete(): boolean {
    return this.#groups.length === 0;
  }

  addHash(hash: StateHash): void {
    this.#hash.addHash(hash);
  }

  addGroup(group: LeaseGroup): void {
    this.#groups.push(group);
  }

  /** Hashes about so many leases, and returns the unused part of that number. */
  advance(count: number): number {
    let leftCount = count;
    while (leftCount > 0 && !this.isComplete) {
      const leases = this.#groups.pop()?.() ?? [];
      for (const lease of leases) this.#hash.add(lease);
      leftCount -= groupCost + leases.length;
    }
    return leftCount;
  }

  finish(): StateHash {
    this.advance(Number.POSITIVE_INFINITY);
    return this.#hash;
  }
}

/** Returns the same leases, whenever it is called. */
export type LeaseGroup = () => readonly Lease[];

/** Reading a group takes as long as hashing so many leases. */
const groupCost = 4;

function hasSameText({ key, type, value, elements }: Lease, other: Lease | undefined): boolean {
  return (
    key === other?.key &&
    type === other.type &&
    elements === other.elements &&
    value === other.value
  );
}

/** Returns the 32-bit FNV-1a hash of the key, type and value, with the hash of the elements. */
function hashText({ key, type, value, elements }: Lease): number {
  const hash = hashBytes(key, 0x811c9dc5 | 0) ^ (elements?.digest ?? 0);
  return hashBytes(value, Math.imul(hash ^ (0x1ff + valueTypes.indexOf(type)), fnvPrime));
}

/**
 * Hashes the bytes that the log would store for the text. Copies long strings to a buffer first,
 * because reading them from there takes half the time.
 */
export function hashBytes(text: ByteString, seed: number): number {
  let hash = seed;
  if (text.length < longStringBytes) {
    for (let at = 0; at < text.length; at += 1) {
      hash = Math.imul(hash ^ (text.charCodeAt(at) & 0xff), fnvPrime);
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
export function mix(hash: number, first: number, second: number): number {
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
