import { timing } from '../base/timing.ts';
import type { Worker, WorkQueue } from './work-queue.ts';

/** A place in which requests wait before they reach the router. */
export interface Backlog {
  /**
   * Returns when the oldest request arrived that isn't delayed by its own client, or Infinity.
   * Returns undefined once the backlog is gone. Called once per turn.
   */
  measureOldestMs(times: PollTimes): number | undefined;
}

export interface PollTimes {
  readonly nowMs: number;
  /** Sockets that aren't paused have no unread data from before this time. */
  readonly readMs: number;
}

/** The state at the end of a turn. */
export interface TurnEnd {
  readonly nowMs: number;
  readonly micros: number;
  /** See `Router.oldestQueuedMicros`. */
  readonly oldestQueuedMicros: number | undefined;
}

interface Sample {
  readonly nowMs: number;
  readonly micros: number;
  readonly runningMs: number;
  /** Requests that arrived before this time had reached the router: on this node, and on all. */
  readonly ownMs: number;
  readonly allMs: number;
}

/**
 * The monotonic time up to which leases may expire: every request that arrived before it has run.
 * Any request may be an extension, because those of libraries are scripts. So a delay inside
 * Fencepost makes locks late instead of lost, by at most `timing.expiryDelayMsMax`.
 *
 * A request passes two stages. It waits in a socket or a `Backlog`, of this node or another one,
 * and then in the router's queues, which know only when it entered them. So the horizon is the
 * progress that the first stage had made when the oldest request entered the second.
 */
export class Horizon {
  readonly #tickMs: number;
  readonly #backlogs = new Set<Backlog>();
  /** By node: when its oldest request arrived, and the `#runningMs` of its report. */
  readonly #reports = new Map<number, { readonly oldestMs: number; readonly runningMs: number }>();
  /** Covers `timing.expiryDelayMsMax` of running time, oldest first. */
  readonly #samples: Sample[] = [];
  /** Like the monotonic clock, but without pauses, in which no backlog could shrink. */
  #runningMs = 0;
  /** The sockets have no unread data from before this time; the same after the next poll phase. */
  #readMs: number;
  #nextReadMs: number;
  /** Like `#readMs`, but without the connections that haven't been accepted yet. */
  #polledMs: number;
  /** When the last turn ended; undefined once the time since then is accounted for. */
  #idleSinceMs: number | undefined;
  #measuredMs: number;
  #hasAccepted = false;
  #waitingMs = Number.POSITIVE_INFINITY;
  #ownMs: number;
  /** The horizon that `timing.expiryDelayMsMax` allows. */
  #earliestMs = 0;

  constructor(nowMs: number, tickMs: number) {
    this.#tickMs = tickMs;
    this.#readMs = nowMs;
    this.#nextReadMs = nowMs;
    this.#polledMs = nowMs;
    this.#idleSinceMs = nowMs;
    this.#measuredMs = nowMs;
    this.#ownMs = nowMs;
  }

