import { spawnSync } from 'node:child_process';
import { lacks } from '../harness/requirements.ts';

/** The browser for the tests of the dashboard. Empty if none is installed. */
export const [executablePath = ''] = spawnSync('which', ['chromium', 'google-chrome'], {
  encoding: 'utf8',
})
  .stdout.trim()
  .split('\n');

export function lacksChromium(): boolean {
  return lacks('chromium', () => (executablePath ? undefined : 'no browser (Debian: chromium)'));
}
