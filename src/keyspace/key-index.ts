import type { ByteString } from '../base/byte-string.ts';
import { assertFatal } from '../base/errors.ts';
import { type LeaseRows, NO_ROW } from './lease-rows.ts';

/**
 * Finds rows by key: a hash table with open addressing and linear probing. It is split into many
 * small tables, so that growing one is quick and they aren't all half empty at the same time. Each
 * slot has the hash next to the row number, because reading another row would be a cache miss.
 */
export class KeyIndex {
  readonly #rows: LeaseRows;
  readonly #tables: (Table | undefined)[] = [];
  #size = 0;

  constructor(rows: LeaseRows) {
    this.#rows = rows;
  }

  get size(): number {
    return this.#size;
  }

  /**
   * Returns the row of the key, or `NO_ROW`.
   *
   * @param hash the key's hash from `hashKey`
   */
  find(key: ByteString, hash: number): number {
    const table = this.#tables[hash & tableMask];
    if (table === undefined) return NO_ROW;
    const { slots } = table;
    const mask = slots.length - 2;
    for (let at = homeOf(hash, mask); ; at = (at + 2) & mask) {
      const row = (slots[at] ?? 0) - 1;
      if (row === NO_ROW) return NO_ROW;
      if (slots[at + 1] === hash && this.#rows.hasKey(row, key)) return row;
    }
  }

  /** Adds a row with a new key. */
  add(row: number, hash: number): void {
    const number = hash & tableMask;
    for (let at = this.#tables.length; at <= number; at += 1) this.#tables.push(undefined);
    const table = this.#tables[number] ?? { slots: new Int32Array(lengthMin), count: 0 };
    this.#tables[number] = table;
    if ((table.count + 1) * 16 > table.slots.length * 7) resize(table, 2);
    insert(table.slots, row + 1, hash);
    table.count += 1;
    this.#size += 1;
  }

  remove(row: number, hash: number): void {
    const table = this.#tables[hash & tableMask];
    assertFatal(table !== undefined, 'the index contains the row');
    const { slots } = table;
    const mask = slots.length - 2;
    let hole = homeOf(hash, mask);
    while (slots[hole] !== row + 1) {
      assertFatal(slots[hole] !== 0, 'the index contains the row');
      hole = (hole + 2) & mask;
    }
    // Move later rows into the hole where possible, so that no lookup stops there too early.
    for (let at = (hole + 2) & mask; slots[at] !== 0; at = (at + 2) & mask) {
      const followerHash = slots[at + 1] ?? 0;
      if (((at - homeOf(followerHash, mask)) & mask) < ((at - hole) & mask)) continue;
      slots[hole] = slots[at] ?? 0;
      slots[hole + 1] = followerHash;
      hole = at;
    }
    slots[hole] = 0;
    table.count -= 1;
    this.#size -= 1;
    if (slots.length > lengthMin && table.count * 16 < slots.length) resize(table, 1 / 2);
  }
}

/**
 * Returns a 32-bit hash of a key. It resembles FNV-1a, but mixes the hash after each byte, so that
 * every bit of the seed influences which keys collide.
 *
 * @param seed differs between processes, so that clients can't choose colliding keys
 */
export function hashKey(key: ByteString, seed: number): number {
  let hash = seed | 0;
  for (let at = 0; at < key.length; at += 1) {
    hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193);
    hash ^= hash >>> 15;
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

/** Exclusive upper bound for hash seeds. */
export const hashSeedMax = 2 ** 32;

interface Table {
  /**
   * Pairs of a row number plus one, or 0 for an empty slot, and a hash. The length is a power of
   * two. At most seven eighths of the slots are used.
   */
  slots: Int32Array;
  count: number;
}

/** The low bits of a hash select the table; the others select the slot in it. */
const tableBits = 8;

const tableMask = 2 ** tableBits - 1;

const lengthMin = 16;

const lengthMax = 2 ** (33 - tableBits);

function homeOf(hash: number, mask: number): number {
  return (hash >>> (tableBits - 1)) & mask;
}

function resize(table: Table, factor: number): void {
  const { slots: old } = table;
  const slots = new Int32Array(old.length * factor);
  assertFatal(slots.length <= lengthMax, 'the hash has enough bits for the table');
  for (let at = 0; at < old.length; at += 2) {
    const slot = old[at] ?? 0;
    if (slot !== 0) insert(slots, slot, old[at + 1] ?? 0);
  }
  table.slots = slots;
}

function insert(slots: Int32Array, slot: number, hash: number): void {
  const mask = slots.length - 2;
  let at = homeOf(hash, mask);
  while (slots[at] !== 0) at = (at + 2) & mask;
  slots[at] = slot;
  slots[at + 1] = hash;
}
