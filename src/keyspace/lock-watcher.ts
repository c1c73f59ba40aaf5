import type { CommittedState } from './committed-state.ts';
import { type Lease, NEVER } from './lease.ts';
import type { Cause, LockEvent } from './lock-history.ts';

/** What a request does to a lease. `extend` includes the removal of its expiry. */
export type Change = 'release' | 'extend' | 'shorten' | 'replace';

/**
 * What a call means if its key is a lock. Policies need that where the result
 * doesn't show it, for example because the key was free.
 */
export type Purpose =
  /** Deletes the key, whoever holds it: DEL, UNLINK, GETDEL, and DELEX without a condition. */
  | 'delete'
  /** Sets or removes the expiry, whoever holds the key: EXPIRE, PERSIST. */
  | 'expire'
  /** Both `read` and `expire`: GETEX with an option. */
  | 'refresh'
  /** Stores a string, as a lock or as a cached value: SET, SETNX, MSETEX. */
  | 'store'
  /** Adds to the number in a string, so the key is a counter and not a lock: INCR, DECRBY. */
  | 'count'
  /** Acquires a lock, and may wait for it: KLOCK, KMLOCK. */
  | 'lock'
  /** Ends a lease on behalf of an operator: KFORCE. */
  | 'force'
  /** Runs a script that may write, and so may do any of the above: EVAL, EVALSHA. */
  | 'script'
  /** Any other write, such as DELIFEQ, KEXTEND or HDEL. Only its result shows what it means. */
  | 'edit'
  /** Returns the value, so the client can compare the owner itself: GET, MGET. */
  | 'read'
  /** Returns whether the lock is taken: EXISTS. */
  | 'probe'
  /** Any other call that changes no key, such as TTL or EVAL_RO. */
  | 'none';

/** A lease that the current request has met, as it was before. */
export type Encounter =
  /** The request has changed the lease, or has been refused the lock because of it. */
  | { readonly kind: 'change' | 'refusal'; readonly lease: Lease }
  /** A policy has blocked this change. */
  | { readonly kind: 'blocked'; readonly lease: Lease; readonly change: Change };

/** A committed change of a lease. The hold of one of several owners is a string. */
export interface LeaseChange {
  readonly lease: Lease;
  readonly next: Lease | undefined;
  readonly kind: LockEvent['kind'];
  /** Undefined for an expiry, and for the connection that acquired the lease. */
  readonly cause: Cause | undefined;
  readonly isShared: boolean;
  /** Log time. */
  readonly atMs: number;
}

/** Follows the lock history of a partition. */
export interface LockWatcher {
  /** Called for a lease that replaces no other, unless its lock can have several holders. */
  leaseGranted(lease: Lease): void;
  leaseChanged(change: LeaseChange): void;
  /** Called when the expiry of a lease changes, or that of one of a lock's holders. */
  holdExtended(
    lock: Pick<Lease, 'db' | 'key'>,
    hold: Pick<Lease, 'grant'>,
    atMs: number,
    cause: Cause | undefined,
  ): void;
  /** Called before the keys of a database are deleted. */
  flushing(committed: CommittedState, db: number, atMs: number, cause: Cause | undefined): void;
}

/** Returns undefined if the lease has kept its owner and its expiry. */
export function changeBetween(before: Lease, after: Lease | undefined): Change | undefined {
  if (after === undefined) return 'release';
  if (after.token !== before.token) return 'replace';
  if (after.expiresAtMs === before.expiresAtMs) return undefined;
  return endsEarlier(after, before) ? 'shorten' : 'extend';
}

/** The first expiry of a lease doesn't count, because SETNX leaves it to a later command. */
export function endsEarlier({ expiresAtMs }: Lease, other: Lease): boolean {
  return expiresAtMs !== NEVER && other.expiresAtMs !== NEVER && expiresAtMs < other.expiresAtMs;
}
