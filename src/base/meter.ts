import { limits } from './limits.ts';
import { truncate } from './truncate.ts';

/**
 * Counts work before it is done, if a client controls the amount. A step takes at most a
 * microsecond, and usually far less.
 */
export interface Meter {
  /** @throws TimeLimitExceeded or TrialOver if the unit of work took too long; see `TimeLimit` */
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

  constructor(limitMs: number) {
    this.limitMs = limitMs;
  }
}

/** Thrown when a trial has used up its budget. Its caller rolls it back and runs it later. */
export class TrialOver {}

/** An action that waits until its unit of work counts. */
export interface Postponed {
  run(): void;
}

export interface TimeLimitOptions {
  /** A monotonic clock. */
  readonly nowMs: () => number;
  /** The CPU time of this thread so far. By default, the thread counts as always running. */
  readonly cpuMs?: () => number;
  /** The time limit of a unit of work, which may change at any time. */
  readonly limitMs: () => number;
}

/**
 * Limits the CPU time of one unit of work: a command, a script with all the commands that it calls,
 * or a transaction. Consensus runs on the same thread, so a leader that is blocked for longer than
 * an election timeout is replaced. Time in which the process doesn't run is not the unit's fault:
 * it may cause an election, which leases survive, but never a rollback.
 *
 * The clock is read once every `limits.stepsPerClockRead` steps, and the first read only starts the
 * timer. Plain commands and lock scripts take fewer steps, so they never read it.
 *
 * A unit may run as a *trial*, with a much smaller budget of real time. A trial that is stopped
 * must leave no trace, so it postpones everything that a rollback can't undo; see `whenCounted`.
 */
export class TimeLimit implements Meter {
  readonly #nowMs: () => number;
  readonly #cpuMs: (() => number) | undefined;
  readonly #limitMs: () => number;
  /** `commands/attempt.ts` drops the actions of a run that it discards. */
  readonly postponed: Postponed[] = [];
  #stepsLeft = 0;
  /** The steps that the unit may still take regardless of the limit, as of the last clock read. */
  #stepsAllowed = 0;
  #startMs: number | undefined;
  #startCpuMs = 0;
  #callCount = 0;
  #trialMicros = Number.POSITIVE_INFINITY;
  #isAttempt = false;

  constructor({ nowMs, cpuMs, limitMs }: TimeLimitOptions) {
    this.#nowMs = nowMs;
    this.#cpuMs = cpuMs;
    this.#limitMs = limitMs;
  }

  /** Starts a unit of work, which is a trial if it has a finite budget. */
  begin(trialMicros: number = Number.POSITIVE_INFINITY): void {
    this.#stepsLeft = limits.stepsPerClockRead;
    this.#stepsAllowed = 0;
    this.#callCount = 0;
    this.#startMs = undefined;
    this.#trialMicros = trialMicros;
    truncate(this.postponed);
  }

  get isTrial(): boolean {
    return this.#trialMicros !== Number.POSITIVE_INFINITY;
  }

  /** Runs an action that others can see, such as logging. A trial postpones it until `count`. */
  whenCounted(action: () => void): void {
    this.runWhenCounted({ run: action });
  }

  /** Like `whenCounted`, for callers that run too often to create a closure. */
  runWhenCounted(action: Postponed): void {
    if (this.isTrial || this.#isAttempt) this.postponed.push(action);
    else action.run();
  }

  /** Ends a trial that won't run again, and runs the actions that it has postponed. */
  count(): void {
    this.#trialMicros = Number.POSITIVE_INFINITY;
    if (this.postponed.length === 0) return;
    const actions = this.postponed.slice();
    truncate(this.postponed);
    for (const action of actions) action.run();
  }

  /** Whether the running command may be undone although its unit counts. */
  get isAttempt(): boolean {
    return this.#isAttempt;
  }

  /** Postpones actions also outside a trial. */
  beginAttempt(): void {
    this.#isAttempt = true;
  }

  endAttempt(): void {
    this.#isAttempt = false;
    if (!this.isTrial) this.count();
  }

  /** Lets the unit take so many more steps on any machine. It doesn't extend a trial. */
  allow(stepCount: number): void {
    this.#stepsAllowed = stepCount;
  }

  /**
   * Counts a command of a script or transaction. Lock libraries make a few calls for each holder,
   * and a rollback would cost those their lock, so calls extend the limit. An endless loop without
   * them blocks the node for much less than an election timeout.
   */
  call(stepCount: number): void {
    if (this.#callCount < limits.creditedCallCountMax) this.#callCount += 1;
    this.step(stepCount);
  }

  step(count = 1): void {
    this.#stepsLeft -= count;
    if (this.#stepsLeft <= 0) this.#readClock();
  }

  #readClock(): void {
    this.#stepsAllowed -= limits.stepsPerClockRead - this.#stepsLeft;
    this.#stepsLeft = limits.stepsPerClockRead;
    const nowMs = this.#nowMs();
    if (this.#startMs === undefined) this.#startCpuMs = this.#cpuMs?.() ?? 0;
    this.#startMs ??= nowMs;
    const elapsedMs = nowMs - this.#startMs;
    if (elapsedMs * 1_000 > this.#trialMicros) throw new TrialOver();
    // CPU time is slower to read, and a thread can't use more of it than the time that has passed.
    const limitMs = this.#limitMs();
    const allowedMs = limitMs + (this.#callCount * limits.callMicros) / 1_000;
    if (elapsedMs <= allowedMs || this.#stepsAllowed > 0) return;
    const usedMs = this.#cpuMs === undefined ? elapsedMs : this.#cpuMs() - this.#startCpuMs;
    if (usedMs > allowedMs) throw new TimeLimitExceeded(limitMs);
  }
}
