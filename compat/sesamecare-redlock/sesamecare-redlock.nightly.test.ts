import { ExecutionError, Redlock } from '@sesamecare-oss/redlock';
import { Redis } from 'ioredis';
import { redlockClient } from '../adapters/redlock.ts';
import { installedVersion } from '../harness/installed-version.ts';
import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import { describeListOfClientPorts, describeRedlockList } from '../suites/redlock-list-suite.ts';

/** Its scripts select the same database on every server, so it can't use a database per node. */
const sesamecareRedlock = redlockClient({
  name: '@sesamecare-oss/redlock',
  version: installedVersion('@sesamecare-oss/redlock'),
  ExecutionError,
  connect: (options) => new Redis(options),
  create: (servers, settings) => new Redlock(servers, settings),
});

describeLockClient(sesamecareRedlock, import.meta.url);
describeForwardedClient(sesamecareRedlock);
describeFirstBurst(sesamecareRedlock);
const listOptions = { takesSeveralKeys: true, returnsAtMajority: true };
describeRedlockList(sesamecareRedlock, listOptions);
describeListOfClientPorts(sesamecareRedlock, listOptions);
