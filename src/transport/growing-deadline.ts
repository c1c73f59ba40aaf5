/** A deadline that doubles after each timeout, and returns to its minimum after a calm period. */
export class GrowingDeadline {
  readonly #msMin: number;
  readonly #msMax: number;
  #ms: number;
  #timedOutAtMs = Number.NEGATIVE_INFINITY;

  constructor({ msMin, msMax }: { readonly msMin: number; readonly msMax: number }) {
    this.#msMin = msMin;
    this.#msMax = Math.max(msMin, msMax);
    this.#ms = msMin;
  }

  get ms(): number {
    return this.#ms;
  }

  grow(nowMs: number): void {
    this.#ms = Math.min(2 * this.#ms, this.#msMax);
    this.#timedOutAtMs = nowMs;
  }

  maybeReset(nowMs: number): void {
    if (nowMs - this.#timedOutAtMs > 4 * this.#msMax) this.#ms = this.#msMin;
  }
}
