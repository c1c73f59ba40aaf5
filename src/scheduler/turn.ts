import { limits } from '../base/limits.ts';
import { type Horizon, QueueBacklog } from './horizon.ts';
import { SlowWork } from './slow-work.ts';
import { type TurnClock, type Worker, WorkQueue, type WorkQueueOptions } from './work-queue.ts';

/** A connection that writes all its replies of a turn at once. */
export interface Flushable {
  /** Whether `flush` takes long, because large replies are ready. */
  readonly hasLargeReplies: boolean;
  flush(): void;
}

export interface TurnOptions {
  readonly clock: TurnClock & { readonly monotonicMs: number };
  readonly horizon: Horizon;
  /** Whether a partition's effects have reached the size limit of one entry. */
  readonly isFull: () => boolean;
  /** Asks the node to end this turn once all currently readable sockets have been read. */
  readonly requestEnd: () => void;
}

/**
 * Shares the event loop's time among all work that clients cause. Each kind of work waits in a
 * `WorkQueue`, with a budget for each turn.
 *
 * Consensus needs the same thread, so a turn is short: after `turnMicrosMax`, no further command
 * starts. The remaining commands continue in the next turn. In between, the event loop handles
 * timers, sockets and peer messages. `flush` ends the turn for the connections: each socket is
 * written once, no matter how many requests arrived on it.
 *
 * Node.js accepts only one connection in each poll, so a busy node would admit only a few in each
 * turn. A turn therefore stays open while each poll admits one, for a time in proportion to the
 * last turn's commands. If those were quick, the node polls often anyway. The commands of new
 * connections don't count, or clients that connect for each request would prolong every turn.
 *
 * Workers with long commands have their own queue, which the others needn't wait for. If the others
 * leave no time for it, it comes first in the next turn.
 *
 * A request that has run out of its trial is slow. Slow requests run last, with their own budget.
 * If they take longer than a whole turn, other requests then get twice as much time. So a request,
 * which needs several turns until it is committed, waits for at most one slow request.
 */
export class Turn {
  /** Holds expiry back while requests wait. */
  readonly horizon: Horizon;
  /** Messages, invalidations and the lines of MONITOR. */
  readonly deliveries: WorkQueue;
  /** HTTP requests that haven't started. Health checks must start even if no command can. */
  readonly http: WorkQueue;
  /** Connections that have to authenticate. */
  readonly unauthenticated: WorkQueue;
  readonly #httpBacklog: QueueBacklog;
  readonly #quick: WorkQueue;
  readonly #busy: WorkQueue;
  readonly #slow: WorkQueue;
  readonly #slowWork: SlowWork;
  readonly #largeReplies: WorkQueue;
  readonly #options: TurnOptions;
  /** When the first command of the turn started; undefined before that. */
  #beganMicros: number | undefined;
  /** The quick or busy worker that is running, and whether it queued itself again. */
  #running: Worker | undefined;
  #continuesRunning = false;
  /** A worker takes long if it needs more time than this, its part of the turn. */
  #busyMicros: number = limits.trialMicros;
  /** Whether the busy workers had no time in the last turn. */
  #isBusyFirst = false;
  /** The total estimated time to store the changes of all commands so far. */
  #storingMicros = 0;
  #quota: number = limits.requestsPerTurnMax;
  /** The connections to flush at the end of the turn. */
  #flushing: Flushable[] = [];
  /** The empty array that the next turn will use. */
  #spare: Flushable[] = [];
  #isRunningSlow = false;
  /** Until when other requests have the node to themselves. */
  #slowPauseEndMicros = 0;
  /** Whether other requests have run since the last slow request. */
  #othersRan = false;
  /** How long the workers that aren't new have run in this turn, and in the last one. */
  #workMicros = 0;
  #lastWorkMicros = 0;
  /** Whether the last poll has admitted a connection. */
  #hasAdmitted = false;
  /** Until when this turn may admit connections; undefined until it has admitted one. */
  #admittingEndMicros: number | undefined;