  get ms(): number {
    return Math.max(Math.min(this.#readMs, this.#waitingMs), this.#earliestMs);
  }

  /** The earliest time at which data that is being read may have arrived. */
  get arrivalMs(): number {
    return this.#readMs;
  }

  /** Like `arrivalMs`, for a connection that was accepted at this time. */
  arrivalMsOn(acceptedMs: number): number {
    return this.#polledMs > acceptedMs ? this.#polledMs : this.#readMs;
  }

  /** How long the oldest request on this node has been waiting; 0 for less than a tick. */
  get ownDelayMs(): number {
    const oldestMs = Math.max(this.#ownMs, this.#earliestMs);
    return this.#measuredMs - oldestMs > this.#tickMs ? this.#nextReadMs - oldestMs : 0;
  }

  add(backlog: Backlog): void {
    this.#backlogs.add(backlog);
  }

  /** Node accepts one connection per poll phase, so others may still be waiting with requests. */
  noteAccepted(): void {
    this.#hasAccepted = true;
  }

  /** Called before each further poll phase of a turn. */
  pollAgain(): void {
    this.#hasAccepted = false;
  }

  /** Records the `ownDelayMs` of another node, whose requests may be for this one. */
  noteDelay(nodeId: number, delayMs: number): void {
    if (delayMs === 0) this.#reports.delete(nodeId);
    else
      this.#reports.set(nodeId, { oldestMs: this.#readMs - delayMs, runningMs: this.#runningMs });
  }

  /**
   * Called when the loop has work again. Data wakes an idle process, so none arrived while it
   * slept. But it sleeps only until the next tick: after that, it must have been paused.
   */
  wake(nowMs: number): void {
    const sleptMs = Math.min(nowMs - (this.#idleSinceMs ?? nowMs), this.#tickMs);
    this.#idleSinceMs = undefined;
    this.#readMs += sleptMs;
    this.#nextReadMs += sleptMs;
    this.#polledMs += sleptMs;
  }

  /**
   * Advances the horizon at the end of a turn. A poll phase must have passed since the last call.
   *
   * @returns whether the sockets should be read again at once, because they hold it back
   */
  advance({ nowMs, micros, oldestQueuedMicros = Number.POSITIVE_INFINITY }: TurnEnd): boolean {
    this.#polledMs = this.#nextReadMs;
    if (!this.#hasAccepted) this.#readMs = this.#nextReadMs;
    const mustPoll = this.#hasAccepted || nowMs - this.#readMs > this.#tickMs;
    // With further connections waiting, the process doesn't sleep, however late its next turn is.
    this.#idleSinceMs = this.#hasAccepted ? undefined : nowMs;
    this.#hasAccepted = false;
    this.#runningMs += Math.min(nowMs - this.#measuredMs, timing.pauseMs);
    this.#nextReadMs = nowMs;
    this.#measuredMs = nowMs;
    const backlogMs = this.#measureBacklogs({ nowMs, readMs: this.#readMs });
    this.#waitingMs = Math.min(backlogMs, this.#measureReports());
    this.#ownMs = Math.min(this.#readMs, backlogMs);
    const entered = this.#findSampleBefore(oldestQueuedMicros);
    this.#addSample(nowMs, micros);
    this.#waitingMs = Math.min(this.#waitingMs, entered?.allMs ?? this.#waitingMs);
    this.#ownMs = Math.min(this.#ownMs, entered?.ownMs ?? this.#ownMs);
    return mustPoll;
  }

  #measureBacklogs(times: PollTimes): number {
    let oldestMs = Number.POSITIVE_INFINITY;
    for (const backlog of this.#backlogs) {
      const ms = backlog.measureOldestMs(times);
      if (ms === undefined) this.#backlogs.delete(backlog);
      else oldestMs = Math.min(oldestMs, ms);
    }
    return oldestMs;
  }

  #measureReports(): number {
    let oldestMs = Number.POSITIVE_INFINITY;
    for (const [nodeId, report] of this.#reports) {
      if (this.#runningMs - report.runningMs > timing.silentMs) this.#reports.delete(nodeId);
      else oldestMs = Math.min(oldestMs, report.oldestMs);
    }
    return oldestMs;
  }

  #findSampleBefore(micros: number): Sample | undefined {
    if (micros === Number.POSITIVE_INFINITY) return undefined;
    return this.#samples.findLast((sample) => sample.micros < micros) ?? this.#samples[0];
  }

  #addSample(nowMs: number, micros: number): void {
    const samples = this.#samples;
    const runningMs = this.#runningMs;
    if (nowMs - (samples.at(-1)?.nowMs ?? Number.NEGATIVE_INFINITY) < sampleMs) return;
    const allMs = Math.min(this.#readMs, this.#waitingMs);
    samples.push({ nowMs, micros, runningMs, ownMs: this.#ownMs, allMs });
    const expiredMs = runningMs - timing.expiryDelayMsMax;
    for (let first = samples[0]; first && first.runningMs <= expiredMs; first = samples[0]) {
      this.#earliestMs = first.nowMs;
      samples.shift();
    }
  }
}

/** Measures the age of a queue's workers by sending a marker through it. */
export class QueueBacklog implements Backlog {
  readonly #queue: WorkQueue;
  readonly #horizon: Horizon;
  readonly #marker: Worker = { isQueued: false, work: () => {} };
  /** The workers behind the marker arrived no earlier than this. */
  #markedMs: number;
  #oldestMs = Number.POSITIVE_INFINITY;

  constructor(queue: WorkQueue, horizon: Horizon) {
    this.#queue = queue;
    this.#horizon = horizon;
    this.#markedMs = horizon.arrivalMs;
    horizon.add(this);
  }

  /** Called before the queue runs. Workers still count during the turn after they have started. */
  mark(): void {
    if (this.#marker.isQueued) return;
    const isEmpty = this.#queue.size === 0;
    this.#oldestMs = isEmpty ? Number.POSITIVE_INFINITY : this.#markedMs;
    this.#markedMs = this.#horizon.arrivalMs;
    if (!isEmpty) this.#queue.add(this.#marker);
  }

  measureOldestMs(): number {
    return this.#oldestMs;
  }
}

/** Leases expire up to this much later while requests are queued. */
const sampleMs = 10;
