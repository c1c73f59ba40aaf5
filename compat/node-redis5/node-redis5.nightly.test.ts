import { createClient, WatchError } from 'redis5';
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

const nodeRedis5: NodeRedisVersion = {
  version: installedVersion('redis5'),
  protocol: 2,
  WatchError,
  create: (options) => createClient(options),
};

describeLockClient(nodeRedisLocks(nodeRedis5), import.meta.url);
describeForwardedClient(nodeRedisLocks(nodeRedis5));
describeFirstBurst(nodeRedisLocks(nodeRedis5));
describeConnection(nodeRedisConnection(nodeRedis5));
