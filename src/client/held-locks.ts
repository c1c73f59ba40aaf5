import { ChurnSet } from '../base/churn-map.ts';
import type { HeldLock } from './lock.ts';
import { runtime } from './runtime.ts';

const checkMs = 250;

/** After a longer gap between two checks, the machine may have been suspended. */
const gapMsMax = 1_000;

/**
 * The locks that a client extends. Timers stand still while the machine is suspended, so a lock
 * would be extended or given up too late. One timer therefore looks for such gaps.
 */
export class HeldLocks {
  readonly #locks = new ChurnSet<HeldLock>();
  #isWatching = false;

  readonly hasAny = (): boolean => this.#locks.size > 0;

  add(lock: HeldLock): void {
    this.#locks.add(lock);
    if (!this.#isWatching) this.#watch();
  }

  delete(lock: HeldLock): void {
    this.#locks.delete(lock);
  }

  loseAll(): void {
    for (const lock of this.#locks) lock.lose('closed');
  }

  #watch(): void {
    const sinceMs = runtime.nowMs();
    const resumeAll = (): void => {
      for (const lock of this.#locks) lock.resume();
    };
    const check = (): void => {
      // The reply to an extension may already be in the socket: read it first.
      if (runtime.nowMs() - sinceMs > gapMsMax) runtime.afterPoll(resumeAll);
      this.#watch();
    };
    this.#isWatching = this.hasAny();
    if (this.#isWatching) runtime.after(checkMs, check).unref();
  }
}
