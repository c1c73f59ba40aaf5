import createWarlock from 'node-redis-warlock';
import { createClient } from 'redis3';
import { type LockClient, pollMs, triesWithin } from '../adapters/lock-client.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

type Warlock = ReturnType<typeof createWarlock>;
type Unlock = Parameters<Parameters<Warlock['optimistic']>[4]>[1];

/** Requires node-redis 3, the last version with callbacks. */
const nodeRedisWarlock: LockClient = {
  name: 'node-redis-warlock',
  version: installedVersion('node-redis-warlock'),
  protocol: 2,
  storedKey: (name) => `${name}:lock`,
  open: async ({ host, port }) => {
    const redis = createClient({ host, port });
    await new Promise<void>((resolve, reject) => {
      redis.on('ready', resolve);
      redis.on('error', reject);
    });
    const warlock = createWarlock(redis);
    return {
      tryAcquire: (name, ttlMs) =>
        new Promise((resolve, reject) => {
          warlock.lock(name, ttlMs, (error, unlock, id) => {
            if (error !== null) {
              reject(error);
            } else if (unlock === false) {
              resolve(undefined);
            } else {
              const extend = async (newTtlMs: number): Promise<boolean> =>
                (await warlock.touch(name, id, newTtlMs)) === 'OK';
              resolve({ extend, release: () => release(unlock) });
            }
          });
        }),
      acquire: (name, { ttlMs, waitMs }) =>
        new Promise((resolve, reject) => {
          warlock.optimistic(name, ttlMs, triesWithin(waitMs), pollMs, (error, unlock) => {
            if (error !== null) {
              reject(error);
            } else {
              resolve({ extend: rejectExtension, release: () => release(unlock) });
            }
          });
        }),
      close: () => new Promise((resolve) => redis.quit(() => resolve())),
    };
  },
};

/** `optimistic` doesn't return the ID that `touch` requires. */
function rejectExtension(): Promise<boolean> {
  return Promise.reject(new Error('warlock cannot extend a lock that was acquired by waiting'));
}

function release(unlock: Unlock): Promise<boolean> {
  return new Promise((resolve, reject) => {
    unlock((error, deleted) => {
      if (error === null) {
        resolve(deleted === 1);
      } else {
        reject(error);
      }
    });
  });
}

describeLockClient(nodeRedisWarlock, import.meta.url);
describeForwardedClient(nodeRedisWarlock);
describeFirstBurst(nodeRedisWarlock);
