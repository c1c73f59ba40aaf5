import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { formatTable } from '../../../src/cli/output.ts';
import { eventually } from '../../harness/eventually.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { lacks } from '../../harness/requirements.ts';
import { type RunOptions, runFencepost } from '../../harness/run-command.ts';
import { runMain } from '../../harness/run-main.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const msMax = 20_000;

let folder: string;
let server: ServerProcess;
let env: Readonly<Record<string, string>>;
let lockCount = 0;
let name: string;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-locks-'));
  const passwordFile = join(folder, 'password');
  await writeFile(passwordFile, 'secret\n');
  server = await startServer({ args: ['--requirepass-file', passwordFile] });
  const closedPort = await findFreePort();
  env = {
    HOME: folder,
    FENCEPOST_NODES: `127.0.0.1:${closedPort},127.0.0.1:${server.port}`,
    FENCEPOST_REQUIREPASS_FILE: passwordFile,
  };
});

afterAll(async () => {
  await server.stop();
  await rm(folder, { recursive: true, force: true });
});

beforeEach(() => {
  lockCount += 1;
  name = `locks-test-${lockCount}`;
});

/** Runs a command that must succeed, and returns what it prints. */
async function print(args: readonly string[], options: RunOptions = {}): Promise<string> {
  const { code, stdout, stderr } = await runMain(args, { env, ...options });
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
  return stdout;
}

async function fail(...args: readonly string[]): Promise<readonly [number | null, string]> {
  const { code, stderr } = await runMain(args, { env });
  expect(stderr).toMatch(/^fencepost: [^\n]+\n$/);
  return [code, stderr];
}

test('a script can lock, extend and unlock with the printed owner', async () => {
  const [owner = '', token] = (await print(['lock', name, '--ttl', '5m'])).trimEnd().split(' ');
  expect(Number(token)).toBeGreaterThan(0);
  expect(await fail('lock', name)).toEqual([75, expect.stringContaining(`held by '${owner}'`)]);
  expect(await print(['extend', name, owner, '--ttl', '1h'])).toBe(`${owner} ${token}\n`);
  const { ttlMs } = JSON.parse(await print(['get', name, '--json']));
  expect(ttlMs).toBeGreaterThan(3_500_000);
  expect(await print(['unlock', name, owner])).toBe('');
  expect(await fail('unlock', name, owner)).toEqual([1, expect.stringContaining("doesn't hold")]);
  expect(await fail('extend', name, owner, '--ttl', '1h')).toEqual([
    1,
    expect.stringContaining("doesn't hold"),
  ]);
  expect(await print(['get', name])).toBe('free\n');
});

test('--json prints the fields of Kahuna', async () => {
  const taken = await print(['lock', name, '--owner', 'me', '--json']);
  expect(taken).toMatch(
    new RegExp(`^{"resource":"${name}","isAcquired":true,"fencingToken":\\d+,"owner":"me"}\n$`),
  );
  const { fencingToken } = JSON.parse(taken);
  const { code, stdout } = await runFencepost(['lock', name, '--json'], { env });
  expect({ code, stdout }).toEqual({
    code: 75,
    stdout: `{"resource":"${name}","isAcquired":false}\n`,
  });
  expect(JSON.parse(await print(['locks', name, '--json']))).toMatchObject({
    resource: name,
    owner: 'me',
    fencingToken,
    holders: [{ owner: 'me', fencingToken }],
  });
});

