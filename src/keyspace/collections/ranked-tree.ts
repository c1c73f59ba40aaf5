import { assert } from '../../base/errors.ts';
import type { Element } from './element.ts';

type Compare = (one: Element, other: Element) => number;

/**
 * An immutable B-tree of elements that also finds them by rank. A change returns a new tree, which
 * shares all nodes with this one except those on one path. Each node is itself a tree, so a small
 * tree is just one array. All calls on a tree must pass the same `compare`.
 */
export class RankedTree {
  /** The elements of a leaf, or the last element of each child. Versions may share the array. */
  readonly #items: readonly Element[];
  /** Undefined in a leaf. All leaves have the same depth, and only a root can be empty. */
  readonly #children: readonly RankedTree[] | undefined;
  readonly size: number;

  private constructor(
    items: readonly Element[],
    children: readonly RankedTree[] | undefined,
    size: number,
  ) {
    this.#items = items;
    this.#children = children;
    this.size = size;
  }

  /** @param items distinct and in order */
  static ofSorted(items: readonly Element[]): RankedTree {
    let level = inGroups(items).map((group) => new RankedTree(group, undefined, group.length));
    while (level.length > 1) level = inGroups(level).map(RankedTree.above);
    return level[0] ?? new RankedTree([], undefined, 0);
  }

  /** Returns the elements if the tree is a single array. */
  findArray(): readonly Element[] | undefined {
    return this.#children === undefined ? this.#items : undefined;
  }

