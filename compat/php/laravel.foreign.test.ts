import { randomUUID } from 'node:crypto';
import { expect, test } from 'vitest';
import type { LockClient } from '../adapters/lock-client.ts';
import { startTarget } from '../harness/target.ts';
import { describeClusterClient, describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describePhp, type PhpLock } from './php-client.ts';

/* Tests Laravel's `Cache::lock`, and `Redis::funnel` and `Redis::throttle` with a limit of one. */

const lock = { id: 'laravel-lock', name: 'Laravel (Cache::lock)', lacksExtension: true } as const;

const funnel = {
  id: 'laravel-funnel',
  name: 'Laravel (Redis::funnel)',
  lacksExtension: true,
  storedKey: (name: string) => `${name}1`,
} as const;

const throttle = { id: 'laravel-throttle', name: 'Laravel (Redis::throttle)' } as const;

describePhp(
  { name: 'Laravel', debianPackages: ['php-illuminate-cache', 'php-illuminate-redis'] },
  (clientOf) => {
    const describeBoth = (tested: Omit<PhpLock, 'connection'>) => {
      for (const connection of ['phpredis', 'predis'] as const) {
        const listing = `${tested.id}-${connection}.commands.txt`;
        describeLockClient(clientOf({ ...tested, connection }), import.meta.url, { listing });
      }
    };
    describeBoth(lock);
    describeBoth(funnel);
    describeForwardedClient(clientOf({ ...lock, connection: 'predis' }));
    describeForwardedClient(clientOf({ ...funnel, connection: 'phpredis' }));
    describeClusterClient(
      clientOf({ ...lock, connection: 'phpredis', isCluster: true, keepsSlotMap: true }),
    );
    describeClusterClient(clientOf({ ...lock, connection: 'predis', isCluster: true }));
    testThrottle(clientOf({ ...throttle, connection: 'phpredis' }));
  },
);

function testThrottle(client: LockClient): void {
  test(`${client.name} ${client.version} allows one call per period`, async () => {
    const server = await startTarget();
    const [one, other] = [await client.open(server), await client.open(server)];
    const name = randomUUID();
    expect(await one.tryAcquire(name, 3_000)).toBeDefined();
    expect(await other.tryAcquire(name, 3_000)).toBeUndefined();
    expect(await one.tryAcquire(name, 3_000)).toBeUndefined();
    await other.acquire(name, { ttlMs: 3_000, waitMs: 20_000 });
    expect(await one.tryAcquire(name, 3_000)).toBeUndefined();
    await Promise.all([one.close(), other.close()]);
    await server.stop();
  });
}
