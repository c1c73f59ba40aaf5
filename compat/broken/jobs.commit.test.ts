import { expect, test } from 'vitest';
import {
  causeOf,
  type Hold,
  hasLostRelease,
  type Job,
  mayBeUnread,
  newJob,
  record,
  type Step,
  violationsOf,
} from '../node-faults/jobs.ts';

function jobOf(hold: Partial<Hold>, isReleased = true): Job {
  const holds = [{ mode: 'write', fromMs: 0, untilMs: 10, token: 5, ...hold } as const];
  return { ...newJob('k'), holds, outcome: isReleased ? 'released' : 'failed', isReleased };
}

const later = { fromMs: 20, untilMs: 30 };

test.each<[string, Partial<Hold>, Partial<Hold>, string[]]>([
  ['writers that take turns', {}, { ...later, token: 6 }, []],
  ['two readers at once', { mode: 'read' }, { mode: 'read', fromMs: 5 }, []],
  ['a reader during a write', {}, { mode: 'read', fromMs: 5 }, ['overlap']],
  ['a repeated token', {}, later, ['smaller token']],
  ['an owner that the server denies', {}, { ...later, token: 'lost' }, ['lost']],
])('the check of jobs judges %s', (_name, first, next, kinds) => {
  expect(violationsOf([jobOf(next), jobOf(first)]).map(({ kind }) => kind)).toEqual(kinds);
});

function jobWithTokens(tokens: Hold['token'][], startMs: number, isReleased: boolean): Job {
  const holds = tokens.map((token, at) => {
    const fromMs = startMs + 10 * at;
    return { mode: 'write', fromMs, untilMs: fromMs + 10, token } as const;
  });
  return { ...jobOf({}, isReleased), holds };
}

test.each<[Hold['token'][], string, Hold['token'][], string[]]>([
  [[5, 5], 'failed', [5, 5], []],
  [[5, 'unknown'], 'failed', [5, 5], []],
  [[5, 5], 'failed', ['unknown', 5], []],
  [[5, 'unknown'], 'failed', [4, 4], ['smaller token']],
  [[5, 'unknown'], 'failed', ['unknown', 4], ['smaller token']],
  [[5, 'unknown'], 'failed', [5, 4], ['smaller token']],
  [[5], 'failed', [6, 5], ['smaller token']],
  [[5, 'unknown'], 'succeeded', [5, 5], ['smaller token']],
])('the check of jobs judges tokens %j, a release that %s, and %j', (first, end, next, kinds) => {
  const jobs = [jobWithTokens(first, 0, end === 'succeeded'), jobWithTokens(next, 100, true)];
  expect(violationsOf(jobs).map(({ kind }) => kind)).toEqual(kinds);
});

test('a resumed lease excuses no overlap', () => {
  const jobs = [jobWithTokens([5, 5], 0, false), jobWithTokens([5], 15, true)];
  expect(violationsOf(jobs).map(({ kind }) => kind)).toEqual(['overlap']);
});

test('an unknown token explains only a lease that was granted during that job', () => {
  const steps: Step[] = [{ name: 'acquire', fromMs: 15, untilMs: 20, result: 'succeeded' }];
  const jobs = [{ ...jobOf({ ...later, token: 'unknown' }), steps }];
  expect([10, 18, 35, Number.NaN].filter((ms) => mayBeUnread(ms, jobs))).toEqual([18]);
  expect(mayBeUnread(18, [{ ...jobOf(later), steps }])).toBe(false);
});

test('only a failed call excuses a lock that stays', () => {
  const [released, failed] = [jobOf({}), jobOf({ token: 4 }, false)];
  expect(causeOf(5, [released, failed])).toBe('ignored release');
  expect(causeOf(6, [released])).toBe('late acquisition');
  expect(causeOf(4, [released, failed])).toBe('error');
});

test.each([
  ['ResponseError: LATE the command was delayed', 'dropped release'],
  ['Command timed out', 'error'],
])('a lock that stays after "%s" counts as: %s', async (message, cause) => {
  const job = jobOf({}, false);
  await record(job, 'release', Promise.reject(new Error(message)));
  expect(causeOf(5, [job])).toBe(cause);
});

const release: Step = { name: 'release', fromMs: 0, untilMs: 10, result: 'succeeded' };
const slowRefusal: Step = { name: 'acquire', fromMs: 0, untilMs: 5_000, result: 'refused' };

test.each<[string, Step[], boolean]>([
  ['a successful release', [release], true],
  ['a slow but successful release', [{ ...release, untilMs: 9_000 }], true],
  ['a refused release', [{ ...release, result: 'refused' }], true],
  ['a dropped release and a timeout', [{ ...release, result: 'dropped' }, slowRefusal], true],
  ['a wait after the pause', [release, { ...slowRefusal, fromMs: 8_000, untilMs: 13_000 }], true],
  ['a release without a reply', [{ ...release, result: 'unknown' }], false],
  ['an acquisition that may have timed out', [release, slowRefusal], false],
])('the check of pauses judges a lock that stays after %s', (_name, steps, isLost) => {
  const end = { isLeft: true, timeoutMs: 5_000, resumedAtMs: 7_000 };
  expect(hasLostRelease([{ ...newJob('k'), steps }], end)).toBe(isLost);
});

test('a dropped release counts even if its lease has expired since', () => {
  const end = { isLeft: false, timeoutMs: 5_000, resumedAtMs: 7_000 };
  const judge = (step: Step) => hasLostRelease([{ ...newJob('k'), steps: [step] }], end);
  expect(judge({ ...release, result: 'dropped' })).toBe(true);
  expect(judge(release)).toBe(false);
});
