/** An item's neighbours. Only its `LinkedList` changes them. */
export interface Linked<Item> {
  older: Item | undefined;
  newer: Item | undefined;
}

/**
 * Items in the order of their addition. It finds the oldest one in constant time, whereas the
 * iterator of a `Map` first skips all entries that were deleted since V8 last rebuilt the table.
 */
export class LinkedList<Item extends Linked<Item>> {
  #oldest: Item | undefined;
  #newest: Item | undefined;

  get oldest(): Item | undefined {
    return this.#oldest;
  }

  /** @param item must be in no list */
  add(item: Item): void {
    item.older = this.#newest;
    if (this.#newest === undefined) this.#oldest = item;
    else this.#newest.newer = item;
    this.#newest = item;
  }

  /** @param item must be in this list, or in none */
  delete(item: Item): void {
    const { older, newer } = item;
    if (older !== undefined) older.newer = newer;
    if (newer !== undefined) newer.older = older;
    if (this.#oldest === item) this.#oldest = newer;
    if (this.#newest === item) this.#newest = older;
    item.older = undefined;
    item.newer = undefined;
  }
}
