import { expect, test } from 'vitest';
import { ownerWithMinimumHold } from '../../src/base/minimum-hold.ts';
import { type Call, inspectLock } from '../../src/inspection/inspect-locks.ts';
import type { HolderDetails } from '../../src/inspection/lock-details.ts';
import { Clinic, RANDOM_A } from '../policies/doctor/clinic.ts';

/** Inspects the lock `k`, whose holder's own connection has been idle for 11 s. */
async function holderOf({ cron }: Clinic): Promise<HolderDetails | undefined> {
  const sighting = { connection: 'open', 'idle-ms': 11_000, 'closed-ms': null };
  const call: Call = async (command, ...args) =>
    asResp2(command === 'KCLIENTS' ? [sighting] : cron.say([command, ...args].join(' ')));
  return (await inspectLock(call, 'k'))?.holders[0];
}

function asResp2(reply: unknown): unknown {
  if (Array.isArray(reply)) return reply.map(asResp2);
  return typeof reply === 'object' && reply !== null
    ? asResp2(Object.entries(reply).flat())
    : reply;
}

test.each(['', ' SHARED', ' LIMIT 2'])(
  'a holder of KLOCK%s that extends through a second connection is not idle',
  async (mode) => {
    const clinic = new Clinic({ nodeCount: 3 }).wait(100);
    clinic.billing.say(`KLOCK k ${RANDOM_A} 30000${mode}`);
    clinic.wait(10_000).open('billing', '10.0.0.7').say(`KEXTEND k ${RANDOM_A} 30000`);
    expect(await holderOf(clinic.wait(1_000))).toMatchObject({
      idleMs: 1_000,
      connectionText: expect.stringMatching(/^Its connection is open, .* last command 1000ms ago/),
    });
  },
);

test('a holder whose lease another client extends is idle', async () => {
  const clinic = new Clinic().wait(100);
  clinic.billing.say(`KLOCK k ${RANDOM_A} 30000`);
  clinic.wait(10_000).mailer.say('PEXPIRE k 30000');
  expect(await holderOf(clinic)).toMatchObject({ idleMs: 11_000, extendedBy: 'mailer' });
});

test('a holder whose lease its node extends is idle', async () => {
  const clinic = new Clinic().wait(100);
  clinic.billing.say(`KLOCK k ${RANDOM_A} 6000 SESSION`);
  const holder = await holderOf(clinic.wait(11_000));
  expect(holder).toMatchObject({ idleMs: 11_000, extendedBy: null });
  expect(holder?.extendedMs).toBeLessThan(6_000);
  expect(holder).not.toHaveProperty('session');
});

test('a holder is not called idle during its minimum hold, which hides extensions', async () => {
  const clinic = new Clinic().wait(100);
  const owner = ownerWithMinimumHold(RANDOM_A, 60_000);
  clinic.billing.say(`KLOCK k ${owner} 60000`);
  clinic.wait(11_000).open('billing', '10.0.0.7').say(`KEXTEND k ${owner} 49000`);
  expect((await holderOf(clinic))?.connectionText).toMatch(/on purpose.* connection is open\.$/);
});
