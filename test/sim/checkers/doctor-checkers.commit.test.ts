import { describe, expect, test } from 'vitest';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { noteChannel } from '../../../src/keyspace/effect.ts';
import { encodeClientGrant } from '../../../src/keyspace/grant.ts';
import { type Lease, leaseOf, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import type { Finding } from '../../../src/policies/doctor/finding.ts';
import { patternIdOf } from '../../../src/policies/doctor/habits.ts';
import { encodeNote } from '../../../src/policies/doctor/note.ts';
import { LOCKED } from '../../../src/policies/guard/guard.ts';
import { type Entry, indexOf, termOf } from '../../../src/raft/types.ts';
import { type Reply, ZERO } from '../../../src/resp/reply.ts';
import { jobsPerPattern, keyOfJob, type ProgramName, programs } from '../clients/programs.ts';
import { Scheduler } from '../world/scheduler.ts';
import { FindingChecker } from './finding-checker.ts';
import { GuardChecker, type Job, regularSurplus } from './guard-checker.ts';
import { LeaseBook } from './lease-book.ts';

const ttlMs = 1_000;

type Held = Job & { readonly lease: Lease; readonly name: string };

/** The history of one lock in a cluster without faults. Log time equals real time. */
class History {
  readonly scheduler = new Scheduler();
  readonly book = new LeaseBook(this.scheduler, 1);
  readonly guard: GuardChecker;
  readonly findings: FindingChecker;
  key: string;
  term = 1;
  flawedAtMicros = Number.NEGATIVE_INFINITY;
  readonly #program: ProgramName;
  #entry = entryOf(0, 0);
  #token = 0;

  constructor(isGuarded = true, program: ProgramName = 'careless', tickMs = 50) {
    this.#program = program;
    this.key = keyOfJob(program, 0, 0);
    const { scheduler, book } = this;
    const wasFlawlessSince = (sinceMicros: number): boolean => this.flawedAtMicros < sinceMicros;
    const calm = { tickMs, abortsDryRuns: false, wasFlawlessSince };
    const guard = new GuardChecker({ scheduler, book, isGuarded, ...calm });
    this.guard = guard;
    const nowMicros = (): number => scheduler.nowMicros;
    this.findings = new FindingChecker({ book, tickMs, nowMicros, trace: () => undefined });
  }

  wait(ms: number): void {
    const { scheduler } = this;
    const untilMicros = scheduler.nowMicros + ms * 1_000;
    scheduler.after(ms * 1_000, () => undefined);
    while (scheduler.step(untilMicros));
  }

  commit(effects: readonly AppliedEffect[]): void {
    this.#entry = {
      ...entryOf(this.#entry.index + 1, this.scheduler.nowMs),
      term: termOf(this.term),
    };
    this.book.committed(1, this.#entry, { effects, appendedAtMicros: this.scheduler.nowMicros });
    this.guard.committed(this.#entry, effects);
  }

  acquire(name: string, expiresAtMs = this.scheduler.nowMs + ttlMs): Held {
    const holder = { peerAddress: `${name}:1`, name, account: { name: 'default' } };
    const job = this.guard.begin(this.#program, 0);
    this.#token += 1;
    const lease = leaseOf({
      db: 0,
      key: this.key,
      type: 'string',
      value: job.owner,
      token: tokenOf(this.#token),
      expiresAtMs,
      serverExpiresAtMs: expiresAtMs,
      grant: encodeClientGrant('', this.scheduler.nowMs, holder),
    });
    this.guard.sent(job, ['SET', 'NX'], holder);
    this.commit([{ kind: 'put', lease, minted: true }]);
    return Object.assign(job, { lease, name });
  }

  /** Lets `a` acquire the lock and lose it. */
  lapse(): Held {
    const job = this.acquire('a');
    this.expire(job);
    return job;
  }

  expire({ lease }: Held): void {
    this.wait(ttlMs);
    this.commit([{ kind: 'expire', db: 0, key: this.key, token: lease.token }]);
  }

  deleteAs({ name }: Pick<Held, 'name'>): void {
    const actor = { kind: 'actor', peerAddress: `${name}:1`, name } as const;
    this.commit([actor, { kind: 'delete', db: 0, key: this.key }]);
  }

  /** Lets the guard block a request, which comes through another connection than the lease. */
  block(job: Held, command = 'DEL k', reply: Reply = ZERO): void {
    const { name } = job;
    const request = this.guard.sent(job, command.split(' '), { peerAddress: `${name}:2`, name });
    this.note(name);
    this.wait(1);
    const { nowMicros } = this.scheduler;
    this.guard.answered(request, reply, { readAtMicros: nowMicros, answeredAtMicros: nowMicros });
  }

  /** Commits a finding, or else the note that a change was withheld. */
  note(name: string, fields?: FindingFields, lost?: Lease): void {
    const client = { host: name, user: 'default', name };
    const finding = fields && this.#findingOf(fields);
    const update = lost && { token: lost.token, grant: lost.grant, isReleased: true };
    const note = { db: 0, key: this.key, client, isBlocked: !finding, finding, update };
    const message = encodeNote(note);
    this.commit([{ kind: 'spublish', channel: noteChannel, message }]);
  }

  /** Sends a release from `a` that is still unanswered. */
  sendRelease(
    times: { readonly sentMs: number; readonly readMs: number },
    [name, ...rest]: readonly [string, ...string[]] = ['DEL'],
  ): void {
    this.findings.watch('a:1')({
      args: [name, this.key, ...rest],
      sentAtMicros: times.sentMs * 1_000,
      arrivesAtMicros: times.readMs * 1_000,
      readAtMicros: times.readMs * 1_000,
      settledAtMicros: Number.POSITIVE_INFINITY,
    });
  }

  /** Reports a finding about `a` in the last entry. */
  report(fields: FindingFields, lease?: Lease): void {
    const place = { entry: this.#entry, appendedAtMicros: this.scheduler.nowMicros };
    this.findings.check(this.#findingOf(fields), lease, place);
  }

  #findingOf(fields: FindingFields): Finding {
    const client = { host: 'a', user: 'default', name: 'a' };
    const common = { db: 0, key: this.key, client, atMs: 0, lateMs: 0, message: '' };
    return { ...common, isOverlap: false, isGuarded: false, ...fields };
  }
}

type FindingFields = Pick<Finding, 'kind'> & Partial<Finding>;

function entryOf(index: number, timeMs: number): Entry {
  const payload = Buffer.alloc(0);
  return { index: indexOf(index), term: termOf(1), timeMs, kind: 'effects', payload };
}

describe('GuardChecker', () => {
  test.each([
    [1, 'the guard protects a lease from late holders'],
    [2, 'every leader protects a lease from late holders'],
  ])('rejects a late DEL on a guarded lock in term %i', (term, invariant) => {
    const history = new History();
    const late = history.lapse();
    history.term = term;
    history.acquire('b');
    expect(() => history.deleteAs(late)).toThrow(invariant);
  });

  test.each([
    [5 * ttlMs, true],
    [NEVER, false],
  ])(
    'a lease that replaces one with the expiry %i is protected: %s',
    (expiresAtMs, isProtected) => {
      const history = new History();
      const late = history.lapse();
      history.acquire('b', expiresAtMs);
      history.acquire('b');
      const release = expect(() => history.deleteAs(late));
      (isProtected ? release : release.not).toThrow('the guard protects a lease from late holders');
    },
  );

  test('rejects a taken lock without a finding', () => {
    const history = new History(false);
    const late = history.lapse();
    history.acquire('b');
    expect(() => history.deleteAs(late)).toThrow('the doctor misses no lock-taken-away');
  });

  test('a failover excuses a missing finding only for the leases that it has met', () => {
    const takeAfter = (ms: number) => () => {
      const history = new History(false);
      history.flawedAtMicros = 0;
      history.wait(ms);
      const late = history.lapse();
      history.acquire('b');
      history.deleteAs(late);
    };
    expect(takeAfter(500)).not.toThrow();
    expect(takeAfter(2_000)).toThrow('the doctor misses no lock-taken-away');
  });

  test('rejects a late release without a finding, from one tick after the expiry', () => {
    const releaseAfter = (ms: number) => () => {
      const history = new History(false);
      const late = history.lapse();
      history.wait(ms);
      const { guard, scheduler } = history;
      const request = guard.sent(late, ['EVAL'], { peerAddress: 'a:1', name: 'a' });
      const { nowMicros } = scheduler;
      guard.answered(request, ZERO, { readAtMicros: nowMicros, answeredAtMicros: nowMicros });
    };
    expect(releaseAfter(49)).not.toThrow();
    expect(releaseAfter(50)).toThrow('the doctor misses no late-holder');
  });

  test('accepts that a shorter expiry is blocked, but not a longer one', () => {
    const history = new History();
    const late = history.lapse();
    history.acquire('b');
    history.block(late, 'PEXPIRE k 10');
    expect(() => history.block(late, 'PEXPIRE k 5000')).toThrow('never blocks a longer expiry');
  });

  test.each([
    ['careless', "never refuses the holder's SET XX"],
    ['shedlock', 'correct programs get no error'],
  ] as const)('rejects LOCKED for the holder in the program %s', (program, invariant) => {
    const history = new History(true, program);
    expect(() => history.block(history.acquire('a'), 'SET k v XX', LOCKED)).toThrow(invariant);
  });

  test.each(['a', 'b'])('rejects a second prolonged lease for one expiry, blamed on %s', (name) => {
    const history = new History();
    const late = history.lapse();
    const prolonged = history.acquire('b');
    history.block(late);
    history.expire(prolonged);
    history.acquire('c');
    expect(() => history.block(name === 'a' ? late : prolonged)).toThrow('prolongs at most one');
  });

  test('rejects a suspect on keys that are regularly handed over', () => {
    const history = new History(true, 'jobs');
    const late = history.lapse();
    for (let count = 0; count < regularSurplus; count += 1) {
      history.acquire('b');
      history.deleteAs(late);
    }
    history.acquire('b');
    expect(() => history.block(late)).toThrow('suspects no client on keys that are handed over');
  });

  test('rejects a correct program that has lost its lock', () => {
    const history = new History(true, 'pool');
    expect(() => history.guard.relies(history.lapse())).toThrow('correct programs never overlap');
  });

  test('a delayed request excuses its job and the victims, but no later job', () => {
    const history = new History(false, 'pool');
    const { guard } = history;
    const delayed = history.acquire('a');
    guard.sent(delayed, ['DEL'], { peerAddress: 'a:1', name: 'a' });
    history.expire(delayed);
    const victim = history.acquire('b');
    history.deleteAs(delayed);
    history.note('a', { kind: 'late-holder', isOverlap: true }, delayed.lease);
    guard.relies(victim);
    const later = history.acquire('c');
    history.expire(later);
    expect(() => guard.relies(later)).toThrow('correct programs never overlap');
    const blame = () => history.note('c', { kind: 'late-holder', isOverlap: true }, later.lease);
    expect(blame).toThrow('correct programs cause no serious finding');
  });

  test.each([
    ['careless', 'lock-taken-away', 'a taken lock was taken'],
    ['careless', 'guard-does-not-fit', 'one handover leaves the guard on'],
    ['throttle', 'lock-taken-away', 'correct programs cause no serious finding'],
  ] as const)('rejects for the program %s a baseless %s', (program, kind, invariant) => {
    expect(() => new History(true, program).note('a', { kind })).toThrow(invariant);
  });

  test.each([
    ['without an expiry', true, NEVER],
    ['without the guard', false, 3 * ttlMs],
  ])('rejects a withheld DEL on a lock %s', (_, isGuarded, expiresAtMs) => {
    const history = new History(isGuarded);
    const late = history.lapse();
    history.acquire('b', expiresAtMs);
    expect(() => history.block(late)).toThrow('keeps only guarded leases that expire');
  });

  // A new leader's pause of 20 ticks and an overload of 3 s may delay the expiry.
  test.each([
    [50, 4_000],
    [200, 7_000],
  ])('with ticks of %i ms, rejects a lease that stays well over %i ms', (tickMs, delayMs) => {
    const history = new History(true, 'careless', tickMs);
    history.acquire('a');
    history.wait(ttlMs + delayMs);
    expect(() => history.wait(1_000)).toThrow('no lease outlives its deadline');
  });
});

test('the key patterns of the programs share no habits', () => {
  // The cast is safe: these are the keys of that object.
  const keys = (Object.keys(programs) as ProgramName[]).flatMap((name) =>
    Array.from({ length: 26 }, (_, at) => keyOfJob(name, at * jobsPerPattern(name), 0)),
  );
  expect(new Set(keys.map(patternIdOf)).size).toBe(keys.length);
});

describe('FindingChecker', () => {
  const late = { kind: 'late-holder' } as const;

  test('rejects a late holder that has released its lease in time', () => {
    const history = new History();
    const job = history.acquire('a');
    history.deleteAs(job);
    expect(() => history.report(late, job.lease)).toThrow('a late holder has lost its lease');
  });

  test.each([
    ['accepts', 'a lease after an expiry', true, ['SET', 'done', 'XX', 'KEEPTTL']],
    ['rejects', 'its own lease', false, ['SET', 'done', 'XX', 'KEEPTTL']],
    ['rejects', 'nothing, but sent another value', true, ['SET', 'other', 'XX', 'KEEPTTL']],
    ['rejects', 'nothing, but sent a DEL', true, ['DEL']],
  ] as const)('%s a taken lock if a list has overwritten %s', (verdict, _, hasLapsed, command) => {
    const history = new History(false);
    history.key = 'plainly-released-1';
    if (hasLapsed) history.lapse();
    const { lease } = history.acquire('b');
    const overwrite = { ...lease, value: 'done', token: tokenOf(hasLapsed ? 3 : 2) };
    history.commit([{ kind: 'put', lease: overwrite, minted: true }]);
    const report = () => history.report({ kind: 'lock-taken-away' });
    expect(report).toThrow('a taken lock was taken');
    const { nowMs } = history.scheduler;
    history.sendRelease({ sentMs: nowMs, readMs: nowMs }, command);
    if (verdict === 'accepts') expect(report).not.toThrow();
    else expect(report).toThrow('a taken lock was taken');
  });

  const blindKeys = ['plainly-released-1', '{batch:9}1.0'];

  test.each(blindKeys)('accepts a taken lock once a plain DEL has ended a lease of %s', (key) => {
    const history = new History(false);
    history.key = key;
    const lapsed = history.lapse();
    history.deleteAs(history.acquire('b'));
    history.wait(1);
    history.acquire('c');
    history.sendRelease({ sentMs: ttlMs + 1, readMs: ttlMs + 1 });
    const report = (): void => history.report({ kind: 'lock-taken-away', isPossible: true });
    expect(report).toThrow('a taken lock was taken');
    history.deleteAs(lapsed);
    expect(report).not.toThrow();
  });

  test('rejects a finding for an expiry alone', () => {
    const history = new History();
    const { lease } = history.lapse();
    expect(() => history.report(late, lease)).toThrow('a late holder has sent a request');
  });

  test('rejects an overlap until another lease has begun', () => {
    const history = new History();
    const { lease } = history.lapse();
    history.sendRelease({ sentMs: ttlMs, readMs: ttlMs });
    const report = (): void => history.report({ ...late, isOverlap: true }, lease);
    expect(report).toThrow('an overlap had a second holder');
    history.acquire('b');
    expect(report).not.toThrow();
  });

  test.each([
    [{ sentMs: 1_000, readMs: 1_000 }, [0, 0]],
    [{ sentMs: 999, readMs: 1_000 }, [1, 0]],
    [{ sentMs: 998, readMs: 999 }, [0, 1]],
  ])('counts a late request with %j by where it was delayed', (times, counts) => {
    const history = new History();
    const { lease } = history.lapse();
    history.sendRelease(times);
    history.report(late, lease);
    const { delayedByNetworkCount, delayedInClusterCount } = history.findings;
    expect([delayedByNetworkCount, delayedInClusterCount]).toEqual(counts);
  });

  test('rejects a late holder whose request has waited on a node, but not on a link', () => {
    const reportAfter = (linkMs: number) => () => {
      const history = new History();
      const job = history.acquire('a');
      history.wait(500);
      history.sendRelease({ sentMs: 500, readMs: 500 });
      const packet = { kind: 'request', body: Buffer.from(`DEL ${history.key}`) } as const;
      history.findings.packetSent(packet);
      history.wait(linkMs);
      history.findings.packetArrived(packet);
      history.expire(job);
      history.report(late, job.lease);
    };
    expect(reportAfter(300)).toThrow('a request that a node has delayed is no finding');
    expect(reportAfter(500)).not.toThrow();
  });

  test('rejects a late holder whose request has waited for a new leader', () => {
    const history = new History();
    const { lease } = history.acquire('a');
    history.sendRelease({ sentMs: 500, readMs: 501 });
    history.wait(ttlMs);
    history.term += 1;
    history.commit([{ kind: 'expire', db: 0, key: history.key, token: lease.token }]);
    expect(() => history.report(late, lease)).toThrow('a failover has delayed');
  });

  test.each([
    [{ kind: 'lock-taken-away', key: 'lock:0' }, 'a taken lock was taken'],
    [{ kind: 'lock-taken-away', key: 'scratch:0' }, 'a taken lock was taken'],
    [{ kind: 'close-call' }, 'a close call was close'],
    [{ kind: 'stuck-lock' }, 'a stuck lock has been held for long'],
    [{ kind: 'no-expiry' }, 'a lock without an expiry has none'],
    [{ kind: 'redlock-without-quorum' }, 'Redlock lists that get votes cause no finding'],
    [{ kind: 'guard-does-not-fit', key: 'lock:0' }, 'the guard fits locks with owners'],
  ] as const)('rejects %j for a release in time', (finding, invariant) => {
    const history = new History();
    const job = history.acquire('a');
    history.wait(0.8 * ttlMs);
    history.deleteAs(job);
    expect(() => history.report(finding)).toThrow(invariant);
  });
});
