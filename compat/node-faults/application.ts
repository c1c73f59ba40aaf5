import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import type { Endpoint, LockSession } from '../adapters/lock-client.ts';
import { type Job, type JobPlan, jobTtlMs, runJob } from './jobs.ts';
import type { Setup } from './setups.ts';

/** The sessions of each kind. With round robin, three connections reach three nodes. */
const places = [0, 1, 2];
const restMs = 3_000;
const waitMs = 30;

/**
 * The processes of one setup. *Rivals* compete for one key, *workers* have keys of
 * their own, and *keepers* acquire a lock just after the fault begins, and outlast it.
 */
export class Application {
  readonly setup: Setup;
  /** All its keys start with this. */
  readonly prefix: string;
  readonly jobs: Job[] = [];
  readonly #sessions: LockSession[] = [];
  readonly #running: Promise<unknown>[] = [];
  /** The keys that another job may hold, so that a refusal is no failure. */
  readonly #contended = new Set<string>();
  #isStopping = false;

  constructor(setup: Setup, prefix: string) {
    this.setup = setup;
    this.prefix = prefix;
  }

  get failedJobs(): readonly Job[] {
    return this.jobs.filter(
      ({ outcome, key }) =>
        outcome === 'failed' || (outcome === 'refused' && !this.#contended.has(key)),
    );
  }

  async open(endpoints: readonly [Endpoint, ...Endpoint[]]): Promise<void> {
    const opening = [...places, ...places, ...places].map(async () => {
      this.#sessions.push(await this.setup.client.open(...endpoints));
    });
    await Promise.all(opening);
    await this.connect();
  }

  /** Takes a lock with each session, because some connect or reconnect only then. */
  async connect(): Promise<void> {
    const trying = this.#sessions.map(async (session) => {
      const held = await session.tryAcquire(this.#newKey(), jobTtlMs);
      await held?.release();
    });
    // The nodes are slow at first, so this may time out.
    await Promise.allSettled(trying);
  }

  /** Starts the rivals and the workers, and forgets all earlier jobs. */
  start(offsetMs: number): void {
    this.jobs.length = 0;
    this.#isStopping = false;
    const contended = this.#newKey();
    this.#contended.add(contended);
    const waiting = this.setup.isPhp === true ? {} : { waitMs };
    for (const at of places) {
      const own = this.setup.reusesLocks === true ? this.#newKey() : undefined;
      this.#running.push(
        this.#repeat(at, offsetMs, () => ({ key: contended, ...waiting })),
        this.#repeat(places.length + at, offsetMs, () => ({ key: own ?? this.#newKey() })),
      );
    }
  }

  /** @param recovered resolves when late requests have had their effect */
  startKeepers(recovered: Promise<void>): void {
    for (const at of places) {
      const key = this.#newKey();
      const work = async () => {
        await recovered;
        // A rival tries to take the lock.
        this.#contended.add(key);
        await this.#run(at, { key });
      };
      this.#running.push(this.#run(2 * places.length + at, { key, work }));
    }
  }

  /** Lets the jobs finish. The connections stay open, so that their last requests arrive. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running.splice(0));
  }

  /** Returns whether a worker can run a job, at the latest after one error. */
  async hasRecovered(): Promise<boolean> {
    for (const at of places) {
      const attempt = () => this.#run(places.length + at, { key: this.#newKey() });
      if ((await attempt()).outcome === 'released') return true;
      const { outcome } = await attempt();
      // HAProxy can lead all connections of one list to the same node, which is no quorum.
      const mayLackQuorum = outcome === 'refused' && this.setup.addresses === '3 × round robin';
      if (!mayLackQuorum) return outcome === 'released';
    }
    return false;
  }

  async close(): Promise<void> {
    await this.stop();
    await Promise.all(this.#sessions.map((session) => session.close()));
  }

  /** The sessions rest for different times, so that the fault meets them in different calls. */
  async #repeat(at: number, offsetMs: number, planOf: () => Omit<JobPlan, 'mode'>): Promise<void> {
    await delay(offsetMs + at * 400);
    while (!this.#isStopping) {
      await this.#run(at, planOf());
      await delay(restMs + at * 130);
    }
  }

  async #run(at: number, plan: Omit<JobPlan, 'mode'>): Promise<Job> {
    const session = this.#sessions[at];
    if (session === undefined) throw new Error(`session ${at} is not open`);
    const job = await runJob(session, { ...plan, mode: this.setup.mode ?? 'write' });
    this.jobs.push(job);
    return job;
  }

  #newKey(): string {
    return `${this.prefix}${randomUUID()}`;
  }
}
