import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { Deadlines } from '../base/deadlines.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { WAKE_ALL } from '../base/wake-channel.ts';
import { NEW_TICKET, type Ticket } from '../commands/connection/work.ts';
import { encodeTicket, type QueueCall } from '../commands/locks/queue-call.ts';
import { offerIdOf } from '../keyspace/grant.ts';
import { findOwnerOfRequest, heldSinceMs } from '../keyspace/holders.ts';
import type { Lease } from '../keyspace/lease.ts';
import { array, bulk, integer, NULL, type Reply } from '../resp/reply.ts';
import type { PartitionContext } from './partition-map.ts';
import { Request } from './request.ts';
import { compareTickets, isWaiting, type WaitingRequest } from './wait-queue.ts';

/*
 * `KLOCK … QUEUE`: a wait that belongs to its owner, and to no connection or node. Each of its
 * commands replies at once, and may be repeated, delayed or reordered.
 *
 *   waiting   The leader has parked a copy of the refused request, the *place*, in the `WaitQueue`.
 *             The client repeats its command within the time in the reply, or the place lapses.
 *   offered   The copy has run again. It has got a short lease, the *offer*, and has woken the
 *             client. The next repetition claims that lease, and gets the whole time to live.
 *   asked     The offer is unclaimed after a second, so other waiters may have died as well. The
 *             leader has woken each listener of the queue.
 *
 * A second later, the leader releases the offer, and drops the waiters of the queue that have been
 * silent since it began. So any number of dead processes costs one offer.
 *
 * Places are in no log. A client that has lost its place returns with its ticket, which restores
 * the order. No rule here concerns safety: only the reply to a claim contains a token.
 */

/** The places that a node's partitions have together. */
export interface PlaceRoom {
  count: number;
  bytes: number;
}

/** The process that subscribes to the channel of `NOTIFY`. */
interface Listener {
  readonly channel: ByteString;
  readonly places: Set<Place>;
  heardMs: number;
  askedMs: number;
}

interface Place {
  readonly name: string;
  readonly call: QueueCall;
  readonly request: WaitingRequest;
  readonly listener: Listener | undefined;
  stage: 'waiting' | 'offered' | 'asked';
  heardMs: number;
  offeredMs: number;
}

/** The places of one partition, on its leader. All times are log times. */
export class Places {
  readonly #context: PartitionContext;
  readonly #room: PlaceRoom;
  readonly #byName = new ChurnMap<string, Place>();
  readonly #byRequest = new WeakMap<WaitingRequest, Place>();
  readonly #listeners = new ChurnMap<ByteString, Listener>();
  /** When each place lapses, or its offer enters the next stage. */
  readonly #due = new Deadlines<Place>();
  /** The listeners whose places this leader has lost during a handover that may still fail. */
  readonly #unaware = new Set<ByteString>();
  #term = 0;
  #lastNumber = 0;

  constructor(context: PartitionContext, room: PlaceRoom) {
    this.#context = context;
    this.#room = room;
  }

  get size(): number {
    return this.#byName.size;
  }

  /** Whether `expire` has nothing to do. */
  get isIdle(): boolean {
    return this.#byName.size + this.#unaware.size === 0;
  }

  get listenerCount(): number {
    return this.#listeners.size;
  }

  /** Returns whether a parked request stands for a place. */
  has(request: WaitingRequest): boolean {
    return this.#byRequest.has(request);
  }

  /**
   * Gives a refused request a place, or renews it. Returns undefined if there is no room.
   *
   * @param park queues a new place
   */
  renew(refused: Request, call: QueueCall, park: (it: WaitingRequest) => void): Reply | undefined {
    const { keyspace, queue } = this.#context;
    const name = nameOf(call);
    let place = this.#byName.get(name);
    let ticket = this.#findTicket(call);
    const isKnown = place !== undefined;
    if (place !== undefined) {
      const own = place.request.ticket;
      // A copy without a ticket may have been the first to reach a new leader.
      const isEarlier = ticket !== undefined && compareTickets(ticket, own) < 0;
      if (!isEarlier) ticket = own;
      if (isEarlier || place.request.state !== 'parked' || place.call.channel !== call.channel) {
        this.#remove(place);
        place = undefined;
      }
    }
    if (place === undefined) {
      place = this.#add({ name, call, refused, ticket }, park);
      if (place === undefined) return undefined;
      // The pollers' turn may have refused the request, and ended when the old place left.
      const queues = isKnown ? queue.queuesOf(place.request.work.requestId) : [];
      for (const each of queues) queue.checkAgain(each);
    }
    const againMs = this.#againMsOf(place);
    this.#noteHeard(place);
    this.#setDue(place, keyspace.nowMs + againMs + timing.placeGraceMs);
    return array([integer(againMs), bulk(encodeTicket(place.request.ticket))]);
  }

