import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { type Command, type CommandTable, hasKeys } from '../commands/command.ts';
import { isReport, type ServerPort } from '../commands/context.ts';
import { isLockScript, sha1OfCall } from '../commands/scripting/script-sources.ts';
import type { Reply } from '../resp/reply.ts';

/** The clock of the event loop, which is read only when necessary. */
export interface TurnClock {
  /** Monotonic time in microseconds when `update` was last called. */
  readonly micros: number;
  /** Reads the clock. */
  update(): void;
}

/** A source of commands, such as a connection or the requests of another node. */
export interface Worker {
  /** Whether it is queued. Only `Turn` changes this. */
  isQueued: boolean;
  /**
   * How many times in a row it took long, up to `busyRunCount`. Only `Turn` changes this. A new
   * connection starts with the maximum. Otherwise, many of them could delay the others.
   */
  longRunCount?: number;
  /** Runs commands until none are left. If the turn ends first, the worker queues itself again. */
  work(): void;
}

/** A connection that writes all its replies of a turn at once. */
export interface Flushable {
  /** Whether `flush` takes long, because large replies are ready. */
  readonly hasLargeReplies: boolean;
  flush(): void;
}

export interface TurnOptions {
  readonly clock: TurnClock;
  readonly runTimes: RunTimes;
  /** Whether a partition's effects have reached the size limit of one entry. */
  readonly isFull: () => boolean;
  /** Asks the node to end this turn once all currently readable sockets have been read. */
  readonly requestEnd: () => void;
}

/**
 * Shares the event loop's time among everything that runs commands.
 *
 * Consensus needs the same thread, so a turn is short: after `turnMicrosMax`, no further command
 * starts. The remaining commands wait in a queue and continue in the next turn. In between, the
 * event loop handles timers, sockets and peer messages. `flush` ends the turn for the connections:
 * each socket is written once, no matter how many requests arrived on it.
 *
 * Workers with long commands have their own queue, which the others needn't wait for. If the others
 * leave no time for it, it comes first in the next turn.
 *
 * Slow requests run last, one per turn. Other requests then get at least as much time as the slow
 * one took. So a request waits for at most one slow request, and slow requests take up at most half
 * of a busy node's time.
 */
export class Turn {
  /** Predicts which requests are slow. */
  readonly runTimes: RunTimes;
  readonly #options: TurnOptions;
  /** When the first command of the turn started; undefined before that. */
  #beganMicros: number | undefined;
  #waiting: Worker[] = [];
  #waitingBusy: Worker[] = [];
  /** The worker that is running from one of these queues, and whether it queued itself again. */
  #running: Worker | undefined;
  #continuesRunning = false;
  /** A worker takes long if it needs more time than this, its share of the turn. */
  #busyMicros: number = limits.slowRequestMicros;
  /** Whether the busy workers had no time in the last turn. */
  #isBusyFirst = false;
  /** The total estimated time to store the changes of all commands so far. */
  #storingMicros = 0;
  #share: number = limits.requestsPerTurnMax;
  #waitingSlow: Worker[] = [];
  /** The connections to flush at the end of the turn. */
  #flushing: Flushable[] = [];
  /** The empty array that the next turn will use. */
  #spare: Flushable[] = [];
  #isRunningSlow = false;
  /** When the last slow request ended, and how long it ran. */
  #slowEndMicros = 0;
  #slowMicros = 0;
  /** Whether other requests have run since then. */
  #othersRan = false;

  constructor(options: TurnOptions) {
    this.#options = options;
    this.runTimes = options.runTimes;
  }

