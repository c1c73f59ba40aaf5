import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Meter } from '../../base/meter.ts';
import { Draft } from '../../keyspace/collections/collection.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { effectsOfDraft } from '../../keyspace/collections/update.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, leaseOf, leaseWithValue, NEVER, tokenOf } from '../../keyspace/lease.ts';
import { type Level, NO_HOLD } from './votes.ts';

/*
 * Translates between leases and the levels of `votes.ts`. Only this file knows how a key stores its
 * owner: as its value, or as a member of a sorted set. A level has these numbers:
 *
 *   serverExpiresAtMs, expiresAtMs      infinite without an expiry
 *   the owner's score                   in a sorted set; libraries store a deadline there
 *   the score of each marker            -Infinity if it is absent
 *
 * Markers are the other members that the owner's requests have written. Symfony uses one to
 * distinguish a writer from a reader.
 */

/** The part of a key that belongs to one owner. */
export interface Stake extends Pick<Lease, 'db' | 'key'> {
  readonly owner: ByteString;
  /** Undefined if the owner is the value of the key. */
  readonly markers: readonly ByteString[] | undefined;
}

/** Returns whether a value can be an owner on the Redlock port, where all owners are unique. */
export function hasOwnerLength({ length }: ByteString): boolean {
  return length >= limits.uniqueOwnerBytesMin && length <= limits.uniqueOwnerBytesMax;
}

/** Returns whether a value can be a unique owner elsewhere. A number is often the time. */
export function mayBeUnique(value: ByteString): boolean {
  return hasOwnerLength(value) && (value.length > 20 || !/^[0-9.]+$/.test(value));
}

/** Returns whether the owner is the value of the key, or a member of its sorted set. */
export function isHeldBy(lease: Lease | undefined, owner: ByteString): boolean {
  if (lease?.type === 'zset') return collectionOf(lease).find(owner) !== undefined;
  return lease?.type === 'string' && lease.value === owner;
}

export function levelOf(lease: Lease | undefined, { owner, markers = [] }: Stake): Level {
  if (lease === undefined || !isHeldBy(lease, owner)) return NO_HOLD;
  const expiry = expiryLevelOf(lease);
  if (lease.type === 'string') return expiry;
  const members = collectionOf(lease);
  const scores = [owner, ...markers].map((name) => {
    const score = members.find(name)?.score;
    return score === undefined ? -Infinity : Math.max(score, -Number.MAX_VALUE);
  });
  return [...expiry, ...scores];
}

export interface Change {
  /** The arguments of the request. A unique one among them is an owner, and never a marker. */
  readonly values: readonly ByteString[];
  /** The arguments that the votes take for owners. On the Redlock port, these may be numbers. */
  readonly owners: readonly ByteString[];
  readonly before: Lease | undefined;
  readonly after: Lease | undefined;
}

/**
 * Returns the stake with the markers that a request has written. Returns undefined if the request
 * has stored something that no level describes, such as another owner or another type.
 */
export function findStakeAfter(stake: Stake, change: Change, meter: Meter): Stake | undefined {
  const { before, after, values, owners } = change;
  if (after === undefined) return stake;
  const isHeld = isHeldBy(after, stake.owner);
  if (after.type !== before?.type && isHeldBy(before, stake.owner)) return undefined;
  if (after.type !== 'zset') return isHeld ? { ...stake, markers: undefined } : undefined;
  const { markers = [] } = stake;
  const earlier = before?.type === 'zset' ? collectionOf(before) : new Draft('zset');
  const [, changed] = earlier.changesUntil(collectionOf(after));
  meter.step(changed.length);
  const written = changed
    .filter(({ name, score }) => earlier.find(name)?.score !== score && name !== stake.owner)
    .map(({ name }) => name);
  const named = new Set(written.length === 0 ? [] : [...values.filter(mayBeUnique), ...owners]);
  const all = [...new Set([...markers, ...written.filter((name) => !named.has(name))])];
  const isHandedOn = !isHeld && written.some((name) => named.has(name) && !earlier.find(name));
  if (isHandedOn) return undefined;
  if (all.length === markers.length) return { ...stake, markers };
  const fits =
    all.length <= limits.markerCountMax &&
    all.every(({ length }) => length <= limits.uniqueOwnerBytesMax);
  return isHeld && fits ? { ...stake, markers: all } : undefined;
}

