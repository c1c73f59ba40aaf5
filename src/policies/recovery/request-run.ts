import { Attempt } from '../../commands/attempt.ts';
import { keysOf } from '../../commands/command.ts';
import {
  type CommandWork,
  commandsOf,
  type TransactionWork,
} from '../../commands/connection/work.ts';
import { changesOf, type KeyChange } from '../../keyspace/key-changes.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import * as redisson from '../../workarounds/redisson.ts';
import type { PolicyContext } from '../context.ts';

/*
 * The facts by which a recovery period judges a request.
 *
 * The changes alone aren't always enough: Symfony's scripts acquire and extend a lock with the same
 * ZADD. So a request can run again with its keys free, where an acquisition takes the lock, and an
 * extension or a release doesn't.
 */

/** A request that has just run, and can still be rolled back. */
export interface RequestRun {
  readonly work: CommandWork | TransactionWork;
  /** Whether it is a script or a transaction. */
  readonly isCompound: boolean;
  /** The longest time to live, with its margin, that KLOCK or KMLOCK has acquired; or 0. */
  readonly lockedMs: number;
  /** Leaves out the changes that work throughout the period. */
  readonly changes: readonly KeyChange[];
}

/** @param firstEffect the position of the request's first effect in the turn */
export function runOf(
  { keyspace, commands }: PolicyContext,
  work: RequestRun['work'],
  firstEffect: number,
): RequestRun {
  const isCompound = work.kind === 'transaction' || commands.find(work.args)?.group === 'scripting';
  // A further Redlock vote leaves the key as it is, but SET NX is never meant as an extension.
  const changes = clientChangesOf(keyspace, firstEffect).filter(
    (change) => !movesOnlyExpiry(change) || (change.intent === 'acquire' && !isCompound),
  );
  return { work, isCompound, lockedMs: keyspace.lockedMs, changes };
}

/**
 * Runs the request again with its keys free, rolls that back, and returns the changes. The run
 * counts towards the request's time limit.
 */
export function changesOnFreeKeys(context: PolicyContext, run: RequestRun): readonly KeyChange[] {
  const { keyspace, commands, caller, db: ownDb, nodeId, isEphemeral } = context;
  const calls = commandsOf(run.work).flatMap(({ db, args }) => {
    const command = commands.find(args);
    return command?.runs === 'keys' ? [{ db, args, command }] : [];
  });
  const attempt = new Attempt(context);
  return attempt.postponing(() => {
    attempt.begin();
    try {
      for (const { db, key } of run.changes) keyspace.stage(db, key, undefined);
      for (const { db, args, command } of calls) {
        for (const key of keysOf(command, args) ?? []) keyspace.stage(db, key, undefined);
      }
      const { effectCount } = keyspace;
      for (const { db, args, command } of calls) {
        // Node 0 has no votes.
        command.execute(context.enter(caller, db, 'dry-run', '', 0, false), args);
      }
      return clientChangesOf(keyspace, effectCount);
    } finally {
      attempt.discard();
      Object.assign(context, { db: ownDb, nodeId, isEphemeral });
    }
  });
}

/** Returns whether a collection has an element whose name it didn't have before. */
export function addsElement({ elements }: KeyChange): boolean {
  const kept = new Set(elements?.before);
  return elements?.after.some((name) => !kept.has(name)) === true;
}

export function clientChangesOf(keyspace: Keyspace, firstEffect: number): readonly KeyChange[] {
  return changesOf(keyspace, firstEffect).filter(
    ({ db, key }) => !keyspace.committed.isHidden(db) && !redisson.storesReply(key),
  );
}

/** Redisson doesn't tell a holder that its extension has failed, so a refusal gives two holders. */
function movesOnlyExpiry({ before, after, elements }: KeyChange): boolean {
  return after !== undefined && after.token === before?.token && elements === undefined;
}
