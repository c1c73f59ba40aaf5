import { createClient } from 'redis6';
import {
  createLock,
  createRedlock,
  LockAcquisitionError,
  NodeRedisAdapter,
} from 'redlock-universal';
import {
  acquireOnce,
  type Endpoint,
  type HeldLock,
  type LockClient,
  pollMs,
  triesWithin,
} from '../adapters/lock-client.ts';
import { databasesOption } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import { describeDatabaseList, describeRedlockList } from '../suites/redlock-list-suite.ts';

/** Uses node-redis 6, so that a lock library is also tested over RESP3. */
const redlockUniversal: LockClient = {
  name: 'redlock-universal',
  version: installedVersion('redlock-universal'),
  protocol: 3,
  open: async (...endpoints) => {
    const servers = await Promise.all(endpoints.map(connect));
    const adapters = servers.map((server, at) => {
      const timeout = endpoints[at]?.timeoutMs;
      return NodeRedisAdapter.from(server, timeout === undefined ? {} : { timeout });
    });
    const list = { adapters, redis: servers[0], databases: endpoints.map(({ db }) => db) };
    return {
      tryAcquire: (name, ttlMs) => acquireOnce(isRefusal, () => acquire(list, name, ttlMs, 0)),
      acquire: (name, { ttlMs, waitMs }) => acquire(list, name, ttlMs, triesWithin(waitMs)),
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
  // With different options, `createClient` would slowly generate all commands again.
  const redis = template.duplicate({ socket: { host, port }, database: db });
  redis.on('error', () => {
    // Without a listener, a lost connection would crash the process. Pending calls reject anyway.
  });
  await redis.connect();
  return redis;
}

interface ServerList {
  readonly adapters: readonly NodeRedisAdapter[];
  readonly databases: readonly (number | undefined)[];
  /** The connection to the first server. */
  readonly redis: Awaited<ReturnType<typeof connect>> | undefined;
}

async function acquire(
  { adapters, databases, redis }: ServerList,
  key: string,
  ttlMs: number,
  retryAttempts: number,
): Promise<HeldLock> {
  const [adapter, ...others] = adapters;
  const options = { key, ttl: ttlMs, retryAttempts, retryDelay: pollMs };
  const lock =
    adapter !== undefined && others.length === 0
      ? createLock({ adapter, ...options })
      : createRedlock({ adapters, ...options });
  const handle = await lock.acquire();
  return {
    extend: (newTtlMs) => lock.extend(handle, newTtlMs),
    release: () => lock.release(handle),
    readToken: async () => {
      const command = ['KGET', handle.key, 'OWNER', handle.value, ...databasesOption(databases)];
      return (await redis?.sendCommand<{ token: number } | null>(command))?.token;
    },
  };
}

function isRefusal(error: unknown): boolean {
  return error instanceof LockAcquisitionError;
}

describeLockClient(redlockUniversal, import.meta.url);
describeForwardedClient(redlockUniversal);
describeFirstBurst(redlockUniversal);
describeDatabaseList(redlockUniversal);
describeRedlockList(redlockUniversal);
