import { describeForwardedClient, describeRedlock, leaderFaults } from '../cluster-suite.ts';
import { describeLockClient } from '../contract-suite.ts';
import { describeNightly } from '../nightly.ts';
import { describeRedlockList } from '../redlock-list-suite.ts';
import { redlock5Client } from './redlock5-client.ts';

const redlock5 = redlock5Client();

describeNightly(() => {
  describeLockClient(redlock5, import.meta.url);
  describeForwardedClient(redlock5, leaderFaults);
  describeRedlock(redlock5);
});
describeRedlockList(redlock5, {
  needsNoSetting: true,
  takesSeveralKeys: true,
  returnsAtMajority: true,
});
