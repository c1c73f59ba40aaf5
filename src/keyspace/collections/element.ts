import type { ByteString } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import { hashBytes, mix } from '../digest.ts';

/**
 * A field of a hash, an item of a list, a member of a set, or a holder (`holders.ts`). It is a
 * class because V8 changes the shape of an object literal when a score first isn't a small integer.
 */
export class Element {
  /** Unique in its collection, except in a list, where it is empty. */
  readonly name: ByteString;
  readonly value: ByteString;
  /** Orders the elements. In a hash or set it is `id`, and in a list it is a position. */
  readonly score: number;
  /** Counts the additions to the collection. Names the element's row in checkpoints. */
  readonly id: number;
  /** Orders the elements for lookups and scans. */
  readonly nameHash: number;

  constructor(name: ByteString, value: ByteString, score: number, id: number) {
    if (name !== hashedName) {
      hashedName = name;
      lastHash = hashName(name);
    }
    this.name = name;
    this.value = value;
    this.score = score;
    this.id = id;
    this.nameHash = lastHash;
  }
}

export function elementOf(name: ByteString, value: ByteString, score: number, id: number): Element {
  return new Element(name, value, score, id);
}

/** A command looks up a name before it sets it. */
let hashedName = '';
let lastHash = hashName('');

function hashName(name: ByteString): number {
  return mix(hashBytes(name, 0), 0, 0) >>> 2;
}

/**
 * Finds elements by name, several times faster than a tree or a `Map` if there are many. It uses
 * the hashes that the elements already have. Names can be chosen to collide, so it counts its work.
 */
export class NameTable<Item extends Pick<Element, 'name' | 'nameHash'>> {
  /** In the order of their addition. */
  readonly items: Item[] = [];
  /** Pairs of a hash and a position in `items` plus one, with linear probing. */
  readonly #slots: Int32Array;
  readonly #meter: Meter | undefined;

  constructor(countMax: number, meter: Meter | undefined) {
    meter?.step(countMax >>> 4);
    this.#slots = new Int32Array(4 * 2 ** (32 - Math.clz32(countMax)));
    this.#meter = meter;
  }

  find(probe: Pick<Element, 'name' | 'nameHash'>): Item | undefined {
    return this.#itemAt(this.#slotOf(probe));
  }

  /** Adds an item, unless there is one with its name. Returns that one. */
  add(item: Item): Item | undefined {
    const slot = this.#slotOf(item);
    const found = this.#itemAt(slot);
    if (found !== undefined) return found;
    this.#slots[slot] = item.nameHash;
    this.#slots[slot + 1] = this.items.push(item);
    return undefined;
  }

  #slotOf({ name, nameHash }: Pick<Element, 'name' | 'nameHash'>): number {
    const slots = this.#slots;
    const mask = slots.length - 1;
    for (let slot = (2 * nameHash) & mask; ; slot = (slot + 2) & mask) {
      if (slots[slot + 1] === 0) return slot;
      this.#meter?.step();
      if (slots[slot] === nameHash && this.#itemAt(slot)?.name === name) return slot;
    }
  }

  #itemAt(slot: number): Item | undefined {
    const position = this.#slots[slot + 1] ?? 0;
    return position === 0 ? undefined : this.items[position - 1];
  }
}

/** Returns the elements in the order of `compareNames`, several times faster than `toSorted`. */
export function sortByName(elements: readonly Element[]): Element[] {
  const { length } = elements;
  const places = new Float64Array(length);
  for (let at = 0; at < length; at += 1) places[at] = (elements[at]?.nameHash ?? 0) * length + at;
  const sorted: Element[] = [];
  for (const place of places.sort()) {
    const element = elements[place - Math.floor(place / length) * length];
    if (element !== undefined) sorted.push(element);
  }
  // Only elements with equal hashes still move.
  return sorted.sort(compareNames);
}

/** Compares by score, then by the bytes of the names, as Redis does in sorted sets. */
export function compareScores(one: Element, other: Element): number {
  if (one.score !== other.score) return one.score < other.score ? -1 : 1;
  return compareText(one.name, other.name);
}

export function compareNames(one: Element, other: Element): number {
  return one.nameHash - other.nameHash || compareText(one.name, other.name);
}

export function compareValues(one: Element, other: Element): number {
  return compareText(one.value, other.value) || compareText(one.name, other.name);
}

function compareText(one: ByteString, other: ByteString): number {
  if (one === other) return 0;
  return one < other ? -1 : 1;
}
