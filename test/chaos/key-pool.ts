import type { Prng } from '../harness/prng.ts';

/** Number of keys that all lanes compete for at the same time. */
const contendedCount = 12;
/**
 * A key is retired after this many operations with an unknown outcome, because each one can double
 * the number of possible states.
 */
const unknownMax = 2;

/**
 * The keys of one round. A key with several unanswered operations is replaced, because the checker
 * might have to try every combination of outcomes. The history of the old key is still checked.
 */
export class KeyPool {
  readonly #name: string;
  readonly #contended: string[];
  #queued: string;
  readonly #unknown = new Map<string, number>();
  readonly #used = new Set<string>();
  #count = 0;

  constructor(name: string) {
    this.#name = name;
    this.#contended = Array.from({ length: contendedCount }, () => this.#next('contended'));
    this.#queued = this.#next('queued');
  }

  /** All keys that were used in this round. */
  get used(): readonly string[] {
    return [...this.#used];
  }

  contended(prng: Prng): string {
    const key = prng.pick(this.#contended);
    this.#used.add(key);
    return key;
  }

  /** Returns the key for which clients wait in a queue. */
  queued(): string {
    this.#used.add(this.#queued);
    return this.#queued;
  }

  /** Returns a key that only the caller uses. */
  own(): string {
    const key = this.#next('own');
    this.#used.add(key);
    return key;
  }

  /** Records an unknown outcome. Returns true if the caller must stop using the key. */
  noteUnknown(key: string): boolean {
    const count = (this.#unknown.get(key) ?? 0) + 1;
    this.#unknown.set(key, count);
    if (key === this.#queued && count >= unknownMax) this.#queued = this.#next('queued');
    const place = this.#contended.indexOf(key);
    if (place === -1) return true;
    if (count >= unknownMax) this.#contended[place] = this.#next('contended');
    return false;
  }

  #next(kind: string): string {
    this.#count += 1;
    return `${kind}:${this.#name}:${this.#count}`;
  }
}
