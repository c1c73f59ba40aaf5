import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('an upgrade from c1d39984 keeps all votes, without errors or alarms', async (context) => {
  await upgradeUnderLoad('c1d39984', context);
}, 600_000);
