import { createHash } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Connection } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* Tests the warnings and metrics for refused commands and rollbacks on a real server. */

let server: ServerProcess;
let client: Connection;
let httpPort: number;

beforeAll(async () => {
  httpPort = await findFreePort();
  server = await startServer({ args: ['--http-port', String(httpPort), '--log-format', 'json'] });
  client = await Connection.open(server.port);
  await client.send('CLIENT', 'SETNAME', 'billing');
  // On a busy machine, the time limit must not precede the limit under test.
  expect(await client.send('CONFIG', 'SET', 'command-time-limit', '1000')).toBe('OK');
});

afterAll(async () => {
  client?.close();
  await server?.stop();
});

type Line = Readonly<Record<string, unknown>>;

function warningsWith(field: string, value: string): readonly Line[] {
  const lines = server.output.split('\n').slice(0, -1);
  return lines
    .filter((line) => line.startsWith('{'))
    .map((line): Line => JSON.parse(line))
    .filter((line) => line.level === 'warn' && line[field] === value);
}

/** Returns the values of a metric by the value of its label. */
async function scrape(metric: string): Promise<Record<string, number>> {
  const text = await (await fetch(`http://127.0.0.1:${httpPort}/metrics`)).text();
  const samples = text.matchAll(new RegExp(`^${metric}\\{\\w+="(.*)"\\} (\\d+)$`, 'gm'));
  return Object.fromEntries([...samples].map(([, label, value]) => [label, Number(value)]));
}

const sender = { client: expect.stringMatching(/^127\.0\.0\.1:\d+$/), name: 'billing' };
const sha1Of = (script: string) => createHash('sha1').update(script).digest('hex');

describe('a missing Redis command', () => {
  const counts = () => scrape('fencepost_missing_commands_total');

  test('is counted for every call, and logged once with its client', async () => {
    await client.sendAll(Array.from({ length: 1_000 }, () => ['xAdd', 's', '*', 'a', 'secret']));
    expect(await counts()).toMatchObject({ xadd: 1_000 });
    await expect.poll(() => warningsWith('command', 'XADD')).toMatchObject([sender]);
    expect(server.output).not.toContain('secret');
  });

  test('is reported as a subcommand, and in a transaction', async () => {
    await client.sendAll([['MEMORY', 'doctor'], ['MULTI'], ['XGROUP', 'CREATE'], ['EXEC']]);
    expect(await counts()).toMatchObject({ 'memory|doctor': 1, 'xgroup|create': 1 });
    await expect.poll(() => warningsWith('command', 'XGROUP CREATE')).toMatchObject([sender]);
    expect(warningsWith('command', 'MEMORY DOCTOR')).toMatchObject([sender]);
  });

  test('is reported if a script hides the error', async () => {
    const script = "redis.pcall('pfadd', KEYS[1], 'x') return 1";
    expect(await client.send('EVAL', script, '1', 'visits\n')).toBe(1);
    expect(await counts()).toMatchObject({ pfadd: 1 });
    await expect
      .poll(() => warningsWith('command', 'PFADD'))
      .toMatchObject([{ ...sender, script: sha1Of(script), key: 'visits\n' }]);
  });

  test('probes and invented names create neither warnings nor labels', async () => {
    const before = await counts();
    await client.sendAll([
      ['CLIENT', 'CAPA', 'redirect'],
      ['WAITAOF', '0', '0', '0'],
      ['NOSUCH'],
      ['CLIENT', 'NOSUCH'],
      ['client|list'],
      ['JSON.one'],
      ['JSON.two'],
    ]);
    expect(await counts()).toEqual({ ...before, 'json.*': 2 });
    await expect.poll(() => warningsWith('command', 'JSON.*')).toHaveLength(1);
    expect(server.output).not.toMatch(/CAPA|WAITAOF|NOSUCH/);
  });
});

describe('a script that needs a part of Lua that Fencepost lacks', () => {
  const count = async () => (await scrape('fencepost_refused_commands_total')).unsupported ?? 0;

  test('is reported once per run, even if `pcall` hides the errors', async () => {
    const before = await count();
    const script = 'for i = 1, 5 do pcall(function() return coroutine.wrap end) end return 1';
    expect(await client.send('EVAL', script, '1', 'report', 'secret')).toBe(1);
    expect(await count()).toBe(before + 1);
    const error = "ERR Fencepost doesn't support 'coroutine' in scripts";
    await expect
      .poll(() => warningsWith('script', sha1Of(script)))
      .toMatchObject([{ ...sender, reason: 'unsupported', command: 'EVAL', key: 'report', error }]);
  });

  test('is counted once if the client gets the error, and a typing mistake is not', async () => {
    const before = await count();
    expect(await client.send('EVAL', 'return coroutine', '0')).toBeInstanceOf(Error);
    expect(await client.send('EVAL', 'return corutine', '0')).toBeInstanceOf(Error);
    expect(await count()).toBe(before + 1);
  });
});

