import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { eventually } from '../../harness/eventually.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { expectRealTimeBelow } from '../../harness/real-time.ts';
import { lacks } from '../../harness/requirements.ts';
import { type CommandResult, runFencepost } from '../../harness/run-command.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const msMax = 20_000;

let server: ServerProcess;
let client: FencepostClient;
let lockCount = 0;
let name: string;
const started: RunningProcess[] = [];

beforeAll(async () => {
  server = await startServer();
});

afterAll(() => server.stop());

beforeEach(() => {
  client = new FencepostClient({ nodes: [`127.0.0.1:${server.port}`] });
  lockCount += 1;
  name = `run-test-${lockCount}`;
});

afterEach(async () => {
  for (const each of started.splice(0)) await each.end('SIGTERM');
  await client.close();
});

/** Runs a shell script while holding the lock, until it exits. */
async function run(script: string, ...options: readonly string[]): Promise<CommandResult> {
  const env = { FENCEPOST_PORT: String(server.port) };
  return await runFencepost(['run', name, ...options, '--', 'sh', '-c', script], { env });
}

/** Starts a shell script while holding the lock, and waits until it prints `ready`. */
async function start(
  script: string,
  options: readonly string[] = [],
  { port }: Pick<ServerProcess, 'port'> = server,
): Promise<RunningProcess> {
  const process = startWaiting(script, options, port);
  await eventually(
    'the script is ready',
    msMax,
    () => process.output.includes('ready') || undefined,
  );
  return process;
}

function startWaiting(
  script: string,
  options: readonly string[],
  port: number = server.port,
): RunningProcess {
  const fencepost = [process.execPath, fencepostCommand, 'run', name, ...options];
  const running = new RunningProcess({
    command: [...fencepost, '--', 'sh', '-c', script],
    env: { FENCEPOST_PORT: String(port) },
    // At a terminal, `run` would leave it to the terminal to send SIGINT to the job.
    ownSession: true,
  });
  started.push(running);
  return running;
}

async function untilWaiting(): Promise<void> {
  await eventually('a client waits', msMax, async () => {
    const lock = await client.get(name);
    return lock?.waiters === 1 || undefined;
  });
}

test('run passes the token to the command, and returns its exit code', async () => {
  const { token } = await client.acquire(name, { ttlMs: 10_000 });
  await client.force(name);
  const { code, stdout, stderr } = await run('echo "token $FENCEPOST_TOKEN"; exit 3');
  expect({ code, stderr }).toEqual({ code: 3, stderr: '' });
  expect(Number(/^token (\d+)\n$/.exec(stdout)?.[1])).toBeGreaterThan(token);
  expect(await client.get(name)).toBeNull();
});

test('run holds the lock until the command ends, for longer than the time to live', async () => {
  // A busy machine can stall a process for a second, which would end a shorter lease.
  const script = "trap 'exit 0' USR1; echo ready; while :; do sleep 0.2; done";
  const process = await start(script, ['--ttl', '5s']);
  const token = (await client.get(name))?.token;
  const heldMs = async () => (await client.get(name))?.holders[0]?.heldMs;
  await expect.poll(heldMs, { interval: 250 }).toBeGreaterThan(5_500);
  expect(await client.get(name)).toMatchObject({ token });
  process.signal('SIGUSR1');
  expect(await process.ended()).toEqual({ code: 0, signal: null });
});

test("run doesn't start the command while another client holds the lock", async () => {
  const { owner } = await client.acquire(name, { ttlMs: 10_000 });
  const { code, stdout, stderr } = await run('echo started');
  expect({ code, stdout }).toEqual({ code: 75, stdout: '' });
  expect(stderr).toMatch(`fencepost: lock '${name}' not acquired: held by '${owner}'`);
});

test("run doesn't start the command if the server is down", { tags: 'nightly' }, async () => {
  const port = await findFreePort();
  const { code, stdout, stderr } = await run('echo started', '--node', `127.0.0.1:${port}`);
  expect({ code, stdout }).toEqual({ code: 69, stdout: '' });
  expect(stderr).toMatch(/^fencepost: no reply from the lock server .*ECONNREFUSED.*\n$/);
});

test('run --wait starts the command once the lock is free', async () => {
  const lock = await client.acquire(name, { ttlMs: 10_000 });
  const process = startWaiting('echo started', ['--wait', '20s']);
  await untilWaiting();
  expect(process.output).toBe('');
  await lock.release();
  expect(await process.ended()).toEqual({ code: 0, signal: null });
  expect(process.output).toBe('started\n');
});

test('a signal ends the wait for the lock', async () => {
  const lock = await client.acquire(name, { ttlMs: 10_000 });
  const process = startWaiting('echo started', ['--wait', '20s']);
  await untilWaiting();
  process.signal('SIGTERM');
  expect(await process.ended()).toEqual({ code: 143, signal: null });
  expect(process.output).toBe('');
  expect((await client.get(name))?.waiters).toBe(0);
  await lock.release();
  expect(await client.get(name)).toBeNull();
});

test.for(['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGUSR1'] as const)(
  'run forwards %s, and releases the lock after the command has exited',
  async (signal) => {
    const trap = `trap 'echo got ${signal}; exit 5' ${signal.slice(3)}`;
    const process = await start(`${trap}; echo ready; while :; do sleep 0.05; done`);
    process.signal(signal);
    const end = signal === 'SIGINT' ? { code: null, signal } : { code: 5, signal: null };
    expect(await process.ended()).toEqual(end);
    expect(process.output).toContain(`got ${signal}`);
    expect(await client.get(name)).toBeNull();
  },
);

