import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import type { ServerProcess } from '../../test/harness/server-process.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { startTarget, targetKind } from '../harness/target.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import {
  describeDatabaseList,
  describeListOfClientPorts,
  describeRedlockList,
} from '../suites/redlock-list-suite.ts';
import { describePhp } from './php-client.ts';

/*
 * Tests Symfony Lock. It stores every lock in a sorted set with one member per owner, whose score
 * is the expiry. A lock for writing has the additional member `__write__`.
 */

const name = 'Symfony Lock';
const longTtlMs = 30_000;
const shortTtlMs = 1_000;
const waitMs = 20_000;

describePhp({ name, debianPackages: ['php-symfony-lock'] }, (clientOf) => {
  const onPhpredis = clientOf({ id: 'symfony-lock', name, connection: 'phpredis' });
  const onPredis = clientOf({ id: 'symfony-lock', name, connection: 'predis' });
  const shared = clientOf({
    id: 'symfony-shared-lock',
    name: 'Symfony Lock (shared)',
    connection: 'phpredis',
  });
  describeLockClient(onPhpredis, import.meta.url, { listing: 'symfony-phpredis.commands.txt' });
  describeLockClient(onPredis, import.meta.url, { listing: 'symfony-predis.commands.txt' });
  describeForwardedClient(onPhpredis);
  // With several servers, the driver uses a CombinedStore that requires a majority.
  // After a timeout, phpredis mistakes the late reply for the next one. Predis reconnects.
  describeDatabaseList(onPhpredis, { lacksTimeout: true });
  describeDatabaseList(onPredis);
  describeRedlockList(onPredis);
  describeListOfClientPorts(onPredis, {});
  describeSharedLocks(shared, onPhpredis);
});

function describeSharedLocks(reader: LockClient, writer: LockClient): void {
  describe(`${reader.name} ${reader.version}`, () => {
    let server: ServerProcess;
    let group: NodeGroup | undefined;

    beforeAll(async () => {
      if (targetKind === 'fencepost') group = await NodeGroup.start();
      server = group?.server(1) ?? (await startTarget());
    });

    afterAll(async () => {
      await (group ?? server).stop();
    });

    test('readers share a lock, and exclude writers', async () => {
      const lock = randomUUID();
      const [one, other] = [await reader.open(server), await reader.open(server)];
      const writing = await writer.open(server);
      const first = await one.tryAcquire(lock, longTtlMs);
      const second = await other.tryAcquire(lock, longTtlMs);
      expect(first).toBeDefined();
      expect(second).toBeDefined();
      await group?.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '3');
      await first?.release();
      expect(await writing.tryAcquire(lock, longTtlMs)).toBeUndefined();
      await second?.release();
      const written = await writing.tryAcquire(lock, longTtlMs);
      expect(written).toBeDefined();
      expect(await one.tryAcquire(lock, longTtlMs)).toBeUndefined();
      await written?.release();
      expect(await one.tryAcquire(lock, longTtlMs)).toBeDefined();
      await Promise.all([one, other, writing].map((session) => session.close()));
    });

    test('a writer gets the lock when the last reader expires, not earlier', async () => {
      const lock = randomUUID();
      const [one, other] = [await reader.open(server), await reader.open(server)];
      const writing = await writer.open(server);
      const sentAtMs = performance.now();
      await one.tryAcquire(lock, 2 * shortTtlMs);
      await other.tryAcquire(lock, shortTtlMs);
      await writing.acquire(lock, { ttlMs: longTtlMs, waitMs });
      expect(performance.now() - sentAtMs).toBeGreaterThanOrEqual(2 * shortTtlMs - 2);
      await Promise.all([one, other, writing].map((session) => session.close()));
    });
  });
}
