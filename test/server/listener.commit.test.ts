import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { afterEach, describe, expect, test } from 'vitest';
import { FencepostError } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { ConnectionBudget } from '../../src/server/connection-budget.ts';
import type { Listener, ListenerSettings } from '../../src/server/listener.ts';
import { pauseProcess } from '../harness/real-time.ts';
import { findOutsideAddress, lacks } from '../harness/requirements.ts';
import { openListener } from './open-listener.ts';
import { TestServer } from './test-server.ts';

const listeners: Listener[] = [];

afterEach(async () => {
  await Promise.all(listeners.splice(0).map((listener) => listener.stop(0)));
});

async function listen(
  server = new TestServer(),
  settings: Partial<ListenerSettings> = {},
  hosts: readonly string[] = ['127.0.0.1'],
): Promise<Listener> {
  const listener = await openListener({
    hosts,
    port: 0,
    settings: {
      maxClients: 100,
      timeoutSeconds: 0,
      protectedMode: true,
      passwordRequired: false,
      heldBytesMax: 2 ** 30,
      ...settings,
    },
    services: server.services,
    budget: new ConnectionBudget(() => Infinity).addPort(),
    keepAlive: { add: () => {}, follow: () => () => {} },
  });
  listeners.push(listener);
  return listener;
}

function portOf(listener: Listener): number {
  return listener.addresses[0]?.port ?? 0;
}

function dial(listener: Listener, host = '127.0.0.1'): Socket {
  return connect({ host, port: portOf(listener) });
}

async function readToEnd(socket: Socket): Promise<string> {
  let text = '';
  socket.on('data', (chunk) => {
    text += chunk.toString('latin1');
  });
  await once(socket, 'close');
  return text;
}

async function exchange(socket: Socket, line: string): Promise<string> {
  socket.write(`${line}\r\n`);
  const [chunk] = await once(socket, 'data');
  return String(chunk);
}

describe('a listener', () => {
  test('accepts connections and records their addresses', async () => {
    const server = new TestServer();
    const listener = await listen(server);
    const socket = dial(listener);
    expect(await exchange(socket, 'PING')).toBe('+PONG\r\n');
    const [session] = [...server.registry.all()];
    expect(session?.peerAddress).toBe(`127.0.0.1:${socket.localPort}`);
    expect(session?.localAddress).toBe(`127.0.0.1:${portOf(listener)}`);
    socket.destroy();
  });

  test('listens on the same port on all hosts', async () => {
    const listener = await listen(new TestServer(), {}, ['127.0.0.1', '127.0.0.2', '-192.0.2.1']);
    expect(listener.addresses.map(({ host }) => host)).toEqual(['127.0.0.1', '127.0.0.2']);
    for (const { host, port } of listener.addresses) {
      const socket = connect({ host, port });
      expect(await exchange(socket, 'PING')).toBe('+PONG\r\n');
      socket.destroy();
    }
  });

  test('rejects clients beyond maxclients, except for a few local ones', async () => {
    const server = new TestServer();
    const listener = await listen(server, { maxClients: 1 });
    const clients = Array.from({ length: 1 + limits.operatorSessionCountMax }, () =>
      dial(listener),
    );
    for (const client of clients) expect(await exchange(client, 'PING')).toBe('+PONG\r\n');
    expect(await readToEnd(dial(listener))).toBe('-ERR max number of clients reached\r\n');
    expect(server.events).toContain('refused: maxclients');
    for (const client of clients) client.destroy();
    while (server.registry.size > 0) await turn();
    const next = dial(listener);
    expect(await exchange(next, 'PING')).toBe('+PONG\r\n');
    next.destroy();
  });

  test('closes unauthenticated connections when maxclients is reached', async () => {
    const server = new TestServer({ password: 'secret' });
    const maxClients = 3 - limits.operatorSessionCountMax;
    const listener = await listen(server, { maxClients, passwordRequired: true });
    const login = async (): Promise<Socket> => {
      const client = dial(listener);
      expect(await exchange(client, 'AUTH secret')).toBe('+OK\r\n');
      return client;
    };
    const clients = [await login()];
    const unauthenticated = [dial(listener), dial(listener)];
    for (const connection of unauthenticated) await exchange(connection, 'PING');
    // The unauthenticated clients still have time to log in, so they aren't closed yet.
    expect(await readToEnd(dial(listener))).toBe('-ERR max number of clients reached\r\n');
    server.wallMs += limits.loginMs;
    clients.push(await login(), await login());
    expect(server.registry.size).toBe(3);
    expect(await readToEnd(dial(listener))).toBe('-ERR max number of clients reached\r\n');
    for (const client of clients) client.destroy();
  });

  test('exempts the sessions of HTTP requests from the idle timeout', async () => {
    const server = new TestServer();
    const listener = await listen(server, { timeoutSeconds: 1 });
    const socket = dial(listener);
    await exchange(socket, 'PING');
    listener.connect({ receive: () => {}, close: () => {} }, socket);
    expect(server.registry.size).toBe(2);
    server.wallMs += 2_000;
    await readToEnd(socket);
    expect(server.events.filter((event) => event.startsWith('closed'))).toEqual([
      'closed 1: idle timeout',
    ]);
    expect(server.registry.size).toBe(1);
  });

  test('reads the requests of a pause before it closes idle connections', async () => {
    const server = new TestServer();
    const socket = dial(await listen(server, { timeoutSeconds: 1 }));
    await exchange(socket, 'PING');
    const reply = Promise.race([exchange(socket, 'PING'), readToEnd(socket)]);
    server.wallMs += 2_000;
    pauseProcess(400);
    expect(await reply).toBe('+PONG\r\n');
    socket.destroy();
  });

  test('listens on all IPv4 and IPv6 addresses, if IPv6 is available', async () => {
    for (const hosts of [
      ['*', '-::'],
      ['-::', '0.0.0.0'],
    ]) {
      const listener = await listen(new TestServer(), {}, hosts);
      const families = listener.addresses.map(({ host }) => host).sort();
      expect(['0.0.0.0', '0.0.0.0 ::']).toContain(families.join(' '));
      const socket = dial(listener);
      expect(await exchange(socket, 'PING')).toBe('+PONG\r\n');
      socket.destroy();
    }
  });

  test('fails with ADDRESS_IN_USE if the port is taken', async () => {
    const other = createServer().listen(0, '127.0.0.1');
    await once(other, 'listening');
    const address = other.address();
    const port = typeof address === 'object' ? (address?.port ?? 0) : 0;
    await expect(openAt('127.0.0.1', port)).rejects.toMatchObject({ code: 'ADDRESS_IN_USE' });
    other.close();
  });

  test.each(['192.0.2.1', 'no-such-host.invalid'])(
    'fails with ADDRESS_UNAVAILABLE for %s',
    async (host) => {
      const failure = await openAt(host, 0).catch((reason: unknown) => reason);
      expect(failure).toBeInstanceOf(FencepostError);
      expect(failure).toMatchObject({ code: 'ADDRESS_UNAVAILABLE' });
    },
  );
});

