import { timing } from '../base/timing.ts';

/** A call that its node hasn't answered yet. */
interface OpenCall {
  readonly id: number;
  readonly beganMicros: number;
  sentMicros: number;
}

/**
 * Decides whether a leader may still trust another node's word that its requests aren't late.
 *
 * Suppose that a node forwards a release, and then the link stalls or the leader freezes. The
 * client hangs up, but only its own node sees that. So the leader asks the node again and again
 * which of its requests are late, and runs them only while the last answered call is recent. The
 * leader measures that with its own clock, from the moment at which it has asked.
 */
export class RollCall {
  /** When the last call began that the node has answered. */
  #answeredMicros: number;
  #open: OpenCall | undefined;
  /** The durations of the last calls. A stall makes one of them long, and a slow link all. */
  readonly #roundTrips = [0, 0, 0];
  #trustedMicros = pauseMicros;

  /** @param startMicros a time before this node had any link, so that every request is younger */
  constructor(startMicros: number) {
    this.#answeredMicros = startMicros;
  }

  /** Whether the node's requests may run. */
  isRecent(nowMicros: number): boolean {
    return nowMicros - this.#answeredMicros <= this.#trustedMicros;
  }

  /** Returns the id of the call to send now, if any. A call is repeated, because links break. */
  takeDue(nowMicros: number): number | undefined {
    const lastMicros = this.#open?.sentMicros ?? this.#answeredMicros;
    if (nowMicros - lastMicros < intervalMicros) return undefined;
    // The time makes a new id, also for a node that hasn't answered a call of an earlier start.
    this.#open ??= { id: Math.floor(nowMicros), beganMicros: nowMicros, sentMicros: 0 };
    this.#open.sentMicros = nowMicros;
    return this.#open.id;
  }

  noteAnswer(id: number, nowMicros: number): void {
    if (id !== this.#open?.id) return;
    this.#answeredMicros = this.#open.beganMicros;
    this.#open = undefined;
    this.#roundTrips.shift();
    this.#roundTrips.push(nowMicros - this.#answeredMicros);
    this.#trustedMicros = pauseMicros + Math.min(...this.#roundTrips);
  }
}

const pauseMicros = 1_000 * timing.pauseMs;

/** Every third tick, even if a timer fires a little early. */
const intervalMicros = 1_000 * (timing.heartbeatTicks - 0.5) * timing.tickMs;
