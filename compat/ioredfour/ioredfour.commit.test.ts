import Locks, { type Outcome } from 'ioredfour';
import { Redis } from 'ioredis6';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { Endpoint, HeldLock, LockClient, LockSession } from '../adapters/lock-client.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { startTarget } from '../harness/target.ts';
import { describeConfirmingClient, describeFailover } from '../suites/cluster-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

/* With `minReplications`, ioredfour sends WAIT after each acquisition, and gives up without it. */

const ioredfour: LockClient = {
  name: 'ioredfour with minReplications',
  version: installedVersion('ioredfour'),
  protocol: 3,
  storedKey: (name) => `lock:${name}`,
  open,
};

describe(`${ioredfour.name} ${ioredfour.version}`, () => {
  test('gets no lock from a single node, which has no replica', async () => {
    const server = await startTarget();
    onTestFinished(async () => void (await server.stop()));
    const session = await open(server);
    onTestFinished(() => session.close());
    await expect(session.tryAcquire('report', 30_000)).rejects.toThrow('too few replicas');
  });
});

describe('nightly', { tags: 'nightly' }, () => {
  describeConfirmingClient(ioredfour);
  describeFirstBurst(ioredfour);
  describeFailover(ioredfour);
});

async function open({ host, port }: Endpoint): Promise<LockSession> {
  const redis = new Redis({ host, port, lazyConnect: true });
  await redis.connect();
  const locks = new Locks({ redis, minReplications: 1 });
  const findHeld = (lock: Outcome): HeldLock | undefined => {
    if (lock.replicationFailure) throw new Error('too few replicas confirmed the lock');
    if (!lock.success) return undefined;
    return {
      extend: async (ttlMs) => (await locks.extendLock(lock, ttlMs)).success,
      release: async () => (await locks.releaseLock(lock)).result === 'released',
    };
  };
  return {
    tryAcquire: async (name, ttlMs) => findHeld(await locks.acquireLock(name, ttlMs)),
    acquire: async (name, { ttlMs, waitMs }) => {
      const held = findHeld(await locks.waitAcquireLock(name, ttlMs, waitMs));
      if (held === undefined) throw new Error(`the lock was not released within ${waitMs} ms`);
      return held;
    },
    close: async () => {
      // The library has no method that closes its second connection.
      await Promise.all([redis.quit(), locks._redisSubscriber.quit()]);
    },
  };
}
