import { test } from 'vitest';
import { lastRelease } from '../../harness/release-build.ts';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('the last release upgrades with all votes, and without errors or alarms', async (context) => {
  await upgradeUnderLoad(lastRelease, context);
}, 1_800_000);
