import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { FencepostError } from '../base/errors.ts';
import { openLevelState } from './level-state.ts';
import type { StateBackend } from './platform.ts';

/** Opens a temporary copy of a database, because LevelDB rewrites files even for a reader. */
export async function openStateCopy(folder: string): Promise<StateBackend> {
  // A container with a read-only root still has /dev/shm.
  const parent = [tmpdir(), '/dev/shm'].find(isWritable) ?? tmpdir();
  const root = fs.mkdtempSync(path.resolve(parent, 'fencepost-'));
  const remove = (): void => fs.rmSync(root, { recursive: true, force: true });
  try {
    const copy = path.join(root, path.basename(folder));
    fs.mkdirSync(copy);
    for (const name of fs.existsSync(folder) ? fs.readdirSync(folder) : []) {
      const [from, to] = [path.resolve(folder, name), path.join(copy, name)];
      // Sharing the lock file excludes a running server. LevelDB reads tables with the old suffix
      // .sst, but never creates one, so it can't overwrite a table through its link.
      const isShared = name === 'LOCK' ? isWritable(from) : name.endsWith('.ldb');
      if (isShared && process.platform !== 'win32') fs.symlinkSync(from, to.replace(/ldb$/, 'sst'));
      else if (!name.startsWith('LOG')) fs.writeFileSync(to, fs.readFileSync(from));
    }
    const state = await openLevelState(copy);
    const close = state.close.bind(state);
    return Object.assign(state, { close: () => close().finally(remove) });
  } catch (failure) {
    remove();
    // LevelDB's errors are about the original.
    if (failure instanceof FencepostError && failure.code !== 'DISK_FULL')
      failure.message = failure.message.split(root).join(path.resolve(folder, '..'));
    throw failure;
  }
}

function isWritable(file: string): boolean {
  try {
    fs.accessSync(file, fs.constants.W_OK);
    return true;
  } catch {
    return false;
  }
}
