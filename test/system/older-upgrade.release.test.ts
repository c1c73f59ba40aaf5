import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('replacing the nodes of 16c10793 one by one causes no client error', async (context) => {
  await upgradeUnderLoad({ release: '16c10793', protocolVersion: 10 }, context);
}, 300_000);
