import fs from 'node:fs';
import { join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runMain } from '../../harness/run-main.ts';
import { startServer } from '../../harness/server-process.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

const names = Array.from({ length: 40 }, (_, at) => `lock:${at}`);
const owner = 'x'.repeat(20_000);
/** With `DATA_FOLDER_WRITE=1`, the first test writes this sample if it is missing. */
const sample = new URL('./survivors-0.7.0.backup.gz', import.meta.url);

test('a running or stopped survivor provides every lock that it has stored', {
  tags: 'nightly',
}, async () => {
  const group = await NodeGroup.start({ partitionCount: 2 });
  onTestFinished(() => group.stop());
  const file = join(group.folder, 'backup');
  const nodes = group.ids.flatMap((id) => ['--node', `127.0.0.1:${group.portOf(id)}`]);
  const backUp = (...flags: string[]) => runMain(['backup', file, ...nodes, ...flags]);
  expect((await backUp('--from-survivors')).stdout).toContain('nothing is missing');

  // Node 3 must now store every grant.
  await group.end(1, 'SIGKILL');
  for (const name of names) await group.ask(2, 'SET', name, owner, 'NX', 'EX', '600');
  const token = Number(await group.ask(2, 'KLOCK', 'longest', 'worker', '5400000'));
  await group.end(2, 'SIGKILL');
  await expect.poll(async () => (await backUp()).stderr).toMatch(/CLUSTERDOWN.*--from-survivors/);
  const { stdout, stderr } = await backUp('--from-survivors');
  expect(stdout).toMatch(/, used\n.* are missing/);
  expect(stderr.match(/no data from .*ECONNREFUSED/g)).toHaveLength(2);
  await expectLocks(file, token);
  if (process.env.DATA_FOLDER_WRITE === '1' && !fs.existsSync(sample)) {
    fs.writeFileSync(sample, gzipSync(fs.readFileSync(file)));
  }
  await group.end(3, 'SIGKILL');
  expect(await backUp('--from-survivors')).toMatchObject({ code: 69 });
  await runMain(['backup', `${file}-2`, '--from-folder', group.place(3).folder]);
  await expectLocks(`${file}-2`, token);
});

test('this build restores the backup in format 2 that 0.7.0 has written', async () => {
  const file = `${temporaryFolder()}.backup`;
  fs.writeFileSync(file, gunzipSync(fs.readFileSync(sample)), { mode: 0o600 });
  await expectLocks(file, names.length + 1);
});

async function expectLocks(file: string, token: number) {
  const check = JSON.parse((await runMain(['backup', '--check', file, '--json'])).stdout);
  expect(check.suggestedWaitSeconds).toBe(5400);

  const dataFolder = `${file}.restored`;
  const restored = await runMain(['restore', file, '--data', dataFolder, '--wait', '1s']);
  expect(restored.stdout).toMatch(/^waiting .* 1s left\nrestored .*\n$/);
  const server = await startServer({ dataFolder });
  onTestFinished(async () => void (await server.stop()));
  const client = await Connection.open(server.port);
  for (const name of names) expect(await client.send('GET', name)).toBe(owner);
  expect(await client.send('KLOCK', 'longest', 'worker', '1000')).toBeGreaterThan(token);
  expect(fs.statSync(file).mode & 0o077).toBe(0);
}
