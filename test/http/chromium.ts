import { spawnSync } from 'node:child_process';

/** The browser for the tests of the dashboard. Empty if none is installed. */
export const [executablePath = ''] = spawnSync('which', ['chromium', 'google-chrome'], {
  encoding: 'utf8',
})
  .stdout.trim()
  .split('\n');
if (executablePath === '') console.warn('skipped: the dashboard needs chromium');
