import type { AcquireOptions } from '../../../src/client/terms.ts';
import type { Prng } from '../../harness/prng.ts';

/** What the applications of one run do. */
export interface Workload {
  readonly thinkMs: number;
  readonly ttlsMs: readonly number[];
  /** The largest number of callers that start at once; 0 if there are no batches. */
  readonly batchCountMax: number;
  readonly batchOneIn: number;
  /** The databases of the locks. With two, the applications switch between them. */
  readonly databases: readonly number[];
  /** Begins every key. Some clients have it as their `keyPrefix`, and others write it out. */
  readonly prefix: string;
}

/** One caller, from its acquisition to its release. */
export interface Job {
  readonly names: readonly string[];
  readonly options: AcquireOptions;
  readonly style: 'acquire' | 'try' | 'using';
  readonly workMs: number;
  /** How long the work continues after the lock's signal has aborted. */
  readonly stopMs: number;
  /** The caller cancels after this time, or so many microtasks after its grant has arrived. */
  readonly abortMs?: number | undefined;
  readonly abortSteps?: number | undefined;
  /** An operator forces one of its locks during the work. */
  readonly isForced?: boolean;
  readonly choosesOwner?: boolean;
  readonly handsOver?: boolean;
}

/** A lease of this length outlasts the run, so a lock that is left behind stays visible. */
export const longMs = 600_000;

/** The names change at this interval, so that a lock that is left behind doesn't end the work. */
const epochMs = 6_000;

export function drawWorkload(prng: Prng): Workload {
  return {
    thinkMs: prng.pick([300, 1_000, 2_000]),
    ttlsMs: prng.pick([[longMs], [longMs, 2_000], [longMs, 600, 2_000, 6_000], [1_000, 3_000]]),
    batchCountMax: prng.pick([0, 12, 40, 40]),
    batchOneIn: prng.pick([2, 8]),
    databases: prng.pick([[0], [3], [0, 3]]),
    prefix: prng.pick(['', 'shop:', 'shop:']),
  };
}

export function drawTtlMs(prng: Prng, { ttlsMs }: Workload): number {
  return prng.pick(ttlsMs);
}

/** Some holders need longer to stop than their lease lasts. */
export function drawStopMs(prng: Prng): number {
  return prng.below(prng.pick([1, 1, 300, 3_000]));
}

/** The names of one epoch have the same partition, so that a caller can take several. */
export function drawName(prng: Prng, kind: string, nowMs: number, count = 1): string {
  return `{${Math.floor(nowMs / epochMs)}}${kind}-${prng.below(count)}`;
}

/** Returns one job, with any kind of lock. */
export function drawJob(prng: Prng, workload: Workload, nowMs: number): readonly Job[] {
  const plain = drawPlain(prng, workload, drawName(prng, 'job', nowMs, 3));
  const other = (kind: string, options: Partial<AcquireOptions>): Job => ({
    ...plain,
    names: [drawName(prng, kind, nowMs)],
    options: { ...plain.options, ...options },
  });
  const names = [
    ...new Set([...plain.names, ...[1, 2].map(() => drawName(prng, 'job', nowMs, 3))]),
  ];
  const variants: readonly (() => Job)[] = [
    () => plain,
    () => plain,
    () => ({ ...plain, choosesOwner: true }),
    () => ({ ...plain, handsOver: true, choosesOwner: prng.oneIn(4) }),
    () => ({ ...plain, names }),
    () => ({ ...plain, names: ['from', 'to'].map((kind) => drawName(prng, kind, nowMs, 9)) }),
    () => ({ ...plain, options: { ...plain.options, maxHoldMs: prng.between(50, 1_000) } }),
    () => other('cron', { minHoldMs: prng.pick([300, 2_000]) }),
    () => other('book', { shared: !prng.oneIn(3) }),
    () => other('permit', { limit: 2 }),
  ];
  const job = prng.pick(variants)();
  if (!prng.oneIn(job.names.length > 1 ? 3 : 12)) return [job];
  // The work lasts until the holder has to notice, unless its lease outlasts the run.
  const { ttlMs } = job.options;
  return [{ ...job, isForced: true, workMs: ttlMs < longMs ? Math.min(ttlMs, 3_000) : job.workMs }];
}

/** Returns jobs that wait for one lock, for one semaphore, or each for a lock of its own. */
export function drawBatch(prng: Prng, workload: Workload, nowMs: number): readonly Job[] {
  const kind = prng.pick(['export', 'slot', 'order', 'order']);
  const name = drawName(prng, kind, nowMs);
  const plain = drawPlain(prng, workload, name);
  const waitMs = prng.pick([3_000, 20_000, 20_000]);
  const options = { ...plain.options, waitMs, ...(kind === 'slot' && { limit: 3 }) };
  const workMsMax = kind === 'order' ? 4_000 : prng.pick([20, 400]);
  return Array.from({ length: prng.between(2, workload.batchCountMax) }, (_, at) => {
    const names = [kind === 'order' ? `${name}-${at}` : name];
    return { ...plain, names, options, workMs: prng.below(workMsMax), stopMs: 0 };
  });
}

function drawPlain(prng: Prng, workload: Workload, name: string): Job {
  const waitMs = prng.pick([0, 200, 1_500, 5_000, 20_000]);
  return {
    names: [name],
    options: { ttlMs: drawTtlMs(prng, workload), waitMs },
    style: prng.pick(['acquire', 'try', 'using']),
    workMs: prng.below(prng.pick([5, 200, 200, 1_500, 4_000])),
    stopMs: drawStopMs(prng),
    abortMs: prng.oneIn(5) ? prng.below(prng.pick([5, 500, 4_000])) : undefined,
    abortSteps: prng.oneIn(8) ? prng.below(12) : undefined,
  };
}
