import { timing } from '../base/timing.ts';
import type { RollAnswer } from './forwarding-protocol.ts';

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
 * which of its requests are late, and runs them only while the last answer is recent.
 *
 * An answer carries the time of the node's own clock, because a throttled node may take long to
 * give an answer that is fresh all the same. No answer is older than its call, or younger than its
 * arrival, and that bounds the difference between the two clocks.
 */
export class RollCall {
  /** The earliest time at which the node may have given its last answer. */
  #answeredMicros: number;
  #open: OpenCall | undefined;
  /** This node's clock is at least this far ahead of the other one. */
  #offsetMicros = Number.NEGATIVE_INFINITY;
  /** How old the last answers were. A stall makes one of them old, and a slow link all. */
  readonly #ages = [0, 0, 0];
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

  noteAnswer({ id, sentMicros }: Pick<RollAnswer, 'id' | 'sentMicros'>, nowMicros: number): void {
    if (id !== this.#open?.id) return;
    const offsetMicros = Math.max(this.#offsetMicros, this.#open.beganMicros - sentMicros);
    this.#offsetMicros = Math.min(offsetMicros, nowMicros - sentMicros);
    this.#answeredMicros = sentMicros + this.#offsetMicros;
    this.#open = undefined;
    this.#ages.shift();
    this.#ages.push(nowMicros - this.#answeredMicros);
    this.#trustedMicros = pauseMicros + Math.min(...this.#ages);
  }
}

const pauseMicros = 1_000 * timing.pauseMs;

/** Every third tick, even if a timer fires a little early. */
const intervalMicros = 1_000 * (timing.heartbeatTicks - 0.5) * timing.tickMs;
