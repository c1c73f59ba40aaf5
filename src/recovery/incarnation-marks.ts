import path from 'node:path';
import { FencepostError, messageOf, restartAdvice } from '../base/errors.ts';
import type { IncarnationMark, IncarnationMarks } from '../cluster/cluster-identity.ts';
import { supersededError } from '../cluster/predecessors.ts';
import { syncFolder, writeFileSync } from '../store/platform.ts';
import type { DataFolder } from '../store/recover.ts';

/*
 * A node that has proof that its data is wrong marks its data folder before it does anything else.
 * The proof is gone after a restart, but the mark remains. It is an empty file, so it also works on
 * a full disk. The file stays, and has no effect on later incarnations.
 */

export function marksOf({ disk, folder }: DataFolder, incarnation: number): IncarnationMarks {
  return {
    has: (mark) => disk.existsSync(markFileOf(folder, mark, incarnation)),
    add: (mark, reason) => {
      const file = markFileOf(folder, mark, incarnation);
      try {
        writeFileSync(disk, file, Buffer.alloc(0));
        syncFolder(disk, folder);
        return undefined;
      } catch (failure) {
        const what = `${reason}. Can't create ${file}: ${messageOf(failure)}`;
        const advice = `move the data folder aside, ${restartAdvice}`;
        return new FencepostError('DISK_FAILED', `${what}; ${advice}`, failure);
      }
    },
  };
}

/** @throws FencepostError `DATA_DAMAGED` or `NOT_ACCEPTED` if the incarnation must not start */
export function checkMarks(data: DataFolder, incarnation: number): void {
  const marks = marksOf(data, incarnation);
  if (marks.has('superseded')) throw supersededError(incarnation);
  for (const [mark, what] of finalMarks) {
    if (!marks.has(mark)) continue;
    const cause = `the data folder ${data.folder} ${what}`;
    throw new FencepostError(
      'DATA_DAMAGED',
      `${cause}, so incarnation ${incarnation} must not vote`,
    );
  }
}

const finalMarks: ReadonlyMap<IncarnationMark, string> = new Map([
  ['rolled-back', 'was rolled back to an earlier state'],
  ['replaced', 'is being replaced'],
]);

export function markFileOf(folder: string, mark: IncarnationMark, incarnation: number): string {
  return path.join(folder, `${mark}-${incarnation}`);
}
