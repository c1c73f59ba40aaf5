import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Place } from '../../keyspace/lease.ts';
import { array, bulk, integer, map, type Reply } from '../../resp/reply.ts';
import type { KeyContext } from '../context.ts';
import type { Fields } from './lock-orders.ts';

/*
 * The field `recovery` of KSTATS and of `KHISTORY … DETAILS`. It is a map, because a node of 0.11.0
 * would add up the partitions' times if they were integers of KSTATS.
 */

export interface RecoveryActivity {
  /** Returns undefined unless a recovery period is running. */
  findRefusals(keyspace: Keyspace): RecoveryRefusals | undefined;
}

/** The refusals of a recovery period that the leader knows. All times are log times. */
export interface RecoveryRefusals {
  readonly beginMs: number;
  /** From this time, the first minute is over, and the period allows all that it has refused. */
  readonly dueMs: number;
  /** The lock that was refused first comes first. */
  readonly locks: Iterable<RefusedLock>;
  find(place: Place): RefusedLock | undefined;
}

export interface RefusedLock extends Place {
  readonly count: number;
  readonly firstMs: number;
  /** From this time, the period allows all requests for this lock that it has refused. */
  readonly dueMs: number;
  readonly clients: readonly CountedClient[];
}

interface CountedClient {
  readonly name: ByteString;
  readonly host: string;
  readonly user: ByteString;
  readonly count: number;
  readonly lastMs: number;
}

/**
 * Returns the field `recovery`, or no field outside a period.
 *
 * @param select returns the locks that the reply may name
 */
export function recoveryFields(
  context: KeyContext,
  select: (refusals: RecoveryRefusals) => readonly RefusedLock[],
): Fields {
  const refusals = context.hooks?.recovery.findRefusals(context.keyspace);
  if (refusals === undefined) return {};
  const { nowMs } = context.keyspace;
  const locks = select(refusals).filter(({ dueMs }) => dueMs > nowMs);
  const listed = locks.slice(0, limits.listedRecoveryLockCountMax);
  return {
    recovery: map({
      'elapsed-ms': integer(nowMs - refusals.beginMs),
      'left-ms': integer(Math.max(0, refusals.dueMs - nowMs)),
      'lock-count': integer(locks.length),
      locks: array(listed.map((lock) => describeLock(context, lock))),
    }),
  };
}

/** Merges the field `recovery` of the partitions' replies to KSTATS. */
export function mergeRecoveryFields(replies: readonly Reply[]): Fields {
  const periods = replies.flatMap((reply) => findField(reply, 'recovery') ?? []);
  if (periods.length === 0) return {};
  const numbersOf = (name: string): number[] => periods.map((period) => numberOf(period, name));
  const locks = periods
    .map((period) => findField(period, 'locks'))
    .flatMap((list) => (list?.kind === 'array' ? list.items : []))
    .sort((one, other) => numberOf(other, 'blocked-ms') - numberOf(one, 'blocked-ms'));
  return {
    recovery: map({
      'elapsed-ms': integer(Math.min(...numbersOf('elapsed-ms'))),
      'left-ms': integer(Math.max(...numbersOf('left-ms'))),
      'lock-count': integer(numbersOf('lock-count').reduce((sum, count) => sum + count)),
      locks: array(locks.slice(0, limits.listedRecoveryLockCountMax)),
    }),
  };
}

/** Returns the field `refused-clients`, with the most often refused client first. */
export function refusedClientsReply(clients: readonly CountedClient[], nowMs: number): Reply {
  const sorted = [...clients].sort((one, other) => other.count - one.count);
  return array(
    sorted.map(({ name, host, user, count, lastMs }) =>
      map({
        'client-name': bulk(name),
        'client-host': bulk(host),
        'client-user': bulk(user),
        count: integer(count),
        'last-ms': integer(nowMs - lastMs),
      }),
    ),
  );
}

function describeLock(context: KeyContext, lock: RefusedLock): Reply {
  const { db, key } = lock;
  const { nowMs } = context.keyspace;
  context.meter.step(1 + lock.clients.length);
  return map({
    db: integer(db),
    key: bulk(key),
    'left-ms': integer(lock.dueMs - nowMs),
    'blocked-ms': integer(nowMs - lock.firstMs),
    refusals: integer(lock.count),
    waiters: integer(context.waitersOf(db, key).length),
    'refused-clients': refusedClientsReply(lock.clients, nowMs),
  });
}

function findField(reply: Reply, name: string): Reply | undefined {
  const entries = reply.kind === 'map' ? reply.entries : [];
  return entries.find(([each]) => each.kind === 'bulk' && each.value === name)?.[1];
}

function numberOf(reply: Reply, name: string): number {
  const field = findField(reply, name);
  return field?.kind === 'integer' ? Number(field.value) : 0;
}
