import { limits } from '../../base/limits.ts';
import { timing } from '../../base/timing.ts';
import type { Delay } from './delay.ts';

const pauseMicros = 1_000 * timing.pauseMs;

const longPauseMicros = 1_000 * timing.longPauseMs;

/**
 * A leader of 0.11.0 doesn't date late requests, and reports overload only once a second. With the
 * usual limit, it would drop many correct releases.
 */
const lastReleaseStallMs = limits.leaderWaitMs - 1_000;

/**
 * Ends the settling during a flood of new connections. However slow the node is, it accepts at
 * least one connection per tick, so this is enough for a listener's full backlog.
 */
const settleTicksMax = limits.listenBacklogMax + 100;

/** How long requests wait for other connections. This isn't in ticks, which overload stretches. */
const waitMsMax = 1_500;

/** A node that keeps pausing begins to settle again only so often. */
const pausesInARowMax = 4;

/**
 * How far the node has caught up with its last pause. A further pause leads back to `resumed`.
 *
 *   resumed    it has noticed the pause, and no tick has followed yet
 *   reading    it accepts and reads what has arrived before `resumedMs`, the time of that tick
 *   settled    it has read all that, or has never been paused
 */
type Settling =
  | { readonly kind: 'resumed'; readonly pauseCount: number }
  | Reading
  | { readonly kind: 'settled' };

interface Reading {
  readonly kind: 'reading';
  /** The pauses since the node was last settled. */
  readonly pauseCount: number;
  readonly resumedMs: number;
  readonly ticksLeft: number;
}

/** The last long pause. It is `ending` until requests may run, because its settling delays too. */
type LongPause =
  | { readonly kind: 'none' }
  | { readonly kind: 'ending' }
  | { readonly kind: 'over'; readonly endMs: number };

/**
 * Finds the requests that are *late*: their client has hung up while a node delayed them, or this
 * node was paused or without a leader, and has kept them for longer than some clients wait. The
 * client may have continued through another node since (design/forwarding.md).
 *
 * After a pause of the process, the node reads a connection's requests before it sees the end of
 * its input. So it *settles* first: requests wait until it has accepted and read everything that
 * arrived during the pause, and for one more tick. If that takes too long, each request waits only
 * for one whole tick, in which the node reads the rest of that connection.
 */
export class Pauses {
  /** Whether requests have waited for a leader for as long as a pause. */
  isStalled = false;
  /** Whether a node that may lead still runs 0.11.0. */
  mayMeetLastRelease = false;
  #settling: Settling = { kind: 'settled' };
  /** When the node learned that its clock had stood still. Earlier requests have no date. */
  #suspendedMs = Number.NEGATIVE_INFINITY;
  #longPause: LongPause = { kind: 'none' };
  #longStallEndMs = Number.NEGATIVE_INFINITY;
  /** When the node has started, last ticked or noticed a pause; undefined on a single node. */
  #awakeMicros: number | undefined;
  /** The requests that were read until then have waited long enough; undefined if none has. */
  #admittedMicros: number | undefined;

  /**
   * @param startMicros when the node starts its timer, because it can pause before the first tick.
   *   Undefined for a single node, which never calls `tick`, and so would never settle.
   */
  constructor(startMicros: number | undefined) {
    this.#awakeMicros = startMicros;
  }

