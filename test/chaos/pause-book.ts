import type { PlainReply } from '../harness/connection.ts';

/** A request of a client that has one request in flight at a time. */
export interface Sending {
  readonly nodeId: number;
  readonly sentAtMs: number;
  /** When the client has sent its previous request, or has started. */
  readonly previousMs: number;
}

interface Pause {
  readonly nodeId: number;
  readonly fromMs: number;
  toMs: number;
}

/**
 * Knows when the faults have paused each node. A paused node can't tell when a request has arrived,
 * so it may refuse an acquisition because of a lease that has ended earlier in that pause
 * (reference/rare-cases.md#a-free-lock-looks-taken). No other reply gets that allowance.
 */
export class PauseBook {
  #pauses: Pause[] = [];

  notePause(nodeId: number, nowMs: number): void {
    this.#pauses.push({ nodeId, fromMs: nowMs, toMs: Number.POSITIVE_INFINITY });
  }

  noteResume(nodeId: number, nowMs: number): void {
    const pause = this.#pauses.findLast((each) => each.nodeId === nodeId);
    if (pause !== undefined) pause.toMs = Math.min(pause.toMs, nowMs);
  }

  /** A new process has never been paused. */
  noteLaunch(nodeId: number): void {
    this.#pauses = this.#pauses.filter((each) => each.nodeId !== nodeId);
  }

  /**
   * Returns the earliest time at which the state of a lock may explain a reply. After the pause,
   * only a client's first request can get an old date, because the reply waits for the settling.
   */
  date(sending: Sending, args: readonly string[], reply: PlainReply): number {
    const { nodeId, sentAtMs, previousMs } = sending;
    const isPlainAcquisition = args[0] === 'KLOCK' ? !args.includes('WAIT') : args.includes('NX');
    if (!isPlainAcquisition || reply !== null) return sentAtMs;
    const pause = this.#pauses.findLast((each) => each.nodeId === nodeId && each.fromMs < sentAtMs);
    return pause !== undefined && previousMs < pause.toMs ? pause.fromMs : sentAtMs;
  }
}
