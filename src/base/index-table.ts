/**
 * Remembers a log index for each 32-bit hash, in a fixed amount of memory. A full bucket forgets
 * its oldest hash. The table then reports too high an index for that hash, but never too low a one.
 */
export class IndexTable {
  readonly #hashes: Int32Array;
  readonly #indexes: Float64Array;
  readonly #bucketMask: number;

  /** @param capacity rounded down to a power of two */
  constructor(capacity: number) {
    const length = 2 ** Math.floor(Math.log2(Math.max(capacity, bucketLength)));
    this.#hashes = new Int32Array(length);
    this.#indexes = new Float64Array(length);
    this.#bucketMask = length - bucketLength;
  }

  /** Returns an index that is at least the highest one that `raise` has got for this hash. */
  get(hash: number): number {
    return this.#indexes[this.#slotOf(hash)] ?? 0;
  }

  /** Like `get`, but returns undefined if the table has forgotten the hash, or has never got it. */
  find(hash: number): number | undefined {
    const slot = this.#slotOf(hash);
    return this.#hashes[slot] === hash ? this.#indexes[slot] : undefined;
  }

  raise(hash: number, index: number): void {
    const slot = this.#slotOf(hash);
    this.#hashes[slot] = hash;
    this.#indexes[slot] = Math.max(this.#indexes[slot] ?? 0, index);
  }

  /** Returns the slot of the hash, or else the oldest one of its bucket. */
  #slotOf(hash: number): number {
    const indexes = this.#indexes;
    const start = hash & this.#bucketMask;
    let oldest = start;
    for (let slot = start; slot < start + bucketLength; slot += 1) {
      if (this.#hashes[slot] === hash) return slot;
      if ((indexes[slot] ?? 0) < (indexes[oldest] ?? 0)) oldest = slot;
    }
    return oldest;
  }
}

const bucketLength = 4;
