import { Redlock } from '@redis-kit/lock';
import { createClient } from 'redis5';
import { describe } from 'vitest';
import {
  type Endpoint,
  type HeldLock,
  type LockClient,
  pollMs,
  triesWithin,
} from '../adapters/lock-client.ts';
import { databasesOption } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { findToken } from '../harness/lock-observer.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import { describeDatabaseList, describeRedlockList } from '../suites/redlock-list-suite.ts';

/*
 * The library needs node-redis 5, and gets its connections. But the package named `redis` in this
 * folder is version 6, so package.json overrides the peer dependency, which only supplies types.
 */

const redisKitLock: LockClient = {
  name: '@redis-kit/lock',
  version: installedVersion('@redis-kit/lock'),
  protocol: 2,
  open: async (...endpoints) => {
    const servers = await Promise.all(endpoints.map(connect));
    return {
      tryAcquire: (name, ttlMs) => acquire(servers, [name], ttlMs, 0),
      tryAcquireAll: (names, ttlMs) => acquire(servers, names, ttlMs, 0),
      acquire: async (name, { ttlMs, waitMs }) => {
        const held = await acquire(servers, [name], ttlMs, triesWithin(waitMs));
        if (held === undefined) throw new Error(`the lock was not released within ${waitMs} ms`);
        return held;
      },
      close: async () => {
        // A QUIT to a crashed server would never return.
        for (const server of servers) await (server.isReady ? server.quit() : server.destroy());
      },
    };
  },
};

/** Without an offline queue, a crashed server counts as a refusal immediately. */
const template = createClient({ disableOfflineQueue: true });

async function connect({ host, port, db = 0 }: Endpoint) {
  const redis = template.duplicate({ socket: { host, port }, database: db });
  // Without a listener, a lost connection would crash the process. Pending calls reject anyway.
  redis.on('error', () => {});
  await redis.connect();
  return redis;
}

async function acquire(
  servers: readonly Awaited<ReturnType<typeof connect>>[],
  names: readonly string[],
  ttlMs: number,
  maxRetryAttempts: number,
): Promise<HeldLock | undefined> {
  const clients = servers as unknown as ConstructorParameters<typeof Redlock>[0];
  const options = { maxRetryAttempts, retryDelayMs: pollMs, retryJitterMs: pollMs };
  const lock = await new Redlock(clients, options).acquire([...names], ttlMs);
  if (lock === null) return undefined;
  // The library calls the owner `token`, and declares it private.
  const command = ['KGET', lock.resourceKeys[0] ?? '', 'OWNER', String(Reflect.get(lock, 'token'))];
  const databases = databasesOption(servers.map((server) => server.options?.database));
  return {
    extend: (newTtlMs) => lock.extend(newTtlMs),
    release: () => lock.release(),
    readToken: async () => findToken(await servers[0]?.sendCommand([...command, ...databases])),
  };
}

describe('nightly', { tags: 'nightly' }, () => {
  describeLockClient(redisKitLock, import.meta.url);
  describeForwardedClient(redisKitLock);
  describeFirstBurst(redisKitLock);
  const listOptions = { takesSeveralKeys: true, lacksTimeout: true };
  describeDatabaseList(redisKitLock, listOptions);
  describeRedlockList(redisKitLock, listOptions);
});
