import { once } from 'node:events';
import { type AddressInfo, connect } from 'node:net';
import { OpenAPIHono } from '@hono/zod-openapi';
import { expect, onTestFinished, test, vi } from 'vitest';
import { HttpServer } from '../../src/http/http-server.ts';
import type { App } from '../../src/http/types.ts';
import { pauseProcess } from '../harness/real-time.ts';

vi.mock('../../src/base/limits.ts', async (load) => {
  const { limits } = await load<typeof import('../../src/base/limits.ts')>();
  return { limits: { ...limits, httpHeadersMs: 200, httpRequestMs: 200 } };
});

const request = 'POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nbody';

/** Resolves when the server has read the text. */
async function begin(text: string) {
  const app: App = new OpenAPIHono();
  app.post('/', async (c) => c.text(await c.req.text().catch(() => '')));
  const server = new HttpServer(app).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const socket = connect((server.address() as AddressInfo).port, '127.0.0.1').setNoDelay();
  onTestFinished(() => {
    socket.on('error', () => {}).destroy();
    server.close();
  });
  const response = once(socket, 'data').then(String);
  const [[accepted]] = await Promise.all([once(server, 'connection'), once(socket, 'connect')]);
  socket.write(text);
  if (text !== '') await once(accepted, 'data');
  return { socket, accepted, response };
}

const splits = [0, 10, request.length - 2];

test.each(splits)('a request whose end after %i bytes arrives in a pause runs', async (at) => {
  const { socket, response } = await begin(request.slice(0, at));
  socket.write(request.slice(at));
  pauseProcess(400);
  expect(await response).toMatch(/^HTTP\/1.1 200/);
});

test.each(splits)('a request that stops after %i bytes times out', async (at) => {
  const { response } = await begin(request.slice(0, at));
  expect(await response).toMatch(/^HTTP\/1.1 408/);
});

test('an idle connection has no timeout that a pause could trigger', async () => {
  const { accepted, response } = await begin(request);
  expect(await response).toMatch(/^Connection: keep-alive/m);
  expect(accepted.timeout ?? 0).toBe(0);
});

test.each([
  [400, 'no request\r\n'],
  [431, `GET /${'x'.repeat(66_000)} HTTP/1.1\r\n\r\n`],
])('a bad request gets %i', async (status, text) => {
  expect(await (await begin(text)).response).toContain(`HTTP/1.1 ${status} `);
});
