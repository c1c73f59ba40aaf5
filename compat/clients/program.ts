import { setTimeout as delay } from 'node:timers/promises';
import type { Database } from './database.ts';
import type { Caller, Driver, Ending } from './driver.ts';
import type { Form } from './form.ts';

/** What the workers of one program have seen. */
export interface Figures {
  jobs: number;
  errors: number;
  'failed waits': number;
  'aborted short jobs': number;
  'aborted long jobs': number;
  overlaps: number;
  'rejected writes': number;
}

const times = { ttlMs: 30_000, waitMs: 30_000 };
const lockCount = 15;
const shortJobMs = 200;
const longJobMs = 45_000;

/** In each process. A worker with long jobs has a lock of its own. */
const workerCounts = { short: 33, long: 2 };

/** The workers of one form, which write with their tokens once a second and at a job's end. */
export class Program {
  readonly form: Form;
  readonly drivers: readonly Driver[];
  readonly prefix: string;
  readonly figures: Figures = {
    jobs: 0,
    errors: 0,
    'failed waits': 0,
    'aborted short jobs': 0,
    'aborted long jobs': 0,
    overlaps: 0,
    'rejected writes': 0,
  };
  /** The distinct failures, with the names of their clients. */
  readonly problems = new Set<string>();
  readonly #database: Database;
  readonly #holders = new Map<string, Caller>();
  #workers: readonly Promise<void>[] = [];
  #isStopping = false;

  constructor(form: Form, drivers: readonly Driver[], database: Database) {
    this.form = form;
    this.drivers = drivers;
    this.prefix = `app:${form.form}:`;
    this.#database = database;
  }

  start(): void {
    this.#workers = this.drivers.flatMap((driver, process) =>
      Array.from({ length: workerCounts.short + workerCounts.long }, async (_, worker) => {
        const isLong = worker < workerCounts.long;
        for (let turn = 3 * worker + process; !this.#isStopping; turn += 1) {
          const name = isLong ? `long:${process}:${worker}` : `short:${turn % lockCount}`;
          await this.#runJob(driver, this.prefix + name, isLong);
        }
      }),
    );
  }

  /** Lets each worker finish its wait, and ends its job early. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#workers);
  }

  async #runJob(driver: Driver, name: string, isLong: boolean): Promise<void> {
    const caller = driver.hold(name, times);
    if ((await caller.token) !== undefined) {
      if (this.#holders.has(name)) this.figures.overlaps += 1;
      this.#holders.set(name, caller);
      await this.#work(caller, name, performance.now() + (isLong ? longJobMs : shortJobMs));
      this.#holders.delete(name);
      const sinceMs = performance.now();
      await caller.end('finish');
      // A package gives a release up after ten seconds, and the next waits then fail.
      const isSlow = performance.now() - sinceMs > 9_000;
      if (isSlow) this.problems.add(`${driver.settings.name}: a release took over 9 s`);
    }
    const ending = await caller.ended;
    this.figures[columnOf(ending, { isLong, hasBegun: caller.hasToken })] += 1;
    if (ending.outcome === 'ok') return;
    this.problems.add(`${driver.settings.name}: ${ending.outcome}: ${ending.detail}`);
    await delay(1_000);
  }

  async #work(caller: Caller, name: string, endMs: number): Promise<void> {
    for (;;) {
      const write = await caller.write();
      if (write === undefined || write.isLost) return;
      if (!(await this.#database.write(name, write.token))) this.figures['rejected writes'] += 1;
      const leftMs = endMs - performance.now();
      if (leftMs <= 0 || this.#isStopping) return;
      await delay(Math.min(leftMs + 1, 1_000));
    }
  }
}

function columnOf(
  { outcome }: Ending,
  { isLong, hasBegun }: { readonly isLong: boolean; readonly hasBegun: boolean },
): keyof Figures {
  if (outcome === 'ok') return 'jobs';
  if (outcome === 'taken') return 'failed waits';
  if (isLong && hasBegun) return 'aborted long jobs';
  return outcome === 'lost' ? 'aborted short jobs' : 'errors';
}
