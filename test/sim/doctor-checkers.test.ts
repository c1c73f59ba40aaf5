import { describe, expect, test } from 'vitest';
import type { Finding } from '../../src/doctor/finding.ts';
import type { AppliedEffect } from '../../src/keyspace/effect.ts';
import { encodeClientGrant } from '../../src/keyspace/grant.ts';
import { type Lease, leaseOf, NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import { type Entry, indexOf, termOf } from '../../src/raft/types.ts';
import { ZERO } from '../../src/resp/reply.ts';
import { FindingChecker } from './finding-checker.ts';
import { carelessKeys, GuardChecker, type Job } from './guard-checker.ts';
import { LeaseBook } from './lease-book.ts';
import { Scheduler } from './scheduler.ts';

const [key] = carelessKeys;
const ttlMs = 1_000;

/** The history of one lock in a cluster without faults. Log time equals real time. */
class History {
  readonly scheduler = new Scheduler();
  readonly book = new LeaseBook(this.scheduler, 1);
  readonly guard: GuardChecker;
  readonly findings: FindingChecker;
  term = 1;
  #entry = entryOf(0, 0);
  #token = 0;

  constructor(isGuarded = true) {
    const { scheduler, book } = this;
    const calm = { abortsDryRuns: false, wasFlawlessSince: () => true };
    const guard = new GuardChecker({ scheduler, book, isGuarded, ...calm });
    this.guard = guard;
    this.findings = new FindingChecker({ book, guard, countsVotes: true, trace: () => undefined });
  }

  wait(ms: number): void {
    const { scheduler } = this;
    const untilMicros = scheduler.nowMicros + ms * 1_000;
    scheduler.after(ms * 1_000, () => undefined);
    while (scheduler.step(untilMicros));
  }

  commit(effects: readonly AppliedEffect[], baseIndex = 0): void {
    this.#entry = {
      ...entryOf(this.#entry.index + 1, this.scheduler.nowMs),
      term: termOf(this.term),
    };
    this.book.committed(1, this.#entry, { effects, appendedAtMicros: this.scheduler.nowMicros });
    this.guard.committed(this.#entry, effects, baseIndex);
  }

  acquire(name: string, expiresAtMs = this.scheduler.nowMs + ttlMs): Job & { lease: Lease } {
    const holder = { peerAddress: `${name}:1`, name, account: { name: 'default' } };
    this.#token += 1;
    const lease = leaseOf({
      db: 0,
      key,
      type: 'string',
      value: name,
      token: tokenOf(this.#token),
      expiresAtMs,
      serverExpiresAtMs: expiresAtMs,
      grant: encodeClientGrant('', this.scheduler.nowMs, holder),
    });
    const job = this.guard.begin({ key, owner: name, name });
    this.guard.sent(job, ['SET'], holder.peerAddress);
    this.commit([{ kind: 'put', lease, minted: true }]);
    return Object.assign(job, { lease });
  }

  /** Lets `a` acquire the lock and lose it. The expiry is entry 2. */
  lapse(): Job & { lease: Lease } {
    const job = this.acquire('a');
    this.wait(ttlMs);
    this.commit([{ kind: 'expire', db: 0, key, token: job.lease.token }]);
    return job;
  }

  deleteAs({ name }: Job, baseIndex = 0): void {
    const actor = { kind: 'actor', peerAddress: `${name}:1`, name } as const;
    this.commit([actor, { kind: 'delete', db: 0, key }], baseIndex);
  }

  refuseDelete(job: Job): void {
    this.wait(1);
    const { nowMicros } = this.scheduler;
    const span = { readAtMicros: nowMicros, answeredAtMicros: nowMicros };
    this.guard.answered(job, ['DEL', key], ZERO, span);
  }

  /** Sends a release from `a` that is still unanswered. */
  sendRelease(times: { readonly sentMs: number; readonly readMs: number }): void {
    this.findings.watch('a:1')({
      args: ['DEL', key],
      sentAtMicros: times.sentMs * 1_000,
      arrivesAtMicros: times.readMs * 1_000,
      readAtMicros: times.readMs * 1_000,
      settledAtMicros: Number.POSITIVE_INFINITY,
    });
  }

  /** Reports a finding about `a` in the last entry. */
  report(fields: Pick<Finding, 'kind'> & Partial<Finding>, lease?: Lease): void {
    const client = { host: 'a', user: 'default', name: 'a' };
    const common = { db: 0, key, client, atMs: 0, lateMs: 0, message: '' };
    const finding = { ...common, isOverlap: false, isGuarded: false, ...fields };
    const place = { entry: this.#entry, appendedAtMicros: this.scheduler.nowMicros };
    this.findings.check(finding, lease, place);
  }
}

function entryOf(index: number, timeMs: number): Entry {
  const payload = Buffer.alloc(0);
  return { index: indexOf(index), term: termOf(1), timeMs, kind: 'effects', payload };
}

describe('GuardChecker', () => {
  test('rejects a late DEL on a guarded lock, unless the leader started after the lapse', () => {
    const deleteLate = (baseIndex: number): void => {
      const history = new History();
      const late = history.lapse();
      history.acquire('b');
      history.deleteAs(late, baseIndex);
    };
    expect(() => deleteLate(1)).toThrow('the guard protects a lease from late holders');
    expect(() => deleteLate(2)).not.toThrow();
  });

  test('rejects a taken lock without a finding', () => {
    const history = new History(false);
    const late = history.lapse();
    history.acquire('b');
    expect(() => history.deleteAs(late)).toThrow('the doctor misses no lock-taken-away');
  });

  test('accepts a withheld DEL of a late holder, but not of the holder', () => {
    const history = new History();
    const late = history.lapse();
    const holder = history.acquire('b');
    history.refuseDelete(late);
    expect(() => history.refuseDelete(holder)).toThrow('the guard lets a holder use its lease');
  });

  test.each([
    ['without an expiry', true, NEVER],
    ['without the guard', false, 3 * ttlMs],
  ])('rejects a withheld DEL on a lock %s', (_, isGuarded, expiresAtMs) => {
    const history = new History(isGuarded);
    const late = history.lapse();
    history.acquire('b', expiresAtMs);
    expect(() => history.refuseDelete(late)).toThrow('keeps only guarded leases that expire');
  });

  test('rejects a lease that stays after its deadline', () => {
    const history = new History();
    history.acquire('a');
    expect(() => history.wait(10 * ttlMs)).toThrow('no lease outlives its deadline');
  });
});

describe('FindingChecker', () => {
  const late = { kind: 'late-holder' } as const;

  test('rejects a late holder that has released its lease in time', () => {
    const history = new History();
    const job = history.acquire('a');
    history.deleteAs(job);
    expect(() => history.report(late, job.lease)).toThrow('a late holder has lost its lease');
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

  test('rejects a late holder whose request has waited for a new leader', () => {
    const history = new History();
    const { lease } = history.acquire('a');
    history.sendRelease({ sentMs: 500, readMs: 501 });
    history.wait(ttlMs);
    history.term += 1;
    history.commit([{ kind: 'expire', db: 0, key, token: lease.token }]);
    expect(() => history.report(late, lease)).toThrow('a failover has delayed');
  });

  test.each([
    [{ kind: 'lock-taken-away' }, 'a taken lock was taken'],
    [{ kind: 'close-call' }, 'a close call was close'],
    [{ kind: 'no-expiry' }, 'a lock without an expiry has none'],
    [{ kind: 'redlock-without-quorum' }, 'Redlock lists that get votes cause no finding'],
    [{ kind: 'late-holder', key: 'throttle:0' }, 'caches and throttles cause no finding'],
  ] as const)('rejects %j for a release in time', (finding, invariant) => {
    const history = new History();
    const job = history.acquire('a');
    history.wait(0.8 * ttlMs);
    history.deleteAs(job);
    expect(() => history.report(finding)).toThrow(invariant);
  });
});
