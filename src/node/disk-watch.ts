import { timing } from '../base/timing.ts';
import type { DiskTimes } from '../cluster/health-report.ts';

/**
 * Measures how long the log's writes take. It counts ticks, so that a paused process doesn't blame
 * its disk.
 */
export class DiskWatch {
  readonly #tickMs: number;
  /** The time since the last write completed, or since the first one in flight started. */
  #waitedMs = 0;
  /** The durations of the last two writes. */
  #lastMs = 0;
  #beforeLastMs = 0;
  /** The longest write of the current period, and that of the previous one. */
  #peakMs = 0;
  #formerPeakMs = 0;
  #periodMs = 0;

  constructor(tickMs: number) {
    this.#tickMs = tickMs;
  }

  /** Whether the write in flight has taken more than a whole tick. */
  get isBehind(): boolean {
    return this.#waitedMs > this.#tickMs;
  }

  get times(): DiskTimes {
    const [last, beforeLast] = [this.#lastMs, this.#beforeLastMs];
    // The first tick may follow the start of a write immediately.
    const waitedMs = this.isBehind ? this.#waitedMs : 0;
    return {
      waitedMs,
      typicalMs: Math.max(Math.min(last, beforeLast), Math.min(last, waitedMs)),
      peakMs: Math.max(this.#peakMs, this.#formerPeakMs, waitedMs),
    };
  }

  tick(isWriting: boolean): void {
    this.#periodMs += this.#tickMs;
    if (isWriting) this.#waitedMs += this.#tickMs;
  }

  /** Only a write ends a period: a disk hasn't recovered merely because it was idle. */
  noteCompleted(): void {
    const tookMs = this.isBehind ? this.#waitedMs : 0;
    this.#waitedMs = 0;
    this.#beforeLastMs = this.#lastMs;
    this.#lastMs = tookMs;
    if (this.#periodMs >= timing.diskPeriodMs) {
      this.#formerPeakMs = this.#peakMs;
      this.#peakMs = 0;
      this.#periodMs = 0;
    }
    if (tookMs > this.#peakMs) this.#peakMs = tookMs;
  }
}
