import { once } from 'node:events';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { createApp } from '../../src/http/app.ts';
import { HttpServer } from '../../src/http/http-server.ts';
import type { Backend } from '../../src/http/types.ts';

vi.mock('../../src/base/limits.ts', async (load) => {
  const { limits } = await load<typeof import('../../src/base/limits.ts')>();
  return { limits: { ...limits, httpConnectionCountMax: 20, httpRequestCountMax: 10 } };
});

/** The commands in progress. */
let commands: unknown[];
/** The reply to each command; undefined if clients have to wait. */
let reply: string | undefined;
let server: HttpServer;
let clients: Socket[];

beforeEach(async () => {
  [commands, clients, reply] = [[], [], undefined];
  const backend: Backend = {
    connect: (client) => {
      commands.push(client);
      return {
        session: { authenticated: true, account: { name: 'default' }, watchedKeys: [] },
        resume: () => true,
        allows: () => true,
        submit: () => reply !== undefined && client.receive(reply),
        close: () => commands.splice(commands.indexOf(client), 1),
      };
    },
    isOpen: () => true,
    checks: () => ({}),
    metrics: async () => '',
  };
  const onBug = (failure: Error): void => {
    throw failure;
  };
  server = new HttpServer(createApp({ version: '', backend: () => backend, onBug }));
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
});

afterEach(() => {
  for (const client of clients) client.destroy();
  server.close();
  server.closeAllConnections();
});

function portOf({ port }: AddressInfo): number {
  return port;
}

/** Opens a connection and sends the start of a request. */
async function open(path?: string): Promise<Socket> {
  const socket = connect(portOf(server.address() as AddressInfo), '127.0.0.1');
  clients.push(socket.on('error', () => {}));
  await once(socket, 'connect');
  if (path !== undefined) socket.write(`GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`);
  return socket;
}

async function statusOf(path: string): Promise<string> {
  const [response] = await once(await open(path), 'data');
  return String(response).slice('HTTP/1.1 '.length, 'HTTP/1.1 200'.length);
}

test.each([
  ['1.0', 200],
  ['1.1', 400],
])('a health check in HTTP/%s without Host gets status %i', async (version, status) => {
  const socket = await open();
  socket.write(`GET /readyz HTTP/${version}\r\n\r\n`);
  expect(String(await once(socket, 'data'))).toContain(`HTTP/1.1 ${status} `);
});

test('idle connections make room for health checks, the oldest first', async () => {
  const idle: Socket[] = [];
  for (let count = 0; count < 20; count += 1) idle.push(await open());
  idle[0]?.write('GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n');
  await once(idle[0] as Socket, 'data');
  const closed = once(idle[1] as Socket, 'close');
  expect(await statusOf('/livez')).toBe('200');
  await closed;
  expect(idle.filter(({ destroyed }) => destroyed)).toHaveLength(1);
});

test('clients that wait leave room for health checks', async () => {
  const waiting: Socket[] = [];
  for (let count = 0; count < 10; count += 1) waiting.push(await open('/v1/locks/a'));
  await vi.waitFor(() => expect(commands).toHaveLength(10));
  expect(await statusOf('/v1/locks/a')).toBe('503');
  for (let count = 0; count < 20; count += 1) await open();
  expect(await statusOf('/livez')).toBe('200');
  expect(waiting.filter(({ destroyed }) => destroyed)).toEqual([]);
  waiting[0]?.destroy();
  await vi.waitFor(() => expect(commands).toHaveLength(9));
  reply = '$-1\r\n';
  expect(await statusOf('/v1/locks/a')).toBe('404');
});

test('a request with a kept session counts towards the limit too', async () => {
  reply = '$-1\r\n';
  const socket = await open('/v1/locks/a');
  await once(socket, 'data');
  reply = undefined;
  for (let count = 0; count < 10; count += 1) await open('/v1/locks/a');
  await vi.waitFor(() => expect(commands).toHaveLength(11));
  socket.write('GET /v1/locks/a HTTP/1.1\r\nHost: localhost\r\n\r\n');
  expect(String(await once(socket, 'data'))).toContain('HTTP/1.1 503 ');
});

test('requests that wait for the reply to their login leave room for others', async () => {
  const login = 'GET /metrics HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer wrong\r\n\r\n';
  for (let count = 1; count <= 20; count += 1) {
    (await open()).write(login);
    await vi.waitFor(() => expect(commands).toHaveLength(count), { interval: 2, timeout: 30_000 });
  }
  reply = '+PONG\r\n';
  expect(await statusOf('/metrics')).toBe('200');
});

test('an event stream ends if its client stops reading', async () => {
  reply = '*0\r\n';
  const accepted = once(server, 'connection');
  const client = await open('/v1/events');
  const [socket] = (await accepted) as [Socket];
  await once(client, 'data');
  expect(commands.length).toBeGreaterThan(0);
  // Node.js emits the event if the connection has accepted no data for this long.
  expect(socket.timeout).toBe(30_000);
  socket.emit('timeout');
  await once(client, 'close');
  await vi.waitFor(() => expect(commands).toEqual([]));
});
