import { expect, test } from 'vitest';
import { Clinic, RANDOM_A, RANDOM_B } from './clinic.ts';

test('a late holder has had a successor even if the end of that lease is not committed yet', () => {
  const clinic = new Clinic().wait(100);
  clinic.billing.say(`KLOCK k ${RANDOM_A} 1000`);
  clinic.wait(1_500).mailer.say(`KLOCK k ${RANDOM_B} 30000`);
  clinic.mailer.client.run('KUNLOCK', 'k', RANDOM_B);
  clinic.billing.client.run('KUNLOCK', 'k', RANDOM_A);
  clinic.cluster.settle();
  expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
});

test('a later lease of the same owner is no successor, even before its end is committed', () => {
  const clinic = new Clinic().wait(100);
  clinic.billing.say(`KLOCK k ${RANDOM_A} 1000`);
  // The leader doesn't see this as a new attempt, just as if an earlier leader had granted it.
  clinic.wait(1_500).billing.say(`KLOCK other ${RANDOM_A} 30000`);
  clinic.billing.say('RENAME other k');
  clinic.cron.client.run('KFORCE', 'k');
  clinic.billing.client.run('KUNLOCK', 'k', RANDOM_A);
  clinic.cluster.settle();
  expect(clinic.groups().filter(({ serious }) => serious)).toEqual([]);
});

test.each([
  [`KUNLOCK k ${RANDOM_A}`, ['late-holder billing 1 !']],
  [`KEXTEND k ${RANDOM_A} 1000`, []],
  [`DELIFEQ k ${RANDOM_A}`, []],
])('after a value that was stored with IFEQ has expired, %s gives %j', (line, findings) => {
  const clinic = new Clinic().wait(100);
  clinic.cron.say('KLOCK k in-transit 30000');
  expect(clinic.billing.say(`SET k ${RANDOM_A} IFEQ in-transit PX 1000`)).toBe('OK');
  clinic.wait(1_500).mailer.say(`KLOCK k ${RANDOM_B} 30000`);
  clinic.billing.say(line);
  expect(clinic.summary()).toEqual(findings);
});
