import fs from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { FencepostClient } from '../../src/client/client.ts';
import { elapse } from '../harness/elapse.ts';

/** Three workers that log in as `app`, and compete for one lock, also during an outage. */
export class Workers {
  readonly problems: string[] = [];
  jobCount = 0;
  readonly errors: string[] = [];
  /** A restart closes the connection, and `call` doesn't repeat the commands in flight. */
  expectsRestarts = false;
  readonly #client: FencepostClient;
  readonly #loops: readonly Promise<void>[];
  #isRunning = true;
  #isHeld = false;
  #lastToken = 0;

  constructor(folder: string, nodes: string[]) {
    const read = (name: string) => fs.readFileSync(join(folder, name), 'utf8').trim();
    const login = { username: 'app', password: read('app.password'), tls: { ca: read('ca.crt') } };
    this.#client = new FencepostClient({ nodes, ...login });
    this.#loops = [1, 2, 3].map((number) => this.#work(number));
  }

  async untilUsed(): Promise<void> {
    await expect.poll(() => this.jobCount).toBeGreaterThan(this.jobCount + 10);
  }

  /** Keeps trying to acquire a lock. */
  async timeOfGrant(name: string, ttlMs: number): Promise<number> {
    while (this.#isRunning && !(await this.#call('KLOCK', name, 'rival', `${ttlMs}`)))
      await elapse(500);
    return performance.now();
  }

  async stop(): Promise<void> {
    this.#isRunning = false;
    await Promise.all(this.#loops);
    await this.#client.close();
  }

  async #work(number: number): Promise<void> {
    for (let attempt = 0; this.#isRunning; attempt += 1) {
      await elapse(200);
      const owner = `worker-${number}-${attempt}`;
      const token = Number(await this.#call('KLOCK', 'job', owner, '30000'));
      if (token === 0) continue;
      if (this.#isHeld) this.problems.push('two holders');
      if (token <= this.#lastToken) this.problems.push('smaller token');
      this.#lastToken = token;
      this.#isHeld = true;
      await elapse(100);
      this.#isHeld = false;
      this.jobCount += 1;
      await this.#call('KUNLOCK', 'job', owner);
    }
  }

  #call(command: string, ...args: string[]): Promise<unknown> {
    const call = () => this.#client.call(command, ...args);
    const reply = call().catch((failure) =>
      this.expectsRestarts && failure.code === 'NO_REPLY' ? call() : Promise.reject(failure),
    );
    return reply.catch((failure) => {
      this.errors.push(`${new Date().toISOString()} ${command}: ${failure}`);
      return null;
    });
  }
}
