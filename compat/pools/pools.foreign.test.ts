import { describe, expect, test } from 'vitest';
import { canDescribe } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { buildDotnet, dotnetClient } from '../dotnet/dotnet-client.ts';
import { type LockObserver, openObserver } from '../harness/lock-observer.ts';
import { targetKind, withServer } from '../harness/target.ts';
import { buildJavaDriver, javaClient } from '../java/java-client.ts';
import { prepareEnvironment, pythonClient } from '../python/environment.ts';
import { readFindings } from '../suites/doctor-check.ts';

/* A pool releases a lock through any of its connections. The history must credit the owner. */

const names = Array.from({ length: 32 }, (_, at) => `job:${at}`);

const redisPy = prepareEnvironment('redis-py-8', { protocol: 3 });
if (redisPy !== undefined) {
  describePool(pythonClient(redisPy, 'redis-py'));
  describePool(pythonClient(redisPy, 'redis-py-asyncio'));
}

if (buildJavaDriver()) {
  describePool(javaClient({ id: 'JEDIS', name: 'Jedis', artifact: 'jedis', protocol: 3 }));
  describePool(
    javaClient({ id: 'REDISSON_LEASE_TIME', name: 'Redisson', artifact: 'redisson', protocol: 2 }),
  );
}

const stackExchange = {
  id: 'StackExchangeRedis3',
  packageName: 'StackExchange.Redis',
  protocol: 3,
} as const;
if (canDescribe(stackExchange.id, 'dotnet', () => buildDotnet(stackExchange))) {
  const client = dotnetClient(stackExchange);
  describePool({ ...client, name: `${client.name} with DELEX,` }, { isMultiplexer: true });
  const args = ['--redis-version', '7.2.0'];
  describePool({ ...client, name: `${client.name} with WATCH,` }, { isMultiplexer: true, args });
}

function describePool(client: LockClient, { isMultiplexer = false, args = [] as string[] } = {}) {
  describe.skipIf(targetKind !== 'fencepost')(`${client.name} ${client.version}`, () => {
    test('a release through another connection ends the lease as `released`', async () => {
      await withServer({ kind: targetKind, args }, async (server) => {
        const observer = await openObserver(server);
        const session = await client.open(server);
        try {
          const locks = await Promise.all(names.map((name) => session.tryAcquire(name, 600_000)));
          if (isMultiplexer) await replaceConnection(observer);
          for (const lock of locks) expect(await lock?.release()).toBe(true);
          const events = await Promise.all(names.map((name) => readLastEvent(observer, name)));
          expect(events.map(({ end }) => end)).toEqual(names.map(() => 'released'));
          // Only another connection than the holder's is named as the actor.
          expect(events.filter((event) => 'actor-address' in event)).not.toEqual([]);
          expect(await readFindings(observer)).toEqual([]);
        } finally {
          await session.close();
          await observer.close();
        }
      });
    });
  });
}

/** A multiplexer has one connection for all threads, and opens another only if it loses that. */
async function replaceConnection(observer: LockObserver): Promise<void> {
  const event = await readLastEvent(observer, 'job:0');
  expect(await observer.call('CLIENT', 'KILL', 'ADDR', String(event['client-address']))).toBe(1);
  await expect.poll(() => observer.call('CLIENT', 'LIST')).toContain('SE.Redis');
}

async function readLastEvent(observer: LockObserver, key: string) {
  const fields = ((await observer.call('KHISTORY', key)) as unknown[][]).at(-1) ?? [];
  const pairs = fields.flatMap((name, at) => (at % 2 === 0 ? [[name, fields[at + 1]]] : []));
  return Object.fromEntries(pairs) as Readonly<Record<string, unknown>>;
}
