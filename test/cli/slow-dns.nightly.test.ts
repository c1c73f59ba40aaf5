import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { findFreePort } from '../harness/free-port.ts';
import { setHostRecords, slowDnsEnvironment } from '../harness/host-records.ts';
import { fencepostCommand } from '../harness/product.ts';
import { runFencepost } from '../harness/run-command.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

const folder = mkdtempSync(join(tmpdir(), 'fencepost-dns-'));
const env = slowDnsEnvironment(join(folder, 'hosts'));
const address = '127.0.0.1';
/** A process that waits for this lookup makes its test hang. */
const dead = { address, delayMs: 3_600_000, fails: true };
let server: ServerProcess;

beforeAll(async () => {
  setHostRecords(join(folder, 'hosts'), {
    'a.test': dead,
    'b.test': dead,
    'slow.test': { address, delayMs: 2_500 },
    'good.test': { address },
  });
  server = await startServer();
});

afterAll(async () => {
  await server.stop();
  rmSync(folder, { recursive: true, force: true });
});

/** Each lookup that hasn't ended has a named pipe. */
const pendingCount = (): number => readdirSync(folder).length - 1;

function run(hosts: readonly string[], ...args: readonly string[]) {
  const nodes = hosts.map((host) => `${host}:${server.port}`).join();
  return runFencepost(args, { env: { ...env, FENCEPOST_NODES: nodes } });
}

test('a job runs, and the command exits, while the lookups of two nodes hang', async () => {
  const job = ['run', '--timeout', '60s', 'job', '--', 'echo', 'done'];
  const result = await run(['a.test', 'b.test', 'good.test'], ...job);
  expect(result).toMatchObject({ code: 0, stdout: 'done\n' });
});

test('call keeps a slow connection while it tries the next node', async () => {
  const result = await run(['slow.test', 'a.test'], 'call', '--timeout', '60s', 'PING');
  expect(result).toMatchObject({ code: 0, stdout: '"PONG"\n' });
});

test.each([
  ['call', 'PING'],
  ['get', 'job'],
])('%s names the lookup that took too long', async (command, word) => {
  const { code, stderr } = await run(['a.test'], command, '--timeout', '300ms', word);
  expect(code).toBe(69);
  expect(stderr).toContain('300 ms, waiting for the DNS lookup of a.test');
});

test('a server stops while the lookups of its peers hang', async () => {
  await expect.poll(pendingCount).toBe(0);
  const peers = `1=good.test:${await findFreePort()},2=a.test:1,3=b.test:1`;
  const flags = ['--port', `${await findFreePort()}`, '--node-id', '1', '--peers', peers];
  const data = ['--data', join(server.dataFolder, 'other')];
  const command = [process.execPath, fencepostCommand, 'serve', ...flags, ...data];
  const node = new RunningProcess({ command, env });
  await expect.poll(pendingCount).toBe(2);
  expect(await node.end('SIGTERM')).toEqual({ code: 0, signal: null });
  await expect.poll(pendingCount).toBe(0);
});
