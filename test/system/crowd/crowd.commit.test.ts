import { expect, test } from 'vitest';
import { seedOf } from '../../seed.ts';
import { runCrowd } from './crowd.ts';

test('callers that share clients through faults never overlap, and leave no lock', async () => {
  const faults = ['frozen', 'links cut', 'killed'] as const;
  const { violations } = await runCrowd({ seed: seedOf(), faults, faultMsMax: 1_500 });
  expect(violations).toEqual([]);
}, 300_000);
