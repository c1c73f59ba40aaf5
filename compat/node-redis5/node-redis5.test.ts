import { createClient, WatchError } from 'redis5';
import { describe } from 'vitest';
import { describeForwardedClient } from '../cluster-suite.ts';
import { describeConnection } from '../connection-contract.ts';
import { describeLockClient } from '../contract-suite.ts';
import { installedVersion } from '../installed-version.ts';
import { type NodeRedisVersion, nodeRedisConnection, nodeRedisLocks } from '../node-redis.ts';

const nodeRedis5: NodeRedisVersion = {
  version: installedVersion('redis5'),
  protocol: 2,
  WatchError,
  create: (options) => createClient(options),
};

describeLockClient(nodeRedisLocks(nodeRedis5), import.meta.url);
describe('nightly', { tags: 'nightly' }, () => {
  describeForwardedClient(nodeRedisLocks(nodeRedis5));
});
describeConnection(nodeRedisConnection(nodeRedis5));
