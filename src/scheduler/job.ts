import type { Worker, WorkQueue } from './work-queue.ts';

/**
 * Work that can pause after each step. A step yields the time that it causes later, in
 * microseconds. The steps must include all work that arrives before they end.
 */
export type Steps = Generator<number, void>;

/** Runs steps within the budget of a queue, in as many turns as they need. */
export class Job implements Worker {
  isQueued = false;
  readonly #queue: WorkQueue;
  readonly #begin: () => Steps;
  #steps: Steps | undefined;

  constructor(queue: WorkQueue, begin: () => Steps) {
    this.#queue = queue;
    this.#begin = begin;
  }

  /** Starts the job now if the budget allows that, and otherwise in a later turn. */
  start(): void {
    this.#queue.offer(this);
  }

  /** Starts the job at the end of the turn. */
  startLater(): void {
    this.#queue.add(this);
  }

  work(): void {
    const queue = this.#queue;
    this.#steps ??= this.#begin();
    for (let step = this.#steps.next(); step.done !== true; step = this.#steps.next()) {
      queue.charge(step.value);
      if (queue.isSpent()) return queue.add(this);
    }
    this.#steps = undefined;
  }
}
