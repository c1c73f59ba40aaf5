import { limits } from '../../base/limits.ts';
import { type LuaValue, ScriptLimitExceeded } from './value.ts';

/** Estimated memory use in V8 of a table, a slot in its array part, and a slot in its hash part. */
export const tableBytes = 96;

export const arraySlotBytes = 16;

export const hashSlotBytes = 48;

const KEY_TOO_LONG = new ScriptLimitExceeded(
  `Script stopped: a table key was longer than ${limits.keyBytesMax} bytes`,
);

/** Rehashing counts one step per 2^3 slots of the array part. */
const rehashArrayShift = 3;

/**
 * A Lua table. Its array part and hash part grow as in Lua 5.1: when a key doesn't fit into the
 * hash part, both parts get new sizes, so that more than half of the array is used. Scripts can
 * observe the sizes, because they determine which border `#` returns for a table with holes.
 *
 * The hash part keeps its keys in insertion order. A key whose value is set to nil keeps its slot
 * until the next rehash, so a script may clear fields while it traverses the table.
 */
export class LuaTable {
  metatable: LuaTable | undefined = undefined;
  /** Set for the libraries, which all scripts share. */
  readonly = false;
  /** Rehashing steps that the caller hasn't counted yet. */
  uncountedSteps = 0;
  /** The values of the keys 1 to `#array.length`. */
  #array: LuaValue[];
  #slotByKey: Map<LuaValue, number> | undefined = undefined;
  #keys: LuaValue[] | undefined = undefined;
  #values: LuaValue[] | undefined = undefined;
  #capacity: number;

  constructor(arraySize = 0, hashSize = 0) {
    this.#array = arraySize === 0 ? [] : new Array<LuaValue>(arraySize).fill(undefined);
    this.#capacity = hashSize === 0 ? 0 : powerOfTwoFrom(hashSize);
  }

  /**
   * Creates a table with the keys 1 to `values.length`. It has the same size as if they had been
   * set one by one.
   */
  static fromList(values: readonly LuaValue[]): LuaTable {
    const table = new LuaTable();
    const array = values.slice();
    const size = array.length === 0 ? 0 : powerOfTwoFrom(array.length);
    while (array.length < size) array.push(undefined);
    table.#array = array;
    return table;
  }

  get(key: LuaValue): LuaValue {
    if (typeof key === 'number') {
      const index = key - 1;
      if (index >= 0 && index < this.#array.length && Number.isInteger(index)) {
        return this.#array[index];
      }
    }
    return this.#slotByKey === undefined ? undefined : this.#find(key);
  }

  /** Returns the value of a string key, which is always in the hash part. */
  getField(key: string): LuaValue {
    return this.#slotByKey === undefined ? undefined : this.#find(key);
  }

  /**
   * Sets the value of a key, which must not be nil or NaN. As in Lua 5.1, a new key takes a slot
   * even if its value is nil. Returns the estimated growth in bytes.
   */
  set(key: LuaValue, value: LuaValue): number {
    if (typeof key === 'number') {
      const index = key - 1;
      if (index >= 0 && index < this.#array.length && Number.isInteger(index)) {
        this.#array[index] = value;
        return 0;
      }
    }
    const slot = this.#slotByKey?.get(key);
    if (slot !== undefined && this.#values !== undefined) {
      this.#values[slot] = value;
      return 0;
    }
    const before = this.bytes;
    this.#insert(key, value);
    return Math.max(0, this.bytes - before);
  }

  /** The estimated memory use. */
  get bytes(): number {
    const hashCount = this.#keys?.length ?? 0;
    return tableBytes + this.#array.length * arraySlotBytes + hashCount * hashSlotBytes;
  }

