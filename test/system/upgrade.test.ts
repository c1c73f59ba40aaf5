import { test } from 'vitest';
import { upgradeOnce, upgradeUnderLoad } from './rolling-upgrade.ts';

test('replacing the nodes of 70d69a75 one by one causes no client error', async (context) => {
  await upgradeOnce(context);
}, 300_000);

test('an upgrade from 70d69a75 keeps all votes, without a client error', {
  tags: 'nightly',
  timeout: 300_000,
}, async (context) => {
  await upgradeUnderLoad('70d69a75', context);
});
