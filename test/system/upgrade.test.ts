import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('an upgrade from 70d69a75 keeps all votes, without a client error', async (context) => {
  await upgradeUnderLoad('70d69a75', context);
}, 600_000);