  tick(times: TickTimes): void {
    const { nowMicros, nowMs } = times;
    const previousMicros = this.#awakeMicros;
    this.#notePause(nowMicros);
    this.#awakeMicros = nowMicros;
    if (this.#settling.kind === 'settled') return;
    const next = afterTick(this.#settling, times);
    this.#settling = next;
    if (next.kind === 'settled') this.#admittedMicros = nowMicros;
    else if (takesTooLong(next, nowMs)) this.#admittedMicros = previousMicros;
    else return;
    if (this.#longPause.kind === 'ending') this.#longPause = { kind: 'over', endMs: nowMs };
  }

  /**
   * To a client, a wait for a leader is a pause like any other. It also delays the rest of a long
   * pipeline, which the node doesn't read meanwhile.
   */
  noteStall(stalledMs: number, nowMs: number): void {
    this.isStalled = stalledMs > timing.pauseMs;
    const longStallMs = this.mayMeetLastRelease ? lastReleaseStallMs : timing.longPauseMs;
    if (stalledMs > longStallMs) this.#longStallEndMs = nowMs;
  }

  /** The node settles, because old requests may wait in connections that it has yet to accept. */
  noteSuspension(nowMs: number): void {
    this.#suspendedMs = nowMs;
    this.#settling = afterPause(this.#settling);
  }

  isSettling(nowMicros: number): boolean {
    this.#notePause(nowMicros);
    return this.#settling.kind !== 'settled';
  }

  /** Returns whether a request that was read at this time waits until the node has settled. */
  holdsBack(arrivalMicros: number, nowMicros: number): boolean {
    // A request waits only once, so a node that keeps pausing still makes progress.
    const hasWaited = this.#admittedMicros !== undefined && arrivalMicros <= this.#admittedMicros;
    return !hasWaited && this.isSettling(nowMicros);
  }

  /** Marks a request of this connection if it is late by now. */
  judge(request: JudgedRequest, share: { readonly hasHungUp: boolean }, nowMs: number): void {
    const { delay } = request;
    const { earliestMs } = delay;
    if (earliestMs <= this.#suspendedMs && 'caller' in request.work) {
      return delay.adopt({ sinceIndex: 0, hasHungUp: true });
    }
    const ageMs = nowMs - earliestMs;
    // A client such as `nc -N` ends its input at once, and nothing can overtake it so quickly.
    if (ageMs <= timing.pauseMs) return;
    // Work that no client has sent, such as the end of a watch, is never late.
    if (!('caller' in request.work)) return;
    if (share.hasHungUp) return delay.markLate(true);
    const wasKept = this.#hasLongPauseAfter(earliestMs) || earliestMs < this.#longStallEndMs;
    if (ageMs > timing.lateMs && wasKept) delay.markLate(false);
  }

  #hasLongPauseAfter(ms: number): boolean {
    const pause = this.#longPause;
    return pause.kind === 'over' ? ms < pause.endMs : pause.kind === 'ending';
  }

  #notePause(nowMicros: number): void {
    if (this.#awakeMicros === undefined) return;
    const gapMicros = nowMicros - this.#awakeMicros;
    if (gapMicros <= pauseMicros) return;
    if (gapMicros > longPauseMicros) this.#longPause = { kind: 'ending' };
    this.#awakeMicros = nowMicros;
    this.#settling = afterPause(this.#settling);
  }
}

function afterPause(settling: Settling): Settling {
  if (settling.kind === 'settled') return { kind: 'resumed', pauseCount: 1 };
  const pauseCount = settling.pauseCount + 1;
  // A throttled container keeps pausing, and would never settle if it began again each time.
  if (pauseCount > pausesInARowMax) return { ...settling, pauseCount };
  return { kind: 'resumed', pauseCount };
}

function afterTick(
  settling: Exclude<Settling, { kind: 'settled' }>,
  { nowMs, readMs }: TickTimes,
): Exclude<Settling, { kind: 'resumed' }> {
  if (settling.kind === 'resumed') {
    return { ...settling, kind: 'reading', resumedMs: nowMs, ticksLeft: settleTicksMax - 1 };
  }
  if (settling.ticksLeft === 1) return { kind: 'settled' };
  // The node sees the end of a connection's input one tick after its last bytes.
  const hasReadAll = readMs >= settling.resumedMs;
  return { ...settling, ticksLeft: hasReadAll ? 1 : settling.ticksLeft - 1 };
}

function takesTooLong({ resumedMs, pauseCount }: Reading, nowMs: number): boolean {
  return nowMs - resumedMs >= waitMsMax || pauseCount > pausesInARowMax;
}

interface JudgedRequest {
  readonly delay: Delay;
  readonly work: object;
}

interface TickTimes {
  readonly nowMicros: number;
  readonly nowMs: number;
  /** See `Horizon.arrivalMs`. */
  readonly readMs: number;
}
