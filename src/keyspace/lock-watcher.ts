import type { ByteString } from '../base/byte-string.ts';
import { type Lease, NEVER } from './lease.ts';
import type { LockEvent } from './lock-history.ts';

/** What a request does to a lease. `extend` includes the removal of its expiry. */
export type Change = 'release' | 'extend' | 'shorten' | 'replace';

/** What a SET requires of the current lease: nothing, that it exists (XX), or a value (IFEQ). */
export type SetCondition = 'none' | 'exists' | 'value';

/** Something that the running request has done. The hold of one of several owners is a string. */
export type Observation =
  /** `expiresAtMs`: the new expiry of a lease that stays; otherwise `NEVER`. */
  | {
      readonly kind: 'change';
      readonly lease: Lease;
      readonly change: Change;
      readonly expiresAtMs: number;
    }
  /** KFORCE is about to release the lease. */
  | { readonly kind: 'force'; readonly lease: Lease }
  /** The value of a lease that was acquired as a lock is about to be incremented. */
  | { readonly kind: 'count'; readonly lease: Lease }
  /** An acquisition has met this lease. */
  | { readonly kind: 'refusal'; readonly lease: Lease }
  /** A deletion has found the key free. */
  | { readonly kind: 'miss'; readonly db: number; readonly key: ByteString }
  /** GET or MGET has returned the lease, or one of them or GETEX has missed the key. */
  | {
      readonly kind: 'read';
      readonly db: number;
      readonly key: ByteString;
      readonly lease: Lease | undefined;
    };

/** Follows the locks of a keyspace, and may guard them. `doctor/doctor.ts` implements it. */
export interface LockWatcher {
  /** Called by the lock history, for a committed change. */
  leaseEnded(lease: Lease, kind: LockEvent['kind'], isShared: boolean): void;
  /** Called on the leader, before the change is committed. */
  leaseExpired(lease: Lease): void;
  observe(observation: Observation): void;
  /** The number of observations of the running request. */
  readonly observationCount: number;
  /** Forgets all of them except for the first `count`, because the others were undone. */
  forgetObservations(count: number): void;
  /** Returns whether a SET NX stores cached data, and acquires no lock. */
  isCacheFill(key: ByteString): boolean;
  /** If it is false, the following functions needn't be called. */
  readonly isGuarding: boolean;
  withholds(lease: Lease, change: Change): boolean;
  refusesSet(lease: Lease, value: ByteString, condition: SetCondition): boolean;
  /** Returns whether the guard may withhold a change although it names the current owner. */
  mayWithhold(key: ByteString): boolean;
}

export function changeOfExpiry({ expiresAtMs }: Lease, newMs: number): Change {
  return newMs !== NEVER && expiresAtMs !== NEVER && newMs < expiresAtMs ? 'shorten' : 'extend';
}
