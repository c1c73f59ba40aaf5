import { Redis } from 'ioredis5';
import { describe } from 'vitest';
import { describeForwardedClient } from '../cluster-suite.ts';
import { describeConnection } from '../connection-contract.ts';
import { describeLockClient } from '../contract-suite.ts';
import { installedVersion } from '../installed-version.ts';
import { type IoredisVersion, ioredisConnection, ioredisLocks } from '../ioredis.ts';

const ioredis5: IoredisVersion = {
  version: installedVersion('ioredis5'),
  protocol: 2,
  create: (options) => new Redis(options),
};

describeLockClient(ioredisLocks(ioredis5), import.meta.url);
describe('nightly', { tags: 'nightly' }, () => {
  describeForwardedClient(ioredisLocks(ioredis5));
});
describeConnection(ioredisConnection(ioredis5));
