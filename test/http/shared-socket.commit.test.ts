import { once } from 'node:events';
import { connect } from 'node:net';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { reservePorts } from '../harness/free-port.ts';
import { HttpServer } from './http-client.ts';

/* Node.js keeps one socket open for requests that follow each other, as a proxy does. */

let http: HttpServer;
let admin: Connection;

beforeAll(async () => {
  http = await HttpServer.start({ args: ['--requirepass', 'secret'] });
  admin = await Connection.open(http.process.port);
  await admin.send('AUTH', 'secret');
});

afterAll(async () => {
  admin?.close();
  await http?.stop();
});

async function send(method: string, path: string, login?: string, more = {}) {
  const headers = { ...(login && { authorization: `Bearer ${login}` }), ...more };
  const body = method.startsWith('P') ? { owner: 'a', ttlMs: 600_000 } : undefined;
  return await http.ask(method, `/v1/locks/${path}`, { headers, body });
}

test('a request inherits neither the user nor the database of the one before it', async () => {
  await admin.send('ACL', 'SETUSER', 'worker', 'on', '>own', '~job', '+@all');
  expect((await send('PUT', 'job?db=3', 'secret')).status).toBe(201);
  expect((await send('PUT', 'other')).status).toBe(401);
  expect((await send('PUT', 'other', 'worker:own')).status).toBe(403);
  expect((await send('PUT', 'job', 'worker:own')).status).toBe(201);
  const locks = [await send('GET', 'job?db=3', 'secret'), await send('GET', 'job', 'secret')];
  const addresses = JSON.stringify(locks).match(/"clientAddress":"[^"]+"/g);
  expect(addresses).toEqual([addresses?.[0], addresses?.[0]]);
});

test('a revoked password fails on the next request', async () => {
  await admin.send('ACL', 'SETUSER', 'leaked', 'on', '>old', '>new', '~*', '+@all');
  expect((await send('PUT', 'kept', 'leaked:old')).status).toBe(201);
  await admin.send('ACL', 'SETUSER', 'leaked', '<old');
  expect((await send('PUT', 'kept', 'leaked:old')).status).toBe(401);
  expect((await send('PUT', 'kept', 'leaked:new')).status).toBe(200);
});

test('a failed If-Match leaves no session that watches the lock', async () => {
  await send('PUT', 'watched', 'secret');
  expect((await send('PATCH', 'watched', 'secret', { 'if-match': '"0"' })).status).toBe(412);
  expect(JSON.stringify(await admin.send('CLIENT', 'LIST')).match(/ addr=/g)).toHaveLength(1);
});

/** Returns the ids of the sessions other than that of `admin`. */
async function listSessions(): Promise<readonly string[]> {
  const lines = String(await admin.send('CLIENT', 'LIST')).split('\n');
  return lines.flatMap((line) => (line.includes('cmd=client') ? [] : (/^id=\d+/.exec(line) ?? [])));
}

test('requests with the same login share a session, and PUT runs one command', async () => {
  await send('PUT', 'first?db=2', 'secret');
  const sessions = await listSessions();
  expect(sessions).toHaveLength(1);
  await admin.send('CONFIG', 'RESETSTAT');
  const statuses = [];
  for (const method of ['PUT', 'PUT', 'PATCH', 'DELETE', 'PUT'])
    statuses.push(
      (await send(method, `again?db=2${method === 'DELETE' ? '&owner=a' : ''}`, 'secret')).status,
    );
  expect(statuses).toEqual([201, 200, 200, 204, 201]);
  const calls = String(await admin.send('INFO', 'commandstats')).match(
    /(?<=cmdstat_)\w+:calls=\d+/g,
  );
  expect(calls?.sort()).toEqual(['kextend:calls=1', 'klock:calls=3', 'kunlock:calls=1']);
  expect(await listSessions()).toEqual(sessions);
});

test('a password of the same length is checked, and so is another database', async () => {
  await admin.send('ACL', 'SETUSER', 'zero', 'on', '>own', '~*', '+@all', '-select');
  expect((await send('PUT', 'same', 'zero:own')).status).toBe(201);
  expect((await send('PUT', 'same', 'zero:owl')).status).toBe(401);
  expect((await send('PUT', 'same', 'zero:own')).status).toBe(200);
  expect((await send('PUT', 'same?db=1', 'zero:own')).status).toBe(403);
});

test.each([
  ['SETUSER changing off', 401],
  ['SETUSER changing resetpass >other', 401],
  ['DELUSER changing', 401],
  ['SETUSER changing resetkeys', 403],
  ['SETUSER changing -select', 403],
  ['SETUSER changing >second', 200],
])('after ACL %s, the next request gets status %i', async (change, status) => {
  await admin.send('ACL', 'SETUSER', 'changing', 'reset', 'on', '>own', '~*', '+@all');
  expect((await send('PUT', 'changing?db=1', 'changing:own')).status).toBeLessThan(300);
  await admin.send('ACL', ...change.split(' '));
  expect((await send('PUT', 'changing?db=1', 'changing:own')).status).toBe(status);
});

