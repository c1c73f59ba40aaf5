import type { ByteString } from '../../base/byte-string.ts';
import type { Work } from '../../commands/connection/work.ts';
import { NOTHING_WRITTEN } from '../../commands/context.ts';
import { changesOf, flushesOf, isShortened, type KeyChange } from '../../keyspace/key-changes.ts';
import { isInteger, kindOf } from '../../keyspace/key-kind.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type ErrorReply, ownError, type Reply } from '../../resp/reply.ts';
import * as redisson from '../../workarounds/redisson.ts';
import type { PolicyContext } from '../context.ts';
import { intentsOf } from '../verdict/dry-run.ts';
import { addsHolder, verdictOf } from '../verdict/verdict.ts';
import { type DelayedRequest, findLateMark } from './delay.ts';
import type { Late, Meanwhile, RecentWrites } from './recent-writes.ts';
import { findTakenReply } from './taken-locks.ts';

/*
 * Decides which late requests the leader drops. `policies/late/pauses.ts` decides which ones are
 * late.
 *
 * Node 3 freezes with worker A's release in its socket. Worker A times out, and takes the lock
 * again through node 1. When node 3 resumes, the old release must not end that lease. But a dropped
 * release leaves a lock behind, so the leader drops as few requests as it can.
 *
 * A late request runs like any other, and is judged by its changes. Each row of the table in
 * design/forwarding.md#the-leader-decides-what-is-dropped is one function, and
 * `test/policies/late/lateness.commit.test.ts` has the same rows.
 */

/** A request that has just run on the leader. */
export interface FinishedRequest extends DelayedRequest {
  /** The node of its client. */
  readonly nodeId: number;
  readonly mayWait: boolean;
  readonly work: Work;
  readonly command: { readonly name: ByteString } | undefined;
}

/** Not `TRYAGAIN`: a library that repeats the command would make it look new. */
export const OVERTAKEN = ownError(
  'late',
  `LATE the command was delayed, and its key has been written since; ${NOTHING_WRITTEN}`,
);

const ABANDONED = ownError(
  'late',
  'LATE the command was delayed, and would take a lock for a client that has closed its ' +
    `connection; ${NOTHING_WRITTEN}`,
);

const ORPHANED = ownError(
  'late',
  'LATE the command was delayed, and an earlier command of this connection that would have ' +
    `created its key was dropped; ${NOTHING_WRITTEN}`,
);

/**
 * Applies the rule to a request that has just run. Returns a reply if it has to be rolled back.
 *
 * @param firstEffect the position of its first effect in the turn
 */
export function applyLateRule(
  writes: RecentWrites,
  context: PolicyContext,
  request: FinishedRequest,
  firstEffect: number,
): Reply | undefined {
  const late = findLate(request);
  if (late === undefined || waitsForOthers(request, late)) return undefined;
  const { keyspace } = context;
  const changes = changesOf(keyspace, firstEffect);
  request.delay.isDropped = false;
  const drop = (refusal: ErrorReply): Reply => {
    request.delay.isDropped = true;
    writes.noteDropped(late, changes, openIndexOf(context));
    return findRefusal({ writes, keyspace, late }, request, changes) ?? refusal;
  };
  if (acquiresAfterHangUp(late, changes, keyspace)) return drop(ABANDONED);
  const meanwhile = writes.during(late, openIndexOf(context));
  if (flushesNewerWrite(flushesOf(keyspace, firstEffect), meanwhile)) return drop(OVERTAKEN);
  const judged = withoutReadTimers(changes, meanwhile);
  if (judged.some((change) => isOvertaken(change, meanwhile))) return drop(OVERTAKEN);
  if (changes.some((change) => followsDroppedCreation(change, meanwhile))) return drop(ORPHANED);
  for (const change of changes) keepNewerExpiry(keyspace, change, meanwhile);
  return undefined;
}