test('operators see holders, waiting clients and events in aligned columns', async () => {
  const { token } = await lockAs('first-owner');
  const waiting = new RunningProcess({
    command: [process.execPath, fencepostCommand, 'lock', name, '--owner', 'next', '--wait', '1m'],
    env,
  });
  const waiters = await eventually('a client waits', msMax, async () => {
    // The client is refused once before it joins the queue, and a hint says so meanwhile.
    const { stdout } = await runMain(['waiters', name], { env });
    return stdout.includes('next') ? await print(['waiters', name]) : undefined;
  });
  expect(waiters).toMatch(
    /^WAITING FOR {2}MODE {7}OWNER {2}CLIENT\n\d+m?s +exclusive {2}next {3}\S+/,
  );
  const columns = 'LOCK +TOKEN +HELD FOR +EXPIRES IN +WAITING +OWNER +CLIENT';
  const row = `${name} +${token} +\\d+m?s +\\d+s +1 +first-owner +\\S+ 127.0.0.1:\\d+`;
  expect(await print(['locks', `${name}*`])).toMatch(new RegExp(`^${columns}\n${row}\n$`));
  expect(await print(['force', name, '--reason', 'test'])).toBe(`released '${name}'\n`);
  await waiting.ended();
  const next = Number(/^next (\d+)\n$/.exec(waiting.output)?.[1]);
  expect(next).toBeGreaterThan(token);
  const events = (await print(['history', name])).split('\n').slice(1, 4);
  expect(events.map((line) => line.split(/ {2,}/).slice(1, 4))).toEqual([
    ['granted', String(token), 'first-owner'],
    ['forced', String(token), 'first-owner'],
    ['granted', String(next), 'next'],
  ]);
  expect(events[1]).toMatch(/ by \S+: test$/);
});

test('control characters in the name of an owner are escaped', async () => {
  await print(['lock', name, '--owner', 'a\x1b[31m\x9b0m']);
  const shown = '"a\\x1b[31m\\xc2\\x9b0m"';
  expect(await print(['get', name])).toContain(` ${shown} `);
  expect((await fail('lock', name))[1]).toContain(`held by ${shown}`);
});

test('locks --no-expiry lists only locks that never expire', async () => {
  await print(['lock', `${name}:a`]);
  await print(['call', '--port', String(server.port), 'SET', `${name}:b`, 'worker-1']);
  const listed = await print(['locks', `${name}:*`, '--no-expiry']);
  expect(listed.split('\n').slice(1)).toEqual([
    expect.stringMatching(`^${name}:b +\\d+ +\\d+m?s +never +0 +worker-1 `),
    '',
  ]);
});

test('--db selects the database of a lock', async () => {
  const inDatabase = ['--db', '3'];
  await print(['lock', name, '--owner', 'me', ...inDatabase]);
  expect(await runMain(['get', name], { env })).toEqual({
    code: 0,
    stdout: 'free\n',
    stderr: expect.stringContaining('but database 3 has'),
  });
  expect(await print(['locks', name, ...inDatabase])).toContain(' me ');
  expect(await fail('run', name, ...inDatabase, '--', 'true')).toEqual([75, expect.anything()]);
  await print(['extend', name, 'me', '--ttl', '1h', ...inDatabase]);
  await print(['unlock', name, 'me', ...inDatabase]);
  expect(await print(['get', name, ...inDatabase])).toBe('free\n');
});

test('a table can have as many rows as there are locks', () => {
  const rows = Array.from({ length: 200_000 }, () => ['lock']);
  expect(formatTable(['NAME'], rows).length).toBe(5 * 200_001);
});

test('a slow reader of a pipe gets the whole output', () => {
  const script = "return string.rep('x', 1000000)";
  const { stdout } = runInShell(`call --port ${server.port} EVAL "${script}" 0 | (sleep 1; wc -c)`);
  expect(Number(stdout)).toBe(1_000_003);
});

