import type { PartitionContext } from '../execution/partition-map.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import { InFlight } from './in-flight.ts';
import { type Backlog, type Pending, type PendingQueue, settleLost } from './pending.ts';

/**
 * This node's requests for one partition that couldn't run immediately. They wait for a leader, or
 * for its answer. Requests are sent in order, and retries keep their original position, so that the
 * commands of each connection run in order.
 */
export class ForwardQueue implements Worker, PendingQueue {
  isQueued = false;
  readonly context: PartitionContext;
  readonly backlog: Backlog;
  readonly inFlight: InFlight;
  readonly #pump: (queue: ForwardQueue) => void;
  #waiting: Pending[] = [];
  #head = 0;
  /** Requests to retry, in no particular order. */
  #again: Pending[] = [];
  /** Requests that ran on this node and may have taken effect. */
  #lost: Pending[] = [];

  constructor(context: PartitionContext, backlog: Backlog, pump: (queue: ForwardQueue) => void) {
    this.context = context;
    this.backlog = backlog;
    this.inFlight = new InFlight(context.partition);
    this.#pump = pump;
  }

  /** Whether any request waits to be sent or run. */
  get hasWaiting(): boolean {
    return this.#head < this.#waiting.length || this.#again.length + this.#lost.length > 0;
  }

  /** Whether the next command may run immediately if this node leads. */
  get idle(): boolean {
    return !this.hasWaiting && this.inFlight.size === 0;
  }

  work(): void {
    this.#pump(this);
  }

  add(pending: Pending): void {
    this.#waiting.push(pending);
  }

  again(pending: Pending): void {
    this.#again.push(pending);
  }

  lose(pending: Pending): void {
    this.#lost.push(pending);
  }

  /** Puts retried requests before those that haven't run yet, in their original order. */
  restoreOrder(): void {
    if (this.#lost.length > 0) {
      const lost = this.#lost.splice(0).sort(byArrival);
      settleLost(lost.map((pending) => [pending, { kind: 'unknown' }]));
    }
    if (this.#again.length === 0) return;
    this.#waiting = [...this.#again, ...this.#waiting.slice(this.#head)].sort(byArrival);
    this.#head = 0;
    this.#again = [];
  }

  get first(): Pending | undefined {
    return this.#waiting[this.#head];
  }

  removeFirst(): void {
    this.#head += 1;
    if (this.#head === this.#waiting.length) {
      this.#waiting = [];
      this.#head = 0;
    } else if (this.#head > 64 && this.#head * 2 > this.#waiting.length) {
      this.#waiting.splice(0, this.#head);
      this.#head = 0;
    }
  }

  /** Fails the requests whose deadline has passed. */
  tick(nowMs: number): void {
    this.inFlight.timeOut(nowMs);
    this.restoreOrder();
    if (this.#head === this.#waiting.length) return;
    for (let at = this.#head; at < this.#waiting.length; at += 1) {
      const pending = this.#waiting[at];
      if (pending === undefined || (pending.hasDeadline && pending.deadlineMs > nowMs)) break;
      if (pending.hasDeadline) pending.timeOut(false);
    }
    // A request without a deadline may stay in front of many that have ended.
    this.#waiting = this.#waiting.slice(this.#head).filter(({ done }) => !done);
    this.#head = 0;
  }
}

function byArrival(one: Pending, other: Pending): number {
  return one.arrival.sequence - other.arrival.sequence;
}
