import { limits } from '../../base/limits.ts';
import { hasImpliedExpiry, isCancellable } from '../../keyspace/grant.ts';
import { isShortened, type KeyChange } from '../../keyspace/key-changes.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';

/*
 * `SET job done XX` may replace a list's lease without a check, but the key then stays taken until
 * that lease would have ended. Suppose that worker A could free it. Worker B would take the lock,
 * and A's SET and release through its next node would end B's lease.
 *
 * A record in the hidden database has the new value's token, and expires with the replaced lease.
 */

export const takenPrefix = 'taken:';

/** Returns the log time until which this value must keep its key taken, if it must. */
export function findTakenUntilMs(keyspace: Keyspace, lease: Lease | undefined): number | undefined {
  if (lease === undefined || keyspace.committed.isHidden(lease.db)) return undefined;
  const hidden = keyspace.committed.hiddenDatabaseOf(lease.db);
  const record = keyspace.findStored(hidden, takenPrefix + lease.key);
  return record !== undefined && record.value === `${lease.token}` ? record.expiresAtMs : undefined;
}

/** Records an overwrite. Returns false if the change frees its key too soon. */
export function keepTaken(keyspace: Keyspace, change: KeyChange): boolean {
  const { db, key, before, after } = change;
  if (before?.type !== 'string' || after?.type !== 'string' || isCancellable(after)) return false;
  const endMs = hasOwnExpiry(before) ? before.expiresAtMs : keyspace.nowMs + limits.votesMsMin;
  const untilMs = findTakenUntilMs(keyspace, before) ?? endMs;
  if (isShortened(change) && after.expiresAtMs < untilMs) return false;
  const hidden = keyspace.committed.hiddenDatabaseOf(db);
  keyspace.putInternal(hidden, takenPrefix + key, `${after.token}`, untilMs);
  return true;
}

export function hasOwnExpiry(lease: Lease): boolean {
  return lease.expiresAtMs !== NEVER && !hasImpliedExpiry(lease);
}
