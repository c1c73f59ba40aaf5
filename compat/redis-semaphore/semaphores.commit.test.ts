import { randomUUID } from 'node:crypto';
import { Redis } from 'ioredis';
import {
  type LockOptions,
  MultiSemaphore,
  RedlockMultiSemaphore,
  RedlockSemaphore,
  Semaphore,
} from 'redis-semaphore';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { ServerProcess } from '../../test/harness/server-process.ts';
import { pollMs } from '../adapters/lock-client.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { startTarget } from '../harness/target.ts';

/*
 * Tests the semaphores of redis-semaphore, which store one member per permit in a sorted set. Its
 * score is the time of the last refresh, according to the clock of the client.
 */

/** Never expires during a test. */
const longMs = 60_000;
/** Short enough for a test to wait until a permit expires. */
const shortMs = 300;
const oneAttempt: LockOptions = {
  lockTimeout: longMs,
  refreshInterval: 0,
  acquireAttemptsLimit: 1,
};

type AnySemaphore = Semaphore | RedlockSemaphore;

interface SemaphoreKind {
  readonly kind: string;
  /** The semaphore has room for two holders. */
  readonly create: (redis: Redis, name: string, options: LockOptions) => AnySemaphore;
  readonly firstMember: (semaphore: AnySemaphore) => string;
}

const kinds: readonly SemaphoreKind[] = [
  {
    kind: 'Semaphore',
    create: (redis, name, options) => new Semaphore(redis, name, 2, options),
    firstMember: ({ identifier }) => identifier,
  },
  {
    kind: 'MultiSemaphore',
    create: (redis, name, options) => new MultiSemaphore(redis, name, 5, 2, options),
    firstMember: ({ identifier }) => `${identifier}_0`,
  },
  {
    kind: 'RedlockSemaphore with three databases',
    create: (redis, name, options) =>
      new RedlockSemaphore([redis, ...otherDatabases], name, 2, options),
    firstMember: ({ identifier }) => identifier,
  },
];

let server: ServerProcess;
let redis: Redis;
let otherDatabases: readonly Redis[] = [];

beforeAll(async () => {
  server = await startTarget();
  const { host, port } = server;
  redis = new Redis({ host, port });
  otherDatabases = [1, 2].map((db) => new Redis({ host, port, db }));
});

afterAll(async () => {
  for (const each of [redis, ...otherDatabases]) each?.disconnect();
  await server?.stop();
});

describe.each(kinds)(`redis-semaphore ${installedVersion('redis-semaphore')} ($kind)`, (tested) => {
  const { create, firstMember } = tested;

  test('grants permits up to the limit, and again after a release', async () => {
    const name = randomUUID();
    const [first, second, third] = [1, 2, 3].map(() => create(redis, name, oneAttempt));
    expect(await first?.tryAcquire()).toBe(true);
    expect(await second?.tryAcquire()).toBe(true);
    expect(await third?.tryAcquire()).toBe(false);
    await first?.release();
    expect(await third?.tryAcquire()).toBe(true);
    expect(await first?.tryAcquire()).toBe(false);
  });

  test('a waiter gets the permits of a holder that stopped refreshing them', async () => {
    const name = randomUUID();
    const options = { lockTimeout: shortMs, retryInterval: pollMs, acquireTimeout: longMs };
    const startedMs = Date.now();
    await create(redis, name, { ...options, refreshInterval: 0 }).acquire();
    const refreshed = create(redis, name, {
      ...options,
      refreshInterval: pollMs,
      onLockLost: () => {
        // The default callback throws an error. On a busy machine, these permits may expire too.
      },
    });
    await refreshed.acquire();
    await create(redis, name, { ...options, refreshInterval: 0 }).acquire();
    expect(Date.now() - startedMs).toBeGreaterThanOrEqual(shortMs);
    await refreshed.release();
  });

  test('a refresh extends the permits', async () => {
    const name = randomUUID();
    const semaphore = create(redis, name, { ...oneAttempt, refreshInterval: pollMs });
    const refreshedAtMs = async () =>
      Number(await redis.zscore(`semaphore:${name}`, firstMember(semaphore)));
    await semaphore.acquire();
    const acquiredAtMs = await refreshedAtMs();
    expect(acquiredAtMs).toBeGreaterThan(0);
    await expect.poll(refreshedAtMs, { timeout: longMs }).toBeGreaterThan(acquiredAtMs);
    await semaphore.release();
    expect(await redis.exists(`semaphore:${name}`)).toBe(0);
  });
});

// The library removes the member `identifier`, but its members have a suffix.
test('a refused RedlockMultiSemaphore keeps the permits that a minority has granted', async () => {
  const name = randomUUID();
  const create = (list: Redis[]) => new RedlockMultiSemaphore(list, name, 3, 2, oneAttempt);
  expect(await create([...otherDatabases]).tryAcquire()).toBe(true);
  expect(await create([redis, ...otherDatabases]).tryAcquire()).toBe(false);
  expect(await redis.zcard(`semaphore:${name}`)).toBe(2);
});
