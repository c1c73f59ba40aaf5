import { createCluster } from 'redis6';
import type { LockClient } from '../adapters/lock-client.ts';
import { openRecipeSession } from '../adapters/plain-recipe.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeClusterClient } from '../suites/cluster-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

const nodeRedisCluster: LockClient = {
  name: 'redis (node-redis, createCluster)',
  version: installedVersion('redis6'),
  protocol: 3,
  open: async ({ host, port }) => {
    const cluster = createCluster({ rootNodes: [{ socket: { host, port } }] });
    cluster.on('error', () => {
      // Without a listener, a lost connection would crash the process. Pending calls reject anyway.
    });
    await cluster.connect();
    return openRecipeSession({
      setIfAbsent: async (key, owner, ttlMs) =>
        (await cluster.set(key, owner, { NX: true, PX: ttlMs })) === 'OK',
      evaluate: (script, key, args) => cluster.eval(script, { keys: [key], arguments: [...args] }),
      close: () => cluster.close(),
    });
  },
};

describeClusterClient(nodeRedisCluster);
describeFirstBurst(nodeRedisCluster);
