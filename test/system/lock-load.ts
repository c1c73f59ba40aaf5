import { Redis } from 'ioredis';
import { CriticalSection } from '../checker/critical-section.ts';
import { elapse } from '../harness/elapse.ts';
import { releaseScript } from '../harness/request.ts';

/** Long enough that no lease expires during a test. */
const ttlMs = 60_000;
const keyCount = 6;
const pauseMs = 2;

/**
 * Runs workers that acquire and release a few locks until `stop` is called. Each worker uses one
 * node, and sends `SET … NX PX` followed by a compare-and-delete script. The workers share a record
 * of the current holders, so granting a lock that another worker holds is detected as a violation.
 */
export class LockLoad {
  /** Lost connections, and all error replies except UNCERTAIN. */
  readonly errors: string[] = [];
  /** Number of releases that returned UNCERTAIN and were retried. */
  uncertainCount = 0;
  grantCount = 0;
  readonly #sections = new Map<string, CriticalSection>();
  readonly #clients: Redis[];
  readonly #workers: Promise<void>[];
  #stopped = false;

  /** @param ports the client ports of the nodes; the workers are spread across them */
  constructor(ports: readonly number[], workerCount = 2 * ports.length) {
    this.#clients = Array.from({ length: workerCount }, (_, at) => {
      const client = new Redis({
        host: '127.0.0.1',
        port: ports[at % ports.length] ?? 0,
        // Automatic retries would hide errors.
        retryStrategy: () => null,
        maxRetriesPerRequest: 0,
      });
      client.on('error', (error) => this.errors.push(String(error)));
      return client;
    });
    this.#workers = this.#clients.map((client, at) => this.#work(client, `worker-${at}`));
  }

  get violations(): readonly string[] {
    return [...this.#sections].flatMap(([key, { violations }]) =>
      violations.map((violation) => `${key}: ${violation}`),
    );
  }

  /** The keys of all locks. If the load stopped without errors, all of them are free. */
  get keys(): readonly string[] {
    return Array.from({ length: keyCount }, (_, at) => `lock:${at}`);
  }

  /** Waits until `count` more locks have been granted. */
  async grants(count: number): Promise<void> {
    const enough = this.grantCount + count;
    while (this.grantCount < enough && this.errors.length === 0) await elapse(10);
  }

  async stop(): Promise<void> {
    if (this.#stopped) return;
    this.#stopped = true;
    await Promise.all(this.#workers);
    for (const client of this.#clients) client.disconnect();
  }

  async #work(client: Redis, name: string): Promise<void> {
    try {
      for (let turn = 0; !this.#stopped; turn += 1) {
        const key = `lock:${turn % keyCount}`;
        await this.#pair(client, key, `${name}:${turn}`);
        await elapse(pauseMs);
      }
    } catch (failure) {
      this.errors.push(`${name}: ${failure}`);
    }
  }

  async #pair(client: Redis, key: string, owner: string): Promise<void> {
    await client.get(key);
    if ((await client.set(key, owner, 'PX', ttlMs, 'NX')) !== 'OK') return;
    this.grantCount += 1;
    const section = this.#sections.get(key) ?? new CriticalSection();
    this.#sections.set(key, section);
    section.enter(owner, undefined);
    await elapse(pauseMs);
    // Leave before the release: another worker may acquire the lock before this one gets its reply.
    section.leave(owner);
    await this.#release(client, key, owner);
  }

  async #release(client: Redis, key: string, owner: string): Promise<void> {
    for (;;) {
      try {
        await client.eval(releaseScript, 1, key, owner);
        return;
      } catch (failure) {
        if (!String(failure).includes('UNCERTAIN')) throw failure;
        this.uncertainCount += 1;
      }
    }
  }
}
