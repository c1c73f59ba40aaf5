import { limits } from '../base/limits.ts';
import type { PollTimes } from '../scheduler/horizon.ts';

/** The bytes of a connection up to `end` arrived no earlier than `ms`. */
interface Mark {
  end: number;
  readonly ms: number;
}

/**
 * Remembers when the requests arrived that a connection hasn't dispatched yet. Positions count the
 * bytes that it has read.
 *
 * The age of the bytes in a paused socket is unknown, so they count as having arrived with the last
 * ones that were read. That applies only to `limits.unreadBytesMax` of them. Otherwise, a client
 * that never stops sending would seem to wait longer and longer.
 */
export class Arrivals {
  readonly #marks: Mark[] = [];
  /** Whether the socket may hold bytes from the time in which it was paused. */
  #hasUnread = false;
  /** When the first turn ended after that time. */
  #resumedMs: number | undefined;

  /** Records that the bytes up to `end` have to wait. */
  add(end: number, ms: number, isPaused: boolean): void {
    const marks = this.#marks;
    const last = marks.at(-1);
    const knownEnd = isPaused ? end + limits.unreadBytesMax : end;
    this.#hasUnread ||= isPaused;
    if (isPaused) this.#resumedMs = undefined;
    if (last === undefined || (last.ms < ms && marks.length < markCountMax)) {
      marks.push({ end: knownEnd, ms });
    } else last.end = Math.max(last.end, knownEnd);
  }

  /** Returns when the bytes before this position arrived, if they have had to wait. */
  findMs(end: number): number | undefined {
    for (const mark of this.#marks) if (mark.end >= end) return mark.ms;
    return undefined;
  }

  /** Returns when the first waiting byte arrived, if there is one. Called after each turn. */
  measureOldestMs(
    { start, end, isPaused }: Input,
    { nowMs, readMs }: PollTimes,
  ): number | undefined {
    const marks = this.#marks;
    if (this.#hasUnread && !isPaused) this.#resumedMs ??= nowMs;
    if (this.#resumedMs !== undefined && readMs > this.#resumedMs) {
      this.#hasUnread = false;
      this.#resumedMs = undefined;
      for (const mark of marks) mark.end = Math.min(mark.end, end);
    }
    while (marks[0] !== undefined && marks[0].end <= start) marks.shift();
    return marks[0]?.ms;
  }
}

/** The bytes that have been read, but not dispatched. */
interface Input {
  readonly start: number;
  readonly end: number;
  readonly isPaused: boolean;
}

/** Further bytes count as having arrived with those of the last mark. */
const markCountMax = 64;
