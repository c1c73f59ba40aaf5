import { describe } from 'vitest';
import { describeForwardedClient, leaderFaults } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import {
  describeDatabaseList,
  describeDatabaseListInClusterMode,
  describeListOfClientPorts,
  describeRedlockList,
} from '../suites/redlock-list-suite.ts';
import { redlock5Client } from './redlock5-client.ts';

const redlock5 = redlock5Client();
const listOptions = { takesSeveralKeys: true, returnsAtMajority: true };

describe('nightly', { tags: 'nightly' }, () => {
  describeLockClient(redlock5, import.meta.url);
  describeForwardedClient(redlock5, leaderFaults);
  describeFirstBurst(redlock5);
  describeDatabaseList(redlock5, listOptions);
  describeDatabaseListInClusterMode(redlock5, listOptions);
  describeListOfClientPorts(redlock5, listOptions);
});
describeRedlockList(redlock5, listOptions);
