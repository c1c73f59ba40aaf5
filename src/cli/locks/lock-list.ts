import { FencepostError } from '../../base/errors.ts';
import type { FencepostClient } from '../../client/client.ts';
import type { LockInfo } from '../../client/lock-info.ts';
import {
  databasesOf,
  ignoreReplyError,
  inspectFirst,
  rankOf,
  type SortOptions,
} from '../../inspection/inspect-locks.ts';
import type { LockSort } from '../../inspection/lock-details.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { type Action, type Context, callOf, type LockOptions } from './action.ts';
import { explainNoMatch, findChosenDatabase, nameOtherDatabases } from './hints.ts';
import { detailHeads, detailRows, lockHeads, lockRows, type SortedLock } from './lock-views.ts';
import { sortByName } from './sort-by-name.ts';

const sortedCountDefault = 50;

/** The server describes that many locks within its time limit. */
const sortedCountMax = 1_000;

/** More locks than this don't fit on a screen. */
const screenLineCount = 30;

/** `fencepost locks` */
export const locks: Action = async (context, [pattern], options) => {
  if (options.sort !== undefined) return await listSorted(context, pattern, options.sort, options);
  if (options.count !== undefined) throw new FencepostError('BAD_OPTION', '--count needs --sort');
  const found = await sortByName(
    context.client.list(pattern, { noExpiry: options.expiry === false }),
  );
  await context.output.streamTable(found, lockHeads, lockRows);
  if (found.length === 0) await explainNoMatch(context, pattern);
  if (found.length > 0 && process.stderr.isTTY) await nameOtherDatabases(context);
  if (found.length > screenLineCount && process.stderr.isTTY) {
    writeError('to see the locks that block clients first, add --sort blocked');
  }
  return exitCodes.done;
};

/** Covers all databases unless the user has chosen one, because a stuck lock may be in any. */
async function listSorted(
  context: Context,
  pattern: string | undefined,
  sort: LockSort,
  { count = sortedCountDefault, expiry }: LockOptions,
): Promise<number> {
  if (count > sortedCountMax) {
    throw new FencepostError('BAD_OPTION', `--count can be at most ${sortedCountMax}`);
  }
  const filters = ['MATCH', pattern ?? '*', ...(expiry === false ? ['NOEXPIRY'] : [])];
  const chosen = findChosenDatabase(context);
  const all = chosen === undefined ? await findReadableDatabases(context) : undefined;
  const dbs = all ?? [chosen ?? 0];
  // One more shows whether the list is complete.
  const find = (order: LockSort): Promise<readonly SortedLock[]> =>
    findFirst(context, dbs, { sort: order, count: count + 1, filters });
  let found = await find(sort);
  const where = `in ${dbs.length === 1 ? 'database' : 'the databases'} ${dbs.join(', ')}`;
  // After a failover, a job that tries rarely hasn't been refused yet.
  const showsOldest = found.length === 0 && sort !== 'age';
  if (showsOldest) found = await find('age');
  context.output.printTable(found.slice(0, count), detailHeads, detailRows);
  const lacking = sort === 'waiters' ? 'have a queue' : 'block a client';
  if (found.length === 0) writeError(`found no lock ${where}`);
  else if (showsOldest) writeError(`no lock ${where} is known to ${lacking}; these are the oldest`);
  if (found.length > count) writeError(`showing the first ${count} locks; --count shows more`);
  if (chosen !== undefined) await nameOtherDatabases(context);
  else if (all === undefined)
    writeError('looked only in database 0: the others need INFO and SELECT');
  return exitCodes.done;
}

/** Returns database 0 and all that have keys; undefined if the user may not look at the others. */
async function findReadableDatabases({ client }: Context): Promise<readonly number[] | undefined> {
  const info = await client.call('INFO', 'keyspace').catch(ignoreReplyError);
  if (info === undefined) return undefined;
  const dbs = [...new Set([0, ...databasesOf(info).map(({ db }) => db)])];
  const maySelect = dbs.length === 1 || (await client.call('SELECT', 0).catch(ignoreReplyError));
  return maySelect ? dbs : undefined;
}

async function findFirst(
  context: Context,
  dbs: readonly number[],
  options: SortOptions,
): Promise<readonly SortedLock[]> {
  const { sort, count } = options;
  const found: SortedLock[] = [];
  for (const db of dbs) {
    if (dbs.length > 1) await context.client.call('SELECT', db);
    for (const lock of await inspectFirst(callOf(context), options)) found.push({ ...lock, db });
  }
  return found.sort((one, other) => rankOf(other, sort) - rankOf(one, sort)).slice(0, count);
}

/** Returns the locks that match, sorted by name. */
export async function listLocks(
  client: FencepostClient,
  ...filters: Parameters<FencepostClient['list']>
): Promise<readonly LockInfo[]> {
  return [...(await sortByName(client.list(...filters)))];
}
