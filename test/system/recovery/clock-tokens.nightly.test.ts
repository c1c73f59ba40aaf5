import { cp, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../../harness/connection.ts';
import { fakeTimeEnvironment, setFakeTime } from '../../harness/fake-time.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { lacks } from '../../harness/requirements.ts';
import { runFencepost } from '../../harness/run-command.ts';
import {
  type ServerOptions,
  type ServerProcess,
  startServer,
} from '../../harness/server-process.ts';

const withoutClock = ['--tokens-above', '0'];
const clockToken = (offsetSeconds = 0): number =>
  (Date.now() + offsetSeconds * 1_000 - Date.UTC(2026, 0, 1)) * 250;

async function temporaryFolder(): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-tokens-'));
  onTestFinished(() => rm(folder, { recursive: true, force: true }));
  return folder;
}

async function start(options: ServerOptions): Promise<ServerProcess> {
  const server = await startServer(options);
  onTestFinished(async () => {
    await server.stop();
  });
  return server;
}

let lockCount = 0;
const lockArgs = (): string[] => ['KLOCK', `lock-${++lockCount}`, 'ann', '600000'];
const grant = async (server: ServerProcess) => Number(await askOnce(server, lockArgs(), 10_000));
const statusOf = ({ port }: ServerProcess) =>
  runFencepost(['cluster', 'status', '--port', `${port}`]);

test('tokens stay on the clock through a copy, a restore and every loss of data', async () => {
  const parent = await temporaryFolder();
  const [dataFolder, aside] = [join(parent, 'data'), join(parent, 'aside')];
  const empty = () => rm(dataFolder, { recursive: true, force: true });
  const accidents = [
    empty,
    () => rename(dataFolder, aside).then(() => cp(aside, dataFolder, { recursive: true })),
    empty,
    () => empty().then(() => runFencepost(['restore', aside, '--data', dataFolder])),
    () => runFencepost(['repair', '--data', dataFolder, '--restored']),
    () => empty().then(() => rename(aside, dataFolder)),
  ];
  for (const happen of accidents) {
    expect(await happen()).toEqual(expect.not.objectContaining({ code: 64 }));
    const server = await start({ dataFolder });
    await askOnce(server, ['FENCEPOST', 'END-RECOVERY'], 10_000);
    const before = clockToken();
    const token = await grant(server);
    expect(token).toBeGreaterThan(before);
    expect(token).toBeLessThan(clockToken(1));
    await server.stop();
  }
});

test('an existing folder follows the clock, unless the setting is 0', async () => {
  const parent = await temporaryFolder();
  const [dataFolder, file] = [join(parent, 'data'), join(parent, 'fencepost.conf')];
  await writeFile(file, 'tokens-above 000\n');
  const tokens = [];
  for (const options of [
    { args: withoutClock },
    { env: { FENCEPOST_TOKENS_ABOVE: '00' } },
    {},
    { args: ['--config', file] },
  ]) {
    const server = await start({ dataFolder, ...options });
    tokens.push(await grant(server));
    await server.stop();
  }
  expect(tokens).toEqual([1, 2, expect.closeTo(clockToken(), -8), Number(tokens[2]) + 1]);
});

test('a number is an exact floor on top of the clock, also in an existing folder', async () => {
  const dataFolder = await temporaryFolder();
  const before = clockToken();
  const first = await start({ dataFolder, args: ['--tokens-above', '5'] });
  expect(await grant(first)).toBeGreaterThan(before);
  await first.stop();
  const floor = clockToken(86_400);
  await (await start({ dataFolder, args: ['--tokens-above', `${floor}`] })).stop();
  expect(await grant(await start({ dataFolder }))).toBe(floor + 1);
});

test('a number is a floor in an existing cluster', async () => {
  const group = await startGroup();
  await Promise.all(group.ids.map((id) => group.end(id, 'SIGTERM')));
  const floor = clockToken(86_400);
  await Promise.all(group.ids.map((id) => group.start(id, ['--tokens-above', `${floor}`])));
  await group.leaders();
  expect(await group.ask(2, ...lockArgs())).toBe(floor + 1);
});

test('the log and the status say when tokens are ahead of the clock', async () => {
  const dataFolder = await temporaryFolder();
  await (await start({ dataFolder, args: ['--tokens-above', '200000000000000'] })).stop();
  const server = await start({ dataFolder });
  const warning = "tokens are ahead of this node's clock until it shows 2051-";
  expect(await grant(server)).toBeGreaterThan(2e14);
  await expect.poll(() => server.output).toContain(warning);
  expect(await statusOf(server)).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(`warning: ${warning}`),
  });
});

describe.skipIf(lacks('faketime'))('a wall clock that jumps', () => {
  test('raises the very next token, never lowers one, and is ignored if absurd', async () => {
    const clockFile = join(await temporaryFolder(), 'clock');
    await setFakeTime(clockFile, 0);
    const server = await start({ env: fakeTimeEnvironment(clockFile) });
    await grant(server);
    expect((await statusOf(server)).stdout).not.toContain('warning');
    await setFakeTime(clockFile, 3_600);
    const floor = clockToken(3_600);
    const token = await grant(server);
    expect(token).toBeGreaterThan(floor);
    await setFakeTime(clockFile, 70 * 365 * 86_400);
    expect(await grant(server)).toBe(token + 1);
    expect((await statusOf(server)).stdout).toContain("which can't be right");
    await setFakeTime(clockFile, 0);
    expect(await grant(server)).toBe(token + 2);
    expect((await statusOf(server)).stdout).toContain('tokens are ahead');
    expect(await askOnce(server, ['DBSIZE'], 10_000)).toBe(4);
  });
});

