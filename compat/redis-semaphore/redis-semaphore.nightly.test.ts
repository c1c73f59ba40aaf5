import { randomUUID } from 'node:crypto';
import { Redis } from 'ioredis';
import { type LockOptions, Mutex, RedlockMultiSemaphore, RedlockMutex } from 'redis-semaphore';
import { expect, onTestFinished } from 'vitest';
import { type HeldLock, type LockClient, pollMs } from '../adapters/lock-client.ts';
import { connectToAll, quitAll, readToken } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';
import {
  describeFailover,
  describeForwardedClient,
  leaderFaults,
  runsAllFaults,
} from '../suites/cluster-suite.ts';
import { acquireContended } from '../suites/contract.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import {
  describeDatabaseList,
  describeListOfClientPorts,
  describeRedlockList,
  type ListContext,
} from '../suites/redlock-list-suite.ts';

type AnyMutex = Mutex | RedlockMutex | RedlockMultiSemaphore;

interface MutexKind {
  readonly keyPrefix: string;
  /** The stored owner is the mutex's identifier with this suffix. */
  readonly ownerSuffix: string;
  create(servers: Redis[], name: string, options: LockOptions): AnyMutex;
}

const plainMutex: MutexKind = { keyPrefix: 'mutex:', ownerSuffix: '', create: createMutex };

/**
 * A refused `RedlockMultiSemaphore` keeps the permits that a minority has granted, also on Redis
 * (semaphores.commit.test.ts). Rivals can then block each other indefinitely, so an application has
 * to make single attempts, and release after each refusal.
 */
class TidySemaphore extends RedlockMultiSemaphore {
  override async tryAcquire(): Promise<boolean> {
    const isAcquired = await super.tryAcquire();
    if (!isAcquired) await this._release();
    return isAcquired;
  }
}

/** Each holder takes two of three permits, and so excludes all others. */
const multiSemaphore: MutexKind = {
  keyPrefix: 'semaphore:',
  ownerSuffix: '_0',
  create: (servers, name, options) => new TidySemaphore(servers, name, 3, 2, options),
};

/** With a refresh interval of 0, the caller has to extend locks. */
const redisSemaphore: LockClient = mutexClient('redis-semaphore (Mutex)', false);

/** By default, the library extends locks after 80 % of their time to live. */
const redisSemaphoreRefreshing: LockClient = mutexClient(
  'redis-semaphore (Mutex that refreshes)',
  true,
);

function mutexClient(name: string, extendsAutomatically: boolean, kind = plainMutex): LockClient {
  const refresh: LockOptions = extendsAutomatically
    ? {
        onLockLost: () => {
          // The default callback throws an error, which would fail the test.
        },
      }
    : { refreshInterval: 0 };
  return {
    name,
    version: installedVersion('redis-semaphore'),
    protocol: 2,
    extendsAutomatically,
    storedKey: (lockName) => kind.keyPrefix + lockName,
    open: async (...endpoints) => {
      const servers = await connectToAll((options) => new Redis(options), endpoints);
      const open = new Set<AnyMutex>();
      const create = (lockName: string, options: LockOptions): AnyMutex => {
        const mutex = kind.create(servers, lockName, { ...refresh, ...options });
        open.add(mutex);
        return mutex;
      };
      return {
        tryAcquire: async (lockName, ttlMs) => {
          const mutex = create(lockName, { lockTimeout: ttlMs, acquireAttemptsLimit: 1 });
          return (await mutex.tryAcquire()) ? heldMutex(kind, servers, lockName, mutex) : undefined;
        },
        acquire: async (lockName, { ttlMs, waitMs }) => {
          const wait = { acquireTimeout: waitMs, retryInterval: pollMs };
          const mutex = create(lockName, { lockTimeout: ttlMs, ...wait });
          await mutex.acquire();
          return heldMutex(kind, servers, lockName, mutex);
        },
        close: async () => {
          for (const mutex of open) {
            mutex.stopRefresh();
          }
          await quitAll(servers);
        },
      };
    },
  };
}

function multiSemaphoreClient(): LockClient {
  const client = mutexClient('redis-semaphore (RedlockMultiSemaphore)', false, multiSemaphore);
  return {
    ...client,
    // The doctor doesn't take a semaphore's members for owners.
    hidesLateHolder: true,
    open: async (...endpoints) => {
      const session = await client.open(...endpoints);
      return {
        ...session,
        acquire: (name, options) => acquireContended({ isRedlock: true }, session, name, options),
      };
    },
  };
}

function createMutex(servers: Redis[], name: string, options: LockOptions): AnyMutex {
  const [redis, ...others] = servers;
  return redis !== undefined && others.length === 0
    ? new Mutex(redis, name, options)
    : new RedlockMutex(servers, name, options);
}

function heldMutex(kind: MutexKind, servers: Redis[], name: string, mutex: AnyMutex): HeldLock {
  return {
    // The library extends a lock if it is acquired again with the same identifier.
    extend: (ttlMs) =>
      kind
        .create(servers, name, {
          lockTimeout: ttlMs,
          refreshInterval: 0,
          acquireAttemptsLimit: 1,
          identifier: mutex.identifier,
          acquiredExternally: true,
        })
        .tryAcquire(),
    release: async () => {
      await mutex.release();
      return undefined;
    },
    readToken: () => readToken(servers, kind.keyPrefix + name, mutex.identifier + kind.ownerSuffix),
  };
}

/** A mutex keeps its owner for life, so the server still remembers that owner's last release. */
async function reusesMutex({ endpoints }: ListContext): Promise<void> {
  const servers = await connectToAll((options) => new Redis(options), endpoints);
  onTestFinished(() => quitAll(servers));
  const name = `compat:${randomUUID()}`;
  const options = { lockTimeout: 300_000, refreshInterval: 0, acquireAttemptsLimit: 1 };
  const mutex = new RedlockMutex(servers, name, options);
  const findOwnToken = () => readToken(servers, `mutex:${name}`, mutex.identifier);
  let lastToken = 0;
  for (let round = 1; round <= 3; round += 1) {
    expect(await mutex.tryAcquire()).toBe(true);
    const token = (await findOwnToken()) ?? 0;
    expect(token).toBeGreaterThan(lastToken);
    lastToken = token;
    await mutex.release();
    expect(await findOwnToken()).toBeUndefined();
  }
}

describeLockClient(redisSemaphore, import.meta.url);
describeLockClient(redisSemaphoreRefreshing, import.meta.url, {
  listing: 'refreshing-commands.txt',
});
describeForwardedClient(redisSemaphore, leaderFaults);
describeFirstBurst(redisSemaphore);
if (runsAllFaults) describeFailover(redisSemaphoreRefreshing);

const redlockMutex = { ...redisSemaphore, name: 'redis-semaphore (RedlockMutex)' };
const checks = [
  { name: 'a mutex that is used again gets a new token each time', run: reusesMutex },
];
describeDatabaseList(redlockMutex, { checks });
describeRedlockList(redlockMutex, { checks });
describeListOfClientPorts(redlockMutex, {}, ['--unique-owners', 'mutex:*']);
describeDatabaseList(multiSemaphoreClient());
