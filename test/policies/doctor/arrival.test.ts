import { describe, expect, test } from 'vitest';
import { Clinic } from './clinic.ts';

describe.each([
  ['the leader', 1],
  ['a follower', 3],
])('a request that waits on %s', (_, nodeCount) => {
  /** Sends the command `afterMs` into a lease of 3 s. A rival takes the lock while it waits. */
  function queue(line: string, afterMs: number): Clinic {
    const clinic = new Clinic({ nodeCount });
    clinic.billing.say('SET k a NX PX 3000');
    clinic.wait(afterMs).billing.queue(line.split(' '), () => {
      expect(clinic.wait(9_000).mailer.say('SET k b NX PX 60000')).toBe('OK');
    });
    return clinic;
  }

  test('is no fault if it arrived in time, and neither is the clean-up after it', () => {
    const clinic = queue('KEXTEND k a 3000', 2_900);
    clinic.cluster.lead(nodeCount);
    expect(clinic.billing.say('KUNLOCK k a')).toBe(0);
    expect(clinic.summary()).toEqual([]);
  });

  test.each(['GET k', 'EXPIRE k 3'])('also excuses the clean-up if it is %s', (line) => {
    const clinic = queue(line, 500);
    expect(clinic.billing.say('KUNLOCK k a')).toBe(0);
    expect(clinic.groups().filter(({ serious }) => serious)).toEqual([]);
  });

  test('is serious if it arrived late', () => {
    expect(queue('KEXTEND k a 3000', 5_000).summary()).toEqual(['late-holder billing 1 !']);
  });

  test("gets a finding that names the wait if it removes the next holder's lease", () => {
    const message = expect.stringContaining('had arrived in time, but waited inside Fencepost');
    expect(queue('DEL k', 500).groups()).toMatchObject([
      { kind: 'lock-taken-away', serious: 0, message },
    ]);
  });

  test('is no close call if it arrived early', () => {
    const clinic = new Clinic({ nodeCount });
    clinic.billing.say('SET k a NX PX 3000');
    expect(clinic.billing.queue(['DEL', 'k'], () => clinic.wait(2_900))).toBe(1);
    expect(clinic.summary()).toEqual([]);
  });
});
