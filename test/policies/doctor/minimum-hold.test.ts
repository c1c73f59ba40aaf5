import { describe, expect, test } from 'vitest';
import { ownerWithMinimumHold } from '../../../src/base/minimum-hold.ts';
import { Clinic, RANDOM_A, RANDOM_B } from './clinic.ts';

const owner = ownerWithMinimumHold(RANDOM_A, 2_000);

describe.each([
  ['an exclusive lock', '', 1],
  ['an exclusive lock through a follower', '', 3],
  ['a shared lock', ' SHARED', 1],
  ['a semaphore', ' LIMIT 2', 1],
])('after the minimum hold of %s', (_, mode, nodeCount) => {
  /** `billing` has sent these commands, its lease has expired, and `mailer` holds the lock. */
  function start(...lines: readonly string[]): Clinic {
    const clinic = new Clinic({ nodeCount }).wait(100);
    for (const line of [`KLOCK k ${owner} 5000${mode}`, ...lines]) clinic.billing.say(line);
    expect(clinic.wait(6_000).mailer.say(`KLOCK k ${RANDOM_B} 30000`)).not.toBeNull();
    return clinic;
  }

  test.each([[[]], [[`KEXTEND k ${owner} 2000`]]])(
    'a delayed release is no finding, after %j',
    (lines) => {
      const clinic = start(...lines);
      expect(clinic.billing.say(`KEXTEND k ${owner} 2000`)).toBeNull();
      expect(clinic.summary()).toEqual([]);
    },
  );

  test('an extension by more than the hold is late', () => {
    const clinic = start();
    clinic.billing.say(`KEXTEND k ${owner} 5000`);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
  });

  test('a holder whose extension looks like a release is late once it unlocks', () => {
    const clinic = start();
    clinic.billing.say(`KEXTEND k ${owner} 1000`);
    clinic.billing.say(`KUNLOCK k ${owner}`);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
  });
});

test('a delayed release still shows that another client has deleted the lock', () => {
  const clinic = new Clinic();
  clinic.billing.say(`KLOCK k ${owner} 5000`);
  clinic.mailer.say('DEL k');
  clinic.billing.say(`KEXTEND k ${owner} 2000`);
  expect(clinic.summary()).toEqual(['lock-taken-away mailer 1 !']);
});
