import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import { afterAll, afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import type { Login } from '../../src/client/connection/connection.ts';
import { Nodes } from '../../src/client/routing/nodes.ts';
import { hostNames } from '../../src/dial/host-name.ts';
import { NameServer } from '../dial/name-server.ts';
import { TestAuthority } from '../harness/certificates.ts';
import { findFreePort } from '../harness/free-port.ts';

const authority = new TestAuthority();
const paths = authority.issue('node');
const identity = { cert: readFileSync(paths.cert), key: readFileSync(paths.key) };
const tls = { ca: readFileSync(authority.cert) };

let names: NameServer;
let port: number;

beforeEach(async () => {
  names = new NameServer();
  port = await findFreePort();
  vi.spyOn(hostNames, 'get').mockImplementation((host) => names.hostNames.get(host));
});

afterEach(() => void vi.restoreAllMocks());

afterAll(() => authority.remove());

/** Replies to every command with `text`. */
function answer(socket: Socket, text: string): void {
  socket.on('error', () => {});
  socket.on('data', (bytes) => {
    for (const _command of String(bytes).matchAll(/\*\d+\r\n/g)) socket.write(`+${text}\r\n`);
  });
}

/** Returns the connections that the server accepts. */
async function listen(server: Server, host = '127.0.0.1'): Promise<Socket[]> {
  const sockets: Socket[] = [];
  server.on('connection', (socket) => sockets.push(socket.on('error', () => {})));
  await once(server.listen(port, host), 'listening');
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return sockets;
}

const serve = (host = '127.0.0.1'): Promise<Socket[]> =>
  listen(
    createServer((socket) => answer(socket, host)),
    host,
  );

function open(hosts: readonly string[], login: Login = {}) {
  const nodes = new Nodes(
    hosts.map((host) => `${host}:${port}`),
    { loginOf: () => login },
  );
  onTestFinished(() => nodes.close());
  return (limitMs = 60_000) => nodes.request(['GET', 'k'], { key: 'k', limitMs, patienceMs: 100 });
}

test('a slow lookup is named, made only once, and its connection is kept', async () => {
  const sockets = await serve();
  const get = open(['locks.test']);
  await expect(get(1_500)).rejects.toThrow('1500 ms, waiting for the DNS lookup of locks.test');
  names.set('locks.test', ['127.0.0.1']);
  await get();
  expect(names.asked).toEqual(['locks.test']);
  expect(sockets).toHaveLength(1);
});

test('names without an answer do not keep the client from another node', async () => {
  await serve();
  names.set('e.test', ['127.0.0.1']);
  await open(['a.test', 'b.test', 'c.test', 'd.test', 'e.test'])();
  expect(names.asked).toEqual(['a.test', 'b.test', 'c.test', 'd.test', 'e.test']);
});

test.each([undefined, 'EAI_AGAIN', 'ENOTFOUND'] as const)(
  'the client reconnects to the last good address if lookups yield %s',
  async (failure) => {
    const sockets = await serve();
    names.set('locks.test', ['127.0.0.1']);
    const get = open(['locks.test']);
    await get();
    names.set('locks.test', failure);
    sockets[0]?.destroy();
    expect((await get()).reply).toBe('127.0.0.1');
  },
);

test('a name that has moved is followed, although the old server still answers', async () => {
  const [sockets] = [await serve(), await serve('127.0.0.2')];
  names.set('locks.test', ['127.0.0.1']);
  const get = open(['locks.test']);
  await get();
  names.set('locks.test', ['127.0.0.2']);
  sockets[0]?.destroy();
  expect((await get()).reply).toBe('127.0.0.2');
});

test('the address of a name that was deleted is not used after a while', async () => {
  const sockets = await serve();
  names.set('locks.test', ['127.0.0.1']);
  const name = names.hostNames.get('locks.test');
  name.refresh();
  await expect.poll(() => name.addresses).toHaveLength(1);
  names.set('locks.test', 'ENOTFOUND');
  vi.spyOn(name, 'unconfirmedMs', 'get').mockReturnValue(3_600_000);
  await expect(open(['locks.test'])(300)).rejects.toMatchObject({ code: 'NO_REPLY' });
  expect(sockets).toEqual([]);
});

test('TLS verifies the name, not the address', async () => {
  await listen(createTlsServer(identity, (socket) => answer(socket, 'secure')));
  names.set('localhost', ['127.0.0.1']).set('other.test', ['127.0.0.1']);
  expect((await open(['localhost'], { tls })()).reply).toBe('secure');
  await expect(open(['other.test'], { tls })()).rejects.toThrow(/TLS failed: .*other.test/);
});

test('the first slow TLS handshake that completes is used from then on', async () => {
  const secure = createTlsServer(identity, (socket) => answer(socket, 'secure'));
  const sockets = await listen(createServer({ pauseOnConnect: true }));
  const get = open(['127.0.0.1'], { tls });
  const first = get();
  await expect.poll(() => sockets.length).toBe(2);
  await expect(get(1)).rejects.toThrow(/waiting for the (TLS handshake with|TCP connection to) /);
  secure.emit('connection', sockets[0]);
  await first;
  expect((await get()).reply).toBe('secure');
});
