import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Lease } from './lease.ts';

/** A key, and its owner as the value. */
type Owned = Pick<Lease, 'db' | 'key' | 'value'>;

/** The numbers of a slot: a second hash, the log time and the node. */
const slotLength = 3;

/**
 * The latest releases of leases whose grant names a node, so that a release which its client sends
 * again through another node can get the first reply. Such a release stores nothing in the log.
 *
 * The table has a fixed size, and a release displaces the one in its slot. A request that finds
 * nothing gets the reply of Redis.
 */
export class RecentReleases {
  #slots: Float64Array | undefined;
  /** The results of `#hash`. */
  #start = 0;
  #check = 0;

  add(lease: Owned, nodeId: number, atMs: number): void {
    this.#slots ??= new Float64Array(slotLength * limits.recentReleaseCountMax);
    this.#hash(lease);
    this.#slots[this.#start] = this.#check;
    this.#slots[this.#start + 1] = atMs;
    this.#slots[this.#start + 2] = nodeId;
  }

  /** Forgets a release, because its owner has acquired the key again. */
  delete(lease: Owned): void {
    if (this.#slots !== undefined && this.nodeOf(lease, 0) !== 0) this.#slots[this.#start + 2] = 0;
  }

  /** Returns the node of the lease if it was released at this log time or later, or 0. */
  nodeOf(lease: Owned, sinceMs: number): number {
    const slots = this.#slots;
    if (slots === undefined) return 0;
    this.#hash(lease);
    const isFound = slots[this.#start] === this.#check && (slots[this.#start + 1] ?? 0) >= sinceMs;
    return isFound ? (slots[this.#start + 2] ?? 0) : 0;
  }

  /** Computes 53 bits from two multiplicative hashes. */
  #hash({ db, key, value }: Owned): void {
    const seed = (key.length << 8) + db;
    const low = mix(value, mix(key, seed, 0x9e3779b1), 0x9e3779b1);
    const high = mix(value, mix(key, seed, 0x85ebca6b), 0x85ebca6b);
    this.#start = slotLength * (low % limits.recentReleaseCountMax);
    this.#check = high * 2 ** 21 + (low >>> 11);
  }
}

function mix(text: ByteString, seed: number, factor: number): number {
  let hash = seed;
  for (let at = 0; at < text.length; at += 1) {
    hash = Math.imul(hash ^ text.charCodeAt(at), factor);
    hash ^= hash >>> 15;
  }
  return hash >>> 0;
}