  /** Makes room for `size` keys in the array part, as a table constructor does. */
  growArray(size: number): void {
    if (size > this.#array.length) this.#resize(size, this.#capacity);
  }

  /**
   * Returns a border: an n such that t[n] isn't nil and t[n + 1] is nil. If there are several,
   * returns the same one as Lua 5.1.
   */
  border(): number {
    const size = this.#array.length;
    if (size > 0 && this.#array[size - 1] === undefined) {
      return binarySearch(0, size, (index) => this.#array[index - 1] === undefined);
    }
    if (this.#capacity === 0) return size;
    let low = size;
    let high = size + 1;
    while (this.get(high) !== undefined) {
      low = high;
      high *= 2;
    }
    return binarySearch(low, high, (index) => this.get(index) === undefined);
  }

  /**
   * Returns the next position that has a value, or 0 if there is none. Pass 0 to get the first one.
   * Positions stay valid until a key is added.
   */
  nextPosition(position: number): number {
    const arraySize = this.#array.length;
    let next = position + 1;
    for (; next <= arraySize; next += 1) {
      if (this.#array[next - 1] !== undefined) return next;
    }
    const values = this.#values;
    if (values === undefined) return 0;
    for (; next - arraySize <= values.length; next += 1) {
      if (values[next - arraySize - 1] !== undefined) return next;
    }
    return 0;
  }

  /** Returns the position of a key: 0 for nil, and undefined if the key has no slot. */
  positionOf(key: LuaValue): number | undefined {
    if (key === undefined) return 0;
    if (typeof key === 'number') {
      if (key >= 1 && key <= this.#array.length && Number.isInteger(key)) return key;
    }
    const slot = this.#slotByKey?.get(key);
    return slot === undefined ? undefined : this.#array.length + slot + 1;
  }

  keyAt(position: number): LuaValue {
    if (position <= this.#array.length) return position;
    return this.#keys?.[position - this.#array.length - 1];
  }

  valueAt(position: number): LuaValue {
    if (position <= this.#array.length) return this.#array[position - 1];
    return this.#values?.[position - this.#array.length - 1];
  }

  /** The number of slots, including unused ones; a traversal visits all of them. */
  get slotCount(): number {
    return this.#array.length + (this.#keys?.length ?? 0);
  }

  #find(key: LuaValue): LuaValue {
    const slot = this.#slotByKey?.get(key);
    return slot === undefined ? undefined : this.#values?.[slot];
  }

  #insert(key: LuaValue, value: LuaValue): void {
    if (typeof key === 'string' && key.length > limits.keyBytesMax) throw KEY_TOO_LONG;
    if ((this.#keys?.length ?? 0) >= this.#capacity) {
      this.#rehash(key);
      if (typeof key === 'number' && arrayIndexOf(key) !== 0 && key <= this.#array.length) {
        this.#array[key - 1] = value;
        return;
      }
    }
    this.#append(key, value);
  }

  #append(key: LuaValue, value: LuaValue): void {
    this.#slotByKey ??= new Map();
    this.#keys ??= [];
    this.#values ??= [];
    this.#slotByKey.set(key, this.#keys.length);
    this.#keys.push(key);
    this.#values.push(value);
  }

  /** Resizes both parts for the existing keys and `newKey` (ltable.c, `rehash`). */
  #rehash(newKey: LuaValue): void {
    const countByPower: number[] = [];
    let total = 1;
    let integerCount = countInteger(countByPower, newKey);
    for (let index = 0; index < this.#array.length; index += 1) {
      if (this.#array[index] === undefined) continue;
      total += 1;
      integerCount += countInteger(countByPower, index + 1);
    }
    const keys = this.#keys ?? [];
    this.uncountedSteps += (this.#array.length >>> rehashArrayShift) + keys.length;
    for (let slot = 0; slot < keys.length; slot += 1) {
      if (this.#values?.[slot] === undefined) continue;
      total += 1;
      integerCount += countInteger(countByPower, keys[slot]);
    }
    const { arraySize, inArray } = chooseArraySize(countByPower, integerCount);
    this.#resize(arraySize, total - inArray);
  }

  #resize(arraySize: number, hashSize: number): void {
    const keys = this.#keys ?? [];
    const values = this.#values ?? [];
    const moved = this.#array.splice(arraySize);
    while (this.#array.length < arraySize) this.#array.push(undefined);
    this.#slotByKey = undefined;
    this.#keys = undefined;
    this.#values = undefined;
    this.#capacity = hashSize === 0 ? 0 : powerOfTwoFrom(hashSize);
    for (const [offset, value] of moved.entries()) {
      if (value !== undefined) this.#append(arraySize + offset + 1, value);
    }
    for (const [slot, key] of keys.entries()) {
      const value = values[slot];
      if (value === undefined) continue;
      const index = arrayIndexOf(key);
      if (index !== 0 && index <= arraySize) this.#array[index - 1] = value;
      else this.#append(key, value);
    }
  }
}

/** The maximum size of the array part (ltable.c, MAXASIZE). */
const arraySizeMax = 2 ** 26;

/** Returns the key if it can be an index in an array part, and 0 otherwise. */
function arrayIndexOf(key: LuaValue): number {
  if (typeof key !== 'number') return 0;
  return key >= 1 && key <= arraySizeMax && Number.isInteger(key) ? key : 0;
}

/**
 * Counts an integer key k under the power p for which 2^(p-1) < k <= 2^p. Returns 1 if it counted
 * the key, and 0 otherwise.
 */
function countInteger(countByPower: number[], key: LuaValue): 0 | 1 {
  const index = arrayIndexOf(key);
  if (index === 0) return 0;
  const power = index === 1 ? 0 : 32 - Math.clz32(index - 1);
  countByPower[power] = (countByPower[power] ?? 0) + 1;
  return 1;
}

/**
 * Returns the largest power of two such that an array part of this size would be more than half
 * full.
 */
function chooseArraySize(
  countByPower: readonly number[],
  integerCount: number,
): { readonly arraySize: number; readonly inArray: number } {
  let arraySize = 0;
  let inArray = 0;
  let below = 0;
  for (let power = 0; 2 ** power < integerCount * 2; power += 1) {
    below += countByPower[power] ?? 0;
    if (below > 2 ** power / 2) {
      arraySize = 2 ** power;
      inArray = below;
    }
    if (below === integerCount) break;
  }
  return { arraySize, inArray };
}

/** Returns a border between `low`, whose value isn't nil, and `high`, whose value is nil. */
function binarySearch(low: number, high: number, isNil: (index: number) => boolean): number {
  let left = low;
  let right = high;
  while (right - left > 1) {
    const middle = Math.floor((left + right) / 2);
    if (isNil(middle)) right = middle;
    else left = middle;
  }
  return left;
}

function powerOfTwoFrom(count: number): number {
  return 2 ** (count <= 1 ? 0 : 32 - Math.clz32(count - 1));
}
