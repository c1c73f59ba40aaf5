import { test } from 'vitest';
import { upgradeUnderLoad } from './rolling-upgrade.ts';

test.for([
  'cbe0c65c',
  '79c9d585',
  '61daf2e3',
  'c1d39984',
  '19817d46',
  '70d69a75',
  '08eebd17',
  '16c10793',
] as const)(
  'a cluster of %s goes through the last release without a client error',
  { timeout: 1_800_000 },
  (release, context) => upgradeUnderLoad(release, context),
);
