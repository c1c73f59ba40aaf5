import { Redis } from 'ioredis5';
import Redlock, { ExecutionError } from 'redlock5';
import { describeForwardedClient, describeRedlock, leaderFaults } from '../cluster-suite.ts';
import { describeLockClient } from '../contract-suite.ts';
import { installedVersion } from '../installed-version.ts';
import { redlockClient } from '../redlock.ts';
import { describeRedlockList } from '../redlock-list-suite.ts';

const redlock5 = redlockClient({
  name: 'redlock',
  version: installedVersion('redlock5'),
  ExecutionError,
  connect: (options) => new Redis(options),
  create: (servers, settings) => new Redlock(servers, settings),
});

describeLockClient(redlock5, import.meta.url);
describeForwardedClient(redlock5, leaderFaults);
describeRedlock(redlock5);
describeRedlockList(redlock5, {
  needsNoSetting: true,
  takesSeveralKeys: true,
  returnsAtMajority: true,
});
