import { request } from 'node:http';
import { text } from 'node:stream/consumers';
import * as fc from 'fast-check';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { Glob } from '../../src/base/glob.ts';
import { decodeText, displayText, encodeText } from '../../src/base/lossless-text.ts';
import { anyBytes, bytesIn, invisible } from '../harness/any-bytes.ts';
import { Connection } from '../harness/connection.ts';
import { seedOf } from '../seed.ts';
import { HttpServer } from './http-client.ts';

/** The module of the dashboard. It is JavaScript, which these tests don't compile. */
const page = await import(new URL('../../dashboard/names.js', import.meta.url).href);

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

/** Sends the path and the body byte for byte. */
async function send(method: string, path: string, body?: object) {
  const headers = body === undefined ? {} : { 'content-type': 'application/json' };
  const options = { host: '127.0.0.1', port: http.port, method, path, headers };
  const response = await new Promise<import('node:http').IncomingMessage>((resolve, reject) => {
    const sent = request(options, resolve).on('error', reject);
    sent.end(body && Buffer.from(JSON.stringify(body), 'latin1'));
  });
  const content = await text(response);
  expect(content).not.toMatch(invisible);
  return { status: response.statusCode, content, body: JSON.parse(content || '{}') };
}

function percents(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString('hex').replace(/../g, '%$&');
}

/** The ways to address a lock. Each path ends where further parameters can follow. */
const forms: readonly ((name: string, part: string) => string)[] = [
  (name, part) => `/v1/locks/-${part}?nameBase64=${btoa(name)}&`,
  (name, part) => `/v1/locks/-${part}?name=${percents(name)}&`,
  (name, part) => (name ? `/v1/locks/${percents(name)}${part}?` : `/v1/locks/-${part}?name=&`),
  (name, part) => {
    const { pathname, search } = new URL(page.lockPath(decodeText(name), part), http.url);
    return `${pathname}${search || '?'}&`;
  },
];

async function useLock(name: string, owner: string, form: (typeof forms)[number]): Promise<void> {
  const path = form(name, '');
  const lease = { ownerBase64: btoa(owner), ttlMs: 60_000 };
  const { body: granted } = await send('PUT', path, lease);
  expect([bytesIn(granted, 'name'), bytesIn(granted, 'owner')]).toEqual([name, owner]);
  expect(await client.send('KEXTEND', name, owner, '60000')).toBe(granted.token);
  const { body: refused } = await send('PUT', path, { owner: 'somebody else', ttlMs: 1 });
  expect(bytesIn(refused.holder, 'owner')).toBe(owner);
  expect(refused.detail).toContain(displayText(decodeText(name)));
  const { content } = await send('GET', path);
  const lock = JSON.parse(content, page.withExactFields);
  expect([lock.name, lock.holders[0].owner]).toEqual([decodeText(name), decodeText(owner)]);
  const [pattern] = page.patternsOf(name === '' ? '""' : decodeText(name)).slice(name ? 0 : 1);
  for (const query of ['', `?pattern=${page.encodePercents(pattern)}`]) {
    const { body } = await send('GET', `/v1/locks${query}`);
    expect(body.locks.map((each: object) => bytesIn(each, 'name'))).toEqual([name]);
  }
  // A response can be sent back as a request.
  const extended = await http.ask('PATCH', forms[0]?.(name, '') ?? '', {
    body: { ...granted, ttlMs: 60_000 },
  });
  expect(extended.status).toBe(200);
  expect((await send('DELETE', `${path}owner=${percents(owner)}`)).status).toBe(204);
  expect((await send('PUT', path, { owner, ttlMs: 60_000 })).status).toBe(201);
  const force = { reason: 'owner', ownerBase64: page.base64Of(decodeText(owner)) };
  expect((await send('POST', form(name, '/force'), force)).status).toBe(204);
  expect((await send('POST', form(name, '/force'), { reason: 'owner' })).status).toBe(404);
  const { body: history } = await send('GET', form(name, '/history'));
  expect(bytesIn(history.events.at(-1), 'owner')).toBe(owner);
  expect(await client.send('DBSIZE')).toBe(0);
}

test('any name and owner can be acquired, found, extended, released and forced', async () => {
  const owners = anyBytes.filter((owner) => owner !== '');
  const property = fc.property(anyBytes, owners, fc.constantFrom(...forms), useLock);
  await fc.assert(property, { seed: seedOf(), numRuns: 60, endOnFailure: true });
});

