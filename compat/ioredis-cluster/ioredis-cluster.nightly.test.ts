import { Cluster } from 'ioredis6';
import type { LockClient } from '../adapters/lock-client.ts';
import { openRecipeSession } from '../adapters/plain-recipe.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeClusterClient } from '../suites/cluster-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

const ioredisCluster: LockClient = {
  name: 'ioredis (Cluster)',
  version: installedVersion('ioredis6'),
  protocol: 3,
  open: async ({ host, port }) => {
    const cluster = new Cluster([{ host, port }], { lazyConnect: true });
    cluster.on('error', () => {
      // Without a listener, ioredis prints the error. The pending call rejects anyway.
    });
    await cluster.connect();
    return openRecipeSession({
      setIfAbsent: async (key, owner, ttlMs) =>
        (await cluster.set(key, owner, 'PX', ttlMs, 'NX')) === 'OK',
      evaluate: (script, key, args) => cluster.eval(script, 1, key, ...args),
      close: async () => {
        await cluster.quit();
      },
    });
  },
};

describeClusterClient(ioredisCluster);
describeFirstBurst(ioredisCluster);
