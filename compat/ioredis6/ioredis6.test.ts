import { Redis } from 'ioredis6';
import { describe } from 'vitest';
import { describeForwardedClient, leaderFaults } from '../cluster-suite.ts';
import { describeConnection } from '../connection-contract.ts';
import { describeLockClient } from '../contract-suite.ts';
import { installedVersion } from '../installed-version.ts';
import { type IoredisVersion, ioredisConnection, ioredisLocks } from '../ioredis.ts';

const ioredis6: IoredisVersion = {
  version: installedVersion('ioredis6'),
  protocol: 3,
  create: (options) => new Redis(options),
};

describeLockClient(ioredisLocks(ioredis6), import.meta.url);
describe('nightly', { tags: 'nightly' }, () => {
  describeForwardedClient(ioredisLocks(ioredis6), leaderFaults);
});
describeConnection(ioredisConnection(ioredis6));
