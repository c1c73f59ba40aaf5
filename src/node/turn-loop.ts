import type { Partition } from '../partition/partition.ts';
import type { Router } from '../routing/router.ts';
import { Horizon } from '../scheduler/horizon.ts';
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
  /** The interval at which the caller calls `tick`. */
  readonly tickMs: number;
  /** Called at the start of each turn. */
  readonly onBegin?: () => void;
}

type TurnPartition = Pick<Partition, 'full'>;

/** The components that take part in each turn. */
export interface TurnParts {
  readonly partitions: readonly TurnPartition[];
  readonly engine: Pick<Engine, 'setTime' | 'tick' | 'expire' | 'endTurn' | 'writing'>;
  readonly router: Pick<Router, 'serveWaiters' | 'leadersChanged' | 'tick' | 'oldestQueuedMicros'>;
  /** Undefined for a single node. */
  readonly cluster?: { tick(): void; flush(): void } | undefined;
  readonly checkpointer?: { maybeBegin(): boolean };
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
 * After a pause, Node runs due timers before it reads the sockets, so a renewal that arrived in
 * time may still be unread. Leases therefore expire only up to the `Horizon`.
 */
export class TurnLoop {
  readonly turn: Turn;
  readonly #options: TurnLoopOptions;
  readonly #clock: TurnLoopClock;
  readonly #horizon: Horizon;
  readonly #poll = (): void => this.#pollAgainOrEnd();
  /** Undefined until `start`. Until then, the loop serves only connections. */
  #parts: TurnParts | undefined;
  #partitions: readonly TurnPartition[] = [];
  #isHalted = false;
  #isWindingDown = false;
  #hasBegun = false;
  /** The time last passed to the partitions. */
  #timeSetMs = 0;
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
    this.#horizon = new Horizon(clock.monotonicMs, options.tickMs);
    this.turn = new Turn({
      clock,
      horizon: this.#horizon,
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
   * start of a long turn.
   */
  beginCommand(): void {
    this.#commandCount += 1;
    if (!this.#hasBegun) this.#beginTurn();
    else if (this.#clock.monotonicMs !== this.#timeSetMs) this.#setTime();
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
    if (!this.#hasBegun) this.#wake();
    if (!this.#isHalted) {
      this.turn.runWaiting();
      this.#parts?.router.serveWaiters();
    }
    this.#hasBegun = false;
    if (this.#isHalted) this.turn.endWithoutCommands();
    else this.#propose();
    this.flush();
    this.#advanceHorizon();
  }

  /** Sends messages and replies that don't depend on the next disk write. */
  flush(): void {
    this.#parts?.cluster?.flush();
    this.turn.flush();
  }

  #findRunningParts(): TurnParts | undefined {
    return this.#isHalted ? undefined : this.#parts;
  }

  #beginTurn(): void {
    this.#wake();
    this.#hasBegun = true;
    this.#options.onBegin?.();
    this.#setTime();
    this.requestEnd();
  }

  #wake(): void {
    this.#clock.update();
    this.#horizon.sockets.wake(this.#clock.monotonicMs);
  }

  #setTime(): void {
    this.#timeSetMs = this.#clock.monotonicMs;
    this.#parts?.engine.setTime(this.#timeSetMs, this.#horizon.ms);
  }

  #advanceHorizon(): void {
    this.#clock.update();
    const { monotonicMs: nowMs, micros } = this.#clock;
    const oldestQueuedMicros = this.#parts?.router.oldestQueuedMicros;
    if (this.#horizon.advance({ nowMs, micros, oldestQueuedMicros })) this.requestEnd();
  }

  /**
   * If many clients are busy, more requests arrive while the sockets are read. The turn then
   * continues for further poll phases, up to a limit, as long as each brings new commands, because
   * one sync takes as long as many commands. With few clients, waiting gains nothing. After a poll
   * that has admitted a connection, `Turn` decides instead.
   */
  #pollAgainOrEnd(): void {
    const foundMore = this.#commandCount > this.#polledCommandCount;
    const isBusy = this.#lastTurnCommandCount > busyCommandCount;
    this.#polledCommandCount = this.#commandCount;
    if (this.turn.admitsMore() ?? (foundMore && isBusy && this.#pollCount < pollCountMax)) {
      this.#pollCount += 1;
      this.#horizon.sockets.hasAccepted = false;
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
    if (this.#isWindingDown || this.#isHalted) return;
    if (parts.checkpointer?.maybeBegin() === true) this.requestEnd();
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
