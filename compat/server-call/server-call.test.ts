import { Redis } from 'ioredis6';
import { describe } from 'vitest';
import { describeForwardedClient } from '../cluster-suite.ts';
import { describeLockClient } from '../contract-suite.ts';
import { installedVersion } from '../installed-version.ts';
import { ioredisLocks } from '../ioredis.ts';
import type { LockClient } from '../lock-client.ts';
import { targetKind } from '../target.ts';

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
  describe('nightly', { tags: 'nightly' }, () => describeForwardedClient(client));
});
