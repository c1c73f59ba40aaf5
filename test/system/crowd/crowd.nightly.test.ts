import { expect, onTestFinished, test, vi } from 'vitest';
import { Lease } from '../../../src/client/lease.ts';
import { canCutLinks } from '../../harness/loopback.ts';
import { Prng } from '../../harness/prng.ts';
import { seedOf } from '../../seed.ts';
import { runCrowd } from './crowd.ts';
import type { Fault } from './faults.ts';

test('through long faults, callers of shared clients never overlap or leave a lock', async () => {
  const seed = seedOf(2);
  const prng = new Prng(seed);
  const kinds: Fault[] = ['frozen', 'links cut', 'killed', 'all frozen'];
  if (canCutLinks) kinds.push('cut off');
  const faults = [...kinds, ...kinds.map(() => prng.pick(kinds))];
  const { violations } = await runCrowd({ seed, faults, faultMsMax: 7_000 });
  expect(violations).toEqual([]);
}, 600_000);

test('the run fails if a client forgets the waits that its callers give up', async () => {
  const spy = vi.spyOn(Lease.prototype, 'giveUp');
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(function (this: Lease, reason) {
    this.trace.cancel(reason);
  });
  const options = { seed: seedOf(), faults: [], faultMsMax: 0, cleanUpMsMax: 1_000 };
  const { violations } = await runCrowd(options);
  expect(violations).toContainEqual(expect.stringContaining('is held without a holder'));
}, 300_000);