test('run succeeds after SIGINT if the command does', async () => {
  const process = await start("trap 'exit 0' INT; echo ready; while :; do sleep 0.05; done");
  process.signal('SIGINT');
  expect(await process.ended()).toEqual({ code: 0, signal: null });
});

test.for([
  ['SIGINT', { code: null, signal: 'SIGINT' }],
  ['SIGTERM', { code: 1, signal: null }],
] as const)('run fails if %s stops the background work of a command', async ([signal, end]) => {
  const process = await start('sleep 300 & echo ready');
  await eventually('run waits', msMax, async () => /has ended/.test(process.output) || undefined);
  process.signal(signal);
  expect(await process.ended()).toEqual(end);
  expect(await client.get(name)).toBeNull();
});

test('run dies of SIGINT while it waits, so that its shell script stops', async () => {
  const lock = await client.acquire(name, { ttlMs: 10_000 });
  const process = startWaiting('echo started', ['--wait', '20s']);
  await untilWaiting();
  process.signal('SIGINT');
  expect(await process.ended()).toEqual({ code: null, signal: 'SIGINT' });
  await lock.release();
  expect([process.output, await client.get(name)]).toEqual(['', null]);
});

test.skipIf(lacks('script'))('a command with piped input keeps its terminal', async () => {
  const words = [process.execPath, fencepostCommand, 'run', '-p', server.port, name, '--'];
  const line = `echo piped | "${words.join('" "')}" sh -c 'cat > /dev/tty'`;
  const running = new RunningProcess({ command: ['script', '-qec', line, '/dev/null'] });
  expect(await running.ended()).toEqual({ code: 0, signal: null });
  expect(running.output).toContain('piped');
});

test('run releases the lock after the command was killed', async () => {
  expect((await run('kill -KILL $$')).code).toBe(137);
  expect(await client.get(name)).toBeNull();
});

test('run stops the command and all its processes if the lock is lost', async () => {
  const process = await start('sleep 300 & echo "ready $!"; wait; echo "still running"', [
    '--ttl',
    '1s',
  ]);
  await client.force(name);
  expect(await process.ended()).toEqual({ code: 143, signal: null });
  expect(process.output).toMatch(
    `fencepost: lock '${name}' was lost: it was released by another client; stopping the command`,
  );
  expect(process.output).not.toContain('still running');
  expectNoProcess(/ready (\d+)/.exec(process.output)?.[1]);
});

test("run doesn't return 0 if the lock was lost", { tags: 'nightly' }, async () => {
  const trap = "trap 'exit 0' TERM";
  const process = await start(`${trap}; echo ready; while :; do sleep 0.05; done`, ['--ttl', '6s']);
  await client.force(name);
  expect(await process.ended()).toEqual({ code: 1, signal: null });
});

test('run reports a lock that was lost just before the command ended', {
  tags: 'nightly',
}, async () => {
  const process = await start('echo ready; sleep 1');
  await client.force(name);
  expect(await process.ended()).toEqual({ code: 1, signal: null });
  expect(process.output).toContain(`lock '${name}' was lost before the command ended`);
});

test('run kills a command that ignores SIGTERM before the lease expires', {
  tags: 'nightly',
}, async () => {
  const other = await startServer();
  try {
    const process = await start(
      "trap '' TERM; echo ready $$; while :; do sleep 0.05; done",
      ['--ttl', '2s'],
      other,
    );
    const killedAtMs = performance.now();
    await other.end('SIGKILL');
    const pid = /ready (\d+)/.exec(process.output)?.[1];
    await eventually('the command is killed', msMax, () => !exists(pid) || undefined);
    expectRealTimeBelow(performance.now() - killedAtMs, 2_100);
    expect(await process.ended()).toEqual({ code: 137, signal: null });
    expect(process.output).toContain('the server did not confirm an extension in time');
  } finally {
    await other.stop();
  }
});

test('the command is stopped if run itself is killed', { tags: 'nightly' }, async () => {
  // The command isn't guarded in its first milliseconds.
  const process = await start('sleep 1; echo ready $$; while :; do sleep 0.05; done');
  await process.end('SIGKILL');
  const pid = /ready (\d+)/.exec(process.output)?.[1];
  await eventually('the command is stopped', msMax, () => !exists(pid) || undefined);
  await client.force(name);
});

test('run reports a command that does not exist, and releases the lock', async () => {
  const env = { FENCEPOST_PORT: String(server.port) };
  const { code, stderr } = await runFencepost(['run', name, '--', 'no-such-command'], { env });
  expect({ code, stderr }).toEqual({
    code: 127,
    stderr: 'fencepost: command not found: no-such-command\n',
  });
  expect(await client.get(name)).toBeNull();
});

test('run reports a file that is not executable', { tags: 'nightly' }, async () => {
  const env = { FENCEPOST_PORT: String(server.port) };
  const { code, stderr } = await runFencepost(['run', name, '--', '/dev/null'], { env });
  expect({ code, stderr }).toEqual({
    code: 126,
    stderr: "fencepost: can't run '/dev/null': permission denied\n",
  });
});

test('run --limit 2 lets two commands run at the same time', { tags: 'nightly' }, async () => {
  await start('echo ready; sleep 300', ['--limit', '2']);
  expect((await run('true', '--limit', '2')).code).toBe(0);
  await start('echo ready; sleep 300', ['--limit', '2']);
  expect((await run('true', '--limit', '2')).code).toBe(75);
});

function exists(pid: string | undefined): boolean {
  try {
    return process.kill(Number(pid), 0);
  } catch {
    return false;
  }
}

function expectNoProcess(pid: string | undefined): void {
  expect(Number(pid)).toBeGreaterThan(1);
  expect(exists(pid)).toBe(false);
}
