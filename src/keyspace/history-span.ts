import type { LockHistory } from './lock-history.ts';

/**
 * Knows since when the history has all events of one partition. The partitions share the history's
 * two pages, but each has its own log time, so each notes when the pages have turned.
 */
export class HistorySpan {
  readonly #history: Pick<LockHistory, 'turnCount'>;
  #turnCount: number;
  #sinceMs = 0;
  /** The older page has no event of this partition after this time. */
  #olderUntilMs = 0;
  #lastEntryMs = 0;

  constructor(history: Pick<LockHistory, 'turnCount'>) {
    this.#history = history;
    this.#turnCount = history.turnCount;
  }

  /** Returns the log time after which no event is missing; 0 if none is. */
  sinceMs(): number {
    this.#followTurns();
    return this.#sinceMs;
  }

  /** Called with the time of a checkpoint or a snapshot, which contains no events. */
  restart(timeMs: number): void {
    this.#sinceMs = timeMs;
  }

  /** Called before the effects of an entry are applied. */
  entryApplies(timeMs: number): void {
    this.#followTurns();
    this.#lastEntryMs = timeMs;
  }

  #followTurns(): void {
    const count = this.#history.turnCount - this.#turnCount;
    if (count === 0) return;
    this.#turnCount += count;
    this.#sinceMs = Math.max(this.#sinceMs, count > 1 ? this.#lastEntryMs : this.#olderUntilMs);
    this.#olderUntilMs = this.#lastEntryMs;
  }
}
