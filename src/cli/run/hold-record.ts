import { FencepostError } from '../../base/errors.ts';
import { findMinimumHoldMs } from '../../base/minimum-hold.ts';
import type { FencepostClient } from '../../client/client.ts';
import { ReplyError } from '../../client/errors.ts';

/*
 * A lease doesn't age while the server is down, so a minimum hold can last into the next scheduled
 * run. `run` therefore records when the hold ends by the clock, and whether the job has ended.
 *
 * The record expires with the hold. It is a list, so the views of locks leave it out. Its key
 * starts with the lock's name, so a user's prefix covers it.
 *
 * Each write appends the end by the job's clock, the end by the leader's clock, and the state of
 * the job.
 */

export interface Hold {
  readonly name: string;
  readonly owner: string | null;
}

export interface HoldRecord {
  /** The rest of the hold. It is negative once both clocks have passed its end. */
  readonly leftMs: number;
  readonly hasJobEnded: boolean;
}

export async function writeRecord(
  client: FencepostClient,
  hold: Hold,
  { leftMs, hasJobEnded }: HoldRecord,
): Promise<void> {
  if (leftMs <= 0) return;
  const state = hasJobEnded ? 'ended' : 'started';
  const args = [keyOf(hold), Math.ceil(leftMs), state, Math.ceil(Date.now() + leftMs)];
  await client.call('EVAL', writeScript, 1, ...args).catch(ignoreServerFailure);
}

/** There is no record if a user may not run scripts. */
export async function findRecord(
  client: FencepostClient,
  hold: Hold,
): Promise<HoldRecord | undefined> {
  if (findMinimumHoldMs(hold.owner) === undefined) return undefined;
  const reply = await client.call('EVAL', readScript, 1, keyOf(hold)).catch(ignoreServerFailure);
  if (!Array.isArray(reply)) return undefined;
  const [serverLeftMs, state, ownEndMs] = reply;
  const ownLeftMs = typeof ownEndMs === 'number' ? ownEndMs - Date.now() : Number.NEGATIVE_INFINITY;
  // A single clock may have jumped.
  return { leftMs: Math.max(Number(serverLeftMs), ownLeftMs), hasJobEnded: state === 'ended' };
}

function ignoreServerFailure(failure: unknown): undefined {
  if (failure instanceof ReplyError || failure instanceof FencepostError) return undefined;
  throw failure;
}

function keyOf({ name, owner }: Hold): string {
  return `${name}:job:${owner}`;
}

const readClock = `local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)`;

/** Writes nothing for a user who couldn't make the record expire. */
const writeScript = `${readClock}
if not redis.acl_check_cmd('PEXPIRE', KEYS[1], ARGV[1]) then return end
redis.call('RPUSH', KEYS[1], ARGV[3], now + ARGV[1], ARGV[2])
redis.call('PEXPIRE', KEYS[1], ARGV[1])`;

const readScript = `${readClock}
local record = redis.call('LRANGE', KEYS[1], -3, -1)
local count = #record
return count >= 2 and {record[count - 1] - now, record[count], tonumber(record[count - 2] or '')}`;
