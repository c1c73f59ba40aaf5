import { setTimeout as delay } from 'node:timers/promises';
import { messageOf } from '../../src/base/errors.ts';
import type { HeldLock, LockMode, LockSession } from '../adapters/lock-client.ts';
import { isLateReply } from '../suites/lost-releases.ts';

/*
 * Runs the jobs of an application, and records what it sees. No lease expires during a test, so a
 * lock that is gone was lost, and a lock that is left after the last job blocks the application.
 */

export const jobTtlMs = 600_000;

export interface Job {
  readonly key: string;
  readonly holds: Hold[];
  /** The calls with their times and results, to explain a violation. */
  readonly calls: string[];
  readonly steps: Step[];
  /** `refused` and `released` mean that the library has reported no error. */
  outcome: 'refused' | 'released' | 'failed';
  /** Whether the library has reported a successful release, even after another call failed. */
  isReleased: boolean;
}

/** One call of the library. */
export interface Step {
  readonly name: 'acquire' | 'extend' | 'promote' | 'demote' | 'release';
  readonly fromMs: number;
  readonly untilMs: number;
  /** `dropped` is the error `LATE`. After any other error, the outcome is `unknown`. */
  readonly result: 'succeeded' | 'refused' | 'dropped' | 'unknown';
}

/** The time between two calls in which a job relies on its lock. */
export interface Hold {
  readonly mode: LockMode;
  readonly fromMs: number;
  readonly untilMs: number;
  /** `lost` if the server didn't confirm the owner, and `unknown` if it didn't reply. */
  readonly token: number | 'lost' | 'unknown';
}

export interface JobPlan {
  readonly key: string;
  /** A reader is promoted and demoted again. A writer extends its lock. */
  readonly mode: LockMode;
  /** If set, the library retries for this long, with the same owner. */
  readonly waitMs?: number | undefined;
  /** Runs while the job holds the lock for the first time. */
  readonly work?: (() => Promise<unknown>) | undefined;
}

const workMs = 200;

export function newJob(key: string): Job {
  return { key, holds: [], calls: [], steps: [], outcome: 'refused', isReleased: false };
}

export async function runJob(session: LockSession, plan: JobPlan): Promise<Job> {
  const { key, mode, waitMs } = plan;
  const job = newJob(key);
  // Libraries throw if they have waited in vain.
  const acquiring =
    waitMs === undefined
      ? session.tryAcquire(key, jobTtlMs)
      : session.acquire(key, { ttlMs: jobTtlMs, waitMs }).catch(() => undefined);
  const held = await record(job, 'acquire', acquiring);
  if (held === undefined) return job;
  job.outcome = 'released';
  await hold(job, held, mode, plan.work);
  await (mode === 'read' ? promoteAndDemote(job, held) : extend(job, held));
  const releasing = held.release().then((result) => result !== false);
  job.isReleased = (await record(job, 'release', releasing)) === true;
  if (!job.isReleased) job.outcome = 'failed';
  return job;
}

async function extend(job: Job, held: HeldLock): Promise<void> {
  if (await record(job, 'extend', held.extend(jobTtlMs))) await hold(job, held, 'write');
  else job.outcome = 'failed';
}

/** Other readers may prevent the promotion. Symfony's `CombinedStore` then releases the lock. */
async function promoteAndDemote(job: Job, held: HeldLock): Promise<void> {
  if (!(await record(job, 'promote', held.convert?.('write')))) return;
  await hold(job, held, 'write');
  if (await record(job, 'demote', held.convert?.('read'))) await hold(job, held, 'read');
  else job.outcome = 'failed';
}

async function hold(job: Job, held: HeldLock, mode: LockMode, work?: JobPlan['work']) {
  const fromMs = performance.now();
  await (work?.() ?? delay(workMs));
  const token = await held.readToken?.().catch(() => 'unknown' as const);
  job.holds.push({ mode, fromMs, untilMs: performance.now(), token: token ?? 'lost' });
  job.calls.push(`token ${token ?? 'lost'}`);
}

/** Returns undefined after an error, and marks the job as failed. */
export async function record<T>(
  job: Job,
  name: Step['name'],
  call?: Promise<T>,
): Promise<T | undefined> {
  const sentAtMs = Date.now();
  const fromMs = performance.now();
  const note = (result: Step['result'], text: string = result) => {
    job.steps.push({ name, fromMs, untilMs: performance.now(), result });
    job.calls.push(`${name} at ${sentAtMs} took ${Date.now() - sentAtMs} ms: ${text}`);
  };
  try {
    const result = await call;
    note(result ? 'succeeded' : 'refused');
    return result;
  } catch (error) {
    note(isLateReply(error) ? 'dropped' : 'unknown', messageOf(error));
    job.outcome = 'failed';
    return undefined;
  }
}

