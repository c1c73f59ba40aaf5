import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { limits } from '../base/limits.ts';
import { type Command, keysOf } from '../commands/command.ts';
import type { Counted } from '../commands/context.ts';
import { type Effect, isKeyEffect, keyOf } from '../keyspace/effect.ts';
import { holdersOf } from '../keyspace/holders.ts';
import type { Lease } from '../keyspace/lease.ts';
import { leaderLost, type Outcome } from '../partition/outcome.ts';
import type { Partition } from '../partition/partition.ts';
import type { ReceiptOrder } from '../partition/receipts.ts';
import { type CommandWork, NEW_TICKET, type Ticket } from './work.ts';

/** A request whose command returned nil. It runs again when one of its keys changes. */
export interface WaitingRequest {
  /** The node whose client waits. */
  readonly nodeId: number;
  readonly work: CommandWork;
  /** See `Order`. */
  readonly receipt?: ReceiptOrder | undefined;
  readonly command: Command;
  readonly ticket: Ticket;
  /** The outcome with the reply nil. It is held back until the wait ends. */
  readonly outcome: Outcome;
}

/** A request and the queues that contain it: one for each key that it waits for. */
interface Place {
  readonly request: WaitingRequest;
  readonly queues: readonly KeyQueue[];
  /**
   * The key that prevented the request from running when it was last checked. Until that key is
   * checked again, changes of the others can't help. So they cost little if many clients wait.
   */
  blocker: KeyQueue | undefined;
}

/** The requests that wait for one key. */
export interface KeyQueue {
  readonly db: number;
  readonly key: ByteString;
  /** In the order of their tickets. */
  readonly requests: WaitingRequest[];
  /** The number of requests per command, and per owner (see `ownerOf` in `CommandInfo`). */
  readonly commands: ChurnMap<Command, number>;
  readonly owners: ChurnMap<ByteString, number>;
  /** Requests up to this one can't run, because the key hasn't changed since they were checked. */
  checkedTicket: Ticket;
}

/**
 * The requests that wait for keys of one partition, on its leader: `KLOCK … WAIT` and `BLPOP`.
 *
 * The queue isn't replicated. If this node stops leading, all requests return to the nodes of their
 * clients, which send them to the next leader. Their tickets restore the order.
 */
export class WaitQueue {
  readonly #partition: Partition;
  readonly #byKey = new Map<string, KeyQueue>();
  readonly #byId = new ChurnMap<ByteString, Place>();
  /** The number of requests per node. */
  readonly #nodes = new ChurnMap<number, number>();
  /** Whether `#byId` is in the order of the tickets, and the last one. */
  #isSorted = true;
  #lastTicket: Ticket = NEW_TICKET;
  #term = 0;
  #lastSequence = 0;
  /** The effects of the current turn, and how many of them `noteChanges` has already seen. */
  #effects: readonly Effect[] = [];
  #seenCount = 0;
  /** The queues of keys that have changed since `findNext` last found nothing for them. */
  readonly #changed = new Set<KeyQueue>();

  constructor(partition: Partition) {
    this.#partition = partition;
  }

  get size(): number {
    return this.#byId.size;
  }