test('lock fails if its output is lost, unless the reader has closed the pipe', () => {
  const { status, stderr } = runInShell(`lock ${name} > /dev/full`);
  expect({ status, stderr }).toEqual({
    status: 1,
    stderr: expect.stringMatching(/^fencepost: can't write to standard output: ENOSPC.*\n$/),
  });
  const script = "return string.rep('x', 1000000)";
  const closed = runInShell(`call --port ${server.port} EVAL "${script}" 0 | true`);
  expect(closed.stderr).toBe('');
});

test('a closed pipe does not hide that a lock is taken', async () => {
  await print(['lock', name]);
  const child = spawn(process.execPath, [fencepostCommand, 'lock', name, '--json'], {
    env: { ...process.env, ...env },
  });
  child.stdout.destroy();
  expect(await once(child, 'exit')).toEqual([exitCodes.busy, null]);
});

test('watch continues after an outage that is longer than its timeout', {
  tags: 'nightly',
}, async () => {
  let own = await startServer();
  const { port } = own;
  const where = ['--port', String(port), '--timeout', '3s'];
  const watch = new RunningProcess({
    command: [process.execPath, fencepostCommand, 'watch', ...where],
  });
  const prints = (lock: string) =>
    eventually(`${lock} is printed`, msMax, async () => {
      await runMain(['lock', lock, '--owner', 'me', ...where]);
      return watch.output.includes(lock) || undefined;
    });
  try {
    await prints('before');
    await own.stop();
    for (const lock of ['a', 'b'])
      expect((await runMain(['get', lock, ...where])).code).toBe(exitCodes.unavailable);
    own = await startServer({ port });
    await prints('after');
    expect(watch.output).toMatch(/lost the connection.*\n.*watching again/);
  } finally {
    await Promise.all([watch.end('SIGTERM'), own.stop()]);
  }
});

test('watch prints each event once, and only for matching locks', async () => {
  const watch = new RunningProcess({
    command: [process.execPath, fencepostCommand, 'watch', `${name}:*`, '--json'],
    env,
  });
  try {
    // The connection takes some time, so create events until the first one appears.
    await eventually('an event is printed', msMax, async () => {
      await print(['lock', `${name}:warm-up`, '--owner', 'me']);
      return watch.output !== '' || undefined;
    });
    await print(['lock', name, '--owner', 'me']);
    await print(['call', 'RPUSH', `${name}:a:job:me:hold-at-least-5000ms`, 'started']);
    await print(['lock', `${name}:a`, '--owner', 'me']);
    await print(['extend', `${name}:a`, 'me', '--ttl', '1m']);
    await print(['unlock', `${name}:a`, 'me']);
    await eventually('the last event is printed', msMax, () =>
      watch.output.includes('"released"') ? true : undefined,
    );
    const events = watch.output
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line));
    expect(new Set(events.map(({ resource }) => resource))).toEqual(
      new Set([`${name}:warm-up`, `${name}:a`]),
    );
    const ofLock = events.filter(({ resource }) => resource === `${name}:a`);
    expect(ofLock.map(({ event }) => event)).toEqual(['granted', 'extended', 'released']);
  } finally {
    await watch.end('SIGTERM');
  }
});

test('the shell accepts the commands of Kahuna, and releases its locks at the end', async () => {
  const input = `lock ${name} 60000\nextend-lock ${name} 3600000\nget-lock ${name}\nexit\n`;
  const [taken = '', extended, , row] = (await print(['shell'], { input })).split('\n');
  expect(extended).toBe(taken);
  const [owner = ''] = taken.split(' ');
  expect(row).toMatch(new RegExp(`^${name} .* 60m +0 +${owner}`));
  expect(await print(['get', name])).toBe('free\n');
});

test.skipIf(lacks('script'))('after Ctrl-D, the terminal is on a new line', async () => {
  const command = `'${process.execPath}' '${fencepostCommand}' shell; echo after`;
  const options = { env: { ...process.env, ...env }, timeout: 100_000 };
  const child = spawn('script', ['-qec', command, '/dev/null'], options);
  let output = '';
  child.stdout.on('data', (bytes) => {
    output += bytes;
  });
  // An earlier Ctrl-D can get lost when the shell switches the terminal to raw mode.
  await expect.poll(() => output, { timeout: 60_000 }).toContain('fencepost> ');
  child.stdin.write('\x04');
  await expect.poll(() => output).toMatch(/fencepost> .*\r\nafter/);
});

