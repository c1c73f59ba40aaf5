import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Connection } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { HttpServer } from './http-client.ts';

let http: HttpServer;
let client: Connection;

beforeAll(async () => {
  http = await HttpServer.start();
  client = await Connection.open(http.process.port);
});

afterAll(async () => {
  client?.close();
  await http?.stop(); // no effect if the last test has stopped it
});

/** Yields the data of each message after the stream has begun. */
async function* readEvents(
  url: string,
  signal: AbortSignal,
  headers = {},
): AsyncGenerator<unknown> {
  const response = await fetch(url, { signal, headers });
  expect(response.headers.get('content-type')).toBe('text/event-stream');
  let received = '';
  for await (const chunk of response.body ?? []) {
    received += Buffer.from(chunk).toString();
    const messages = received.split('\n\n');
    received = messages.pop() ?? '';
    for (const message of messages) {
      const [content = '', id] = message.split('\nid: ');
      expect(id).toMatch(/^[0-9]+$/);
      yield content.startsWith('data: ') ? JSON.parse(content.slice('data: '.length)) : content;
    }
  }
}

test('HEAD starts no stream', async () => {
  expect((await http.ask('HEAD', '/v1/events')).status).toBe(200);
  // The socket keeps the session that has checked the login.
  const commands = String(await client.send('CLIENT', 'LIST')).match(/(?<= cmd=)\S+/g);
  expect(commands?.sort()).toEqual(['client|list', 'ping']);
});

test('events of matching locks are streamed as they happen', async () => {
  const end = new AbortController();
  await client.send('KLOCK', 'job:0', 'early', '60000');
  const events = readEvents(`${http.url}/v1/events?pattern=job:*`, end.signal);
  expect((await events.next()).value).toBe(': connected');
  await client.send('KLOCK', 'other', 'ann', '60000');
  const token = await client.send('KLOCK', 'job:1', 'ann', '60000');
  const granted = { name: 'job:1', event: 'granted', owner: 'ann', token };
  expect((await events.next()).value).toMatchObject(granted);
  await client.send('KUNLOCK', 'job:1', 'ann');
  expect((await events.next()).value).toMatchObject({ ...granted, event: 'released' });
  end.abort();
  await expect(events.next()).rejects.toThrow(/abort/);
});

test('a user sees only the locks that it may read, and their events', async () => {
  await client.send('KLOCK', 'secret:0', 'ann', '60000');
  await client.send('ACL', 'SETUSER', 'bob', 'on', 'nopass', '+@lock', '~app:*');
  await client.send('ACL', 'SETUSER', 'eve', 'on', 'nopass', '+@lock', '-khistory', '-client');
  const [bob, eve] = ['bob', 'eve'].map((name) => ({ authorization: `Bearer ${name}:` }));
  const events = readEvents(`${http.url}/v1/events`, new AbortController().signal, bob);
  expect((await events.next()).value).toBe(': connected');
  await client.send('KLOCK', 'secret:1', 'ann', '60000');
  await client.send('KLOCK', 'app:1', 'ann', '60000');
  expect((await events.next()).value).toMatchObject({ name: 'app:1', event: 'granted' });
  const { body } = await http.ask('GET', '/v1/locks', { headers: { ...bob } });
  expect(body).toMatchObject({ cursor: '0', locks: [{ name: 'app:1' }] });
  expect((await http.ask('GET', '/v1/events', { headers: { ...eve } })).status).toBe(403);
});

test.each([
  ['', { 'last-event-id': '7' }],
  ['?lastEventId=0', {}],
])(
  'a client that reconnects (%s %o) learns that it may have missed events',
  async (query, headers) => {
    const end = new AbortController();
    const events = readEvents(`${http.url}/v1/events${query}`, end.signal, headers);
    expect((await events.next()).value).toBe(': connected');
    expect((await events.next()).value).toBe('event: missed\ndata: 0');
    await client.send('KLOCK', `again${query}`, 'ann', '60000');
    expect((await events.next()).value).toMatchObject({ name: `again${query}`, event: 'granted' });
    end.abort();
  },
);

