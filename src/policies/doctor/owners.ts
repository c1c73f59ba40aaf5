import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { findMinimumHoldMs, isMinimumHold } from '../../base/minimum-hold.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { grantedAtMs, hasKeptId } from '../../keyspace/grant.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import type { Call } from './call.ts';
import { looksRandom, mayContainRandom } from './random-owners.ts';

/** JSON, XML, and the objects that PHP, Python, Ruby and Java serialize, or gzip compresses. */
const dataStarts = ['{', '[', '<', 'a:', 'O:', '\x80', '\x04\b', '\xac\xed\0\x05s', '\x1f\x8b'];

/** Returns whether a value looks like that of a cache, even if it was stored with NX. */
export function looksLikeData(value: ByteString): boolean {
  if (value.length > limits.randomOwnerBytesMax) return true;
  const start = dataStarts.find((each) => value.startsWith(each));
  return start !== undefined && (!start.endsWith(':') || /^.:\d+:["{]/.test(value));
}

/** Returns whether a change has incremented or decremented the value. */
export function isCount(before: Lease, after: Lease): boolean {
  if (after.token === before.token || after.expiresAtMs !== before.expiresAtMs) return false;
  return isNumber(before.value) && isNumber(after.value);
}

export function isNumber(value: ByteString): boolean {
  return /^-?[0-9.]{1,20}$/.test(value);
}

/** The longest locks are shorter than this. */
const deadlineMsMax = 31 * 86_400_000;

/**
 * Returns whether a value is a Unix time after the grant, in units from seconds to nanoseconds. A
 * lock that stores the time of its acquisition has no deadline.
 */
export function isDeadline(value: ByteString, grantedWallMs: number): boolean {
  return [1e3, 1, 1e-3, 1e-6].some((unitMs) => {
    const lengthMs = Number(value) * unitMs - grantedWallMs;
    return lengthMs > 0 && lengthMs < deadlineMsMax;
  });
}

/**
 * Returns the possible owners of a lease: its value, or the random names in a small collection, as
 * Redisson and Symfony keep them.
 */
export function ownersOf(lease: Lease): readonly ByteString[] {
  const { type, value, elements } = lease;
  if (value.length > limits.lockBytesMax) return [];
  if (type === 'string') return [value];
  if (elements !== undefined || type === 'list' || type === 'holders') return [];
  if (!mayContainRandom(value)) return [];
  const names = collectionOf(lease).slice();
  return names.map(({ name }) => name).filter(looksRandom);
}

/** Returns whether the owner has declared that it leaves this lease to expire. */
export function isKept(lease: Lease): boolean {
  if (lease.type !== 'string' || lease.expiresAtMs === NEVER) return false;
  if (hasKeptId(lease)) return true;
  return isMinimumHold(lease.value, lease.expiresAtMs - grantedAtMs(lease));
}

/**
 * Returns whether an extension may be a release. During a minimum hold, a client releases its lock
 * with `KEXTEND key owner ms`, where `ms` is the rest of the hold.
 */
export function mayKeepForHold({ args }: Call, { value }: Lease): boolean {
  const holdMs = findMinimumHoldMs(value);
  return holdMs !== undefined && args[2] === value && Number(args[3]) <= holdMs;
}

/** Returns whether the owner is the value of the key, or a name in its collection. */
export function hasOwner(lease: Lease | undefined, owner: ByteString): boolean {
  if (lease === undefined || lease.type === 'list') return false;
  if (lease.type === 'string') return lease.value === owner;
  return collectionOf(lease).find(owner) !== undefined;
}

/**
 * Returns whether the lock has one holder at a time. Redisson's is a hash with only its owner, and
 * Symfony's a sorted set with a mark.
 */
export function isExclusive(lease: Lease): boolean {
  if (lease.type === 'zset') return hasOwner(lease, '__write__');
  return lease.type === 'string' || (lease.type === 'hash' && collectionOf(lease).size === 1);
}
