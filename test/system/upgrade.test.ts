import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('replacing the nodes of 08eebd17 one by one causes no client error', async (context) => {
  await upgradeUnderLoad('08eebd17', context);
}, 300_000);
