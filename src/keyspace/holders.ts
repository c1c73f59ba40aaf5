import type { ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { packStrings, unpackStrings } from './collection.ts';
import { packedGrantOf } from './grant.ts';
import { type Lease, leaseOf, NEVER, tokenOf } from './lease.ts';

/*
 * Locks with several holders (KLOCK with SHARED or LIMIT). They are a single value of the type
 * `holders`, which lists who holds the lock and until when.
 */

/**
 * How clients share a lock. `exclusive`: not at all. `shared`: all holders have the same token.
 * `limit`: each holder has its own token.
 */
export type LockMode = 'exclusive' | HolderMode;

export type HolderMode = 'shared' | 'limit';

/** One hold of a lock. An ordinary lease is its own hold. */
export type Hold = Pick<Lease, 'token' | 'expiresAtMs' | 'serverExpiresAtMs' | 'grant'>;

export interface OwnedHold extends Hold {
  readonly owner: ByteString;
}

/** The decoded value of a lock with several holders. */
export interface Holders {
  readonly mode: HolderMode;
  /** In the order in which the owners acquired the lock. */
  readonly holds: readonly OwnedHold[];
}

/**
 * Returns the holders of a lock, in the order in which they acquired it. An ordinary lock has one.
 * Returns none if the key holds a collection, because each lock library has its own format.
 */
export function holdersOf(lease: Lease): readonly OwnedHold[] {
  if (lease.type === 'holders') return decodeHolders(lease).holds;
  if (lease.type !== 'string') return [];
  const { value: owner, token, expiresAtMs, serverExpiresAtMs, grant } = lease;
  return [{ owner, token, expiresAtMs, serverExpiresAtMs, grant }];
}

/** Returns whether the lease belongs to a lock, not to a collection. */
export function isLock({ type }: Lease): boolean {
  return type === 'string' || type === 'holders';
}

export function modeOf(lease: Lease): LockMode {
  return lease.type === 'holders' ? decodeHolders(lease).mode : 'exclusive';
}

/** Returns the hold of an owner; undefined if it doesn't hold the lock. */
export function findHold(lease: Lease, owner: ByteString): Hold | undefined {
  if (lease.type === 'holders') {
    return decodeHolders(lease).holds.find((hold) => hold.owner === owner);
  }
  return lease.type === 'string' && lease.value === owner ? lease : undefined;
}

/**
 * Returns what is left of a lease at the given log time: the same lease, one with fewer holders, or
 * undefined if it has expired.
 */
export function unexpiredPart(lease: Lease, timeMs: number): Lease | undefined {
  if (!isExpired(lease, timeMs)) return lease;
  if (lease.type !== 'holders') return undefined;
  const { mode, holds } = decodeHolders(lease);
  const left = holds.filter((hold) => !isExpired(hold, timeMs));
  return left.length === 0 ? undefined : withHolders(lease, { mode, holds: left });
}

function isExpired({ serverExpiresAtMs }: Hold, timeMs: number): boolean {
  return serverExpiresAtMs !== NEVER && serverExpiresAtMs <= timeMs;
}

/**
 * Returns a lease with another hold for an owner that already has one, or without it if `hold` is
 * undefined. Returns undefined if no holder is left.
 */
export function withHold(
  lease: Lease,
  owner: ByteString,
  hold: Hold | undefined,
): Lease | undefined {
  if (lease.type !== 'holders') return hold && leaseOf({ ...lease, ...hold });
  const { mode, holds } = decodeHolders(lease);
  const at = holds.findIndex((each) => each.owner === owner);
  assert(at >= 0, 'the owner holds the lock');
  const changed = holds.toSpliced(at, 1, ...(hold === undefined ? [] : [{ ...hold, owner }]));
  return changed.length === 0 ? undefined : withHolders(lease, { mode, holds: changed });
}

/** Returns a lease with these holders. Its expiry is that of the hold that expires first. */
export function withHolders(lease: LeaseId, { mode, holds }: Holders): Lease {
  let first: Hold | undefined;
  let value = packStrings([mode], UNMETERED);
  for (const hold of holds) {
    if (first === undefined || hold.serverExpiresAtMs < first.serverExpiresAtMs) first = hold;
    value += textOf(hold);
  }
  assert(first !== undefined, 'a lock has a holder');
  const { db, key, token } = lease;
  const { expiresAtMs, serverExpiresAtMs } = first;
  const times = { expiresAtMs, serverExpiresAtMs };
  const changed = leaseOf({ db, key, type: 'holders', value, token, ...times, grant: '' });
  remember(changed, { mode, holds });
  return changed;
}

type LeaseId = Pick<Lease, 'db' | 'key' | 'token'>;

/** Encodes a hold. Most changes affect only one hold of a lock, so the others keep their text. */
function textOf(hold: OwnedHold): ByteString {
  const known = texts.get(hold);
  if (known !== undefined) return known;
  const { owner, token, expiresAtMs, serverExpiresAtMs, grant } = hold;
  const strings = [owner, `${token}`, `${expiresAtMs}`, `${serverExpiresAtMs}`, grant];
  const text = packStrings(strings, UNMETERED);
  texts.set(hold, text);
  return text;
}

const texts = new WeakMap<OwnedHold, ByteString>();

const stringsPerHold = 5;

export function decodeHolders(lease: Lease): Holders {
  const known = decoded.find(lease);
  if (known !== undefined) return known;
  const strings = unpackStrings(lease.value, UNMETERED);
  const holds: OwnedHold[] = [];
  for (let at = 1; at < strings.length; at += stringsPerHold) {
    holds.push({
      owner: strings[at] ?? '',
      token: tokenOf(Number(strings[at + 1])),
      expiresAtMs: Number(strings[at + 2]),
      serverExpiresAtMs: Number(strings[at + 3]),
      grant: packedGrantOf(strings[at + 4] ?? ''),
    });
  }
  const mode = strings[0] === 'shared' ? 'shared' : 'limit';
  return remember(lease, { mode, holds });
}

/** Changing a lock reads its holders several times, and a turn may change it often. */
const decoded = new RecentMap<Lease, Holders>(limits.decodedHolderBytesMax);

function remember(lease: Lease, holders: Holders): Holders {
  decoded.set(lease, holders, lease.value.length + decodedOverheadBytes);
  return holders;
}

/** Memory that the decoded holders of a lock take in addition to their text. */
const decodedOverheadBytes = 400;

/** The number of holders is limited. */
const UNMETERED = { step: () => undefined };
