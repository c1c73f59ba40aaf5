import { timing } from '../base/timing.ts';
import type { Partition } from '../partition/partition.ts';
import type { Router } from '../routing/router.ts';
import { Turn } from '../scheduler/turn.ts';
import type { TurnClock } from '../scheduler/work-queue.ts';
import type { Engine } from './engine.ts';

export interface TurnLoopClock extends TurnClock {
  /** The monotonic time in whole milliseconds, as of the last `update`. */
  readonly monotonicMs: number;
}

export interface TurnLoopOptions {
  readonly clock: TurnLoopClock;
  /**
   * Runs a callback once all readable sockets have been read, like `setImmediate`. A callback that
   * is deferred by another one must wait until the sockets have been read again.
   */
  readonly defer: (callback: () => void) => void;
  /** The loop counts as late if two turns start further apart than this. */
  readonly lateMs: number;
  /** Called at the start of each turn. */
  readonly onBegin?: () => void;
}

type TurnPartition = Pick<Partition, 'full'>;

/** The components that take part in each turn. */
export interface TurnParts {
  readonly partitions: readonly TurnPartition[];
  readonly engine: Pick<Engine, 'setTime' | 'tick' | 'expire' | 'endTurn' | 'writing' | 'idle'>;
  readonly router: Pick<Router, 'serveWaiters' | 'leadersChanged' | 'tick'>;
  /** Undefined for a single node. */
  readonly cluster?: { tick(): void; flush(): void } | undefined;
  readonly checkpointer?: { maybeBegin(): void };
}

/** The wait for the requests that have piled up during a delay. */
interface Backlog {
  readonly delayMs: number;
  readonly endMs: number;
  /** Since when no turn has had work for clients. */
  idleSinceMs: number | undefined;
}

/**
 * The order of a turn. It has no clock, timer or socket of its own, so the server, the simulator
 * and the tests all run this code.
 *
 * A turn collects the requests from all clients and the messages from peers. At its end, each
 * partition proposes one entry. All entries are written to disk with one write and one fdatasync,
 * and sent to each peer in one frame. Once they are committed, each connection writes its replies
 * in one call.
 *
 * The loop is late if two turns start further apart than its timer should allow: after a garbage
 * collection, a SIGSTOP, a slow script or a burst of requests. Node then runs due timers before it
 * reads the sockets, so a renewal that arrived in time may still be unread. Nothing may expire
 * until a full poll phase has passed, and the requests that it found have run. Thousands of them
 * take several turns. This backlog ends with a moment without commands, which a busy node may never
 * have, so the wait for it is limited to the length of the delay, and to `timing.backlogMs`.
 */
export class TurnLoop {
  readonly turn: Turn;
  readonly #options: TurnLoopOptions;
  readonly #clock: TurnLoopClock;
  readonly #poll = (): void => this.#pollAgainOrEnd();
  /** Undefined until `start`. Until then, the loop serves only connections. */
  #parts: TurnParts | undefined;
  #partitions: readonly TurnPartition[] = [];
  #isHalted = false;
  #isWindingDown = false;
  #hasBegun = false;
  #beganMs: number;
  /** The time last passed to the partitions. */
  #timeSetMs = 0;
  /** The number of delays so far, and that of the last one after which a poll phase has passed. */
  #delayCount = 0;
  #caughtUpCount = 0;
  /** Undefined once leases may expire again. */
  #backlog: Backlog | undefined;
  /** Whether more leases are due than the last turn could expire. */
  #expiresMore = false;
  #isEndRequested = false;
  #pollCount = 0;
  #commandCount = 0;
  /** The commands of this turn as of its last poll phase, and those of the previous turn. */
  #polledCommandCount = 0;
  #lastTurnCommandCount = 0;

  constructor(options: TurnLoopOptions) {
    const { clock } = options;
    this.#options = options;
    this.#clock = clock;
    this.#beganMs = clock.monotonicMs;
    this.turn = new Turn({
      clock,
      isFull: () => this.#partitions.some(isFull),
      requestEnd: () => this.requestEnd(),
    });
  }

  /** Adds the components, which need `turn` and so can't exist before the loop. */
  start(parts: TurnParts): void {
    this.#parts = parts;
    this.#partitions = parts.partitions;
  }

  /** Starts no further checkpoints or rounds of expiry, so that the node becomes idle. */
  windDown(): void {
    this.#isWindingDown = true;
  }

  /** Stops running commands, after a failure. Replies that are ready are still written. */
  halt(): void {
    this.#isHalted = true;
  }

