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
