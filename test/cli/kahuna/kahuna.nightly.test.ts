import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, afterEach, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let server: ServerProcess;
let client: FencepostClient;
let env: Record<string, string>;
let stateHome: string;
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
  stateHome = mkdtempSync(join(tmpdir(), 'fencepost-owners-'));
  env = { XDG_STATE_HOME: stateHome, FENCEPOST_NODES: `${server.host}:${server.port}` };
  folder = join(stateHome, 'fencepost', 'owners');
  await client.call('FLUSHALL');
});

afterEach(() => rmSync(stateHome, { recursive: true }));

const run = (line: string) => runFencepost(line.split(' '), { env });

/** Runs a script in a session of its own, and returns its exit code. `f` stands for `fencepost`. */
async function runShell(script: string, shell = 'sh'): Promise<number> {
  const prelude = 'node=$0 program=$1; f() { "$node" "$program" "$@"; }';
  const args = ['-c', `${prelude}; ${script}; exit $?`, process.execPath, fencepostCommand];
  const child = spawn(shell, args, {
    env: { ...process.env, ...env },
    detached: true,
    stdio: 'ignore',
  });
  return (await once(child, 'close'))[0];
}

const runStep = (line: string) => runShell(`f ${line}`);

const records = () =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((name) => /json$/.test(name));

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
  const paths = [folder, ...records().map((file) => join(folder, file))];
  expect(paths.map((path) => statSync(path).mode & 0o777)).toEqual([0o700, 0o600]);
  expect(await runStep('--lock job')).toBe(75);
  expect((await run('--get-lock job')).stdout).toBe(`f${token} ${owner}\n`);
  expect((await run('--extend-lock job --expires 900000')).stdout).toBe(`f${token} extended\n`);
  expect((await client.get('job'))?.ttlMs).toBeGreaterThan(600_000);
  expect((await run('--unlock job --db 1')).code).toBe(64);
  expect(await run('--unlock job --owner other')).toMatchObject({ code: 1 });
  expect((await run('--unlock-lock job')).stdout).toBe(`f${token} unlocked\n`);
  expect([await client.get('job'), records()]).toEqual([null, []]);
});

test.for([
  ['--format json --lock job', 75],
  ['--lock job --format json --expires soon', 64],
  ['--lock job --durability persistent --format=json', 64],
  ['--lock --format json', 64],
  ['--lock job --format jsno', 64],
  ['--lock job --format json --user nobody', 1],
  ['--lock job --json --format console', 64],
  ['--lock job --json --owner=', 64],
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
  expect((await run('--unlock job')).stderr).toContain('no --lock of this script');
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

const lockJob = '--lock job --expires 600000';

test("a refused job doesn't release the lock of a job whose shell has exited", async () => {
  expect([await runStep(lockJob), await runStep(lockJob)]).toEqual([0, 75]);
  const owner = await ownerOfJob();
  expect(await runStep('--unlock job')).toBe(64);
  await runShell(`trap 'f --unlock job' EXIT; [ "$(f ${lockJob} | cat)" = never ]`);
  expect(await ownerOfJob()).toBe(owner);
  expect(await runStep(`--unlock job --owner ${owner}`)).toBe(0);
});

test('--unlock asks for --owner if the holder and a refused caller have one parent', async () => {
  await run(lockJob);
  expect(await run(lockJob)).toMatchObject({ code: 75, stdout: 'f0 not acquired\n' });
  expect((await run('--unlock job')).stderr).toMatch(
    /add --owner.*--lock of this script has failed/,
  );
});

test("a second --unlock doesn't release a later lease", async () => {
  await run(lockJob);
  await expire();
  expect((await run('--unlock job')).code).toBe(1);
  await runStep(lockJob);
  expect((await run('--unlock job')).code).toBe(64);
  expect(await client.get('job')).not.toBeNull();
});

test('a separate shell never uses the only record, which may be of another job', async () => {
  expect(await runStep(lockJob)).toBe(0);
  for (const line of ['--unlock job', '--extend-lock job --expires 1000'])
    expect(await runStep(line)).toBe(64);
  expect((await client.get('job'))?.ttlMs).toBeGreaterThan(60_000);
});

test("a script doesn't use the record of its parent, or of its child", async () => {
  const child = (line: string) => `sh -c '"$0" "$1" ${line}; exit $?' "$node" "$program"`;
  expect(await runShell(`f ${lockJob} && ${child('--unlock job')}`)).toBe(64);
  await expire();
  expect(await runShell(`${child(lockJob)} && f --unlock job`)).toBe(64);
  expect(await client.get('job')).not.toBeNull();
  // The record of the first script, which has exited, is gone.
  expect(records()).toHaveLength(1);
});

test.for([
  ['sh', `[ -n "$(f ${lockJob} | cat)" ] && f --unlock job && f ${lockJob} && f --unlock job`],
  ['bash', `(true; (f ${lockJob} | cat; true); true) && echo "$(f --unlock job | cat)"`],
  ['bash', `f ${lockJob} && exec "$node" "$program" --unlock job`],
  ['sh', `timeout 100 "$node" "$program" ${lockJob} && f --unlock job`],
  ['sh', `f ${lockJob} --user nobody || f ${lockJob} && f --unlock job`],
  ['sh', `j() { f ${lockJob} --wait 100s && f --unlock job; }; j & j && wait $!`],
] as const)('%s needs no --owner in: %s', async ([shell, script]) => {
  expect(await runShell(script, shell)).toBe(0);
  expect([await client.get('job'), records()]).toEqual([null, []]);
});

test.for(['--unlock job --expires 5000', '--extend-lock job --expires 5000 --wait 1s'])(
  '%s is refused, because an option would have no effect',
  async (line) => {
    const stderr = expect.stringContaining('cannot be used with');
    expect(await run(line)).toMatchObject({ code: 64, stderr });
  },
);
