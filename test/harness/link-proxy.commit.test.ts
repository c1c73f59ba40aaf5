import { connect, createServer, type Server, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { monotonicMs } from './elapse.ts';
import { LinkProxy } from './link-proxy.ts';
import { Prng } from './prng.ts';
import { findCaller } from './socket-owner.ts';

const host = '127.0.0.1';
const caller = 2;

let echo: Server;
let proxy: LinkProxy;
let client: Socket;
const sockets = new Set<Socket>();

beforeEach(async () => {
  echo = createServer((socket) => {
    sockets.add(socket);
    socket.on('error', () => {});
    socket.pipe(socket);
  });
  await new Promise<void>((resolve) => echo.listen({ host, port: 0 }, resolve));
  const address = echo.address();
  const port = address === null || typeof address === 'string' ? 0 : address.port;
  proxy = await LinkProxy.open({
    nodeId: 1,
    listen: { host, port: 0 },
    target: { host, port },
    prng: new Prng(1),
    identify: async () => caller,
  });
  client = connect({ host, port: proxy.port, noDelay: true });
});

afterEach(async () => {
  client.destroy();
  await proxy.close();
  for (const socket of sockets) socket.destroy();
  await new Promise((resolve) => echo.close(resolve));
});

/** Returns the reply as soon as `length` bytes have arrived. */
async function answer(length: number): Promise<string> {
  let text = '';
  return await new Promise((resolve) => {
    client.on('data', (bytes) => {
      text += bytes.toString('latin1');
      if (text.length >= length) resolve(text);
    });
  });
}

test('the proxy forwards bytes in both directions, in order', async () => {
  const sent = Array.from({ length: 200 }, (_, number) => `${number},`).join('');
  const back = answer(sent.length);
  for (const character of sent.split(',')) if (character !== '') client.write(`${character},`);
  expect(await back).toBe(sent);
});

test('a slow link delays bytes in both directions without reordering them', async () => {
  proxy.setSlowness({ delayMs: 500, jitterMs: 20 });
  const startedAtMs = monotonicMs();
  const back = answer(6);
  client.write('abc');
  client.write('def');
  expect(await back).toBe('abcdef');
  expect(monotonicMs() - startedAtMs).toBeGreaterThanOrEqual(990);
});

test.each([
  ['inward', { inward: false, outward: true }],
  ['outward', { inward: true, outward: false }],
])('a link that is cut %s holds back its bytes until it is restored', async (_, passage) => {
  const first = answer(1);
  client.write('1');
  expect(await first).toBe('1');
  proxy.setPassages(new Map([[caller, passage]]));
  let restored = false;
  const second = answer(1).then((text) => ({ text, restored }));
  client.write('2');
  // Wait until another connection is open. By then, the bytes would have arrived if the link
  // weren't cut.
  await new Promise<void>((resolve) => {
    const other = connect({ host, port: proxy.port }, () => {
      other.destroy();
      resolve();
    });
  });
  restored = true;
  proxy.setPassages(new Map());
  expect(await second).toEqual({ text: '2', restored: true });
});

test('findCaller finds the process at the other end of a connection', async () => {
  await answerOnce();
  const accepted = { localPort: proxy.port, remotePort: client.localPort };
  expect(await findCaller(accepted, [process.ppid, process.pid])).toBe(process.pid);
  expect(await findCaller(accepted, [process.ppid])).toBeUndefined();
  expect(await findCaller({ ...accepted, localPort: 1 }, [process.pid])).toBeUndefined();
});

async function answerOnce(): Promise<void> {
  const back = answer(1);
  client.write('1');
  await back;
}