  /** How long the oldest request has waited, in ms; 0 if there is none. */
  get longestMs(): number {
    const { nowMs } = this.#partition.keyspace;
    let sinceMs = nowMs;
    for (const { request } of this.#byId.values()) {
      sinceMs = Math.min(sinceMs, request.ticket.sinceMs);
      if (this.#isSorted) break;
    }
    return nowMs - sinceMs;
  }

  get all(): readonly WaitingRequest[] {
    return Array.from(this.#byId.values(), ({ request }) => request);
  }

  /** Returns the position for a request that arrives now. */
  nextTicket(): Ticket {
    this.#followTerm();
    this.#lastSequence += 1;
    const sinceMs = this.#partition.keyspace.nowMs;
    return { term: this.#term, sequence: this.#lastSequence, sinceMs };
  }

  /** Queues a request that has just run. Returns false if too many already wait. */
  add(request: WaitingRequest): boolean {
    const { command, work } = request;
    // The client's node sends a request again if it may have been lost.
    this.take(work.requestId);
    const { db } = work;
    const keys = new Set(keysOf(command, work.args) ?? []);
    const queues = Array.from(keys, (key) => this.find(db, key) ?? emptyQueue({ db, key }));
    if (queues.some(({ requests }) => requests.length >= limits.waitingPerKeyMax)) return false;
    if (this.size >= limits.waitingCountMax) return false;
    this.#followTerm();
    if (this.size === 0) {
      // The command has seen all changes so far.
      this.#skipChanges();
      this.#isSorted = true;
    } else if (isBefore(request.ticket, this.#lastTicket)) {
      this.#isSorted = false;
    }
    this.#lastTicket = request.ticket;
    addTo(this.#nodes, request.nodeId, 1);
    this.#byId.set(work.requestId, { request, queues, blocker: undefined });
    for (const queue of queues) {
      this.#byKey.set(nameOf(queue), queue);
      countRequest(queue, request, 1);
      // Requests that waited at an earlier leader arrive in any order.
      const at = positionAfter(queue, request.ticket);
      const isLast = at === queue.requests.length;
      queue.requests.splice(at, 0, request);
      if (isLast) continue;
      queue.checkedTicket = NEW_TICKET;
      if (this.#isShared(queue)) this.#markChanged(queue);
    }
    return true;
  }

  /** Removes and returns a request; undefined if it doesn't wait here. */
  take(requestId: ByteString): WaitingRequest | undefined {
    const found = this.#byId.get(requestId);
    if (found === undefined) return undefined;
    this.#byId.delete(requestId);
    addTo(this.#nodes, found.request.nodeId, -1);
    for (const queue of found.queues) {
      const { request } = found;
      const at = queue.requests.lastIndexOf(request, positionAfter(queue, request.ticket) - 1);
      queue.requests.splice(at, 1);
      countRequest(queue, request, -1);
      if (queue.requests.length === 0) this.#byKey.delete(nameOf(queue));
      // The next clients may be able to join the holders of the lock.
      else if (this.#isShared(queue)) this.#markChanged(queue);
    }
    return found.request;
  }

  /** Returns the queue of a key; undefined if no request waits for it. */
  find(db: number, key: ByteString): KeyQueue | undefined {
    return this.#byKey.get(nameOf({ db, key }));
  }

  /** Returns the requests that wait for a key, the first one first. */
  inOrder(db: number, key: ByteString): Counted<WaitingRequest> {
    return this.find(db, key)?.requests ?? [];
  }

  /** Iterates over the keys in a database that requests wait for, with the number of requests. */
  *sizes(db: number): Iterable<readonly [ByteString, number]> {
    for (const queue of this.#byKey.values()) {
      if (queue.db === db) yield [queue.key, queue.requests.length];
    }
  }

  /** Finds the keys that have changed. Called before each turn ends. */
  noteChanges(): void {
    const { effects } = this.#partition.keyspace;
    if (effects !== this.#effects) {
      this.#effects = effects;
      this.#seenCount = 0;
    }
    for (; this.#seenCount < effects.length; this.#seenCount += 1) {
      const effect = effects[this.#seenCount];
      if (effect === undefined) break;
      // Another expiry changes neither the owner nor the type.
      if (isKeyEffect(effect) && effect.kind !== 'set-expiry') {
        const queue = this.#byKey.get(nameOf(keyOf(effect)));
        if (queue !== undefined) this.#markChanged(queue);
      } else if (effect.kind === 'flush') {
        for (const queue of this.#byKey.values()) {
          if (queue.db === effect.db) this.#markChanged(queue);
        }
      }
    }
  }

  /** Iterates over the queues for which `findNext` may find a request, including later ones. */
  get changed(): Iterable<KeyQueue> {
    this.noteChanges();
    return this.#changed;
  }

  /**
   * Returns the first request that can run because the key has changed; undefined if none can, or
   * if the time is over. In the second case, `isChecked` returns false.
   */
  findNext(queue: KeyQueue, isOver: () => boolean): WaitingRequest | undefined {
    this.noteChanges();
    if (!this.#changed.has(queue)) return undefined;
    const lease = this.#partition.keyspace.peek(queue.db, queue.key);
    const passed = new Set<Command>();
    const mayOvertake = canOvertake(queue, lease);
    let count = 0;
    for (const request of queue.requests) {
      const { command, ticket } = request;
      const isUnchecked = isBefore(queue.checkedTicket, ticket);
      if (isUnchecked && this.#canRun(request, queue, lease, !passed.has(command))) return request;
      passed.add(command);
      if (!isUnchecked) continue;
      if (!mayOvertake && passed.size === queue.commands.size) break;
      count += 1;
      if (count % requestsPerClockRead === 0 && isOver()) {
        queue.checkedTicket = ticket;
        return undefined;
      }
    }
    this.#changed.delete(queue);
    return undefined;
  }

  /** Whether `findNext` has found all requests that can run. */
  isChecked(queue: KeyQueue): boolean {
    return !this.#changed.has(queue);
  }

  #canRun(
    { command: { wait }, work, ticket }: WaitingRequest,
    queue: KeyQueue,
    lease: Lease | undefined,
    isFirst: boolean,
  ): boolean {
    if (wait?.needsAllKeys !== true) return wait?.canRun(lease, work.args, isFirst) === true;
    const place = this.#byId.get(work.requestId);
    if (place === undefined || (place.blocker ?? queue) !== queue) return false;
    place.blocker = place.queues.find((each) => {
      const { db, key } = each;
      const held = each === queue ? lease : this.#partition.keyspace.peek(db, key);
      if (!wait.canRun(held, work.args, isFirst)) return true;
      // First serve the requests that have waited longer for one of the other keys. A queue that
      // has already been checked beyond this request won't serve it.
      this.noteChanges();
      return each !== queue && this.#changed.has(each) && isBefore(each.checkedTicket, ticket);
    });
    return place.blocker === undefined;
  }

  /** Returns all requests to the nodes of their clients if this replica no longer leads. */
  loseIfDeposed(): void {
    const { servingTerm } = this.#partition;
    if (this.size === 0 || (servingTerm === this.#term && servingTerm > 0)) return;
    const { all } = this;
    this.#byKey.clear();
    this.#byId.clear();
    this.#nodes.clear();
    this.#changed.clear();
    for (const { outcome } of all) outcome.lose('dropped', leaderLost);
  }

  /** Removes the requests of a node that restarted or disconnected, or will send them again. */
  dropNode(nodeId: number): void {
    // This is called for each answer that can't be sent to the node.
    if (!this.#nodes.has(nodeId)) return;
    for (const request of this.all) {
      if (request.nodeId === nodeId) this.take(request.work.requestId);
    }
  }

  /** Returns whether a lock may have several holders, so that others can join them. */
  #isShared({ db, key }: KeyQueue): boolean {
    return this.#partition.keyspace.holdsCollection(db, key);
  }

  #followTerm(): void {
    const { servingTerm } = this.#partition;
    if (servingTerm === this.#term) return;
    this.#term = servingTerm;
    this.#lastSequence = 0;
  }

  #markChanged(queue: KeyQueue): void {
    queue.checkedTicket = NEW_TICKET;
    this.#changed.add(queue);
  }

  #skipChanges(): void {
    this.#effects = this.#partition.keyspace.effects;
    this.#seenCount = this.#effects.length;
    this.#changed.clear();
  }
}

/** Checking a request can take up to ten microseconds, if it waits for many keys. */
const requestsPerClockRead = 64;

function nameOf({ db, key }: Pick<KeyQueue, 'db' | 'key'>): string {
  return `${db}:${key}`;
}

function emptyQueue(place: Pick<KeyQueue, 'db' | 'key'>): KeyQueue {
  return {
    ...place,
    requests: [],
    commands: new ChurnMap(),
    owners: new ChurnMap(),
    checkedTicket: NEW_TICKET,
  };
}

/** @param change 1 for an added request, -1 for a removed one */
function countRequest(
  { commands, owners }: KeyQueue,
  { command, work }: WaitingRequest,
  change: 1 | -1,
): void {
  addTo(commands, command, change);
  const owner = command.wait?.ownerOf?.(work.args);
  if (owner !== undefined) addTo(owners, owner, change);
}

function addTo<Key>(counts: ChurnMap<Key, number>, key: Key, change: 1 | -1): void {
  const count = (counts.get(key) ?? 0) + change;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
}

/**
 * Returns whether a request may succeed although an earlier one of the same command can't. If not,
 * a change of the lock needn't check all requests.
 */
function canOvertake({ commands, owners }: KeyQueue, lease: Lease | undefined): boolean {
  for (const { wait } of commands.keys()) if (wait?.needsAllKeys === true) return true;
  return lease !== undefined && holdersOf(lease).some(({ owner }) => owners.has(owner));
}

/** Returns the position after all requests with this ticket or an earlier one. */
function positionAfter({ requests }: KeyQueue, ticket: Ticket): number {
  let low = 0;
  let high = requests.length;
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    const request = requests[middle];
    if (request === undefined || isBefore(ticket, request.ticket)) high = middle;
    else low = middle + 1;
  }
  return low;
}

function isBefore(one: Ticket, other: Ticket): boolean {
  return one.term === other.term ? one.sequence < other.sequence : one.term < other.term;
}
