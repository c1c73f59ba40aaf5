import type { Starvation } from '../policies/doctor/starvation.ts';

/*
 * A release passes a lock to its queue in the same step, so a client that polls would never find it
 * free. One rule gives such clients their share (design/locks.md):
 *
 *   After a waiter's turn, the lock stays free if a poller's next attempt is due.
 *
 * This *pause* ends when a poller takes the lock, or when the attempt is overdue. The queue then
 * has the next turn, and a *rest* without a pause follows.
 *
 * The attempts are counted for the lock, because a poller may change its owner and its connection.
 */

/** Attempts that are further apart are single tries. Many programs sleep for five seconds. */
const intervalMsMax = 5_500;

const pauseMsMax = 1_100;

/** A pause begins at most this long before the expected attempt, so that it can last until then. */
const leadMsMax = 900;

/** An attempt may come this much earlier than expected. */
const earlyMs = 50;

/** The pauses of node-redlock vary by this factor. After that many intervals, a poller has gone. */
const overdueFactor = 3;

/**
 * A rest takes this multiple of its pause. Together with the time of its handovers, a hot lock is
 * then idle for at most a quarter of the time.
 */
const restFactor = 4;

/** Decides when the clients that poll for one lock get their turn. */
export class PolledLock {
  starvation: Starvation | undefined = undefined;
  /** The longest recent time between two attempts; 0 until there are two. */
  #intervalMs = 0;
  /** When a waiter last got the lock; undefined if it is the queue's turn. */
  #servedMs: number | undefined = undefined;
  #pausedMs = 0;
  #restEndMs = 0;

  /** The time at which the current or last pause is over. */
  get pauseEndMs(): number {
    return Math.min(this.#overdueMs, this.#pausedMs + pauseMsMax);
  }

  /** Returns whether the lock has had no attempt and no pause for this long. */
  isQuietFor(quietMs: number, nowMs: number): boolean {
    return nowMs - Math.max(this.starvation?.lastMs ?? 0, this.#restEndMs) > quietMs;
  }

  noteRefused(nowMs: number): void {
    this.starvation ??= {
      firstMs: nowMs,
      lastMs: nowMs,
      attemptCount: 0,
      servedCount: 0,
      isReported: false,
    };
    const gapMs = nowMs - this.starvation.lastMs;
    // A long gap fades as time passes. So the requests that a Redlock list sends together don't
    // shorten the interval, and one stall of a quick poller doesn't lengthen it for ever.
    this.#intervalMs = gapMs > intervalMsMax ? 0 : Math.max(gapMs, this.#intervalMs - gapMs);
    this.starvation.lastMs = nowMs;
    this.starvation.attemptCount += 1;
  }

  /** Called when a client has acquired the lock without waiting. */
  noteTaken(): void {
    this.starvation = undefined;
    this.#intervalMs = 0;
    this.#servedMs = undefined;
  }

  noteServed(nowMs: number): void {
    this.#servedMs = nowMs;
    if (this.starvation !== undefined) this.starvation.servedCount += 1;
  }

  /** Called when a waiter could get the lock. Returns true if the pollers get their turn first. */
  maybePause(nowMs: number): boolean {
    const { starvation } = this;
    if (starvation === undefined || this.#servedMs === undefined) return false;
    if (nowMs < this.#restEndMs || nowMs >= this.#overdueMs) return false;
    // If the next holder will probably have finished before the attempt, its release will do.
    const leadMs = 1.5 * (nowMs - this.#servedMs) + earlyMs;
    const expectedMs = starvation.lastMs + this.#intervalMs;
    if (expectedMs - nowMs > Math.min(leadMs, leadMsMax)) return false;
    this.#pausedMs = nowMs;
    this.#servedMs = undefined;
    return true;
  }

  endPause(nowMs: number): void {
    this.#restEndMs = nowMs + restFactor * (nowMs - this.#pausedMs);
  }

  get #overdueMs(): number {
    return (this.starvation?.lastMs ?? 0) + overdueFactor * this.#intervalMs;
  }
}
