import { isCandidate } from '../../base/candidate.ts';
import { limits } from '../../base/limits.ts';
import type { KeyContext, WaitingCommand } from '../../commands/context.ts';
import type { Fields, LockActivity } from '../../commands/locks/lock-orders.ts';
import { refusedClientsReply } from '../../commands/locks/recovery-report.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { grantedAtMs, isForSession, lastingIdOf } from '../../keyspace/grant.ts';
import type { Hold } from '../../keyspace/hold.ts';
import { heldSinceMs } from '../../keyspace/holders.ts';
import { kindOf } from '../../keyspace/key-kind.ts';
import type { Lease, Place } from '../../keyspace/lease.ts';
import { array, bulkOrNull, integer, NULL, type Reply } from '../../resp/reply.ts';
import { isHeldByList } from '../redlock/vote-record.ts';
import { isStillWanted } from './activity.ts';
import { findAcquirer, isSameClient } from './client.ts';
import type { Doctor } from './doctor.ts';
import type { Extension } from './extensions.ts';
import { describeGroup } from './kdoctor.ts';
import { isExclusive, ownersOf } from './owners.ts';

/*
 * The fields that `DETAILS` adds to KGET and KLOCKS. The facts come from `activity.ts` and
 * `extensions.ts`. A field named `…-known-ms` is nil if the facts cover the whole lease, and
 * otherwise says for how long they have been collected.
 */

export class LockDetails implements LockActivity {
  readonly refusals: Doctor['refusals'];
  readonly #doctor: Doctor;

  constructor(doctor: Doctor) {
    this.#doctor = doctor;
    this.refusals = doctor.refusals;
  }

  /**
   * Returns who is blocked by the lock, its hold count, and the doctor's findings about its key.
   */
  lockDetailsOf(context: KeyContext, lease: Lease): Fields {
    const doctor = this.#doctor;
    const { nowMs } = context.keyspace;
    const refusals = doctor.refusals.find(lease);
    const isRecorded = lease.key.length <= limits.lockBytesMax;
    const knownSinceMs = isRecorded ? (refusals ?? doctor.refusals).knownSinceMs : nowMs;
    const blockedMs = this.findBlockedMs(context, lease);
    const holdCount = holdCountOf(context, lease);
    return {
      refusals: integer(refusals?.count ?? 0),
      'refusals-known-ms': knownReply(knownSinceMs, heldSinceMs(lease), nowMs),
      'blocked-ms': blockedMs === undefined ? NULL : integer(blockedMs),
      'refused-clients': refusedClientsReply(refusals?.clients ?? [], nowMs),
      findings: this.findingsOf(context, lease),
      ...(holdCount > 0 && { 'hold-count': integer(holdCount) }),
    };
  }

  findingsOf({ keyspace }: KeyContext, place: Place): Reply {
    const { stuck, groups } = this.#doctor;
    return array([...stuck.about(place, keyspace), ...groups.about(place)].map(describeGroup));
  }

  /** Returns when a holder has last extended its lease. */
  holdDetailsOf(context: KeyContext, lease: Lease, hold: Hold): Fields {
    const { extensions } = this.#doctor;
    const { nowMs } = context.keyspace;
    const last = this.#findLastExtension(context, lease, hold);
    const knownSinceMs = lease.key.length <= limits.lockBytesMax ? extensions.knownSinceMs : nowMs;
    const isList = this.#isHeldByList(context, lease);
    // A list has a connection to each node, and a later vote moves the expiry too.
    const isOwn =
      isList && last?.other !== undefined && isSameClient(last.other, findAcquirer(hold));
    const other = isOwn ? undefined : last?.other;
    return {
      'extended-ms': last === undefined ? NULL : integer(Math.max(0, nowMs - last.atMs)),
      'extended-by': bulkOrNull(other && (other.name || other.host)),
      'extensions-known-ms': knownReply(knownSinceMs, grantedAtMs(hold), nowMs),
      'may-have-others': integer(Number(mayHaveOthers(lease))),
      ...(isList && { 'redlock-list': integer(1) }),
      ...(isForSession(hold) && { session: integer(1) }),
    };
  }

  /** Returns the time since the first refusal or waiter, while clients are asking for the lock. */
  findBlockedMs(context: KeyContext, lease: Lease): number | undefined {
    const waiter = findBlockedWaiter(context, lease);
    const refusals = this.#doctor.refusals.find(lease);
    const isPolled = refusals !== undefined && isStillWanted(refusals, context.keyspace.nowMs);
    if (waiter === undefined && !isPolled) return undefined;
    const times = [refusals?.firstMs, waiter?.ticket.sinceMs].filter((ms) => ms !== undefined);
    // Clients may have been blocked before the present holders came, as at a busy semaphore.
    const sinceMs = Math.max(Math.min(...times), heldSinceMs(lease));
    return Math.max(0, context.keyspace.nowMs - sinceMs);
  }

  /** A list that has lost the connection for one database still extends its other copies. */
  #findLastExtension({ keyspace }: KeyContext, lease: Lease, hold: Hold): Extension | undefined {
    const { copies, extensions } = this.#doctor;
    const found = copies.databasesOf(lease).flatMap((db) => {
      if (db === lease.db) return extensions.findLast(lease, hold) ?? [];
      const copy = keyspace.findStored(db, lease.key);
      return copies.haveOneHolder(lease, copy) ? (extensions.findLast(copy, copy) ?? []) : [];
    });
    return found.sort((one, other) => one.atMs - other.atMs).at(-1);
  }

  /** Returns whether a Redlock library holds the lock through several addresses. */
  #isHeldByList({ keyspace }: KeyContext, lease: Lease): boolean {
    if (this.#doctor.copies.databasesOf(lease).length > 1) return true;
    return ownersOf(lease).some((owner) => isHeldByList(keyspace, lease, owner));
  }
}

/** Returns the first waiter that is no standby of an election. */
function findBlockedWaiter(context: KeyContext, { db, key }: Lease): WaitingCommand | undefined {
  for (const waiter of context.waitersOf(db, key)) {
    if (!isCandidate(waiter.work.args[2])) return waiter;
    context.meter.step(1);
  }
  return undefined;
}

/**
 * Returns how often the owners of a reentrant lock have entered it, or 0 for any other key. Such a
 * lock is a hash with a count for each owner. Redisson's read-write lock also has a field `mode`.
 */
function holdCountOf({ meter }: KeyContext, lease: Lease): number {
  // A hash that a plain HSET has stored is data, whatever numbers it contains.
  if (lease.type !== 'hash' || kindOf(lease) !== 'lock' || lastingIdOf(lease) === '') return 0;
  const fields = collectionOf(lease);
  if (fields.size > limits.listedHolderCountMax) return 0;
  meter.step(fields.size);
  const counts = fields.slice().filter(({ value }) => /^\d{1,9}$/.test(value));
  return counts.reduce((sum, { value }) => sum + Number(value), 0);
}

/**
 * A collection names only the client that created it. In redis-semaphore's sorted set, that client
 * may have left long ago, and the only member may be another client's permit.
 */
function mayHaveOthers(lease: Lease): boolean {
  return lease.type !== 'holders' && lease.type !== 'list' && !isExclusive(lease);
}

function knownReply(knownSinceMs: number, grantedMs: number, nowMs: number): Reply {
  return knownSinceMs <= grantedMs ? NULL : integer(Math.max(0, nowMs - knownSinceMs));
}
