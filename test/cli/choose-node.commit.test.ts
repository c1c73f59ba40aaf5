import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { fencepostCommand } from '../harness/product.ts';
import { runMain } from '../harness/run-main.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let server: ServerProcess;
let admin: Connection;
let working = '';
let file = '';

beforeAll(async () => {
  server = await startServer();
  working = `127.0.0.1:${server.port}`;
  file = join(server.dataFolder, 'backup');
  admin = await Connection.open(server.port);
  await admin.send('ACL', 'SETUSER', 'backup', 'on', '>pw', '~*', '+fencepost|backup');
});

afterAll(async () => {
  admin.close();
  await server.stop();
});

/** Starts a node that gives one reply to every request. Without a reply, it seems frozen. */
async function startMock(reply = '') {
  const node = { address: '', received: '' };
  const mock = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      node.received += bytes;
      for (const _ of String(bytes).matchAll(/^\*/gm)) socket.write(reply);
    });
  });
  await once(mock.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void mock.close());
  node.address = `127.0.0.1:${(mock.address() as AddressInfo).port}`;
  return node;
}

const run = (nodes: readonly string[], ...args: readonly string[]) =>
  runMain(args, { env: { FENCEPOST_NODES: nodes.join() } });

test.for(['cluster status', 'doctor', 'call INCR count', 'get job'])(
  '%s skips a frozen node, and sends it no request that could run later',
  async (line) => {
    const frozen = await startMock();
    expect(await run([frozen.address, working], ...line.split(' '))).toMatchObject({ code: 0 });
    expect(frozen.received).not.toMatch(/STATUS|KDOCTOR|INCR|KGET/);
  },
);

test('a user who may only make backups skips a frozen node', { tags: 'nightly' }, async () => {
  const frozen = await startMock();
  const nodes = [frozen.address, `redis://backup:pw@${working}`];
  expect(await run(nodes, 'backup', file)).toMatchObject({ code: 0, stderr: '' });
});

test('backup skips a frozen node and one without a leader', { tags: 'nightly' }, async () => {
  const [frozen, leaderless] = [await startMock(), await startMock('-CLUSTERDOWN no leader\r\n')];
  const nodes = [frozen.address, leaderless.address, working];
  expect(await run(nodes, 'backup', file)).toMatchObject({ code: 0, stderr: '' });
  expect(frozen.received).not.toContain('BACKUP');
  expect(leaderless.received).toContain('BACKUP');
});

test('backup skips a node that rejects the login', async () => {
  const outdated = await startMock('-WRONGPASS invalid username-password pair\r\n');
  const nodes = [outdated.address, working].map((node) => `redis://backup:pw@${node}`);
  expect(await run(nodes, 'backup', file)).toMatchObject({ code: 0, stderr: '' });
  expect(await run(nodes.slice(0, 1), 'backup', file)).toMatchObject({ code: 1 });
});

test('watch skips a frozen node', { tags: 'nightly' }, async () => {
  const env = { FENCEPOST_NODES: `${(await startMock()).address},${working}` };
  const watch = new RunningProcess({ command: [process.execPath, fencepostCommand, 'watch'], env });
  onTestFinished(async () => void (await watch.end('SIGTERM')));
  const lock = () => admin.send('KLOCK', 'watched', 'me', '10');
  await expect.poll(() => lock().then(() => watch.output)).toContain('watched');
});

test("a wrong password doesn't wait for a frozen node", async () => {
  const nodes = [(await startMock()).address, `redis://backup:wrong@${working}`];
  const { code, stderr } = await run(nodes, 'call', '--timeout', '0', 'PING');
  expect([code, stderr]).toEqual([1, expect.stringContaining('WRONGPASS')]);
});

test('a denied PING counts as a reply', async () => {
  const strict = await startMock('-NOPERM denied\r\n');
  await run([strict.address, working], 'call', 'DBSIZE');
  expect(strict.received).toContain('DBSIZE');
});

test('a single server gets nothing but the command', async () => {
  const only = await startMock(':0\r\n');
  await run([only.address], 'call', 'DBSIZE');
  expect(only.received).toBe('*1\r\n$6\r\nDBSIZE\r\n');
});
