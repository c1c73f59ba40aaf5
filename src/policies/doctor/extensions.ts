import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs, holderTextOf } from '../../keyspace/grant.ts';
import type { Hold } from '../../keyspace/hold.ts';
import { hashKey } from '../../keyspace/key-index.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { type Client, clientOf } from './client.ts';

export interface Extension {
  /** The log time. */
  readonly atMs: number;
  /** Undefined if the holder's connection, or one with its name, has extended the lease. */
  readonly other: Client | undefined;
}

/**
 * Remembers the last extension of each hold. Every replica sees them, so they outlast a leader. The
 * memory is bounded and starts empty, so the table knows since when it is complete.
 *
 * It keeps only numbers for each hold. An object would live just long enough to reach V8's old
 * generation, so that steady renewals would cause a major collection every few seconds.
 */
export class ExtensionTable {
  readonly #countMax: number;
  #recent: Generation | undefined;
  #older: Generation | undefined;
  #recentSinceMs = 0;
  /** The table has all extensions since this time. */
  knownSinceMs = 0;

  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  /** Forgets everything, because this replica hasn't applied the entries until now. */
  restart(nowMs: number): void {
    this.#recent = undefined;
    this.#older = undefined;
    this.#recentSinceMs = nowMs;
    this.knownSinceMs = nowMs;
  }

  add(lock: Pick<Lease, 'db' | 'key'>, hold: Pick<Hold, 'grant'>, extension: Extension): void {
    const { atMs } = extension;
    // Redisson's script creates its hash and then sets the first expiry. That is no extension.
    if (atMs <= grantedAtMs(hold) || lock.key.length > limits.lockBytesMax) return;
    this.#recent ??= new Generation(this.#countMax);
    if (this.#recent.size >= this.#countMax / 2) {
      const reused = this.#older ?? new Generation(this.#countMax);
      reused.clear();
      this.#older = this.#recent;
      this.#recent = reused;
      this.knownSinceMs = this.#recentSinceMs;
      this.#recentSinceMs = atMs;
    }
    this.#recent.set(idOfHold(lock, hold), extension);
  }

  findLast(lock: Pick<Lease, 'db' | 'key'>, hold: Pick<Hold, 'grant'>): Extension | undefined {
    const id = idOfHold(lock, hold);
    return this.#recent?.find(id) ?? this.#older?.find(id);
  }
}

/** A hash table with linear probing, which its caller fills at most by half. */
class Generation {
  size = 0;
  /** 0 in free slots. */
  readonly #ids: Float64Array;
  readonly #times: Float64Array;
  /** All holds that one client has extended share its object in `#clients`. */
  readonly #others: (Client | undefined)[];
  readonly #clients = new Map<ByteString, Client>();

  constructor(slotCountMin: number) {
    const slotCount = 2 ** Math.ceil(Math.log2(slotCountMin));
    this.#ids = new Float64Array(slotCount);
    this.#times = new Float64Array(slotCount);
    this.#others = new Array<Client | undefined>(slotCount).fill(undefined);
  }

  find(id: number): Extension | undefined {
    const slot = this.#slotOf(id);
    if (this.#ids[slot] === 0) return undefined;
    return { atMs: this.#times[slot] ?? 0, other: this.#others[slot] };
  }

  set(id: number, { atMs, other }: Extension): void {
    const slot = this.#slotOf(id);
    if (this.#ids[slot] === 0) this.size += 1;
    this.#ids[slot] = id;
    this.#times[slot] = atMs;
    this.#others[slot] = other && this.#share(other);
  }

  clear(): void {
    this.size = 0;
    this.#ids.fill(0);
    this.#clients.clear();
  }

  /** Returns the slot of the id, or the free slot for it. */
  #slotOf(id: number): number {
    const ids = this.#ids;
    const mask = ids.length - 1;
    let slot = id & mask;
    while (ids[slot] !== 0 && ids[slot] !== id) slot = (slot + 1) & mask;
    return slot;
  }

  #share(client: Client): Client {
    // A few holds never fill the generation, but ever new clients may extend them.
    if (this.#clients.size >= limits.parsedClientCountMax) this.#clients.clear();
    // Neither a host nor a client's name contains a space.
    const text = `${client.host} ${client.name} ${client.user}`;
    return this.#clients.getOrInsertComputed(text, () => clientOf(client));
  }
}

/**
 * Returns a hash of 53 bits, which is never 0. The holders of one lock differ in their time of
 * acquisition or in their connection.
 */
function idOfHold({ db, key }: Pick<Lease, 'db' | 'key'>, hold: Pick<Hold, 'grant'>): number {
  // Similar seeds collide for similar texts, so the numbers are mixed before they become one.
  const seed = hashKey(holderTextOf(hold), hashKey('', hashKey('', grantedAtMs(hold)) + db));
  const low = hashKey(key, seed) >>> 0;
  const high = hashKey(key, ~seed) >>> 11;
  return high * 2 ** 32 + low || 1;
}