  /** Returns the element that compares equal to `probe`. */
  find(probe: Element, compare: Compare): Element | undefined {
    const at = search(this.#items, probe, compare);
    return at >= 0 ? this.#items[at] : this.#children?.[~at]?.find(probe, compare);
  }

  at(rank: number): Element | undefined {
    if (rank < 0 || rank >= this.size) return undefined;
    if (this.#children === undefined) return this.#items[rank];
    let rest = rank;
    for (const child of this.#children) {
      if (rest < child.size) return child.at(rest);
      rest -= child.size;
    }
    return undefined;
  }

  /** Returns the number of elements before the first one that fails `test`, by binary search. */
  countWhile(test: (item: Element) => boolean): number {
    const children = this.#children;
    const passed = countPassing(this.#items, test);
    if (children === undefined) return passed;
    let count = children[passed]?.countWhile(test) ?? 0;
    for (let at = 0; at < passed; at += 1) count += children[at]?.size ?? 0;
    return count;
  }

  /** Returns the elements from rank `start` up to, but not including, rank `end`. */
  slice(start: number, end: number): Element[] {
    if (this.#children === undefined) {
      return this.#items.slice(Math.max(0, start), Math.max(0, end));
    }
    const items: Element[] = [];
    this.#collect(start, end, items);
    return items;
  }

  /** Returns a tree with the element, which replaces an equal one. */
  with(item: Element, compare: Compare): RankedTree {
    const root = this.#with(item, compare);
    return root.#items.length > widthMax ? RankedTree.above(root.#split()) : root;
  }

  /** Returns a tree without the element, which this one must have. */
  without(item: Element, compare: Compare): RankedTree {
    const root = this.#without(item, compare);
    return root.#children?.length === 1 ? getAt(root.#children, 0) : root;
  }

  /** Returns a tree with the elements that pass `test`. Takes O(n). */
  filter(test: (item: Element) => boolean): RankedTree {
    return RankedTree.ofSorted(this.slice(0, this.size).filter(test));
  }

  /**
   * Returns the elements that only this tree has, and those that only `other` has. Compares them by
   * identity, and skips the nodes that both trees share.
   */
  differences(other: RankedTree, compare: Compare): readonly [own: Element[], others: Element[]] {
    const compareNodes = (one: RankedTree, next: RankedTree): number =>
      one.size === 0 || next.size === 0 ? 0 : compare(one.#last(), next.#last());
    const childrenOf = (node: RankedTree): readonly RankedTree[] => node.#children ?? [];
    const itemsOf = (node: RankedTree): readonly Element[] => node.#items;
    const [ownHeight, otherHeight] = [this.#height(), other.#height()];
    let [own, others]: readonly [RankedTree[], RankedTree[]] = [[this], [other]];
    for (let height = Math.max(ownHeight, otherHeight); height > 0; height -= 1) {
      if (height <= ownHeight) own = own.flatMap(childrenOf);
      if (height <= otherHeight) others = others.flatMap(childrenOf);
      [own, others] = withoutShared(own, others, compareNodes);
    }
    return withoutShared(own.flatMap(itemsOf), others.flatMap(itemsOf), compare);
  }

  /** @param start like `end`, relative to the first element of this node */
  #collect(start: number, end: number, items: Element[]): void {
    if (this.#children === undefined) {
      const last = Math.min(end, this.size);
      for (let at = Math.max(0, start); at < last; at += 1) items.push(getAt(this.#items, at));
      return;
    }
    let before = 0;
    for (const child of this.#children) {
      if (before >= end) return;
      if (before + child.size > start) child.#collect(start - before, end - before, items);
      before += child.size;
    }
  }

  /** The result may be too wide, and its parent splits it. */
  #with(item: Element, compare: Compare): RankedTree {
    const items = this.#items;
    const children = this.#children;
    const found = search(items, item, compare);
    if (children === undefined) {
      const changed = found >= 0 ? replaced(items, found, item) : items.toSpliced(~found, 0, item);
      return new RankedTree(changed, undefined, changed.length);
    }
    const at = found >= 0 ? found : Math.min(~found, items.length - 1);
    return this.#withChild(children, at, getAt(children, at).#with(item, compare));
  }

  /** The result may be too narrow, and its parent joins it with a neighbor. */
  #without(item: Element, compare: Compare): RankedTree {
    const children = this.#children;
    const found = search(this.#items, item, compare);
    if (children === undefined) {
      assert(found >= 0, 'the tree has the element');
      return new RankedTree(this.#items.toSpliced(found, 1), undefined, this.size - 1);
    }
    const at = found >= 0 ? found : ~found;
    return this.#withChild(children, at, getAt(children, at).#without(item, compare));
  }

  #withChild(children: readonly RankedTree[], at: number, child: RankedTree): RankedTree {
    const width = child.#items.length;
    if (width > widthMax) return RankedTree.above(children.toSpliced(at, 1, ...child.#split()));
    const changed = replaced(children, at, child);
    if (width < widthMin) {
      const first = Math.max(0, at - 1);
      const joined = getAt(changed, first).#join(getAt(changed, first + 1));
      const nodes = joined.#items.length > widthMax ? joined.#split() : [joined];
      return RankedTree.above(changed.toSpliced(first, 2, ...nodes));
    }
    const last = child.#last();
    const items = this.#items[at] === last ? this.#items : replaced(this.#items, at, last);
    return new RankedTree(items, changed, this.size + child.size - getAt(children, at).size);
  }

  #split(): RankedTree[] {
    if (this.#children !== undefined) return inGroups(this.#children).map(RankedTree.above);
    return inGroups(this.#items).map((group) => new RankedTree(group, undefined, group.length));
  }

  #join(next: RankedTree): RankedTree {
    const children = this.#children?.concat(next.#children ?? []);
    return new RankedTree(this.#items.concat(next.#items), children, this.size + next.size);
  }

  #last(): Element {
    return getAt(this.#items, this.#items.length - 1);
  }

  #height(): number {
    return this.#children === undefined ? 0 : 1 + getAt(this.#children, 0).#height();
  }

  private static above(children: readonly RankedTree[]): RankedTree {
    const items = children.map((child) => child.#last());
    const size = children.reduce((sum, child) => sum + child.size, 0);
    return new RankedTree(items, children, size);
  }
}

/** A change copies one node on each level, so nodes are narrow. A root may have fewer entries. */
const widthMax = 16;
const widthMin = 4;

/** Divides entries evenly among as few nodes as possible. */
function inGroups<Entry>(entries: readonly Entry[]): Entry[][] {
  const count = Math.ceil(entries.length / widthMax);
  const groups: Entry[][] = [];
  for (let at = 0, start = 0; at < count; at += 1) {
    const end = Math.floor(((at + 1) * entries.length) / count);
    groups.push(entries.slice(start, end));
    start = end;
  }
  return groups;
}

/** Returns the position of the equal element, or the complement (`~`) of the place for one. */
function search(items: readonly Element[], probe: Element, compare: Compare): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const item = getAt(items, middle);
    const order = item === probe ? 0 : compare(item, probe);
    if (order === 0) return middle;
    if (order < 0) low = middle + 1;
    else high = middle;
  }
  return ~low;
}

function countPassing(items: readonly Element[], test: (item: Element) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (test(getAt(items, middle))) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Removes the entries that two sorted lists both contain. */
function withoutShared<Entry>(
  own: readonly Entry[],
  others: readonly Entry[],
  compare: (one: Entry, other: Entry) => number,
): readonly [own: Entry[], others: Entry[]] {
  const [onlyOwn, onlyOthers]: [Entry[], Entry[]] = [[], []];
  let otherAt = 0;
  for (const entry of own) {
    let other = others[otherAt];
    while (other !== undefined && other !== entry && compare(other, entry) <= 0) {
      onlyOthers.push(other);
      otherAt += 1;
      other = others[otherAt];
    }
    if (other === entry) otherAt += 1;
    else onlyOwn.push(entry);
  }
  return [onlyOwn, onlyOthers.concat(others.slice(otherAt))];
}

/** Like `Array.with`, which is slower. */
function replaced<Entry>(entries: readonly Entry[], at: number, entry: Entry): Entry[] {
  const copy = entries.slice();
  copy[at] = entry;
  return copy;
}

function getAt<Entry>(entries: readonly Entry[], at: number): Entry {
  const entry = entries[at];
  assert(entry !== undefined, 'a node has an entry at this position');
  return entry;
}
