import { limits } from './limits.ts';

/**
 * Suppresses repeated log lines about one client or peer, so that repeated connection attempts
 * can't fill the disk.
 */
export class LineLimiter {
  readonly #monotonicMs: () => number;
  readonly #intervalMs: number;
  /** Oldest first. */
  readonly #lines = new Map<string, { readonly atMs: number; suppressedCount: number }>();
  /** Number of suppressed lines that `#lines` doesn't count. */
  #otherCount = 0;

  /** @param intervalMs how long the same line is suppressed */
  constructor(monotonicMs: () => number, intervalMs: number = limits.logIntervalMs) {
    this.#monotonicMs = monotonicMs;
    this.#intervalMs = intervalMs;
  }

  /**
   * Decides whether a line may be written now.
   *
   * @param subject the client or peer
   * @param reason the text of the line
   * @returns undefined if the line is suppressed; otherwise, the number of lines that were
   * suppressed since the last one like it
   */
  admit(subject: string, reason: string): number | undefined {
    const key = `${subject} ${reason}`;
    const nowMs = this.#monotonicMs();
    const known = this.#lines.get(key);
    if (known !== undefined && nowMs - known.atMs < this.#intervalMs) {
      known.suppressedCount += 1;
      return undefined;
    }
    if (known === undefined && !this.#makeRoom(nowMs)) {
      this.#otherCount += 1;
      return undefined;
    }
    this.#lines.delete(key);
    this.#lines.set(key, { atMs: nowMs, suppressedCount: 0 });
    const suppressedCount = (known?.suppressedCount ?? 0) + this.#otherCount;
    this.#otherCount = 0;
    return suppressedCount;
  }

  #makeRoom(nowMs: number): boolean {
    if (this.#lines.size < limits.logLineCountMax) return true;
    for (const [key, { atMs, suppressedCount }] of this.#lines) {
      if (nowMs - atMs < this.#intervalMs) return false;
      this.#lines.delete(key);
      this.#otherCount += suppressedCount;
      return true;
    }
    return true;
  }
}
