/*
 * Installs this folder's packages unless they are up to date. npm writes
 * `node_modules/.package-lock.json` after each installation, so it must be newer than
 * `package.json` and `package-lock.json`.
 */
import { spawnSync } from 'node:child_process';
import { statSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const folder = fileURLToPath(new URL('.', import.meta.url));
const changedMs = (file) => statSync(folder + file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
const installedMs = changedMs('node_modules/.package-lock.json');

if (installedMs <= Math.max(changedMs('package.json'), changedMs('package-lock.json'))) {
  const args = ['--prefix', folder, 'ci', '--loglevel=error'];
  const { status } = spawnSync('npm', args, { stdio: 'inherit' });
  process.exitCode = status ?? 1;
}
