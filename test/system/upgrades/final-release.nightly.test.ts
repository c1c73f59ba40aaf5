import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/client/client.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';

const ttlMs = 600_000;

describe.skipIf(lacksRelease(lastRelease))('the client releases', { timeout: 300_000 }, () => {
  let group: NodeGroup;

  beforeAll(async () => {
    group = await NodeGroup.start({ build: await buildRelease(lastRelease), partitionCount: 1 });
    return () => group.stop();
  }, 600_000);

  /** Returns a client that reaches only this node. */
  function connect(nodeId: number, keyPrefix: string): FencepostClient {
    const { host, port } = group.server(nodeId);
    const target = { host, port };
    const client = new FencepostClient({ ...target, keyPrefix, natMap: () => target });
    onTestFinished(() => client.close());
    return client;
  }

  async function releaseEveryKind(client: FencepostClient, isFinal: boolean): Promise<void> {
    const first = await client.acquire('job', { ttlMs });
    // The next request for the name must not pass the release.
    const [wasHeld, next] = await Promise.all([
      first.release(),
      client.tryAcquire('job', { ttlMs }),
    ]);
    expect([wasHeld, next?.token]).toEqual([true, expect.any(Number)]);

    const canceller = new AbortController();
    const waiting = client.acquire('job', { ttlMs, waitMs: 60_000, signal: canceller.signal });
    await expect.poll(() => client.get('job')).toMatchObject({ waiters: 1 });
    canceller.abort();
    await expect(waiting).rejects.toThrow();
    await expect.poll(() => client.get('job')).toMatchObject({ waiters: 0 });
    await client.force('job');
    expect(await next?.release()).toBe(false);

    await client.using(['a', 'b'], { ttlMs }, () => undefined);
    await client.using('book', { ttlMs, shared: true }, () => undefined);
    await client.using('cron', { ttlMs, minHoldMs: 300_000 }, () => undefined);
    const held = await Array.fromAsync(client.list());
    expect(held.map(({ name }) => name)).toEqual(['cron']);
    expect(held[0]?.ttlMs).toBeLessThanOrEqual(300_000);
    expect(held[0]?.ttlMs).toBeGreaterThan(200_000);

    const again = await client.call('KLOCK', 'job', first.owner, 1_000).catch(String);
    expect(again).toEqual(isFinal ? expect.stringContaining('FINAL') : expect.any(Number));
  }

  test('in a cluster of the last release', async () => {
    await releaseEveryKind(connect(1, 'old:'), false);
  });

  describe('in a cluster in which only node 3 is upgraded,', () => {
    beforeAll(async () => {
      group.useBuild(repositoryFolder());
      await group.end(3, 'SIGTERM');
      await group.start(3);
    }, 300_000);

    async function lead(leaderId: number): Promise<void> {
      await group.runClusterCommand(2, 'transfer', 'all', String(leaderId));
      await expect.poll(async () => (await group.leaders()).at(-1)).toBe(leaderId);
    }

    test.for([
      [1, 3],
      [3, 1],
    ] as const)('under leader %i, through node %i', async ([leaderId, nodeId]) => {
      await lead(leaderId);
      await releaseEveryKind(connect(nodeId, `${leaderId}:`), leaderId === 3);
    });

    test('after a leader that knows FINAL has been replaced', async () => {
      await lead(3);
      const client = connect(2, 'both:');
      await client.using('job', { ttlMs }, () => undefined);
      const lock = await client.acquire('job', { ttlMs });
      await lead(1);
      expect([await lock.release(), await client.get('job')]).toEqual([true, null]);
    });
  });
});
