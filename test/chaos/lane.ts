import { messageOf } from '../../src/base/errors.ts';
import type { HistoryEvent, Operation } from '../checker/history.ts';
import { Connection, isRefusal, NoReply, type ServerAddress } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { type CommandSet, commandOf, outcomeOf, recordHolder } from '../harness/lease-commands.ts';
import type { Prng } from '../harness/prng.ts';
import type { KeyPool } from './key-pool.ts';
import type { PauseBook } from './pause-book.ts';

export interface NodeAddress extends ServerAddress {
  readonly nodeId: number;
}

/** How the lanes of a workload behave. */
export interface LaneHabits {
  /** The first lanes wait in a queue for one lock. Over four would take the checker too long. */
  readonly queuingLanes: number;
  /** Whether a lane pauses for some milliseconds after each operation. */
  readonly pauses: boolean;
  /** On average, one in this many owners is long, so that the log grows until a checkpoint. */
  readonly longOwnerOneIn?: number;
}

/** Objects and callbacks that all lanes of a workload share. */
export interface LaneContext extends LaneHabits {
  readonly places: readonly NodeAddress[];
  readonly prng: Prng;
  readonly keys: KeyPool;
  readonly name: string;
  readonly note: (event: HistoryEvent) => void;
  readonly noteRefusal: () => void;
  readonly noteViolation: (sentence: string) => void;
  /** Returns whether a fault has stopped the node since `sinceMs`. */
  readonly wasStoppedSince: (nodeId: number, sinceMs: number) => boolean;
  readonly pauseBook: PauseBook;
}

const ownKeyCount = 3;
const connectMs = 500;
/**
 * A node without a leader replies within 4 s (`limits.leaderWaitMs`). The margin allows for
 * machines on which nodes and clients share a few cores.
 */
const replyMsMax = 20_000;
const pauseAfterRefusalMs = 50;
const commandSets: readonly CommandSet[] = ['own', 'redis'];
const minuteMs = 60_000;
const longOwnerBytes = 20_000;
/** Others hold the lock for milliseconds, so a client waits longer than this only after a bug. */
const queueMsMax = 60_000;

/** An acquisition in a queue, until the client has released the lock. */
interface Turn {
  readonly key: string;
  readonly owner: string;
  readonly deadlineMs: number;
}

/**
 * A client with one operation in flight at a time. It acquires, extends and releases leases through
 * one node, and switches to another node if it is refused or disconnected.
 */
export class Lane {
  readonly #number: number;
  readonly #context: LaneContext;
  readonly #own: string[];
  readonly #holds = new Map<string, string>();
  #connection: Connection | undefined;
  #place: NodeAddress;
  #count = 0;
  #lastSentMs = monotonicMs();
  #stopping = false;
  #turn: Turn | undefined;
  #killed: Connection | undefined;

  constructor(number: number, context: LaneContext) {
    this.#number = number;
    this.#context = context;
    this.#own = Array.from({ length: ownKeyCount }, () => context.keys.own());
    this.#place = context.prng.pick(context.places);
  }

  stop(): void {
    this.#stopping = true;
  }

