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
  ['PUT', '/v1/locks/a', { ...lease, wait_ms: 5 }, "body field 'waitMs', in milliseconds"],
  ['PUT', '/v1/locks/a', { ...lease, timeout: 5 }, "body field 'waitMs'"],
  ['PUT', '/v1/locks/a', { ...lease, wiatMs: 5 }, "body field 'waitMs'"],
  ['PUT', '/v1/locks/a', { ...lease, db: 1 }, "query parameter 'db'"],
  ['PUT', '/v1/locks/a', { ...lease, share: true }, "body field 'shared'"],
  ['PUT', '/v1/locks/a', { ...lease, mode: 'shared' }, "body field 'shared'"],
  ['PUT', '/v1/locks/a', { ...lease, Limit: 3 }, "body field 'limit'"],
  ['PUT', '/v1/locks/a', { ...lease, name: 'b' }, 'path'],
  ['PUT', '/v1/locks/a', { owner: 'ann', ttl: 30 }, "body field 'ttlMs'"],
  ['PUT', '/v1/locks/a?waitMs=5', lease, "body field 'waitMs'"],
  ['PUT', '/v1/locks/a?database=1', lease, "query parameter 'db'"],
  ['PATCH', '/v1/locks/a', { ...lease, ifMatch: '"1"' }, "header 'if-match'"],
  ['DELETE', '/v1/locks/a', { owner: 'ann' }, "query parameter 'owner'"],
  ['DELETE', '/v1/locks/a?owner=ann', { db: 1 }, "query parameter 'db'"],
  ['POST', '/v1/locks/a/force?owner=ann', { reason: 'stuck' }, "body field 'owner'"],
  ['POST', '/v1/locks/a/force', { reason: 'stuck', ownr: 'ann' }, "body field 'owner'"],
  ['GET', '/v1/locks/a/history?DB=1', undefined, "query parameter 'db'"],
  ['GET', '/v1/locks?match=a*', undefined, "query parameter 'pattern'"],
  ['GET', '/v1/events?patern=a*', undefined, "query parameter 'pattern'"],
])('%s %s with %j is rejected', async (method, path, body, advice) => {
  // Node.js sends no length for the body of DELETE.
  const headers = body ? { 'content-length': String(JSON.stringify(body).length) } : {};
  expect(await http.ask(method, path, { body, headers })).toMatchObject({
    status: 400,
    body: { detail: expect.stringContaining(`has no effect: use the ${advice}`) },
  });
  expect((await http.ask('GET', '/v1/stats')).body).toMatchObject({ held: 0 });
});

test.each([
  ['', { comment: 'nightly', requestId: 7, shard: 3, timestamp: 1, token: 9, wait: null }],
  ['?_=123&trace=1', {}],
  ['?db=1&owner=ann', { db: 1, name: 'b', ttl_ms: 60_000 }],
  ['', { db: 0, waitMs: 5, mode: 'exclusive' }],
  ['', { shared: false, limit: 3 }],
  ['', { shared: true, limit: null }],
  ['', { shared: null, limit: false, waitMs: null, ownerBase64: null, db: null }],
  ['', { ownerBase64: '' }],
  ['', { owner: '', ownerBase64: 'YW5u' }],
])('the query "%s" and the fields %j are accepted', async (query, fields) => {
  const body = { ...lease, ...fields };
  expect((await http.ask('PUT', `/v1/locks/b${query}`, { body })).status).toBe(201);
  expect((await http.ask('PATCH', `/v1/locks/b${query}`, { body })).status).toBe(200);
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