export interface Violation {
  readonly kind: 'overlap' | 'lost' | 'smaller token';
  readonly jobs: readonly Job[];
}

/** Returns the jobs that lost their lock, and the pairs that overlap or whose token didn't grow. */
export function violationsOf(jobs: readonly Job[]): readonly Violation[] {
  const violations: Violation[] = [];
  for (const job of jobs) {
    if (job.holds.some(({ token }) => token === 'lost')) {
      violations.push({ kind: 'lost', jobs: [job] });
    }
    for (const later of jobs.filter((other) => other !== job && other.key === job.key)) {
      // A reused lock object keeps its owner, and so gets the lease back that it failed to release.
      const opening = later.holds.find(({ token }) => typeof token === 'number');
      const resumed = job.isReleased ? undefined : opening?.token;
      const kinds = job.holds.flatMap((first) =>
        later.holds.map((next) => conflict(first, next, resumed)),
      );
      const kind = kinds.find((each) => each !== undefined);
      if (kind !== undefined) violations.push({ kind, jobs: [job, later] });
    }
  }
  return violations;
}

/** Only the token `resumed` may repeat. */
function conflict(first: Hold, next: Hold, resumed?: Hold['token']): Violation['kind'] | undefined {
  if (next.fromMs < first.fromMs || (first.mode === 'read' && next.mode === 'read')) return;
  if (next.fromMs < first.untilMs) return 'overlap';
  if (next.mode === 'read' || typeof first.token !== 'number') return;
  if (first.token === resumed && next.token === resumed) return;
  return typeof next.token === 'number' && next.token <= first.token ? 'smaller token' : undefined;
}

/**
 * - `ignored release`: the lease of a job whose release succeeded.
 * - `dropped release`: the lease of a job whose release got the error `LATE`.
 * - `late acquisition`: a lease that no job has seen, although every holder has released the lock.
 * - `error`: a job can't know whether it holds the lock, because a call failed.
 */
export type LeftoverCause = 'ignored release' | 'dropped release' | 'late acquisition' | 'error';

/** Explains a lock that is held after all jobs on its key have ended. */
export function causeOf(token: number | undefined, jobs: readonly Job[]): LeftoverCause {
  const holders = jobs.filter(({ holds }) => holds.some((each) => each.token === token));
  if (holders.at(-1)?.steps.some(isDroppedRelease)) return 'dropped release';
  if (holders.length > 0) {
    return holders.every(({ isReleased }) => isReleased) ? 'ignored release' : 'error';
  }
  const isInDoubt = jobs.some(({ outcome, isReleased }) => outcome === 'failed' && !isReleased);
  return isInDoubt ? 'error' : 'late acquisition';
}

/** Returns whether a lease that no job has seen may be that of a job whose token is unknown. */
export function mayBeUnread(grantedMs: number, jobs: readonly Job[]): boolean {
  return jobs.some(({ steps: [acquisition], holds }) => {
    const last = holds.at(-1);
    if (acquisition === undefined || last?.token !== 'unknown') return false;
    return acquisition.fromMs <= grantedMs && grantedMs <= last.untilMs;
  });
}

/**
 * Returns whether the jobs of one lock have lost a release that its client waited for. It serves
 * libraries that don't show their tokens, for which `causeOf` can't find the holder.
 */
export function hasLostRelease(
  jobs: readonly Job[],
  { isLeft, timeoutMs, resumedAtMs }: { isLeft: boolean; timeoutMs: number; resumedAtMs: number },
): boolean {
  const mayHaveLeftLock = ({ name, result, fromMs, untilMs }: Step): boolean => {
    if (result === 'unknown') return true;
    if (name === 'release' && result === 'succeeded') return false;
    // Libraries hide a timeout if they retry, or if they report it as a refusal.
    return fromMs < resumedAtMs && untilMs - fromMs >= timeoutMs;
  };
  const steps = jobs.flatMap((job) => job.steps);
  // A dropped release has blocked others, even if its lease has expired since.
  return steps.some(isDroppedRelease) || (isLeft && !steps.some(mayHaveLeftLock));
}

function isDroppedRelease({ name, result }: Step): boolean {
  return name === 'release' && result === 'dropped';
}