  /** Whether further commands have to wait for the next turn. */
  get isOver(): boolean {
    const { clock, isFull } = this.#options;
    const lastedMicros = clock.micros - (this.#beganMicros ?? clock.micros);
    return lastedMicros >= limits.turnMicrosMax || isFull();
  }

  /** Whether a worker may run commands at once, because none is waiting that has to go first. */
  get isOpen(): boolean {
    return this.#waiting.length === 0 && !this.#isBusyFirst && !this.isOver;
  }

  /** Whether slow commands are running now. */
  get isRunningSlow(): boolean {
    return this.#isRunningSlow;
  }

  /** How many requests a connection may run before it must yield to the next one. */
  get share(): number {
    return this.#share;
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
    const micros = storingMicros(bytes);
    this.#storingMicros += micros;
    return micros;
  }

  /** Queues a worker. One that is already queued keeps its position. */
  enqueue(worker: Worker): void {
    if (worker.isQueued) return;
    worker.isQueued = true;
    if (worker === this.#running) this.#continuesRunning = true;
    else this.#add(worker);
    this.#options.requestEnd();
  }

  /** Queues a worker whose next command is slow. */
  enqueueSlow(worker: Worker): void {
    if (worker.isQueued) return;
    worker.isQueued = true;
    this.#waitingSlow.push(worker);
    this.#options.requestEnd();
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
    if (this.#flushing.length === 0) return;
    const connections = this.#flushing;
    this.#flushing = this.#spare;
    let largeMicros = 0;
    for (const connection of connections) {
      if (!connection.hasLargeReplies) connection.flush();
      else if (largeMicros < limits.largeReplyMicrosMax)
        largeMicros += this.#flushLarge(connection);
      else this.flushLater(connection);
    }
    connections.length = 0;
    this.#spare = connections;
  }

  /** Runs a worker's commands now if the turn is open; otherwise queues the worker. */
  offer(worker: Worker): void {
    if (!this.isOpen) this.enqueue(worker);
    else if (isBusy(worker)) this.#run(worker);
    else worker.work();
  }

  /** Runs queued workers until the turn is over, then a slow request. */
  runWaiting(): void {
    if (this.#waiting.length + this.#waitingBusy.length > 0) this.#runQueues();
    this.#othersRan ||= this.#beganMicros !== undefined;
    if (this.#waitingSlow.length > 0) this.#runSlow();
  }

  /** Ends the turn after its effects are proposed. The next command starts a new one. */
  next(): void {
    this.#beganMicros = undefined;
    // A full partition is waiting for the disk, whose next completed write ends the turn.
    if (this.#options.isFull()) return;
    // While slow requests are paused, the node's timer ends turns often enough.
    const mayRunSlow = this.#waitingSlow.length > 0 && !this.#pausesSlow();
    const waitingCount = this.#waiting.length + this.#waitingBusy.length;
    if (waitingCount > 0 || mayRunSlow) this.#options.requestEnd();
  }

  /** Flushes a connection and returns how long that took. */
  #flushLarge(connection: Flushable): number {
    const { clock } = this.#options;
    clock.update();
    const beganMicros = clock.micros;
    connection.flush();
    clock.update();
    return clock.micros - beganMicros;
  }

  /**
   * Runs each worker once. The more workers wait, the fewer commands each of them runs, so that the
   * event loop returns to its sockets soon.
   */
  #runQueues(): void {
    const [quick, busy] = [this.#waiting, this.#waitingBusy];
    this.#waiting = [];
    this.#waitingBusy = [];
    const waitingCount = quick.length + busy.length;
    this.#share = Math.max(shareMin, Math.floor(limits.requestsPerTurnMax / waitingCount));
    this.#busyMicros = Math.min(limits.slowRequestMicros, limits.turnMicrosMax / waitingCount);
    let busyCount = this.#isBusyFirst ? this.#runEach(busy) : 0;
    const quickCount = this.#runEach(quick);
    if (!this.#isBusyFirst) busyCount = this.#runEach(busy);
    // While a full partition waits for the disk, no command runs at all.
    const hasRun = this.#beganMicros !== undefined;
    if (hasRun) this.#isBusyFirst = busy.length > 0 && busyCount === 0;
    this.#share = limits.requestsPerTurnMax;
    // Workers that have already run go to the end of their queue.
    this.#waiting = [...quick.slice(quickCount), ...this.#waiting];
    this.#waitingBusy = [...busy.slice(busyCount), ...this.#waitingBusy];
  }

  /** Runs workers until the turn is over, and returns how many ran. */
  #runEach(workers: readonly Worker[]): number {
    let count = 0;
    for (const worker of workers) {
      if (this.isOver) break;
      count += 1;
      worker.isQueued = false;
      this.#run(worker);
    }
    return count;
  }

  /** Runs a worker, and finds out whether it is busy. */
  #run(worker: Worker): void {
    this.#running = worker;
    this.#continuesRunning = false;
    const { clock } = this.#options;
    // The turn begins with the first command. Otherwise, it might be over before any has run.
    clock.update();
    const beganMicros = clock.micros + this.#storingMicros;
    worker.work();
    const micros = this.readClock() + this.#storingMicros - beganMicros;
    const count = (worker.longRunCount ?? 0) + 1;
    worker.longRunCount = micros < this.#busyMicros ? 0 : Math.min(busyRunCount, count);
    this.#running = undefined;
    if (this.#continuesRunning) this.#add(worker);
  }

  #add(worker: Worker): void {
    (isBusy(worker) ? this.#waitingBusy : this.#waiting).push(worker);
  }

  /** Runs one command per worker until a command is slow or the turn is over. */
  #runSlow(): void {
    let beganMicros = this.readClock();
    if (this.#pausesSlow() || this.#options.isFull()) return;
    const waiting = this.#waitingSlow;
    this.#waitingSlow = [];
    this.#isRunningSlow = true;
    let count = 0;
    for (const worker of waiting) {
      count += 1;
      worker.isQueued = false;
      worker.work();
      const endMicros = this.readClock();
      const micros = endMicros - beganMicros;
      if (micros >= limits.slowRequestMicros) {
        this.#slowEndMicros = endMicros;
        this.#slowMicros = micros;
        this.#othersRan = false;
        break;
      }
      if (this.isOver) break;
      beganMicros = endMicros;
    }
    this.#isRunningSlow = false;
    this.#waitingSlow = [...waiting.slice(count), ...this.#waitingSlow];
  }

  /** Whether other requests have had less time so far than the last slow request took. */
  #pausesSlow(): boolean {
    const { micros } = this.#options.clock;
    return this.#othersRan && micros - this.#slowEndMicros < this.#slowMicros;
  }
}

/** A worker that takes long only once may have been delayed by the operating system. */
export const busyRunCount = 2;

function isBusy({ longRunCount = 0 }: Worker): boolean {
  return longRunCount >= busyRunCount;
}

/** With a smaller share, switching between connections would cost more than the requests. */
const shareMin = 16;

/** The expected run time of a request; `unproven` if it has never run. */
export type Pace = 'quick' | 'slow' | 'unproven';

/** A command that was sent on its own or as part of a transaction. */
interface Call {
  readonly args: readonly ByteString[];
}

interface RunTimesOptions {
  readonly commands: CommandTable;
  readonly server: Pick<ServerPort, 'sha1Hex'>;
}

/** The maximum cost per argument of an ordinary command. */
const argumentMicros = 1;

/** The cost of sending, checking, storing and applying one byte on each node. */
const byteMicros = 0.02;

/**
 * The maximum cost of SCAN or a report. A single one is quick, but a transaction with many isn't.
 */
const reportMicros = 1_000;

/**
 * Remembers the run times of scripts and of commands that scan all keys, so that slow ones run last
 * (see `Turn`). The run time of any other command is estimated from its arguments. If it takes much
 * longer, its key has a large value, so later commands with that key count as slow.
 *
 * Times are kept per script, not per connection or address: `redis-cli` opens a connection for each
 * command, and unrelated clients may share an address. A new script doesn't count as quick, because
 * many clients may start with the same one.
 */
export class RunTimes {
  readonly #options: RunTimesOptions;
  /** Run times in microseconds, by script and number of arguments, or by command name. */
  #micros = new RecentMap<ByteString, number>(limits.runTimeCountMax);
  /** By `keyOf`, how much longer commands took than expected, in microseconds. */
  readonly #microsByKey = new Map<ByteString, number>();

  constructor(options: RunTimesOptions) {
    this.#options = options;
  }

  /** Whether a command is quick that isn't a script and doesn't scan all keys. */
  isQuick(command: Command, args: readonly ByteString[]): boolean {
    return this.#plainMicrosOf(command, args) < limits.slowRequestMicros;
  }

  /** @param calls one command, or those of a transaction */
  paceOf(calls: readonly Call[]): Pace {
    let micros = 0;
    for (const { args } of calls) {
      const kind = this.#kindOf(args);
      const known = typeof kind === 'number' ? kind : this.#micros.find(kind);
      if (known === undefined) return 'unproven';
      micros += known;
    }
    return micros < limits.slowRequestMicros ? 'quick' : 'slow';
  }

  /**
   * Records how long a command or transaction ran. A quick run only halves the remembered time, so
   * that an occasionally slow script still counts as slow.
   */
  note(calls: readonly Call[], micros: number, reply: Reply): void {
    // An error such as NOSCRIPT says nothing about how long the script takes.
    if (reply.kind === 'error' && micros < limits.slowRequestMicros) return;
    const isOrdinary = calls.every(({ args }) => typeof this.#kindOf(args) === 'number');
    if (isOrdinary) return this.#noteKeys(calls, micros);
    // A client could prepare many scripts that are quick at first, and then make them all run long
    // at the same time. The first one that does so makes all scripts prove themselves again.
    if (micros >= limits.turnMicrosMax && this.paceOf(calls) === 'quick') {
      this.#micros = new RecentMap(limits.runTimeCountMax);
    }
    for (const { args } of calls) {
      const kind = this.#kindOf(args);
      if (typeof kind === 'number') continue;
      const known = this.#micros.find(kind);
      if (known === undefined || Math.max(known, micros) > negligibleMicros) {
        this.#micros.set(kind, Math.max(micros, (known ?? 0) / 2), 1);
      }
    }
  }

  /**
   * Returns the key under which the command's time is remembered, or an estimate in microseconds if
   * its arguments determine the time.
   */
  #kindOf(args: readonly ByteString[]): ByteString | number {
    const { commands, server } = this.#options;
    const sha1 = sha1OfCall(server, args);
    if (sha1 !== undefined) {
      if (isLockScript(sha1)) return plainMicrosOf(args);
      // One call with many keys must not make the script count as slow for calls with few keys.
      return args.length < manyArguments ? sha1 : sha1 + magnitude(args.length);
    }
    const command = commands.find(args);
    if (command === undefined) return plainMicrosOf(args);
    const plainMicros = this.#plainMicrosOf(command, args);
    if (scansAllKeys(command)) return command.name;
    return makesReport(command) ? reportMicros + plainMicros : plainMicros;
  }

  /** Remembers the keys if ordinary commands took much longer than their arguments explain. */
  #noteKeys(calls: readonly Call[], micros: number): void {
    if (this.#microsByKey.size === 0 && micros < limits.slowRequestMicros) return;
    const excess = calls.reduce((left, { args }) => left - plainMicrosOf(args), micros);
    for (const { args } of calls) {
      const command = this.#options.commands.find(args);
      const key = command && keyOf(command, args);
      if (key === undefined) continue;
      const known = Math.max(excess, (this.#microsByKey.get(key) ?? 0) / 2);
      this.#microsByKey.delete(key);
      if (known < limits.slowRequestMicros) continue;
      if (this.#microsByKey.size === limits.slowKeyCountMax) this.#microsByKey.clear();
      this.#microsByKey.set(key, known);
    }
  }

  /** Returns the expected run time of an ordinary command. */
  #plainMicrosOf(command: Command, args: readonly ByteString[]): number {
    const micros = plainMicrosOf(args);
    if (this.#microsByKey.size === 0) return micros;
    const key = keyOf(command, args);
    const isSlowKey = key !== undefined && this.#microsByKey.has(key);
    return isSlowKey ? Math.max(micros, limits.slowRequestMicros) : micros;
  }
}

/** Returns the first key of a command, or the name of a report. */
function keyOf(command: Command, args: readonly ByteString[]): ByteString | undefined {
  if (makesReport(command)) return command.name;
  return command.keys.first === 1 && hasKeys(command) ? args[1] : undefined;
}

function makesReport(command: Command): boolean {
  return command.runs === 'cursor' || isReport(command);
}

/** Calls of a script with fewer arguments share one run time. */
const manyArguments = 16;

/** Returns the same string for all numbers with the same bit length. */
function magnitude(count: number): string {
  return `/${Math.clz32(count)}`;
}

function plainMicrosOf(args: readonly ByteString[]): number {
  let bytes = 0;
  for (const { length } of args) bytes += length;
  return argumentMicros * args.length + storingMicros(bytes);
}

/** Estimates how long it takes to store changes on each node. */
function storingMicros(bytes: number): number {
  return Math.round(byteMicros * bytes);
}

/** Whether a command's time depends on more than its arguments. */
export function mayRunLong(command: Command): boolean {
  return command.group === 'scripting' || command.name === 'exec' || scansAllKeys(command);
}

function scansAllKeys({ runs, flags }: Command): boolean {
  return runs === 'every' && !flags.includes('fast');
}

/** Shorter times needn't be remembered exactly. */
const negligibleMicros = 100;
