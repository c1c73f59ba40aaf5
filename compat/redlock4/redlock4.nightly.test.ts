import { describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeFirstBurst } from '../suites/first-burst.ts';
import {
  describeDatabaseList,
  describeListOfClientPorts,
  describeRedlockList,
} from '../suites/redlock-list-suite.ts';
import { redlock4Client } from './redlock4-client.ts';

const redlock4 = redlock4Client();

describeLockClient(redlock4, import.meta.url);
describeForwardedClient(redlock4);
describeFirstBurst(redlock4);
describeDatabaseList(redlock4, { takesSeveralKeys: true });
describeRedlockList(redlock4, { takesSeveralKeys: true });
describeListOfClientPorts(redlock4, { takesSeveralKeys: true });
