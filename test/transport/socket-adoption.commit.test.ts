import { once } from 'node:events';
import { connect, createServer, Socket } from 'node:net';
import { afterEach, describe, expect, test } from 'vitest';
import { adoptSocket } from '../../src/transport/socket-adoption.ts';

/** Both ends of a connection. */
interface Pair {
  readonly client: Socket;
  readonly adopted: Socket;
  readonly accepted: Socket;
  /**
   * Resolves when the server has closed. It stops listening once it has accepted the connection.
   */
  readonly serverClosed: Promise<unknown>;
  /** Everything the adopted socket has read. */
  text: string;
  /** Called after each read. */
  onText: () => void;
}

const opened: { destroy(): void }[] = [];

afterEach(() => {
  for (const each of opened.splice(0)) each.destroy();
});

async function openPair(early: readonly string[] = []): Promise<Pair> {
  const server = createServer({ allowHalfOpen: true, noDelay: true });
  server.listen({ host: '127.0.0.1', port: 0 });
  await once(server, 'listening');
  const address = server.address();
  const port = typeof address === 'object' ? (address?.port ?? 0) : 0;
  const client = connect({ host: '127.0.0.1', port, allowHalfOpen: true });
  const pair = await new Promise<Pair>((resolve) => {
    server.once('connection', (accepted: Socket) => {
      for (const chunk of early) accepted.push(chunk);
      const adopted = adoptSocket(accepted, (buffer, length) => {
        made.text += buffer.toString('latin1', 0, length);
        made.onText();
      });
      const serverClosed = once(server, 'close');
      server.close();
      const made: Pair = { client, adopted, accepted, serverClosed, text: '', onText: () => {} };
      resolve(made);
    });
  });
  if (client.connecting) await once(client, 'connect');
  opened.push(client, pair.adopted);
  return pair;
}

async function readUntil(pair: Pair, length: number): Promise<string> {
  await new Promise<void>((resolve) => {
    pair.onText = () => {
      if (pair.text.length >= length) resolve();
    };
    pair.onText();
  });
  return pair.text;
}

describe('an adopted socket', () => {
  test("passes received bytes to the callback instead of emitting 'data'", async () => {
    const pair = await openPair();
    expect(pair.adopted).not.toBe(pair.accepted);
    let emitted = 0;
    pair.adopted.on('data', () => {
      emitted += 1;
    });
    pair.client.write('first');
    expect(await readUntil(pair, 5)).toBe('first');
    pair.client.write('second');
    expect(await readUntil(pair, 11)).toBe('firstsecond');
    expect(emitted).toBe(0);
  });

  test('first passes on every chunk that the old socket had buffered', async () => {
    const pair = await openPair(['a', 'bc', 'def']);
    pair.client.end('g');
    await once(pair.adopted.resume(), 'end');
    expect(pair.text).toBe('abcdefg');
  });

  test('reads only its own bytes, although all sockets share a buffer', async () => {
    const pairs = await Promise.all(Array.from({ length: 20 }, () => openPair()));
    const texts = pairs.map((_, at) => String.fromCharCode(97 + at).repeat(200_000));
    for (const [at, { client }] of pairs.entries()) client.write(texts[at] ?? '');
    expect(await Promise.all(pairs.map((pair) => readUntil(pair, 200_000)))).toEqual(texts);
  });

  test('keeps the addresses of the connection, and can write', async () => {
    const { client, adopted } = await openPair();
    expect(adopted.remotePort).toBe(client.localPort);
    expect(adopted.localPort).toBe(client.remotePort);
    adopted.write('reply', 'latin1');
    const [chunk] = await once(client, 'data');
    expect(String(chunk)).toBe('reply');
  });

  test('reads nothing while it is paused', async () => {
    const pair = await openPair();
    const other = await openPair();
    pair.adopted.pause();
    await new Promise((resolve) => pair.client.write('x', resolve));
    // The byte on the other connection is sent later. Once it is read, the first byte has arrived
    // too.
    other.client.write('y');
    await readUntil(other, 1);
    expect(pair.text).toBe('');
    pair.adopted.resume();
    expect(await readUntil(pair, 1)).toBe('x');
  });

  test('can be paused within the callback, and reads the rest later', async () => {
    const pair = await openPair();
    const bytes = 1_000_000;
    let largest = 0;
    let seen = 0;
    const done = new Promise<void>((resolve) => {
      pair.onText = () => {
        largest = Math.max(largest, pair.text.length - seen);
        seen = pair.text.length;
        pair.adopted.pause();
        setImmediate(() => pair.adopted.resume());
        if (seen === bytes) resolve();
      };
    });
    pair.client.write('z'.repeat(bytes));
    await done;
    expect(largest).toBeLessThanOrEqual(64 * 1024);
  });

  test('can still write after the client has half-closed the connection', async () => {
    const pair = await openPair();
    pair.client.end('last');
    await once(pair.adopted.resume(), 'end');
    expect(pair.text).toBe('last');
    pair.adopted.end('answer');
    let text = '';
    pair.client.on('data', (chunk) => {
      text += String(chunk);
    });
    await once(pair.client, 'close');
    expect(text).toBe('answer');
  });

  test('closes when the client disconnects', async () => {
    const { client, adopted } = await openPair();
    adopted.on('error', () => {});
    const closed = new Promise((resolve) => adopted.once('close', resolve));
    client.resetAndDestroy();
    await closed;
    expect(adopted.destroyed).toBe(true);
  });

  test("doesn't prevent its server from closing", async () => {
    const { adopted, serverClosed } = await openPair();
    await serverClosed;
    expect(adopted.destroyed).toBe(false);
  });
});

describe('a socket without the expected internal handle', () => {
  test('is returned unchanged', () => {
    const socket = new Socket();
    expect(adoptSocket(socket, () => {})).toBe(socket);
    expect(socket.destroyed).toBe(false);
  });
});