/** Records the writes of a request whose run counts, because they overtake late requests. */
export function noteRun(
  writes: RecentWrites,
  context: PolicyContext,
  request: FinishedRequest,
  firstEffect: number,
): void {
  const index = openIndexOf(context);
  request.delay.ranIndex = index;
  const late = findLate(request);
  if (late !== undefined && !request.delay.isDropped) writes.ended.noteRun(late.connection, index);
  if (context.keyspace.effectCount === firstEffect) return;
  const { work } = request;
  const isLateExtension = late !== undefined && onlyExtends(context, work, firstEffect);
  writes.noteRun({ firstEffect, index, work, late, isLateExtension });
}

/** Returns the reply to a taken lock, if the dropped request could have got it meanwhile. */
function findRefusal(
  { writes, keyspace, late }: { writes: RecentWrites; keyspace: Keyspace; late: Late },
  { work, command, delay }: FinishedRequest,
  changes: readonly KeyChange[],
): Reply | undefined {
  if (work.kind !== 'command' || command === undefined) return undefined;
  const reply = findTakenReply(command.name, work);
  // A repeated KLOCK or a further Redlock vote has found its own lease, so it must not read nil.
  const isFree = changes.length > 0 && changes.every(({ before }) => before === undefined);
  if (reply === undefined || !isFree) return undefined;
  const [, key = '', owner = ''] = work.args;
  // A node that was cut off hasn't heard of the leases that ended before the request arrived.
  const sinceIndex = Math.max(late.sinceIndex, delay.datedIndex);
  const acquisition = { db: work.db, key, owner, sinceIndex, connection: late.connection };
  return writes.ended.hadOtherOwner(keyspace.committed, acquisition) ? reply : undefined;
}

/**
 * A watchdog's extension and the release wait on two connections of a paused node. The extension
 * begins no lease, so the release still applies. But a script that would also take a free lock may
 * be the next acquisition of a worker that has moved on.
 */
function onlyExtends(context: PolicyContext, work: Work, firstEffect: number): boolean {
  if (work.kind !== 'command') return false;
  const changes = changesOf(context.keyspace, firstEffect);
  const extended = changes.flatMap((change) => {
    const { before } = change;
    const isKept = before?.type === 'string' && verdictOf(change) === 'extended';
    return isKept && !isShortened(change) ? [before] : [];
  });
  if (extended.length === 0 || extended.length < changes.length) return false;
  const intents = intentsOf(context, work, extended);
  return intents.length > 0 && intents.every((intent) => intent === 'extend');
}

/** A client that still waits in `BLPOP` or `KLOCK … WAIT` wants to follow the writes of others. */
function waitsForOthers({ mayWait }: FinishedRequest, { hasHungUp }: Late): boolean {
  return mayWait && !hasHungUp;
}

/**
 * redis-py times out on its SET NX and hangs up, so it would never release that lock. A request
 * that also changes something else is no mere acquisition: Redisson's unlock stores its reply in a
 * free key, which looks like a new lock.
 */
function acquiresAfterHangUp(
  late: Late,
  changes: readonly KeyChange[],
  keyspace: Keyspace,
): boolean {
  // A further Redlock vote may change only the record of the votes.
  const hasResult = changes.length > 0 || keyspace.hasIntent('acquire');
  return late.hasHungUp && hasResult && changes.every(takesFreeLock);
}

/** An old FLUSHDB would end every lease that has begun since. */
function flushesNewerWrite(flushes: readonly number[], meanwhile: Meanwhile): boolean {
  return flushes.length > 0 && meanwhile.wroteAnyKey();
}

/**
 * A pipeline has `SET spent 0.0 NX EX 60` and `INCRBYFLOAT spent 1.5`. If only the SET were
 * dropped, the counter would never expire. Changes of an existing key, such as a release, apply.
 */
function followsDroppedCreation(change: KeyChange, meanwhile: Meanwhile): boolean {
  return change.before === undefined && meanwhile.droppedCreation(change);
}

/**
 * Redisson's read unlock also deletes the string with the expiry of the innermost hold, which its
 * watchdog may have extended. The change of the hash decides, unless a new hold needs that string.
 */
