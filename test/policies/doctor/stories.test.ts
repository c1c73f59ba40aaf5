import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { type FindingKind, findingKinds } from '../../../src/policies/doctor/finding.ts';
import { Clinic, type Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

interface Case {
  readonly kind: FindingKind;
  readonly options?: ConstructorParameters<typeof Clinic>[0];
  play(clinic: Clinic): unknown;
  /** The start of the first sentence. */
  readonly verdict: string;
  /** Parts of the message, in the order in which `play` causes them. */
  readonly events: readonly string[];
}

const billing = 'billing (10.0.0.7)';
const mailer = 'mailer (10.0.0.9)';
const cron = 'cron (10.0.0.5)';

/** Opens a connection of `billing` to each node. */
function listOf(clinic: Clinic, ids = [1, 2, 3]): readonly Patient[] {
  return ids.map((id) => clinic.open('billing', '10.0.0.7', id));
}

/** Lets the lease of `late` expire, and grants the lock to `next`. */
function overtake(clinic: Clinic, late: Patient, next: Patient): void {
  late.say(`SET k ${RANDOM_A} NX PX 1000`);
  clinic.wait(1_500);
  next.say(`SET k ${RANDOM_B} NX PX 30000`);
}

function lostBy(line: string, deed: string): Case {
  return {
    kind: 'lock-taken-away',
    play(clinic) {
      clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
      clinic.cron.say(line);
      clinic.wait(200).mailer.eval(RELEASE, `k ${RANDOM_B}`);
    },
    verdict: `${cron} ended the lease of ${mailer}.`,
    events: ['mailer took', `cron ${deed}`, 'mailer tried', '200 ms after'],
  };
}

function redlock(owner: string, ids: number[], fault: string, uniqueOwners?: string): Case {
  const doubt = new Set(ids).size === 1 ? 'Possible, not proven: ' : '';
  return {
    kind: 'redlock-without-quorum',
    options: { nodeCount: 3, settings: uniqueOwners ? { 'unique-owners': uniqueOwners } : {} },
    play: (clinic) => listOf(clinic, ids).map((each) => each.say(`SET k ${owner} NX PX 9000`)),
    verdict: `${doubt}${billing} requested the lock ${fault}`,
    events: ['one request took', 'another one met', 'If billing uses a Redlock library'],
  };
}

const cases: Record<string, Case> = {
  'a late DEL': {
    kind: 'lock-taken-away',
    play: (clinic) => clinic.handOver().billing.say('DEL k'),
    verdict: `${billing} released the lock of ${mailer} 500 ms after its own lease had ended.`,
    events: ['of billing expired', 'mailer took'],
  },
  'two processes that end the leases of each other': {
    kind: 'lock-taken-away',
    play(clinic) {
      const [one, two] = [
        clinic.open('billing-1', '10.0.0.1'),
        clinic.open('billing-2', '10.0.0.2'),
      ];
      overtake(clinic, one, two);
      for (const line of ['DEL k', 'SET k c NX PX 30000']) one.say(line);
      clinic.wait(3_200);
      two.say('DEL k');
    },
    verdict:
      'billing-2 (10.0.0.2) released the lock of billing-1 (10.0.0.1) 3.2 s after its own lease ' +
      'had ended.',
    events: [
      'an earlier lease of billing-1 ended',
      'billing-2 took the lock',
      'billing-1 took it away',
      'billing-1 took the lock',
    ],
  },
  'a DEL after KFORCE': {
    kind: 'lock-taken-away',
    play(clinic) {
      clinic.billing.say(`SET k ${RANDOM_A} NX PX 9000`);
      clinic.cron.say('KFORCE k');
      clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
      clinic.billing.say('DEL k');
    },
    verdict: `${billing} released the lock of ${mailer}`,
    events: ['billing took', `${cron} forced`, 'mailer took'],
  },
  'a careless switch to databases': {
    kind: 'mixed-databases',
    play(clinic) {
      clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
      for (const db of [1, 2, 3]) {
        clinic.billing.say(`SELECT ${db}`);
        clinic.billing.say(`SET k ${RANDOM_A} NX PX 9000`);
      }
      clinic.wait(4_000);
    },
    verdict: `Possible, not proven: ${billing} used other databases`,
    events: ['mailer took', 'database 0', 'billing took', 'databases 1, 2, 3'],
  },
  'a flush': lostBy('FLUSHDB', 'flushed the database'),
  "another client's DEL": lostBy('DEL k', 'released it'),
  "another client's SET": lostBy('SET k other', 'overwrote it'),
  'an overwrite that may be harmless': {
    kind: 'lock-taken-away',
    play(clinic) {
      clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
      clinic.billing.say(`SET k ${RANDOM_A} PX 9000`);
    },
    verdict: `Possible, not proven: ${billing} overwrote the lease of mailer`,
    events: ['mailer took', 'billing set the key'],
  },
  'an overwrite that the guard blocks': {
    kind: 'lock-taken-away',
    options: { guard: 'k' },
    play(clinic) {
      clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
      clinic.billing.say(`SET k ${RANDOM_A} PX 9000`);
    },
    verdict: `${billing} tried to overwrite the lease of ${mailer}.`,
    events: ['mailer took', 'billing set the key', 'guard withheld', 'mailer kept the lock'],
  },
  'a late release script': {
    kind: 'late-holder',
    play: (clinic) => clinic.handOver().billing.eval(RELEASE, 'k a'),
    verdict: `${billing} tried to release the lock 500 ms after its own lease had ended, when`,
    events: ['of billing expired', 'mailer took'],
  },
  'a late DEL that the guard blocks': {
    kind: 'late-holder',
    options: { guard: 'k' },
    play: (clinic) => clinic.handOver().billing.say('DEL k'),
    verdict: `Possible, not proven: ${billing} tried to release the lock`,
    events: ['of billing expired', 'mailer took', 'guard withheld'],
  },
  'a dead holder': {
    kind: 'stuck-lock',
    play(clinic) {
      for (let count = 0; count < 5; count += 1) {
        clinic.billing.say('SET k a NX EX 3600');
        clinic.wait(200).billing.say('DEL k');
      }
      clinic.billing.say('SET k a NX EX 3600');
      clinic.billing.client.close();
      clinic.wait(100).mailer.say('SET k b NX EX 3600');
      clinic.wait(70_000);
    },
    verdict: `${billing} has held the lock for`,
    events: ['connection closed', 'refused once', 'the work of billing'],
  },
  'a lock without an expiry': {
    kind: 'no-expiry',
    play: (clinic) => [clinic.billing.say('SETNX k a'), clinic.mailer.say('SETNX k b')],
    verdict: `${billing} took the lock without an expiry.`,
    events: [`${mailer} was refused`, 'If billing crashes'],
  },
  'a release at the last moment': {
    kind: 'close-call',
    play: (clinic) => [
      clinic.billing.say('SET k a NX PX 10000'),
      clinic.wait(9_500).billing.say('DEL k'),
    ],
    verdict: `${billing} nearly outlasted its lease.`,
    events: ['billing got a lease of 10 s', 'released the lock with only 500 ms'],
  },
  'a Redlock library on the client port': redlock(RANDOM_A, [1, 2, 3], 'through the client ports'),
  'a Redlock library with a short owner': redlock('7', [1, 2, 3], 'through several nodes', 'k'),
  'a Redlock library with one node': redlock(RANDOM_A, [2, 2, 2], 'several times through one'),
  'a release through too few nodes': {
    kind: 'outvoted-release',
    options: { nodeCount: 3, settings: { 'unique-owners': 'k' } },
    play(clinic) {
      for (const each of listOf(clinic, [1, 2])) each.say(`SET k ${RANDOM_A} NX PX 60000`);
      clinic.billing.eval(RELEASE, `k ${RANDOM_A}`);
      clinic.wait(limits.outvotedReportMs + 1_000);
    },
    verdict: `The lock of ${billing} stays after its release.`,
    events: ['billing used several nodes', 'should have ended', 'still held', 'other clients out'],
  },
  'a poller that tries rarely': {
    kind: 'starving-poller',
    play(clinic) {
      const wait = (turn: number) =>
        clinic.open('mailer', '10.0.0.9').say(`KLOCK k job-${turn} 60000 WAIT 60000`);
      wait(0);
      for (let turn = 0; turn < 5; turn += 1) {
        wait(turn + 1);
        clinic.billing.say(`SET k ${RANDOM_A} NX PX 9000`);
        clinic.mailer.say(`KUNLOCK k job-${turn}`);
        clinic.wait(8_000);
      }
    },
    verdict: `${billing} polls for the lock, and doesn't get it.`,
    events: ['refused 5 times in 32', 'queue got it 5 times'],
  },
  'unique jobs on guarded keys': {
    kind: 'guard-does-not-fit',
    options: { guard: 'k' },
    play(clinic) {
      for (let count = 0; count < 3; count += 1) {
        clinic.mailer.say('SET k job NX PX 9000');
        clinic.cron.say('DEL k');
      }
    },
    verdict: "The setting guard-locks doesn't fit",
    events: ['clients regularly released', 'the guard stopped suspecting'],
  },
};

/** Returns the events that the message lacks, or has too early. */
function misplaced(message: string, events: readonly string[]): readonly string[] {
  let from = 0;
  return events.filter((event) => {
    const at = message.indexOf(event, from);
    if (at >= 0) from = at + event.length;
    return at < 0;
  });
}

test('an event that is missing or out of order is noticed', () => {
  const message = 'b released it after a had taken it away.';
  expect(misplaced(message, ['a had taken', 'b released', 'victim'])).toEqual([
    'b released',
    'victim',
  ]);
});

test('every kind of finding has a story', () => {
  expect(new Set(Object.values(cases).map(({ kind }) => kind))).toEqual(new Set(findingKinds));
});

test.each(Object.entries(cases))(
  'the finding about %s starts with what the server saw, and tells the events in order',
  (_, { kind, options, play, verdict, events }) => {
    const clinic = new Clinic(options);
    play(clinic);
    const message = String(clinic.groups().find((group) => group.kind === kind)?.message);
    const start = `k: ${verdict}`;
    expect(message.slice(0, start.length)).toBe(start);
    expect(message).not.toMatch(/at fault|victim|working|at the same time/);
    expect(misplaced(message.slice(start.length), events), message).toEqual([]);
  },
);

describe('a story tells the late holder from its successor', () => {
  function messageOf(open: (clinic: Clinic) => readonly [Patient, Patient]): string {
    const clinic = new Clinic();
    const [late, next] = open(clinic);
    overtake(clinic, late, next);
    late.eval(RELEASE, `k ${RANDOM_A}`);
    return String(clinic.messages[0]);
  }

  test.each([
    ['have no names', '', '10.0.0.1', /^10\.0\.0\.1:\d+$/],
    ['have the same name', 'web', '10.0.0.2', /^web \(10\.0\.0\.\d\)$/],
    ['have the same name and host', 'web', '10.0.0.1', /^web \(10\.0\.0\.1:\d+\)$/],
  ])('if they %s', (_, name, host, label) => {
    const message = messageOf((clinic) => [clinic.open(name), clinic.open(name, host)]);
    const [, late, next] = /^k: (.*) tried to .* when (.*) held the/.exec(message) ?? [];
    expect([late, next]).toEqual([expect.stringMatching(label), expect.stringMatching(label)]);
    expect(next).not.toBe(late);
    const events = [`of ${late} expired`, `${next} took`];
    expect(misplaced(message, events), message).toEqual([]);
  });

  test('if they share a connection', () => {
    const message = messageOf((clinic) => [clinic.billing, clinic.billing]);
    const events = [billing, 'another task on the same connection', 'the other task took'];
    expect(misplaced(message, events), message).toEqual([]);
  });
});

test('a message stays short with the longest keys and names', () => {
  const clinic = new Clinic();
  const key = 'k'.repeat(10_000);
  const open = (letter: string): Patient => clinic.open(letter.repeat(500));
  const [first, second, third] = [open('a'), open('b'), open('c')];
  first.say(`SET ${key} a NX PX 1000`);
  clinic.wait(1_500);
  second.say(`SET ${key} b NX PX 9000`);
  first.say(`DEL ${key}`);
  third.say(`SET ${key} c NX PX 9000`);
  second.say(`DEL ${key}`);
  expect(clinic.messages).toHaveLength(2);
  for (const message of clinic.messages) expect(String(message).length).toBeLessThan(1_400);
});
