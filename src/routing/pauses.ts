import { timing } from '../base/timing.ts';
import type { Request } from '../execution/request.ts';
import type { Share } from './share.ts';

const pauseMicros = 1_000 * timing.pauseMs;

/** The first tick is overdue, so it may precede any poll. Two polls follow before the third. */
const settleTicks = 3;

/**
 * Finds the requests that this node has delayed for so long that their client may have given up.
 * A Redlock library then closes its connection, and never releases what such a request acquires.
 *
 * After a pause of the process, the node reads a connection's requests one pass of the event loop
 * before it sees the end of its input. So those requests wait until it has.
 */
export class Pauses {
  #tickMicros = Number.POSITIVE_INFINITY;
  #ticksLeft = 0;
  /** The requests that have arrived until then may have waited for the last pause. */
  #settledMicros = Number.NEGATIVE_INFINITY;

  tick(nowMicros: number): void {
    this.#notePause(nowMicros);
    this.#tickMicros = nowMicros;
    if (this.#ticksLeft === 0) return;
    this.#ticksLeft -= 1;
    if (this.#ticksLeft === 0) this.#settledMicros = nowMicros;
  }

  isSettling(nowMicros: number): boolean {
    this.#notePause(nowMicros);
    return this.#ticksLeft > 0;
  }

  /** Returns false if the request has to wait. Otherwise marks it, if its client has given up. */
  admit(request: Request, { hasInputEnded, isClosed }: Share, nowMicros: number): boolean {
    const { arrivalMicros } = request;
    const hasWaited = arrivalMicros <= this.#settledMicros;
    // A request waits only once, so a node that keeps pausing still makes progress.
    if (!hasWaited && this.isSettling(nowMicros)) return false;
    const isDelayed = hasWaited || nowMicros - arrivalMicros > pauseMicros;
    if (isDelayed && (hasInputEnded || isClosed)) request.abandon();
    return true;
  }

  #notePause(nowMicros: number): void {
    if (this.#ticksLeft > 0 || nowMicros - this.#tickMicros <= pauseMicros) return;
    this.#ticksLeft = settleTicks;
  }
}
