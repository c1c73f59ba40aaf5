import type { Prng } from '../harness/prng.ts';
import { type Checker, isSuccess, type Round } from './checker.ts';
import type { Intent, Owner } from './model.ts';
import type { Address, PoolOptions } from './network.ts';
import {
  loadRedlockScripts,
  permitScripts,
  type RedlockScripts,
  stringScripts,
  symfonyScripts,
} from './scripts.ts';
import { wallStartMs } from './servers.ts';
import type { Timeline } from './timeline.ts';

/** The steps of a lock library, as its source has them. Each returns whether it has the lock. */
export interface Library {
  readonly name: string;
  readonly type?: 'zset';
  /** How many owners may share a key; 1 by default. */
  readonly capacity?: number;
  /** Whether the server recognizes its scripts, so that a list needs no setting. */
  readonly isRecognized?: boolean;
  readonly neverAcquiresAfterRelease?: boolean;
  readonly hasOneAddress?: boolean;
  /** Without it, the library runs on ioredis. */
  readonly drawPool?: (prng: Prng) => PoolOptions;
  acquire(job: Job): Promise<boolean>;
  change(job: Job): Promise<boolean>;
  release(job: Job): Promise<unknown>;
}

/** How a library collects replies: all, those that decide the vote, or one after the other. */
type Style = 'all' | 'quorum' | 'in turn';

interface JobParts {
  readonly timeline: Timeline;
  readonly checker: Checker;
  readonly addresses: readonly Address[];
  readonly owner: Owner;
}

/** One use of a lock, with an owner of its own. */
export class Job {
  readonly timeline: Timeline;
  readonly checker: Checker;
  readonly owner: Owner;
  readonly ttlMs: number;
  readonly retryCount: number;
  readonly #addresses: readonly Address[];

  constructor({ timeline, checker, addresses, owner }: JobParts) {
    this.timeline = timeline;
    this.checker = checker;
    this.owner = owner;
    this.#addresses = addresses;
    this.ttlMs = this.drawTtlMs();
    this.retryCount = timeline.prng.pick([0, 1, 3, 10]);
  }

  get isValid(): boolean {
    return this.owner.reliesUntilMs > this.timeline.nowMs;
  }

  drawTtlMs(): number {
    return this.timeline.prng.pick([2_000, 8_000, 8_000, 30_000, 600_000]);
  }

  eval(script: string, ...args: readonly (string | number)[]): readonly string[] {
    return ['EVAL', script, '1', this.owner.key, ...args.map(String)];
  }

  /** Returns a request with the usual arguments: the owner, and a time to live unless it is 0. */
  intent(op: Intent['op'], script: string, ttlMs = 0): Intent {
    return { op, ttlMs, args: this.eval(script, this.owner.name, ...(ttlMs ? [ttlMs] : [])) };
  }

  setIfFree(): Intent {
    const { owner, ttlMs } = this;
    return { op: 'acquire', ttlMs, args: ['SET', owner.key, owner.name, 'NX', 'PX', `${ttlMs}`] };
  }