  /**
   * Kills the client if it waits in the queue, and starts another one in its place.
   *
   * @returns whether it was waiting
   */
  killIfWaiting(): boolean {
    const connection = this.#connection;
    if (this.#turn === undefined || this.#holds.has(this.#turn.key)) return false;
    if (connection?.isOpen !== true) return false;
    connection.endRequests();
    this.#killed = connection;
    this.#connection = undefined;
    return true;
  }

  /**
   * Runs until `stop` is called and the last operation has completed. In the queue, it also
   * releases the lock, because others wait for it.
   */
  async run(): Promise<void> {
    while (!this.#stopping || this.#turn !== undefined) {
      this.#checkTurn();
      const connection = await this.#connect();
      if (connection === undefined) continue;
      await this.#step(connection);
      if (this.#context.pauses) await elapse(this.#context.prng.between(2, 20));
    }
    this.#connection?.close();
  }

  async #connect(): Promise<Connection | undefined> {
    if (this.#connection?.isOpen === true) return this.#connection;
    this.#connection = await Connection.tryOpen(this.#place, connectMs);
    if (this.#connection !== undefined) return this.#connection;
    await this.#leave();
    return undefined;
  }

  async #leave(): Promise<void> {
    this.#connection?.close();
    this.#connection = undefined;
    this.#place = this.#context.prng.pick(this.#context.places);
    await elapse(pauseAfterRefusalMs);
  }

  async #step(connection: Connection): Promise<void> {
    const { prng, note, noteRefusal, noteViolation, pauseBook } = this.#context;
    const operation = this.#nextOperation();
    const commandSet = prng.pick(commandSets);
    const sentAtMs = monotonicMs();
    const sending = { nodeId: this.#place.nodeId, sentAtMs, previousMs: this.#lastSentMs };
    this.#lastSentMs = sentAtMs;
    try {
      const waitMs = replyMsMax + (operation.kind === 'lock' ? (operation.waitMs ?? 0) : 0);
      const args = commandOf(operation, commandSet);
      const reply = await connection.ask(args, waitMs);
      const answeredAtMs = monotonicMs();
      if (reply instanceof Error && isRefusal(reply)) {
        noteRefusal();
        await this.#leave();
        return;
      }
      const outcome = outcomeOf(operation, commandSet, reply);
      const datedAtMs = pauseBook.date(sending, args, reply);
      const event: HistoryEvent = { operation, sentAtMs: datedAtMs, answeredAtMs, outcome };
      if (outcome.kind === 'unknown') this.#noteUnknown(event);
      else note(event);
      recordHolder(this.#holds, event);
      if (operation.kind === 'release' && outcome.kind !== 'unknown') this.#turn = undefined;
    } catch (failure) {
      if (connection === this.#killed) this.#replaceClient();
      if (connection.isRejected) {
        noteRefusal();
      } else if (failure instanceof NoReply) {
        this.#checkSilence(failure, sentAtMs, operation);
        const outcome = { kind: 'unknown' } as const;
        this.#noteUnknown({ operation, sentAtMs, answeredAtMs: monotonicMs(), outcome });
      } else {
        noteViolation(messageOf(failure));
      }
      await this.#leave();
    }
  }

  #nextOperation(): Operation {
    const { prng, keys, name, queuingLanes, longOwnerOneIn } = this.#context;
    this.#count += 1;
    const isLong = longOwnerOneIn !== undefined && prng.oneIn(longOwnerOneIn);
    const owner = `${name}.${this.#number}.${this.#count}`.padEnd(isLong ? longOwnerBytes : 0, 'x');
    if (this.#number < queuingLanes) return this.#nextInQueue(owner);
    const key = prng.oneIn(3) ? keys.contended(prng) : prng.pick(this.#own);
    return chooseOperation({ prng, key, owner, held: this.#holds.get(key) });
  }

  /** If the outcome of an acquisition is unknown, the same owner waits again. */
  #nextInQueue(newOwner: string): Operation {
    this.#turn ??= {
      key: this.#context.keys.queued(),
      owner: newOwner,
      deadlineMs: monotonicMs() + queueMsMax,
    };
    const { key, owner } = this.#turn;
    if (this.#holds.has(key)) return { kind: 'release', key, owner };
    return { kind: 'lock', key, owner, ttlMs: 60 * minuteMs, waitMs: queueMsMax };
  }

  /** Another client waits for the same lock, after the killed one in the queue. */
  #replaceClient(): void {
    if (this.#turn === undefined) return;
    const { key, owner } = this.#turn;
    this.#turn = { key, owner: `${owner}+`, deadlineMs: monotonicMs() + queueMsMax };
  }

  #checkTurn(): void {
    if (this.#turn === undefined || monotonicMs() < this.#turn.deadlineMs) return;
    const { key, owner } = this.#turn;
    this.#context.noteViolation(`${owner} waited for ${key} for more than ${queueMsMax} ms`);
    this.#turn = undefined;
  }

  /** Reports a violation if a running node did not reply. */
  #checkSilence({ kind }: NoReply, sentAtMs: number, { kind: asked, key }: Operation): void {
    const { nodeId } = this.#place;
    if (kind === 'ended' || this.#context.wasStoppedSince(nodeId, sentAtMs)) return;
    const request = `${asked} ${key} sent at ${sentAtMs.toFixed(0)}`;
    this.#context.noteViolation(
      `node ${nodeId} did not reply to ${request} within ${replyMsMax} ms`,
    );
  }

  #noteUnknown(event: HistoryEvent): void {
    const { key, kind } = event.operation;
    // A read without a reply has changed nothing.
    if (kind === 'read') return;
    this.#context.note(event);
    this.#maybeRetireKey(key);
  }

  #maybeRetireKey(key: string): void {
    if (!this.#context.keys.noteUnknown(key)) return;
    this.#holds.delete(key);
    const place = this.#own.indexOf(key);
    if (place !== -1) this.#own[place] = this.#context.keys.own();
  }
}

function chooseOperation({
  prng,
  key,
  owner,
  held,
}: {
  readonly prng: Prng;
  readonly key: string;
  readonly owner: string;
  readonly held: string | undefined;
}): Operation {
  // Long times differ by minutes, so that a read shows which operation set the expiry. Short leases
  // expire during the round.
  const ttlMs = prng.oneIn(4) ? prng.between(50, 2_000) : prng.between(10, 1_000) * minuteMs;
  const choice = prng.below(100);
  if (held === undefined || choice < 10) {
    if (choice % 10 === 0) return { kind: 'read', key };
    if (choice % 10 === 1) return { kind: 'delete', key };
    return prng.oneIn(2) ? { kind: 'lock', key, owner, ttlMs } : { kind: 'set', key, owner, ttlMs };
  }
  if (choice < 20) return { kind: 'lock', key, owner: held, ttlMs };
  if (choice < 45) return { kind: 'extend', key, owner: held, ttlMs };
  if (choice < 50) return { kind: 'move', key, ttlMs };
  if (choice < 55) return { kind: 'delete', key };
  if (choice < 75) return { kind: 'read', key };
  return { kind: 'release', key, owner: held };
}
