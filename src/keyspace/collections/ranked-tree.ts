import { BTreeEx } from 'sorted-btree/extended/index.js';

/**
 * A sorted set of objects that also finds them by rank. A copy takes constant time, and shares its
 * nodes with the original until one of them changes.
 */
export class RankedTree<Item> {
  readonly #tree: Tree<Item>;

  private constructor(tree: Tree<Item>) {
    this.#tree = tree;
  }

  static empty<Item>(compare: (one: Item, other: Item) => number): RankedTree<Item> {
    return new RankedTree(new BTreeEx<Item, Item>(undefined, compare, nodeSizeMax));
  }

  /** @param items distinct and in order */
  static ofSorted<Item>(
    items: Item[],
    compare: (one: Item, other: Item) => number,
  ): RankedTree<Item> {
    return new RankedTree(BTreeEx.bulkLoad(items, items, nodeSizeMax, compare));
  }

  get size(): number {
    return this.#tree.size;
  }

  copy(): RankedTree<Item> {
    return new RankedTree(this.#tree.clone());
  }

  /** Returns a new tree with the items that pass `test`. Takes O(n). */
  filter(test: (item: Item) => boolean): RankedTree<Item> {
    return RankedTree.ofSorted(this.slice(0, this.size).filter(test), this.#tree._compare);
  }

  /** Returns the item that compares equal to `probe`. */
  find(probe: Item): Item | undefined {
    return this.#tree.get(probe);
  }

  /** Adds an item, or replaces the equal one. Inner nodes may still refer to the replaced one. */
  put(item: Item): void {
    this.#tree.set(item, item);
  }

  delete(item: Item): void {
    this.#tree.delete(item);
  }

  at(rank: number): Item | undefined {
    if (rank < 0 || rank >= this.size) return undefined;
    let node = rootOf(this.#tree);
    let rest = rank;
    while (node.children !== undefined) {
      for (node of node.children) {
        if (rest < node.size()) break;
        rest -= node.size();
      }
    }
    return node.keys[rest];
  }

  /** Returns the number of items before the first one that fails `test`, by binary search. */
  countWhile(test: (item: Item) => boolean): number {
    let count = 0;
    for (let node: TreeNode<Item> | undefined = rootOf(this.#tree); node !== undefined; ) {
      const children: TreeNode<Item>['children'] = node.children;
      const passed: number = countPassing(node.keys, test);
      if (children === undefined) return count + passed;
      for (let at = 0; at < passed; at += 1) count += children[at]?.size() ?? 0;
      node = children[passed];
    }
    return count;
  }

  /** Returns the items from rank `start` up to, but not including, rank `end`. */
  slice(start: number, end: number): Item[] {
    const items: Item[] = [];
    collect(rootOf(this.#tree), { start, end }, items);
    return items;
  }

  /**
   * Returns the items that only this tree has, and those that only `other` has. Skips the nodes
   * that both share.
   */
  differences(other: RankedTree<Item>): readonly [own: Item[], others: Item[]] {
    const [own, others]: [Item[], Item[]] = [[], []];
    this.#tree.diffAgainst(
      other.#tree,
      (_key, item) => void own.push(item),
      (_key, item) => void others.push(item),
      (_key, item, otherItem) => {
        own.push(item);
        others.push(otherItem);
      },
    );
    return [own, others];
  }
}

type Tree<Item> = BTreeEx<Item, Item>;

/** A change copies one node on each level, so small nodes are faster than the default of 32. */
const nodeSizeMax = 16;

/**
 * The library counts the items below each node, but has no function that uses these counts. The
 * keys of an inner node are the last items of its children.
 */
interface TreeNode<Item> {
  readonly keys: readonly Item[];
  readonly children?: readonly TreeNode<Item>[];
  size(): number;
}

function rootOf<Item>(tree: Tree<Item>): TreeNode<Item> {
  // biome-ignore lint/complexity/useLiteralKeys: only this syntax may read a private property
  return tree['_root'];
}

function countPassing<Item>(items: readonly Item[], test: (item: Item) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const item = items[middle];
    if (item !== undefined && test(item)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** @param range relative to the first item below `node` */
function collect<Item>(
  { keys, children }: TreeNode<Item>,
  { start, end }: { readonly start: number; readonly end: number },
  items: Item[],
): void {
  if (children === undefined) {
    for (let at = Math.max(0, start); at < end; at += 1) {
      const item = keys[at];
      if (item === undefined) return;
      items.push(item);
    }
    return;
  }
  let before = 0;
  for (const child of children) {
    if (before >= end) return;
    const size = child.size();
    if (before + size > start) collect(child, { start: start - before, end: end - before }, items);
    before += size;
  }
}
