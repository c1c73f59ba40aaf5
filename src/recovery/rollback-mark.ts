import path from 'node:path';
import { FencepostError, messageOf, restartAdvice } from '../base/errors.ts';
import { syncFolder, writeFileSync } from '../store/platform.ts';
import type { DataFolder } from '../store/recover.ts';

/*
 * A node that has proof of a rollback (`raft/rollback.ts`) marks its data folder before it does
 * anything else. The proof is gone with the next leader, but the mark remains, and makes every
 * later start treat the folder as damaged. Its name is enough, so it also works on a full disk.
 */

/**
 * Marks the incarnation as unusable. Blocks the event loop, so that no vote is sent meanwhile.
 *
 * @returns the error that the node must stop with
 */
export function markRollback(
  { disk, folder }: DataFolder,
  incarnation: number,
  proof: FencepostError,
): FencepostError {
  const file = fileOf(folder, incarnation);
  try {
    writeFileSync(disk, file, Buffer.alloc(0));
    syncFolder(disk, folder);
    return proof;
  } catch (failure) {
    const what = `${proof.message}. Can't create ${file}: ${messageOf(failure)}`;
    const advice = `move the data folder aside, ${restartAdvice}`;
    return new FencepostError('DISK_FAILED', `${what}; ${advice}`, failure);
  }
}

/** @throws FencepostError `DATA_DAMAGED` if the incarnation is marked */
export function checkRollbackMark({ disk, folder }: DataFolder, incarnation: number): void {
  if (!disk.existsSync(fileOf(folder, incarnation))) return;
  const what = `the data folder ${folder} was rolled back to an earlier state`;
  throw new FencepostError('DATA_DAMAGED', `${what}, so incarnation ${incarnation} must not vote`);
}

/** The file stays. It has no effect on later incarnations. */
function fileOf(folder: string, incarnation: number): string {
  return path.join(folder, `rolled-back-${incarnation}`);
}
