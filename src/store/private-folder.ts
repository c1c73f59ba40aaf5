import fs from 'node:fs';
import path from 'node:path';

/** The entries of a data folder with keys, secrets or addresses. */
const ownEntry = /^(log|state|identity|last-users|cluster-(secret|founding)|(cut|damaged)-\d+)$/;

/**
 * Hides an existing data folder's content from other accounts, whatever an earlier release or a
 * copy has left. The folder itself keeps its mode, because it may be shared, as with `--data .`.
 */
export function makeContentPrivate(folder: string): void {
  ignoreFailure(() => {
    for (const name of fs.readdirSync(folder)) {
      if (ownEntry.test(name)) makePrivate(path.join(folder, name));
    }
  });
}

export function makePrivate(file: string): void {
  ignoreFailure(() => {
    const { mode } = fs.statSync(file);
    if ((mode & 0o077) !== 0) fs.chmodSync(file, mode & 0o7700);
  });
}

function ignoreFailure(action: () => void): void {
  try {
    action();
  } catch {
    // The folder may not exist yet, its file system may have no modes, and the files of a volume
    // may belong to another account of its group.
  }
}
