import { Prng as ProductPrng } from '../../src/base/prng.ts';

/** Adds the draws that only tests need. */
export class Prng extends ProductPrng {
  /** Returns true with probability 1/`times`. */
  oneIn(times: number): boolean {
    return this.below(times) === 0;
  }

  /** Returns one of `items`, which must not be empty. */
  pick<Item>(items: readonly Item[]): Item {
    const item = items[this.below(items.length)];
    if (item === undefined) throw new RangeError('cannot pick from an empty list');
    return item;
  }
}

export function shuffled<Item>(items: readonly Item[], prng: Prng): readonly Item[] {
  const left = [...items];
  const order: Item[] = [];
  while (left.length > 0) order.push(...left.splice(prng.below(left.length), 1));
  return order;
}
