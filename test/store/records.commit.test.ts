import assert from 'node:assert';
import fs from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { findRecord } from '../../src/cli/run/hold-record.ts';
import { predecessorsOf } from '../../src/cluster/predecessors.ts';
import { FencepostClient } from '../../src/index.ts';
import { hasKeptId, isOffer } from '../../src/keyspace/grant.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { findRecoveryMs, recoveryPlaceOf } from '../../src/keyspace/recovery-record.ts';
import { findTakenUntilMs } from '../../src/policies/redlock/overwritten-lease.ts';
import { readBackup, withStore } from '../../src/recovery/restore.ts';
import { readIdentity } from '../../src/store/identity.ts';
import { nodeDisk } from '../../src/store/platform.ts';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { buildRelease, lacksRelease, lastRelease } from '../harness/release-build.ts';
import { runFencepost } from '../harness/run-command.ts';
import { type ServerOptions, startServer } from '../harness/server-process.ts';
import { pack, unpack } from './packed-folder.ts';
import { temporaryFolder } from './temporary-folder.ts';

/*
 * The samples have the records that 0.8.0 has introduced: `backup` is from a restored cluster, and
 * `replaced` is the data folder of an old node. 0.9.0 has added the job's clock to the record of a
 * hold. `started-over` and its backup have the additions of 0.11.0, and `queue` has those of
 * 0.12.0. The maintainers' page lists them.
 * `DATA_FOLDER_WRITE=1` writes a missing sample of this version.
 */
const versions = ['0.8.0', '0.9.0', '0.10.0', '0.11.0', '0.12.0'];
const sampleOf = (version: string) => new URL(`./records-${version}.json.gz`, import.meta.url);
const sample = sampleOf(fencepostVersion);
const dayMs = 86_400_000;

if (process.env.DATA_FOLDER_WRITE === '1' && !fs.existsSync(sample)) {
  test('writes the sample', { timeout: 180_000 }, writeSample);
}

test.for(versions)('this build reads the predecessors and the taken key of %s', async (version) => {
  const [meta, data] = (await readBackup(unpacked(version, 'backup'))).partitions;
  const predecessor = expect.stringMatching(/^[\da-f]{32}@127[\d.]+:\d+$/);
  expect(predecessorsOf(meta?.committed)).toEqual([predecessor, predecessor, predecessor]);
  assert(data !== undefined);
  const keyspace = new Keyspace(data.committed, { leaseGuardPercent: 0 });
  const untilMs = findTakenUntilMs(keyspace, keyspace.findStored(0, 'job')) ?? 0;
  expect((untilMs - data.timeMs) / dayMs).toBeCloseTo(1);
});

test.for(versions)("a node that %s has marked as superseded doesn't start", async (version) => {
  const group = await NodeGroup.choose({ nodeCount: 1 });
  onTestFinished(() => group.stop());
  const result = await group.runUntilExit({
    port: group.portOf(1),
    folder: unpacked(version, 'replaced'),
  });
  expect(result.stdout + result.stderr).toContain('delete the file superseded-1');
  expect(result.code).toBe(64);
});

test.for([
  ['this build', '0.8.0', undefined],
  ['this build', '0.9.0', undefined],
  ['this build', '0.10.0', undefined],
  ['this build', '0.11.0', undefined],
  ['this build', '0.12.0', undefined],
  ['the last release', '0.12.0', lastRelease],
] as const)(
  "%s serves the restored data of %s, with a cron job's hold",
  { timeout: 600_000 },
  async ([, version, release], { skip }) => {
    skip(release !== undefined && lacksRelease(release));
    const build = release === undefined ? {} : { build: await buildRelease(release) };
    const dataFolder = temporaryFolder();
    await run('restore', unpacked(version, 'backup'), '--data', dataFolder);
    const { client } = await startWithClient({ dataFolder, ...build });
    expect(await client.call('GET', 'job')).toBe('done');
    const owner = String(await client.call('GET', 'cron'));
    expect(await findRecord(client, { name: 'cron', owner })).toMatchObject({ hasJobEnded: true });
  },
);

