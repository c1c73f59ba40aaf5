import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { Request } from '../execution/request.ts';
import type { Share } from './share.ts';

const pauseMicros = 1_000 * timing.pauseMs;

/**
 * Only after such a pause is a command late while its client waits. Settling and an election take
 * up to a second more. Overload and throttling can keep a command as long, but must cause no error.
 */
const longPauseMicros = 1_000 * (limits.leaderWaitMs - 1_000);

/**
 * Ends the settling during a flood of new connections. However slow the node is, it accepts at
 * least one connection per tick, so this is enough for a listener's full backlog of 511.
 */
const settleTicksMax = 600;

/** How long requests wait for other connections. This isn't in ticks, which overload stretches. */
const waitMsMax = 1_500;

/** A node that keeps pausing begins to settle again only so often. */
const pausesInARowMax = 4;

/**
 * Finds the requests that are *late*: their client has hung up while a node delayed them, or this
 * node was paused and has kept them for longer than a client has to wait for a reply. The client
 * may have continued through another node since (design/forwarding.md).
 *
 * After a pause of the process, the node reads a connection's requests before it sees the end of
 * its input. So it *settles* first: requests wait until it has accepted and read everything that
 * arrived during the pause, and for one more tick. If that takes too long, each request waits only
 * for one whole tick, in which the node reads the rest of that connection.
 */
export class Pauses {
  /** Whether requests have waited for a leader for as long as a pause. */
  isStalled = false;
  #tickMicros = Number.POSITIVE_INFINITY;
  #ticksLeft = 0;
  #pausesInARow = 0;
  /** The time of the first tick after the pause. */
  #resumedMs: number | undefined;
  /** Everything that was read until then may have waited for the last pause. */
  #settledMicros = Number.NEGATIVE_INFINITY;
  /** The end of the last long pause; infinite until the next tick. */
  #pauseEndMs = Number.NEGATIVE_INFINITY;

  tick({ nowMicros, nowMs, readMs }: TickTimes): void {
    const previousMicros = this.#tickMicros;
    this.#notePause(nowMicros);
    this.#tickMicros = nowMicros;
    this.#pauseEndMs = Math.min(this.#pauseEndMs, nowMs);
    if (this.#ticksLeft === 0) return;
    const isRead = readMs >= (this.#resumedMs ?? Number.POSITIVE_INFINITY);
    this.#resumedMs ??= nowMs;
    this.#ticksLeft = Math.min(this.#ticksLeft - 1, isRead ? 1 : settleTicksMax);
    const isSlow = nowMs - this.#resumedMs >= waitMsMax || this.#pausesInARow > pausesInARowMax;
    if (this.#ticksLeft === 0) this.#settledMicros = nowMicros;
    else if (isSlow) this.#settledMicros = previousMicros;
  }

  /**
   * A node without a leader doesn't read the rest of a long pipeline either, and only the commands
   * that it has read have a deadline. So a long stall counts like a long pause.
   */
  noteStall(stalledMs: number, nowMs: number): void {
    this.isStalled = stalledMs > timing.pauseMs;
    if (1_000 * stalledMs > longPauseMicros) this.#pauseEndMs = nowMs;
  }

  isSettling(nowMicros: number): boolean {
    this.#notePause(nowMicros);
    return this.#ticksLeft > 0;
  }

  /** Returns whether a request that was read at this time waits until the node has settled. */
  holdsBack(arrivalMicros: number, nowMicros: number): boolean {
    // A request waits only once, so a node that keeps pausing still makes progress.
    return arrivalMicros > this.#settledMicros && this.isSettling(nowMicros);
  }

  /** Marks a request of this connection if it is late by now. */
  judge(request: Request, share: Share, nowMs: number): void {
    const { earliestMs } = request;
    const ageMs = nowMs - earliestMs;
    // A client such as `nc -N` ends its input at once, and nothing can overtake it so quickly.
    if (ageMs <= timing.pauseMs) return;
    if (share.hasHungUp) return request.markLate(true);
    if (ageMs > limits.leaderWaitMs && earliestMs < this.#pauseEndMs) request.markLate(false);
  }

  #notePause(nowMicros: number): void {
    if (nowMicros - this.#tickMicros <= pauseMicros) return;
    if (nowMicros - this.#tickMicros > longPauseMicros) this.#pauseEndMs = Number.POSITIVE_INFINITY;
    this.#tickMicros = nowMicros;
    this.#pausesInARow = this.#ticksLeft > 0 ? this.#pausesInARow + 1 : 1;
    if (this.#pausesInARow > pausesInARowMax) return;
    this.#ticksLeft = settleTicksMax;
    this.#resumedMs = undefined;
  }
}

interface TickTimes {
  readonly nowMicros: number;
  readonly nowMs: number;
  /** See `Horizon.arrivalMs`. */
  readonly readMs: number;
}