describe('over HTTP', () => {
  const counts = () => scrape('fencepost_refused_commands_total');

  test('a refused command is reported with its key', async () => {
    await client.send('CONFIG', 'SET', 'max-ttl', '1');
    const { status } = await fetch(`http://127.0.0.1:${httpPort}/v1/locks/nightly`, {
      method: 'PUT',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ owner: 'ann', ttlMs: 60_000 }),
    });
    await client.send('CONFIG', 'SET', 'max-ttl', '0');
    expect(status).toBe(400);
    expect(await counts()).toMatchObject({ max_ttl: 1 });
    await expect
      .poll(() => warningsWith('reason', 'max_ttl'))
      .toMatchObject([{ client: sender.client, key: 'nightly' }]);
  });

  test('a request for which the port has no room is reported', async () => {
    const open = () => fetch(`http://127.0.0.1:${httpPort}/v1/events`);
    const responses = await Promise.all(
      Array.from({ length: limits.httpEventStreamCountMax + 1 }, open),
    );
    await Promise.all(responses.map(({ body }) => body?.cancel()));
    expect(await counts()).toMatchObject({ count: 1 });
    await expect
      .poll(() => warningsWith('reason', 'count'))
      .toMatchObject([{ client: sender.client, path: '/v1/events' }]);
  });
});

describe('a rollback is counted once and logged', () => {
  const megabyte = "string.rep('x', 1000000)";
  const evalOf = (script: string) => ['EVAL', script, '1', 'report'];
  const write = `redis.call('set', KEYS[1], 'x')`;
  const repeated = (count: number, args: (at: number) => string[]) => [
    ['MULTI'],
    ['SET', 'report', 'x'],
    ...Array.from({ length: count }, (_, at) => args(at)),
    ['EXEC'],
  ];
  const value = 'x'.repeat(1_000_000);

  async function expectRollback(limit: string, requests: readonly string[][]): Promise<void> {
    const before = await scrape('fencepost_rollbacks_total');
    expect((await client.sendAll(requests)).at(-1)).toBeInstanceOf(Error);
    expect(await client.send('EXISTS', 'report')).toBe(0);
    const after = await scrape('fencepost_rollbacks_total');
    expect(after).toEqual({ ...before, [limit]: Number(before[limit]) + 1 });
    const [command, source = ''] = requests.at(-1) ?? [];
    const script = command === 'EVAL' && { script: sha1Of(source), key: 'report' };
    await expect
      .poll(() => warningsWith('limit', limit).filter((line) => line.command === command))
      .toMatchObject([{ ...sender, ...script }]);
  }

  test.each([
    ['written_bytes', `${write} for i = 1, 20 do redis.call('set', i, ${megabyte}) end`],
    ['reply_size', `${write} local s = ${megabyte} return {s, s, s, s, s, s, s, s, s}`],
    ['script_memory', `${write} local t = {} for i = 1, 200 do t[i] = ${megabyte} .. i end`],
  ])('for a script that exceeds %s', (limit, script) => expectRollback(limit, [evalOf(script)]));

  test('for a transaction that writes or returns too much', async () => {
    await expectRollback(
      'written_bytes',
      repeated(20, (at) => ['SET', `k${at}`, value]),
    );
    await client.send('SET', 'large', value);
    await expectRollback(
      'reply_size',
      repeated(9, () => ['GET', 'large']),
    );
  });

  test('for a script and a transaction that take too long', async () => {
    await client.send('CONFIG', 'SET', 'command-time-limit', '20');
    const endless = evalOf(`${write} while true do end`);
    await expectRollback('time', [endless]);
    await expectRollback('time', [['MULTI'], endless, ['EXEC']]);
    await client.send('CONFIG', 'SET', 'command-time-limit', '1000');
  });

  test('for a script and a transaction while memory is full', async () => {
    expect(await client.send('CONFIG', 'SET', 'maxmemory', '1')).toBe('OK');
    // Connections may now use only 1 MiB, so a larger request could be evicted while it arrives.
    const smaller = value.slice(0, 200_000);
    await expect.poll(() => client.send('SET', 'probe', smaller)).toBeInstanceOf(Error);
    await expectRollback('maxmemory', [
      evalOf(`redis.call('del', 'large') redis.call('set', KEYS[1], ${megabyte})`),
    ]);
    await expectRollback(
      'maxmemory',
      repeated(1, () => ['SET', 'k', smaller]),
    );
  });

  test("but not for a script's own error", async () => {
    const before = await scrape('fencepost_rollbacks_total');
    expect(await client.send(...evalOf("error('no')"))).toBeInstanceOf(Error);
    expect(await scrape('fencepost_rollbacks_total')).toEqual(before);
  });
});
