import { describe, expect, test, vi } from 'vitest';
import { isSuspicion } from '../../../src/policies/doctor/finding.ts';
import { Groups } from '../../../src/policies/doctor/groups.ts';
import { Clinic, EXTEND, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

/** Returns the findings of a story, and how many of them the alert for suspicions counts. */
function outcomeOf(
  play: (clinic: Clinic) => void,
  clinic = new Clinic(),
): { readonly summary: readonly string[]; readonly suspicionCount: number } {
  const add = vi.spyOn(Groups.prototype, 'add');
  try {
    play(clinic);
    const suspicionCount = add.mock.calls.filter(([finding]) => isSuspicion(finding)).length;
    return { summary: clinic.summary(), suspicionCount };
  } finally {
    add.mockRestore();
  }
}

describe('the end of a value that was stored without a condition is no alert', () => {
  test.each([
    ['overwritten', 500, 'lock-taken-away mailer 1'],
    ['expired', 1_500, 'late-holder billing 1'],
  ])('if it is %s, as in a debounce', (_, waitMs, finding) => {
    const outcome = outcomeOf((clinic) => {
      clinic.billing.say(`SET k ${RANDOM_A} PX 1000`);
      clinic.wait(waitMs).mailer.say(`SET k ${RANDOM_B} PX 9000`);
      for (const count of [1, 2]) clinic.wait(count).billing.eval(RELEASE, `k ${RANDOM_A}`);
    });
    expect(outcome).toEqual({ summary: [finding], suspicionCount: 0 });
  });

  test('if its key is guarded', () => {
    const play = ({ billing, mailer }: Clinic): void => {
      billing.say(`SET k ${RANDOM_A} PX 9000`);
      mailer.say(`SET k ${RANDOM_B} PX 9000`);
    };
    const outcome = outcomeOf(play, new Clinic({ guard: 'k' }));
    expect(outcome).toEqual({ summary: ['lock-taken-away mailer 1'], suspicionCount: 0 });
  });
});

test.each([
  ['IFEQ', ['SET k old', `SET k ${RANDOM_A} IFEQ old PX 1000`]],
  ['WATCH', ['WATCH k', 'GET k', 'MULTI', `SET k ${RANDOM_A} PX 1000`, 'EXEC']],
])('a late holder is serious if it has taken its lock with %s', (_, lines) => {
  const outcome = outcomeOf((clinic) => {
    for (const line of lines) clinic.billing.say(line);
    clinic.wait(1_500).mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
    clinic.billing.eval(RELEASE, `k ${RANDOM_A}`);
  });
  expect(outcome.summary).toEqual(['late-holder billing 1 !']);
});

test('a lock stays a lock if a script extends it with a plain SET, as node-redlock does', () => {
  const set = "return redis.call('set', KEYS[1], ARGV[1], 'PX', 1000)";
  const outcome = outcomeOf((clinic) => {
    const { billing, mailer } = clinic;
    billing.eval(`if redis.call('exists', KEYS[1]) == 0 then ${set} end`, `k ${RANDOM_A}`);
    clinic.wait(500);
    billing.eval(`if redis.call('get', KEYS[1]) == ARGV[1] then ${set} end`, `k ${RANDOM_A}`);
    clinic.wait(1_500);
    mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
    billing.eval(RELEASE, `k ${RANDOM_A}`);
  });
  expect(outcome).toEqual({ summary: ['late-holder billing 1 !'], suspicionCount: 0 });
});

test.each([
  ['WATCH, as StackExchange.Redis does', ['WATCH k', 'GET k', 'UNWATCH']],
  ['GET before DEL', ['GET k']],
])('a late holder that compares the owner with %s counts as a suspicion', (_, lines) => {
  const outcome = outcomeOf((clinic) => {
    for (const line of [`SET k ${RANDOM_A}0 NX PX 1000`, 'GET k', 'DEL k'])
      clinic.billing.say(line);
    clinic.handOver('k', [RANDOM_A, RANDOM_B]);
    for (const line of lines) clinic.billing.say(line);
  });
  expect(outcome).toEqual({ summary: ['late-holder billing 1'], suspicionCount: 1 });
});

test('a late extension is described without a claim about the work of its holder', () => {
  const clinic = new Clinic().handOver().wait(2_500);
  clinic.billing.eval(EXTEND, 'k a 1000');
  expect(clinic.messages).toEqual([
    'k: billing (10.0.0.7) tried to extend the lock 3 s after its own lease had ended, when ' +
      'mailer (10.0.0.9) held the lock. First, the 1 s lease of billing expired. Then mailer ' +
      'took the lock.',
  ]);
});
