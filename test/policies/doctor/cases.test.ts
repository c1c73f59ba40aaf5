import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import type { Note } from '../../../src/policies/doctor/note.ts';
import { guardedSentence } from '../../../src/policies/doctor/wording.ts';
import { tickMs } from '../../harness/small-cluster.ts';
import { Clinic, type Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

/*
 * One story for each case of `examination.ts` and `reporter.ts` that no other test tells apart.
 *
 * A story's steps are separated by semicolons. A step is a pause in ms, `failover`, or a client and
 * its command. `a` and `a2` are connections of billing, `b` is mailer, `c` is cron, and `u` and
 * `u2` have no name. `A` and `B` are random owners, and `&` joins the calls of a transaction.
 */

const scripts: Record<string, string> = {
  release: RELEASE,
  drop: "return redis.call('del',KEYS[1])",
  ask: "return redis.call('get',KEYS[1])==ARGV[1]",
  try: "return redis.call('set',KEYS[1],ARGV[1],'NX','PX',1000)",
  log: "return redis.call('set','log','x')",
  hlock:
    "if redis.call('exists',KEYS[1])==0 then for at=2,#ARGV do " +
    "redis.call('hset',KEYS[1],ARGV[at],1) end " +
    "if ARGV[1]~='0' then redis.call('pexpire',KEYS[1],ARGV[1]) end end",
};

const words: Record<string, string> = { A: RANDOM_A, B: RANDOM_B };

function argsOf(line: string): readonly string[] {
  const [name = '', ...rest] = line.split(' ').map((word) => words[word] ?? word);
  const script = scripts[name];
  return script === undefined ? [name, ...rest] : ['EVAL', script, '1', ...rest];
}

/** Returns the clinic after the story, and the notes of the story's last step. */
function play(story: string): { clinic: Clinic; notes: readonly Note[] } {
  const clinic = new Clinic({ nodeCount: story.includes('failover') ? 3 : 1, guard: 'guarded' });
  const clients: Record<string, Patient> = {
    a: clinic.billing,
    a2: clinic.open('billing', '10.0.0.7'),
    b: clinic.mailer,
    c: clinic.cron,
    u: clinic.open(),
    u2: clinic.open(),
  };
  const notes: Note[] = [];
  const { doctor } = clinic.cluster.node(1).partition(1).policies;
  const publish = doctor.publish.bind(doctor);
  doctor.publish = (keyspace, note) => {
    notes.push(note);
    publish(keyspace, note);
  };
  for (const step of story.split(/;\s+/)) {
    notes.length = 0;
    const [, name = step, line = ''] = /^(\S+) (.*)$/s.exec(step) ?? [];
    if (name === 'failover') clinic.cluster.lead(2);
    else if (line === '') pause(clinic, Number(name));
    else send(clients[name], line.split(' & ').map(argsOf));
  }
  return { clinic, notes };
}

function pause(clinic: Clinic, ms: number): void {
  if (ms < tickMs) clinic.cluster.timeMs += ms;
  else clinic.wait(ms);
}

function send(patient: Patient | undefined, calls: readonly (readonly string[])[]): void {
  for (const args of calls.length === 1 ? calls : [['MULTI'], ...calls, ['EXEC']]) {
    const reply = patient?.client.ask(...args);
    expect(JSON.stringify(reply)).not.toMatch(/ERR|WRONGTYPE|EXECABORT/);
  }
}

/** `a` has let its lease expire, and `b` holds the lock. */
function late(first = 'A', second = 'B', key = 'k'): string {
  return `a SET ${key} ${first} NX PX 1000; 1500; b SET ${key} ${second} NX PX 30000`;
}

const held = 'a SET k A NX PX 10000';
const expired = (owner: string) => `a SET k ${owner} NX PX 1000; 1500`;
const retried = (owner: string) => `a SET k ${owner} NX PX 1000; a SET k ${owner} NX PX 1000; 1500`;
const pool = 'u SET k x NX PX 9000; u2 DEL k; u SET k y NX PX 9000; u2 DEL k';
const poolFill = 'u2 GET k; u SET k x NX PX 1000; 1500; b SET k y NX PX 30000';

const silent: Record<string, string> = {
  'a late EXPIRE that leaves the expiry as it is': `${late()}; a PEXPIRE k 30000`,
  'a late change of a hash, next to a DEL of another key':
    'a hlock k 1000 A; 1500; b hlock k 9000 B; a PEXPIRE k 60 & DEL other',
  "a script that ends another client's lease": `${held}; b drop k; a release k A`,
  'a release by another connection of the process': `${held}; a2 DEL k; a release k A`,
  'freeing a key without an expiry': 'a SET k A NX; b DEL k; a release k A',
  'a release with an owner that was passed on': `${held}; b DELEX k IFEQ A; a release k A`,
  'the invalidation of a cached ID': 'a SET k A PX 9000; b DEL k; a release k A',
  "the invalidation of a pool's cache": `${poolFill}; u DEL k`,
  "the invalidation of a pool's cache after a failover": `100; ${poolFill}; failover; u DEL k`,
  'an ID that replaces a placeholder': 'a SET k pending NX PX 9000; b SET k B PX 9000',
  'a result that replaces an ID': `${held}; b SET k done PX 9000`,
  'an ID that replaces another for good': `${held}; b SET k B`,
  'an ID that replaces another with XX': `${held}; b SET k B XX PX 9000`,
  'the GET of a refused thread of a pool': `u SET k A NX PX 9000; u GET k; u DEL k;
    u SET k A NX PX 9000; u2 SET k B NX PX 9000; u2 GET k; u2 DEL k; u GET k`,
  'a late GET of a client that releases without one': `${held}; a DEL k; ${late()}; a GET k`,
  'a late GET of a client that has read only a constant': `a SET k x NX PX 1000; a GET k;
    a DEL k; ${late()}; a GET k`,
  'the release of a lock that its node has renewed': 'a KLOCK k A 1000 SESSION; 30000; a DEL k',
  'the last moment of a very short lease': 'a SET k A NX PX 11; 10; a DEL k',
  'the last moment of a shortened lease': `${held}; a PEXPIRE k 2000; 1900; a DEL k`,
  'the last moment of a lease after a failover': `100; ${held}; failover; a PEXPIRE k 20000; 19000;
    a DEL k`,
  "a throttle's SETNX and EXPIRE at the last moment": `${held}; 9500; a SETNX k x; a EXPIRE k 10`,
  'a release in time for an expiry that was set late':
    'a SETNX k A; 9000; a PEXPIRE k 1000; 500; a DEL k',
  'a refusal by a hash without an expiry': 'a hlock k 0 A; b SETNX k x',
  'a default that one connection sets twice': 'a SETNX k x; a SETNX k x',
  'an object without an expiry that two clients add': 'a SETNX k {"n":1}; b SETNX k {"n":1}',
  'a shortened lease whose owner tries again': `${held}; a PEXPIRE k 1000; ${held}; 1500;
    b SET k B NX PX 9000; a DEL k`,
  'the clean-up after a retry through an unnamed connection':
    'u SET k A NX PX 1000; u2 SET k A NX PX 1000; 1500; u2 release k A',
  'the clean-up after a retry with a constant owner': `${retried('me')}; a release k me`,
  'an EXPIRE and the clean-up after a retry': `${retried('me')}; a EXPIRE k 9; a release k me`,
  'a DEL after a retry with a random owner': `${retried('A')}; b SET k B NX PX 9000; b DEL k;
    a DEL k`,
  'a DEL after the clean-up of a retry': `${retried('A')}; a DEL k; b SET k B NX PX 9000; a DEL k`,
  'the EXPIRE of a throttle that was reset': `${late('x', 'y')}; b DEL k; a PEXPIRE k 1000`,
  'the second reset of a throttle': `${expired('x')}; a DEL k; b SET k y NX PX 9000; a DEL k`,
  'a release script after a DEL': `${expired('x')}; a DEL k; a release k x`,
  'the clean-up of a victim that has tried again': `${held}; b DEL k; b SET k B NX PX 9000; ${held};
    a release k A`,
  'an owner that has acquired again before a failover': `${expired('me')}; a SET k me NX PX 90000;
    failover; a release k me`,
  'a late release after the last dry run of its transaction': `${late()};
    a ${'ask k A & '.repeat(limits.dryRunCountMax)}release k A`,
};

test.each(Object.entries(silent))('%s causes no finding', (_, story) => {
  expect(play(story).clinic.summary()).toEqual([]);
});

const findings: Record<string, Record<string, string>> = {
  'close-call billing 1': {
    'a lease of an earlier leader': '100; a SET k A NX PX 100000; failover; 95000; a DEL k',
    'one of two readers': `a KLOCK k A 10000 SHARED; b KLOCK k B 60000 SHARED; 9500;
      a KEXTEND k A 10000`,
    'another connection of the pool': `${held}; 9500; a2 release k A`,
    'a script that names no owner': `${held}; 9500; a drop k`,
    'the DEL of a hash': 'a hlock k 10000 A; 9500; a DEL k',
    'a transaction that extends and then releases': `${held}; 9500; a SET other x;
      a PEXPIRE k 10000 & DEL other & DEL k`,
  },
  'close-call mailer 1': { 'a client that was given the owner': `${held}; 9500; b release k A` },
  'late-holder billing 1': {
    'a late check of the free key, with a constant owner': `${expired('x')}; a WATCH k; a GET k`,
    'a holder that has kept a rival out': `a SET k A NX PX 1000; b SET k B NX PX 1000; 1500;
      a release k A`,
    'a holder that has kept out a rival with the same constant': `a SET k x NX PX 1000;
      b SET k x NX PX 1000; 1500; a release k x`,
    'a release script for an owner that was stored without NX':
      'a SET k A PX 1000; 1500; a release k A',
    'a DEL that also deletes another key': `${expired('A')}; a SET other x; a DEL other k`,
    'a DEL of the same key in two databases': `${expired('A')}; a SELECT 1; a SET k x;
      a DEL k & SELECT 0 & DEL k`,
    'a blocked EXPIRE that is repeated long after a failover': `100; a SET guarded A NX PX 1000;
      failover; 5000; b SET guarded B NX EX 900; a EXPIRE guarded 1; 70000; a EXPIRE guarded 1`,
    'a blocked DEL of a forced holder after a failover': `100; a SET guarded A NX PX 90000;
      failover;
      c KFORCE guarded; b SET guarded B NX PX 9000; a DEL guarded`,
    'two releases in one transaction': `${expired('A')}; ${expired('B')}; b SET k x NX PX 9000;
      b DEL k; a DEL k & DEL k`,
    'a blocked DEL of an object': `${late('x', '{"n":1}', 'guarded')}; a DEL guarded`,
  },
  'late-holder mailer 1': { 'a client that was given the owner': `${expired('A')}; b release k A` },
  'late-holder billing 1 !': {
    'a release script after a late GET': `${late()}; a WATCH k; a GET k; a release k A`,
    'the earlier of two expired holders': `${expired('x')}; b SET k B NX PX 1000; 1500;
      a release k x`,
    'a script that names two expired owners': `${expired('A')}; ${expired('B')};
      b SET k x NX PX 9000; a release k B A`,
    'a reader, while a writer holds the lock': `a KLOCK k A 1000 SHARED;
      b KLOCK k B 1000 SHARED; 1500;
      b KLOCK k x 9000; a KUNLOCK k A`,
  },
  'lock-taken-away billing 1': {
    'an ID without NX that replaces an owner': 'b SET k B NX PX 9000; a SET k A PX 9000',
    'a script whose number of keys equals the owner': `${late('1', '1')}; a drop k`,
  },
  'lock-taken-away billing 1 !': {
    'a late DEL of a named pool that has missed the key in another database': `a2 SELECT 1;
      a2 GET k; ${late('x', 'y')}; a DEL k`,
    'a late DEL of a named pool that has missed the key as another user': `1;
      c ACL SETUSER ann on >pw ~* +@all; a2 AUTH ann pw; a2 GET k; ${late('x', 'y')}; a DEL k`,
    'a holder whose lease was forced': `${held}; c KFORCE k; b SET k B NX PX 9000; a DEL k`,
    'a DEL after an EXPIRE of the free key': `${expired('x')}; a EXPIRE k 9; b SET k y NX PX 9000;
      a DEL k`,
    'a DEL of the lease of an unnamed pool': `${pool}; u SET k A NX PX 9000; a DEL k;
      u release k A`,
  },
  'lock-taken-away billing 2': {
    'late extensions of two leases': `${late()}; a EXPIRE k 60; b DEL k; c SET k x NX PX 9000;
      a EXPIRE k 60`,
  },
  'lock-taken-away billing 2 !': {
    'a late EXPIRE and then a DEL': `${late()}; a EXPIRE k 60; a DEL k`,
  },
  'lock-taken-away 1': {
    'an unnamed connection that may belong to the pool':
      'u SET k A NX PX 9000; u2 DEL k; u release k A',
  },
  'lock-taken-away 1 !': {
    'a late DEL of a pool that has never missed the key': `u SET k x NX PX 1000; 1500;
      b SET k y NX PX 30000; u DEL k`,
    'a late DEL of a pool that had missed the key long before': `u2 GET k; 60000;
      u SET k x NX PX 1000; 1500; b SET k y NX PX 30000; u DEL k`,
    'a late DEL of a pool that has missed the key in another database': `u2 SELECT 1; ${poolFill};
      u DEL k`,
    'a late DEL of a random owner, after a miss of the pool': `u2 GET k; u SET k A NX PX 1000; 1500;
      b SET k B NX PX 30000; u DEL k`,
  },
};

describe.each(Object.entries(findings))('the finding is %s', (expected, stories) => {
  test.each(Object.entries(stories))('for %s', (_, story) => {
    expect(play(story).clinic.summary()).toEqual([expected]);
  });
});

describe('a lock that is held for long', () => {
  const usual = `${'a SET k A NX EX 3600; 200; a DEL k; '.repeat(5)}a SET k A NX EX 3600`;
  const messagesAfter = (step: string) => play(`${usual}; ${step}; 70000`).clinic.messages;

  test.each([
    ['b try k B', 'Other clients have been refused once'],
    ['b ask k B', 'Other clients have been refused once'],
    ['b MGET other k', 'Other clients have checked the lock once'],
    ['b EXISTS other k', 'Other clients have checked the lock once'],
  ])('is wanted after %s', (step, sentence) => {
    expect(messagesAfter(step)).toEqual([expect.stringContaining(sentence)]);
  });

  test.each([
    ['a script that writes another key', 'b log k'],
    ['a transaction that writes another key', 'b GET k & SET other x'],
    ['a script that names the owner', 'a2 ask k A'],
    ["the holder's own GET", 'a GET k'],
    ['a read of very many keys', `b MGET k${' other'.repeat(limits.lockGroupCountMax)}`],
  ])('is not wanted after %s', (_, step) => {
    expect(messagesAfter(step)).toEqual([]);
  });
});

/** Lists what a note tells the replicas. */
function shown({ finding, update, victim, handovers, cutToken, isBlocked }: Note): string {
  const parts = [
    finding && (finding.isPossible ? 'possible' : 'proven'),
    finding?.isOverlap && 'overlap',
    finding?.fitsGuard && 'fits-guard',
    isBlocked && 'blocked',
    update?.isReleased && 'released',
    victim && `victim:${victim.ending}`,
    victim?.owner === '' && 'no-owner',
    handovers && `${handovers.kind}:${handovers.count}`,
    cutToken !== undefined && 'cut',
  ];
  return parts.filter(Boolean).join(' ');
}

const filled = 'a GET k; a SET k x NX PX 1000';
const manyFills = `${filled}; a DEL k; `.repeat(5);
const refusedRelease = `${held}; b SET k B NX PX 9000; b DEL k`;

test.each<[string, string, ...string[]]>([
  ['a release with an owner that was passed on', `${held}; b DELEX k IFEQ A`],
  [
    'a late script that names its owner and ignores it',
    `${late()}; a drop k A`,
    'proven overlap fits-guard released victim:taken clients:-1',
  ],
  [
    'a victim of a DEL has deleted an object',
    `${held}; b DEL k; b SET k {} NX PX 9000; a drop k A`,
    'possible',
    'released victim:suspected',
  ],
  [
    'a victim of a SET has deleted an object',
    `${held}; b SET k x; b DEL k; b SET k {} NX PX 9000; a drop k A`,
    'possible',
    'released victim:suspected',
  ],
  ['KFORCE of a cached value', 'a SET k A PX 9000; c KFORCE k'],
  ['an extension by another client', `${held}; b PEXPIRE k 60000`],
  ['the DEL of a hash by another client', 'a hlock k 9000 A; b DEL k'],
  ['a plain SET after a miss', 'a GET k; a SET k x PX 1000'],
  ['a SET XX after a miss', 'a GET k; a SET k x XX'],
  ['the fill of a known cache', `${manyFills}${filled}`],
  [
    'the fill of a known cache after an expiry',
    `${manyFills}${filled}; 1500; ${filled}`,
    'clients:2',
  ],
  [
    'the DEL of a long value',
    `a SET k ${'x'.repeat(limits.lockBytesMax + 1)} NX PX 9000; b DEL k`,
    'victim:released no-owner',
  ],
  ['a late SET', `${late()}; a SET k x PX 9000`, 'proven overlap fits-guard released victim:taken'],
  ['a late extension', `${late()}; a EXPIRE k 60`, 'possible'],
  ['a late shorter expiry', `${late()}; a EXPIRE k 1`, 'possible cut'],
  ['a possibly late shorter expiry', `${late('1', '1')}; a PEXPIRE k 50`, 'possible cut'],
  [
    'a late script with a constant owner',
    `${late('1', '1')}; a release k 1`,
    'possible released victim:suspected clients:-1',
  ],
  [
    'a DEL from the host of a late holder',
    'u SET k A NX PX 1000; 1500; b SET k B NX PX 9000; u2 DEL k',
    'possible released victim:suspected',
  ],
  ['a blocked DEL', `${late('A', 'B', 'guarded')}; a DEL guarded`, 'possible blocked released'],
  [
    'a blocked DEL of a client whose lapse the doctor ignores',
    `b GET guarded; b SET guarded x NX PX 1; 100;
      ${late('x', 'y', 'guarded')}; a DEL guarded`,
    'blocked',
  ],
  [
    'the release of a victim of a DEL',
    `${held}; b DEL k; a release k A`,
    'proven clients:-1',
    'released',
  ],
  [
    'the release of a victim of a refused client',
    `${refusedRelease}; a DEL k`,
    'possible',
    'released',
  ],
  [
    'the release of a victim of a SET',
    `${held}; b SET k x PX 9000; a release k A`,
    'proven overlap fits-guard',
    'released',
  ],
  ['the release of a victim of a proven fault', `${late()}; a DEL k; b release k B`, 'released'],
  [
    'the release of a victim of a possible fault',
    `${late('1', '1')}; a DEL k; b release k 1`,
    'proven fits-guard clients:-1',
    'released',
  ],
  [
    'the release of a flushed hash with two holders',
    'a hlock k 9000 A B; c FLUSHDB; b SET k x NX PX 9000; b DEL k; a DEL k',
    'possible',
    'released',
  ],
  [
    'a possible release of a victim of a SET',
    'u SET k x NX PX 9000; c FLUSHDB; b SET k y NX PX 9000; u DEL k',
    'possible',
    'possible released victim:suspected clients:-1',
  ],
  [
    'a possible release of a victim that has a finding',
    `${late('1', '1')}; a DEL k; c SET k 1 NX PX 9000; b DEL k`,
    'possible released victim:suspected clients:-1',
  ],
  [
    'a possible release of a deleted object',
    'a SET k x NX PX 1000; 1500; b SET k {} NX PX 9000; a DEL k; c SET k {} NX PX 9000; b DEL k',
    'released victim:suspected clients:-1',
  ],
  [
    'the release of a holder whose lease was forced',
    `${held}; c KFORCE k; a release k A`,
    'released',
  ],
])('the notes after %s', (_, story, ...expected) => {
  expect(play(story).notes.map(shown)).toEqual(expected);
});

test('the finding of a blocked release names the guard', () => {
  const { clinic } = play(`${late('A', 'B', 'guarded')}; a DEL guarded`);
  expect(clinic.messages).toEqual([expect.stringContaining(guardedSentence)]);
});

test('a deletion leaves no note while keys like it lapse too often', () => {
  const { clinic, notes } = play(held);
  const { lapses } = clinic.cluster.node(1).partition(1).policies.doctor;
  lapses.hasRoomFor = () => false;
  expect(clinic.mailer.say('DEL k')).toBe(1);
  expect(notes).toEqual([]);
});

test("a refusal of a pool's earlier job doesn't excuse its lapsed EXPIRE", () => {
  const { clinic } = play(`b SET k x NX PX 9000; u SET k y NX PX 200; b DEL k; 100;
    u2 SET k A NX PX 200; 400; b SET k B NX PX 9000; u PEXPIRE k 200`);
  expect(clinic.summary()).toEqual(['lock-taken-away 1']);
});
