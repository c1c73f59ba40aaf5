import { counterId, hasImpliedExpiry, isGrantOf } from '../../keyspace/grant.ts';
import type { KeyChange } from '../../keyspace/key-changes.ts';
import { kindOf } from '../../keyspace/key-kind.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { NEVER } from '../../keyspace/lease.ts';
import { addsHolder } from '../verdict/verdict.ts';
import type { RequestRun } from './request-run.ts';

/*
 * Finds out whether a request has acquired a lock, and for how long. KLOCK and KMLOCK say so
 * themselves. Every other request is judged by the verdicts on its changes.
 */

/**
 * Returns the longest time to live, with its margin, that the request has acquired; or 0.
 *
 * @param allowedMs leases up to this length don't matter to the caller, so they aren't examined
 */
export function longestAcquisitionMs(
  keyspace: Keyspace,
  run: RequestRun,
  allowedMs: number,
): number {
  const { isCompound, lockedMs } = run;
  // A single command of Redis acquires only a free string, and sets no expiry on a collection.
  const leased = run.changes.filter(
    (change) =>
      leavesLease(change) &&
      ttlOf(keyspace, change) > allowedMs &&
      (isCompound || change.after?.type === 'string'),
  );
  const mayReenter = isCompound && leased.some(({ before }) => before !== undefined);
  const onFreeKeys = mayReenter ? run.changesOnFreeKeys().filter(leavesLease) : [];
  const ownMs = longestTtlOf(keyspace, onFreeKeys.filter(addsHolder));
  // This is the request's own time, whereas a shared key lasts as long as its last holder.
  if (ownMs > 0) return Math.max(lockedMs, ownMs);
  const acquired = leased.filter(
    (change) => addsHolder(change) || (isCompound && fillsWatchedKey(keyspace, change)),
  );
  return Math.max(lockedMs, longestTtlOf(keyspace, acquired));
}

/** Returns whether the change has left a lock with an expiry that its client has asked for. */
function leavesLease({ after, intent }: KeyChange): boolean {
  if (after === undefined || after.expiresAtMs === NEVER || hasImpliedExpiry(after)) return false;
  // `SET hits 0 NX EX 60` with `INCR hits`, or HINCRBY of a key that was never checked.
  const isCounter = intent === 'increment' || isGrantOf(after, counterId);
  // Only KLOCK adds to a lock with several holders.
  return kindOf(after) === 'lock' && !isCounter && after.type !== 'holders';
}

/** A plain SET acquires a lock if WATCH has made sure that the key is still free. */
function fillsWatchedKey(keyspace: Keyspace, { db, key, before }: KeyChange): boolean {
  return before === undefined && keyspace.isWatched(db, key);
}

function longestTtlOf(keyspace: Keyspace, changes: readonly KeyChange[]): number {
  return changes.reduce((longest, change) => Math.max(longest, ttlOf(keyspace, change)), 0);
}

function ttlOf({ nowMs }: Keyspace, { after }: KeyChange): number {
  return (after?.serverExpiresAtMs ?? nowMs) - nowMs;
}
