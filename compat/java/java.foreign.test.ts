import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import {
  expectNoHiddenErrors,
  startTarget,
  targetAndControl,
  targetArgs,
  targetKind,
  withServer,
} from '../harness/target.ts';
import {
  describeCarelessClient,
  guardings,
  longTtlMs,
  shortTtlMs,
  useScenes,
} from '../suites/careless-suite.ts';
import {
  describeClusterClient,
  describeConfirmingClient,
  describeFailover,
  describeForwardedClient,
} from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeDatabaseList } from '../suites/redlock-list-suite.ts';
import {
  buildJavaDriver,
  classpathFile,
  type JavaLibrary,
  javaClient,
  redisson3ClasspathFile,
  redisson317ClasspathFile,
} from './java-client.ts';
import { junitMsMax, type Properties, runJunit } from './junit.ts';

/*
 * Tests lock libraries for Java. Maven only compiles the project in this folder and downloads its
 * packages. The tests start Java themselves.
 */

const shedLock = {
  artifact: 'shedlock-provider-redis-spring',
  protocol: 3,
  storedKey: (name: string) => `job-lock:default:${name}`,
} as const;

if (buildJavaDriver()) {
  describeLibraries();
  describeShedLockDefaults();
  describeRedissonLeaseTime();
  describeRedissonRedLock();
  describeRedissonFailover();
  describeRedissonWait();
  describeRedisson();
  describeRedissonAtScale();
}

function describeLibraries(): void {
  const jedis = { name: 'Jedis', artifact: 'jedis', protocol: 3 } as const;
  const lettuce = { name: 'Lettuce', artifact: 'lettuce-core', protocol: 3 } as const;
  const spring = {
    artifact: 'spring-integration-redis',
    protocol: 3,
    storedKey: (name: string) => `registry:${name}`,
  } as const;
  const libraries: readonly JavaLibrary[] = [
    { id: 'JEDIS', ...jedis },
    { id: 'LETTUCE', ...lettuce },
    { id: 'SPRING_SPIN_LOCK', name: 'Spring (SPIN_LOCK)', ...spring },
    { id: 'SPRING_PUB_SUB_LOCK', name: 'Spring (PUB_SUB_LOCK)', ...spring },
    { id: 'SHEDLOCK', name: 'ShedLock', ...shedLock },
  ];
  for (const library of libraries) {
    const client = javaClient(library);
    // Redis 7 refuses IFEQ, and Spring then sends scripts instead.
    const isOlder = targetKind === 'redis' && library.artifact === spring.artifact;
    const listing = `${library.id}${isOlder ? '-on-redis-7' : ''}.commands.txt`;
    describeLockClient(client, import.meta.url, { listing });
    describeForwardedClient(client);
  }
  describeClusterClient(javaClient({ id: 'JEDIS_CLUSTER', ...jedis }));
  describeClusterClient(javaClient({ id: 'LETTUCE_CLUSTER', ...lettuce }));
}

function describeShedLockDefaults(): void {
  describeCarelessClient(
    javaClient({ id: 'SHEDLOCK_DEFAULTS', name: 'ShedLock with its defaults', ...shedLock }),
    { extendsWithSet: true },
  );

  const client = javaClient({ id: 'SHEDLOCK_AT_LEAST', name: 'ShedLock', ...shedLock });
  /** As in Library.java. */
  const lockAtLeastForMs = 1_000;
  describe.skipIf(targetKind !== 'fencepost')('ShedLock with lockAtLeastFor', () => {
    const newScene = useScenes();

    // After a quick job, ShedLock only shortens the lease. After a slow one, it deletes the key.
    test.each(guardings)('causes no finding on a key that is %s', async (guarding) => {
      const scene = newScene(guarding);
      const [billing, mailer] = [
        await scene.open(client, 'billing'),
        await scene.open(client, 'mailer'),
      ];
      for (const session of [billing, mailer])
        await (await scene.take(session, longTtlMs)).release();
      for (const session of [billing, mailer]) {
        const held = await scene.take(session, longTtlMs);
        await delay(lockAtLeastForMs);
        await held.release();
        expect(await scene.observer.call('EXISTS', shedLock.storedKey(scene.lockName))).toBe(0);
      }
      expect(await scene.findings()).toEqual([]);
    });
  });
}

function describeRedissonRedLock(): void {
  const library = { id: 'REDISSON_LEASE_TIME', artifact: 'redisson', protocol: 2 } as const;
  describeDatabaseList(javaClient({ ...library, name: 'RedissonRedLock', lacksExtension: true }));
}

