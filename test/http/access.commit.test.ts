import { once } from 'node:events';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { HttpServer } from './http-client.ts';

let open: HttpServer;
let locked: HttpServer;

beforeAll(async () => {
  open = await HttpServer.start();
  locked = await HttpServer.start({ args: ['--requirepass', 'se:cret'] });
});

afterAll(async () => {
  await open?.stop();
  await locked?.stop();
});

function basic(credentials: string) {
  return { headers: { authorization: `Basic ${Buffer.from(credentials).toString('base64')}` } };
}

test('a password is required as on the client port', async () => {
  const refused = await locked.ask('GET', '/v1/locks');
  expect(refused).toMatchObject({ status: 401, body: { code: 'NOAUTH' } });
  expect(refused.headers['www-authenticate']).toMatch(/^Basic /);
  expect((await locked.ask('GET', '/v1/locks', basic('default:se:cret'))).status).toBe(200);
  expect((await locked.ask('GET', '/v1/locks', basic(':se:cret'))).status).toBe(200);
  const bearer = { headers: { authorization: 'Bearer default:se:cret' } };
  expect((await locked.ask('GET', '/v1/locks', bearer)).status).toBe(200);
  expect((await locked.ask('GET', '/livez')).status).toBe(200);
});

test('the browser asks for a password only when a page is opened', async () => {
  const ask = async (mode: string) =>
    await locked.ask('GET', '/v1/locks', { headers: { 'sec-fetch-mode': mode } });
  expect((await ask('navigate')).headers['www-authenticate']).toMatch(/^Basic /);
  const refused = await ask('cors');
  expect(refused.status).toBe(401);
  expect(refused.headers['www-authenticate']).toBeUndefined();
  // Over plain HTTP, a browser sends no `Sec-Fetch-Mode` to another machine.
  const page = await locked.ask('GET', '/v1/user', { headers: { 'x-requested-with': 'fetch' } });
  expect([page.status, page.headers['www-authenticate']]).toEqual([401, undefined]);
});

test('the reply to a wrong password is delayed', async () => {
  const refused = { status: 401, body: { code: 'WRONGPASS' } };
  // A first or stalled request is slow without any delay, but the delay also doubles each time.
  for (let count = 0; count < 4; count += 1) {
    const startMs = performance.now();
    expect(await locked.ask('GET', '/v1/locks', basic('default:wrong'))).toMatchObject(refused);
    expect(performance.now() - startMs).toBeGreaterThanOrEqual(45 * 2 ** count);
  }
});

test('a connection that sends many requests at once is closed', async () => {
  const request = 'GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n';
  const sendAll = async (text: string): Promise<string> => {
    const socket = connect(open.port, '127.0.0.1');
    socket.write(text);
    const [first] = await once(socket, 'data');
    socket.destroy();
    return String(first).slice(0, 'HTTP/1.1 200'.length);
  };
  expect(await sendAll(request)).toBe('HTTP/1.1 200');
  expect(await sendAll(request.repeat(100))).toBe('HTTP/1.1 400');
});

test('the next request may arrive before the last response is closed', async () => {
  const request = 'GET /main.js HTTP/1.1\r\nHost: localhost\r\n';
  const socket = connect(open.port, '127.0.0.1');
  socket.write(`${request}\r\n${request}Connection: close\r\n\r\n`);
  expect((await text(socket)).match(/HTTP\/1.1 200/g)).toHaveLength(2);
});

test.each([
  ['a script of another site', { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'cors' }, 403],
  ['a subdomain', { 'sec-fetch-site': 'same-site' }, 403],
  ['an old browser on another site', { origin: 'https://example.com' }, 403],
  ['a sandboxed page', { origin: 'null' }, 403],
  ['a link', { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'navigate' }, 200],
  ['the address bar', { 'sec-fetch-site': 'none' }, 200],
  ['the dashboard', { 'sec-fetch-site': 'same-origin' }, 200],
])('a request from %s', async (_, headers, status) => {
  expect((await open.ask('GET', '/v1/locks', { headers })).status).toBe(status);
});

test('without a password, host names that a web site can have are refused', async () => {
  const statusOf = async (server: HttpServer, host: string) =>
    (await server.ask('GET', '/v1/locks', { headers: { host } })).status;
  expect(await statusOf(open, 'attacker.example.com:8379')).toBe(421);
  expect(await statusOf(open, '127.0.0.1.example.com')).toBe(421);
  expect(await statusOf(open, 'localhost:8379')).toBe(200);
  expect(await statusOf(open, 'localhost')).toBe(200);
  expect(await statusOf(open, 'localhost.example.com')).toBe(421);
  expect(await statusOf(open, '[::1]:8379')).toBe(200);
  expect(await statusOf(open, 'fencepost-0.fencepost.default.svc.cluster.local')).toBe(200);
  expect(await statusOf(locked, 'locks.example.com')).toBe(401);
});

test.each(['Digest default:se:cret', 'default:se:cret', 'Bearer'])(
  'the authorization %j is refused, even where no password is required',
  async (authorization) => {
    for (const server of [open, locked]) {
      const { status } = await server.ask('GET', '/v1/locks', { headers: { authorization } });
      expect(status).toBe(401);
    }
  },
);
