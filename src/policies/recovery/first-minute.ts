import type { ByteString } from '../../base/byte-string.ts';
import { isHoldRecord } from '../../base/minimum-hold.ts';
import type { KeyChange } from '../../keyspace/key-changes.ts';
import { NEVER } from '../../keyspace/lease.ts';
import type { PolicyContext } from '../context.ts';
import { isCounting, verdictOf } from '../verdict/verdict.ts';
import type { RequestRun } from './request-run.ts';

/*
 * Almost any write can take a lock: SETNX, GETSET, HSETNX, a score, an item of a list. So the first
 * minute of a recovery period doesn't look for locks. It refuses every write, except counters, rate
 * limits, removals, and the unlocks and extensions of the holders that the data knows.
 */

/** Returns whether the request may run in the first minute. */
export function passesFirstMinute(context: PolicyContext, run: RequestRun): boolean {
  const { work, changes } = run;
  if (run.lockedMs > 0) return false;
  const writes = changes.filter(mayTakeLock);
  if (writes.length === 0) return true;
  if (work.kind === 'command' && !run.isCompound) {
    const name = context.commands.find(work.args)?.name;
    return writes.every((change) => isPlainUnlockOrExtension(change, name, work.args));
  }
  // python-redis-lock deletes its lock, and pushes an item to a list to wake a waiter.
  const releases = changes.some((it) => verdictOf(it) === 'removed' && it.before?.type !== 'list');
  const isAllowed = (change: KeyChange): boolean =>
    verdictOf(change) === 'updated' || (releases && change.after?.type === 'list');
  // An unlock or an extension needs a holder, so it writes nothing if its keys are free.
  return writes.every(isAllowed) && !run.changesOnFreeKeys().some(mayTakeLock);
}

export function mayTakeLock(change: KeyChange): boolean {
  // `fencepost run` notes the end of its job in that record, instead of an unlock.
  return verdictOf(change) !== 'removed' && !isCounting(change) && !isHoldRecord(change.key);
}

/** Judges a command outside scripts and transactions, which says itself what it is for. */
function isPlainUnlockOrExtension(
  change: KeyChange,
  name: string | undefined,
  args: readonly ByteString[],
): boolean {
  if (name === 'set') return renewsString(change, args.slice(3));
  const lowersCount = name === 'hincrby' && Number(args[3]) < 0;
  // A permit of a semaphore has its expiry in its score.
  const mayRenew = name === 'zadd' || change.after?.type === 'holders';
  return (lowersCount || mayRenew) && verdictOf(change) === 'updated';
}

/** ShedLock extends with `SET … XX PX`, and has the current time in its value. */
function renewsString({ before, after }: KeyChange, options: readonly ByteString[]): boolean {
  const has = (option: string): boolean => options.some((it) => it.toUpperCase() === option);
  const expires = [before, after].every((it) => it?.type === 'string' && it.expiresAtMs !== NEVER);
  // With GET, the command can take over a stale lock, like GETSET.
  return expires && has('XX') && !has('GET');
}