test('the next request follows a changed requirepass, also if there was none', async () => {
  const statuses = [];
  for (const [from, to] of [
    ['secret', ''],
    ['', 'other'],
    ['other', 'secret'],
  ] as const) {
    statuses.push((await send('PUT', 'required', from)).status);
    await admin.send('CONFIG', 'SET', 'requirepass', to);
    if (to !== '') statuses.push((await send('PUT', 'required', from)).status);
  }
  expect(statuses).toEqual([201, 200, 401, 200, 401]);
});

test('a request succeeds after an operator has closed the session of its socket', async () => {
  await send('PUT', 'killed', 'secret');
  expect(await admin.send('CLIENT', 'KILL', 'USER', 'default', 'SKIPME', 'yes')).toBe(1);
  expect((await send('PUT', 'killed', 'secret')).status).toBe(200);
});

test('a failed If-Match does not abort the transaction of the next request', async () => {
  const tagOf = async (name: string) => String((await send('PUT', name, 'secret')).headers.etag);
  const [, tag] = [await tagOf('one'), await tagOf('two')];
  expect((await send('PATCH', 'one', 'secret', { 'if-match': '"0"' })).status).toBe(412);
  await admin.send('DEL', 'one');
  await admin.send('CONFIG', 'RESETSTAT');
  expect((await send('PATCH', 'two', 'secret', { 'if-match': tag })).status).toBe(200);
  expect(await admin.send('INFO', 'commandstats')).toContain('cmdstat_exec:calls=1,');
});

test('a holder whose socket is open counts as an HTTP client, not as connected', async () => {
  await send('PUT', 'seen', 'secret');
  const { body } = await send('GET', 'seen', 'secret');
  expect(body).toMatchObject({
    holders: [{ connection: 'unknown', connectionText: expect.stringContaining('HTTP') }],
  });
});

/** Returns a socket of its own, and a function that sends a PUT through it. */
function openSocket() {
  const socket = connect(http.port, '127.0.0.1');
  onTestFinished(() => void socket.destroy());
  const put = (name: string, fields: object = {}): void => {
    const body = JSON.stringify({ owner: 'b', ttlMs: 600_000, ...fields });
    const headers = `Authorization: Bearer secret\r\nContent-Length: ${body.length}`;
    const start = `PUT /v1/locks/${name} HTTP/1.1\r\nHost: localhost\r\n`;
    socket.write(`${start}Content-Type: application/json\r\n${headers}\r\n\r\n${body}`);
  };
  return { socket, put };
}

test.each(['is idle', 'waits'])('a kept session that %s ends with its socket', async (state) => {
  await send('PUT', 'busy', 'secret');
  const before = await listSessions();
  const { socket, put } = openSocket();
  put('own');
  await once(socket, 'data');
  const countWaiters = async () => ((await admin.send('KWAITERS', 'busy')) as unknown[]).length;
  if (state === 'waits') put('busy', { waitMs: 600_000 });
  await expect.poll(countWaiters).toBe(state === 'waits' ? 1 : 0);
  expect(await listSessions()).toHaveLength(before.length + 1);
  socket.destroy();
  await expect.poll(listSessions).toEqual(before);
  expect([await countWaiters(), await admin.send('GET', 'own')]).toEqual([0, 'b']);
});

test('two overlapping requests on one socket have a session each, and leave one', async () => {
  await send('PUT', 'taken', 'secret');
  const before = await listSessions();
  const { socket, put } = openSocket();
  let received = '';
  socket.on('data', (chunk) => {
    received += chunk;
  });
  put('taken', { waitMs: 600_000 });
  put('free');
  await expect.poll(() => admin.send('GET', 'free')).toBe('b');
  await admin.send('DEL', 'taken');
  await expect.poll(() => received.match(/HTTP\/1.1 201/g)).toHaveLength(2);
  expect(await listSessions()).toHaveLength(before.length + 1);
});

test('a kept session is no connected client, and hides no holder on its port', async () => {
  const from = { host: '127.0.0.1', localAddress: '127.0.0.1', localPort: await reservePorts(1) };
  const ask = async (port: number, text: string) => {
    const socket = connect({ ...from, port });
    onTestFinished(() => void socket.destroy());
    socket.write(text);
    await once(socket, 'data');
  };
  await ask(http.process.port, 'AUTH secret\r\nKLOCK resp c 600000\r\n');
  await expect.poll(() => admin.send('GET', 'resp')).toBe('c');
  const head = 'host: localhost\r\nauthorization: Bearer secret';
  await ask(http.port, `GET /v1/locks/resp HTTP/1.1\r\n${head}\r\n\r\n`);
  expect(JSON.stringify(await send('GET', 'resp', 'secret'))).toContain('"connection":"open"');
  expect(await admin.send('INFO', 'clients')).toContain('connected_clients:2\r');
});
