import { limits } from '../../base/limits.ts';
import { timing } from '../../base/timing.ts';

/*
 * The rule for late commands: a request that a node has delayed must not undo what its client has
 * done since through another node (docs/design/forwarding.md#late-commands).
 *
 *   the client's node   `routing/forward-queue.ts` dates each request, and `pauses.ts` marks it
 *   the link            `roll-call.ts` updates the marks of the requests that a leader has queued
 *   the leader          `execution/request-stream.ts` converts the date to its own clock;
 *                       `lateness.ts` drops a late request if `recent-writes.ts` shows a conflict,
 *                       and `taken-locks.ts` has the reply to a dropped acquisition
 */

/**
 * A request never returns to an earlier state.
 *
 *   in-time     its client is still waiting for it, as far as this node knows
 *   late        its client may have continued through another node
 *   abandoned   it is late, and its client has hung up
 */
type DelayState = 'in-time' | 'late' | 'abandoned';

/** The delay of a late request, as its node reports it to the leader. */
export interface LateMark {
  /** The writes up to this log index are older than the delay. */
  readonly sinceIndex: number;
  readonly hasHungUp: boolean;
  /**
   * `Delay.earliestMs`, by the clock with which the client's node answers roll calls. A node of
   * 0.11.0 neither sends nor gets it.
   */
  readonly datedMicros?: number | undefined;
}

/**
 * While a client keeps its connection, the writes that were committed this early in the delay count
 * as older, because the client can't have moved on yet. Suppose that a leader grants a lock to a
 * pool and freezes. The release on another connection must not conflict with that grant, although
 * its node may not have heard of it.
 *
 * With the two ticks that `SeenIndexes` adds, this must end before the client may move on.
 * Otherwise the client's next lease would count as older than its delayed release.
 */
export const patienceMs = timing.lateMs - 2 * timing.tickMs;

/** All that the rule stores about one request. */
export class Delay {
  state: DelayState = 'in-time';
  /** See `Share.earliestMs`. The leader of a forwarded request estimates it, for the doctor. */
  earliestMs = 0;
  /** The highest committed index that the client's node knew at that time. */
  sinceIndex = 0;
  /** The highest one that this node knew `patienceMs` later. Only a late request has it. */
  patientIndex = 0;
  /** See `LateMark`. Only the leader of a forwarded request has it. */
  datedMicros: number | undefined = undefined;
  /** The highest committed index that this leader knew at that time. */
  datedIndex = 0;
  /** The index of an entry that follows or contains its run on this node. */
  ranIndex = 0;
  /** Whether the rule has rolled that run back. */
  isDropped = false;

  markLate(hasHungUp: boolean): void {
    if (this.state !== 'abandoned') this.state = hasHungUp ? 'abandoned' : 'late';
  }

  adopt({ sinceIndex, hasHungUp, datedMicros }: LateMark): void {
    this.markLate(hasHungUp);
    this.sinceIndex = sinceIndex;
    this.datedMicros = datedMicros;
  }
}

/** A request, and its place among those of its connection. */
export interface DelayedRequest {
  readonly delay: Delay;
  readonly previous: DelayedRequest | undefined;
  /** See `Chain.awaitedIndex`. */
  readonly chain: { readonly awaitedIndex: number } | undefined;
}

/** Returns undefined unless the request is late. */
export function findLateMark({ delay, chain }: DelayedRequest): LateMark | undefined {
  if (delay.state === 'in-time') return undefined;
  const hasHungUp = delay.state === 'abandoned';
  const patientIndex = hasHungUp ? 0 : delay.patientIndex;
  const sinceIndex = Math.max(delay.sinceIndex, patientIndex, chain?.awaitedIndex ?? 0);
  return { sinceIndex, hasHungUp };
}

/**
 * Returns whether a late request follows one that is in time. It has to wait for that one's answer,
 * because its own delay begins only then.
 */
export function awaitsPrevious({ delay, previous }: DelayedRequest): boolean {
  return delay.state !== 'in-time' && previous?.delay.state === 'in-time';
}

/** The highest index that the node has learned within a tick from `fromMs`. */
interface Sample {
  readonly fromMs: number;
  index: number;
}

/**
 * Remembers up to which index this node has known a partition's log to be committed, and when. A
 * write with a higher index may have happened later, so this dates a request for any leader.
 */
export class SeenIndexes {
  readonly #samples: Sample[] = [];
  #last: Sample = { fromMs: Number.NEGATIVE_INFINITY, index: 0 };

  note(index: number, nowMs: number): void {
    if (index <= this.#last.index) return;
    if (nowMs - this.#last.fromMs < timing.tickMs) {
      this.#last.index = index;
      return;
    }
    this.#last = { fromMs: nowMs, index };
    if (this.#samples.push(this.#last) > limits.seenIndexCountMax) this.#samples.shift();
  }

  /**
   * Returns the index for a request that arrived no earlier than `earliestMs`; 0 if that is too
   * long ago. It includes up to two ticks more: a node dates what it reads after a pause before its
   * last turns, but the replies of those turns are older than the delay.
   */
  indexAt(earliestMs: number): number {
    const untilMs = earliestMs + timing.tickMs;
    if (this.#last.fromMs <= untilMs) return this.#last.index;
    return this.#samples.findLast(({ fromMs }) => fromMs <= untilMs)?.index ?? 0;
  }

  /** Returns `Delay.patientIndex` for the same request. */
  patientIndexAt(earliestMs: number): number {
    return this.indexAt(earliestMs + patienceMs);
  }
}
