import { randomUUID } from 'node:crypto';
import { Redis } from 'ioredis6';
import { describe } from 'vitest';
import type { HeldLock, LockClient } from '../adapters/lock-client.ts';
import { pollUntilHeld } from '../adapters/plain-recipe.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { targetHasTokens } from '../harness/target.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

/** Sends KLOCK, KEXTEND and KUNLOCK with a client that doesn't know them. */
const fencepostCommands: LockClient = {
  name: 'KLOCK through ioredis',
  version: installedVersion('ioredis6'),
  protocol: 3,
  open: async ({ host, port }) => {
    const redis = new Redis({ host, port, lazyConnect: true });
    await redis.connect();
    const tryAcquire = async (name: string, ttlMs: number): Promise<HeldLock | undefined> => {
      const owner = randomUUID();
      if ((await redis.call('KLOCK', name, owner, ttlMs)) === null) {
        return undefined;
      }
      return {
        extend: async (newTtlMs) => (await redis.call('KEXTEND', name, owner, newTtlMs)) !== null,
        release: async () => (await redis.call('KUNLOCK', name, owner)) === 1,
      };
    };
    return {
      tryAcquire,
      acquire: (name, { ttlMs, waitMs }) => pollUntilHeld(() => tryAcquire(name, ttlMs), waitMs),
      close: async () => {
        await redis.quit();
      },
    };
  },
};

describe.skipIf(!targetHasTokens)('Fencepost commands', () => {
  describeLockClient(fencepostCommands, import.meta.url);
  describeForwardedClient(fencepostCommands);
  describeFirstBurst(fencepostCommands);
});
