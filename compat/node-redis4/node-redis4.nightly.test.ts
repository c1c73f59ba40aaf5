import { createClient, WatchError } from 'redis4';
import {
  type NodeRedisVersion,
  nodeRedisConnection,
  nodeRedisLocks,
} from '../adapters/node-redis.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeConnection } from '../suites/connection-contract.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

const nodeRedis4: NodeRedisVersion = {
  version: installedVersion('redis4'),
  protocol: 2,
  WatchError,
  create: (options) => createClient(options),
};

describeLockClient(nodeRedisLocks(nodeRedis4), import.meta.url);
describeForwardedClient(nodeRedisLocks(nodeRedis4));
describeFirstBurst(nodeRedisLocks(nodeRedis4));
describeConnection(nodeRedisConnection(nodeRedis4));
