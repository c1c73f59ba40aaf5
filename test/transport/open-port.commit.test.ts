import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { addressOf } from '../../src/server/listener.ts';
import { OpenPort } from '../../src/transport/open-port.ts';
import { adoptSocket } from '../../src/transport/socket-adoption.ts';

let port: OpenPort;

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  port = new OpenPort(createServer({ allowHalfOpen: true }).listen(0, '127.0.0.1'));
  await once(port.server, 'listening');
});

afterEach(async () => {
  vi.useRealTimers();
  await port.close();
});

async function sendEarly(): Promise<Socket> {
  const client = connect(addressOf(port.server)).on('error', () => {});
  const [accepted] = await once(port.server, 'connection');
  client.write('early');
  await once(accepted, 'readable');
  return client.resume();
}

test.each<[string, (socket: Socket) => void]>([
  ['TLS', (socket) => socket.once('readable', () => socket.end(socket.read()).resume())],
  [
    'a plain port',
    (socket) => {
      const stream = adoptSocket(socket, (bytes, length) => stream.end(bytes.subarray(0, length)));
    },
  ],
])('bytes that arrive before the server is ready reach the reader of %s', async (_name, echo) => {
  const client = await sendEarly();
  port.serve(echo);
  expect(String(await once(client, 'data'))).toBe('early');
});

test.each<[string, (client: Socket) => void]>([
  ['hangs up', (client) => client.end()],
  ['has waited too long', () => vi.advanceTimersByTime(limits.leaderWaitMs)],
  ['sends too much', (client) => client.write('x'.repeat(limits.readAheadBytesMax))],
])('the requests of a client that %s never run', async (_name, act) => {
  const client = await sendEarly();
  act(client);
  await new Promise((resolve) => client.once('close', resolve));
  const serve = vi.fn();
  port.serve(serve);
  expect(serve).not.toHaveBeenCalled();
});
