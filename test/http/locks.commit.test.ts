import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { HttpServer } from './http-client.ts';

let http: HttpServer;
let client: Connection;

beforeAll(async () => {
  http = await HttpServer.start();
  client = await Connection.open(http.process.port);
});

afterAll(async () => {
  client?.close();
  await http?.stop();
});

beforeEach(async () => {
  await client.send('FLUSHALL');
});

const ann = { owner: 'ann', ttlMs: 60_000 };
const bob = { owner: 'bob', ttlMs: 60_000 };

/** The two ways to send a body, which the server reads with different code. */
const framings = [
  ['declared', (body: object) => ({ 'content-length': `${JSON.stringify(body).length}` })],
  ['chunked', () => ({ 'transfer-encoding': 'chunked' })],
] as const;

async function untilWaiting(name: string, count: number): Promise<void> {
  await eventually(`${count} clients wait`, 10_000, async () => {
    const { body } = await http.ask('GET', `/v1/locks/${name}/waiters`);
    return (body as { waiters: unknown[] }).waiters.length === count || undefined;
  });
}

test('PUT acquires a lock, can be repeated, and names the holder to others', async () => {
  const created = await http.ask('PUT', '/v1/locks/a', { body: ann });
  expect(created).toMatchObject({ status: 201, body: { name: 'a', owner: 'ann' } });
  const { token } = created.body as { token: number };
  expect(created.headers.etag).toBe(`"${token}"`);
  const repeated = await http.ask('PUT', '/v1/locks/a', { body: ann });
  expect(repeated).toMatchObject({ status: 200, body: { token } });
  const refused = await http.ask('PUT', '/v1/locks/a', { body: bob });
  expect(refused).toMatchObject({ status: 409, body: { holder: { owner: 'ann', token } } });
  expect(refused.headers['content-type']).toBe('application/problem+json');
  expect(await client.send('KUNLOCK', 'a', 'ann')).toBe(1);
});

test('GET, PATCH and DELETE use the lease of the owner', async () => {
  expect((await http.ask('GET', '/v1/locks/a')).status).toBe(404);
  expect((await http.ask('PATCH', '/v1/locks/a', { body: ann })).status).toBe(404);
  await client.send('KLOCK', 'a', 'ann', '1000');
  expect((await http.ask('PATCH', '/v1/locks/a', { body: ann })).status).toBe(200);
  expect((await http.ask('PATCH', '/v1/locks/a', { body: bob })).status).toBe(409);
  expect(Number(await client.send('PTTL', 'a'))).toBeGreaterThan(50_000);
  const found = await http.ask('GET', '/v1/locks/a');
  expect(found.body).toMatchObject({ owner: 'ann', mode: 'exclusive', waiters: 0 });
  expect((await http.ask('DELETE', '/v1/locks/a?owner=bob')).status).toBe(409);
  expect((await http.ask('DELETE', '/v1/locks/a?owner=ann')).status).toBe(204);
  expect(await client.send('KGET', 'a')).toBeNull();
});

test('If-Match refuses a request with the token of an earlier lease', async () => {
  const first = await http.ask('PUT', '/v1/locks/a', { body: ann });
  await http.ask('DELETE', '/v1/locks/a?owner=ann');
  const second = await http.ask('PUT', '/v1/locks/a', { body: ann });
  const outdated = { 'if-match': String(first.headers.etag) };
  const current = { 'if-match': `"7", ${second.headers.etag}` };
  expect((await http.ask('PUT', '/v1/locks/a', { body: ann, headers: current })).status).toBe(400);
  const late = await http.ask('PATCH', '/v1/locks/a', { body: ann, headers: outdated });
  expect(late.status).toBe(412);
  expect((await http.ask('DELETE', '/v1/locks/a?owner=ann', { headers: outdated })).status).toBe(
    412,
  );
  expect((await http.ask('PATCH', '/v1/locks/a', { body: ann, headers: current })).status).toBe(
    200,
  );
  expect((await http.ask('DELETE', '/v1/locks/a?owner=ann', { headers: current })).status).toBe(
    204,
  );
  expect((await http.ask('DELETE', '/v1/locks/a?owner=ann', { headers: current })).status).toBe(
    404,
  );
});

