import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, afterEach, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../src/index.ts';
import { fencepostCommand } from '../harness/product.ts';
import { runFencepost } from '../harness/run-command.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let server: ServerProcess;
let client: FencepostClient;
let env: Record<string, string>;
let folder: string;

beforeAll(async () => {
  server = await startServer();
  client = new FencepostClient({ port: server.port });
});

afterAll(async () => {
  await client.close();
  await server.stop();
});

beforeEach(async () => {
  const XDG_STATE_HOME = mkdtempSync(join(tmpdir(), 'fencepost-owners-'));
  env = { XDG_STATE_HOME, FENCEPOST_NODES: `${server.host}:${server.port}` };
  folder = join(XDG_STATE_HOME, 'fencepost', 'owners');
  await client.call('FLUSHALL');
});

afterEach(() => rmSync(join(folder, '../..'), { recursive: true }));

const run = (line: string) => runFencepost(line.split(' '), { env });

const expire = () => client.call('DEL', 'job');

const ownerOfJob = async () => (await client.get('job'))?.owner;

/** Starts a script that locks at once, and unlocks when `finish` is called. */
async function startScript(flags = '') {
  const script = `
    echo "$("$0" "$1" --lock job --expires 600000 ${flags} --format json | cat)"
    read -r _
    "$0" "$1" --unlock job`;
  const child = spawn('sh', ['-c', script, process.execPath, fencepostCommand], {
    env: { ...process.env, ...env },
  });
  onTestFinished(() => void child.kill());
  const [line] = await once(createInterface(child.stdout), 'line');
  const finish = async () => {
    child.stdin.end('\n');
    return (await once(child, 'close'))[0];
  };
  return { ...JSON.parse(line), finish };
}

test("the flags print Kahuna's lines, and remember the owner for this user only", async () => {
  const locked = await run('--lock job --expires 60000');
  const { token, owner } = (await client.get('job')) ?? {};
  expect(locked).toEqual({ code: 0, stdout: `f${token} acquired ${owner}\n`, stderr: '' });
  const paths = [folder, ...readdirSync(folder).map((file) => join(folder, file))];
  expect(paths.map((path) => statSync(path).mode & 0o777)).toEqual([0o700, 0o600]);
  expect(await run('--lock job')).toMatchObject({ code: 75, stdout: 'f0 not acquired\n' });
  expect((await run('--get-lock job')).stdout).toBe(`f${token} ${owner}\n`);
  expect((await run('--extend-lock job --expires 900000')).stdout).toBe(`f${token} extended\n`);
  expect((await client.get('job'))?.ttlMs).toBeGreaterThan(600_000);
  expect((await run('--unlock job --db 1')).code).toBe(64);
  expect(await run('--unlock job --owner other')).toMatchObject({ code: 1 });
  expect((await run('--unlock-lock job')).stdout).toBe(`f${token} unlocked\n`);
  expect([await client.get('job'), readdirSync(folder)]).toEqual([null, []]);
});

test.for([
  ['--format json --lock job', 75],
  ['--lock job --format json --expires soon', 64],
  ['--lock job --durability persistent --format=json', 64],
  ['--lock --format json', 64],
  ['--lock job --format jsno', 64],
  ['--lock job --format json --user nobody', 1],
  ['lock job --json --ttl 5', 64],
] as const)('%s prints "isAcquired":false', async ([line, code]) => {
  await client.call('SET', 'job', 'other');
  const result = await run(line);
  expect([result.code, JSON.parse(result.stdout).isAcquired]).toEqual([code, false]);
});

test.for(['', '--owner fixed'])(
  "a script whose lease has expired doesn't release that of the next run (%s)",
  async (flags) => {
    const first = await startScript(flags);
    await expire();
    const second = await startScript(flags);
    expect(await first.finish()).toBe(1);
    expect(await ownerOfJob()).toBe(second.owner);
    expect(await second.finish()).toBe(0);
    expect(await client.get('job')).toBeNull();
  },
);

test("a script that didn't get the lock doesn't release it", async () => {
  await run('--lock job');
  await expire();
  const [holder, loser] = [await startScript(), await startScript()];
  expect([holder.isAcquired, loser.isAcquired]).toEqual([true, false]);
  await loser.finish();
  expect(await ownerOfJob()).toBe(holder.owner);
  // The lease of the run that never unlocked doesn't get in the way.
  expect(await holder.finish()).toBe(0);
  rmSync(folder, { recursive: true });
  const next = await startScript();
  expect((await run('--unlock job')).stderr).toContain('another script that is still running');
  expect(await ownerOfJob()).toBe(next.owner);
});

test('--unlock asks for --owner if one script has locked twice', async () => {
  await run('--lock job');
  await expire();
  await run('--lock job --expires 600000');
  const owner = await ownerOfJob();
  for (const line of ['--unlock job', '--unlock job', '--extend-lock job --expires 1']) {
    expect(await run(line)).toMatchObject({ code: 64, stderr: expect.stringContaining('--owner') });
  }
  expect((await run(`--unlock job --owner ${owner}`)).code).toBe(0);
});

test("--unlock doesn't trust a folder that others can write to", async () => {
  await run('--lock job --expires 600000');
  chmodSync(folder, 0o777);
  expect((await run('--unlock job')).stderr).toContain('other users can write');
  expect(await client.get('job')).not.toBeNull();
});
