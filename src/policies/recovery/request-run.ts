import {
  type CommandWork,
  commandsOf,
  type TransactionWork,
} from '../../commands/connection/work.ts';
import { changesOf, type KeyChange } from '../../keyspace/key-changes.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import * as redisson from '../../workarounds/redisson.ts';
import type { PolicyContext } from '../context.ts';
import { keysOfCall, runDry } from '../verdict/dry-run.ts';
import { verdictOf } from '../verdict/verdict.ts';

/** The facts by which a recovery period judges a request that can still be rolled back. */
export interface RequestRun {
  readonly work: CommandWork | TransactionWork;
  /** Whether it is a script or a transaction. */
  readonly isCompound: boolean;
  /** The longest time to live, with its margin, that KLOCK or KMLOCK has acquired; or 0. */
  readonly lockedMs: number;
  /** Leaves out the changes that work throughout the period. */
  readonly changes: readonly KeyChange[];
  /** Returns the changes of a dry run with the request's keys free. Only the first call runs it. */
  changesOnFreeKeys(): readonly KeyChange[];
}

/** @param firstEffect the position of the request's first effect in the turn */
export function runOf(
  context: PolicyContext,
  work: RequestRun['work'],
  firstEffect: number,
): RequestRun {
  const { keyspace, commands } = context;
  const isCompound = work.kind === 'transaction' || commands.find(work.args)?.group === 'scripting';
  // Redisson doesn't tell a holder that its extension has failed, so a refusal gives two holders.
  // A further Redlock vote leaves the key as it is, but SET NX is never meant as an extension.
  const changes = clientChangesOf(keyspace, firstEffect).filter(
    (change) => verdictOf(change) !== 'extended' || (change.intent === 'acquire' && !isCompound),
  );
  let onFreeKeys: readonly KeyChange[] | undefined;
  const changesOnFreeKeys = (): readonly KeyChange[] => {
    const calls = commandsOf(work);
    const named = calls.flatMap((it) => keysOfCall(context, it).map((key) => ({ db: it.db, key })));
    const free = [...changes, ...named];
    onFreeKeys ??= runDry(context, calls, { free }, (first) => clientChangesOf(keyspace, first));
    return onFreeKeys;
  };
  return { work, isCompound, lockedMs: keyspace.lockedMs, changes, changesOnFreeKeys };
}

export function clientChangesOf(keyspace: Keyspace, firstEffect: number): readonly KeyChange[] {
  return changesOf(keyspace, firstEffect).filter(
    ({ db, key }) => !keyspace.committed.isHidden(db) && !redisson.storesReply(key),
  );
}