  /** Sends a request to the addresses, and returns whether it has succeeded on a majority. */
  async vote(
    style: Style,
    request: Intent | (() => Intent),
    deadlineMs?: number,
  ): Promise<boolean> {
    const { checker, owner, timeline } = this;
    const intentOf = typeof request === 'function' ? request : () => request;
    const { op, ttlMs = Infinity } = intentOf();
    const askedUntilMs = op === 'release' ? Infinity : timeline.nowMs + ttlMs;
    const reliesUntilMs = Math.min(owner.reliesUntilMs, askedUntilMs);
    const quorum = (this.#addresses.length + 1) / 2;
    const round: Round = [];
    const votes = { for: 0, against: 0 };
    const ask = async (address: Address): Promise<void> => {
      const answer = await address.send(checker.messageOf(owner, intentOf(), round), deadlineMs);
      votes[isSuccess(answer) ? 'for' : 'against'] += 1;
    };
    const isDecided = (): boolean => votes.for >= quorum || votes.against >= quorum;
    if (style === 'all') await Promise.all(this.#addresses.map(ask));
    else if (style === 'quorum') {
      await new Promise((resolve) => {
        for (const each of this.#addresses) void ask(each).then(() => isDecided() && resolve(true));
      });
    } else {
      for (const address of this.#addresses) {
        await ask(address);
        if (op === 'check' ? isDecided() : op !== 'release' && votes.against >= quorum) break;
      }
    }
    const isDue = op === 'acquire' || (op !== 'check' && reliesUntilMs > timeline.nowMs);
    if (votes.for < quorum && isDue) checker.noteFailure(owner, round);
    return votes.for >= quorum;
  }

  /** Like `vote`, but the program then relies on the lock, unless its time has already run out. */
  async obtain(
    style: Style,
    intent: Intent,
    { startMs = this.timeline.nowMs, deadlineMs = Infinity } = {},
  ): Promise<boolean> {
    if (!(await this.vote(style, intent, deadlineMs))) return false;
    const untilMs = startMs + Math.floor((intent.ttlMs ?? 0) * 0.99);
    if (untilMs <= this.timeline.nowMs) return style === 'quorum';
    this.checker.rely(this.owner, untilMs, intent.isShared !== true);
    return true;
  }

  async retry(
    attempt: () => Promise<boolean>,
    afterFailure?: () => Promise<unknown>,
  ): Promise<boolean> {
    for (let left = this.retryCount; !(await attempt()); left -= 1) {
      await afterFailure?.();
      if (left === 0) return false;
      await this.timeline.sleep(this.timeline.prng.between(50, 300));
    }
    return true;
  }
}

/** Waits for all replies, and releases after each failed attempt, also of an extension. */
function nodeRedlock4(scripts: RedlockScripts): Library {
  const release = (job: Job) => job.vote('all', job.intent('release', scripts.release));
  const lock = (job: Job, intent: Intent) =>
    job.retry(
      () => job.obtain('all', intent),
      () => release(job),
    );
  return {
    name: 'node-redlock 4',
    isRecognized: true,
    acquire: (job) => lock(job, job.intent('acquire', scripts.acquire, job.ttlMs)),
    change: (job) => lock(job, job.intent('extend', scripts.extend, job.drawTtlMs())),
    release,
  };
}

/** Continues with a quorum, and releases only after its last attempt. The fork adds a database. */
function nodeRedlock5(name: string, scripts: RedlockScripts, isFork: boolean): Library {
  const intentOf = (job: Job, op: keyof RedlockScripts, ttlMs = 0): Intent => {
    const intent = job.intent(op, scripts[op], ttlMs);
    return isFork ? { ...intent, args: intent.args.toSpliced(4, 0, '0') } : intent;
  };
  const lock = (job: Job, intent: Intent) => {
    const start = isFork ? {} : { startMs: job.timeline.nowMs };
    return job.retry(() => job.obtain('quorum', intent, start));
  };
  return {
    name,
    isRecognized: true,
    neverAcquiresAfterRelease: true,
    async acquire(job) {
      if (await lock(job, intentOf(job, 'acquire', job.ttlMs))) return true;
      await job.vote('quorum', intentOf(job, 'release'));
      return false;
    },
    change: (job) => lock(job, intentOf(job, 'extend', job.drawTtlMs())),
    release: (job) => job.retry(() => job.vote('quorum', intentOf(job, 'release'))),
  };
}

function drawGoRedis(prng: Prng): PoolOptions {
  const timeoutMs = prng.pick([500, 3_000]);
  return { size: prng.pick([1, 1, 3]), timeoutMs, retryCount: 3, hasHandshake: true };
}

/** One call of `Lock` keeps its owner, and releases after each failed attempt. */
function redsync(name: string, { setsOnExtend = false, style = 'all' as Style }): Library {
  const script = setsOnExtend ? stringScripts.extendOrAcquire : stringScripts.extend;
  const deadlineOf = (job: Job): number => job.timeline.nowMs + job.ttlMs * 0.05;
  const release = (job: Job, deadlineMs?: number) =>
    job.vote(style, job.intent('release', stringScripts.release), deadlineMs);
  return {
    name,
    drawPool: drawGoRedis,
    acquire: (job) =>
      job.retry(
        async () =>
          (await job.obtain(style, job.setIfFree(), { deadlineMs: deadlineOf(job) })) &&
          job.isValid,
        () => release(job, deadlineOf(job)),
      ),
    change: (job) =>
      job.obtain(style, { ...job.intent('extend', script, job.ttlMs), acceptsBoth: setsOnExtend }),
    release: (job) => release(job),
  };
}

/** Its script accepts its own owner, and also extends the lock. */
function reentrant(): Library {
  const release = (job: Job) => job.vote('all', job.intent('release', stringScripts.release));
  const lock = (job: Job, ttlMs: number) => {
    const intent = job.intent('acquire', stringScripts.acquireOrReplace, ttlMs);
    return job.obtain('all', { ...intent, acceptsBoth: true });
  };
  return {
    name: 'script that accepts its owner',
    drawPool: (prng) => ({
      ...drawGoRedis(prng),
      timeoutMs: prng.pick([100, 1_000]),
      retryCount: 1,
    }),
    acquire: (job) =>
      job.retry(
        () => lock(job, job.ttlMs),
        () => release(job),
      ),
    change: (job) => lock(job, job.drawTtlMs()),
    release,
  };
}

/** `CombinedStore` acquires for an initial time, and then sets the real one, store by store. */
function symfony(name: string, initialMs: number): Library {
  const intentOf = (job: Job, op: Intent['op'], script: string, ttlMs = 0): Intent => {
    const seconds = (wallStartMs + job.timeline.nowMs) / 1_000;
    return {
      op,
      ttlMs,
      args: job.eval(script, seconds, job.owner.name, ...(ttlMs ? [ttlMs] : [])),
    };
  };
  const remove = async (job: Job): Promise<false> => {
    // Symfony ignores the replies, so a refusal is no failure.
    job.owner.reliesUntilMs = 0;
    await job.vote('in turn', job.intent('release', symfonyScripts.release));
    return false;
  };
  const refresh = async (job: Job, ttlMs: number, isAlone: boolean): Promise<boolean> => {
    const untilMs = job.timeline.nowMs + ttlMs;
    const extension = () =>
      intentOf(job, 'extend', symfonyScripts.extend, Math.max(1, untilMs - job.timeline.nowMs));
    if (!(await job.vote('in turn', extension)) || untilMs <= job.timeline.nowMs)
      return remove(job);
    job.checker.rely(job.owner, untilMs, isAlone);
    return true;
  };
  const acquire = async (job: Job, isShared: boolean): Promise<boolean> => {
    const untilMs = job.timeline.nowMs + initialMs;
    const intent = intentOf(job, 'acquire', symfonyScripts[isShared ? 'read' : 'write'], initialMs);
    const isSaved = await job.vote('in turn', { ...intent, isShared, acceptsBoth: true });
    return isSaved && untilMs > job.timeline.nowMs
      ? refresh(job, job.ttlMs, !isShared)
      : remove(job);
  };
  return {
    name,
    type: 'zset',
    capacity: Infinity,
    drawPool: (prng) => ({
      size: 1,
      timeoutMs: prng.pick([300, 1_000, 5_000]),
      retryCount: 0,
      hasHandshake: !prng.oneIn(3),
    }),
    acquire(job) {
      const isShared = job.timeline.prng.oneIn(2);
      return job.retry(() => acquire(job, isShared));
    },
    change: (job) =>
      job.timeline.prng.oneIn(2)
        ? acquire(job, job.owner.reliesAlone)
        : refresh(job, job.drawTtlMs(), job.owner.reliesAlone),
    async release(job) {
      await remove(job);
      const isFound = await job.vote('in turn', intentOf(job, 'check', symfonyScripts.check));
      if (isFound) job.checker.noteStillLocked(job.owner);
    },
  };
}

/** A program that extends, shortens and persists its lease, with scripts and with commands. */
const leaseProgram: Library = {
  name: 'PERSIST and shorter leases',
  hasOneAddress: true,
  drawPool: drawGoRedis,
  acquire: (job) => job.retry(() => job.obtain('all', job.setIfFree())),
  change(job) {
    const { key, name } = job.owner;
    const ttlMs = job.drawTtlMs();
    const intents: Intent[] = [
      job.intent('extend', stringScripts.extend, ttlMs),
      { ...job.intent('extend', stringScripts.persist), ttlMs: Infinity },
      { op: 'extend', ttlMs, args: ['SET', key, name, 'IFEQ', name, 'PX', `${ttlMs}`] },
    ];
    return job.obtain('all', job.timeline.prng.pick(intents));
  },
  release(job) {
    const { key, name } = job.owner;
    const commands = [job.eval(stringScripts.release, name), ['DELEX', key, 'IFEQ', name]];
    return job.vote('all', { op: 'release', args: job.timeline.prng.pick(commands) });
  },
};

function permits(capacity: number): Library {
  const ask = (job: Job, op: 'acquire' | 'extend', ttlMs: number) => {
    const args = job.eval(permitScripts[op], capacity, job.owner.name, ttlMs);
    return job.obtain('all', { op, ttlMs, args, isShared: true, acceptsBoth: op === 'acquire' });
  };
  return {
    name: 'permits in a sorted set',
    type: 'zset',
    capacity,
    hasOneAddress: true,
    drawPool: drawGoRedis,
    acquire: (job) => job.retry(() => ask(job, 'acquire', job.ttlMs)),
    change: (job) => ask(job, 'extend', job.drawTtlMs()),
    release: (job) => job.vote('all', job.intent('release', permitScripts.release)),
  };
}

const redlockScripts = loadRedlockScripts();

export const libraries: readonly Library[] = [
  nodeRedlock4(redlockScripts.four),
  nodeRedlock5('node-redlock 5', redlockScripts.five, false),
  nodeRedlock5('@sesamecare-oss/redlock', redlockScripts.fork, true),
  redsync('redsync', {}),
  redsync('redsync WithSetNXOnExtend', { setsOnExtend: true }),
  redsync('redsync WithFailFast', { style: 'quorum' }),
  reentrant(),
  symfony('Symfony', 300_000),
  symfony('Symfony with an initial 6 s', 6_000),
  leaseProgram,
  permits(2),
];
