import { once } from 'node:events';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createApp } from '../../src/http/app.ts';
import { HttpServer as Server } from '../../src/http/http-server.ts';
import type { Backend } from '../../src/http/types.ts';
import { addressOf } from '../../src/server/listener.ts';
import { Connection } from '../harness/connection.ts';
import { HttpServer } from './http-client.ts';

let http: HttpServer;

beforeAll(async () => {
  http = await HttpServer.start();
});

afterAll(async () => {
  await http?.stop();
});

const owner = Buffer.from('worker-1').toString('base64');
const other = Buffer.from([0xff, 0x00]).toString('base64');

async function call(action: string, body: unknown): Promise<unknown> {
  // The client library of Kahuna always sends this token.
  const headers = { authorization: 'Bearer xxx' };
  const response = await http.ask('POST', `/v1/locks/${action}`, { body, headers });
  expect(response.status).toBe(200);
  return response.body;
}

test('a lock is acquired, extended, found and released', async () => {
  const lock = { resource: 'a', owner, expiresMs: 60_000, durability: 1 };
  const locked = await call('try-lock', lock);
  expect(locked).toEqual({ type: 0, fencingToken: expect.any(Number) });
  const { fencingToken } = locked as { readonly fencingToken: number };
  expect(fencingToken).toBeGreaterThan(0);
  expect(await call('try-lock', { ...lock, owner: other })).toEqual({ type: 1, fencingToken: 0 });
  expect(await call('try-extend', lock)).toEqual({ type: 2, fencingToken });
  expect(await call('try-extend', { ...lock, owner: other })).toMatchObject({ type: 103 });
  expect(await call('get-info', { resource: 'a', durability: 1 })).toEqual({
    type: 4,
    fencingToken,
    owner,
    expires: { n: 0, l: expect.any(Number), c: 0 },
  });
  expect(await call('try-unlock', lock)).toMatchObject({ type: 3 });
  expect(await call('try-unlock', lock)).toMatchObject({ type: 102 });
  expect(await call('get-info', { resource: 'a' })).toMatchObject({ type: 102 });
});

test('owners are bytes, and readable for other clients if they are text', async () => {
  const client = await Connection.open(http.process.port);
  await call('try-lock', { resource: 'b', lockId: other, expiresMs: 60_000 });
  expect(await call('get-info', { resource: 'b' })).toMatchObject({ type: 4, owner: other });
  await call('try-lock', { resource: 'c', lockId: owner, expiresMs: 60_000 });
  expect(await client.send('KUNLOCK', 'c', 'worker-1')).toBe(1);
  client.close();
});

test('durability 0 stands for ephemeral locks', async () => {
  const client = await Connection.open(http.process.port);
  await client.send('CONFIG', 'SET', 'slowlog-log-slower-than', '0');
  const lock = { resource: 'd', owner, expiresMs: 60_000, durability: 0 };
  expect(await call('try-lock', { ...lock, durability: 7 })).toMatchObject({ type: 100 });
  expect(await call('try-lock', lock)).toMatchObject({ type: 0 });
  expect(await call('try-unlock', lock)).toMatchObject({ type: 3 });
  const log = JSON.stringify(await client.send('SLOWLOG', 'GET', '10'));
  expect(log).toContain('["KLOCK","d","worker-1","60000","EPHEMERAL"]');
  expect(log).toContain('["KUNLOCK","d","worker-1","EPHEMERAL"]');
  client.close();
});

test('invalid input has the type 100', async () => {
  expect(await call('try-lock', { resource: 'a', expiresMs: 60_000 })).toMatchObject({ type: 100 });
  expect(await call('try-lock', { resource: 'a', owner })).toMatchObject({ type: 100 });
  expect(await call('try-lock', { owner, expiresMs: 60_000 })).toMatchObject({ type: 100 });
  expect(await call('get-info', [])).toMatchObject({ type: 100 });
});

test("invalid input is explained, and Kahuna's own fields are accepted", async () => {
  const lock = { resource: 'e', owner, expiresMs: 60_000 };
  const detailOf = async (body: object) =>
    Reflect.get(Object(await call('try-lock', body)), 'detail');
  expect(await detailOf({ ...lock, owner: 'worker-1' })).toMatch(/^owner: .*base64/);
  expect(await detailOf({ ...lock, db: 1 })).toMatch(/use the query parameter 'db'/);
  expect(await detailOf({ ...lock, waitMs: 5 })).toMatch(/'waitMs' has no effect/);
  expect(await detailOf({ ...lock, lockId: 'b3RoZXI=' })).toMatch(/owner and lockId differ/);
  expect(await call('try-lock', { ...lock, consistency: 1 })).toMatchObject({ type: 0 });
});

test.each(['\xff\x00', 'base64:not base64'])(
  'the owner %j of another client is usable',
  async (bytes) => {
    const client = await Connection.open(http.process.port);
    await client.send('KLOCK', 'f', bytes, '60000');
    const lock = { resource: 'f', owner: btoa(bytes), expiresMs: 60_000 };
    expect(await call('get-info', { resource: 'f' })).toMatchObject({ owner: lock.owner });
    expect(await call('try-extend', lock)).toMatchObject({ type: 2 });
    expect(await call('try-unlock', lock)).toMatchObject({ type: 3 });
    client.close();
  },
);

test('after a change of leader, every request has the type 101', async () => {
  const backend: Backend = {
    connect: (client) => ({
      session: { authenticated: true, account: { name: 'default' }, watchedKeys: [] },
      resume: () => true,
      allows: () => true,
      submit: () => client.receive('-UNCERTAIN the leader was lost\r\n'),
      close: () => {},
    }),
    isOpen: () => true,
    checks: () => ({}),
    metrics: async () => '',
  };
  const server = new Server(createApp({ version: '', backend: () => backend, onBug: () => {} }));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const mock = new HttpServer(http.process, addressOf(server).port);
  const body = { resource: 'a', owner, expiresMs: 60_000 };
  for (const action of ['try-lock', 'try-extend', 'try-unlock', 'get-info']) {
    const response = await mock.ask('POST', `/v1/locks/${action}`, { body });
    expect(response.body).toEqual({ type: 101, fencingToken: 0 });
  }
  server.close();
});
