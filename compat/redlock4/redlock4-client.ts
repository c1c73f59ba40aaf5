import { Redis } from 'ioredis5';
import Redlock, { type Settings } from 'redlock4';
import {
  acquireOnce,
  type HeldLock,
  type LockClient,
  pollMs,
  refusedBy,
  triesWithin,
} from '../adapters/lock-client.ts';
import { connectToAll, quitAll, type RetryOptions, readToken } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';

/** @param overrides options for ioredis */
export function redlock4Client(overrides: RetryOptions = {}): LockClient {
  return {
    name: 'redlock',
    version: installedVersion('redlock4'),
    protocol: 2,
    open: async (...endpoints) => {
      const servers = await connectToAll(
        (options) => new Redis({ ...options, ...overrides }),
        endpoints,
      );
      return {
        tryAcquire: (name, ttlMs) =>
          acquireOnce(isLockError, () => acquire(servers, name, ttlMs, polling(0))),
        tryAcquireAll: (names, ttlMs) =>
          acquireOnce(isLockError, () => acquire(servers, names, ttlMs, polling(0))),
        acquire: (name, { ttlMs, waitMs }) =>
          acquire(servers, name, ttlMs, polling(triesWithin(waitMs))),
        close: () => quitAll(servers),
      };
    },
  };
}

/** Leaves all options of ioredis and redlock at their defaults, so every attempt has retries. */
export const redlock4WithDefaults: LockClient = {
  ...redlock4Client(),
  open: async ({ host, port }) => {
    const redis = new Redis({ host, port });
    // Without a listener, ioredis prints the error.
    redis.on('error', () => {});
    await redis.ping();
    return {
      tryAcquire: (name, ttlMs) => acquireOnce(isLockError, () => acquire([redis], name, ttlMs)),
      acquire: (name, { ttlMs }) => acquire([redis], name, ttlMs),
      close: () => quitAll([redis]),
    };
  },
};

function polling(retryCount: number): Settings {
  return { retryCount, retryDelay: pollMs, retryJitter: pollMs };
}

async function acquire(
  servers: readonly Redis[],
  resource: string | readonly string[],
  ttlMs: number,
  settings?: Settings,
): Promise<HeldLock> {
  const redlock = new Redlock(servers, settings);
  let lock = await redlock.lock(resource, ttlMs);
  return {
    extend: async (newTtlMs) =>
      !(await refusedBy(isLockError, async () => {
        lock = await lock.extend(newTtlMs);
      })),
    release: async () => !(await refusedBy(isLockError, () => lock.unlock())),
    readToken: () => readToken(servers, lock.resource[0] ?? '', lock.value),
  };
}

function isLockError(error: unknown): boolean {
  return error instanceof Redlock.LockError;
}
