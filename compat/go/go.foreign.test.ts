import type { LockClient } from '../adapters/lock-client.ts';
import { describeClusterClient, describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import {
  describeDatabaseList,
  describeDatabaseListInClusterMode,
  describeRedlockList,
} from '../suites/redlock-list-suite.ts';
import { buildGoDriver, buildRedislock, goClient, inClusterMode } from './go-client.ts';

/* Tests lock libraries for Go. */

if (buildGoDriver()) {
  const goRedis = describeGo('go-redis', 'github.com/redis/go-redis/v9');
  describeClusterClient(inClusterMode(goRedis));

  // With go-redis' ClusterClient, redsync can take a minute to recover from a crashed leader: its
  // short timeouts interrupt the attempts to connect after which go-redis reloads the slot map.
  const redsync = describeGo('redsync', 'github.com/go-redsync/redsync/v4');
  describeDatabaseList(redsync);
  describeDatabaseListInClusterMode(redsync);
  describeRedlockList(redsync);
  const failingFast = goClient('redsync-fail-fast', 'github.com/go-redsync/redsync/v4');
  describeDatabaseList(failingFast, { returnsAtMajority: true });

  const redislock = describeGo('redislock', 'github.com/bsm/redislock');
  describeClusterClient(inClusterMode(redislock));
  // Before 0.10, it locks with SET NX instead of MSETNX, and all its scripts are different.
  const oldRedislock = buildRedislock('0.9.4');
  if (oldRedislock !== undefined) {
    describeLockClient(oldRedislock, import.meta.url, { listing: 'redislock-0.9.commands.txt' });
    describeForwardedClient(oldRedislock);
  }

  const rueidislock = describeGo('rueidislock', 'github.com/redis/rueidis', {
    extendsAutomatically: true,
    storedKey: (name) => `rueidislock:0:${name}`,
  });
  describeClusterClient(inClusterMode(rueidislock));
}

/** Tests a library with one address: first of a single node, then of a cluster. */
function describeGo(name: string, module: string, options: Partial<LockClient> = {}): LockClient {
  const client = goClient(name, module, options);
  describeLockClient(client, import.meta.url, { listing: `${name}.commands.txt` });
  describeForwardedClient(client);
  return client;
}
