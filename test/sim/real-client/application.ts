import { FencepostError } from '../../../src/base/errors.ts';
import { type AcquireOptions, FencepostClient } from '../../../src/client/client.ts';
import { LockLostError, LockTimeoutError, ReplyError } from '../../../src/client/errors.ts';
import type { Lock } from '../../../src/client/lock.ts';
import type { Handover } from '../../../src/client/terms.ts';
import type { Prng } from '../../harness/prng.ts';
import { check, Violation } from '../checkers/violation.ts';
import type { AppProcess } from './app-process.ts';
import type { Hold, HoldChecker } from './hold-checker.ts';
import {
  drawBatch,
  drawJob,
  drawName,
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
  readonly workload: Workload;
  readonly holds: HoldChecker;
  readonly waits: WaitChecker;
  /** Delivers a lock in transit to some applications, or to none. */
  readonly post: (handover: Handover) => void;
  readonly trace: (line: string) => void;
}

const workerCount = 3;

/** A correct program with one real `FencepostClient`, which its callers share. */
export class Application {
  readonly name: string;
  readonly process: AppProcess;
  readonly client: FencepostClient;
  /** The calls of the client whose promises haven't settled. */
  readonly calls = new Set<{ readonly name: string }>();
  /** The number of workers, callers and elections that are running. */
  taskCount = 0;
  readonly #options: ApplicationOptions;
  readonly #prng: Prng;
  readonly #stopper = new AbortController();

  constructor(options: ApplicationOptions) {
    this.#options = options;
    this.name = options.name;
    this.process = options.process;
    this.#prng = options.process.options.prng;
    this.client = new FencepostClient({ nodes: options.addresses, name: options.name });
  }

  get isClosed(): boolean {
    return this.client.isClosed;
  }

  start(): void {
    for (let at = 0; at < workerCount; at += 1) this.#spawn(() => this.#work());
    if (this.#prng.oneIn(2)) this.#spawn(() => this.#campaign());
  }

  /** Starts no more jobs, and cancels the waits that have no end. */
  stop(): void {
    this.#spawn(async () => this.#stopper.abort(aborted));
  }

  close(): void {
    this.#spawn(() => this.#call('close', this.client.close()));
  }

  receive(handover: Handover): void {
    const { workload, holds } = this.#options;
    this.#spawn(async () => {
      const options = { ttlMs: drawTtlMs(this.#prng, workload) };
      const lock = await this.#call('takeOver', this.client.takeOver(handover, options));
      if (!lock) return;
      const hold = holds.acquired({ lock, holder: this, names: [lock.name], options });
      await this.#hold(hold, this.#prng.below(500));
      await this.#release(hold);
    });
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

  async #run(job: Job): Promise<void> {
    const { holds, waits } = this.#options;
    const { names, abortMs } = job;
    const aborter = new AbortController();
    if (abortMs !== undefined) this.process.after(abortMs, () => aborter.abort(aborted));
    const owner = job.choosesOwner ? `${this.name}:${this.process.uuid()}:chosen` : undefined;
    const options: AcquireOptions = {
      ...job.options,
      signal: abortMs === undefined ? this.#stopper.signal : aborter.signal,
      ...(owner !== undefined && { owner }),
    };
    let hold: Hold | undefined;
    const work = async (lock: Lock): Promise<void> => {
      waits.ended(wait);
      hold = holds.acquired({ lock, holder: this, names, options });
      await this.#hold(hold, job.workMs);
      if (job.handsOver) await this.#handOver(hold);
      holds.releasing(hold);
    };
    const acquire = async (): Promise<void> => {
      const acquired = job.style === 'try' ? this.client.tryAcquire : this.client.acquire;
      const lock = await this.#call('acquire', acquired.call(this.client, names, options), wait);
      if (lock === null) waits.timedOut(wait);
      if (lock) await work(lock);
      if (hold) await this.#release(hold);
    };
    const wait = { caller: this, names, waitMs: options.waitMs ?? 0, signal: options.signal };
    const done =
      job.style === 'using'
        ? this.#call('using', this.client.using(names, options, work), wait)
        : acquire();
    waits.began(wait, this.process.lastUuid);
    await done;
    waits.ended(wait);
  }

  /** Some holders stop when their signal aborts, and others only notice it afterwards. */
  async #hold({ lock }: Hold, ms: number): Promise<void> {
    const lost = new Promise((resolve) => lock.signal.addEventListener('abort', resolve));
    const done = this.process.sleep(ms);
    await (this.#prng.oneIn(2) ? Promise.race([lost, done]) : done);
  }

  async #release(hold: Hold): Promise<void> {
    const { holds } = this.#options;
    holds.releasing(hold);
    const wasHeld = await this.#call('release', hold.lock.release());
    if (wasHeld !== undefined) holds.released(hold);
  }

  /** If the handover fails, the caller does the work itself. */
  async #handOver(hold: Hold): Promise<void> {
    const { holds, workload, post } = this.#options;
    // The server refuses this time to live.
    const ttlMs = this.#prng.oneIn(4) ? 2 * longMs : drawTtlMs(this.#prng, workload);
    holds.handingOver(hold);
    const handover = await this.#call('handOver', hold.lock.handOver({ ttlMs }));
    holds.handedOver(hold, handover);
    if (handover === undefined) await this.#hold(hold, 1_500);
    else post(handover);
  }

  async #campaign(): Promise<void> {
    const { holds, workload } = this.#options;
    while (!this.#isStopped) {
      const name = drawName(this.#prng, 'leader', this.process.options.scheduler.nowMs);
      const options = { ttlMs: drawTtlMs(this.#prng, workload) };
      const aborter = new AbortController();
      this.process.after(this.#prng.between(500, 8_000), () => aborter.abort(aborted));
      let hold: Hold | undefined;
      const onElected = async (lock: Lock): Promise<void> => {
        const own = holds.acquired({ lock, holder: this, names: [name], options });
        hold = own;
        await this.#hold(own, this.#prng.below(1_000));
        if (this.#prng.oneIn(6)) await this.#handOver(own);
        else if (this.#prng.oneIn(4)) await this.#release(own);
      };
      const election = { ...options, onElected, signal: aborter.signal };
      await this.#call('elect', this.client.elect(name, election));
      if (hold !== undefined) holds.releasing(hold);
    }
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
    const classes = [LockTimeoutError, LockLostError, ReplyError];
    if (failure === aborted || classes.some((each) => failure instanceof each)) return true;
    return this.isClosed && failure instanceof Error && failure.name === 'Error';
  }
}

const aborted = new Error('the caller has given up');
