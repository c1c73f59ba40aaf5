import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, onTestFinished, test } from 'vitest';
import { exitCodes } from '../../src/cli/exit-codes.ts';
import { findFreePort } from '../harness/free-port.ts';
import { productEnvironment, repositoryFolder } from '../harness/product.ts';
import { lacks } from '../harness/requirements.ts';

/* Runs the test image's entry point with the arguments that Testcontainers' modules pass. */

const programs = join(repositoryFolder(), 'deploy/test-image');
const warning = 'open to everyone';
let folder: string;
let port: number;

beforeEach(async ({ skip }) => {
  skip(lacks('redis-cli'));
  folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-image-'));
  port = await findFreePort();
  fs.symlinkSync(join(programs, 'redis-server.js'), join(folder, 'redis-server'));
  // On this machine, the real program may be in another folder than on Debian.
  const real = spawnSync('sh', ['-c', 'command -v redis-cli'], { encoding: 'utf8' }).stdout.trim();
  const script = fs.readFileSync(join(programs, 'redis-cli.sh'), 'utf8');
  const moved = script.replace('/usr/bin/redis-cli', `'${real}'`);
  fs.writeFileSync(join(folder, 'redis-cli'), moved, { mode: 0o755 });
  onTestFinished(() => fs.rmSync(folder, { recursive: true }));
});

test('the server warns that it is open, grants a lock, and exits with 0 on SIGTERM', async () => {
  const server = await startServer('--loglevel', 'warning', '--save', '10', '1');
  expect(server.output()).toContain(warning);
  const output = expect.stringMatching(/^\d{13,14}\n$/);
  expect(await cli('KLOCK', 'report', 'me', '60000')).toEqual({ code: 0, output });
  server.child.kill('SIGTERM');
  expect(await server.exited).toMatchObject({ code: 0 });
  expect(await cli('ping')).toMatchObject({ code: 1 });
});

test('a password closes the server, and the probe without one still succeeds', async () => {
  const options = ['--requirepass secret', '--save 1 1 ', '--appendonly yes'];
  const server = await startServer('redis-server', ...options);
  expect(server.output()).not.toContain(warning);
  expect(await cli('ping')).toEqual({ code: 0, output: expect.stringMatching(/^NOAUTH/) });
  expect(await cli('-a', 'wrong', 'ping')).toMatchObject({ code: 0 });
  for (const login of [
    ['-a secret'],
    ['--raw', '-h', '127.0.0.1', `-p${port}`, '-asecret', '--'],
    ['-a', 'secret', '--no-auth-warning', '-n', '1'],
    ['--pass', 'secret'],
    ['-u', `redis://default:secret@127.0.0.1:${port}`],
  ]) {
    expect(await cli(...login, 'ping'), login.join()).toEqual({ code: 0, output: 'PONG\n' });
  }
  expect(await cli('-a secret', 'echo', '-a $b')).toEqual({ code: 0, output: '-a $b\n' });
  const loader = start('redis-cli', '-a', 'secret');
  loader.child.stdin.end('SET n 1\nINCR n\n');
  expect(await loader.exited).toEqual({ code: 0, output: 'OK\n2\n' });
  expect(await cli('-a secret', 'shutdown')).toEqual({ code: 0, output: '' });
});

test("a file overrides the image's variables, and an option overrides the file", async () => {
  fs.writeFileSync(join(folder, 'redis.conf'), 'protected-mode yes\ntimeout 100\nhz 20\n');
  const ignored = ['--appendonly', 'no', '--maxmemory-policy', 'allkeys-lru'];
  const server = await startServer('redis.conf', '--timeout', '200', ...ignored);
  expect(server.output()).toMatch(/Ignoring .* appendonly, maxmemory-policy\n/);
  const { output } = await cli('CONFIG', 'GET', 'protected-mode', 'timeout');
  expect(output).toBe('protected-mode\nyes\ntimeout\n200\n');
  expect(server.output()).not.toContain(warning);
  expect(server.output()).toMatch(/ignoring .* hz/);
});

test('the server refuses the options that it refuses in a file', async () => {
  const options = '--replicaof 127.0.0.1 1 --apendonly no';
  fs.writeFileSync(join(folder, 'redis.conf'), options.replaceAll('--', '\n'));
  for (const args of [options.split(' '), ['redis.conf']]) {
    const { code, output } = await start(...args).exited;
    expect(code).toBe(exitCodes.usage);
    expect(output).toMatch(/'replicaof' is not supported.*\n.*'apendonly'/);
  }
});

test('a file that asks only for a Unix socket is refused', async () => {
  fs.writeFileSync(join(folder, 'redis.conf'), 'port 0\nunixsocket redis.sock\n');
  const server = start('redis.conf');
  await expect.poll(() => server.output()).toContain("'unixsocket' is not supported");
  expect(server.output()).not.toContain('Ready to accept connections');
});

test('an option gets the warning that a file would get', async () => {
  expect((await startServer('--requirepass', 'abc ')).output()).toContain('the password includes');
});

async function startServer(...args: string[]) {
  const server = start(...args);
  await expect
    .poll(server.output, { timeout: 60_000 })
    .toContain('* Ready to accept connections\n');
  return server;
}

function cli(...args: string[]) {
  return start('redis-cli', ...args).exited;
}

function start(...args: string[]) {
  const env = {
    ...productEnvironment(),
    PATH: `${folder}:${process.env.PATH}`,
    FENCEPOST_PORT: String(port),
    FENCEPOST_HTTP_PORT: '0',
    FENCEPOST_DATA: join(folder, 'data'),
    FENCEPOST_PROTECTED_MODE: 'no',
  };
  const child = spawn(join(programs, 'entrypoint.sh'), args, { cwd: folder, env });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (bytes) => {
      output += bytes;
    });
  }
  const exited = once(child, 'close').then(([code]) => ({ code, output }));
  onTestFinished(async () => {
    child.kill('SIGKILL');
    await exited;
  });
  return { child, exited, output: () => output };
}
