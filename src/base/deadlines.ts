import { ChurnMap } from './churn-map.ts';
import { SortedList } from './sorted-list.ts';

interface Entry<Item> {
  readonly item: Item;
  readonly dueMs: number;
  /** Orders the items that are due at the same time. */
  readonly order: number;
}

/** Items that each have a time at which they are due. Until then, they cost no time. */
export class Deadlines<Item> {
  readonly #entries = new ChurnMap<Item, Entry<Item>>();
  readonly #sorted = new SortedList<Entry<Item>>(
    (one, other) => one.dueMs - other.dueMs || one.order - other.order,
  );
  #lastOrder = 0;

  /** Makes the item due at this time, unless it is already due earlier. */
  add(item: Item, dueMs: number): void {
    if (dueMs >= (this.#entries.get(item)?.dueMs ?? Number.POSITIVE_INFINITY)) return;
    this.delete(item);
    this.#lastOrder += 1;
    const entry = { item, dueMs, order: this.#lastOrder };
    this.#entries.set(item, entry);
    this.#sorted.add(entry);
  }

  delete(item: Item): void {
    const entry = this.#entries.get(item);
    if (entry === undefined) return;
    this.#entries.delete(item);
    this.#sorted.delete(entry);
  }

  /** Removes and returns the item that is due first; undefined if none is due yet. */
  takeDue(nowMs: number): Item | undefined {
    const { first } = this.#sorted;
    if (first === undefined || first.dueMs > nowMs) return undefined;
    this.delete(first.item);
    return first.item;
  }
}
