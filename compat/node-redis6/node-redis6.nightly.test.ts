import { createClient, WatchError } from 'redis6';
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

const nodeRedis6: NodeRedisVersion = {
  version: installedVersion('redis6'),
  protocol: 3,
  WatchError,
  create: (options) => createClient(options),
};

describeLockClient(nodeRedisLocks(nodeRedis6), import.meta.url);
describeForwardedClient(nodeRedisLocks(nodeRedis6));
describeFirstBurst(nodeRedisLocks(nodeRedis6));
describeConnection(nodeRedisConnection(nodeRedis6));
