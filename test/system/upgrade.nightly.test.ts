import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('an upgrade from 79c9d585 keeps all votes, without errors or alarms', async (context) => {
  await upgradeUnderLoad('79c9d585', context);
}, 1_800_000);
