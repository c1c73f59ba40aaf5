import { test } from 'vitest';
import { upgradeOnce, upgradeUnderLoad } from './rolling-upgrade.ts';

test('replacing the nodes of cbe0c65c one by one causes no client error', async (context) => {
  await upgradeOnce('cbe0c65c', context);
}, 300_000);

test('an upgrade from cbe0c65c keeps all votes, without a client error', {
  tags: 'nightly',
  timeout: 300_000,
}, async (context) => {
  await upgradeUnderLoad('cbe0c65c', context);
});
