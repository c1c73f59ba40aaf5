import { limits } from '../../../src/base/limits.ts';
import type { Ticket } from '../../../src/commands/connection/work.ts';
import type { WaitingRequest } from '../../../src/execution/wait-queue.ts';
import type { EditEffect } from '../../../src/keyspace/collections/edit.ts';
import { elementOf } from '../../../src/keyspace/collections/element.ts';
import { decodeEffects, keyOf } from '../../../src/keyspace/effect.ts';
import { holderOf, isAcquired, isOfferId, requestIdOf } from '../../../src/keyspace/grant.ts';
import { holdOf } from '../../../src/keyspace/hold.ts';
import { findHold, holdersOf } from '../../../src/keyspace/holders.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import type { Entry } from '../../../src/raft/types.ts';
import type { LeaseBook } from './lease-book.ts';
import { check } from './violation.ts';

type Waiting = Pick<WaitingRequest, 'work' | 'ticket'>;

interface Queued {
  readonly db: number;
  readonly key: string;
  readonly ticket: Ticket;
  /** The leader's log time when it queued the request, or a later one. */
  readonly sinceMs: number;
}

interface FreeView {
  readonly waiting: readonly Waiting[];
  readonly nowMicros: number;
  readonly tickMs: number;
  /** False during a recovery period, which holds waiters back. */
  isFree(db: number, key: string): boolean;
  wasFlawlessSince(sinceMicros: number): boolean;
}

/** The longest turn of the pollers, and time for a slow disk and a slow clock. */
const freeMsMax = 1_400;

/**
 * Checks that clients get locks in the order in which they began to wait, that only a poller
 * overtakes them, and that a client which has stopped waiting doesn't get the lock.
 */
export class QueueChecker {
  readonly #book: LeaseBook;
  /** By node and partition, then by request id. */
  readonly #queues = new Map<string, Map<string, Queued>>();
  /** By request id and owner, and by owner: the last ticket that any leader's queue has shown. */
  readonly #tickets = new Map<string, Ticket>();
  /** By node and partition: the term of its last entry, and the log time at which that began. */
  readonly #terms = new Map<string, { readonly term: number; readonly sinceMs: number }>();
  /** The last owners of each lock in the log of a node. */
  readonly #owners = new Map<string, readonly string[]>();
  /** The locks in the log of a node whose last grant has passed their queue. */
  readonly #passed = new Set<string>();
  /** By node and partition, then by request id: since when the lock of a KLOCK has been free. */
  readonly #freeSinceMicros = new Map<string, ReadonlyMap<string, number>>();
  /** The owners that have sent `WAIT 0`. In the log, their tries look like waits. */
  readonly tryingOwners = new Set<string>();
  /** The number of locks that clients have waited for and got. A run without any proves nothing. */
  servedCount = 0;
  leftCount = 0;

  constructor(book: LeaseBook) {
    this.#book = book;
  }

  /** Records the queue of a node between two events. */
  observe(name: string, { waiting, nowMs }: { waiting: readonly Waiting[]; nowMs: number }): void {
    const known = this.#queues.get(name);
    if (known === undefined && waiting.length === 0) return;
    const queue = new Map<string, Queued>();
    for (const { work, ticket } of waiting) {
      const { requestId, db, args } = work;
      const sinceMs = known?.get(requestId)?.sinceMs ?? nowMs;
      queue.set(requestId, { db, key: args[1] ?? '', ticket, sinceMs });
      const owner = args[args[0] === 'KMLOCK' ? 2 + Number(args[1]) : 2];
      // The places of different partitions may have the same id.
      this.#tickets.set(`${requestId} ${owner}`, ticket).set(`owner ${owner}`, ticket);
    }
    this.#queues.set(name, queue);
  }

  /** Checks how long the locks of a node's queue stay free. */
  observeFree(name: string, view: FreeView): void {
    const { waiting, nowMicros } = view;
    const known = this.#freeSinceMicros.get(name);
    if (known === undefined && waiting.length === 0) return;
    const times = new Map<string, number>();
    for (const { work } of waiting) {
      const [command, key = ''] = work.args;
      if (command !== 'KLOCK' || !view.isFree(work.db, key)) continue;
      const sinceMicros = known?.get(work.requestId) ?? nowMicros;
      times.set(work.requestId, sinceMicros);
      const isBrief = nowMicros - sinceMicros <= 1_000 * (freeMsMax + view.tickMs);
      const isExcused = isBrief || !view.wasFlawlessSince(sinceMicros);
      check(isExcused, 'a lock with a waiter is never free for long', () => `${key} at ${name}`);
    }
    this.#freeSinceMicros.set(name, times);
  }

