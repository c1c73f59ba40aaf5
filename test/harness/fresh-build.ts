import { execSync } from 'node:child_process';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { TestProject } from 'vitest/node';
import { repositoryFolder } from './product.ts';

/** Vitest's global setup. Real processes run `dist`, which must not be older than the source. */
export function setup(project: TestProject): void {
  const build = (): void => {
    const cwd = repositoryFolder();
    if (isStale(cwd)) execSync('npm run --silent build', { cwd, stdio: ['ignore', 2, 2] });
  };
  build();
  project.onTestsRerun(build);
}

export function isStale(root: string): boolean {
  // The build writes this file last, and only if it has succeeded.
  const built = statSync(join(root, 'dist/library/package.json'), { throwIfNoEntry: false });
  if (built === undefined) return true;
  const files = ['src', 'bin'].flatMap((folder) =>
    ['.', ...readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' })].map((path) =>
      join(folder, path),
    ),
  );
  // A folder's time changes with a deletion. Unlike `mtime`, `ctime` is never set to the past.
  return [...files, 'package-lock.json'].some(
    (path) => statSync(join(root, path)).ctimeMs > built.mtimeMs,
  );
}
