import { describe, expect, test } from 'vitest';
import { generateCandidateOwner } from '../../../src/client/owners.ts';
import { Clinic, RANDOM_A } from './clinic.ts';

/** Lets time pass while the waiting clients keep their connections from being silent. */
function waitAwake(clinic: Clinic, ms: number): Clinic {
  for (let left = ms; left > 0; left -= 2_500) {
    clinic.wait(2_500);
    for (const client of [clinic.mailer, clinic.cron]) client.say('PING');
  }
  return clinic;
}

describe.each([
  ['on a single node', 1, undefined],
  ['with a value, through a follower', 3, 'http://10.0.0.9'],
])("an election's standby %s", (_, nodeCount, value) => {
  /** `billing` leads, and `mailer` has been its standby for 20 s. */
  function start(waitMs = 86_400_000) {
    const clinic = new Clinic({ nodeCount });
    const leader = generateCandidateOwner('billing', value);
    const standby = generateCandidateOwner('mailer', value);
    clinic.billing.say(`KLOCK k ${leader} 60000`);
    clinic.mailer.say(`KLOCK k ${standby} 60000 WAIT ${waitMs} ASYNC 1`);
    const { counts } = clinic.cluster.node(1).partition(1).keyspace.history;
    return { clinic: waitAwake(clinic, 20_000), leader, standby, counts };
  }

  test('waits, but has no longest wait', () => {
    const { cron } = start().clinic;
    expect(cron.say('KSTATS')).toMatchObject({ waiters: 1, 'longest-wait-ms': 0 });
  });

  test('is neither refused nor blocked, even if it polls', () => {
    const { clinic, standby } = start();
    clinic.mailer.say(`KLOCK k ${standby} 60000`);
    const details = { waiters: 1, refusals: 0, 'blocked-ms': null };
    expect(clinic.cron.say('KGET k DETAILS')).toMatchObject(details);
    expect(clinic.cron.say('KLOCKS SORT BLOCKED')).toEqual(['0', []]);
  });

  test('hides no ordinary wait that follows it', () => {
    const { clinic } = start();
    clinic.cron.say(`KLOCK k ${RANDOM_A} 60000 WAIT 86400000 ASYNC 1`);
    const { cron } = waitAwake(clinic, 15_000);
    const ms = expect.closeTo(15_000, -3);
    expect(cron.say('KSTATS')).toMatchObject({ waiters: 2, 'longest-wait-ms': ms });
    expect(cron.say('KGET k DETAILS')).toMatchObject({ 'blocked-ms': ms });
  });

  test('keeps its place, and adds nothing to the wait times once it is elected', () => {
    const { clinic, leader, standby, counts } = start();
    const before = structuredClone(counts.waitMs);
    clinic.cron.say(`KLOCK k ${RANDOM_A} 60000 WAIT 60000 ASYNC 1`);
    clinic.billing.say(`KUNLOCK k ${leader}`);
    expect(clinic.billing.say('GET k')).toBe(standby);
    expect(structuredClone(counts.waitMs)).toEqual(before);
  });

  test('is no timeout when it has to queue again', () => {
    const { clinic, counts } = start(5_000);
    expect(clinic.cron.say('KSTATS')).toMatchObject({ waiters: 0 });
    expect(counts.timeoutCount).toBe(0);
  });
});
