import { afterAll, beforeAll, expect, test } from 'vitest';
import { HttpServer } from './http-client.ts';

let http: HttpServer;

beforeAll(async () => {
  http = await HttpServer.start();
});

afterAll(async () => {
  await http?.stop();
});

const lease = { owner: 'ann', ttlMs: 60_000 };

test.each([
  ['PUT', '/v1/locks/a', { ...lease, wait_ms: 5 }, "use only the body fields .*'waitMs'"],
  ['PUT', '/v1/locks/a', { ...lease, minHoldMs: 5 }, 'use only the body fields'],
  ['PUT', '/v1/locks/a', { ...lease, mode: 'shared' }, "use only .*'shared'"],
  ['PUT', '/v1/locks/a', { ...lease, db: 1 }, "use the query parameter 'db'"],
  ['PUT', '/v1/locks/a', { ...lease, name: 'b' }, 'use the path'],
  ['PUT', '/v1/locks/a', { owner: 'ann', ttl: 30 }, "use only .*'ttlMs'"],
  ['PUT', '/v1/locks/a?waitMs=5', lease, "use the body field 'waitMs', in milliseconds"],
  ['PUT', '/v1/locks/a?database=1', lease, "use only .*the query parameters 'db'"],
  ['PATCH', '/v1/locks/a', { ...lease, ifMatch: 1 }, "use only .*the header 'if-match'"],
  ['PATCH', '/v1/locks/a', { ...lease, waitMs: 5 }, 'use only'],
  ['DELETE', '/v1/locks/a', { owner: 'ann' }, "use the query parameter 'owner'"],
  ['DELETE', '/v1/locks/a?owner=ann', { db: 1 }, "use the query parameter 'db'"],
  ['DELETE', '/v1/locks/a?owner=ann', [1], 'use only the query parameters'],
  ['DELETE', '/v1/locks/a?owner=ann&token=1', undefined, "use only .*the header 'if-match'"],
  ['POST', '/v1/locks/a/force?owner=ann', { reason: 'stuck' }, "use the body field 'owner'"],
  ['POST', '/v1/locks/a/force', { reason: 'stuck', token: 1 }, "use only .*'if-match'"],
  ['GET', '/v1/locks/a/history?DB=1', undefined, "use only the query parameters 'db'"],
  ['GET', '/v1/locks?match=a*', undefined, "use only .*'pattern'"],
  ['GET', '/v1/events?patern=a*', undefined, "use only .*'pattern'"],
  ['GET', '/v1/doctor?since=1h', undefined, 'use only'],
  ['GET', '/v1/stats?node=2', undefined, 'use only'],
  ['GET', '/v1/cluster?node=2', undefined, 'use only'],
])('%s %s with %j is rejected', async (method, path, body, advice) => {
  // Node.js sends no length for the body of DELETE.
  const headers = body ? { 'content-length': String(JSON.stringify(body).length) } : {};
  expect(await http.ask(method, path, { body, headers })).toMatchObject({
    status: 400,
    body: { detail: expect.stringMatching(`has no effect: ${advice}`) },
  });
  expect((await http.ask('GET', '/v1/stats')).body).toMatchObject({ held: 0 });
});

test.each([
  ['', { token: null }],
  ['?db=1&owner=ann', { db: 1, name: 'b' }],
  ['', { db: 0 }],
  ['', { shared: false, limit: 3 }],
  ['', { shared: true, limit: null }],
  ['', { shared: null, limit: false, waitMs: null, ownerBase64: null, db: null }],
  ['', { ownerBase64: '' }],
  ['', { owner: '', ownerBase64: 'YW5u' }],
])('the query "%s" and the fields %j are accepted', async (query, fields) => {
  const body = { ...lease, ...fields };
  const extension = { ...body, shared: null, limit: null };
  expect((await http.ask('PUT', `/v1/locks/b${query}`, { body })).status).toBe(201);
  expect((await http.ask('PATCH', `/v1/locks/b${query}`, { body: extension })).status).toBe(200);
  const path = `/v1/locks/b?owner=ann&${query.slice(1).replace('owner=ann', '')}`;
  expect((await http.ask('DELETE', path)).status).toBe(204);
});

test('null stands for an absent field on every route', async () => {
  const detailOf = async (body: object) => (await http.ask('PUT', '/v1/locks/c', { body })).body;
  expect(await detailOf({ ...lease, owner: null })).toMatchObject({ detail: 'owner: is missing' });
  expect(await detailOf({ ...lease, shared: true, limit: 2 })).toMatchObject({
    detail: 'shared and limit exclude each other',
  });
  const body = { resource: 'c', owner: 'YW5u', lockId: null, expiresMs: 60_000, durability: null };
  expect((await http.ask('POST', '/v1/locks/try-lock', { body })).body).toMatchObject({ type: 0 });
  const forced = { body: { reason: 'stuck', owner: null } };
  expect((await http.ask('POST', '/v1/locks/c/force', forced)).status).toBe(204);
});

test.each(['/v1/locks?sort=age&cursor=7', '/v1/locks?db=', '/v1/locks?db=1&db=2'])(
  'GET %s is rejected',
  async (path) => {
    expect((await http.ask('GET', path)).status).toBe(400);
  },
);

test('PATCH takes the response of PUT, and its token is a condition', async () => {
  const granted = Object((await http.ask('PUT', '/v1/locks/d', { body: lease })).body);
  const extend = async (token: number) =>
    (await http.ask('PATCH', '/v1/locks/d', { body: { ...granted, ttlMs: 60_000, token } })).status;
  expect([await extend(granted.token - 1), await extend(granted.token)]).toEqual([412, 200]);
});
