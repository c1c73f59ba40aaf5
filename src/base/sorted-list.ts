/**
 * Distinct items in ascending order. Adding the last item and removing the first one move no other
 * items, so a queue that is mostly served in order stays cheap. Other changes move the later items
 * with one `memmove`.
 */
export class SortedList<Item> implements Iterable<Item> {
  readonly #compare: (one: Item, other: Item) => number;
  #items: (Item | undefined)[] = [];
  /** The number of removed items at the start of `#items`. */
  #start = 0;

  constructor(compare: (one: Item, other: Item) => number) {
    this.#compare = compare;
  }

  get size(): number {
    return this.#items.length - this.#start;
  }

  get first(): Item | undefined {
    return this.#items[this.#start];
  }

  get last(): Item | undefined {
    return this.#items.at(-1);
  }

  add(item: Item): void {
    const { last } = this;
    if (last !== undefined && this.#compare(last, item) < 0) return void this.#items.push(item);
    const at = this.#positionOf(item);
    if (this.#items[at] === item) return;
    // Most lists never get a second item, and `splice` would reserve room for 17.
    if (this.#items.length === 0) this.#items = [item];
    else if (at > 0 && at === this.#start) this.#items[--this.#start] = item;
    else this.#items.splice(at, 0, item);
  }

  delete(item: Item): void {
    const at = this.first === item ? this.#start : this.#positionOf(item);
    if (this.#items[at] !== item) return;
    if (at === this.#start) this.#items[this.#start++] = undefined;
    else this.#items.splice(at, 1);
    if (this.#start <= this.size) return;
    this.#items = this.#items.slice(this.#start);
    this.#start = 0;
  }

  /** Returns the number of smaller items. */
  rankOf(item: Item): number {
    return this.#positionOf(item) - this.#start;
  }

  *[Symbol.iterator](): Iterator<Item> {
    for (let at = this.#start; at < this.#items.length; at += 1) {
      const item = this.#items[at];
      if (item !== undefined) yield item;
    }
  }

  /** Returns the position of the first item that isn't smaller. */
  #positionOf(item: Item): number {
    let low = this.#start;
    let high = this.#items.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const other = this.#items[middle];
      if (other !== undefined && this.#compare(other, item) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
