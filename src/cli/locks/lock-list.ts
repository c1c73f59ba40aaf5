import type { FencepostClient } from '../../client/client.ts';
import type { HolderInfo, LockInfo } from '../../client/lock-info.ts';
import { formatDuration } from '../duration.ts';
import { nameCell } from '../output.ts';
import { clientOf } from './lock-events.ts';

/** Returns the locks that match, sorted by name. */
export async function listLocks(
  client: FencepostClient,
  ...filters: Parameters<FencepostClient['list']>
): Promise<readonly LockInfo[]> {
  const found: LockInfo[] = [];
  for await (const info of client.list(...filters)) found.push(info);
  return found.sort((left, right) => (left.name < right.name ? -1 : 1));
}

export const lockHeads = ['LOCK', 'TOKEN', 'HELD FOR', 'EXPIRES IN', 'WAITING', 'OWNER', 'CLIENT'];

/** Returns a row for each holder. */
export function lockRows({ name, waiters, holders }: LockInfo): (string | number | null)[][] {
  return holders.map((holder: HolderInfo) => [
    nameCell(name),
    holder.token,
    holder.heldMs === null ? null : formatDuration(holder.heldMs),
    holder.ttlMs < 0 ? 'never' : formatDuration(holder.ttlMs),
    waiters,
    nameCell(holder.owner),
    clientOf(holder),
  ]);
}