function describeRedissonLeaseTime(): void {
  const library = {
    id: 'REDISSON_LEASE_TIME',
    name: 'Redisson',
    artifact: 'redisson',
    protocol: 2,
  } as const;
  const clients = [redisson3ClasspathFile, classpathFile].map((file) => javaClient(library, file));
  describe.skipIf(targetKind !== 'fencepost').each(clients)(
    'Redisson $version with a lease time',
    (client) => {
      const newScene = useScenes();

      test.each([
        { rival: 'another client', isThread: false },
        { rival: 'another thread', isThread: true },
      ])('is a late holder if it unlocks after $rival has locked', async ({ isThread }) => {
        const scene = newScene();
        const billing = await scene.open(client, 'billing');
        const late = await scene.take(billing, shortTtlMs);
        const next = await scene.take(
          isThread ? billing : await scene.open(client, 'mailer'),
          longTtlMs,
        );
        expect(await late.release()).toBe(false);
        expect(await next.release()).toBe(true);
        expect(await scene.findings()).toMatchObject([
          { kind: 'late-holder', clientName: 'billing', count: 1, overlaps: 1 },
        ]);
      });
    },
  );
}

function describeRedissonFailover(): void {
  const redisson = { artifact: 'redisson', protocol: 2 } as const;
  const libraries: readonly JavaLibrary[] = [
    { id: 'REDISSON_LOCK', name: 'Redisson (RLock)', extendsAutomatically: true, ...redisson },
    { id: 'REDISSON_SEMAPHORE', name: 'Redisson (RSemaphore)', lacksExtension: true, ...redisson },
  ];
  for (const file of [redisson3ClasspathFile, classpathFile]) {
    for (const library of libraries) describeFailover(javaClient(library, file));
  }
}

/** Redisson 3.17 sends `WAIT` with every lock. Newer versions ask once whether it exists. */
function describeRedissonWait(): void {
  const library = {
    id: 'REDISSON_CLUSTER',
    name: 'Redisson in cluster mode,',
    artifact: 'redisson',
    protocol: 2,
  } as const;
  for (const file of [redisson317ClasspathFile, classpathFile]) {
    describeConfirmingClient(javaClient(library, file));
  }
}

function describeRedisson(): void {
  describe('Redisson', () => {
    test(
      'passes RedissonTest with one node',
      async () => {
        const server = await startTarget();
        try {
          await runJunit('RedissonTest', { ports: server.port });
        } finally {
          await server.stop();
        }
      },
      junitMsMax,
    );

    describe.skipIf(targetKind !== 'fencepost')('with three nodes', () => {
      test(
        'passes RedissonTest with one address of a cluster',
        () => onCluster(1, (ports) => runJunit('RedissonTest', { ports })),
        junitMsMax,
      );

      test(
        'passes RedissonTest in cluster mode',
        () => onCluster(8, (ports) => runJunit('RedissonTest', { ports, cluster: true })),
        junitMsMax,
      );

      // With several partitions, Redisson loses subscriptions; see docs/reference/libraries.md.
      test.each([
        { how: 'with one address of a cluster', cluster: false },
        { how: 'in cluster mode', cluster: true },
      ])(
        'passes RedissonFailoverTest $how',
        ({ cluster }) =>
          onCluster(1, async (ports, group) => {
            await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '3');
            const leader = group.server(3).pid;
            await runJunit('RedissonFailoverTest', { ports, cluster, leader });
          }),
        junitMsMax,
      );
    });
  });
}

function describeRedissonAtScale(): void {
  describe.each(targetAndControl())('Redisson at scale on %s', { timeout: junitMsMax }, (kind) => {
    const run = (method: string, properties: Properties, args: readonly string[] = []) =>
      withServer({ kind, args }, ({ port }) =>
        runJunit(`RedissonScaleTest#${method}`, { ports: port, ...properties }),
      );

    test('2,000 readers exclude a writer for two minutes', async () => {
      const method = 'readersExcludeWriterForTwoMinutes';
      if (kind === 'redis') return await run(method, {});
      await onCluster(1, async (ports, group) => {
        await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', '3');
        const leader = group.server(3);
        try {
          await runJunit(`RedissonScaleTest#${method}`, { ports, leader: leader.pid });
        } finally {
          for (const id of [1, 2, 3]) expectNoHiddenErrors(group.server(id));
        }
        expect(leader.isRunning).toBe(false);
      });
    });

    test('a rate limiter grants and reclaims 5,000 permits', () =>
      run('rateLimiterGrantsAndReclaimsPermits', {}));

    test('the tokens of RFencedLock keep growing under --max-ttl', () => {
      // The time to live that Redisson requests by default.
      const maxTtl = 30;
      const args = kind === 'redis' ? [] : ['--max-ttl', String(maxTtl)];
      return run('fencedLockTokensOutliveMaxTtl', { maxTtl }, args);
    });
  });
}

async function onCluster(
  partitionCount: number,
  use: (ports: string, group: NodeGroup) => Promise<void>,
): Promise<void> {
  const group = await NodeGroup.start({ partitionCount, args: targetArgs });
  try {
    await use(group.running.map((id) => group.place(id).port).join(), group);
  } finally {
    await group.stop();
  }
}
