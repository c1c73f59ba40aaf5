import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('an upgrade from 61daf2e3 keeps all votes, without errors or alarms', async (context) => {
  await upgradeUnderLoad('61daf2e3', context);
}, 1_800_000);