test('waitMs waits in the queue until the lock is free', async () => {
  await http.ask('PUT', '/v1/locks/a', { body: ann });
  const late = await http.ask('PUT', '/v1/locks/a', { body: { ...bob, waitMs: 1 } });
  expect(late).toMatchObject({ status: 409, body: { holder: { owner: 'ann' } } });
  const waiting = http.ask('PUT', '/v1/locks/a', { body: { ...bob, waitMs: 60_000 } });
  await untilWaiting('a', 1);
  await http.ask('DELETE', '/v1/locks/a?owner=ann');
  expect(await waiting).toMatchObject({ status: 201, body: { owner: 'bob' } });
});

test.each(framings)('a waiter that hangs up leaves the queue (%s body)', async (_, headersOf) => {
  await http.ask('PUT', '/v1/locks/a', { body: ann });
  const end = new AbortController();
  const body = { ...bob, waitMs: 60_000 };
  const waiting = http.ask('PUT', '/v1/locks/a', {
    body,
    headers: headersOf(body),
    signal: end.signal,
  });
  await untilWaiting('a', 1);
  end.abort();
  await expect(waiting).rejects.toThrow(/abort/);
  await untilWaiting('a', 0);
  await http.ask('DELETE', '/v1/locks/a?owner=ann');
  expect((await http.ask('GET', '/v1/locks/a')).status).toBe(404);
});

test.each(framings)('a %s body may reach the limit, but not exceed it', async (_, headersOf) => {
  const ask = async (method: string, path: string, bytes: number) => {
    // A field that is null counts as absent, whatever its name.
    const fields = method === 'DELETE' ? {} : ann;
    const padding = 'x'.repeat(bytes - JSON.stringify({ ...fields, '': null }).length);
    const body = { ...fields, [padding]: null };
    const headers = { ...headersOf(body), connection: 'close' };
    return (await http.ask(method, `/v1/locks/${path}`, { body, headers })).status;
  };
  const bytesMax = limits.httpBodyBytesMax;
  expect(await ask('PUT', 'a', bytesMax + 1)).toBe(413);
  expect(await ask('PUT', 'a', bytesMax)).toBe(201);
  expect(await ask('PATCH', 'a', bytesMax + 1)).toBe(413);
  expect(await ask('POST', 'a/force', bytesMax + 1)).toBe(413);
  expect(await ask('DELETE', 'a?owner=ann', bytesMax + 1)).toBe(413);
  expect(await ask('DELETE', 'a?owner=ann', bytesMax)).toBe(204);
});

test('shared and limited locks have several holders', async () => {
  const shared = (owner: string) => ({ body: { owner, ttlMs: 60_000, shared: true } });
  expect((await http.ask('PUT', '/v1/locks/a', shared('ann'))).status).toBe(201);
  expect((await http.ask('PUT', '/v1/locks/a', shared('bob'))).status).toBe(201);
  expect((await http.ask('PUT', '/v1/locks/a', { body: { ...ann, owner: 'eve' } })).status).toBe(
    409,
  );
  const { body } = await http.ask('GET', '/v1/locks/a');
  expect(body).toMatchObject({ mode: 'shared', holders: [{ owner: 'ann' }, { owner: 'bob' }] });
  const limited = (owner: string) => ({ body: { owner, ttlMs: 60_000, limit: 1 } });
  expect((await http.ask('PUT', '/v1/locks/b', limited('ann'))).status).toBe(201);
  expect((await http.ask('PUT', '/v1/locks/b', limited('bob'))).status).toBe(409);
});

test.each(['a/b', 'two words', 'größe/✓', 'a?b#c%d', '..a', 'try-lock'])(
  'the name %s is the same on both ports',
  async (name) => {
    const path = `/v1/locks/${encodeURIComponent(name)}`;
    expect((await http.ask('PUT', path, { body: ann })).body).toMatchObject({ name });
    expect(await client.send('KUNLOCK', Buffer.from(name).toString('latin1'), 'ann')).toBe(1);
  },
);

test.for(['GET', 'DELETE'])(
  '%s with an unencoded slash looks like no free lock',
  async (method) => {
    await client.send('KLOCK', 'jobs/nightly', 'ann', '60000');
    const { status, body } = await http.ask(method, '/v1/locks/jobs/nightly?owner=ann');
    expect([status, JSON.stringify(body)]).toEqual([400, expect.stringMatching(/%2F.*-\?name=/)]);
  },
);

test('the host may be an IPv6 address in its long form', async () => {
  const headers = { host: `[0:0:0:0:0:0:0:1]:${http.process.port}` };
  expect((await http.ask('GET', '/v1/locks/a', { headers })).status).toBe(404);
});

test('db selects a database', async () => {
  await http.ask('PUT', '/v1/locks/a?db=1', { body: ann });
  expect((await http.ask('GET', '/v1/locks/a')).status).toBe(404);
  expect((await http.ask('GET', '/v1/locks/a?db=1')).status).toBe(200);
});

