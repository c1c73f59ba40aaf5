/**
 * POSIX lrand48, which Redis uses for `math.random` (rand.c). In Redis, all scripts share one
 * sequence; here, each run has its own.
 */
export class RandomGenerator {
  /** The 48-bit state in two halves. */
  #high: number;
  #low: number;

  /** Starts with a 48-bit state. */
  constructor(state: number) {
    this.#high = Math.floor(state / 0x100_0000);
    this.#low = state % 0x100_0000;
  }

  /** Starts the sequence for a 32-bit seed. */
  seed(seed: number): void {
    const state = (seed >>> 0) * 0x1_0000 + 0x330e;
    this.#high = Math.floor(state / 0x100_0000);
    this.#low = state % 0x100_0000;
  }

  /** Returns the next integer from 0 to 2^31 - 1. */
  next(): number {
    const lowProduct = this.#low * multiplierLow + increment;
    const carry = Math.floor(lowProduct / 0x100_0000);
    const crossProduct =
      ((this.#low * multiplierHigh) % 0x100_0000) + ((this.#high * multiplierLow) % 0x100_0000);
    this.#low = lowProduct % 0x100_0000;
    this.#high = (crossProduct + carry) % 0x100_0000;
    return this.#high * 0x80 + Math.floor(this.#low / 0x2_0000);
  }
}

/** The multiplier 0x5DEECE66D in halves of 24 bits, and the increment (POSIX drand48). */
const multiplierHigh = 0x5de;

const multiplierLow = 0xece66d;

const increment = 0xb;
