import type { ByteString } from '../base/byte-string.ts';
import { isCandidate } from '../base/candidate.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { Deadlines } from '../base/deadlines.ts';
import { FatalAssertionError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { SortedList } from '../base/sorted-list.ts';
import { type Command, keysOf, type PartitionCommand } from '../commands/command.ts';
import { type CommandWork, NEW_TICKET, type Ticket } from '../commands/connection/work.ts';
import type { Counted, WaitedKey } from '../commands/context.ts';
import {
  type Effect,
  isExtension,
  isKeyEffect,
  type KeyEffect,
  keyOf,
} from '../keyspace/effect.ts';
import { findHold, holdersOf, modeOf } from '../keyspace/holders.ts';
import type { Lease } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import { leaderLost } from '../partition/waiter.ts';
import { NONE } from '../resp/reply.ts';
import type { Pollers } from './pollers.ts';
import type { Request } from './request.ts';

/** A request whose command returned nil. It runs again when one of its keys changes. */
export type WaitingRequest = Request & {
  readonly work: CommandWork;
  readonly command: PartitionCommand;
  readonly ticket: Ticket;
};

export function isWaiting(request: Request): request is WaitingRequest {
  return request.mayWait && request.command !== undefined && request.work.kind === 'command';
}

/** A request and the queues that contain it: one for each key that it waits for. */
interface Place {
  readonly request: WaitingRequest;
  readonly queues: readonly KeyQueue[];
  /** Orders requests with the same ticket. */
  readonly arrival: number;
  /** See `ownerOf` in `CommandInfo`. */
  readonly owner: ByteString | undefined;
  readonly isStandby: boolean;
  /** Set if the request needs all of its keys at once. */
  party: Party | undefined;
}

/** Requests in the order of their tickets. */
type Line = SortedList<Place>;

/**
 * Requests that need all of the same keys at once. A key that blocks one of them blocks all, so
 * only the first one is checked. A request whose owner holds one of the keys has its own party.
 */
interface Party {
  readonly name: string;
  readonly members: Line;
  /** The key that blocked the party at the last check. Changes of the other keys can't help. */
  blocker: KeyQueue;
}

/** The requests that wait for one key. */
export interface KeyQueue {
  readonly id: number;
  readonly db: number;
  readonly key: ByteString;
  readonly places: Line;
  /**
   * The requests that this key blocks, per command. If the first of a line can't run, the others
   * can't either. A party is represented by its first member, in the line of its blocker.
   */
  readonly lines: Map<Command['name'], Line>;
  readonly byOwner: ChurnMap<ByteString, Set<Place>>;
  /** Requests whose owner has acquired the lock while they waited. They needn't be first. */
  readonly reentrant: Line;
}

/**
 * The requests that wait for keys of one partition, on its leader: `KLOCK … WAIT`, `BLPOP`, and the
 * places of `KLOCK … QUEUE`.
 *
 * The queue isn't replicated. If this node stops leading, all requests return to the nodes of their
 * clients, which send them to the next leader. Their tickets restore the order.
 *
 * A change of a key checks only the first request of each command, and the requests of a new
 * holder. So a handover takes O(log N) time, however many clients wait for the lock or hold it.
 */
export class WaitQueue {
  readonly #partition: Partition;
  readonly #pollers: Pollers;
  readonly #byKey = new Map<string, KeyQueue>();
  readonly #byId = new ChurnMap<ByteString, Place>();
  readonly #parties = new ChurnMap<string, Party>();
  /** Numbers queues and places. */
  #lastId = 0;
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
  /** The requests that a recovery period holds back. They are in no line, so they block nothing. */
  #deferred = new Deadlines<Place>();
  readonly #bugs = new WeakMap<WaitingRequest, { readonly thrown: unknown }>();

  constructor(partition: Partition, pollers: Pollers) {
    this.#partition = partition;
    this.#pollers = pollers;
  }

  get size(): number {
    return this.#byId.size;
  }

  get keyCount(): number {
    return this.#byKey.size;
  }

  /** How long the oldest request has waited, in ms; 0 if there is none. Omits standbys. */
  get longestMs(): number {
    const { nowMs } = this.#partition.keyspace;
    let sinceMs = nowMs;
    for (const { request, isStandby } of this.#byId.values()) {
      if (isStandby) continue;
      sinceMs = Math.min(sinceMs, request.ticket.sinceMs);
      if (this.#isSorted) break;
    }
    return nowMs - sinceMs;
  }

  get all(): readonly WaitingRequest[] {
    return Array.from(this.#byId.values(), ({ request }) => request);
  }

  /**
   * Returns the position for a request that arrives now. If its owner already waits for the same
   * keys, it shares that position: a client repeats its wait if it suspects its connection, and
   * must keep its place when that connection closes.
   */
  ticketFor(request: WaitingRequest): Ticket {
    const twin = this.#findTwin(request);
    if (twin !== undefined) return twin.ticket;
    this.#followTerm();
    this.#lastSequence += 1;
    const sinceMs = this.#partition.keyspace.nowMs;
    return { term: this.#term, sequence: this.#lastSequence, sinceMs };
  }

  /** Returns false if neither this leader nor an earlier one can have issued a client's ticket. */
  mayHaveIssued(ticket: Ticket): boolean {
    this.#followTerm();
    const last = { term: this.#term, sequence: this.#lastSequence, sinceMs: 0 };
    return compareTickets(ticket, last) <= 0;
  }

  /** Returns false if too many requests already wait. One that returns has kept its room. */
  hasRoomFor(request: WaitingRequest): boolean {
    // The client's node sends a request again if it may have been lost.
    this.#drop(request.work.requestId);
    if (request.hasTicket) return true;
    const isFull = (key: ByteString): boolean =>
      (this.find(request.work.db, key)?.places.size ?? 0) >= limits.waitingPerKeyMax;
    return this.size < limits.waitingCountMax && !keysOfWait(request).some(isFull);
  }

  /**
   * Queues a request that has just run, and for which there is room.
   *
   * @param dueMs if set, the request doesn't run again until `admitDue` reaches this log time
   */
  add(request: WaitingRequest, dueMs?: number): void {
    const { command, work } = request;
    const { db } = work;
    const keys = keysOfWait(request);
    const distinct = keys.length > 1 ? [...new Set(keys)] : keys;
    const queues = distinct.map((key) => this.find(db, key) ?? this.#addQueue(db, key));
    this.#followTerm();
    if (this.size === 0) {
      // The command has seen all changes so far.
      this.#skipChanges();
      this.#isSorted = true;
    } else if (compareTickets(request.ticket, this.#lastTicket) < 0) {
      this.#isSorted = false;
    }
    this.#lastTicket = request.ticket;
    addTo(this.#nodes, request.nodeId, 1);
    this.#lastId += 1;
    const owner = command.wait?.ownerOf?.(work.args);
    const isStandby = isCandidate(owner);
    const arrival = this.#lastId;
    const place: Place = { request, queues, arrival, owner, isStandby, party: undefined };
    this.#byId.set(work.requestId, place);
    for (const queue of queues) {
      enter(queue, place);
      // Requests that waited at an earlier leader arrive in any order.
      if (queue.places.last !== place && this.#isShared(queue)) this.#changed.add(queue);
    }
    if (dueMs === undefined) this.#lineUp(place);
    else this.#deferred.add(place, dueMs);
    // Its party may now wait for a key that doesn't block it.
    if (this.#bugs.has(request)) for (const queue of queues) this.#changed.add(queue);
  }

  /** Lets the requests that are due at this log time take their places in the lines. */
  admitDue(timeMs: number): void {
    for (
      let place = this.#deferred.takeDue(timeMs);
      place;
      place = this.#deferred.takeDue(timeMs)
    ) {
      this.#lineUp(place);
      for (const queue of place.queues) this.#changed.add(queue);
    }
  }

  /** Removes and returns a request; undefined if it doesn't wait here. */
  take(requestId: ByteString): WaitingRequest | undefined {
    const place = this.#byId.get(requestId);
    if (place === undefined) return undefined;
    this.#byId.delete(requestId);
    addTo(this.#nodes, place.request.nodeId, -1);
    this.#deferred.delete(place);
    this.#leaveParty(place);
    for (const queue of place.queues) {
      leave(queue, place);
      if (queue.places.size === 0) {
        this.#byKey.delete(nameOf(queue));
        this.#pollers.resume(queue);
      } else if (this.#isShared(queue)) {
        // The next clients may be able to join the holders of the lock.
        this.#changed.add(queue);
      }
    }
    return place.request;
  }

  /** Returns the queues in which a request waits. */
  queuesOf(requestId: ByteString): readonly KeyQueue[] {
    return this.#byId.get(requestId)?.queues ?? [];
  }

  /** Returns a request's position in the queue of its first key, starting at 1. */
  rankOf(requestId: ByteString): number {
    const place = this.#byId.get(requestId);
    return place === undefined ? 1 : 1 + (place.queues[0]?.places.rankOf(place) ?? 0);
  }

  /** Called when a queue's pause is over. */
  checkAgain(queue: KeyQueue): void {
    if (this.find(queue.db, queue.key) === queue) this.#changed.add(queue);
  }

  /** Returns the queue of a key; undefined if no request waits for it. */
  find(db: number, key: ByteString): KeyQueue | undefined {
    return this.#byKey.get(nameOf({ db, key }));
  }

  /**
   * Returns the requests that wait for a key, the first one first.
   *
   * @param command if given, returns only its requests; it must not need all keys at once
   */
  inOrder(db: number, key: ByteString, command?: Command): Counted<WaitingRequest> {
    const queue = this.find(db, key);
    const line = command === undefined ? queue?.places : queue?.lines.get(command.name);
    if (line === undefined) return [];
    return {
      length: line.size,
      *[Symbol.iterator]() {
        for (const { request } of line) yield request;
      },
    };
  }

  /** Returns the requests with which an owner waits for a key. */
  ofOwner(db: number, key: ByteString, owner: ByteString): readonly WaitingRequest[] {
    const places = this.find(db, key)?.byOwner.get(owner);
    return places === undefined ? [] : Array.from(places, ({ request }) => request);
  }

  /** Returns the keys in a database that requests wait for, the oldest queue first. */
  keysOf(db: number): readonly WaitedKey[] {
    return [...this.#byKey.values()]
      .filter((queue) => queue.db === db)
      .map(({ key, id, places }) => ({ key, position: id, waiterCount: places.size }));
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
      if (isKeyEffect(effect) && !isExtension(effect)) {
        const queue = this.#byKey.get(nameOf(keyOf(effect)));
        if (queue !== undefined) this.#noteChange(queue, effect);
      } else if (effect.kind === 'flush') {
        for (const queue of this.#byKey.values()) {
          if (queue.db === effect.db) this.#changed.add(queue);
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
   * if the time is over. In the second case, `isChecked` returns false. If that request also waits
   * for other keys, first returns the requests that have waited longer for those.
   */
  findNext(queue: KeyQueue, isOver: () => boolean): WaitingRequest | undefined {
    this.noteChanges();
    let current = queue;
    let movedCount = 0;
    while (this.#changed.has(queue)) {
      const place = this.#findCandidate(current);
      if (place === undefined) {
        this.#changed.delete(current);
      } else if (this.#moveToBlocker(place)) {
        current.reentrant.delete(place);
        movedCount += 1;
        if (movedCount % movesPerClockRead === 0 && isOver()) break;
      } else {
        const earlier = this.#findEarlier(place, current);
        if (earlier === undefined && !this.#maybePause(place)) return place.request;
        current = earlier ?? queue;
        continue;
      }
      current = queue;
    }
    return undefined;
  }

  /** Returns what the request's command has thrown when the queue asked whether it can run. */
  findBug(request: WaitingRequest): { readonly thrown: unknown } | undefined {
    return this.#bugs.get(request);
  }

  /** Whether `findNext` has found all requests that can run. */
  isChecked(queue: KeyQueue): boolean {
    return !this.#changed.has(queue);
  }

  /** Returns all requests to the nodes of their clients if this replica no longer leads. */
  loseIfDeposed(): void {
    const { servingTerm } = this.#partition;
    if (this.size === 0 || (servingTerm === this.#term && servingTerm > 0)) return;
    const { all } = this;
    this.#byKey.clear();
    this.#byId.clear();
    this.#parties.clear();
    this.#nodes.clear();
    this.#changed.clear();
    this.#deferred = new Deadlines();
    for (const request of all) request.lose('dropped', leaderLost);
  }

  /** Removes the requests of a node that restarted or disconnected, or will send them again. */
  dropNode(nodeId: number): void {
    // This is called for each answer that can't be sent to the node.
    if (!this.#nodes.has(nodeId)) return;
    for (const request of this.all) {
      if (request.nodeId === nodeId) this.#drop(request.work.requestId);
    }
  }

  #findTwin(request: WaitingRequest): WaitingRequest | undefined {
    const { command, work } = request;
    const owner = command.wait?.ownerOf?.(work.args);
    if (owner === undefined) return undefined;
    const keys = keysOfWait(request);
    const [place] = this.find(work.db, keys[0] ?? '')?.byOwner.get(owner) ?? [];
    if (place?.queues.length !== keys.length) return undefined;
    return place.queues.every(({ key }, at) => key === keys[at]) ? place.request : undefined;
  }

  /** Removes a request whose node no longer expects an answer to it. */
  #drop(requestId: ByteString): void {
    const request = this.take(requestId);
    if (request?.state === 'parked') request.finish(NONE);
  }

  #addQueue(db: number, key: ByteString): KeyQueue {
    this.#lastId += 1;
    const queue: KeyQueue = {
      id: this.#lastId,
      db,
      key,
      places: emptyLine(),
      lines: new Map(),
      byOwner: new ChurnMap(),
      reentrant: emptyLine(),
    };
    this.#byKey.set(nameOf(queue), queue);
    return queue;
  }

  #noteChange(queue: KeyQueue, effect: KeyEffect): void {
    this.#changed.add(queue);
    if (queue.byOwner.size === 0) return;
    for (const owner of ownersSetBy(effect)) {
      for (const place of queue.byOwner.get(owner) ?? []) {
        queue.reentrant.add(place);
        if (place.party === undefined) continue;
        const { blocker } = place.party;
        this.#leaveParty(place);
        this.#addToParty(place, ownPartyName(place), blocker);
      }
    }
  }

  /** Returns the first request that this key doesn't block. Its other keys may still block it. */
  #findCandidate(queue: KeyQueue): Place | undefined {
    if (this.#pollers.isPaused(queue)) return undefined;
    const { db, key, lines, reentrant } = queue;
    const lease = this.#partition.keyspace.peek(db, key);
    // The lease may have just expired.
    this.noteChanges();
    const canRun = ({ request }: Place, isFirst: boolean): boolean =>
      this.#canRun(request, lease, isFirst);
    let found = reentrant.first;
    while (found !== undefined && !canRun(found, false)) {
      reentrant.delete(found);
      found = reentrant.first;
    }
    for (const line of lines.values()) {
      const first = line.first;
      if (first === undefined || (found !== undefined && comparePlaces(found, first) < 0)) continue;
      if (canRun(first, true)) found = first;
    }
    return found;
  }

  /** Returns true if a lock that the request could get now is left to its pollers instead. */
  #maybePause({ owner, isStandby, queues }: Place): boolean {
    if (this.#pollers.isEmpty || owner === undefined || isStandby) return false;
    return queues.some((queue) => {
      const lease = this.#partition.keyspace.peek(queue.db, queue.key);
      const isVacant =
        lease === undefined || (modeOf(lease) === 'limit' && !findHold(lease, owner));
      return isVacant && this.#pollers.maybePause(queue);
    });
  }

  /** If a key blocks the party of a request, lets the party wait for that key and returns true. */
  #moveToBlocker(place: Place): boolean {
    const { party } = place;
    const blocker = party && this.#findBlocker(place);
    if (party === undefined || blocker === undefined) return false;
    changeParty(party, () => {
      party.blocker = blocker;
    });
    return true;
  }

  /** A request whose command throws here counts as ready, so that it leaves with its error. */
  #canRun(request: WaitingRequest, lease: Lease | undefined, isFirst: boolean): boolean {
    try {
      return request.command.wait?.canRun(lease, request.work.args, isFirst) === true;
    } catch (thrown) {
      if (thrown instanceof FatalAssertionError) throw thrown;
      this.#bugs.set(request, { thrown });
      return true;
    }
  }

  #findBlocker({ request, queues }: Place): KeyQueue | undefined {
    const { keyspace } = this.#partition;
    return queues.find((queue) => {
      if (this.#pollers.isPaused(queue)) return true;
      return !this.#canRun(request, keyspace.peek(queue.db, queue.key), true);
    });
  }

  /** Returns a queue whose candidate has waited longer than `place`, and may need its keys. */
  #findEarlier(place: Place, current: KeyQueue): KeyQueue | undefined {
    this.noteChanges();
    const isEarlier = (queue: KeyQueue): boolean => {
      const other = queue !== current && this.#changed.has(queue) && this.#findCandidate(queue);
      return typeof other === 'object' && comparePlaces(other, place) < 0;
    };
    for (const queue of place.queues) {
      if (isEarlier(queue)) return queue;
      const blocker = queue.places.first?.party?.blocker;
      if (blocker !== undefined && isEarlier(blocker)) return blocker;
    }
    return undefined;
  }

  #lineUp(place: Place): void {
    const { command } = place.request;
    if (command.wait?.needsAllKeys === true) this.#joinParty(place);
    else for (const queue of place.queues) lineOf(queue, command).add(place);
  }

  #joinParty(place: Place): void {
    const { keyspace } = this.#partition;
    const isHolder = place.queues.some(({ db, key }) => {
      const lease = keyspace.peek(db, key);
      return lease !== undefined && findHold(lease, place.owner ?? '') !== undefined;
    });
    // The command has just found a key that blocks it.
    const blocker = this.#findBlocker(place) ?? place.queues[0];
    if (blocker === undefined) return;
    this.#addToParty(place, isHolder ? ownPartyName(place) : partyName(place), blocker);
  }

  /** @param blocker used if the party is new */
  #addToParty(place: Place, name: string, blocker: KeyQueue): void {
    const party = this.#parties.get(name) ?? { name, members: emptyLine(), blocker };
    this.#parties.set(name, party);
    place.party = party;
    changeParty(party, () => party.members.add(place));
  }

  #leaveParty(place: Place): void {
    const { party } = place;
    if (party === undefined) return;
    changeParty(party, () => party.members.delete(place));
    if (party.members.size === 0) this.#parties.delete(party.name);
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

  #skipChanges(): void {
    this.#effects = this.#partition.keyspace.effects;
    this.#seenCount = this.#effects.length;
    this.#changed.clear();
  }
}

/** Checking a request can take up to ten microseconds, if it waits for many keys. */
const movesPerClockRead = 64;

export function keysOfWait({ command, work }: WaitingRequest): readonly ByteString[] {
  return command.wait?.keysOf?.(work.args) ?? keysOf(command, work.args) ?? [];
}

export function nameOf({ db, key }: Pick<KeyQueue, 'db' | 'key'>): string {
  return `${db}:${key}`;
}

function emptyLine(): Line {
  return new SortedList(comparePlaces);
}

function enter({ places, byOwner }: KeyQueue, place: Place): void {
  places.add(place);
  const { owner } = place;
  if (owner !== undefined) byOwner.set(owner, (byOwner.get(owner) ?? new Set<Place>()).add(place));
}

function leave({ places, lines, byOwner, reentrant }: KeyQueue, place: Place): void {
  places.delete(place);
  reentrant.delete(place);
  lines.get(place.request.command.name)?.delete(place);
  if (place.owner === undefined) return;
  const owned = byOwner.get(place.owner);
  owned?.delete(place);
  if (owned?.size === 0) byOwner.delete(place.owner);
}

function lineOf({ lines }: KeyQueue, command: Command): Line {
  const line = lines.get(command.name) ?? emptyLine();
  lines.set(command.name, line);
  return line;
}

/** Returns the owners that may hold the lock because of this effect. */
function ownersSetBy(effect: KeyEffect): readonly ByteString[] {
  if (effect.kind === 'edit' && effect.type === 'holders') {
    return effect.edits.flatMap((edit) => (edit.kind === 'set-score' ? edit.name : []));
  }
  return effect.kind === 'put' ? holdersOf(effect.lease).map(({ owner }) => owner) : [];
}

/** Uses the ids of the queues, because a hundred keys would make a very long name. */
function partyName({ request, queues }: Place): string {
  return `${request.command.name} ${queues.map(({ id }) => id).sort()}`;
}

function ownPartyName({ arrival }: Place): string {
  return String(arrival);
}

/** Changes a party, and keeps its first member in the line of its blocker. */
function changeParty(party: Party, change: () => void): void {
  const before = party.members.first;
  if (before !== undefined) lineOf(party.blocker, before.request.command).delete(before);
  change();
  const after = party.members.first;
  if (after !== undefined) lineOf(party.blocker, after.request.command).add(after);
}

function addTo<Key>(counts: ChurnMap<Key, number>, key: Key, change: 1 | -1): void {
  const count = (counts.get(key) ?? 0) + change;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
}

function comparePlaces(one: Place, other: Place): number {
  return compareTickets(one.request.ticket, other.request.ticket) || one.arrival - other.arrival;
}

export function compareTickets(one: Ticket, other: Ticket): number {
  return one.term - other.term || one.sequence - other.sequence;
}
