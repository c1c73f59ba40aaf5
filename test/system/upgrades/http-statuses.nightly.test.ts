import { beforeAll, describe, expect, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { HttpServer } from '../../http/http-client.ts';

describe.skipIf(lacksRelease(lastRelease))('PUT keeps its statuses', { timeout: 300_000 }, () => {
  let group: NodeGroup;

  beforeAll(async () => {
    const flagsOf = (port: number) => ['--http-port', `${port}`];
    group = await NodeGroup.start({
      build: await buildRelease(lastRelease),
      partitionCount: 1,
      flagsOf,
    });
    group.useBuild(repositoryFolder());
    for (const id of [2, 3]) {
      await group.end(id, 'SIGTERM');
      await group.start(id);
    }
    return () => group.stop();
  }, 600_000);

  // Only node 1 runs the last release. Node 3's socket stays open while the leader changes.
  test.for([
    [2, 3],
    [1, 3],
    [2, 1],
  ] as const)('under leader %i, through node %i', async ([leaderId, nodeId]) => {
    await expect
      .poll(
        async () => {
          await group.runClusterCommand(2, 'transfer', 'all', String(leaderId));
          return await group.leader();
        },
        { timeout: 120_000 },
      )
      .toBe(leaderId);
    const http = new HttpServer(group.server(nodeId), group.sparePortOf(nodeId));
    const key = `job-${leaderId}-${nodeId}`;
    const put = (owner: string, more = {}, name = key) =>
      http.ask('PUT', `/v1/locks/${name}`, { body: { owner, ttlMs: 600_000, ...more } });

    const first = await put('a');
    expect(first).toMatchObject({ status: 201, body: { token: expect.any(Number) } });
    for (const waitMs of [0, 1_000])
      expect(await put('a', { waitMs })).toMatchObject({ status: 200, body: first.body });
    for (const waitMs of [0, 50])
      expect(await put('b', { waitMs })).toMatchObject({
        status: 409,
        body: { holder: { owner: 'a' } },
      });
    expect((await put('a', { shared: true })).status).toBe(409);

    // The second wait of the owner finds the lease of its first one.
    const waits = [put('b', { waitMs: 60_000 }), put('b', { waitMs: 60_000 })];
    await expect.poll(() => group.ask(leaderId, 'KWAITERS', key)).toHaveLength(2);
    await group.ask(leaderId, 'KUNLOCK', key, 'a');
    expect((await Promise.all(waits)).map(({ status }) => status)).toEqual([201, 201]);

    const statuses = [];
    for (const owner of ['a', 'b', 'a', 'c'])
      statuses.push((await put(owner, { limit: 2 }, `${key}-permits`)).status);
    expect(statuses).toEqual([201, 201, 200, 409]);
  });
});
