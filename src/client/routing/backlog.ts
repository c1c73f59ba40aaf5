import { runtime, type Timer } from '../runtime.ts';
import { isTemporary } from './failures.ts';

/** A lease that may still be held, although its caller has released it or given up. */
export interface Leftover {
  /** Resolves once the lease is certainly released. */
  releaseIfHeld(): Promise<unknown>;
}

/** A lease takes about a kilobyte. Further ones are left to expire. */
const leftoverCountMax = 65_536;

const batchCountMax = 256;

const pauseMs = 500;

/**
 * Repeats releases in the background until they have run. No time limits that, because downtime
 * doesn't count against a lease. During an outage, only one of them is tried at a time.
 */
export class Backlog {
  readonly #leftovers = new Set<Leftover>();
  readonly #onPause: () => void;
  #timer: Timer | undefined;
  #isRunning = false;
  #state: 'open' | 'closing' | 'stopped' = 'open';

  /** @param onPause must end whatever keeps the process alive, so that it can exit in the pause */
  constructor(onPause: () => void) {
    this.#onPause = onPause;
  }

  add(leftover: Leftover): void {
    if (this.#state === 'stopped') return;
    if (this.#leftovers.size < leftoverCountMax) this.#leftovers.add(leftover);
    if (this.#state === 'closing') this.close();
    else if (!this.#isRunning) {
      this.#timer ??= runtime.after(pauseMs, () => void this.#run()).unref();
    }
  }

  /** Tries each release for the last time. */
  close(): void {
    this.#state = 'closing';
    this.#timer?.cancel();
    void this.#try(Number.POSITIVE_INFINITY); // It never rejects.
  }

  /** Ignores further releases, because the client can't send them anymore. */
  stop(): void {
    this.#state = 'stopped';
  }

  async #run(): Promise<void> {
    this.#timer = undefined;
    this.#isRunning = true;
    for (let count = 1; await this.#try(count); count = batchCountMax);
    this.#isRunning = false;
    const [next] = this.#leftovers;
    if (next === undefined) return;
    this.#onPause();
    this.add(next);
  }

  /** Returns whether one of the oldest releases has ended. The others move to the end. */
  async #try(count: number): Promise<boolean> {
    const attempts: Promise<boolean>[] = [];
    for (const leftover of this.#leftovers) {
      if (attempts.length >= count) break;
      this.#leftovers.delete(leftover);
      const onFailure = (failure: unknown): boolean => {
        if (isTemporary(failure) && this.#state === 'open') this.add(leftover);
        return !isTemporary(failure);
      };
      attempts.push(leftover.releaseIfHeld().then(() => true, onFailure));
    }
    return (await Promise.all(attempts)).includes(true);
  }
}
