import type { ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { isNote, noteChannel } from './effect.ts';
import type { Keyspace } from './keyspace.ts';

/*
 * The owners that have sent `KUNLOCK … FINAL` in the last two minutes, each with the reply.
 *
 * A note in the release's own entry informs the other replicas. The table is in no checkpoint, and
 * forgets its oldest owners when it is full. A late acquisition of a forgotten owner leaves a lock
 * for one time to live, and a repeated release replies 0. Neither gives a lock two holders.
 *
 * An owner takes 20 bytes that the garbage collector doesn't see: a hash of 64 bits stands for the
 * database, the key and the owner. The records form a ring, oldest first. Each has the number of
 * the previous record in its bucket, so forgetting the oldest one changes no other.
 */

export interface OwnerOfLock {
  readonly db: number;
  readonly key: ByteString;
  readonly owner: ByteString;
}

/** The words of a record. `stamp` is twice the log time in seconds, plus the reply. */
const word = { high: 0, low: 1, previous: 2, stamp: 3, count: 4 } as const;

const capacityMin = 256;

export class EndedOwners {
  readonly #capacityMax: number;
  #capacity = 0;
  #records = new Int32Array(0);
  /** The number of each bucket's newest record. */
  #buckets = new Int32Array(0);
  /** Records have increasing numbers. Those from `#committedEnd` on are only the leader's. */
  #first = 1;
  #committedEnd = 1;
  #end = 1;
  /** The results of `#hash` and `#decode`. */
  #high = 0;
  #low = 0;

  /** @param partitionCount the partitions of a node share the limit */
  constructor(partitionCount = 1) {
    const share = Math.floor(Math.log2(limits.endedOwnerCountMax / partitionCount));
    this.#capacityMax = 2 ** Math.max(0, share);
  }

  get size(): number {
    return this.#end - this.#first;
  }

  get bytes(): number {
    return this.#records.byteLength + this.#buckets.byteLength;
  }

  has(lock: OwnerOfLock): boolean {
    if (this.size === 0) return false;
    this.#hash(lock);
    return this.#find() !== undefined;
  }

  /** Adds the note that ends an owner, unless it has ended before. Returns the first `wasHeld`. */
  end(keyspace: Pick<Keyspace, 'publish'>, lock: OwnerOfLock, wasHeld: boolean): boolean {
    this.#hash(lock);
    const first = this.#find();
    if (first === undefined) keyspace.publish(noteChannel, this.#encode(wasHeld), 'spublish');
    return first ?? wasHeld;
  }

  /** Called on the leader once the run of a release can't be rolled back anymore. */
  noteRun({ effects, nowMs }: Keyspace, firstEffect: number): void {
    for (let at = firstEffect; at < effects.length; at += 1) {
      const effect = effects[at];
      if (effect?.kind !== 'spublish' || !isNote(effect) || !isEndNote(effect.message)) continue;
      this.#add(effect.message, nowMs);
    }
  }

  /** @param isOwn whether this replica has run the release */
  commit(message: ByteString, timeMs: number, isOwn: boolean): void {
    if (!isOwn) {
      this.dropUncommitted();
      this.#add(message, timeMs);
    }
    this.#committedEnd += 1;
    assert(this.#committedEnd <= this.#end, 'a leader has recorded the releases that it commits');
  }

  /** Forgets the releases of turns that were dropped. The log brings back those that survive. */
  dropUncommitted(): void {
    const first = this.#first;
    for (; this.#end > this.#committedEnd; this.#end -= 1) {
      if (this.#end <= first) continue;
      const start = this.#startOf(this.#end - 1);
      const bucket = (this.#records[start + word.low] ?? 0) & (this.#capacity - 1);
      this.#buckets[bucket] = this.#records[start + word.previous] ?? 0;
    }
    this.#first = Math.min(first, this.#end);
    // Older records may have been overwritten, and the buckets may still have their numbers.
    if (this.#first < first) this.#resize(this.#capacity);
  }

  /** Forgets the owners whose time is over at this log time, and returns memory. */
  expire(nowMs: number): void {
    const lastStamp = 2 * Math.floor((nowMs - limits.endedOwnerMs) / 1_000);
    while (this.#first < this.#committedEnd) {
      if ((this.#records[this.#startOf(this.#first) + word.stamp] ?? 0) >= lastStamp) break;
      this.#first += 1;
    }
    if (this.#capacity > capacityMin && 8 * this.size < this.#capacity) {
      this.#resize(this.#capacity / 2);
    }
  }

  /** Returns the reply of the owner that was hashed last; undefined if it hasn't ended. */
  #find(): boolean | undefined {
    const records = this.#records;
    let number = this.#buckets[this.#low & (this.#capacity - 1)] ?? 0;
    while (number >= this.#first) {
      const start = this.#startOf(number);
      if (records[start + word.high] === this.#high && records[start + word.low] === this.#low) {
        return ((records[start + word.stamp] ?? 0) & 1) === 1;
      }
      number = records[start + word.previous] ?? 0;
    }
    return undefined;
  }

  #add(message: ByteString, timeMs: number): void {
    if (this.size === this.#capacity) {
      const capacity = Math.min(Math.max(2 * this.#capacity, capacityMin), this.#capacityMax);
      if (capacity > this.#capacity) this.#resize(capacity);
      else this.#first += 1;
    }
    // The numbers start again before they exceed 31 bits.
    if (this.#end === 2 ** 30) this.#resize(this.#capacity);
    const wasHeld = this.#decode(message);
    this.#append(this.#high, this.#low, 2 * Math.floor(timeMs / 1_000) + wasHeld);
  }

  #append(high: number, low: number, stamp: number): void {
    const start = this.#startOf(this.#end);
    const bucket = low & (this.#capacity - 1);
    this.#records[start + word.high] = high;
    this.#records[start + word.low] = low;
    this.#records[start + word.previous] = this.#buckets[bucket] ?? 0;
    this.#records[start + word.stamp] = stamp;
    this.#buckets[bucket] = this.#end;
    this.#end += 1;
  }

  /** Also numbers the records from 1 again. */
  #resize(capacity: number): void {
    const [old, oldMask, first, end] = [this.#records, this.#capacity - 1, this.#first, this.#end];
    this.#capacity = capacity;
    this.#records = new Int32Array(word.count * capacity);
    this.#buckets = new Int32Array(capacity);
    this.#committedEnd -= first - 1;
    this.#first = 1;
    this.#end = 1;
    for (let number = first; number < end; number += 1) {
      const start = word.count * (number & oldMask);
      const stamp = old[start + word.stamp] ?? 0;
      this.#append(old[start + word.high] ?? 0, old[start + word.low] ?? 0, stamp);
    }
  }

  #startOf(number: number): number {
    return word.count * (number & (this.#capacity - 1));
  }

  #hash({ db, key, owner }: OwnerOfLock): void {
    this.#high = (key.length << 8) + db;
    this.#low = ~this.#high;
    this.#mix(key);
    this.#mix(owner);
  }

  /** Each step is a bijection of the 64 bits, so texts that differ in one byte never collide. */
  #mix(text: ByteString): void {
    let [high, low] = [this.#high, this.#low];
    for (let at = 0; at < text.length; at += 1) {
      high = Math.imul(high ^ low ^ text.charCodeAt(at), 0x9e3779b1);
      high ^= high >>> 15;
      low = Math.imul(low + high, 0x85ebca6b);
      low ^= low >>> 13;
    }
    this.#high = high;
    this.#low = low;
  }

  /** A JSON string, which 0.11.0 parses and ignores. Each character has seven bits. */
  #encode(wasHeld: boolean): ByteString {
    const [high, low] = [this.#high, this.#low];
    return String.fromCharCode(
      quote,
      digitOf(high),
      digitOf(high >> 7),
      digitOf(high >> 14),
      digitOf(high >> 21),
      digitOf(high >>> 28),
      digitOf(low),
      digitOf(low >> 7),
      digitOf(low >> 14),
      digitOf(low >> 21),
      digitOf((low >>> 28) | (Number(wasHeld) << 4)),
      quote,
    );
  }

  /** Returns the reply. */
  #decode(message: ByteString): number {
    this.#high = wordAt(message, 1);
    this.#low = wordAt(message, 6);
    return (message.charCodeAt(10) >> 4) & 1;
  }
}

const quote = 0x22;

/** The doctor's notes are JSON objects. */
export function isEndNote(message: ByteString): boolean {
  return message.charCodeAt(0) === quote;
}

function digitOf(bits: number): number {
  return 0x80 | (bits & 0x7f);
}

function wordAt(message: ByteString, start: number): number {
  let bits = 0;
  for (let at = 4; at >= 0; at -= 1) bits = (bits << 7) | (message.charCodeAt(start + at) & 0x7f);
  return bits;
}
