import { expect, test } from 'vitest';
import { runRecovery } from './recovery.ts';

test.each([1, 2, 3, 4])('only a cluster with old data waits for old holders (seed %i)', (seed) =>
  expect(runRecovery(seed)).resolves.toBeUndefined(),
);
