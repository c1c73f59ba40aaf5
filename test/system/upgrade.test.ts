import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test('an upgrade from cbe0c65c keeps all votes, without a client error', async (context) => {
  await upgradeUnderLoad('cbe0c65c', context);
}, 300_000);
