import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import {
  canSyncFolders,
  type Disk,
  nodeDisk,
  syncFolder,
  syncHandle,
  systemCode,
  writeFileSync,
} from './platform.ts';

/*
 * Replaces a file so that a crash or power failure leaves either the old or the new content: writes
 * and syncs a draft, renames it, and syncs the folder.
 */

export interface ReplaceOptions {
  /** The permissions. By default, an existing file keeps its own, and a new one gets 0o600. */
  readonly mode?: number;
}

/**
 * Creates or replaces a file. Follows a symbolic link, and keeps the file's owner and group if this
 * process may set them. If several processes replace the file at once, one of them wins.
 *
 * @throws Error if the file can't be written, or isn't a regular file
 */
export function replaceFile(
  file: string,
  content: string | Buffer,
  options: ReplaceOptions = {},
): void {
  const old = fs.statSync(file, { throwIfNoEntry: false });
  if (old !== undefined && !old.isFile()) throw new Error(`${file} is not a regular file`);
  const target = old === undefined ? file : fs.realpathSync(file);
  const mode = options.mode ?? (old === undefined ? 0o600 : old.mode & 0o777);
  const draft = path.join(path.dirname(target), `.fencepost-${randomUUID()}`);
  const openSync: Disk['openSync'] = (name, flags) =>
    name === draft ? createDraft(draft, mode, old) : nodeDisk.openSync(name, flags);
  try {
    replaceFileOn({ ...nodeDisk, openSync }, { file: target, draft }, Buffer.from(content));
  } finally {
    fs.rmSync(draft, { force: true });
  }
}

/**
 * The steps of `replaceFile`, for a `Disk` that the simulator may supply. The default draft suits a
 * data folder, which has one writer: the next attempt overwrites a draft that a crash has left.
 */
export function replaceFileOn(
  disk: Disk,
  { file, draft = `${file}.new` }: { readonly file: string; readonly draft?: string },
  bytes: Buffer,
): void {
  writeFileSync(disk, draft, bytes);
  publishDraft(disk, { file, draft });
}

/**
 * The steps of `replaceFile` for a running server, whose event loop mustn't wait for the disk. The
 * file must have only one writer.
 *
 * @param contentOf is called once the new draft exists
 * @returns the new content
 */
export async function replaceFileInBackground(
  file: string,
  contentOf: (draft: string) => Promise<string>,
): Promise<string> {
  const draft = `${file}.new`;
  await fs.promises.rm(draft, { force: true });
  const handle = await fs.promises.open(draft, 'w');
  let content: string;
  try {
    content = await contentOf(draft);
    await handle.writeFile(content);
    await syncHandle(handle);
  } finally {
    await handle.close();
  }
  await fs.promises.rename(draft, file);
  if (!canSyncFolders()) return content;
  const folder = await fs.promises.open(path.dirname(file), 'r');
  await syncHandle(folder).finally(() => folder.close());
  return content;
}

/** Gives a synced draft its final name, durably. For content that is written as a stream. */
export function publishDraft(
  disk: Disk,
  { file, draft }: { readonly file: string; readonly draft: string },
): void {
  disk.renameSync(draft, file);
  syncFolder(disk, path.dirname(file));
}

function createDraft(draft: string, mode: number, old: fs.Stats | undefined): number {
  const descriptor = fs.openSync(draft, 'wx', 0o600);
  try {
    if (old !== undefined) ifPermitted(() => fs.fchownSync(descriptor, old.uid, old.gid));
    // Unlike the mode of `open`, this one isn't reduced by the umask.
    ifPermitted(() => fs.fchmodSync(descriptor, mode));
    return descriptor;
  } catch (failure) {
    fs.closeSync(descriptor);
    throw failure;
  }
}

/** Only root may give a file away, and some file systems have neither owners nor permissions. */
function ifPermitted(change: () => void): void {
  try {
    change();
  } catch (failure) {
    if (!['EPERM', 'EINVAL', 'ENOTSUP', 'ENOSYS'].includes(systemCode(failure) ?? ''))
      throw failure;
  }
}
