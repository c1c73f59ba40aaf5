/** The clock of the event loop, which is read only when necessary. */
export interface TurnClock {
  /** Monotonic time in microseconds when `update` was last called. */
  readonly micros: number;
  /** Reads the clock. */
  update(): void;
  /** Reads the clock without changing `micros`. A command's time must not change while it runs. */
  peekMicros(): number;
}

/** Anything that needs the thread: a connection, the requests of another node, a delivery. */
export interface Worker {
  /** Whether it is queued. Only the scheduler changes this. */
  isQueued: boolean;
  /**
   * How many times in a row it took long, up to `busyRunCount`. Only `Turn` changes this. A new
   * connection starts with the maximum. Otherwise, many of them could delay the others.
   */
  longRunCount?: number;
  /** Whether it is a connection that may have been opened for a single request. */
  readonly isNew?: boolean;
  /** Works until nothing is left. If its time ends first, the worker queues itself again. */
  work(): void;
}

export interface WorkQueueOptions {
  readonly clock: TurnClock;
  /** The time that all workers of the queue share in each turn. */
  readonly budgetMicros: number;
  /** Whether no worker may start now, although the budget isn't spent. */
  readonly isPaused?: () => boolean;
  /** Called when a worker is queued. */
  readonly onQueued: () => void;
  /** Runs a worker; by default, it only calls `work`. */
  readonly run?: (worker: Worker) => void;
}

/**
 * Workers that take turns, in the order of their arrival, until they have spent their budget. The
 * first one always starts, and nothing is interrupted, so a worker with much to do has to check
 * `isSpent`. `Turn` owns all queues and renews their budgets.
 */
export class WorkQueue {
  readonly #options: WorkQueueOptions;
  #workers: Worker[] = [];
  #usedMicros = 0;
  /** Until when the time of the running worker has been counted; undefined if none is running. */
  #countedMicros: number | undefined;

  constructor(options: WorkQueueOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#workers.length;
  }

  /** The part of the budget that is spent. It can exceed the budget. */
  get usedMicros(): number {
    return this.#usedMicros;
  }

  /** Whether the budget is spent, including the time of the running worker so far. */
  isSpent(): boolean {
    this.#count();
    return this.#usedMicros >= this.#options.budgetMicros;
  }

  /** Spends time that the running worker causes later, for example to write to a socket. */
  charge(micros: number): void {
    this.#usedMicros += micros;
  }

  /** Queues a worker. One that is already queued keeps its position. */
  add(worker: Worker): void {
    if (worker.isQueued) return;
    worker.isQueued = true;
    this.#workers.push(worker);
    this.#options.onQueued();
  }

  /** Runs a worker now if no other comes first and there is time left; otherwise queues it. */
  offer(worker: Worker): void {
    const isIdle = this.#workers.length === 0 && this.#countedMicros === undefined;
    if (isIdle && !worker.isQueued && this.#mayStart()) this.#run(worker);
    else this.add(worker);
  }

  /** Runs each queued worker at most once, while there is time left. Returns how many ran. */
  runQueued(): number {
    if (this.#workers.length === 0) return 0;
    const workers = this.#workers;
    this.#workers = [];
    let count = 0;
    for (const worker of workers) {
      if (!this.#mayStart()) break;
      count += 1;
      worker.isQueued = false;
      this.#run(worker);
    }
    // Workers that have queued themselves again follow those that haven't run yet.
    if (count < workers.length) this.#workers = [...workers.slice(count), ...this.#workers];
    return count;
  }

  renewBudget(): void {
    this.#usedMicros = 0;
  }

  #mayStart(): boolean {
    return !this.isSpent() && this.#options.isPaused?.() !== true;
  }

  #run(worker: Worker): void {
    const { clock, run } = this.#options;
    this.#countedMicros = clock.peekMicros();
    if (run === undefined) worker.work();
    else run(worker);
    this.#count();
    this.#countedMicros = undefined;
  }

  #count(): void {
    if (this.#countedMicros === undefined) return;
    const micros = this.#options.clock.peekMicros();
    this.#usedMicros += micros - this.#countedMicros;
    this.#countedMicros = micros;
  }
}