test('a flush, and more events than the history keeps, are reported as missed', async () => {
  const end = new AbortController();
  const events = readEvents(`${http.url}/v1/events?pattern=busy`, end.signal);
  expect((await events.next()).value).toBe(': connected');
  await client.send('FLUSHALL');
  expect((await events.next()).value).toBe('event: missed\ndata: 0');
  const pair = [
    ['KLOCK', 'busy', 'ann', '60000'],
    ['KUNLOCK', 'busy', 'ann'],
  ];
  await client.sendAll(Array.from({ length: 1_000 }, () => pair).flat());
  let count = 0;
  for await (const message of events) {
    if (message === 'event: missed\ndata: 1') break;
    count += 1;
  }
  expect(count).toBeLessThan(2_000);
  end.abort();
});

test('with more locks than a stream remembers, every grant is sent or counted', {
  tags: 'nightly',
}, async () => {
  const end = new AbortController();
  const events = readEvents(`${http.url}/v1/events?pattern=many:*`, end.signal);
  expect((await events.next()).value).toBe(': connected');
  const lock = (name: string) => ['KLOCK', `many:${name}`, 'ann', '600000'];
  const names = new Set<string>();
  let missedCount = 0;
  for (const round of [1, 2]) {
    const commands = Array.from({ length: 1_000 }, (_, at) => lock(`${round}:${at}`));
    // A lock that is read early has a later event than those that are read after it.
    await client.sendAll(commands);
    await client.send('KUNLOCK', `many:${round}:500`, 'ann');
    await client.sendAll([lock(`${round}:last`)]);
    while (names.size + missedCount < round * 1_001) {
      const { value } = await events.next();
      if (typeof value === 'string') missedCount += Number(value.split('data: ')[1]);
      else names.add((value as { name: string }).name);
    }
  }
  expect(names.size).toBeGreaterThanOrEqual(2_000 - missedCount);
  end.abort();
});

test("a stream's timeout doesn't cut the next request on its socket", {
  tags: 'nightly',
}, async () => {
  await client.send('ACL', 'SETUSER', 'deaf', 'on', 'nopass', '~*', '+@all', '-@pubsub');
  await client.send('KLOCK', 'taken', 'ann', '600000');
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  const send = async (path: string, options: object, body?: object) => {
    const sent = request(`${http.url}${path}`, { agent, ...options }).end(JSON.stringify(body));
    const [response] = await once(sent, 'response');
    await once(response.resume(), 'end');
    return [response.statusCode, sent.reusedSocket];
  };
  expect(await send('/v1/events', { auth: 'deaf:' })).toEqual([403, false]);
  const put = { method: 'PUT', headers: { 'content-type': 'application/json' } };
  const wait = { owner: 'bob', ttlMs: 1_000, waitMs: limits.httpEventTimeoutMs + 2_000 };
  expect(await send('/v1/locks/taken', put, wait)).toEqual([409, true]);
  agent.destroy();
});

test('a graceful stop ends streams and requests that wait', async () => {
  const events = readEvents(`${http.url}/v1/events`, new AbortController().signal);
  expect((await events.next()).value).toBe(': connected');
  const lock = { owner: 'ann', ttlMs: 60_000, waitMs: 60_000 };
  await http.ask('PUT', '/v1/locks/a', { body: lock });
  await events.next();
  const waiting = http.ask('PUT', '/v1/locks/a', { body: { ...lock, owner: 'bob' } });
  await eventually('the client waits', 10_000, async () => {
    const { body } = await http.ask('GET', '/v1/locks/a');
    return (body as { waiters: number }).waiters === 1 || undefined;
  });
  const startMs = performance.now();
  const stopped = http.stop();
  expect((await waiting).status).toBe(503);
  expect((await events.next()).done).toBe(true);
  await stopped;
  // Otherwise, the connections would be closed after 10 s.
  expectRealTimeBelow(performance.now() - startMs, 9_000);
});
