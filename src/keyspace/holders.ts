import type { ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import type { Collection, Draft } from './collections/collection.ts';
import type { Element } from './collections/element.ts';
import { collectionOf, headerOf, packStrings } from './collections/packed.ts';
import { grantedAtMs, isGrantOf } from './grant.ts';
import { type Hold, holdOf, type OwnedHold, valueOfHold } from './hold.ts';
import { type Lease, leaseOf, NEVER } from './lease.ts';

/*
 * Locks with several holders (KLOCK with SHARED or LIMIT). Their type is `holders`: a collection of
 * the holds, in the order in which they expire. The lease's value starts with the mode.
 */

/**
 * How clients share a lock. `exclusive`: not at all. `shared`: all holders have the same token.
 * `limit`: each holder has its own token.
 */
export type LockMode = 'exclusive' | HolderMode;

export type HolderMode = 'shared' | 'limit';

const headers = { shared: packStrings(['shared']), limit: packStrings(['limit']) };

/**
 * Returns the holders of a lock, in the order in which they acquired it. An ordinary lock has one.
 * Returns none if the key holds a collection, because each lock library has its own format.
 */
export function holdersOf(lease: Lease): readonly OwnedHold[] {
  return firstHoldersOf(lease, Number.POSITIVE_INFINITY);
}

export function firstHoldersOf(lease: Lease, countMax: number): readonly OwnedHold[] {
  if (lease.type === 'holders') return holdsOf(collectionOf(lease).slice(), countMax);
  if (lease.type !== 'string') return [];
  const { value: owner, token, expiresAtMs, serverExpiresAtMs, grant } = lease;
  return [{ owner, token, expiresAtMs, serverExpiresAtMs, grant }];
}

/** Returns the holders that expire first and last, `count` of each, without reading the others. */
export function outerHoldersOf(lease: Lease, count: number): readonly OwnedHold[] {
  const size = holderCountOf(lease);
  if (size <= 2 * count) return holdersOf(lease);
  const holders = collectionOf(lease);
  return holdsOf([...holders.slice(0, count), ...holders.slice(size - count, size)]);
}

/** Returns the length of `holdersOf` in constant time. */
export function holderCountOf(lease: Lease): number {
  if (lease.type === 'holders') return collectionOf(lease).size;
  return lease.type === 'string' ? 1 : 0;
}

/**
 * Returns the holders of a key before and after a change. Omits those of several holders that the
 * change doesn't concern.
 */
export function changedHolders(
  previous: Lease | undefined,
  next: Lease | undefined,
): readonly [before: readonly OwnedHold[], after: readonly OwnedHold[]] {
  if (previous?.type !== 'holders' || next?.type !== 'holders') {
    return [previous ? holdersOf(previous) : [], next ? holdersOf(next) : []];
  }
  const old = collectionOf(previous);
  const current = collectionOf(next);
  const [before, after] = old.changesUntil(current);
  return [holdsOf(missingIn(current, before)), holdsOf(missingIn(old, after))];
}

/** Returns whether the lease belongs to a lock, not to a collection. */
export function isLock({ type }: Lease): boolean {
  return type === 'string' || type === 'holders';
}

export function modeOf({ type, value }: Lease): LockMode {
  if (type !== 'holders') return 'exclusive';
  return value.startsWith(headers.shared) ? 'shared' : 'limit';
}

/** Returns the hold of an owner; undefined if it doesn't hold the lock. */
export function findHold(lease: Lease, owner: ByteString): Hold | undefined {
  if (lease.type === 'holders') {
    const element = collectionOf(lease).find(owner);
    return element && holdOf(element);
  }
  return lease.type === 'string' && lease.value === owner ? lease : undefined;
}

/** Returns the owner whose hold this request acquired, if any. */
export function findOwnerOfRequest(lease: Lease, requestId: ByteString): ByteString | undefined {
  if (lease.type === 'holders' && requestId !== '') {
    return collectionOf(lease).findByValue(`${requestId} `)?.name;
  }
  return lease.type === 'string' && isGrantOf(lease, requestId) ? lease.value : undefined;
}

/** Returns whether the lease, with all its holders, has expired at the given log time. */
export function hasExpired(lease: Lease, timeMs: number): boolean {
  if (!isDue(lease, timeMs)) return false;
  return lease.type !== 'holders' || expiredCount(lease, timeMs) === collectionOf(lease).size;
}

/** Returns whether the lease, or at least one of its holders, has expired at the given log time. */
export function isDue({ serverExpiresAtMs }: Hold, timeMs: number): boolean {
  return serverExpiresAtMs !== NEVER && serverExpiresAtMs <= timeMs;
}

/** Returns the holders of a lock without those that have expired at the given log time. */
export function withoutExpired(lease: Lease, timeMs: number): Draft {
  const draft = collectionOf(lease).draft();
  draft.deleteRange(0, expiredCount(lease, timeMs));
  return draft;
}

/**
 * Returns what is left of a lease at the given log time: the same lease, one with fewer holders
 * that is only for reading, or undefined if it has expired.
 */
export function unexpiredPart(lease: Lease, timeMs: number): Lease | undefined {
  if (!isDue(lease, timeMs)) return lease;
  if (hasExpired(lease, timeMs)) return undefined;
  const elements = withoutExpired(lease, timeMs);
  return leaseOf({ ...lease, ...firstExpiryOf(elements), value: headerOf(lease), elements });
}

/** Adds a holder, or replaces its hold. */
export function setHold(holders: Draft, owner: ByteString, hold: Hold): void {
  holders.setScore(owner, hold.serverExpiresAtMs, valueOfHold(hold));
}

/** Returns the lease of these holders, without them. It expires with the first hold. */
export function leaseOfHolders(
  { db, key, token }: Pick<Lease, 'db' | 'key' | 'token'>,
  mode: LockMode,
  holders: Collection,
): Lease {
  assert(mode !== 'exclusive', 'the lock can have several holders');
  const { expiresAtMs, serverExpiresAtMs } = firstExpiryOf(holders);
  return leaseOf({
    db,
    key,
    type: 'holders',
    value: headers[mode],
    token,
    expiresAtMs,
    serverExpiresAtMs,
    grant: '',
  });
}

function firstExpiryOf(holders: Collection): Pick<Hold, 'expiresAtMs' | 'serverExpiresAtMs'> {
  const first = holders.at(0);
  assert(first !== undefined, 'a lock has a holder');
  const { expiresAtMs, serverExpiresAtMs } = holdOf(first);
  return { expiresAtMs, serverExpiresAtMs };
}

function expiredCount(lease: Lease, timeMs: number): number {
  return collectionOf(lease).countWhile(({ score }) => score <= timeMs);
}

function holdsOf(elements: Element[], countMax?: number): readonly OwnedHold[] {
  elements.sort((one, other) => one.id - other.id);
  return elements.slice(0, countMax).map(holdOf);
}

function missingIn(collection: Collection, elements: readonly Element[]): Element[] {
  return elements.filter(({ name, value, score }) => {
    const other = collection.find(name);
    return other?.value !== value || other.score !== score;
  });
}

/** Returns when the lock was acquired by the holder that has had it longest; 0 if unknown. */
export function heldSinceMs(lease: Lease): number {
  if (lease.type !== 'holders') return grantedAtMs(lease);
  // The holders are ordered by their expiry, so the oldest is usually near one of the ends.
  return Math.min(...outerHoldersOf(lease, comparedHolderCount).map(grantedAtMs));
}

export const comparedHolderCount = 8;
