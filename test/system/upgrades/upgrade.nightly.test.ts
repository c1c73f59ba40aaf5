import { test } from 'vitest';
import { lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('the last release upgrades with all votes, and without errors or alarms', async ({ skip }) => {
  skip(lacksRelease(lastRelease));
  await upgradeUnderLoad();
}, 1_800_000);
