/** The map is copied after this many additions, or after twice its size if that is more. */
const copyAfterCount = 256;
/** Larger maps are not copied: this would take too long, and V8 rarely replaces their tables. */
const copiedSizeMax = 4096;

/**
 * A map for keys that are constantly added and deleted.
 *
 * V8 repeatedly replaces the hash table of such a map, and each old table points to its successor.
 * Once one of these tables is promoted to the old generation, everything that its successors ever
 * contained survives minor garbage collections, which then take ten times as long. Copying the map
 * occasionally breaks this chain.
 */
export class ChurnMap<Key, Value> implements Iterable<readonly [Key, Value]> {
  #map = new Map<Key, Value>();
  #addedCount = 0;

  get size(): number {
    return this.#map.size;
  }

  has(key: Key): boolean {
    return this.#map.has(key);
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  /** Iterations in progress may miss keys that are added. */
  set(key: Key, value: Value): void {
    this.#addedCount += 1;
    if (this.#addedCount > copyAfterCount) this.#maybeCopy();
    this.#map.set(key, value);
  }

  delete(key: Key): boolean {
    return this.#map.delete(key);
  }

  clear(): void {
    this.#map = new Map();
    this.#addedCount = 0;
  }

  keys(): IterableIterator<Key> {
    return this.#map.keys();
  }

  values(): IterableIterator<Value> {
    return this.#map.values();
  }

  [Symbol.iterator](): IterableIterator<[Key, Value]> {
    return this.#map[Symbol.iterator]();
  }

  #maybeCopy(): void {
    const { size } = this.#map;
    if (this.#addedCount < 2 * size) return;
    this.#addedCount = 0;
    if (size <= copiedSizeMax) this.#map = new Map(this.#map);
  }
}

/** A set for items that are constantly added and deleted; see `ChurnMap`. */
export class ChurnSet<Item> implements Iterable<Item> {
  readonly #map = new ChurnMap<Item, true>();

  get size(): number {
    return this.#map.size;
  }

  has(item: Item): boolean {
    return this.#map.has(item);
  }

  add(item: Item): void {
    this.#map.set(item, true);
  }

  delete(item: Item): boolean {
    return this.#map.delete(item);
  }

  clear(): void {
    this.#map.clear();
  }

  /** An iteration during which items are added may miss them, or return deleted ones. */
  [Symbol.iterator](): IterableIterator<Item> {
    return this.#map.keys();
  }
}
