import fs from 'node:fs';
import { beforeEach, expect, test } from 'vitest';
import { askOnce } from '../../harness/connection.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerOptions, startServer } from '../../harness/server-process.ts';
import { takeSnapshot } from '../../recovery/file-times.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

let dataFolder: string;
let args: readonly string[];

beforeEach(() => {
  dataFolder = temporaryFolder();
  args = ['--member-file', temporaryFolder()];
});

/** Starts a server with the member file, asks for a lock, and ends the server. */
async function lockOnce(key: string, signal: NodeJS.Signals, options: ServerOptions = {}) {
  const server = await startServer({ dataFolder, args, ...options });
  const reply = await askOnce(server, ['KLOCK', key, `${server.child.pid}`, '600000'], 30_000);
  await server.end(signal);
  if (typeof reply === 'number') return 'granted';
  return `${reply}`.includes('end-recovery') ? 'refused' : reply;
}

test('a server on a snapshot of its volume refuses the lock that it has forgotten', async () => {
  expect(await lockOnce('earlier', 'SIGKILL')).toBe('granted');
  const rollBack = takeSnapshot(dataFolder);
  expect(await lockOnce('payroll', 'SIGKILL')).toBe('granted');
  rollBack();
  expect(await lockOnce('payroll', 'SIGKILL')).toBe('refused');
  expect(await lockOnce('payroll', 'SIGKILL')).toBe('refused');
});

test('a restore with --wait begins no period, although the old server ran after it', async () => {
  await lockOnce('earlier', 'SIGTERM');
  const restored = temporaryFolder();
  await runMain(['restore', dataFolder, '--data', restored, '--wait', '0']);
  await lockOnce('later', 'SIGTERM');
  fs.rmSync(dataFolder, { recursive: true });
  fs.renameSync(restored, dataFolder);
  expect(await lockOnce('payroll', 'SIGTERM')).toBe('granted');
});

test('a visit to the last release raises no alarm, and hides no later rollback', {
  tags: 'nightly',
  timeout: 300_000,
}, async ({ skip }) => {
  skip(lacksRelease(lastRelease));
  const build = await buildRelease(lastRelease);
  expect(await lockOnce('before', 'SIGTERM')).toBe('granted');
  expect(await lockOnce('visit', 'SIGKILL', { build })).toBe('granted');
  const rollBack = takeSnapshot(dataFolder);
  expect(await lockOnce('after', 'SIGTERM')).toBe('granted');
  rollBack();
  expect(await lockOnce('after', 'SIGTERM')).toBe('refused');
});
