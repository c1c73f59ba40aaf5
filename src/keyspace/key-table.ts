import type { ByteString } from '../base/byte-string.ts';

/**
 * A map for keys that come and go all the time. A `Map` would hash each new string again, outside
 * optimized code, and read other keys to find that one is missing. This table uses the hash that
 * the command's other lookups share, and probes an array of hashes. It keeps no order.
 */
export class KeyTable<Value> {
  readonly #hashOf: (key: ByteString) => number;
  /** 0 in free slots. At most half of them are used, and their number is a power of two. */
  #hashes = new Int32Array(slotCountMin);
  #keys = emptySlots<ByteString>(slotCountMin);
  #values = emptySlots<Value>(slotCountMin);
  #size = 0;
  /** The largest size, and the number of deletions, since the capacity was last checked. */
  #peakSize = 0;
  #deletionCount = 0;

  constructor(hashOf: (key: ByteString) => number) {
    this.#hashOf = hashOf;
  }

  get size(): number {
    return this.#size;
  }

  get(key: ByteString): Value | undefined {
    return this.#size === 0 ? undefined : this.#values[this.#slotOf(key, this.#tagOf(key))];
  }

  /** Returns the value that the key had before. */
  set(key: ByteString, value: Value): Value | undefined {
    if (2 * this.#size >= this.#hashes.length) this.#resize(2 * this.#hashes.length);
    const hash = this.#tagOf(key);
    const at = this.#slotOf(key, hash);
    const previous = this.#values[at];
    if (this.#hashes[at] === 0) this.#size += 1;
    this.#peakSize = Math.max(this.#peakSize, this.#size);
    this.#fill(at, hash, key, value);
    return previous;
  }

  /** Returns whether the table had the key. */
  delete(key: ByteString): boolean {
    if (this.#size === 0) return false;
    const hashes = this.#hashes;
    const mask = hashes.length - 1;
    let hole = this.#slotOf(key, this.#tagOf(key));
    if (hashes[hole] === 0) return false;
    // Move later keys into the hole where possible, so that no lookup stops there too early.
    for (let at = (hole + 1) & mask; hashes[at] !== 0; at = (at + 1) & mask) {
      const hash = hashes[at] ?? 0;
      if (((at - homeOf(hash)) & mask) < ((at - hole) & mask)) continue;
      this.#fill(hole, hash, this.#keys[at], this.#values[at]);
      hole = at;
    }
    this.#fill(hole, 0, undefined, undefined);
    this.#size -= 1;
    this.#maybeShrink();
    return true;
  }

  /** The table must not change during an iteration. */
  *values(): Iterable<Value> {
    for (const value of this.#values) if (value !== undefined) yield value;
  }

  #tagOf(key: ByteString): number {
    return this.#hashOf(key) | 1;
  }

  /** Returns the slot of the key, or the free slot for it. */
  #slotOf(key: ByteString, hash: number): number {
    const hashes = this.#hashes;
    const mask = hashes.length - 1;
    let at = homeOf(hash) & mask;
    while (hashes[at] !== 0 && (hashes[at] !== hash || this.#keys[at] !== key))
      at = (at + 1) & mask;
    return at;
  }

  #fill(at: number, hash: number, key: ByteString | undefined, value: Value | undefined): void {
    this.#hashes[at] = hash;
    this.#keys[at] = key;
    this.#values[at] = value;
  }

  /** A table that fills and empties in every turn keeps its capacity. */
  #maybeShrink(): void {
    const { length } = this.#hashes;
    this.#deletionCount += 1;
    const isHuge = this.#size === 0 && length > slotCountKept;
    if (this.#deletionCount < length && !isHuge) return;
    if (isHuge) this.#resize(slotCountKept);
    else if (length > slotCountMin && 16 * this.#peakSize < length) this.#resize(length / 2);
    this.#deletionCount = 0;
    this.#peakSize = this.#size;
  }

  #resize(slotCount: number): void {
    const [hashes, keys, values] = [this.#hashes, this.#keys, this.#values];
    this.#hashes = new Int32Array(slotCount);
    this.#keys = emptySlots(slotCount);
    this.#values = emptySlots(slotCount);
    for (let at = 0; at < hashes.length; at += 1) {
      const [hash = 0, key] = [hashes[at], keys[at]];
      if (key !== undefined) this.#fill(this.#slotOf(key, hash), hash, key, values[at]);
    }
  }
}

const slotCountMin = 8;

const slotCountKept = 16_384;

function homeOf(hash: number): number {
  return hash >>> 1;
}

function emptySlots<Item>(count: number): (Item | undefined)[] {
  return new Array<Item | undefined>(count).fill(undefined);
}
