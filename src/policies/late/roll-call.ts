import type { ByteString } from '../../base/byte-string.ts';
import { timing } from '../../base/timing.ts';
import type { LateMark } from './delay.ts';

/** A node's answer to a `RollCall`. It covers all requests that the node has sent before it. */
export interface RollAnswer {
  readonly startId: ByteString;
  /** The id of the call. */
  readonly id: number;
  /** The time of the answer, by the monotonic clock of its node. */
  readonly sentMicros: number;
  readonly partitions: readonly PartitionRoll[];
}

export interface PartitionRoll {
  /** See `RequestSequence.oldestId`. */
  readonly oldestId: number;
  readonly late: readonly LateRequest[];
}

/** A request in flight that is late by now. */
export type LateRequest = LateMark & { readonly id: number };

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

  /** Returns the earliest time on this node's clock at which the other clock showed this time. */
  toOwnMicros(otherMicros: number): number {
    return otherMicros + this.#offsetMicros;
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

interface RollAnswersOptions {
  /** See `Pauses.isSettling`. */
  readonly isSettling: () => boolean;
  /** Makes the node read its sockets again, and then end another turn. */
  readonly beginTurn: () => void;
  /** Sends the `RollAnswer` to a call. If the link is down, the leader calls again. */
  readonly answer: (nodeId: number, id: number) => void;
}

/** The other half of `RollCall`: decides when this node answers the calls of the leaders. */
export class RollAnswers {
  readonly #options: RollAnswersOptions;
  /** The unanswered calls, by the node that has sent them. */
  readonly #calls = new Map<number, { readonly id: number; pollCount: number }>();

  constructor(options: RollAnswersOptions) {
    this.#options = options;
  }

  noteCall(nodeId: number, id: number): void {
    if (this.#calls.get(nodeId)?.id !== id) this.#calls.set(nodeId, { id, pollCount: 0 });
  }

  /** Called at the end of each turn, after the barriers for requests that have timed out. */
  pump(): void {
    if (this.#calls.size === 0) return;
    const { isSettling, beginTurn, answer } = this.#options;
    for (const [nodeId, call] of this.#calls) {
      if (isSettling() && call.pollCount < pollCountAfterPause) {
        call.pollCount += 1;
        beginTurn();
      } else {
        answer(nodeId, call.id);
        this.#calls.delete(nodeId);
      }
    }
  }
}

/**
 * After a pause, the node first reads the rest of each connection, and then its end. It needn't
 * settle, because it has accepted these connections before. A throttled node would otherwise keep
 * its requests waiting at the leader for several pauses.
 */
const pollCountAfterPause = 2;

const pauseMicros = 1_000 * timing.pauseMs;

/** Every third tick, even if a timer fires a little early. */
const intervalMicros = 1_000 * (timing.heartbeatTicks - 0.5) * timing.tickMs;
