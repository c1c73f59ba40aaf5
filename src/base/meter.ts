import { limits } from './limits.ts';

/**
 * Counts work before it is done, if a client controls the amount. A step takes at most a
 * microsecond, and usually far less.
 */
export interface Meter {
  /** @throws TimeLimitExceeded if the unit of work took too long, see `TimeLimit` */
  step(count?: number): void;
}

/** The cost of one key in a command that may change many. */
export const stepsPerKey = 4;

/**
 * Thrown when a unit of work takes too long. Only the code that started the unit catches this
 * error. It then rolls back the unit's changes.
 */
export class TimeLimitExceeded {
  readonly limitMs: number;

  /** Larger than `limitMs` if the limit was extended. */
  readonly allowedMs: number;

  constructor(limitMs: number, allowedMs: number = limitMs) {
    this.limitMs = limitMs;
    this.allowedMs = allowedMs;
  }
}

export interface TimeLimitOptions {
  /** A monotonic clock. */
  readonly nowMs: () => number;
  /** The CPU time of all threads so far. By default, the process counts as always running. */
  readonly cpuMs?: () => number;
  /** The time limit of a unit of work, which may change at any time. */
  readonly limitMs: () => number;
}

/**
 * Limits how long one unit of work can block the event loop: a command, a script with all the
 * commands that it calls, or a transaction. Consensus runs on the same thread, so a leader that is
 * blocked for longer than an election timeout is replaced.
 *
 * The clock is read once every `limits.stepsPerClockRead` steps, and the first read only starts the
 * timer. Plain commands and lock scripts take fewer steps, so they are never aborted because the
 * process was paused.
 */
export class TimeLimit implements Meter {
  readonly #nowMs: () => number;
  readonly #cpuMs: (() => number) | undefined;
  readonly #limitMs: () => number;
  #stepsLeft = 0;
  #startMs: number | undefined;
  #startCpuMs = 0;
  #quickCallCount = 0;

  constructor({ nowMs, cpuMs, limitMs }: TimeLimitOptions) {
    this.#nowMs = nowMs;
    this.#cpuMs = cpuMs;
    this.#limitMs = limitMs;
  }

  /** Starts a unit of work. */
  begin(): void {
    this.#stepsLeft = limits.stepsPerClockRead;
    this.#startMs = undefined;
    this.#quickCallCount = 0;
  }

  /**
   * Counts a script's call of a command that takes only microseconds. Lock libraries make a few for
   * each waiter or reader. That takes several times longer on a busy machine, or on a new leader
   * whose code isn't optimized yet, and a rollback would cost a holder its lock. So these calls
   * extend the limit, unless there are more than such a loop needs.
   */
  countQuickCall(): void {
    this.#quickCallCount += 1;
  }

  /**
   * Whether the last unit had enough steps to be slow on its own. A shorter unit can only be slow
   * because the process was paused.
   */
  get isSubstantial(): boolean {
    return this.#startMs !== undefined;
  }

  step(count = 1): void {
    this.#stepsLeft -= count;
    if (this.#stepsLeft <= 0) this.#readClock();
  }

  #readClock(): void {
    this.#stepsLeft = limits.stepsPerClockRead;
    const nowMs = this.#nowMs();
    if (this.#startMs === undefined) this.#startCpuMs = this.#cpuMs?.() ?? 0;
    this.#startMs ??= nowMs;
    const limitMs = this.#limitMs();
    const usedMs = nowMs - this.#startMs;
    if (usedMs <= limitMs) return;
    const allowedMs = Math.max(limitMs, this.#extended(limitMs));
    if (usedMs <= allowedMs || this.#isStarved(usedMs, allowedMs)) return;
    throw new TimeLimitExceeded(limitMs, Math.floor(allowedMs));
  }

  /**
   * Whether a script with quick calls is late only because other processes had the CPU. It may then
   * take so long that an election starts, which costs no holder its lock.
   */
  #isStarved(usedMs: number, allowedMs: number): boolean {
    const count = this.#quickCallCount;
    if (count === 0 || count > limits.quickCallCountMax) return false;
    const realMsMax = limits.starvedSlowdownMax * Math.min(allowedMs, limits.extendedTimeMsMax);
    if (this.#cpuMs === undefined || usedMs > realMsMax) return false;
    return this.#cpuMs() - this.#startCpuMs <= allowedMs;
  }

  #extended(limitMs: number): number {
    const count = this.#quickCallCount;
    if (count > limits.quickCallCountMax) return limitMs;
    return Math.min(
      limitMs * (1 + count / limits.quickCallsPerTimeLimit),
      limits.extendedTimeMsMax,
    );
  }
}
