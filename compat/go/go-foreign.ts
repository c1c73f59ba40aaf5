import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import {
  describeClusterClient,
  describeForwardedClient,
  describeRedlock,
} from '../cluster-suite.ts';
import { describeLockClient } from '../contract-suite.ts';
import { buildDriver } from '../driver-build.ts';
import type { LockClient } from '../lock-client.ts';
import { drivenClient } from '../lock-driver.ts';
import { describeRedlockList } from '../redlock-list-suite.ts';

/* Tests lock libraries for Go. */

const program = fileURLToPath(new URL('./bin/driver', import.meta.url));
const manifest = readFileSync(new URL('./go.mod', import.meta.url), 'utf8');

const isBuilt = buildDriver(
  { language: 'Go', fetch: ['go', 'mod', 'download'], build: ['go', 'build', '-o', program, '.'] },
  import.meta.url,
);

if (isBuilt) {
  const goRedis = describeGo('go-redis', 'github.com/redis/go-redis/v9');
  describeClusterClient(inClusterMode(goRedis));

  // With go-redis' ClusterClient, redsync can take a minute to recover from a crashed leader: its
  // short timeouts interrupt the attempts to connect after which go-redis reloads the slot map.
  const redsync = describeGo('redsync', 'github.com/go-redsync/redsync/v4');
  describeRedlock(redsync);
  describeRedlockList(redsync);

  const redislock = describeGo('redislock', 'github.com/bsm/redislock');
  describeClusterClient(inClusterMode(redislock));

  const rueidislock = describeGo('rueidislock', 'github.com/redis/rueidis', {
    extendsAutomatically: true,
    storedKey: (name) => `rueidislock:0:${name}`,
  });
  describeClusterClient(inClusterMode(rueidislock));
}

/** Tests a library with one address: first of a single node, then of a cluster. */
function describeGo(name: string, module: string, options: Partial<LockClient> = {}): LockClient {
  const version = new RegExp(`${module} v(\\S+)`).exec(manifest)?.[1] ?? 'unknown';
  const command = [program, name];
  const client = drivenClient({ name, version, protocol: 3, command, ...options });
  describeLockClient(client, import.meta.url, { listing: `${name}.commands.txt` });
  describeForwardedClient(client);
  return client;
}

function inClusterMode(client: LockClient): LockClient {
  const command = [program, client.name, '--cluster'];
  return drivenClient({ ...client, name: `${client.name} (cluster)`, command });
}