test('If-Match lets force spare a later lease of a lock without an owner', async () => {
  const take = () =>
    client.sendAll([
      ['DEL', 'hash'],
      ['HSET', 'hash', 'ann', '1'],
    ]);
  const force = async (etag: unknown) => {
    const request = { body: { reason: 'stuck' }, headers: { 'if-match': String(etag) } };
    return (await http.ask('POST', '/v1/locks/hash/force', request)).status;
  };
  await take();
  const { etag: earlier } = (await http.ask('GET', '/v1/locks/hash')).headers;
  await take();
  const { etag } = (await http.ask('GET', '/v1/locks/hash')).headers;
  expect([await force(earlier), await force('"x"'), await force(etag), await force(etag)]).toEqual([
    412, 412, 204, 404,
  ]);
});

test('a lock says who is blocked, and that a holder over HTTP has no connection', async () => {
  await http.ask('PUT', '/v1/locks/report', { body: { owner: 'ann', ttlMs: 60_000 } });
  await client.send('SET', 'report', 'bob', 'NX');
  const facts = {
    name: 'report',
    refusals: 1,
    holders: [{ connection: 'unknown', connectionText: expect.stringContaining('over HTTP') }],
  };
  expect((await http.ask('GET', '/v1/locks/report')).body).toMatchObject(facts);
  expect((await http.ask('GET', '/v1/locks?sort=refusals')).body).toMatchObject({ locks: [facts] });
});

test('operators can list locks, read their history, and force their release', async () => {
  for (const name of ['x', 'y', 'other']) await client.send('KLOCK', name, 'ann', '60000');
  const page = await http.ask('GET', '/v1/locks?pattern=%3F');
  const { cursor, locks } = page.body as { cursor: string; locks: { name: string }[] };
  expect([cursor, ...locks.map(({ name }) => name).sort()]).toEqual(['0', 'x', 'y']);
  const force = { body: { reason: 'stuck' } };
  expect((await http.ask('POST', '/v1/locks/x/force', force)).status).toBe(204);
  expect((await http.ask('POST', '/v1/locks/x/force', force)).status).toBe(404);
  const { body } = await http.ask('GET', '/v1/locks/x/history');
  expect(body).toMatchObject({
    events: [{ event: 'granted' }, { event: 'forced', reason: 'stuck', owner: 'ann' }],
  });
  const wrong = { body: { ...force.body, owner: 'ann' }, headers: { 'if-match': '"1"' } };
  expect((await http.ask('POST', '/v1/locks/y/force', wrong)).status).toBe(412);
  const { etag } = (await http.ask('GET', '/v1/locks/y')).headers;
  const right = { ...wrong, headers: { 'if-match': String(etag) } };
  expect((await http.ask('POST', '/v1/locks/y/force', right)).status).toBe(204);
  const cluster = await http.ask('GET', '/v1/cluster');
  expect(cluster.body).toMatchObject({
    state: 'ok',
    nodes: [{ id: 1, state: 'up', leads: 2 }],
    partitions: [
      { id: 0, leader: 1 },
      { id: 1, leader: 1, lag: 0 },
    ],
  });
});

test('a query parameter may appear only once', async () => {
  expect((await http.ask('PUT', '/v1/locks/a?db=0&db=1', { body: ann })).status).toBe(400);
  expect((await http.ask('PUT', '/v1/locks/a', { body: ann })).status).toBe(201);
  expect((await http.ask('DELETE', '/v1/locks/a?owner=ann&owner=bob')).status).toBe(400);
  expect((await http.ask('DELETE', '/v1/locks/a?owner=ann')).status).toBe(204);
});

test('invalid requests are explained', async () => {
  const short = await http.ask('PUT', '/v1/locks/a', { body: { owner: 'ann', ttlMs: 0 } });
  expect(short).toMatchObject({ status: 400, body: { detail: expect.stringMatching(/^ttlMs: /) } });
  const form = { 'content-type': 'text/plain' };
  expect(await http.ask('PUT', '/v1/locks/a', { body: ann, headers: form })).toMatchObject({
    status: 415,
    body: { detail: "the request needs the header 'Content-Type: application/json'" },
  });
  const long = { ...ann, owner: 'x'.repeat(100_000) };
  expect((await http.ask('PUT', '/v1/locks/a', { body: long })).status).toBe(413);
  expect((await http.ask('GET', '/v2')).status).toBe(404);
});
