import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Collection } from '../../keyspace/collections/collection.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import type { KeyChange } from '../../keyspace/key-changes.ts';

/*
 * Reads the change of a hash as entries and unlocks of a reentrant lock. A field with the count 2
 * has the holds 1 and 2, and `recent-writes.ts` dates the start of each. A late unlock needs a hold
 * that is older than its delay, and uses that hold up:
 *
 *   before the delay          old old
 *   the thread enters again   old old new
 *   a late unlock             old new
 *   another late unlock       new
 *   a third one is dropped    new
 *
 * Holds are nested, so all holds inside a new one are new too.
 *
 * In four sequences, a late unlock can get LATE although Redis would run it, so the count leaks:
 *
 * - A reader's unlock waits on a paused node, and the same reader has entered Redisson's read lock
 *   again and still holds it. Redisson keeps the expiry of each read hold in a separate key, and
 *   the late unlock would delete the key of the newer hold.
 * - A nested entry waits on the paused node together with the unlock of the outer hold. The server
 *   can't tell which hold that unlock is meant for.
 * - The leader has run a new entry of the thread, has lost it in a failover, and is then elected
 *   again. It still counts that entry as newer than the unlock.
 * - The thread's unlock waits on one paused node, the thread enters again through another node,
 *   and the unlock of that hold is delayed too.
 */

/** One hold of a field, or all holds of the hash. */
export type HoldName = `${number} ${ByteString}` | typeof ALL_HOLDS;

/** The meaning of a late unlock. */
export interface Unlock {
  /** Whether it has an old hold to end, and leaves the new ones. */
  readonly endsOldHold: boolean;
  /** The places that the new holds of its fields have afterwards; the outermost for each field. */
  readonly movedHolds: readonly HoldName[];
}

type Change = Pick<KeyChange, 'before' | 'after' | 'elements'>;

/** The number of holds of a field, before and after a change. */
interface Count {
  readonly field: ByteString;
  readonly from: number;
  readonly to: number;
  /** Whether the change adds or removes the field. */
  readonly isAddedOrRemoved: boolean;
}

const ALL_HOLDS = 'all';

/** Returns the holds that a change begins; the outermost for each field. */
export function begunHolds(change: Change): readonly HoldName[] {
  const { before, after } = change;
  if (after?.type !== 'hash') return [];
  if (before === undefined || replacesHash(change)) return [ALL_HOLDS];
  const counts = countsOf(change);
  // A reader that joins or leaves changes the token, but not the holds of the others. Any other
  // new token is a new lease, as when a script overwrites the field `owner`.
  if (before.token !== after.token && !counts.some(joinsOrLeaves)) return [ALL_HOLDS];
  return counts.filter(isEntry).map(({ field, from }) => nameOf(field, from + 1));
}

/** Returns whether a new hash has replaced another, whose equal fields then look unchanged. */
export function replacesHash({ before, after }: Change): boolean {
  if (before === undefined || after?.type !== 'hash') return false;
  return grantedAtMs(before) !== grantedAtMs(after);
}

/** Returns the outermost hold of each field that a change enters. */
export function enteredHolds(change: Change): readonly HoldName[] {
  return countsOf(change)
    .filter(isEntry)
    .map(({ field }) => nameOf(field, 1));
}

/**
 * Returns undefined unless the change is the unlock of a reentrant lock.
 *
 * @param isNew returns whether a hold has begun during the delay
 */
export function findUnlock(
  change: KeyChange,
  isNew: (hold: HoldName) => boolean,
): Unlock | undefined {
  const { intent, before, elements } = change;
  if (intent !== 'unlock' || before?.type !== 'hash' || elements === undefined) return undefined;
  const isNewLease = isNew(ALL_HOLDS);
  let endsOldHold = !isNewLease;
  const movedHolds: HoldName[] = [];
  for (const { field, from, to } of countsOf(change)) {
    let oldCount = 0;
    while (!isNewLease && oldCount < from && !isNew(nameOf(field, oldCount + 1))) oldCount += 1;
    const newCount = from - oldCount;
    if (newCount === 0) continue;
    if (oldCount === 0 || to === 0) endsOldHold = false;
    if (to > 0) movedHolds.push(nameOf(field, Math.max(to - newCount, 0) + 1));
  }
  return { endsOldHold, movedHolds };
}

function countsOf({ before, after, elements }: Change): readonly Count[] {
  if (before?.type !== 'hash' || elements === undefined) return [];
  const [old, current] = [collectionOf(before), after && collectionOf(after)];
  return [...new Set([...elements.before, ...elements.after])].map((field) => {
    const [from, to] = [findCount(old, field), findCount(current, field)];
    const isAddedOrRemoved = from === undefined || to === undefined;
    return { field, from: from ?? 0, to: to ?? 0, isAddedOrRemoved };
  });
}

/** A text, such as an owner, is one hold. The limit keeps a later deadline from being an entry. */
function findCount(hash: Collection | undefined, field: ByteString): number | undefined {
  const value = hash?.find(field)?.value;
  if (value === undefined) return undefined;
  const count = Math.ceil(Number(value));
  return Number.isNaN(count) ? 1 : Math.min(Math.max(count, 0), limits.datedHoldCountMax);
}

function joinsOrLeaves({ from, to, isAddedOrRemoved }: Count): boolean {
  return isAddedOrRemoved || (from === 0) !== (to === 0);
}

function isEntry({ from, to }: Count): boolean {
  return to > from;
}

function nameOf(field: ByteString, depth: number): HoldName {
  return `${depth} ${field}`;
}
