import type { Reply } from '../../../src/resp/reply.ts';
import type { Prng } from '../../harness/prng.ts';
import { releaseScript } from './operation.ts';

/** One job of a program. `WorkerClient` runs its steps, and passes in the reply to each request. */
export type Program = (run: Run) => Steps;

export type Steps<Result = void> = Generator<Step, Result, Reply>;

export type Step =
  /** Sends through any connection of the pool, or from a job runner on another host. */
  | { readonly kind: 'pool' | 'runner'; readonly args: readonly string[] }
  | { readonly kind: 'work'; readonly micros: number };

export interface Run {
  readonly prng: Prng;
  readonly key: string;
  readonly owner: string;
  nowMs(): number;
  /** Declares that the job relies on its lock at this moment. */
  relyOnLock(): void;
  /** Crashes or isolates nodes after this time. */
  strikeAfter(micros: number): void;
}

const ttlsMs = [200, 1_000, 4_000];
const lockMs = 3_000;
const crashOneIn = 8;
/** After one in this many refusals, a careless worker forces the lock, which may be endless. */
const forceOneIn = 20;

/**
 * Programs that are correct on Redis, although their keys expire and other connections change them.
 * A program's name is the start of its keys.
 */
export const correctPrograms = {
  *jobs(run) {
    if (yield* hold(run, 'runner')) yield { kind: 'runner', args: ['DEL', run.key] };
  },
  *pool(run) {
    if (yield* hold(run, 'pool')) yield ask('DEL', run.key);
  },
  /** Too few handovers to switch the guard off, so that it blocks some of them. */
  *mixed(run) {
    const kind = run.prng.oneIn(6) ? 'runner' : 'pool';
    if (yield* hold(run, kind)) yield { kind, args: ['DEL', run.key] };
  },
  *shedlock(run) {
    const { prng, key, owner } = run;
    if (!(yield* hold(run, 'pool'))) return;
    yield prng.oneIn(2) ? ask('DEL', key) : ask('SET', key, `${owner}kept`, 'XX', 'PX', '300');
  },
  *throttle({ prng, key, owner }) {
    yield ask('SET', key, key.endsWith('0') ? '1' : owner, 'NX', ...drawExpiry(prng));
  },
  *counter({ prng, key }) {
    yield ask('SET', key, '0', 'NX', ...drawExpiry(prng));
    yield ask('INCR', key);
    if (prng.oneIn(3)) yield { kind: prng.pick(['pool', 'runner'] as const), args: ['DEL', key] };
  },
  *cache({ prng, key }) {
    if (prng.oneIn(4)) yield ask('DEL', key);
    else if ((yield ask('GET', key)).kind === 'null') {
      const condition = key.endsWith('0') ? [] : ['NX'];
      yield ask('SET', key, `price-${prng.below(100)}`, ...condition, ...drawExpiry(prng));
    } else if (prng.oneIn(2)) yield ask('PEXPIRE', key, '1000');
  },
} as const satisfies Record<string, Program>;

export const programs = { ...correctPrograms, careless };

export type ProgramName = keyof typeof programs;

/** Returns the key of a program's job. New patterns repeat the time in which the server learns. */
export function keyOfJob(program: ProgramName, jobCount: number, at: 0 | 1): string {
  const letter = String.fromCharCode(0x61 + (Math.floor(jobCount / jobsPerPattern(program)) % 26));
  // Each partition learns on its own, so a hash tag keeps a pattern in one.
  return `app-${program}-{${letter}}:${at}`;
}

/** The guard can harm a correct program only until it has learned the program's habits. */
export function jobsPerPattern(program: ProgramName): number {
  return program === 'careless' ? 150 : 50;
}

export function isProgramKey(key: string): boolean {
  return key.startsWith('app-');
}

export function isCarelessKey(key: string): boolean {
  return key.startsWith('app-careless-');
}

export function isCounterKey(key: string): boolean {
  return key.startsWith('app-counter-');
}

/**
 * Uses locks as many tutorials do: `SET NX PX`, work that sometimes outlasts the lease, and a plain
 * `DEL`. Only the second key is sometimes acquired without an expiry.
 */
function* careless({ prng, key, owner, strikeAfter }: Run): Steps {
  const ttlMs = prng.pick(ttlsMs);
  const expiry = key.endsWith('1') && prng.oneIn(10) ? [] : ['PX', `${ttlMs}`];
  if ((yield ask('SET', key, owner, 'NX', ...expiry)).kind === 'null') {
    if (prng.oneIn(forceOneIn)) yield ask('KFORCE', key);
    return;
  }
  for (;;) {
    const isSlow = prng.oneIn(4);
    const micros = 1_000 * (isSlow ? prng.between(ttlMs, 3 * ttlMs) : prng.below(ttlMs));
    // Failovers have to fall between an expiry and a late request, or delay a punctual one.
    if (prng.oneIn(40)) strikeAfter(isSlow ? prng.below(micros) : micros);
    yield { kind: 'work', micros };
    if (prng.oneIn(40)) return;
    if (!prng.oneIn(4)) break;
    const extension = prng.oneIn(2) ? ['PEXPIRE', key] : ['SET', key, owner, 'XX', 'PX'];
    yield ask(...extension, `${ttlMs}`);
  }
  const isChecked = prng.oneIn(6);
  yield isChecked ? ask('EVAL', releaseScript, '1', key, owner) : ask(prng.pick(deletes), key);
}

const deletes = ['DEL', 'UNLINK'];

/**
 * Acquires a lock, works and extends it. Returns false if the job is refused, is lost, or has too
 * little time left to release the lock safely.
 */
function* hold(run: Run, kind: 'pool' | 'runner'): Steps<boolean> {
  const { prng, key, owner } = run;
  let sinceMs = run.nowMs();
  if ((yield ask('SET', key, owner, 'NX', 'PX', `${lockMs}`)).kind === 'null') return false;
  for (;;) {
    yield { kind: 'work', micros: prng.below(prng.pick([50, 500]) * lockMs) };
    if (prng.oneIn(crashOneIn) || run.nowMs() - sinceMs > 0.7 * lockMs) return false;
    run.relyOnLock();
    if (!prng.oneIn(3)) return true;
    sinceMs = run.nowMs();
    yield { kind, args: ['PEXPIRE', key, `${lockMs}`] };
  }
}

function ask(...args: readonly string[]): Step {
  return { kind: 'pool', args };
}

function drawExpiry(prng: Prng): readonly string[] {
  return ['PX', `${prng.pick(ttlsMs)}`];
}
