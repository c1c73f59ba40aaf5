import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { HttpServer } from '../../http/http-client.ts';

/* Fencepost's own tools, with a cluster that appears as a standalone Redis. */

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ args: ['--cluster-enabled', 'no', '--http-port=-1'] });
});

afterAll(() => group?.stop());

test('the command line and the HTTP API still show the cluster', async () => {
  expect(await group.ask(2, 'INFO', 'cluster')).toContain('cluster_enabled:0');
  // A new cluster spreads its leaders, and a partition has none during its transfer.
  await expect.poll(() => group.runClusterCommand(2, 'status')).toMatchObject({ code: 0 });
  const http = new HttpServer(group.server(2), group.place(2).port + 1000);
  const body = { state: 'ok', nodes: [{ id: 1 }, { id: 2 }, { id: 3 }] };
  await expect.poll(() => http.ask('GET', '/v1/cluster')).toMatchObject({ body });
});

test('the client keeps its lock when the first of its addresses fails', async () => {
  const client = new FencepostClient({
    nodes: [1, 2].map((id) => `127.0.0.1:${group.place(id).port}`),
  });
  onTestFinished(() => client.close());
  const lock = await client.acquire('report', { ttlMs: 600_000 });
  await group.end(1, 'SIGKILL');
  await lock.release();
  expect(await group.ask(3, 'EXISTS', 'report')).toBe(0);
});
