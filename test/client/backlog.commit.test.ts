import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { Backlog } from '../../src/client/routing/backlog.ts';
import { FencepostClient } from '../../src/index.ts';
import { array, bulk, encodeReply, integer } from '../../src/resp/reply.ts';
import { addressOf } from '../../src/server/listener.ts';
import { repositoryFolder } from '../harness/product.ts';

const ttlMs = 600_000;
const held = encodeReply(array([bulk('ttl-ms'), integer(ttlMs)]), 2);

/** Starts a node whose replies the test can change. It records the commands about locks. */
async function startNode(replies: Record<string, string>) {
  const received: string[] = [];
  const server = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      for (const [, name = ''] of String(bytes).matchAll(/\*\d+\r\n\$\d+\r\n(\w+)/g)) {
        if (name.startsWith('K')) received.push(name);
        socket.write(replies[name] ?? ':1\r\n');
      }
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = addressOf(server);
  const client = new FencepostClient({ port, timeoutMs: 1_000 });
  onTestFinished(async () => {
    await client.close();
    server.close();
  });
  return { client, port, received };
}

test.for(['CLUSTERDOWN', 'UNCERTAIN', 'LATE'])(
  'a release that gets %s is repeated in the background until it has run',
  async (code) => {
    const replies = { KUNLOCK: `-${code} not now\r\n`, KGET: held };
    const { client, received } = await startNode(replies);
    const lock = await client.acquire('job', { ttlMs, waitMs: 60_000 });
    await expect(lock.release()).rejects.toMatchObject({ code });
    received.length = 0;
    replies.KUNLOCK = ':1\r\n';
    await expect.poll(() => received.slice(-2)).toEqual(['KGET', 'KUNLOCK']);
  },
);

test('a release is not repeated blindly once its lease may have expired', async () => {
  const { port, received } = await startNode({ KUNLOCK: '-CLUSTERDOWN\r\n', KGET: '$-1\r\n' });
  const client = new FencepostClient({ port, timeoutMs: 60_000 });
  const lock = await client.acquire('job', { ttlMs: 1_500 });
  await lock.release();
  await client.close();
  expect(received.slice(-2)).toEqual(['KUNLOCK', 'KGET']);
});

test('the release of a chosen owner is not repeated in the background', async () => {
  const { client, received } = await startNode({ KUNLOCK: '-CLUSTERDOWN\r\n' });
  const lock = await client.acquire('job', { ttlMs, waitMs: 60_000, owner: 'me' });
  await expect(lock.release()).rejects.toThrow();
  await client.close();
  expect(received).not.toContain('KGET');
});

test('a closing client tries each release once more, and a closed one tries none', () => {
  const backlog = new Backlog(() => {});
  const tried: string[] = [];
  const add = (name: string) => backlog.add({ releaseIfHeld: async () => tried.push(name) });
  add('before');
  backlog.close();
  add('during');
  backlog.stop();
  add('after');
  expect(tried).toEqual(['before', 'during']);
});

test('a busy node can still read the releases after the client has closed', async () => {
  let input = '';
  const server = createServer({ allowHalfOpen: true });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  const client = new FencepostClient({ port: addressOf(server).port });
  const acquired = client.acquire('job', { ttlMs, waitMs: 60_000 });
  const [socket] = await once(server, 'connection');
  socket.on('data', (bytes: Buffer) => {
    input += bytes;
    if (input.includes('KUNLOCK')) return;
    for (const _ of String(bytes).matchAll(/\*\d+\r\n/g)) socket.write(':1\r\n');
  });
  const released = (await acquired).release().catch(() => 'rejected');
  await Promise.all([client.close(), once(socket, 'end')]);
  expect(await released).toBe('rejected');
  // A closed socket would answer the first reply with a reset, so that later ones fail.
  socket.on('error', () => {});
  for (let count = 0; count < 20; count += 1) {
    await promisify(socket.write).call(socket, count === 0 ? ':' : '1');
    await new Promise(setImmediate);
  }
  socket.destroy();
});

test('releases are written although the process exits right after a reply', async () => {
  const { port, received } = await startNode({});
  const program = `
    const client = new (require('fencepost/client').FencepostClient)({ port: ${port} });
    const acquire = (name) => client.acquire(name, { ttlMs: ${ttlMs}, waitMs: 60_000 });
    Promise.all([...'abcdefghijklmnop'].map(acquire)).then(([first, second]) => {
      process.on('exit', () => second.release());
      first.release();
      process.exit();
    });`;
  await promisify(execFile)(process.execPath, ['-e', program], { cwd: repositoryFolder() });
  await expect.poll(() => received.filter((name) => name === 'KUNLOCK')).toHaveLength(2);
});

test("a script's release is written although it kills itself right after a reply", async () => {
  const { port, received } = await startNode({});
  const program = `
    const client = new (require('fencepost/client').FencepostClient)({ port: ${port} });
    client.acquire('a', { ttlMs: ${ttlMs}, waitMs: 60_000 }).then((lock) => {
      lock.release();
      process.kill(process.pid, 'SIGKILL');
    });`;
  const run = promisify(execFile)(process.execPath, ['-e', program], { cwd: repositoryFolder() });
  await expect(run).rejects.toMatchObject({ signal: 'SIGKILL' });
  await expect.poll(() => received).toContain('KUNLOCK');
});

test('a release in the background does not keep the process alive', {
  tags: 'nightly',
}, async () => {
  const { port, received } = await startNode({ KUNLOCK: '', KGET: '' });
  const program = `
    const { FencepostClient } = require('fencepost/client');
    const client = new FencepostClient({ port: ${port}, timeoutMs: 300 });
    client.acquire('job', { ttlMs: ${ttlMs}, waitMs: 60_000 })
      .then((lock) => lock.release())
      .catch(({ code }) => setTimeout(() => console.log(code), 2_000));`;
  const options = { cwd: repositoryFolder(), timeout: 60_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], options);
  expect([stdout, received.at(-1)]).toEqual(['NO_REPLY\n', 'KGET']);
});
