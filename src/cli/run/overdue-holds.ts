import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../base/errors.ts';
import { findMinimumHoldMs } from '../../base/minimum-hold.ts';
import type { FencepostClient } from '../../client/client.ts';
import { quoted } from '../../client/errors.ts';
import { type HolderInfo, type LockInfo, lockInfoOf } from '../../client/lock-info.ts';
import { isTemporary } from '../../client/routing/failures.ts';
import type { HolderFacts, LockFacts } from '../../inspection/lock-details.ts';
import { formatDuration } from '../duration.ts';
import { findRecord } from './hold-record.ts';

/**
 * Releases the holds that are over by the clock, if their jobs have ended. Owners are unique, so
 * several starters can do this at once, and none releases the lease of the one that wins.
 *
 * @returns whether there was such a hold
 */
export async function releaseOverdue(
  client: FencepostClient,
  lock: LockInfo | null,
): Promise<boolean> {
  if (lock === null) return false;
  const { name, holders } = lock;
  const releases = holders.map(async ({ owner }) => {
    const record = await findRecord(client, { name, owner });
    if (owner === null || !record?.hasJobEnded || record.leftMs > 0) return false;
    await client.call('KUNLOCK', name, owner);
    return true;
  });
  return (await Promise.all(releases)).includes(true);
}

/** Releases overdue holds for a starter that is waiting, until `signal` aborts. Never rejects. */
export async function keepReleasingOverdue(
  client: FencepostClient,
  name: string,
  signal: AbortSignal,
): Promise<void> {
  while (await sleep(checkMs, true, { signal }).catch(() => false)) {
    await client
      .get(name)
      .then((lock) => releaseOverdue(client, lock))
      // The acquisition reports a server that fails.
      .catch(() => undefined);
  }
}

const checkMs = 2_000;

/** Explains a refusal that an outage may have caused. Returns undefined for an ordinary one. */
export async function findOutageNotice(
  client: FencepostClient,
  name: string,
): Promise<string | undefined> {
  let reply: unknown;
  try {
    reply = await client.call('KGET', name, 'DETAILS');
  } catch (failure) {
    if (!isTemporary(failure)) return undefined;
    return (
      `skipping the command: lock ${quoted(name)} is held, ` +
      `and the server can't say why: ${messageOf(failure)}`
    );
  }
  const lock: DetailedLock | null = lockInfoOf(reply, name);
  if (lock === null) return undefined;
  const notices = await Promise.all(lock.holders.map((each) => findNotice(client, lock, each)));
  return notices.find((notice) => notice !== undefined);
}

interface DetailedLock extends LockInfo, Partial<LockFacts> {
  readonly holders: readonly DetailedHolder[];
}

type DetailedHolder = HolderInfo & Partial<HolderFacts>;

async function findNotice(
  client: FencepostClient,
  { name, refusalsKnownMs }: DetailedLock,
  { owner, ttlMs, heldMs, extendedMs }: DetailedHolder,
): Promise<string | undefined> {
  if (ttlMs < 0) return undefined;
  // A leader knows the refusals only since its election.
  const ledMs = refusalsKnownMs ?? Number.POSITIVE_INFINITY;
  const predatesLeader = (extendedMs ?? heldMs ?? 0) >= ledMs;
  // Log time stands still after an election, so the starter that has just won can look that old.
  if (predatesLeader) await sleep(recordWriteMs);
  const record = await findRecord(client, { name, owner });
  if (record === undefined ? !predatesLeader : record.leftMs > 0) return undefined;
  const reason =
    record === undefined
      ? 'the lease is from before a restart or failover of the server, which may have prolonged it'
      : `its hold ended ${formatDuration(-record.leftMs)} ago by the clock`;
  const holdMs = record === undefined ? findMinimumHoldMs(owner) : undefined;
  const age = holdMs === undefined ? '' : ` and started more than ${formatDuration(holdMs)} ago`;
  return (
    `skipping the command: ${quoted(owner ?? 'unknown')} holds lock ${quoted(name)} for another ` +
    `${formatDuration(ttlMs)}, and its job isn't known to have ended; ${reason}. ` +
    `If that job has ended${age}, "fencepost force" releases the lock`
  );
}

/** The winner of a lock usually writes its record within this time. */
const recordWriteMs = 500;