  /** Starts a turn, or reads the clock if one has already started. */
  begin(): void {
    if (this.#hasBegun) this.#clock.update();
    this.beginCommand();
  }

  /**
   * Updates the partitions' time before every command. The caller has already read the clock; see
   * `Turn.readClock`.
   *
   * The clock advances within a turn, so that a lease starts when its command runs and not at the
   * start of a long turn. Leases expire only as of the start of the turn, because a renewal may
   * still be in a socket that hasn't been read.
   */
  beginCommand(): void {
    this.#commandCount += 1;
    if (!this.#hasBegun) this.#beginTurn();
    else if (this.#clock.monotonicMs !== this.#timeSetMs) this.#setTime(false);
  }

  /** Ends the turn once all currently readable sockets have been read. */
  requestEnd(): void {
    if (this.#isEndRequested) return;
    this.#isEndRequested = true;
    this.#options.defer(this.#poll);
  }

  /** Advances all timers by one tick, and expires the leases that are due. */
  tick(): void {
    this.begin();
    const parts = this.#findRunningParts();
    if (parts === undefined) return;
    parts.engine.tick();
    parts.cluster?.tick();
    parts.router.tick(this.#clock.monotonicMs);
    this.#expire(parts);
  }

  /** Ends the turn now. Any step can halt the loop. */
  end(): void {
    if (!this.#isHalted) {
      this.turn.runWaiting();
      this.#parts?.router.serveWaiters();
    }
    if (this.#backlog !== undefined) this.#watchBacklog(this.#backlog);
    this.#hasBegun = false;
    if (this.#isHalted) this.turn.endWithoutCommands();
    else this.#propose();
    this.flush();
  }

  /** Sends messages and replies that don't depend on the next disk write. */
  flush(): void {
    this.#parts?.cluster?.flush();
    this.turn.flush();
  }

  #findRunningParts(): TurnParts | undefined {
    return this.#isHalted ? undefined : this.#parts;
  }

  /** A connection with many replies in flight continues only once they are committed. */
  #watchBacklog(backlog: Backlog): void {
    const isIdle = this.turn.isIdle && this.#parts?.engine.idle === true;
    backlog.idleSinceMs = isIdle ? (backlog.idleSinceMs ?? this.#clock.monotonicMs) : undefined;
  }

  #beginTurn(): void {
    const clock = this.#clock;
    clock.update();
    const delayMs = clock.monotonicMs - this.#beganMs;
    if (delayMs > this.#options.lateMs) {
      this.#waitForPoll();
      this.#waitForBacklog(delayMs);
    }
    this.#beganMs = clock.monotonicMs;
    this.#hasBegun = true;
    this.#options.onBegin?.();
    const mayExpire = this.#hasCaughtUp();
    if (mayExpire) this.#backlog = undefined;
    this.#setTime(mayExpire);
    this.requestEnd();
  }

  #hasCaughtUp(): boolean {
    if (this.#caughtUpCount !== this.#delayCount) return false;
    if (this.#backlog === undefined) return true;
    const { endMs, idleSinceMs = endMs } = this.#backlog;
    // One idle turn proves nothing: new connections are accepted one by one, and some are silent.
    return this.#clock.monotonicMs >= Math.min(endMs, idleSinceMs + timing.backlogIdleMs);
  }

  /** Only a much longer delay restarts the wait. Otherwise, slow scripts could prevent expiry. */
  #waitForBacklog(delayMs: number): void {
    if (this.#backlog === undefined || delayMs > 2 * this.#backlog.delayMs) {
      const endMs = this.#clock.monotonicMs + Math.min(delayMs, timing.backlogMs);
      this.#backlog = { delayMs, endMs, idleSinceMs: undefined };
    }
    this.#backlog.idleSinceMs = undefined;
  }

  #setTime(mayExpire: boolean): void {
    this.#timeSetMs = this.#clock.monotonicMs;
    this.#parts?.engine.setTime(this.#timeSetMs, mayExpire);
  }

  /**
   * Waits until a full poll phase has passed. The first deferred callback may follow a poll phase
   * that started before the delay; the second can't. A later delay starts its own wait.
   */
  #waitForPoll(): void {
    const { defer } = this.#options;
    this.#delayCount += 1;
    const delay = this.#delayCount;
    defer(() =>
      defer(() => {
        this.#caughtUpCount = delay;
      }),
    );
  }

  /**
   * If many clients are busy, more requests arrive while the sockets are read. The turn then
   * continues for further poll phases, up to a limit, as long as each brings new commands, because
   * one sync takes as long as many commands. With few clients, waiting gains nothing.
   */
  #pollAgainOrEnd(): void {
    const foundMore = this.#commandCount > this.#polledCommandCount;
    const isBusy = this.#lastTurnCommandCount > busyCommandCount;
    this.#polledCommandCount = this.#commandCount;
    if (foundMore && isBusy && this.#pollCount < pollCountMax) {
      this.#pollCount += 1;
      this.#options.defer(this.#poll);
      return;
    }
    this.#lastTurnCommandCount = this.#commandCount;
    this.#commandCount = 0;
    this.#polledCommandCount = 0;
    this.#pollCount = 0;
    this.#isEndRequested = false;
    this.end();
  }

  #propose(): void {
    const parts = this.#parts;
    if (parts === undefined) return this.turn.next();
    parts.engine.endTurn();
    if (this.#expiresMore && !this.#isWindingDown) this.#expire(parts);
    this.turn.next();
    // Requests that waited for a leader can run now, here or on another node.
    parts.router.leadersChanged();
    if (!this.#isWindingDown && !this.#isHalted) parts.checkpointer?.maybeBegin();
  }

  /** Expires a limited number of leases per turn, so that the event loop stays responsive. */
  #expire({ engine }: TurnParts): void {
    this.#expiresMore = engine.expire();
    if (!engine.writing) this.requestEnd();
  }
}

/** More commands than this in one turn indicate many busy clients. */
const busyCommandCount = 4;

/** The maximum number of extra poll phases per turn: a few tenths of a ms, less than a sync. */
const pollCountMax = 16;

function isFull({ full }: TurnPartition): boolean {
  return full;
}
