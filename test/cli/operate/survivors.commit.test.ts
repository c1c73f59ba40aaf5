import fs from 'node:fs';
import { join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import { expect, onTestFinished, test } from 'vitest';
import { openLevelState } from '../../../src/store/level-state.ts';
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

test('an empty node is left out, but a node that withholds its data fails the backup', {
  tags: 'nightly',
}, async () => {
  const group = await NodeGroup.start({ nodeCount: 5, partitionCount: 1 });
  onTestFinished(() => group.stop());
  const file = join(group.folder, 'backup');
  const backUp = (ids: number[], login = '') => {
    const nodes = ids.map((id) => `redis://${login}127.0.0.1:${group.portOf(id)}`).join();
    return runMain(['backup', file, '--from-survivors', '--node', nodes]);
  };
  await group.end(2, 'SIGKILL');
  await group.ask(1, 'ACL', 'SETUSER', 'late', 'on', '>secret', '~*', '+@all');
  expect(await backUp([1], 'late:secret@')).toMatchObject({ code: 0 });
  fs.rmSync(file);
  for (const id of [3, 4, 5]) await group.end(id, 'SIGKILL');
  fs.rmSync(group.place(3).folder, { recursive: true });
  // A leader that hasn't stepped down yet would bring node 2 up to date.
  const leaders = async () => (await group.replicas(1)).map(({ role }) => role === 'leader');
  await expect.poll(leaders).toEqual([false, false]);
  await group.start(2);
  // Without a majority, the empty node may never be admitted.
  const empty = group.launch(3);
  await expect.poll(() => empty.output).toMatch(/ready on|this node has no data yet/);
  for (const login of ['', 'late:secret@']) {
    const { code, stderr } = await backUp([1, 2, 3, 4], login);
    expect(stderr).toContain(`because 127.0.0.1:${group.portOf(2)} may have newer data`);
    expect(stderr).toContain(`--node 127.0.0.1:${group.portOf(1)}\n`);
    expect([code, fs.existsSync(file)]).toEqual([69, false]);
  }
  expect(await backUp([1, 3, 4])).toMatchObject({ code: 0 });
});

test("a folder's backup changes no file", {
  tags: 'nightly',
}, async () => {
  const dataFolder = temporaryFolder();
  const file = `${dataFolder}.backup`;
  const backUp = () => runMain(['backup', file, '--from-folder', dataFolder]);
  const server = await startServer({ dataFolder });
  onTestFinished(async () => void (await server.stop()));
  const port = ['--port', `${server.port}`];
  for (const [name, ttl] of Object.entries({ 'order:1': '5m', 'order:2': '9m', report: '1h' }))
    await runMain(['lock', name, '--ttl', ttl, ...port]);
  expect((await backUp()).stderr).toContain(`has the data folder ${dataFolder} open`);
  // A backup writes a checkpoint, which becomes a table when the database is opened again.
  await runMain(['backup', file, ...port]);
  await server.stop();
  await (await openLevelState(join(dataFolder, 'state'))).close();
  const listFiles = () =>
    fs
      .readdirSync(dataFolder, { recursive: true, encoding: 'utf8' })
      .map((name) => `${name} ${fs.statSync(join(dataFolder, name)).ctimeMs}`);
  const before = listFiles();
  expect(before.join()).toContain('.ldb');
  expect(await backUp()).toMatchObject({ code: 0 });
  expect(listFiles()).toEqual(before);
  expect(JSON.parse((await runMain(['backup', '--check', file, '--json'])).stdout)).toMatchObject({
    partitions: [{ keys: 3 }],
  });
});

test('this build restores the backup in format 2 that 0.7.0 has written', async () => {
  const file = `${temporaryFolder()}.backup`;
  fs.writeFileSync(file, gunzipSync(fs.readFileSync(sample)), { mode: 0o600 });
  await expectLocks(file, names.length + 1);
});

async function expectLocks(file: string, token: number) {
  expect(await runMain(['backup', '--check', file])).toMatchObject({ code: 0 });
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
