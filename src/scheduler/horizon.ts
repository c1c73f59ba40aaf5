import { timing } from '../base/timing.ts';
import type { Worker, WorkQueue } from './work-queue.ts';

/** A place in which requests wait before they reach the router. */
export interface Backlog {
  /** The client, if all requests come from one connection. */
  readonly session?: { readonly peerAddress: string; readonly name: string };
  readonly share?: { readonly lacksLeader: boolean };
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
 * Fencepost prolongs leases instead of ending them, by at most `timing.expiryDelayMsMax`.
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
  readonly sockets: Sockets;
  /** The last turn's oldest backlog that waits for no election, and when its request arrived. */
  oldestBacklog: Backlog | undefined;
  oldestBacklogMs = Number.POSITIVE_INFINITY;
  /** When the last turn ended. */
  #measuredMs: number;
  /**
   * When the oldest request had arrived by then: on this node, and in any node's backlog or queue.
   */
  #ownMs: number;
  #waitingMs = Number.POSITIVE_INFINITY;
  /** The horizon that `timing.expiryDelayMsMax` allows. */
  #earliestMs = 0;

  constructor(nowMs: number, tickMs: number) {
    this.#tickMs = tickMs;
    this.sockets = new Sockets(nowMs, tickMs);
    this.#measuredMs = nowMs;
    this.#ownMs = nowMs;
  }

  get ms(): number {
    return Math.max(Math.min(this.sockets.readMs, this.#waitingMs), this.#earliestMs);
  }

  /** The earliest time at which data that is being read may have arrived. */
  get arrivalMs(): number {
    return this.sockets.readMs;
  }

  /** Like `arrivalMs`, for a connection that was accepted at this time. */
  arrivalMsOn(acceptedMs: number): number {
    const { polledMs, readMs } = this.sockets;
    return polledMs > acceptedMs ? polledMs : readMs;
  }

  /** How long the oldest request on this node has been waiting; 0 for less than a tick. */
  get ownDelayMs(): number {
    const oldestMs = Math.max(this.#ownMs, this.#earliestMs);
    return this.#measuredMs - oldestMs > this.#tickMs ? this.sockets.nextReadMs - oldestMs : 0;
  }

  add(backlog: Backlog): void {
    this.#backlogs.add(backlog);
  }

  /** Records the `ownDelayMs` of another node, whose requests may be for this one. */
  noteDelay(nodeId: number, delayMs: number): void {
    if (delayMs === 0) this.#reports.delete(nodeId);
    else
      this.#reports.set(nodeId, { oldestMs: this.arrivalMs - delayMs, runningMs: this.#runningMs });
  }

  /**
   * Advances the horizon at the end of a turn. A poll phase must have passed since the last call.
   *
   * @returns whether the sockets should be read again at once, because they hold it back
   */
  advance({ nowMs, micros, oldestQueuedMicros = Number.POSITIVE_INFINITY }: TurnEnd): boolean {
    const mustPoll = this.sockets.endTurn(nowMs);
    const { readMs } = this.sockets;
    this.#runningMs += Math.min(nowMs - this.#measuredMs, timing.pauseMs);
    this.#measuredMs = nowMs;
    // The first stage: sockets and backlogs.
    const backlogMs = this.#measureBacklogs({ nowMs, readMs });
    const waitingMs = Math.min(backlogMs, this.#measureReports());
    const ownMs = Math.min(readMs, backlogMs);
    // The second stage: the router's queues.
    const entered = this.#findSampleBefore(oldestQueuedMicros);
    this.#waitingMs = Math.min(waitingMs, entered?.allMs ?? waitingMs);
    this.#ownMs = Math.min(ownMs, entered?.ownMs ?? ownMs);
    if (nowMs - (this.#samples.at(-1)?.nowMs ?? Number.NEGATIVE_INFINITY) >= sampleMs) {
      const allMs = Math.min(readMs, waitingMs);
      this.#addSample({ nowMs, micros, runningMs: this.#runningMs, ownMs, allMs });
    }
    return mustPoll;
  }

  #measureBacklogs(times: PollTimes): number {
    let oldestMs = Number.POSITIVE_INFINITY;
    this.oldestBacklog = undefined;
    this.oldestBacklogMs = oldestMs;
    for (const backlog of this.#backlogs) {
      const ms = backlog.measureOldestMs(times);
      oldestMs = Math.min(oldestMs, ms ?? oldestMs);
      if (ms === undefined) this.#backlogs.delete(backlog);
      else if (ms < this.oldestBacklogMs && backlog.share?.lacksLeader !== true) {
        this.oldestBacklogMs = ms;
        this.oldestBacklog = backlog;
      }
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

  #addSample(sample: Sample): void {
    const samples = this.#samples;
    samples.push(sample);
    const expiredMs = sample.runningMs - timing.expiryDelayMsMax;
    for (let first = samples[0]; first && first.runningMs <= expiredMs; first = samples[0]) {
      this.#earliestMs = first.nowMs;
      samples.shift();
    }
  }
}

/** Knows up to which time the process has read its sockets. `readMs ≤ polledMs ≤ nextReadMs`. */
class Sockets {
  /** No socket has unread data from before this time. */
  readMs: number;
  /** The same, but without the connections that haven't been accepted yet. */
  polledMs: number;
  /** The value of `polledMs` after the next poll phase. */
  nextReadMs: number;
  /** Node accepts one connection per poll phase, so others may then still be waiting. */
  hasAccepted = false;
  /** Whether the process may have slept since the last turn, which ended at `nextReadMs`. */
  #isIdle = true;
  readonly #tickMs: number;

  constructor(nowMs: number, tickMs: number) {
    this.readMs = nowMs;
    this.polledMs = nowMs;
    this.nextReadMs = nowMs;
    this.#tickMs = tickMs;
  }

  /**
   * Called when the loop has work again. Data wakes an idle process, so none arrived while it
   * slept. But it sleeps only until the next tick: after that, it must have been paused.
   */
  wake(nowMs: number): void {
    const sleptMs = this.#isIdle ? Math.min(nowMs - this.nextReadMs, this.#tickMs) : 0;
    this.#isIdle = false;
    this.readMs += sleptMs;
    this.polledMs += sleptMs;
    this.nextReadMs += sleptMs;
  }

  /** See `Horizon.advance`. */
  endTurn(nowMs: number): boolean {
    // With further connections waiting, the process doesn't sleep, and hasn't read their data.
    this.#isIdle = !this.hasAccepted;
    this.hasAccepted = false;
    this.polledMs = this.nextReadMs;
    this.nextReadMs = nowMs;
    if (this.#isIdle) this.readMs = this.polledMs;
    return !this.#isIdle || nowMs - this.readMs > this.#tickMs;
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
