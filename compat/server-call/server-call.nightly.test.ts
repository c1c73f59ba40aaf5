import { Redis } from 'ioredis6';
import { describe } from 'vitest';
import { ioredisLocks } from '../adapters/ioredis.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { targetKind } from '../harness/target.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';

const client: LockClient = {
  ...ioredisLocks(
    { version: installedVersion('ioredis6'), protocol: 3, create: (options) => new Redis(options) },
    'server',
  ),
  name: 'ioredis with server.call in its scripts,',
};

// Redis doesn't know the name `server`; only Valkey does.
describe.skipIf(targetKind === 'redis')('the lock recipe for Valkey', () => {
  describeLockClient(client, import.meta.url);
  describeForwardedClient(client);
});
