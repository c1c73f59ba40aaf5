import { Redis } from 'ioredis5';
import { type IoredisVersion, ioredisConnection, ioredisLocks } from '../adapters/ioredis.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeConnection } from '../suites/connection-contract.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

const ioredis5: IoredisVersion = {
  version: installedVersion('ioredis5'),
  protocol: 2,
  create: (options) => new Redis(options),
};

describeLockClient(ioredisLocks(ioredis5), import.meta.url);
describeForwardedClient(ioredisLocks(ioredis5));
describeFirstBurst(ioredisLocks(ioredis5));
describeConnection(ioredisConnection(ioredis5));