test('the shell reports an error, and returns the exit code of the last command', async () => {
  const input = `unlock ${name}\nnonsense\nlock ${name} soon\n`;
  const { code, stderr } = await runFencepost(['shell'], { env, input });
  expect(stderr.split('\n')).toEqual([
    `fencepost: add the owner: this shell hasn't locked '${name}'`,
    "fencepost: unknown command 'nonsense'",
    expect.stringContaining('too many arguments'),
    '',
  ]);
  expect(code).toBe(64);
});

test.for([
  [['lock', 'x', '--ttl', '30'], 'Write a duration as 500ms, 30s or 5m.'],
  [['lock', 'x', '--ttl', '0s'], 'A lock needs a longer time to live.'],
  [['run', 'x', 'ls', '-l'], 'an option follows the command: write -- before the command'],
  [['get', 'x', '--node', '::1'], "isn't the address of a node"],
  [['get', 'x', '--db', 'one'], 'It must be a number.'],
  [['lock', 'x', '--limit', '0'], 'It must be a positive number.'],
  [['lock', 'x', '--limit', '2', '--shared'], 'cannot be used with'],
  [['unlock', 'x'], "missing required argument 'owner'"],
  [['extend', 'x', 'me'], "required option '--ttl <duration>' not specified"],
  [['run', 'x'], "missing required argument 'command'"],
  [['run', '--', 'ls'], 'write the name of one lock, then --'],
  [['run', '--', 'nice', 'ls'], 'write the name of one lock, then --'],
  [['run', '--wait', '1s', 'my', 'lock', '--', 'ls'], 'write the name of one lock, then --'],
  [['run', '', '--', 'ls'], 'the name of the lock is empty'],
  [['lock', ''], 'the name of the lock is empty'],
  [['locks', ''], 'the name of the lock is empty'],
] as const)('%j returns exit code 64', async ([args, reason]) => {
  expect(await fail(...args)).toEqual([64, expect.stringContaining(reason)]);
});

test.skipIf(lacks('redis'))('a command says that the server may be Redis', async () => {
  const redis = await startServer({ kind: 'redis' });
  const { stderr } = await runMain(['get', name, '--node', `127.0.0.1:${redis.port}`]);
  await redis.stop();
  expect(stderr).toMatch(
    /^fencepost: the server isn't Fencepost, or is older: ERR unknown command/,
  );
});

test('commands say how to set the password', async () => {
  const node = { FENCEPOST_NODES: `127.0.0.1:${server.port}` };
  for (const args of [
    ['get', name],
    ['call', 'GET', name],
  ]) {
    const { stderr } = await runMain(args, { env: node });
    expect(stderr).toMatch(
      /^fencepost: NOAUTH .* with --requirepass-file or FENCEPOST_REQUIREPASS/,
    );
  }
});

test('commands recognize an HTTP port', async () => {
  const http = createServer().listen(0, '127.0.0.1');
  await once(http, 'listening');
  const node = { FENCEPOST_NODES: `127.0.0.1:${(http.address() as AddressInfo).port}` };
  const reason = expect.stringContaining(': this is an HTTP port; use the port for Redis clients');
  expect(await runMain(['get', name], { env: node })).toMatchObject({
    code: 64,
    stderr: reason,
  });
  expect((await runMain(['call', 'PING'], { env: node })).stderr).toEqual(reason);
  http.close();
});

/** Runs `fencepost` with arguments and redirections as in a shell. */
function runInShell(command: string) {
  const options = { env: { ...process.env, ...env }, encoding: 'utf8' } as const;
  return spawnSync('sh', ['-c', `'${process.execPath}' '${fencepostCommand}' ${command}`], options);
}

async function lockAs(owner: string): Promise<{ readonly token: number }> {
  const [, token] = (await print(['lock', name, '--owner', owner])).split(' ');
  return { token: Number(token) };
}