/**
 * Gives the owner's hold a level, with the same token unless its markers change.
 *
 * @param asked what the request has made of the key. Other members keep the expiry that it has.
 */
export function writeLevel(keyspace: Keyspace, stake: Stake, level: Level, asked?: Lease): void {
  const { db, key, owner, markers = [] } = stake;
  const [serverMs = 0, ownerMs = 0, ...scores] = level;
  const current = keyspace.peek(db, key);
  if (current === undefined || !isHeldBy(current, owner)) return;
  if (current.type === 'zset') {
    const [, , ...currentScores] = levelOf(current, stake);
    const draft = collectionOf(current).draft();
    for (const [at, name] of [owner, ...markers].entries()) {
      const score = scores[at] ?? -Infinity;
      if (score === currentScores[at]) continue;
      if (score !== -Infinity) draft.setScore(name, score);
      else if (name !== owner) draft.delete(name);
    }
    if (draft.isChanged) keyspace.putCollection(db, key, draft, current);
  }
  const isShared = asked !== undefined && !isHeldBy(asked, owner);
  const [othersServerMs = 0, othersMs = 0] = isShared ? expiryLevelOf(asked) : [];
  const expiresAtMs = timeOf(Math.max(ownerMs, othersMs));
  const serverExpiresAtMs = timeOf(Math.max(serverMs, othersServerMs));
  if (expiresAtMs === current.expiresAtMs && serverExpiresAtMs === current.serverExpiresAtMs)
    return;
  keyspace.setExactExpiry(keyspace.peek(db, key) ?? current, { expiresAtMs, serverExpiresAtMs });
}

/** Gives these members of a sorted set the state that they have in its copy. */
export function copyMembers(
  keyspace: Keyspace,
  { real, copy }: { readonly real: Lease; readonly copy: Lease | undefined },
  names: readonly ByteString[],
): void {
  const draft = collectionOf(real).draft();
  for (const name of names) {
    const score = scoreIn(copy, name);
    if (score === undefined) draft.delete(name);
    else draft.setScore(name, score);
  }
  if (draft.isChanged) keyspace.putCollection(real.db, real.key, draft, real);
}

export function scoreIn(lease: Lease | undefined, name: ByteString): number | undefined {
  return lease?.type === 'zset' ? collectionOf(lease).find(name)?.score : undefined;
}

/** Returns the key as it would be if the owner didn't hold it. */
export function withoutStake(lease: Lease, { owner, markers = [] }: Stake): Lease | undefined {
  if (lease.type !== 'zset') return undefined;
  const draft = collectionOf(lease).draft();
  for (const name of [owner, ...markers]) draft.delete(name);
  return draft.size === 0 ? undefined : leaseOfDraft(draft, leaseWithValue(lease, ''), lease);
}

/** Returns a lease that exists only for one request, and that has no token. */
export function standInFor({ db, key, owner, markers }: Stake, nowMs: number): Lease {
  const isSet = markers !== undefined;
  const lease = leaseOf({
    db,
    key,
    type: isSet ? 'zset' : 'string',
    value: isSet ? '' : owner,
    token: tokenOf(0),
    expiresAtMs: nowMs + 1,
    serverExpiresAtMs: nowMs + 1,
    grant: '',
  });
  if (!isSet) return lease;
  const draft = new Draft('zset');
  draft.setScore(owner, Number.MAX_SAFE_INTEGER);
  return leaseOfDraft(draft, lease, undefined);
}

function expiryLevelOf({ serverExpiresAtMs, expiresAtMs }: Lease): Level {
  return expiresAtMs === NEVER ? [Infinity, Infinity] : [serverExpiresAtMs, expiresAtMs];
}

function timeOf(levelMs: number): number {
  return levelMs === Infinity ? NEVER : levelMs;
}

function leaseOfDraft(draft: Draft, lease: Lease, source: Lease | undefined): Lease {
  return effectsOfDraft(draft, { lease, source, minted: false, isExtension: false }).resolved.lease;
}
