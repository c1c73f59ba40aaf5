import { Redis } from 'ioredis5';
import Redlock from 'redlock4';
import { installedVersion } from '../installed-version.ts';
import {
  acquireOnce,
  type HeldLock,
  type LockClient,
  pollMs,
  refusedBy,
  triesWithin,
} from '../lock-client.ts';
import { connectToAll, quitAll, type RetryOptions, readToken } from '../redlock.ts';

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
          acquireOnce(isLockError, () => acquire(servers, name, ttlMs, 0)),
        tryAcquireAll: (names, ttlMs) =>
          acquireOnce(isLockError, () => acquire(servers, names, ttlMs, 0)),
        acquire: (name, { ttlMs, waitMs }) => acquire(servers, name, ttlMs, triesWithin(waitMs)),
        close: () => quitAll(servers),
      };
    },
  };
}

async function acquire(
  servers: readonly Redis[],
  resource: string | readonly string[],
  ttlMs: number,
  retryCount: number,
): Promise<HeldLock> {
  const redlock = new Redlock(servers, { retryCount, retryDelay: pollMs, retryJitter: pollMs });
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
