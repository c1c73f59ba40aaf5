import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { requestOf } from '../harness/request.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let server: ServerProcess;
let holder: Connection;

beforeAll(async () => {
  server = await startServer();
  holder = await Connection.open(server.port);
});

afterAll(async () => {
  holder?.close();
  await server?.stop();
});

beforeEach(async () => {
  await holder.send('FLUSHALL');
  await holder.send('KLOCK', 'a', 'holder', '60000');
});

const lockFor = (owner: string): readonly string[] => [
  ...['KLOCK', 'a', owner, '60000', 'WAIT', '60000'],
];

async function untilBlocked(count: number): Promise<void> {
  await eventually(`${count} clients are blocked`, 10_000, async () => {
    const info = String(await holder.send('INFO', 'clients'));
    return info.includes(`blocked_clients:${count}\r\n`) || undefined;
  });
}

/** Opens a connection whose client waits for the lock `a`. */
async function waitAs(owner: string): Promise<Socket> {
  const socket = connect({ host: '127.0.0.1', port: server.port });
  await once(socket, 'connect');
  socket.write(requestOf(lockFor(owner)), 'latin1');
  await untilBlocked(1);
  return socket;
}

test.each([
  ['ends its side of the connection', (socket: Socket) => void socket.end()],
  ['disconnects', (socket: Socket) => void socket.resetAndDestroy()],
])('a client that %s while it waits leaves the queue', async (_, leave) => {
  const socket = await waitAs('gone');
  socket.on('data', () => expect.unreachable('the client gets no reply'));
  const closed = once(socket, 'close');
  leave(socket);
  await closed;
  await untilBlocked(0);
  expect(await holder.send('KUNLOCK', 'a', 'holder')).toBe(1);
  expect(await holder.send('KGET', 'a')).toBeNull();
});

test('requests after a waiting one run after its reply, and others are not delayed', async () => {
  const client = await Connection.open(server.port);
  const replies = client.sendAll([lockFor('next'), ['SET', 'b', 'x'], ['PING']]);
  await untilBlocked(1);
  const other = await Connection.open(server.port);
  expect(await other.send('GET', 'b')).toBeNull();
  expect(await other.send('KLOCK', 'c', 'other', '60000')).toBeTypeOf('number');
  expect(await other.send('KUNLOCK', 'a', 'holder')).toBe(1);
  expect(await replies).toEqual([expect.any(Number), 'OK', 'PONG']);
  expect(await other.send('GET', 'a')).toBe('next');
  client.close();
  other.close();
});

test('a client that ends its side of the connection before it waits gets no lock', async () => {
  const socket = connect({ host: '127.0.0.1', port: server.port });
  const closed = once(socket, 'close');
  socket.end(requestOf(lockFor('gone')), 'latin1');
  socket.on('data', () => expect.unreachable('the client gets no reply'));
  await closed;
  expect(await holder.send('KUNLOCK', 'a', 'holder')).toBe(1);
  expect(await holder.send('KGET', 'a')).toBeNull();
});

test('CLIENT REPLY SKIP suppresses the reply to a command that waits', async () => {
  const socket = connect({ host: '127.0.0.1', port: server.port });
  const requests = [['CLIENT', 'REPLY', 'SKIP'], lockFor('next'), ['PING']];
  socket.write(requests.map(requestOf).join(''), 'latin1');
  await untilBlocked(1);
  expect(await holder.send('KUNLOCK', 'a', 'holder')).toBe(1);
  expect(String(await once(socket, 'data'))).toBe('+PONG\r\n');
  socket.destroy();
});

test('a BLPOP with many keys delays no slow requests of other clients', async () => {
  const keysOf = (prefix: string): readonly string[] =>
    Array.from({ length: limits.waitedKeyCountMax }, (_, at) => `${prefix}${at}`.padEnd(100));
  const client = await Connection.open(server.port);
  const reply = client.send('BLPOP', ...keysOf('p'), '0');
  await untilBlocked(1);
  const other = await Connection.open(server.port);
  expect(await other.send('BLPOP', ...keysOf('q'), '0.01')).toBeNull();
  expect(await other.send('EVAL', 'return 1', '0')).toBe(1);
  const [key = ''] = keysOf('p');
  expect(await other.send('RPUSH', key, 'x')).toBe(1);
  expect(await reply).toEqual([key, 'x']);
  client.close();
  other.close();
});

/** Less than the ten seconds that the server gives clients which don't read their replies. */
const stopMsMax = 9_000;

test('a server with waiting clients stops without delay', async () => {
  const socket = await waitAs('last');
  const closed = once(socket, 'close');
  const startMs = performance.now();
  expect(await server.stop()).toMatchObject({ code: 0 });
  await closed;
  expectRealTimeBelow(performance.now() - startMs, stopMsMax);
});