  /** Checks the grants in entries that a leader has just written. */
  written(name: string, entries: readonly Entry[], waiting: readonly Waiting[]): void {
    const known = this.#queues.get(name) ?? new Map<string, Queued>();
    const ids = new Set(waiting.map(({ work }) => work.requestId));
    for (const { kind, payload, term, timeMs } of entries) {
      if (this.#terms.get(name)?.term !== term) this.#terms.set(name, { term, sinceMs: timeMs });
      // Those who already share a lock must be known before anybody waits for it.
      const isIdle = known.size === 0 && this.#passed.size === 0;
      if (kind !== 'effects' || (isIdle && !payload.includes('shared'))) continue;
      for (const effect of decodeEffects(payload)) {
        if (effect.kind !== 'put' && effect.kind !== 'edit') continue;
        const { db, key } = keyOf(effect);
        const holds = effect.kind === 'put' ? this.#newHolds(name, effect.lease) : joinsOf(effect);
        for (const hold of holds) {
          const requestId = requestIdOf(hold);
          if (known.has(requestId)) this.servedCount += 1;
          // The request may have waited at an earlier leader, or have left the queue while the disk
          // was busy. Without a ticket, it is a newcomer.
          const ticket = this.#findTicket(requestId, hold.owner);
          const grantedMs = holderOf(hold)?.sinceMs ?? 0;
          const place = `${name} ${db} ${key}`;
          const isTry = !/^[ws]/.test(requestId) || this.tryingOwners.has(hold.owner);
          const isPoller = ticket === undefined && isTry;
          if (!isPoller) this.#passed.delete(place);
          if (ticket === undefined && this.#mayHaveTicket(name, requestId, grantedMs)) continue;
          for (const [id, other] of known) {
            const isSameLock = other.db === db && other.key === key;
            const waitsStill = ids.has(id) && isSameLock && other.sinceMs < grantedMs;
            if (!waitsStill) continue;
            if (isPoller) {
              check(!this.#passed.has(place), 'the queue is never passed twice in a row', () => {
                return `${hold.owner} gets ${key} at ${grantedMs}, but ${id} waits`;
              });
              this.#passed.add(place);
              break;
            }
            const isNext = ticket !== undefined && !isBefore(other.ticket, ticket);
            check(isNext, 'locks are granted in the order of the queue', () => {
              return `${hold.owner} gets ${key} at ${grantedMs}, but ${id} has waited longer`;
            });
          }
        }
      }
    }
  }

  /**
   * The wait of a silent connection returns as a new request with its old ticket. If it gets the
   * lock at once, no queue shows that request.
   */
  #findTicket(requestId: string, owner: string): Ticket | undefined {
    const own = this.#tickets.get(`${requestId} ${owner}`);
    // A delayed copy may have given a place an older ticket than its owner's last one.
    const mayReturn = requestId.startsWith('w') && !isOfferId(requestId);
    return own ?? (mayReturn ? this.#tickets.get(`owner ${owner}`) : undefined);
  }

  /**
   * A leader can queue a request and step down in one turn, so that no queue ever shows the ticket.
   * The request then reaches the next leader soon. Every request with SESSION waits in these runs.
   */
  #mayHaveTicket(name: string, requestId: string, grantedMs: number): boolean {
    // A place can begin and be served in one turn. `PlaceChecker` still checks its order.
    if (isOfferId(requestId)) return true;
    const { term = 0, sinceMs = 0 } = this.#terms.get(name) ?? {};
    return /^[ws]/.test(requestId) && term > 1 && grantedMs - sinceMs < limits.leaderWaitMs;
  }

  #newHolds(name: string, lease: Lease): ReturnType<typeof holdersOf> {
    const place = `${name} ${lease.db} ${lease.key}`;
    const known = this.#owners.get(place) ?? [];
    const holds = holdersOf(lease);
    this.#owners.set(
      place,
      holds.map(({ owner }) => owner),
    );
    // A handover replaces the owner, so the lock never becomes free.
    if (lease.type === 'string' && !isAcquired(lease)) return [];
    return holds.filter(({ owner }) => !known.includes(owner));
  }

  /** Checks some time after a client has stopped waiting that it doesn't hold the lock. */
  left(key: string, owner: string): void {
    this.leftCount += 1;
    const lease = this.#book.leaseAt(0, key, Number.POSITIVE_INFINITY);
    const isHeld = lease !== undefined && findHold(lease, owner) !== undefined;
    check(!isHeld, 'a client that has stopped waiting gets no lock', () => {
      return `${owner} holds ${key}`;
    });
  }
}

function joinsOf({ type, isExtension, edits }: EditEffect): ReturnType<typeof holdersOf> {
  if (type !== 'holders' || isExtension) return [];
  return edits.flatMap((edit) =>
    edit.kind === 'set-score' ? holdOf(elementOf(edit.name, edit.value, edit.score, 0)) : [],
  );
}

function isBefore(one: Ticket, other: Ticket): boolean {
  return one.term === other.term ? one.sequence < other.sequence : one.term < other.term;
}
