import { expect } from 'vitest';
import { FencepostClient } from '../../../src/client/client.ts';
import { elapse } from '../../harness/elapse.ts';
import type { Site } from '../../harness/site.ts';

/** No lease expires during a test, so the server is at fault for every lost lock. */
const ttlMs = '86400000';

/** Three workers that log in as `app`, and compete for one lock. Another lock stays held. */
export class Load {
  readonly problems = new Set<string>();
  jobCount = 0;
  readonly #site: Site;
  #client: FencepostClient | undefined;
  #workers: readonly Promise<void>[] = [];
  #isRunning = false;
  #holderCount = 0;
  #ownerCount = 0;
  #lastToken = 0;
  #keptToken: unknown;
  #lastJobAtMs = 0;
  #longestGapMs = 0;

  constructor(site: Site) {
    this.#site = site;
  }

  /** Gives the workers the workstation's present addresses, CA and password. */
  async deploy(): Promise<void> {
    const old = this.#client;
    this.#client = new FencepostClient({
      nodes: [1, 2, 3].map((number) => `${this.#site.addressOf(number)}:7379`),
      username: 'app',
      password: this.#site.read('app.password').trim(),
      tls: { ca: this.#site.read('ca.crt') },
    });
    await old?.close();
  }

  async start(): Promise<void> {
    await this.deploy();
    // A backup may contain a job's lock, and a restore changes the tokens.
    await this.#call('DEL', 'job');
    this.#keptToken = await this.#call('KLOCK', 'kept', 'keeper', ttlMs);
    this.#isRunning = true;
    this.#lastJobAtMs = performance.now();
    this.#workers = [1, 2, 3].map(() => this.#work());
  }

  /** Waits for further jobs, and checks the lock that stays held. */
  async check(): Promise<void> {
    const { jobCount } = this;
    await expect.poll(() => this.jobCount, { timeout: 90_000 }).toBeGreaterThan(jobCount + 3);
    const token = await this.#call('KLOCK', 'kept', 'keeper', ttlMs);
    if (token !== this.#keptToken) this.problems.add('lost the kept lock');
  }

  /** Returns the longest time between the ends of two jobs since the last call. */
  takeLongestGapMs(): number {
    const gapMs = Math.round(this.#longestGapMs);
    this.#longestGapMs = 0;
    return gapMs;
  }

  /** Lets the running jobs finish. */
  async stop(): Promise<void> {
    this.#isRunning = false;
    await Promise.all(this.#workers);
  }

  async close(): Promise<void> {
    const client = this.#client;
    this.#client = undefined;
    await Promise.all([this.stop(), client?.close()]);
  }

  /** Works under a lock that the caller has acquired. */
  async runJob(owner: string, token: number): Promise<void> {
    if (this.#holderCount > 0) this.problems.add('overlap');
    if (token <= this.#lastToken) this.problems.add('smaller token');
    this.#lastToken = token;
    this.#holderCount += 1;
    await elapse(150);
    if ((await this.#call('GET', 'job')) !== owner) this.problems.add('lost lock');
    this.#holderCount -= 1;
    this.jobCount += 1;
    this.#longestGapMs = Math.max(this.#longestGapMs, performance.now() - this.#lastJobAtMs);
    this.#lastJobAtMs = performance.now();
  }

  async #work(): Promise<void> {
    for (; this.#isRunning; await elapse(100)) {
      this.#ownerCount += 1;
      const owner = `worker-${this.#ownerCount}`;
      const token = await this.#call('KLOCK', 'job', owner, ttlMs);
      if (token === null) continue;
      await this.runJob(owner, Number(token));
      await this.#call('KUNLOCK', 'job', owner);
    }
  }

  /** Repeats a command until it gets a reply. */
  async #call(command: string, ...args: string[]): Promise<unknown> {
    for (; this.#client !== undefined; await elapse(200)) {
      try {
        return await this.#client.call(command, ...args);
      } catch (failure) {
        if (/WRONGPASS|NOPERM|NOAUTH/.test(String(failure))) this.problems.add(String(failure));
      }
    }
    return null;
  }
}