test('this build reads the recovery period and the lost leases of 0.11.0', async () => {
  const [, data] = (await readBackup(unpacked('0.11.0', 'started-over.backup'))).partitions;
  assert(data !== undefined);
  const { db, key } = recoveryPlaceOf(data.committed);
  const record = new Keyspace(data.committed, { leaseGuardPercent: 0 }).findStored(db, key);
  expect(findRecoveryMs(record, data.timeMs)).toBeLessThanOrEqual(data.timeMs);
  const identity = readIdentity(nodeDisk, unpacked('0.11.0', 'started-over/identity'));
  expect(identity?.record.hasLostLeases).toBe(true);
});

test.for([
  { inFile: 'third', works: 'third', outcome: 'applies a changed password' },
  { inFile: 'first', works: 'second', outcome: 'brings back no retired password' },
])('a start on the folder of 0.11.0 $outcome', async ({ inFile, works }) => {
  const dataFolder = unpacked('0.11.0', 'started-over');
  const { call } = await startWithUser({ dataFolder }, { inFile, works });
  expect(await call('KREAD', 'kept')).toContain('"value"');
});

test.skipIf(lacksRelease(lastRelease))(
  'the last release applies the next edit after this build has applied or skipped a line',
  { timeout: 600_000 },
  async () => {
    const dataFolder = unpacked('0.11.0', 'started-over');
    for (const inFile of ['third', 'first']) {
      const { server } = await startWithUser({ dataFolder }, { inFile, works: 'third' });
      await server.stop();
    }
    const options = { dataFolder, build: await buildRelease(lastRelease) };
    const { call } = await startWithUser(options, { inFile: 'fourth', works: 'fourth' });
    expect(await call('KREAD', 'kept')).toContain('"value"');
  },
);

test('this build reads the offer, the kept lease and the marked no-op of 0.12.0', async () => {
  const folder = unpacked('0.12.0', 'queue');
  const [, data] = (await readBackup(folder)).partitions;
  assert(data !== undefined);
  const keyspace = new Keyspace(data.committed, { leaseGuardPercent: 0 });
  expect(keyspace.findStored(0, 'offered')).toSatisfy(isOffer);
  expect(keyspace.findStored(0, 'kept')).toSatisfy(hasKeptId);
  await withStore({ folder }, async ({ recovered }) => {
    const noops = recovered.get(1)?.entries.filter(({ kind }) => kind === 'noop');
    expect(noops?.map(({ payload }) => payload.length)).toEqual([0, 1]);
  });
});

test('this build refuses an owner that 0.12.0 has ended, and repeats its release', async () => {
  const { call } = await startWithClient({ dataFolder: unpacked('0.12.0', 'queue') });
  await call('FENCEPOST', 'END-RECOVERY');
  await expect(call('KLOCK', 'ended', 'holder', '1000')).rejects.toThrow('FINAL');
  expect(await call('KUNLOCK', 'ended', 'holder', 'FINAL', '0')).toBe(1);
});

test.skipIf(lacksRelease(lastRelease))(
  'the last release starts on the additions of 0.12.0, and lets the offer expire',
  { timeout: 600_000 },
  async () => {
    const build = await buildRelease(lastRelease);
    const { call } = await startWithClient({ dataFolder: unpacked('0.12.0', 'queue'), build });
    await call('FENCEPOST', 'END-RECOVERY');
    expect(await call('GET', 'kept')).toBe('holder');
    await expect.poll(() => call('EXISTS', 'offered', 'ended')).toBe(0);
  },
);

async function startWithClient(options: ServerOptions) {
  const server = await startServer(options);
  onTestFinished(async () => void (await server.stop()));
  const client = new FencepostClient({ nodes: [`127.0.0.1:${server.port}`] });
  onTestFinished(() => client.close());
  return { server, client, call: (name: string, ...args: string[]) => client.call(name, ...args) };
}

/** Starts a server whose users file gives `app` one password, and logs in with the expected one. */
async function startWithUser(
  options: ServerOptions & { readonly dataFolder: string },
  password: { readonly inFile: string; readonly works: string },
) {
  const file = `${temporaryFolder()}.acl`;
  fs.writeFileSync(file, `user app on >${password.inFile} ~* &* +@all\n`);
  const server = await startServer({ ...options, args: ['--aclfile', file] });
  onTestFinished(async () => void (await server.stop()));
  const url = `redis://app:${password.works}@127.0.0.1:${server.port}`;
  const client = new FencepostClient({ nodes: [url], timeoutMs: 90_000 });
  onTestFinished(() => client.close());
  const call = async (name: string, ...args: string[]): Promise<string> =>
    JSON.stringify(await client.call(name, ...args));
  expect(await call('ACL', 'WHOAMI')).toBe('"app"');
  return { server, call };
}

