import path from 'node:path';
import { FencepostError } from '../base/errors.ts';
import { quoteForShell } from '../base/shell-quoting.ts';
import { makeFolders, syncFolder } from '../store/platform.ts';
import type { DataFolder } from '../store/recover.ts';
import type { CreateIdentity } from '../store/types.ts';

/*
 * A machine that has had data starts empty only if its operator says so: a cluster with `cluster
 * init --start-over`, and a single server with `repair --start-over`, which leaves a file in the
 * empty folder. The server removes that file, so the permission is for one start only.
 */

const fileName = 'start-over';

/** The server may be another user, which can still find the file, and delete it from its folder. */
export function allowStartOver({ disk, folder }: DataFolder): void {
  makeFolders(disk, folder);
  disk.closeSync(disk.openSync(path.join(folder, fileName), 'a'));
  syncFolder(disk, folder);
}

export function isStartOver({ disk, folder }: DataFolder): boolean {
  return disk.existsSync(path.join(folder, fileName));
}

/** Called once the folder has an identity file, which remembers the start-over from then on. */
export function endStartOver({ disk, folder }: DataFolder): void {
  if (!isStartOver({ disk, folder })) return;
  disk.unlinkSync(path.join(folder, fileName));
  syncFolder(disk, folder);
}

/** A start-over always leaps, because its recovery period begins with the leap (`fork.ts`). */
export function firstLeapOf(request: {
  readonly tokensAbove: number;
  readonly startsOver?: boolean;
}): Pick<CreateIdentity, 'lostToken' | 'hasLostLeases'> {
  const { tokensAbove, startsOver } = request;
  if (startsOver !== true) return { lostToken: tokensAbove };
  return { lostToken: Math.max(tokensAbove, 1), hasLostLeases: true };
}

export function lostFolderError(folder: string): FencepostError {
  const where = path.resolve(folder);
  const command = `fencepost repair --start-over --data ${quoteForShell(where)}`;
  const sentences = [
    `${where} has no data, but the member file shows that this machine has had some,`,
    'and an empty server would grant its locks again.',
    'Check --data and the mounts, restore a backup, or give a cluster node its --node-id and',
    `--peers. To give up the data, run "${command}", and start the server again`,
  ];
  return new FencepostError('BAD_OPTION', sentences.join(' '));
}