test.each(['.', '..', '', '-', 'waiters', 'a\nb', 'App\\Jobs', 'job[1]', '%FF'])(
  'the name %j works in every form',
  async (name) => {
    for (const form of forms) await useLock(name, '\xff\x80', form);
  },
);

test('characters that a client does not encode are read as they are', async () => {
  for (const name of ['.', '..', 'App\\Jobs', '100%']) {
    await client.send('KLOCK', name, 'a=b%', '60000');
    expect((await send('DELETE', `/v1/locks/${name}?owner=a=b%`)).status).toBe(204);
  }
});

test('the longest name and the empty owner can be released', async () => {
  const name = '\xff'.repeat(16_000);
  await client.send('SET', name, '');
  expect((await send('DELETE', `/v1/locks/${percents(name)}?owner=`)).status).toBe(400);
  expect((await send('DELETE', `/v1/locks/${percents(name)}?ownerBase64=`)).status).toBe(204);
});

test.each([
  ['/v1/locks/a?name=b', { owner: 'ann' }, /name different locks/],
  ['/v1/locks/-?nameBase64=!', { owner: 'ann' }, /^nameBase64: must be base64/],
  ['/v1/locks/a', { owner: 'ann', ownerBase64: 'Ym9i' }, /^owner and ownerBase64 differ/],
  ['/v1/locks/a', { owner: '\ud800' }, /^owner: has an unpaired surrogate/],
  ['/v1/locks/a', {}, /^owner: is missing/],
])('PUT %s with %j is ambiguous', async (path, fields, detail) => {
  const response = await send('PUT', path, { ...fields, ttlMs: 1_000 });
  expect(response).toMatchObject({ status: 400, body: { detail: expect.stringMatching(detail) } });
});

test('the event stream names any lock and owner', async () => {
  const names = [...new Set(['', ...(await fc.sample(anyBytes, { seed: seedOf(), numRuns: 80 }))])];
  const response = await fetch(`${http.url}/v1/events`);
  await client.sendAll(names.map((name) => ['KLOCK', name, `${name}\xff`, '60000']));
  let received = '';
  for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    received += chunk;
    if (received.split('}\nid').length > names.length) break;
  }
  expect(received.replaceAll('\n', '')).not.toMatch(invisible);
  const events = [...received.matchAll(/^data: (\{.*)$/gm)].map(([, data]) =>
    JSON.parse(`${data}`),
  );
  const found = events.map((event) => [bytesIn(event, 'name'), bytesIn(event, 'owner')]);
  expect(found.sort()).toEqual(names.map((name) => [name, `${name}\xff`]).sort());
});

test('the log shows the exact arguments, user and script message', async () => {
  const other = await Connection.open(http.process.port);
  await other.send('ACL', 'SETUSER', 'u\xff', 'on', 'nopass', '+@all', '~*');
  await other.sendAll([
    ['AUTH', 'u\xff', 'any'],
    ['KFORCE', 'a b\xfe', '\xc2\x9b'],
    ['EVAL', 'redis.log(redis.LOG_WARNING, ARGV[1])', '0', 'one\ntwo\xff'],
  ]);
  other.close();
  await expect.poll(() => http.process.output).toContain('"one\\ntwo\\xff" source="script"');
  expect(http.process.output).toMatch(
    /command="KFORCE \\"a b\\xfe\\" \\xc2\\x9b" client=\S+ user="u\\xff"/,
  );
});

test('the dashboard shows, links and finds any name', async () => {
  const check = (bytes: string): void => {
    const name = decodeText(bytes);
    expect(page.displayText(name)).toBe(displayText(name));
    const { hash } = new URL(`http://localhost/#${page.encodePercents(name)}`);
    expect(page.decodePercents(hash.slice(1))).toBe(name);
    for (const search of bytes === '' ? ['""'] : [name, displayText(name)]) {
      const patterns: string[] = page.patternsOf(search);
      const globs = patterns.map((each) => new Glob(encodeText(each).toString('latin1')));
      expect(globs.some((glob) => glob.matches(bytes))).toBe(true);
    }
  };
  await fc.assert(fc.property(anyBytes, check), { seed: seedOf(), numRuns: 3_000 });
});