  /** Ends the place of a call that has got its locks. Returns its ticket, if it had one. */
  claim(call: QueueCall): Ticket | undefined {
    const place = this.#byName.get(nameOf(call));
    if (place === undefined) return undefined;
    this.#noteHeard(place);
    this.#remove(place);
    return place.request.ticket;
  }

  /** Ends the places that weren't renewed, and the offers that weren't claimed. */
  expire(): void {
    const { keyspace } = this.#context;
    const { nowMs } = keyspace;
    for (const channel of this.#unaware) keyspace.publish(channel, WAKE_ALL);
    this.#unaware.clear();
    for (let place = this.#due.takeDue(nowMs); place; place = this.#due.takeDue(nowMs)) {
      if (place.stage === 'waiting' || this.#offersOf(place).length === 0) this.#remove(place);
      else if (place.stage === 'offered') this.#askListeners(place);
      else this.#withdraw(place);
    }
  }

  /**
   * The next leader knows no places, and lets the offers expire. Its term wakes all listeners. If a
   * handover fails, no term begins, so this leader wakes them once it serves again.
   */
  loseIfDeposed(): void {
    const { partition } = this.#context;
    // The term is 0 if a place was added in the turn in which this leader was deposed.
    if (this.isIdle || (this.#term !== 0 && partition.servingTerm === this.#term)) return;
    for (const { channel } of this.#listeners.values()) this.#unaware.add(channel);
    for (const place of [...this.#byName.values()]) this.#remove(place);
    if (partition.raft.term !== this.#term) this.#unaware.clear();
  }

  #findTicket({ ticket }: QueueCall): Ticket | undefined {
    const { queue, keyspace } = this.#context;
    // Such a ticket is from before a restore, and would stay behind all others.
    if (ticket === undefined || !queue.mayHaveIssued(ticket)) return undefined;
    // Log time continues from the last entry, so an earlier leader's may have been ahead.
    return ticket.sinceMs > keyspace.nowMs ? { ...ticket, sinceMs: keyspace.nowMs } : ticket;
  }

  #add(
    wanted: Pick<Place, 'name' | 'call'> & { refused: Request; ticket: Ticket | undefined },
    park: (request: WaitingRequest) => void,
  ): Place | undefined {
    const { queue, partition } = this.#context;
    const { name, call, refused, ticket } = wanted;
    assert(refused.work.kind === 'command', 'only commands wait');
    this.#term = partition.servingTerm;
    this.#lastNumber += 1;
    const requestId = offerIdOf(`${this.#term.toString(36)}:${this.#lastNumber.toString(36)}`);
    const request = new Request({ ...refused.work, requestId }, refused.command);
    request.allowWait(NEW_TICKET);
    assert(isWaiting(request), 'only commands wait');
    const room = this.#room;
    const isFull =
      room.count >= limits.placeCountMax || room.bytes + request.bytes > limits.placeBytesMax;
    if (isFull || !queue.hasRoomFor(request)) return undefined;
    room.count += 1;
    room.bytes += request.bytes;
    const listener = call.channel === undefined ? undefined : this.#listenerOf(call.channel);
    const place: Place = {
      name,
      call,
      request,
      listener,
      stage: 'waiting',
      heardMs: 0,
      offeredMs: 0,
    };
    listener?.places.add(place);
    this.#byName.set(name, place);
    this.#byRequest.set(request, place);
    request.onDone((reply) => this.#noteDone(place, reply));
    request.queue();
    request.park(ticket ?? queue.ticketFor(request), NULL);
    park(request);
    return place;
  }

  #listenerOf(channel: ByteString): Listener {
    const known = this.#listeners.get(channel);
    if (known !== undefined) return known;
    const listener: Listener = { channel, places: new Set(), heardMs: 0, askedMs: -1 };
    this.#listeners.set(channel, listener);
    return listener;
  }

  /**
   * The further back a waiter is, and the longer the holder has worked, the later its turn will
   * come. The time also grows with the partition's waits, so that they can't overload the leader.
   */
  #againMsOf({ call, request, listener }: Place): number {
    const { queue, keyspace } = this.#context;
    const lease = keyspace.findStored(call.db, call.keys[0] ?? '');
    const heldMs = keyspace.nowMs - ((lease && heldSinceMs(lease)) || keyspace.nowMs);
    const { stepMs, msPerWait, ms, msMax } = listener ? timing.notifiedPace : timing.pollingPace;
    const rank = queue.rankOf(request.work.requestId);
    const dueMs = rank * Math.max(stepMs, heldMs / 8, msPerWait * queue.keyCount);
    return Math.ceil(Math.min(dueMs, Math.max(ms, msPerWait * queue.size), msMax));
  }

  #noteHeard(place: Place): void {
    (place.listener ?? place).heardMs = this.#context.keyspace.nowMs;
  }

  #setDue(place: Place, dueMs: number): void {
    this.#due.delete(place);
    this.#due.add(place, dueMs);
  }

  /** Called once the place's second run is committed, or its wait has ended otherwise. */
  #noteDone(place: Place, { kind }: Reply): void {
    if (this.#byName.get(place.name) !== place) return;
    if (kind !== 'integer' && kind !== 'array') {
      // A call that was asked may answer with its last try or its release.
      this.#noteHeard(place);
      return this.#remove(place);
    }
    place.stage = 'offered';
    place.offeredMs = this.#context.keyspace.nowMs;
    this.#setDue(place, place.offeredMs + timing.offerMs / 2);
  }

  /** A lease loses the id of the place as soon as its owner uses it. */
  #offersOf({ call, request }: Place): readonly Lease[] {
    const { keyspace } = this.#context;
    return [...new Set(call.keys)].flatMap((key) => {
      const lease = keyspace.peek(call.db, key);
      return lease && findOwnerOfRequest(lease, request.work.requestId) !== undefined ? lease : [];
    });
  }

  #askListeners(offered: Place): void {
    const { keyspace } = this.#context;
    offered.stage = 'asked';
    this.#setDue(offered, keyspace.nowMs + timing.offerMs / 2);
    for (const { listener, call } of this.#findSilent(offered)) {
      if (listener === undefined || listener.askedMs > offered.offeredMs) continue;
      listener.askedMs = keyspace.nowMs;
      keyspace.publish(listener.channel, call.owner);
    }
  }

  #withdraw(offered: Place): void {
    const { keyspace } = this.#context;
    for (const lease of this.#offersOf(offered)) keyspace.release(lease, offered.call.owner);
    const silent = this.#findSilent(offered);
    this.#remove(offered);
    for (const place of silent) {
      const { listener } = place;
      const waiting = [...(listener?.places ?? [place])].filter(isParked);
      for (const each of waiting) this.#remove(each);
      if (listener !== undefined && waiting.length > 0)
        keyspace.publish(listener.channel, WAKE_ALL);
    }
  }

  /** Returns one place for each of the next waiters that has been silent since the offer began. */
  #findSilent(offered: Place): readonly Place[] {
    const { queue } = this.#context;
    const silent = new Map<Listener | Place, Place>();
    const note = (place: Place | undefined): void => {
      const waiter = place?.listener ?? place;
      if (place && waiter && waiter.heardMs <= offered.offeredMs) silent.set(waiter, place);
    };
    note(offered);
    let leftCount: number = limits.askedPlaceCountMax;
    for (const key of offered.call.keys) {
      for (const request of queue.inOrder(offered.call.db, key)) {
        if (leftCount-- <= 0) break;
        note(this.#byRequest.get(request));
      }
    }
    return [...silent.values()];
  }

  #remove(place: Place): void {
    const { name, request, listener } = place;
    if (this.#byName.get(name) !== place) return;
    this.#byName.delete(name);
    this.#due.delete(place);
    this.#room.count -= 1;
    this.#room.bytes -= request.bytes;
    this.#context.queue.take(request.work.requestId);
    listener?.places.delete(place);
    if (listener?.places.size === 0) this.#listeners.delete(listener.channel);
  }
}

function isParked({ request }: Place): boolean {
  return request.state === 'parked';
}

function nameOf({ db, keys, owner }: QueueCall): string {
  return JSON.stringify([db, owner, keys]);
}
