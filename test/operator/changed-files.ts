import fs from 'node:fs';
import { join } from 'node:path';

export interface SyncOptions {
  readonly from: string;
  readonly to: string;
  /** Whether a changed file is overwritten, as with `--inplace`. Otherwise, it is replaced. */
  readonly isInPlace: boolean;
}

export interface SyncCounts {
  written: number;
  skipped: number;
}

/**
 * Restores a folder as `rsync -a --delete` does, which skips a file if its size and its time of
 * modification, in whole seconds, are those of the copy.
 */
export function restoreChangedFiles(
  { from, to, isInPlace }: SyncOptions,
  counts: SyncCounts = { written: 0, skipped: 0 },
): SyncCounts {
  fs.mkdirSync(to, { recursive: true });
  const names = fs.readdirSync(from);
  for (const name of fs.readdirSync(to).filter((each) => !names.includes(each))) {
    fs.rmSync(join(to, name), { recursive: true });
  }
  for (const name of names) {
    const [source, target] = [join(from, name), join(to, name)];
    const saved = fs.statSync(source);
    const present = fs.statSync(target, { throwIfNoEntry: false });
    if (saved.isDirectory()) restoreChangedFiles({ from: source, to: target, isInPlace }, counts);
    else if (saved.size === present?.size && secondOf(saved) === secondOf(present)) {
      counts.skipped += 1;
    } else {
      const draft = isInPlace ? target : join(to, `.${name}.draft`);
      fs.writeFileSync(draft, fs.readFileSync(source), { mode: saved.mode });
      fs.renameSync(draft, target);
      counts.written += 1;
    }
    fs.utimesSync(target, saved.atimeMs / 1_000, saved.mtimeMs / 1_000);
  }
  return counts;
}

function secondOf({ mtimeMs }: fs.Stats): number {
  return Math.floor(mtimeMs / 1_000);
}
