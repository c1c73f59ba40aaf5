import { FencepostError } from '../../base/errors.ts';
import type { FencepostClient } from '../../client/client.ts';
import { inspectFirst } from '../../client/inspection.ts';
import type { LockDetails, LockSort } from '../../client/lock-details.ts';
import type { LockInfo } from '../../client/lock-info.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { type Action, type Context, callOf, type LockOptions } from './action.ts';
import { explainNoMatch, nameOtherDatabases } from './hints.ts';
import { detailHeads, detailRows, lockHeads, lockRows } from './lock-views.ts';

const sortedCountDefault = 50;

/** More locks than this don't fit on a screen. */
const screenLineCount = 30;

/** `fencepost locks` */
export const locks: Action = async (context, [pattern], options) => {
  if (options.sort !== undefined) return await listSorted(context, pattern, options.sort, options);
  if (options.count !== undefined) throw new FencepostError('BAD_OPTION', '--count needs --sort');
  const found = await listLocks(context.client, pattern, { noExpiry: options.expiry === false });
  context.output.printTable(found, lockHeads, lockRows);
  if (found.length === 0) await explainNoMatch(context, pattern);
  if (found.length > 0 && process.stderr.isTTY) await nameOtherDatabases(context);
  if (found.length > screenLineCount && process.stderr.isTTY) {
    writeError('to see the locks that block clients first, add --sort blocked');
  }
  return exitCodes.done;
};

/** The locks that the order omits, because they block no client, follow by age. */
async function listSorted(
  context: Context,
  pattern: string | undefined,
  sort: LockSort,
  { count = sortedCountDefault, expiry }: LockOptions,
): Promise<number> {
  const filters = ['MATCH', pattern ?? '*', ...(expiry === false ? ['NOEXPIRY'] : [])];
  // One more shows whether the list is complete.
  const find = (order: LockSort): Promise<readonly LockDetails[]> =>
    inspectFirst(callOf(context), { sort: order, count: count + 1, filters });
  const first = await find(sort);
  const names = new Set(first.map(({ name }) => name));
  const rest = sort === 'age' || first.length > count ? [] : await find('age');
  const all = [...first, ...rest.filter(({ name }) => !names.has(name))];
  context.output.printTable(all.slice(0, count), detailHeads, detailRows);
  if (all.length > count) writeError(`showing the first ${count} locks; --count shows more`);
  await nameOtherDatabases(context);
  return exitCodes.done;
}

/** Returns the locks that match, sorted by name. */
export async function listLocks(
  client: FencepostClient,
  ...filters: Parameters<FencepostClient['list']>
): Promise<readonly LockInfo[]> {
  const found: LockInfo[] = [];
  for await (const info of client.list(...filters)) found.push(info);
  return found.sort((left, right) => (left.name < right.name ? -1 : 1));
}
