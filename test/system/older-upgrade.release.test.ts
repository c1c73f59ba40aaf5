import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('a cluster of 16c10793 goes through 08eebd17 without a client error', async (context) => {
  await upgradeUnderLoad('16c10793', context);
}, 600_000);