  constructor(options: TurnOptions) {
    const { clock, isFull, requestEnd } = options;
    const queueOf = (budgetMicros: number, more: Partial<WorkQueueOptions> = {}): WorkQueue =>
      new WorkQueue({ clock, budgetMicros, onQueued: requestEnd, ...more });
    const isPaused = (): boolean => this.isOver;
    const run = (worker: Worker): void => this.#run(worker);
    this.#options = options;
    this.horizon = options.horizon;
    this.deliveries = queueOf(limits.deliveryMicrosMax);
    this.http = queueOf(limits.httpMicrosMax, { run: (worker) => this.#work(worker) });
    this.#httpBacklog = new QueueBacklog(this.http, this.horizon);
    this.unauthenticated = queueOf(limits.unauthenticatedMicrosMax, { isPaused });
    this.#quick = queueOf(limits.turnMicrosMax, { isPaused, run });
    this.#busy = queueOf(limits.turnMicrosMax, { isPaused, run });
    this.#slow = queueOf(limits.slowMicrosMax, { isPaused: isFull });
    this.#slowWork = new SlowWork(this.#slow);
    this.#largeReplies = queueOf(limits.largeReplyMicrosMax);
  }

  /** Whether further commands have to wait for the next turn. */
  get isOver(): boolean {
    const { clock, isFull } = this.#options;
    const lastedMicros = clock.micros - (this.#beganMicros ?? clock.micros);
    return lastedMicros >= limits.turnMicrosMax || isFull();
  }

  /** Whether a worker may run commands at once, because none is waiting that has to go first. */
  get isOpen(): boolean {
    return this.#quick.size + this.unauthenticated.size === 0 && !this.#isBusyFirst && !this.isOver;
  }

  /** Whether slow commands are running now. */
  get isRunningSlow(): boolean {
    return this.#isRunningSlow;
  }

  /** How many requests a connection may run before it must yield to the next one. */
  get quota(): number {
    return this.#quota;
  }

  /** How long a request may run before it counts as slow. The more workers wait, the shorter. */
  get trialMicros(): number {
    return this.#busyMicros;
  }

  /** The time at which the clock was last read. */
  get nowMicros(): number {
    return this.#options.clock.micros;
  }

  /** The same in the whole milliseconds of leases and of the `Horizon`. */
  get nowMs(): number {
    return this.#options.clock.monotonicMs;
  }

  /** Returns the current time, also between turns, and leaves `nowMicros` as it is. */
  peekMicros(): number {
    return this.#options.clock.peekMicros();
  }

  /** Records that a command is starting. Returns the time of the last `update`. */
  begin(): number {
    const { micros } = this.#options.clock;
    this.#beganMicros ??= micros;
    return micros;
  }

  /** Reads the clock and returns the time. Called before and after each command. */
  readClock(): number {
    this.#options.clock.update();
    return this.begin();
  }

  /** Returns the estimated time to store changes of this size, which the command causes later. */
  countStoring(bytes: number): number {
    const micros = Math.round(byteMicros * bytes);
    this.#storingMicros += micros;
    return micros;
  }

  /**
   * Called when a port accepts a connection, or begins its TLS handshake. This ends the process'
   * sleep. If only the end of the turn did, the connection would count as read until then, and the
   * requests that it has kept during a pause would look new.
   */
  noteAdmission(): void {
    const { clock } = this.#options;
    clock.update();
    this.horizon.sockets.wake(clock.monotonicMs);
    this.#hasAdmitted = true;
  }

  /**
   * Called after each poll. If it has admitted a connection, returns whether the turn has time for
   * another one. Otherwise, returns undefined.
   */
  admitsMore(): boolean | undefined {
    if (!this.#hasAdmitted) return undefined;
    this.#hasAdmitted = false;
    const micros = this.peekMicros();
    const workMicros = Math.min(this.#lastWorkMicros, limits.turnMicrosMax);
    this.#admittingEndMicros ??= micros + limits.admittingFactorMax * workMicros;
    return micros < this.#admittingEndMicros;
  }

  /** Queues a worker. One that is already queued keeps its position. */
  enqueue(worker: Worker): void {
    if (worker.isQueued) return;
    if (worker !== this.#running) return this.#add(worker);
    // Its queue depends on how long this run takes.
    worker.isQueued = true;
    this.#continuesRunning = true;
  }

  /**
   * Queues a worker whose next command is slow. Returns false if too many are waiting.
   *
   * @param host the address of the client, without the port
   */
  enqueueSlow(worker: Worker, host = ''): boolean {
    return this.#slowWork.add(worker, host);
  }

  /** Flushes the connection at the end of this turn. Must be called only once per turn. */
  flushLater(connection: Flushable): void {
    if (this.#flushing.push(connection) === 1) this.#options.requestEnd();
  }

  /**
   * Called at the end of each turn, after its commits have made outcomes ready. If large replies
   * take too long, the next turn writes the rest of them.
   */
  flush(): void {
    // A client's invalidation must leave with the reply to its write, or it reads its old copy.
    this.deliveries.runQueued();
    const large = this.#largeReplies;
    if (this.#flushing.length + large.size === 0) return;
    const connections = this.#flushing;
    this.#flushing = this.#spare;
    large.renewBudget();
    large.runQueued();
    if (large.size > 0) this.#options.requestEnd();
    for (const connection of connections) {
      if (connection.hasLargeReplies)
        large.offer({ isQueued: false, work: () => connection.flush() });
      else connection.flush();
    }
    connections.length = 0;
    this.#spare = connections;
  }

  /** Runs a worker's commands now if the turn is open; otherwise queues the worker. */
  offer(worker: Worker): void {
    if (!this.isOpen) this.enqueue(worker);
    else if (isBusy(worker)) this.#run(worker);
    else this.#work(worker);
  }

  /** Runs the queued workers, as far as their budgets allow. */
  runWaiting(): void {
    this.deliveries.runQueued();
    this.#httpBacklog.mark();
    this.http.runQueued();
    this.unauthenticated.runQueued();
    if (this.#quick.size + this.#busy.size > 0) this.#runCommands();
    this.#othersRan ||= this.#beganMicros !== undefined;
    if (this.#slow.size > 0) this.#runSlow();
  }

  /** Ends the turn after its effects are proposed. The next command starts a new one. */
  next(): void {
    this.#beganMicros = undefined;
    this.#lastWorkMicros = this.#workMicros;
    this.#workMicros = 0;
    this.#admittingEndMicros = undefined;
    this.deliveries.renewBudget();
    this.http.renewBudget();
    this.unauthenticated.renewBudget();
    if (this.deliveries.size + this.http.size > 0 || this.#hasCommands())
      this.#options.requestEnd();
  }

  /** Ends a turn of a node that no longer runs commands. Its clients still get responses. */
  endWithoutCommands(): void {
    for (const queue of [this.deliveries, this.http]) {
      queue.runQueued();
      queue.renewBudget();
      if (queue.size > 0) this.#options.requestEnd();
    }
  }

  /** Whether the next turn can run queued commands. */
  #hasCommands(): boolean {
    // While slow requests are paused, the node's timer ends turns often enough.
    const mayRunSlow = this.#slow.size > 0 && !this.#pausesSlow();
    const waitingCount = this.#quick.size + this.#busy.size + this.unauthenticated.size;
    // A full partition is waiting for the disk, whose next completed write ends the turn.
    return (waitingCount > 0 || mayRunSlow) && !this.#options.isFull();
  }

  /**
   * Runs the quick and the busy workers. The more of them wait, the fewer commands each one runs,
   * so that the event loop returns to its sockets soon.
   */
  #runCommands(): void {
    const hasBusy = this.#busy.size > 0;
    const waitingCount = this.#quick.size + this.#busy.size;
    this.#quota = Math.max(quotaMin, Math.floor(limits.requestsPerTurnMax / waitingCount));
    this.#busyMicros = Math.min(limits.trialMicros, limits.turnMicrosMax / waitingCount);
    this.#quick.renewBudget();
    this.#busy.renewBudget();
    let busyCount = this.#isBusyFirst ? this.#busy.runQueued() : 0;
    this.#quick.runQueued();
    if (hasBusy && !this.#isBusyFirst) busyCount = this.#busy.runQueued();
    // While a full partition waits for the disk, no command runs at all.
    const hasRun = this.#beganMicros !== undefined;
    if (hasRun) this.#isBusyFirst = hasBusy && busyCount === 0;
    this.#quota = limits.requestsPerTurnMax;
    this.#busyMicros = limits.trialMicros;
  }

  /** Runs a worker, and finds out whether it is busy. */
  #run(worker: Worker): void {
    this.#running = worker;
    this.#continuesRunning = false;
    const { clock } = this.#options;
    // The turn begins with the first command. Otherwise, it might be over before any has run.
    clock.update();
    const beganMicros = clock.micros + this.#storingMicros;
    this.#work(worker);
    const micros = this.readClock() + this.#storingMicros - beganMicros;
    const count = (worker.longRunCount ?? 0) + 1;
    worker.longRunCount = micros < this.#busyMicros ? 0 : Math.min(busyRunCount, count);
    this.#running = undefined;
    if (!this.#continuesRunning) return;
    worker.isQueued = false;
    this.#add(worker);
  }

  #work(worker: Worker): void {
    if (worker.isNew === true) return worker.work();
    // The worker may offer another one, whose time must count only once.
    const offsetMicros = this.#workMicros - this.peekMicros();
    worker.work();
    this.#workMicros = offsetMicros + this.peekMicros();
  }

  #add(worker: Worker): void {
    (isBusy(worker) ? this.#busy : this.#quick).add(worker);
  }

  /** Runs one command per worker, until they have spent their budget. */
  #runSlow(): void {
    const slow = this.#slow;
    this.readClock();
    if (this.#pausesSlow()) return;
    slow.renewBudget();
    this.#isRunningSlow = true;
    while (slow.runQueued() > 0);
    this.#isRunningSlow = false;
    if (slow.usedMicros < limits.turnMicrosMax) return;
    this.#slowPauseEndMicros = this.readClock() + 2 * slow.usedMicros;
    this.#othersRan = false;
  }

  /** Whether other requests haven't had their time since the last slow request. */
  #pausesSlow(): boolean {
    return this.#othersRan && this.#options.clock.micros < this.#slowPauseEndMicros;
  }
}

/** A worker that takes long only once may have been delayed by the operating system. */
export const busyRunCount = 2;

function isBusy({ longRunCount = 0 }: Worker): boolean {
  return longRunCount >= busyRunCount;
}

/** The cost of sending, checking, storing and applying one byte on each node. */
const byteMicros = 0.02;

/** With a smaller quota, switching between connections would cost more than the requests. */
const quotaMin = 16;
