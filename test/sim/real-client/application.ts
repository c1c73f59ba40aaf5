import { FencepostError } from '../../../src/base/errors.ts';
import { type AcquireOptions, FencepostClient } from '../../../src/client/client.ts';
import { LockLostError, LockTimeoutError, ReplyError } from '../../../src/client/errors.ts';
import type { Lock } from '../../../src/client/lock.ts';
import type { Prng } from '../../harness/prng.ts';
import { aftermathMicros } from '../checkers/health-watch.ts';
import { check, Violation } from '../checkers/violation.ts';
import type { AppProcess } from './app-process.ts';
import { type Hold, type HoldChecker, type Key, placeOf } from './hold-checker.ts';
import {
  drawBatch,
  drawJob,
  drawName,
  drawStopMs,
  drawTtlMs,
  type Job,
  longMs,
  type Workload,
} from './jobs.ts';
import type { WaitChecker } from './wait-checker.ts';

export interface ApplicationOptions {
  readonly name: string;
  readonly process: AppProcess;
  readonly addresses: readonly string[];
  readonly timeoutMs: number;
  readonly workload: Workload;
  readonly holds: HoldChecker;
  readonly waits: WaitChecker;
  /** Delivers a lock in transit to some applications, or to none. */
  readonly post: (lock: Key, owner: string) => void;
  readonly force: (lock: Key) => void;
  /** Returns whether the cluster and this application have had no fault since then. */
  readonly wasFlawlessSince: (sinceMicros: number) => boolean;
  readonly trace: (line: string) => void;
}

const workerCount = 3;

/** Many leaders have this time to live, and need longer than that to stop. */
const shortTermMs = 800;

/** A correct program with one real `FencepostClient`, which its callers share. */
export class Application {
  readonly name: string;
  readonly process: AppProcess;
  readonly client: FencepostClient;
  readonly timeoutMs: number;
  /** The calls of the client whose promises haven't settled. */
  readonly calls = new Set<{ readonly name: string }>();
  /** The number of workers, callers and elections that are running. */
  taskCount = 0;
  readonly #options: ApplicationOptions;
  readonly #prng: Prng;
  readonly #stopper = new AbortController();
  /** The `keyPrefix` of its client. */
  readonly #keyPrefix: string;
  /** By the UUID of a call: what its caller does when the grant arrives. */
  readonly #onGrant = new Map<string, () => void>();
  /** The database of new calls; undefined while a `SELECT` is in flight. */
  #db: number | undefined;

  constructor(options: ApplicationOptions) {
    this.#options = options;
    this.name = options.name;
    this.process = options.process;
    this.#prng = options.process.options.prng;
    const { addresses: nodes, name, timeoutMs, workload } = options;
    const keyPrefix = this.#prng.oneIn(3) ? '' : workload.prefix;
    const db = this.#prng.pick(workload.databases);
    this.timeoutMs = timeoutMs;
    this.#keyPrefix = keyPrefix;
    this.#db = db;
    this.client = new FencepostClient({ nodes, name, timeoutMs, keyPrefix, db });
  }

  get isClosed(): boolean {
    return this.client.isClosed;
  }

