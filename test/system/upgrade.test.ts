import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('replacing the nodes of 08eebd17 one by one causes no client error', async (context) => {
  await upgradeUnderLoad({ release: '08eebd17', protocolVersion: 12 }, context);
}, 300_000);
