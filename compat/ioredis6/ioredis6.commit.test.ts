import { readFileSync } from 'node:fs';
import { Redis } from 'ioredis6';
import { describe, expect, test } from 'vitest';
import { type IoredisVersion, ioredisConnection, ioredisLocks } from '../adapters/ioredis.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient, leaderFaults } from '../suites/cluster-suite.ts';
import { describeConnection } from '../suites/connection-contract.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';

const ioredis6: IoredisVersion = {
  version: installedVersion('ioredis6'),
  protocol: 3,
  create: (options) => new Redis(options),
};

test('the suites run on the version of ioredis that the package ships', () => {
  const lock = JSON.parse(
    readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8'),
  );
  expect(ioredis6.version).toBe(lock.packages['node_modules/ioredis'].version);
});

describeLockClient(ioredisLocks(ioredis6), import.meta.url);
describe('nightly', { tags: 'nightly' }, () => {
  describeForwardedClient(ioredisLocks(ioredis6), leaderFaults);
  describeFirstBurst(ioredisLocks(ioredis6));
});
describeConnection(ioredisConnection(ioredis6));
