import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { runSeed } from '../run.ts';
import { BlameChecker } from './blame-checker.ts';
import { fewEndedOwnersCount, findOverused, noExcuses } from './excuses.ts';
import { type Grant, HoldChecker } from './hold-checker.ts';
import { WaitChecker } from './wait-checker.ts';

test('a seed with the real client repeats exactly, and has no violation', async () => {
  const run = () => runSeed({ seed: 7, nodeCount: 3, focus: 'client', trace: undefined });
  const [first, second] = [await run(), await run()];
  expect([first.violation, first.hash, first.counts]).toEqual([
    undefined,
    second.hash,
    second.counts,
  ]);
  expect(first.counts.callerLocks).toBeGreaterThan(0);
});

/* The mutants in `test/mutants/client-mutants.ts` are further negative controls. */
describe('negative control:', () => {
  const scheduler = { nowMicros: 1_000_000 };
  const holder = {
    name: 'app-1',
    process: { frozenUntilMicros: 0 },
    isClosed: false,
    timeoutMs: 5_000,
  };
  const excuses = noExcuses();
  const ignore = () => undefined;
  const events = {
    granted: ignore,
    ended: ignore,
    acquired: ignore,
    ending: ignore,
    released: ignore,
  };
  const facts = { wasFlawlessSince: () => true, isForcing: () => false };
  const holdOptions = { scheduler, events, excuses, ...facts };
  const grantOf = (owner: string, trustedMs: number, token = 1): Grant => {
    const tokens = new Map([['job', token]]);
    const lock = { owner, token, tokens, trustedMs, signal: new AbortController().signal };
    return { lock, holder, names: ['job'], options: { ttlMs: 1_000 } };
  };

  test("a caller trusts a lease that isn't in the log", () => {
    const checker = new HoldChecker(holdOptions);
    expect(() => checker.acquired(grantOf('a', 1))).toThrow('a trusted lease is held');
  });

  test('a second caller gets the lock while the first signal is quiet', () => {
    const checker = new HoldChecker(holdOptions);
    checker.acquired(grantOf('a', 0));
    expect(() => checker.acquired(grantOf('b', 0))).toThrow('a signal aborts before');
  });

  test.for([
    ['is released', [1, undefined], true, true],
    ['expires and is granted again, without a fault', [1, 2], true, true],
    ['expires in a fault, and its second lease is taken back', [1, 2, undefined], false, false],
  ] as const)("a working holder's lease %s", ([, [first, ...later], isCalm, isViolation]) => {
    const checker = new HoldChecker({ ...holdOptions, wasFlawlessSince: () => isCalm });
    let timeMs = 0;
    const commit = (token: number | undefined) => {
      if (token !== undefined) timeMs += 1_000;
      const place = { db: 0, key: 'job' };
      const lease = { ...place, type: 'string', value: 'a', token, expiresAtMs: timeMs + 1_000 };
      const effect = token === undefined ? { kind: 'delete', ...place } : { kind: 'put', lease };
      checker.committed([effect as never], timeMs, (ms) => 1_000 * ms);
    };
    commit(first);
    checker.acquired(grantOf('a', 0));
    const commitLater = () => later.forEach(commit);
    if (isViolation) expect(commitLater).toThrow('until its work has stopped');
    else expect(commitLater).not.toThrow();
  });

  test('a release reports the loss of a lease that its holder could trust', () => {
    const checkResult = new HoldChecker(holdOptions).expectResult(grantOf('a', 100));
    expect(() => checkResult(true)).not.toThrow();
    expect(() => checkResult(false)).toThrow('a release returns whether');
  });

  test('a release may report a force of its own lock before that is committed', () => {
    const releaseDuringForce = (place: string) => () => {
      const checker = new HoldChecker({ ...holdOptions, isForcing: (each) => each === place });
      checker.expectResult(grantOf('a', 100))(false);
    };
    expect(releaseDuringForce('job')).not.toThrow();
    expect(releaseDuringForce('other')).toThrow('a release returns whether');
  });

  test('a force concerns only the next change of its entry', () => {
    const checker = new HoldChecker(holdOptions);
    const place = { db: 0, key: 'job' };
    const lease = { ...place, type: 'string', value: 'a', token: 1, expiresAtMs: 2_000 };
    const force = [{ kind: 'force' }, { kind: 'delete', db: 0, key: 'other' }];
    const effects = [{ kind: 'put', lease }, ...force, { kind: 'delete', ...place }];
    checker.committed(effects as never, 0, () => 0);
    expect(() => checker.expectResult(grantOf('a', 100))(false)).toThrow('a release returns');
  });

  test("a force concerns only the lease with its token, and not its owner's next one", () => {
    const checker = new HoldChecker(holdOptions);
    const place = { db: 0, key: 'job' };
    const lease = { ...place, type: 'string', value: 'a', token: 1, expiresAtMs: 2_000 };
    const commit = (...effects: object[]) => checker.committed(effects as never, 0, () => 0);
    commit({ kind: 'put', lease });
    commit({ kind: 'force' }, { kind: 'delete', ...place });
    const [forced, next] = [grantOf('a', 100), grantOf('a', 100, 2)];
    expect(() => checker.expectResult(forced)(true)).toThrow('a release returns whether');
    expect(() => checker.expectResult(forced)(false)).not.toThrow();
    expect(() => checker.expectResult(next)(true)).not.toThrow();
    expect(() => checker.expectResult(next)(false)).toThrow('a release returns whether');
    expect(() => checker.acquired(forced)).not.toThrow();
    expect(() => checker.acquired(next)).toThrow('a trusted lease is held');
  });

  test.for([
    ['with the usual table', false, ['KUNLOCK FINAL', 'grant'], true],
    ['of an owner that has not ended', true, ['grant'], true],
    ['whose reply the client has read', true, ['KUNLOCK FINAL', 'grant', 'KLOCK'], true],
    ['of a forgotten owner, which no client sees', true, ['KUNLOCK FINAL', 'grant'], false],
  ] as const)('a lock stays after an acquisition %s', ([, isFew, steps, isViolation]) => {
    const { endedOwnerCountMax } = limits;
    onTestFinished(() => void Object.assign(limits, { endedOwnerCountMax }));
    if (isFew) Object.assign(limits, { endedOwnerCountMax: fewEndedOwnersCount });
    const checker = new HoldChecker(holdOptions);
    const value = `app-1:${'1'.repeat(8)}-${'1'.repeat(27)}`;
    const lease = { db: 0, key: 'job', type: 'string', value, token: 1, expiresAtMs: 2_000 };
    for (const step of steps) {
      if (step === 'grant') checker.committed([{ kind: 'put', lease }] as never, 0, () => 0);
      else checker.heardResult([...step.split(' '), value]);
    }
    const finish = () => checker.finish([holder]);
    if (isViolation) expect(finish).toThrow('no lock is held without a holder');
    else expect(finish).not.toThrow();
  });

  const waitOptions = {
    scheduler,
    excuses,
    book: { versionsBetween: () => [] },
    describeCluster: () => 'calm',
    wasFlawlessSince: () => true,
  };

  test('a caller is told that the lock is busy, although no leader has said so', () => {
    const checker = new WaitChecker(waitOptions);
    const wait = { caller: holder, names: ['job'], waitMs: 200, signal: undefined };
    checker.began(wait, 'uuid');
    expect(() => checker.timedOut(wait)).toThrow('only if a leader says so');
  });

  test('a search excuses a fifth of its locks', () => {
    const counts = new Map([
      ['callerLocks', 1_000],
      ['lostToFault', 200],
    ]);
    expect(findOverused((name) => counts.get(name) ?? 0, 25)).toEqual([
      expect.stringContaining('lostToFault 200'),
    ]);
  });

  /** Lets the second of two callers get the lock, after the first was queued. */
  function overtake(count: number, hasRoom = true): void {
    const checker = new WaitChecker(waitOptions);
    const [first, second] = ['1', '2'].map((digit) => `${digit.repeat(8)}-${digit.repeat(27)}`);
    const begin = (uuid = '') => {
      checker.began({ caller: holder, names: ['job'], waitMs: 5_000, signal: undefined }, uuid);
    };
    begin(first);
    if (!hasRoom) checker.refused(['KLOCK', 'job', first ?? '']);
    const request = { work: { args: ['KLOCK', 'job', first] }, ticket: { term: 1 } };
    checker.observe([request as never], 1);
    begin(second);
    for (let at = 0; at < count; at += 1) checker.sent(['KLOCK', 'job', second ?? '']);
    checker.granted('job', `app-1:${second}`);
  }

  test.for([1, 2])('a later caller passes one in the queue, and has asked %i times', (count) => {
    expect(() => overtake(count)).toThrow('keep their order');
  });

  test('a later caller passes one in the queue, unless its new connection had no room', () => {
    expect(() => overtake(1, true)).toThrow('keep their order');
    expect(() => overtake(1, false)).not.toThrow();
  });

  test('the first caller is queued last, unless an earlier copy may have got the lock', () => {
    const grantFirst = (isRepeated: boolean) => {
      const checker = new WaitChecker(waitOptions);
      const uuids = ['1', '2'].map((digit) => `${digit.repeat(8)}-${digit.repeat(27)}`);
      const commands = uuids.map((uuid) => ['KLOCK', 'job', uuid]);
      for (const uuid of uuids) {
        // On an open connection, the client sends its command during the call.
        checker.sent(['KLOCK', 'job', uuid]);
        checker.began({ caller: holder, names: ['job'], waitMs: 5_000, signal: undefined }, uuid);
      }
      if (isRepeated) checker.sent(commands[0] ?? []);
      const queue = commands.reverse().map((args) => ({ work: { args }, ticket: { term: 1 } }));
      checker.observe(queue as never, 1);
      checker.granted('job', `app-1:${uuids[0]}`);
    };
    expect(() => grantFirst(false)).toThrow('keep their order');
    expect(() => grantFirst(true)).not.toThrow();
  });

  test('the doctor blames a lease that no caller has received', () => {
    const yes = () => true;
    const checker = new BlameChecker({
      scheduler,
      excuses,
      abortsDryRuns: false,
      wasFlawlessSince: yes,
      wasSparedSince: yes,
    });
    const update = { token: 1, grant: 'w1' };
    checker.ended('job', { ...update, owner: 'a' } as never, false);
    const note = { db: 0, key: 'job', update, finding: { isOverlap: true } };
    expect(() => checker.noted(note as never)).toThrow('the doctor blames only');
  });

  test.for([
    ['a release in flight, without a fault', 'a', 0, true],
    ['a chosen owner, without a fault', 'a:chosen', 2_000_000, true],
    ['a release that the client has sent after the expiry', 'a', 2_000_000, false],
  ] as const)('the doctor blames %s', ([, owner, sentAtMicros, isCalm]) => {
    const note = () => blame(owner, isCalm, { sentAtMicros, settledAtMicros: 3e6 });
    expect(note).toThrow('the doctor blames only');
  });

  test('the doctor blames a release that was answered before the expiry, not with it', () => {
    const note = (settledAtMicros: number) =>
      blame('a', false, { sentAtMicros: 0, settledAtMicros });
    expect(() => note(999_999)).toThrow('the doctor blames only');
    expect(() => note(1_000_000)).not.toThrow();
  });

  /** Blames a holder that has stopped in time, and whose lease has expired after one second. */
  function blame(owner: string, isCalm: boolean, times: object): void {
    const clock = { nowMicros: 0 };
    const calm = () => isCalm;
    const options = { scheduler: clock, excuses, wasFlawlessSince: calm, wasSparedSince: calm };
    const checker = new BlameChecker({ ...options, abortsDryRuns: false });
    const update = { token: 1, grant: 'w1' };
    checker.ending(grantOf(owner, 1) as never);
    checker.sent({ args: ['KUNLOCK', 'job', owner], ...times } as never);
    clock.nowMicros = 1_000_000;
    checker.ended('job', { ...update, owner } as never, false);
    const note = { db: 0, key: 'job', update, finding: { isOverlap: true } };
    checker.noted(note as never);
  }
});
