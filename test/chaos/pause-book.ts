/** A resumed node may date new requests before its pause until it has settled. */
const settleMsMax = 1_500;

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
  readonly #pauses: Pause[] = [];

  notePause(nodeId: number, nowMs: number): void {
    this.#pauses.push({ nodeId, fromMs: nowMs, toMs: Number.POSITIVE_INFINITY });
  }

  /** The node has resumed, or a new process has replaced it. */
  noteRunning(nodeId: number, nowMs: number): void {
    for (const pause of this.#pauses) {
      if (pause.nodeId === nodeId) pause.toMs = Math.min(pause.toMs, nowMs);
    }
  }

  /** Returns the time from which a holder explains that a plain acquisition was refused. */
  dateRefusal(nodeId: number, sentAtMs: number): number {
    const pause = this.#pauses.findLast((each) => each.nodeId === nodeId && each.fromMs < sentAtMs);
    return pause !== undefined && sentAtMs < pause.toMs + settleMsMax ? pause.fromMs : sentAtMs;
  }
}
