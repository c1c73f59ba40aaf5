import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../src/index.ts';
import { addressOf } from '../../src/server/listener.ts';
import { untilInTime } from '../harness/in-time.ts';
import { LinkProxy } from '../harness/link-proxy.ts';
import { Prng } from '../harness/prng.ts';

const late =
  '-LATE the command was delayed, and its key has been written since; nothing was written\r\n';
const noReply = '';

/**
 * Starts a node that gives the listed replies to the first commands of each name, and 1 to all
 * others. After `noReply`, that connection stays silent.
 */
async function openScene(replies: Record<string, string[]>, timeoutMs = 30_000, delayMs = 0) {
  const received: { readonly name: string; readonly socket: Socket }[] = [];
  const server = createServer((socket) => {
    let isSilent = false;
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      for (const [, word] of String(bytes).matchAll(/\*\d+\r\n\$\d+\r\n(\w+)/g)) {
        const name = String(word).toUpperCase();
        received.push({ name, socket });
        const reply = replies[name]?.shift() ?? ':1\r\n';
        isSilent ||= reply === noReply;
        if (!isSilent) socket.write(reply);
      }
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const target = { host: '127.0.0.1', port: addressOf(server).port };
  const link = { nodeId: 0, listen: { ...target, port: 0 }, target, prng: new Prng(1) };
  const proxy =
    delayMs > 0 ? await LinkProxy.open({ ...link, identify: async () => 1 }) : undefined;
  proxy?.setSlowness({ delayMs, jitterMs: 0 });
  const client = new FencepostClient({ port: (proxy ?? target).port, timeoutMs });
  onTestFinished(async () => {
    await client.close();
    await proxy?.close();
    server.close();
  });
  /** Returns the connection of each command with this name. */
  const socketsOf = (name: string) =>
    received.filter((each) => each.name === name).map(({ socket }) => socket);
  return { client, socketsOf };
}

const ttlMs = 600_000;

test('an acquisition is sent again after LATE', async () => {
  const { client } = await openScene({ KLOCK: [late, ':7\r\n'] });
  expect((await client.acquire('job', { ttlMs })).token).toBe(7);
});

test('the release of a generated owner is sent again after LATE', async () => {
  const { client, socketsOf } = await openScene({ KUNLOCK: [late] });
  expect(await (await client.acquire('job', { ttlMs })).release()).toBe(true);
  expect(socketsOf('KUNLOCK')).toHaveLength(2);
});

test('the release of a chosen owner fails after LATE', async () => {
  const { client } = await openScene({ KUNLOCK: [late] });
  const lock = await client.acquire('job', { ttlMs, owner: 'worker' });
  await expect(lock.release()).rejects.toMatchObject({ code: 'LATE' });
});

test('call does not repeat a write after LATE', async () => {
  const { client, socketsOf } = await openScene({ DEL: [late] });
  await expect(client.call('DEL', 'job')).rejects.toMatchObject({ code: 'LATE' });
  expect(socketsOf('DEL')).toHaveLength(1);
});

test('call closes the connection of a write that has timed out', () =>
  untilInTime(async (attempt) => {
    const { client, socketsOf } = await openScene({ DEL: [noReply] }, attempt * 500);
    await expect(client.call('DEL', 'job')).rejects.toMatchObject({ code: 'NO_REPLY' });
    if (socketsOf('DEL').length === 0) return { tooSlow: 'the call timed out before it was sent' };
    await expect.poll(() => socketsOf('DEL')[0]?.readableEnded).toBe(true);
    return undefined;
  }));

test.for([
  ['stays open while it replies', ':1\r\n', 1],
  ['closes once it is silent', noReply, 2],
] as const)('after a call has timed out, a shared connection %s', async ([, reply, count]) => {
  const { client, socketsOf } = await openScene({ DEL: [reply] }, 1, 100);
  const options = { ttlMs, waitMs: 60_000 };
  await client.acquire('first', options);
  const deleted = client.call('DEL', 'other');
  const acquired = client.acquire('job', options);
  await expect(deleted).rejects.toThrow('the command may have run');
  await acquired;
  expect(new Set(socketsOf('KLOCK')).size).toBe(count);
  await expect.poll(() => socketsOf('DEL')[0]?.destroyed).toBe(count === 2);
});

test.each(['KLOCK', 'KUNLOCK'])(
  'the release of a chosen owner closes a connection that still has its %s',
  async (name) => {
    const { client, socketsOf } = await openScene({ [name]: [noReply] });
    const lock = await client.acquire('job', { ttlMs, owner: 'worker' });
    expect(await lock.release()).toBe(true);
    const [silent, answering] = [socketsOf(name)[0], socketsOf(name).at(-1)];
    await expect.poll(() => silent?.readableEnded).toBe(true);
    expect(answering?.readableEnded).toBe(false);
  },
);