function withoutReadTimers(
  changes: readonly KeyChange[],
  meanwhile: Meanwhile,
): readonly KeyChange[] {
  const unlocks = changes.flatMap((change) => meanwhile.findUnlock(change) ?? []);
  const leavesNewHold = unlocks.some(({ movedHolds }) => movedHolds.length > 0);
  if (unlocks.length === 0 || leavesNewHold) return changes;
  return changes.filter(({ key, after }) => after !== undefined || !redisson.timesRead(key));
}

function isOvertaken(change: KeyChange, meanwhile: Meanwhile): boolean {
  if (changesCounter(change)) return false;
  if (unlocksOldHold(change, meanwhile)) return false;
  return changesWrittenKey(change, meanwhile) || changesWrittenElement(change, meanwhile);
}

/** Increments commute, and a semaphore that is a number would lose a permit for good. */
function changesCounter(change: KeyChange): boolean {
  const { before, after, intent } = change;
  if ([before, after].some((lease) => lease && kindOf(lease) === 'counter')) return true;
  // A number that was stored with an expiry may be a lock, so only its increments are safe.
  if (intent !== 'increment' || after === undefined) return false;
  return before?.type === 'string' && isInteger(before.value) && !isShortened(change);
}

/**
 * Redisson's unlock times out, and the thread's next job enters the lock again. Without the late
 * unlock, the hold count would never return to 0. But an unlock that finds no hold from before its
 * delay repeats another one, or belongs to an earlier lease; see `holds.ts`.
 */
function unlocksOldHold(change: KeyChange, meanwhile: Meanwhile): boolean {
  return meanwhile.findUnlock(change)?.endsOldHold === true;
}

/** Worker A's old DEL or PEXPIRE would end the lease that has been acquired or extended since. */
function changesWrittenKey(change: KeyChange, meanwhile: Meanwhile): boolean {
  // The release of a member may set the expiry to that of the others, as Symfony's does. But an
  // acquisition or extension that shortens it can end their newer leases.
  const endangersOthers = elementsSetBy(change).length > 0 && isShortened(change);
  const concernsKey = change.elements === undefined || endangersOthers;
  return concernsKey && meanwhile.wroteKey(change);
}

/** Worker A's old ZREM would remove its renewed permit. The permits of others don't matter. */
function changesWrittenElement(change: KeyChange, meanwhile: Meanwhile): boolean {
  const names = [...(change.elements?.before ?? []), ...elementsSetBy(change)];
  return names.length > 0 && meanwhile.wroteElement(change, names);
}

/** Redisson's unlock resets the expiry, but a later entry may rely on a longer one. */
function keepNewerExpiry(keyspace: Keyspace, change: KeyChange, meanwhile: Meanwhile): void {
  const { before, after, intent } = change;
  if (intent !== 'unlock' || before === undefined || after === undefined) return;
  if (isShortened(change) && meanwhile.wroteKey(change)) keyspace.setExactExpiry(after, before);
}

function takesFreeLock(change: KeyChange): boolean {
  const { after, intent } = change;
  if (after === undefined || kindOf(after) !== 'lock') return false;
  // A Redlock library takes each node for a server on which the lock is still free, and KLOCK
  // grants a permit of a semaphore, or admits a further reader, although the key exists.
  if (intent === 'acquire' || after.type === 'holders') return addsHolder(change);
  // `SET hits 0 NX EX 60` starts a counter, which a pool may increment on another connection.
  return verdictOf(change) === 'acquired' && !(after.type === 'string' && isInteger(after.value));
}

/** An item that is pushed is new, even if the list has had an equal one, so it isn't included. */
function elementsSetBy({ after, elements }: KeyChange): readonly ByteString[] {
  return after?.type === 'list' ? [] : (elements?.after ?? []);
}

/** Returns the index of the entry that gets the effects of this turn, or of the last entry. */
function openIndexOf({ partition, keyspace }: PolicyContext): number {
  return partition.raft.lastIndex + (keyspace.effectCount > 0 ? 1 : 0);
}

function findLate(request: FinishedRequest): Late | undefined {
  const mark = findLateMark(request);
  if (mark === undefined) return undefined;
  const { nodeId, work } = request;
  return { ...mark, connection: `${nodeId} ${'caller' in work ? work.caller.peerAddress : ''}` };
}
