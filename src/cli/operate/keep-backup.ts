import fs from 'node:fs';
import { copyFile, open } from 'node:fs/promises';
import path from 'node:path';
import { backupMagic, findClusterId } from '../../recovery/backup-format.ts';
import { nodeDisk, syncFolder, syncHandle, systemCode } from '../../store/platform.ts';

/**
 * Copies `file` to an unused name if it is a backup of another cluster than `draft`, which is about
 * to replace it. A server that has lost its data has a new cluster ID, and the old backup may be
 * all that is left.
 *
 * @returns the name of the copy; undefined if none is needed
 */
export async function keepOtherBackup({
  file,
  draft,
}: {
  readonly file: string;
  readonly draft: string;
}): Promise<string | undefined> {
  const cluster = await findCluster(file);
  if (cluster === undefined || cluster === (await findCluster(draft))) return undefined;
  // The extension stays last, because our .gitignore recognizes a backup by it.
  const extension = path.extname(file);
  const stem = `${file.slice(0, file.length - extension.length)}.${cluster}`;
  for (let count = 1; ; count += 1) {
    const kept = `${stem}${count === 1 ? '' : `.${count}`}${extension}`;
    try {
      // Unlike a rename, a copy overwrites nothing, and `file` is never missing.
      await copyFile(file, kept, fs.constants.COPYFILE_EXCL);
    } catch (failure) {
      if (systemCode(failure) === 'EEXIST') continue;
      throw failure;
    }
    const copy = await open(kept);
    await syncHandle(copy).finally(() => copy.close());
    syncFolder(nodeDisk, path.dirname(kept));
    return kept;
  }
}

/** Returns the line that reports the result of `keepOtherBackup`, or ''. */
export function describeKept(kept: string | undefined): string {
  if (kept === undefined) return '';
  return `\nThe previous file is a backup of another cluster, and was kept as ${kept}`;
}

/** Returns undefined unless the file is a backup, and `unknown` if its header is unreadable. */
async function findCluster(file: string): Promise<string | undefined> {
  if (fs.statSync(file, { throwIfNoEntry: false })?.isFile() !== true) return undefined;
  const source = await open(file);
  const { buffer, bytesRead } = await source.read().finally(() => source.close());
  const start = buffer.subarray(0, bytesRead);
  if (!start.subarray(0, backupMagic.length).equals(backupMagic)) return undefined;
  return findClusterId(start) ?? 'unknown';
}