function unpacked(version: string, name: string): string {
  const folder = temporaryFolder();
  unpack(fs.readFileSync(sampleOf(version)), folder);
  return join(folder, name);
}

async function writeSample(): Promise<void> {
  const flagsOf = (port: number) => ['--redlock-port', `${port}`];
  const group = await NodeGroup.start({ partitionCount: 1, flagsOf });
  onTestFinished(() => group.stop());
  const folder = temporaryFolder();
  fs.mkdirSync(folder);
  const backup = join(folder, 'backup');
  const port = `--port=${group.portOf(1)}`;
  // This command returns once the members are on record.
  await run('cluster', 'promote', '3', port);
  await run('backup', backup, port);
  for (const id of group.ids) await group.end(id, 'SIGTERM');

  const ids = [1, 2];
  const peers = group.peers(ids);
  for (const id of ids) fs.rmSync(group.place(id).folder, { recursive: true });
  const place = ['--data', group.place(1).folder, '--node-id', '1', '--peers', peers];
  await run('restore', backup, '--replaces=', ...place);
  await Promise.all(ids.map((id) => group.start(id, group.foundingFlags(id, peers))));
  await run('cluster', 'status', '--wait', port);
  await run('cluster', 'end-recovery', port);
  expect(await group.runUntilExit(group.place(3))).toMatchObject({ code: 64 });
  fs.cpSync(group.place(3).folder, join(folder, 'replaced'), { recursive: true });

  const set = (id: number, ...args: string[]) =>
    run('call', `--port=${group.sparePortOf(id)}`, 'SET', 'job', ...args);
  for (const id of ids) await set(id, 'the-owner-of-a-redlock-list', 'NX', 'PX', `${dayMs}`);
  await set(1, 'done', 'XX');
  await run('run', port, 'cron', '--hold-at-least', '24h', '--', 'true');
  await run('backup', backup, port);
  await writeStartedOver(join(folder, 'started-over'));
  await writeQueue(join(folder, 'queue'));
  fs.writeFileSync(sample, pack(folder));
}

/** The release comes after the backup's checkpoint, so that its effects stay in the log. */
async function writeStartedOver(dataFolder: string): Promise<void> {
  await run('repair', '--start-over', '--data', dataFolder);
  const first = await startWithUser({ dataFolder }, { inFile: 'first', works: 'first' });
  await first.call('ACL', 'SETUSER', 'app', 'on');
  await first.server.stop();
  const { server, call } = await startWithUser(
    { dataFolder },
    { inFile: 'second', works: 'second' },
  );
  await call('KWRITE', 'kept', 'value');
  await run('backup', `${dataFolder}.backup`, `--port=${server.port}`);
  // The sample keeps its period, so this waits for the first minute.
  await call('KLOCK', 'released', 'owner', '2000', 'WAIT', '70000');
  expect(await call('KUNLOCK', 'released', 'owner')).toBe('1');
  await server.stop();
}

/** The server starts from a copy, so it marks its no-op. It stops before the offer expires. */
async function writeQueue(dataFolder: string): Promise<void> {
  const original = temporaryFolder();
  await (await startWithClient({ dataFolder: original })).server.stop();
  fs.cpSync(original, dataFolder, { recursive: true });
  const { server, call } = await startWithClient({ dataFolder });
  await call('FENCEPOST', 'END-RECOVERY');
  for (const key of ['ended', 'kept', 'offered']) {
    const token = await call('KLOCK', key, 'holder', `${dayMs}`);
    if (key === 'offered') await call('KLOCK', key, 'waiter', `${dayMs}`, 'QUEUE', '0');
    const keep = key === 'kept' ? ['KEEP', `${dayMs}`] : [];
    expect(await call('KUNLOCK', key, 'holder', 'FINAL', `${token}`, ...keep)).toBe(1);
  }
  await server.stop();
}

async function run(...args: string[]): Promise<void> {
  const { code, stderr } = await runFencepost(args);
  expect(code, stderr).toBe(0);
}
