import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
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
  const body = method === 'GET' ? undefined : { owner: 'a', ttlMs: 600_000 };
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
