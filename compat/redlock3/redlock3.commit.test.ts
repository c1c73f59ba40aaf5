import { Redis } from 'ioredis5';
import Redlock from 'redlock3';
import { describe } from 'vitest';
import {
  acquireOnce,
  type HeldLock,
  type LockClient,
  pollMs,
  refusedBy,
  triesWithin,
} from '../adapters/lock-client.ts';
import { connectToAll, quitAll, readToken } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import { describeDatabaseList, describeRedlockList } from '../suites/redlock-list-suite.ts';

const redlock3: LockClient = {
  name: 'redlock',
  version: installedVersion('redlock3'),
  protocol: 2,
  open: async (...endpoints) => {
    const servers = await connectToAll((options) => new Redis(options), endpoints);
    return {
      tryAcquire: (name, ttlMs) => acquireOnce(isLockError, () => acquire(servers, name, ttlMs, 0)),
      acquire: (name, { ttlMs, waitMs }) => acquire(servers, name, ttlMs, triesWithin(waitMs)),
      close: () => quitAll(servers),
    };
  },
};

async function acquire(
  servers: readonly Redis[],
  name: string,
  ttlMs: number,
  retryCount: number,
): Promise<HeldLock> {
  const redlock = new Redlock(servers, { retryCount, retryDelay: pollMs, retryJitter: pollMs });
  const lock = await redlock.lock(name, ttlMs);
  return {
    extend: async (newTtlMs) => !(await refusedBy(isLockError, () => lock.extend(newTtlMs))),
    release: async () => {
      // Unlike later versions, this one also succeeds if the lock was lost.
      await lock.unlock();
      return undefined;
    },
    readToken: () => readToken(servers, lock.resource, lock.value),
  };
}

function isLockError(error: unknown): boolean {
  return error instanceof Redlock.LockError;
}

describe('nightly', { tags: 'nightly' }, () => {
  describeLockClient(redlock3, import.meta.url);
  describeForwardedClient(redlock3);
  describeFirstBurst(redlock3);
  describeDatabaseList(redlock3);
  describeRedlockList(redlock3);
});