async function startGroup(env: Readonly<Record<string, string>> = {}): Promise<NodeGroup> {
  const group = await NodeGroup.start({ nodeCount: 3, partitionCount: 1, env });
  onTestFinished(() => group.stop());
  return group;
}

test('a cluster that loses all folders continues above its tokens', async () => {
  const group = await startGroup();
  const before = Number(await group.ask(2, ...lockArgs()));
  await Promise.all(group.ids.map((id) => group.end(id, 'SIGKILL')));
  for (const id of group.ids) await rm(group.place(id).folder, { recursive: true });
  await group.startAll();
  expect(await group.ask(3, 'DBSIZE')).toBe(0);
  expect(await group.ask(3, ...lockArgs())).toBeGreaterThan(before);
  expect(await group.runClusterCommand(1, 'init', '--tokens-above', 'now')).toMatchObject({
    code: 64,
    stderr: expect.stringContaining('is a setting of "serve"'),
  });
});

test.skipIf(lacks('faketime'))(
  'every node reports a slow clock of a follower, whose copy leaves tokens on the right clock',
  async () => {
    const group = await startGroup();
    await group.runClusterCommand(1, 'transfer', 'all', '1');
    const clockFile = join(group.folder, 'clock');
    await setFakeTime(clockFile, -120);
    const restart = async (meanwhile: () => Promise<void>) => {
      await group.end(2, 'SIGTERM');
      await meanwhile();
      group.launch(2, undefined, { env: fakeTimeEnvironment(clockFile) });
      await group.untilServing(2);
    };
    await restart(async () => undefined);
    await expect
      .poll(async () => {
        await group.ask(1, ...lockArgs());
        return (await group.runClusterCommand(3, 'status')).stdout;
      })
      .toContain('warning: the clock of node 2 gives tokens no protection');
    const { folder } = group.place(2);
    await restart(async () => {
      await rename(folder, `${folder}.old`);
      await cp(`${folder}.old`, folder, { recursive: true });
    });
    await expect.poll(() => group.server(1).output).toContain('so new tokens leap');
    expect(await group.ask(1, ...lockArgs())).toBeLessThan(clockToken(1));
  },
);

test.skipIf(lacks('faketime'))(
  'every node names a fast clock before its node leads, and no correct clock afterwards',
  async () => {
    const group = await startGroup();
    const clockFile = join(group.folder, 'clock');
    await setFakeTime(clockFile, 3 * 3_600);
    await group.end(2, 'SIGTERM');
    const httpPort = await findFreePort();
    const flags = [...group.foundingFlags(2), '--http-port', `${httpPort}`];
    group.launch(2, flags, { env: fakeTimeEnvironment(clockFile) });
    await group.untilServing(2);
    const get = async (path: string) => (await fetch(`http://127.0.0.1:${httpPort}${path}`)).text();
    const poll = <Value>(read: () => Value) => expect.poll(read, { timeout: 20_000 });

    const warning = 'the clock of node 2 is 3h ahead of the time on nodes 1 and 3';
    for (const id of group.ids) await poll(() => group.server(id).output).toContain(warning);
    await poll(() => group.runClusterCommand(1, 'status')).toMatchObject({
      code: 0,
      stdout: expect.stringContaining(`warning: ${warning}`),
    });
    await poll(() => get('/v1/cluster')).toContain(`"clockWarning":"${warning}`);
    const metrics = await get('/metrics');
    expect(metrics).toMatch(/clock_offset_seconds{node="1"} -10(799|800)/);
    expect(metrics).toContain('clock_differs{node="1"} 0');
    expect(metrics).toContain('clock_differs{node="2"} 1');
    expect(metrics).toContain('\nfencepost_tokens_unprotected 0');

    // The other clocks must not hold tokens back: they may be those of resumed virtual machines.
    await group.runClusterCommand(1, 'transfer', 'all', '2');
    const floor = clockToken(3 * 3_600);
    expect(await group.ask(2, ...lockArgs())).toBeGreaterThan(floor);
    await poll(() => get('/v1/cluster')).toContain('tokens are ahead of the time on most nodes');

    await setFakeTime(clockFile, 0);
    await poll(() => get('/v1/cluster')).not.toContain('clockWarning');
    await poll(() => get('/metrics')).toContain('\nfencepost_tokens_unprotected 1');
  },
);

test("a follower's copy makes the leader leap at once, and a lone setting shows", async () => {
  const group = await startGroup({ FENCEPOST_TOKENS_ABOVE: '0' });
  const [follower = 0] = group.ids.filter((id) => id !== 1);
  await group.runClusterCommand(1, 'transfer', 'all', '1');
  expect(await group.ask(1, ...lockArgs())).toBe(1);
  const { term } = (await group.replicas(1))[1] ?? {};
  await group.end(follower, 'SIGTERM');
  const { folder } = group.place(follower);
  await rename(folder, `${folder}.old`);
  await cp(`${folder}.old`, folder, { recursive: true });
  await group.start(follower, [...group.foundingFlags(follower), '--tokens-above', 'now']);
  await expect.poll(() => group.server(1).output).toContain('so new tokens leap');
  expect(await group.ask(1, ...lockArgs())).toBeGreaterThan(2 ** 40);
  expect((await group.replicas(1))[1]?.term).toBe(term);
  await expect
    .poll(async () => (await group.runClusterCommand(1, 'status')).stdout)
    .toContain('warning: tokens-above differs');
});
