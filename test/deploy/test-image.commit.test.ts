import { spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, onTestFinished, test } from 'vitest';
import { exitCodes } from '../../src/cli/exit-codes.ts';
import { findFreePort } from '../harness/free-port.ts';
import { productEnvironment, repositoryFolder } from '../harness/product.ts';

/* Runs the test image's entry point with the arguments that Testcontainers' modules pass. */

const programs = join(repositoryFolder(), 'deploy/test-image');
const warning = 'open to everyone';
let folder: string;
let port: number;

beforeEach(async () => {
  folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-image-'));
  port = await findFreePort();
  for (const name of ['redis-server', 'redis-cli']) {
    fs.symlinkSync(join(programs, `${name}.js`), join(folder, name));
  }
  onTestFinished(() => fs.rmSync(folder, { recursive: true }));
});

test('the server warns that it is open, grants a lock, and exits with 0 on SIGTERM', async () => {
  const server = await startServer('--loglevel', 'warning', '--save', '10', '1');
  expect(server.output()).toContain(warning);
  expect(await cli('KLOCK', 'report', 'me', '60000')).toEqual({ code: 0, output: '1\n' });
  server.child.kill('SIGTERM');
  expect(await server.exited).toMatchObject({ code: 0 });
  expect(await cli('ping')).toMatchObject({ code: 1 });
});

test('a password closes the server, and the probe without one still succeeds', async () => {
  const options = ['--requirepass secret', '--save 1 1 ', '--appendonly yes'];
  const server = await startServer('redis-server', ...options);
  expect(server.output()).not.toContain(warning);
  expect(await cli('ping')).toEqual({ code: 0, output: expect.stringMatching(/^NOAUTH/) });
  expect(await cli('-a secret', 'ping')).toEqual({ code: 0, output: 'PONG\n' });
});

test("a file overrides the image's variables, and an option overrides the file", async () => {
  fs.writeFileSync(join(folder, 'redis.conf'), 'protected-mode yes\ntimeout 100\nhz 20\n');
  const server = await startServer('redis.conf', '--timeout', '200');
  const { output } = await cli('CONFIG', 'GET', 'protected-mode', 'timeout');
  expect(output).toBe('protected-mode\nyes\ntimeout\n200\n');
  expect(server.output()).not.toContain(warning);
  expect(server.output()).toMatch(/ignoring .* hz/);
});

test('the server refuses each option that it cannot honour', async () => {
  const { code, output } = await start('--appendonly', 'no', '--loadmodule', 'json.so').exited;
  expect(code).toBe(exitCodes.usage);
  expect(output).toMatch(/--appendonly can only be 'yes'.*\n.*--loadmodule is not supported/);
});

test.each([
  ['a script file', ['--eval', 'script.lua']],
  ['commands on standard input', []],
  ['a subscription', ['subscribe', 'news']],
])('redis-cli refuses %s', async (_, args) => {
  const output = expect.stringContaining('Use a client library');
  expect(await cli(...args)).toEqual({ code: 1, output });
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
