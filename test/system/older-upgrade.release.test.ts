import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('replacing the nodes of 08eebd17 one by one causes no client error', async (context) => {
  await upgradeUnderLoad('08eebd17', context);
}, 600_000);

test('a cluster of 16c10793 goes through 08eebd17 without a client error', async (context) => {
  await upgradeUnderLoad('16c10793', context);
}, 600_000);
