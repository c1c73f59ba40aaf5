import { FencepostError } from '../../base/errors.ts';
import { quoted } from '../../client/errors.ts';
import type { LockInfo } from '../../client/lock-info.ts';
import type { LockOptions } from '../locks/action.ts';
import { jobVariable } from './job-processes.ts';

/*
 * Suppose that a job starts `fencepost run` for its own lock. That would wait for itself, or exit
 * with 75, which cron takes for a job that another machine has run. So a job inherits the owners of
 * its locks. A name wouldn't do, because it may stand for a lock of another database or server.
 */

/** Has one owner on each line. */
const ownersVariable = 'FENCEPOST_JOB_OWNERS';

export function isInsideJob(): boolean {
  return enclosingOwners().length > 0;
}

export function variablesForJob(owner: string): NodeJS.ProcessEnv {
  return { [ownersVariable]: [...enclosingOwners(), owner].join('\n') };
}

/** @throws FencepostError BAD_OPTION if the lock has no room until an enclosing job has ended */
export function refuseOwnLock(
  lock: LockInfo | null | undefined,
  { shared, limit }: LockOptions,
): void {
  const owners = enclosingOwners();
  const ownCount = lock?.holders.filter(({ owner }) => owners.includes(owner ?? '')).length;
  if (!lock || !ownCount) return;
  if (lock.mode === 'shared' && shared) return;
  if (lock.mode === 'limit' && ownCount < (limit ?? 0)) return;
  throw new FencepostError(
    'BAD_OPTION',
    `lock ${quoted(lock.name)} is held by the job that has started this command, so it would ` +
      'wait for itself; run the command without "fencepost run"',
  );
}

/** A service that was started with `env -u FENCEPOST_JOB` has left its jobs. */
function enclosingOwners(): readonly string[] {
  return (process.env[jobVariable] && process.env[ownersVariable]?.split('\n')) || [];
}