describe('protected mode', () => {
  const outside = findOutsideAddress();

  test.skipIf(lacks('network'))('accepts only local clients while no password is set', async () => {
    const server = new TestServer();
    const listener = await listen(server, {}, ['*']);
    const local = dial(listener);
    expect(await exchange(local, 'PING')).toBe('+PONG\r\n');
    expect(await readToEnd(dial(listener, outside))).toMatch(/^-DENIED .+\r\n$/);
    expect(server.events).toContain('refused: protected mode');
    local.destroy();
  });

  test.skipIf(lacks('network')).each([{ passwordRequired: true }, { protectedMode: false }])(
    'accepts remote clients with %j',
    async (settings) => {
      const listener = await listen(new TestServer(), settings, ['*']);
      const socket = dial(listener, outside);
      expect(await exchange(socket, 'nonsense')).toMatch(/^-ERR unknown command/);
      socket.destroy();
    },
  );
});

describe('stop', () => {
  test('sends pending replies, runs no new requests, and closes', async () => {
    const server = new TestServer({ holdsWrites: true });
    const listener = await listen(server);
    const socket = dial(listener);
    socket.write('SET k v\r\n');
    while (server.heldCount === 0) await turn();
    const text = readToEnd(socket);
    const stopped = listener.stop(60_000);
    socket.write('SET k w\r\n');
    await turn();
    server.commit();
    await stopped;
    expect(await text).toBe('+OK\r\n');
    expect(server.keyspace.find(0, 'k')?.value).toBe('v');
    const late = dial(listener);
    const [failure] = await once(late, 'error');
    expect(failure).toMatchObject({ code: 'ECONNREFUSED' });
  });

  test('waits for pending replies only until the timeout', async () => {
    const server = new TestServer({ holdsWrites: true });
    const listener = await listen(server);
    const socket = dial(listener);
    socket.write('SET k v\r\n');
    while (server.heldCount === 0) await turn();
    const text = readToEnd(socket);
    await listener.stop(10);
    expect(await text).toBe('');
    expect(server.registry.size).toBe(0);
  });
});

describe('maxmemory-clients', () => {
  /** Returns an ECHO request without the last byte of its argument. */
  const unfinished = (bytes: number) => `*2\r\n$4\r\nECHO\r\n$${bytes}\r\n${'x'.repeat(bytes - 1)}`;

  test('closes only the connection that uses the most memory', async () => {
    const server = new TestServer();
    const listener = await listen(server, { heldBytesMax: 1_000_000 });
    const [modest, greedy] = [dial(listener), dial(listener)];
    expect(await exchange(modest, 'PING')).toBe('+PONG\r\n');
    modest.write(unfinished(200_000));
    greedy.write(unfinished(900_000));
    // The close is a reset if the server hasn't read everything yet.
    await new Promise((resolve) =>
      greedy
        .on('error', () => {})
        .on('close', resolve)
        .resume(),
    );
    expect(greedy.bytesRead).toBe(0);
    expect(server.events).toContain(
      'closed 2: evicted because all clients together exceed maxmemory-clients',
    );
    expect(await exchange(modest, 'x')).toMatch(/^\$200000\r\nx/);
    expect(server.registry.size).toBe(1);
  });
});

function openAt(host: string, port: number): Promise<Listener> {
  const { services } = new TestServer();
  const settings: ListenerSettings = {
    maxClients: 1,
    timeoutSeconds: 0,
    protectedMode: true,
    passwordRequired: false,
    heldBytesMax: 2 ** 30,
  };
  const budget = new ConnectionBudget(() => Infinity).addPort();
  return openListener({
    hosts: [host],
    port,
    settings,
    services,
    budget,
    keepAlive: { add: () => {}, follow: () => () => {} },
  });
}

function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
