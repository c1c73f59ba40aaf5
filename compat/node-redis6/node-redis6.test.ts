import { createClient, WatchError } from 'redis6';
import { describe } from 'vitest';
import { describeForwardedClient } from '../cluster-suite.ts';
import { describeConnection } from '../connection-contract.ts';
import { describeLockClient } from '../contract-suite.ts';
import { installedVersion } from '../installed-version.ts';
import { type NodeRedisVersion, nodeRedisConnection, nodeRedisLocks } from '../node-redis.ts';

const nodeRedis6: NodeRedisVersion = {
  version: installedVersion('redis6'),
  protocol: 3,
  WatchError,
  create: (options) => createClient(options),
};

describeLockClient(nodeRedisLocks(nodeRedis6), import.meta.url);
describe('nightly', { tags: 'nightly' }, () => {
  describeForwardedClient(nodeRedisLocks(nodeRedis6));
});
describeConnection(nodeRedisConnection(nodeRedis6));
