import { Redis } from 'ioredis';
// @ts-expect-error The package's exports leave out its types.
import Redlock from 'redlock';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/* Lets `npm test` show that real libraries work. The folder `compat` tests them thoroughly. */

const ttlMs = 600_000;

let server: ServerProcess;

beforeAll(async () => {
  server = await startServer();
});

afterAll(() => server?.stop());

function connect(): Redis {
  const redis = new Redis(server.port, '127.0.0.1');
  onTestFinished(() => redis.disconnect());
  return redis;
}

test('a lock of ioredis excludes another client until it is released', async () => {
  const [ann, bob] = [connect(), connect()];
  expect(await ann.set('report', 'ann', 'PX', ttlMs, 'NX')).toBe('OK');
  expect(await bob.set('report', 'bob', 'PX', ttlMs, 'NX')).toBeNull();
  expect(await ann.del('report')).toBe(1);
  expect(await bob.set('report', 'bob', 'PX', ttlMs, 'NX')).toBe('OK');
});

test('a lock of Redlock excludes another client until it is released', async () => {
  const [ann, bob] = [connect(), connect()].map((redis) => new Redlock([redis], { retryCount: 0 }));
  const lock = await ann.acquire(['invoice'], ttlMs);
  await expect(bob.acquire(['invoice'], ttlMs)).rejects.toMatchObject({ name: 'ExecutionError' });
  await lock.release();
  const next = await bob.acquire(['invoice'], ttlMs);
  expect(await connect().get('invoice')).toBe(next.value);
});
