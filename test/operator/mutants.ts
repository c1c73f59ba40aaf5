import fs from 'node:fs';
import { join, resolve } from 'node:path';

interface Mutant {
  /** A file in `dist`. */
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

/** Each mutant removes one part of the rule for forks. */
export const mutants: Readonly<Record<string, Mutant>> = {
  'no-acceptance': { file: 'raft/replica.js', from: ' || this.isHeld', to: '' },
  'no-move-leap': { file: 'recovery/fork.js', from: 'isMoving || isCopy(', to: 'isCopy(' },
  'no-copy-leap': { file: 'recovery/fork.js', from: 'isMoving || isCopy(folder)', to: 'isMoving' },
  'exit-1': { file: 'cli/exit-codes.js', from: ", 'NOT_ACCEPTED']", to: ']' },
};

/** Fills `folder` with a copy of the build that contains the mutant. */
export function buildMutant(
  { file, from, to }: Mutant,
  { build, folder }: { readonly build: string; readonly folder: string },
): void {
  for (const name of ['bin', 'dist', 'package.json']) {
    fs.cpSync(join(build, name), join(folder, name), { recursive: true });
  }
  for (const name of ['node_modules', 'dashboard']) {
    fs.symlinkSync(resolve(build, name), join(folder, name));
  }
  const path = join(folder, 'dist', file);
  const parts = fs.readFileSync(path, 'utf8').split(from);
  if (parts.length !== 2) throw new Error(`${file} must contain "${from}" exactly once`);
  fs.writeFileSync(path, parts.join(to));
}
