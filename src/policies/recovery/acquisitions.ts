import { Attempt } from '../../commands/attempt.ts';
import { keysOf } from '../../commands/command.ts';
import {
  type CommandWork,
  commandsOf,
  type TransactionWork,
} from '../../commands/connection/work.ts';
import { counterId, hasImpliedExpiry, isAcquired, isGrantOf } from '../../keyspace/grant.ts';
import { changesOf, type KeyChange } from '../../keyspace/key-changes.ts';
import { kindOf } from '../../keyspace/key-kind.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { NEVER } from '../../keyspace/lease.ts';
import * as redisson from '../../workarounds/redisson.ts';
import type { PolicyContext } from '../context.ts';

/*
 * Finds out whether a request has acquired a lock, and for how long.
 *
 * KLOCK and KMLOCK say so themselves. Every other request is judged by what it has made of its
 * keys. If a key was held before, that isn't enough: Spring's script re-enters its lock with the
 * same PEXPIRE with which other scripts extend theirs. So the request then runs again with its keys
 * free, where an acquisition takes the lock, and an extension or a release doesn't.
 */

type ClientWork = CommandWork | TransactionWork;

interface Run {
  /** The position of the request's first effect in the turn. */
  readonly firstEffect: number;
  /** Leases up to this length don't matter to the caller, so they needn't be examined. */
  readonly allowedMs: number;
}

/** Returns the longest time to live, with its margin, that the request has acquired; or 0. */
export function longestAcquisitionMs(context: PolicyContext, work: ClientWork, run: Run): number {
  const { keyspace, commands } = context;
  const { lockedMs } = keyspace;
  // A single command of Redis acquires only a free string, and sets no expiry on a collection.
  const isCompound = work.kind === 'transaction' || commands.find(work.args)?.group === 'scripting';
  const leased = findLeased(keyspace, run.firstEffect).filter(
    (change) =>
      ttlOf(keyspace, change) > run.allowedMs && (isCompound || change.after?.type === 'string'),
  );
  const mayReenter = isCompound && leased.some(({ before }) => before !== undefined);
  const onFreeKeys = mayReenter ? acquireFreeKeys(context, work, leased) : 0;
  // This is the request's own time, whereas a shared key lasts as long as its last holder.
  if (onFreeKeys > 0) return Math.max(lockedMs, onFreeKeys);
  const acquired = leased.filter(
    (change) => addsHolder(change) || (isCompound && fillsWatchedKey(keyspace, change)),
  );
  return Math.max(lockedMs, longestTtlOf(keyspace, acquired));
}

/** Returns the changes that have left a lock with an expiry that its client has asked for. */
function findLeased(keyspace: Keyspace, firstEffect: number): readonly KeyChange[] {
  return changesOf(keyspace, firstEffect).filter(({ db, key, after, intent }) => {
    if (after === undefined || keyspace.committed.isHidden(db)) return false;
    if (after.expiresAtMs === NEVER || hasImpliedExpiry(after)) return false;
    // `SET hits 0 NX EX 60` with `INCR hits`, or HINCRBY of a key that was never checked.
    const isCounter = intent === 'increment' || isGrantOf(after, counterId);
    const isLock = kindOf(after) === 'lock' && !isCounter && !redisson.storesReply(key);
    // Only KLOCK adds to a lock with several holders.
    return isLock && after.type !== 'holders';
  });
}

function addsHolder({ before, after, elements, intent }: KeyChange): boolean {
  // A further Redlock vote is an acquisition for its library.
  if (intent === 'acquire') return true;
  if (after?.type === 'string') return before === undefined && isAcquired(after);
  if (before === undefined) return true;
  const kept = new Set(elements?.before);
  return elements?.after.some((name) => !kept.has(name)) === true;
}

/** A plain SET acquires a lock if WATCH has made sure that the key is still free. */
function fillsWatchedKey(keyspace: Keyspace, { db, key, before }: KeyChange): boolean {
  return before === undefined && keyspace.isWatched(db, key);
}

/**
 * Runs the request again with its keys free, and rolls that back. Returns the longest time to live
 * that it acquires then; or 0. The run counts towards the request's time limit.
 */
function acquireFreeKeys(
  context: PolicyContext,
  work: ClientWork,
  leased: readonly KeyChange[],
): number {
  const { keyspace, commands, caller, db: ownDb, nodeId, isEphemeral } = context;
  const calls = commandsOf(work).flatMap(({ db, args }) => {
    const command = commands.find(args);
    return command?.runs === 'keys' ? [{ db, args, command }] : [];
  });
  const attempt = new Attempt(context);
  return attempt.postponing(() => {
    attempt.begin();
    try {
      for (const { db, key } of leased) keyspace.stage(db, key, undefined);
      for (const { db, args, command } of calls) {
        for (const key of keysOf(command, args) ?? []) keyspace.stage(db, key, undefined);
      }
      const { effectCount } = keyspace;
      for (const { db, args, command } of calls) {
        // Node 0 has no votes.
        command.execute(context.enter(caller, db, 'dry-run', '', 0, false), args);
      }
      const acquired = findLeased(keyspace, effectCount).filter(addsHolder);
      return longestTtlOf(keyspace, acquired);
    } finally {
      attempt.discard();
      Object.assign(context, { db: ownDb, nodeId, isEphemeral });
    }
  });
}

function longestTtlOf(keyspace: Keyspace, changes: readonly KeyChange[]): number {
  return changes.reduce((longest, change) => Math.max(longest, ttlOf(keyspace, change)), 0);
}

function ttlOf({ nowMs }: Keyspace, { after }: KeyChange): number {
  return (after?.serverExpiresAtMs ?? nowMs) - nowMs;
}
