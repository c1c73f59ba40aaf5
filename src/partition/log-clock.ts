/**
 * The log time of one replica, in ms.
 *
 * The clock has one anchor: the time of the last entry in the replica's log, and the monotonic time
 * when that entry was appended. Appending, truncating, installing a snapshot and restarting replace
 * the anchor. The clock never takes the maximum of several replicas' times: a deposed leader's
 * clock may have kept running, and leases would expire early.
 *
 * Monotonic times are whole ms. With fractions, each append would round log time down, and the
 * clock would lose up to 1 ms per append.
 */
export class LogClock {
  #timeMs: number;
  #monotonicMs: number;
  #pausedUntilMs = 0;

  constructor(lastTimeMs: number, monotonicMs: number) {
    this.#timeMs = lastTimeMs;
    this.#monotonicMs = monotonicMs;
  }

  /** Continues from the log time of the last entry. */
  anchor(lastTimeMs: number, monotonicMs: number): void {
    this.#timeMs = lastTimeMs;
    this.#monotonicMs = monotonicMs;
  }

  /** Returns the log time for an entry that is proposed now. */
  now(monotonicMs: number): number {
    const runsSinceMs = Math.max(this.#monotonicMs, this.#pausedUntilMs);
    return this.#timeMs + Math.max(0, monotonicMs - runsSinceMs);
  }

  /** Stops the clock until `start` or `release`. */
  stop(monotonicMs: number): void {
    this.#pause(monotonicMs, Number.POSITIVE_INFINITY);
  }

  /**
   * Restarts a stopped clock after a grace period, during which lease holders can find the new
   * leader. A clock that is running or already in its grace period doesn't get a new one.
   */
  start(monotonicMs: number, graceMs: number): void {
    if (graceMs === 0) this.release(monotonicMs);
    else if (this.#pausedUntilMs === Number.POSITIVE_INFINITY) this.#pause(monotonicMs, graceMs);
  }

  /** Restarts the clock immediately. */
  release(monotonicMs: number): void {
    this.anchor(this.now(monotonicMs), monotonicMs);
    this.#pausedUntilMs = 0;
  }

  #pause(monotonicMs: number, graceMs: number): void {
    this.anchor(this.now(monotonicMs), monotonicMs);
    this.#pausedUntilMs = monotonicMs + graceMs;
  }
}

/** A process pause, for example after SIGSTOP, counts as at most this much waiting time. */
const stepMsMax = 200;

/**
 * Measures how long clients have waited for an answer. A process that was paused couldn't receive
 * one, so the pause hardly counts.
 */
export class WaitClock {
  nowMs = 0;
  #lastMs: number | undefined;

  advance(monotonicMs: number): void {
    const stepMs = monotonicMs - (this.#lastMs ?? monotonicMs);
    this.nowMs += Math.min(stepMsMax, Math.max(0, stepMs));
    this.#lastMs = monotonicMs;
  }
}

/**
 * The approximate number of time entries that an idle leader proposes before its first lease
 * expires.
 */
const entriesPerLease = 16;

/** The maximum number of checks between two time entries, however long the leases are. */
const checksMax = 8;

interface TimePace {
  /** The number of this check. Partitions that propose equally often do so at the same checks. */
  readonly check: number;
  /** Milliseconds between two checks. */
  readonly checkMs: number;
  /** Milliseconds until the first lease expires. */
  readonly leftMs: number;
  /** Milliseconds since the last entry. */
  readonly idleMs: number;
}

/**
 * Whether an idle leader should propose a time entry. When all nodes restart, log time continues
 * from the last entry, which extends every lease by the time since then. The shorter the leases,
 * the more frequent the entries. This keeps the extension small compared with a lease's remaining
 * time, without frequent disk writes for long leases.
 */
export function isTimeDue({ check, checkMs, leftMs, idleMs }: TimePace): boolean {
  let checks = 1;
  while (checks < checksMax && 2 * checks * checkMs * entriesPerLease <= leftMs) checks *= 2;
  return check % checks === 0 && idleMs >= (checks * checkMs) / 2;
}