  start(): void {
    for (let at = 0; at < workerCount; at += 1) this.#spawn(() => this.#work());
    if (this.#prng.oneIn(2)) this.#spawn(() => this.#campaign());
    if (this.#options.workload.databases.length > 1) this.#spawn(() => this.#roam());
  }

  /** Starts no more jobs, and cancels the waits that have no end. */
  stop(): void {
    this.#spawn(async () => this.#stopper.abort(aborted));
  }

  close(): void {
    this.#spawn(() => this.#call('close', this.client.close()));
  }

  receive({ db, key }: Key, owner: string): void {
    const { workload, holds } = this.#options;
    this.#spawn(async () => {
      if (db !== this.#db) return;
      const options = { ttlMs: drawTtlMs(this.#prng, workload) };
      const handover = { name: this.#nameOf(key), owner };
      const lock = await this.#call('takeOver', this.client.takeOver(handover, options));
      if (!lock) return;
      const hold = holds.acquired({ lock, holder: this, names: [placeOf({ db, key })], options });
      await this.#hold(hold, { workMs: this.#prng.below(500), stopMs: 0 });
      await this.#release(hold);
    });
  }

  /** Called just before the client reads the grant of a call. */
  noteGrant(uuid: string): void {
    this.#onGrant.get(uuid)?.();
  }

  get #isStopped(): boolean {
    return this.#stopper.signal.aborted || this.isClosed;
  }

  #spawn(task: () => Promise<void>): void {
    this.taskCount += 1;
    this.process.schedule(0, 'poll', () => {
      // A rejection ends the run, as an unhandled one.
      void task().then(() => {
        this.taskCount -= 1;
      });
    });
  }

  async #work(): Promise<void> {
    const { workload } = this.#options;
    while (!this.#isStopped) {
      await this.process.sleep(this.#prng.below(workload.thinkMs));
      const nowMs = this.process.options.scheduler.nowMs;
      const isBatch = workload.batchCountMax > 0 && this.#prng.oneIn(workload.batchOneIn);
      const jobs = (isBatch ? drawBatch : drawJob)(this.#prng, workload, nowMs);
      if (!this.#isStopped) await Promise.all(jobs.map((job) => this.#run(job)));
    }
  }

  /** Switches databases, while earlier callers keep their locks and waits in the old one. */
  async #roam(): Promise<void> {
    while (!this.#isStopped) {
      await this.process.sleep(this.#prng.below(4_000));
      const [old, db] = [this.#db, this.#prng.pick(this.#options.workload.databases)];
      this.#db = undefined;
      this.#db = (await this.#call('select', this.client.call('SELECT', db))) === 'OK' ? db : old;
    }
  }

  #keyOf(db: number, name: string): Key {
    return { db, key: this.#options.workload.prefix + name };
  }

  /** Returns the name that its client turns into this key. */
  #nameOf(key: string): string {
    return key.slice(this.#keyPrefix.length);
  }

  async #run(job: Job): Promise<void> {
    const { holds, waits, force } = this.#options;
    const db = this.#db;
    if (db === undefined) return;
    const keys = job.names.map((name) => this.#keyOf(db, name));
    const [names, places] = [keys.map(({ key }) => this.#nameOf(key)), keys.map(placeOf)];
    const aborter = new AbortController();
    const cancels = job.abortMs !== undefined || job.abortSteps !== undefined;
    const owner = job.choosesOwner ? `${this.name}:${this.process.uuid()}:chosen` : undefined;
    const options: AcquireOptions = {
      ...job.options,
      signal: cancels ? aborter.signal : this.#stopper.signal,
      ...(owner !== undefined && { owner }),
    };
    let hold: Hold | undefined;
    const work = async (lock: Lock): Promise<void> => {
      waits.ended(wait);
      hold = holds.acquired({ lock, holder: this, names: places, options });
      if (job.isForced) force(this.#prng.pick(keys));
      await this.#hold(hold, job);
      if (job.handsOver) await this.#handOver(hold, this.#prng.pick(keys));
      holds.releasing(hold);
    };
    const acquire = async (): Promise<void> => {
      const acquired = job.style === 'try' ? this.client.tryAcquire : this.client.acquire;
      const lock = await this.#call('acquire', acquired.call(this.client, names, options), wait);
      if (lock === null) waits.timedOut(wait);
      if (lock) await work(lock);
      if (hold) await this.#release(hold);
    };
    const { waitMs = 0, signal } = options;
    const wait = { caller: this, names: places, waitMs, signal };
    const done =
      job.style === 'using'
        ? this.#call('using', this.client.using(names, options, work), wait)
        : acquire();
    const uuid = this.process.lastUuid;
    waits.began(wait, uuid);
    this.#planCancellation(job, uuid, aborter);
    await this.#watchForFaults(uuid, done);
    this.#onGrant.delete(uuid);
    waits.ended(wait);
  }

  #planCancellation({ abortMs, abortSteps }: Job, uuid: string, aborter: AbortController): void {
    if (abortMs !== undefined) this.process.after(abortMs, () => aborter.abort(aborted));
    if (abortSteps === undefined) return;
    this.#onGrant.set(uuid, async () => {
      for (let step = 0; step < abortSteps; step += 1) await undefined;
      aborter.abort(aborted);
    });
  }

  /** A caller that gives up releases in the background, so a fault counts for a while longer. */
  async #watchForFaults(uuid: string, call: Promise<void>): Promise<void> {
    const { holds, wasFlawlessSince } = this.#options;
    const { scheduler } = this.process.options;
    const sinceMicros = scheduler.nowMicros;
    await call;
    scheduler.after(aftermathMicros, () => {
      if (wasFlawlessSince(sinceMicros)) holds.wasCalm(uuid);
    });
  }

  /** Some holders stop when their signal aborts, and others only notice it afterwards. */
  async #hold({ lock }: Hold, { workMs, stopMs }: Pick<Job, 'workMs' | 'stopMs'>): Promise<void> {
    const lost = new Promise((resolve) => lock.signal.addEventListener('abort', resolve));
    const done = this.process.sleep(workMs);
    await (this.#prng.oneIn(2) ? Promise.race([lost, done]) : done);
    if (lock.signal.aborted && stopMs > 0) await this.process.sleep(stopMs);
  }

  async #release(hold: Hold): Promise<void> {
    const { holds } = this.#options;
    holds.releasing(hold);
    const checkResult = holds.expectResult(hold);
    const wasHeld = await this.#call('release', hold.lock.release());
    if (wasHeld === undefined) return;
    checkResult(wasHeld);
    holds.released(hold);
  }

  /** The work has stopped by now. After a failure, the caller takes its time before it releases. */
  async #handOver(hold: Hold, key: Key): Promise<void> {
    const { holds, workload, post } = this.#options;
    if (hold.lock.signal.aborted) return;
    // The server refuses this time to live.
    const ttlMs = this.#prng.oneIn(4) ? 2 * longMs : drawTtlMs(this.#prng, workload);
    holds.handingOver(hold);
    const handover = await this.#call('handOver', hold.lock.handOver({ ttlMs }));
    holds.handedOver(hold, handover);
    if (handover === undefined) await this.process.sleep(1_500);
    else post(key, handover.owner);
  }

  async #campaign(): Promise<void> {
    while (!this.#isStopped) {
      if (this.#db === undefined) await this.process.sleep(100);
      else await this.#elect(this.#db);
    }
  }

  /** Takes part in one election. A leader works until both of its callbacks have returned. */
  async #elect(db: number): Promise<void> {
    const { holds, workload, wasFlawlessSince } = this.#options;
    const { scheduler } = this.process.options;
    const key = this.#keyOf(db, drawName(this.#prng, 'leader', scheduler.nowMs));
    const options = { ttlMs: this.#prng.oneIn(2) ? shortTermMs : drawTtlMs(this.#prng, workload) };
    const aborter = new AbortController();
    this.process.after(this.#prng.between(500, 8_000), () => aborter.abort(aborted));
    let finishCallback = (): void => undefined;
    const onElected = async (lock: Lock): Promise<void> => {
      const hold = holds.acquired({ lock, holder: this, names: [placeOf(key)], options });
      let callbackCount = 2;
      const finish = (): void => {
        callbackCount -= 1;
        if (callbackCount === 0) holds.releasing(hold);
      };
      finishCallback = finish;
      const stopMs = drawStopMs(this.#prng);
      await this.#hold(hold, { workMs: this.#prng.below(1_000), stopMs });
      if (this.#prng.oneIn(6)) await this.#handOver(hold, key);
      else if (this.#prng.oneIn(4)) await this.#call('release', lock.release());
      finish();
    };
    const onLost = async (): Promise<void> => {
      const finish = finishCallback;
      await this.process.sleep(this.#prng.oneIn(2) ? 2 * shortTermMs : drawStopMs(this.#prng));
      finish();
    };
    const sinceMicros = scheduler.nowMicros;
    const onError = (failure: unknown): void => {
      check(!wasFlawlessSince(sinceMicros), 'a standby reports each outage once', () => {
        return `${this.name} reports ${failure} without a fault`;
      });
    };
    const election = { ...options, onElected, onLost, onError, signal: aborter.signal };
    await this.#call('elect', this.client.elect(this.#nameOf(key.key), election));
  }

  /** Returns undefined if the call rejects with a documented error. */
  async #call<Result>(
    name: string,
    promise: Promise<Result>,
    wait?: Parameters<WaitChecker['timedOut']>[0],
  ): Promise<Result | undefined> {
    const call = { name };
    this.calls.add(call);
    try {
      return await promise;
    } catch (failure) {
      if (failure instanceof Violation) throw failure;
      this.#options.trace(`${this.name}: ${name} ${wait?.names.join(' ') ?? ''}: ${failure}`);
      if (failure instanceof LockTimeoutError && wait) this.#options.waits.timedOut(wait);
      check(this.#isDocumented(failure), 'a call fails only with a documented error', () => {
        return `${name} of ${this.name}: ${failure instanceof Error ? failure.stack : failure}`;
      });
      return undefined;
    } finally {
      this.calls.delete(call);
    }
  }

  #isDocumented(failure: unknown): boolean {
    if (failure instanceof FencepostError) return failure.code === 'NO_REPLY';
    // Only the copies that a caller has left behind can meet its own release.
    if (failure instanceof ReplyError && failure.message.includes('FINAL')) return false;
    const classes = [LockTimeoutError, LockLostError, ReplyError];
    if (failure === aborted || classes.some((each) => failure instanceof each)) return true;
    return this.isClosed && failure instanceof Error && failure.name === 'Error';
  }
}

const aborted = new Error('the caller has given up');
