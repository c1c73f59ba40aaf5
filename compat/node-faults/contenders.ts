import { setTimeout as delay } from 'node:timers/promises';
import type { Prng } from '../../src/base/prng.ts';
import { buildGoDriver, goClient } from '../go/go-client.ts';
import { buildJavaDriver, javaClient } from '../java/java-client.ts';
import type { LockClient, LockSession } from '../lock-client.ts';
import { WaitEndedError } from '../lock-driver.ts';
import { describePhp } from '../php/php-client.ts';
import { redlock4WithDefaults } from '../redlock4/redlock4-client.ts';
import { type Job, record } from './jobs.ts';

/** A library, used so that it reuses its owners. Its name says if a setting isn't the default. */
export interface Contender {
  readonly name: string;
  readonly client: LockClient;
  /** How long an attempt waits, for a library that has no default. */
  readonly waitMs?: number;
  /** Set if a client serves one worker of every lock. Otherwise, each worker has its own. */
  readonly isShared?: boolean;
}

const lockCount = 30;
const workersPerLock = 3;
/** That of Redisson's watchdog. No lease expires during a pause, so expiry excuses no overlap. */
const ttlMs = 30_000;

/** Returns the named libraries that are installed, and reports the others as skipped. */
export function findContenders(names: readonly string[]): readonly Contender[] {
  const contenders: Contender[] = [];
  if (names.includes('redlock')) {
    contenders.push({ name: 'redlock 4', client: redlock4WithDefaults, isShared: true });
  }
  if (names.includes('redsync') && buildGoDriver()) {
    const client = goClient('redsync-defaults', 'github.com/go-redsync/redsync/v4');
    contenders.push({ name: 'redsync', client });
  }
  if (names.includes('symfony')) {
    describePhp({ name: 'Symfony Lock', debianPackages: ['php-symfony-lock'] }, (clientOf) => {
      const name = 'Symfony';
      const args = ['--initial-ttl=300', '--reuse'];
      const client = clientOf({ id: 'symfony-lock', name, connection: 'predis', args });
      contenders.push({ name, client });
    });
  }
  if (names.includes('redisson') && buildJavaDriver()) {
    // Redisson logs every timeout.
    const options = ['-Dorg.slf4j.simpleLogger.log.org.redisson=off'];
    const redisson = (id: string, name: string): Contender => ({
      name,
      client: javaClient({ id, name, artifact: 'redisson', protocol: 2, options }),
      waitMs: 5_000,
      isShared: true,
    });
    contenders.push(
      redisson('REDISSON_DEFAULTS', 'Redisson'),
      redisson('REDISSON_LONG_TIMEOUT', 'Redisson, timeout of 5 s'),
    );
  }
  return contenders;
}

/** The workers of one library during one pause. Three of them compete for each lock. */
export class Contest {
  readonly contender: Contender;
  readonly keys: readonly string[];
  readonly jobs: Job[] = [];
  readonly #prng: Prng;
  readonly #sessions: LockSession[] = [];
  readonly #running: Promise<void>[] = [];
  #isStopping = false;

  constructor(contender: Contender, prefix: string, prng: Prng) {
    this.contender = contender;
    this.keys = Array.from({ length: lockCount }, (_, at) => `${prefix}${at}`);
    this.#prng = prng;
  }

  /** The jobs that have held their lock. */
  get heldCount(): number {
    return this.jobs.filter(({ holds }) => holds.length > 0).length;
  }

  async open(port: number): Promise<void> {
    const { client, isShared } = this.contender;
    const endpoint = { host: '127.0.0.1', port };
    const count = workersPerLock * (isShared === true ? 1 : lockCount);
    while (this.#sessions.length < count) this.#sessions.push(await client.open(endpoint));
  }

  start(): void {
    for (const [at, session] of this.#sessions.entries()) {
      const keys = this.keys.filter((_, key) => this.contender.isShared || key === at % lockCount);
      this.#running.push(...keys.map((key) => this.#work(session, key)));
    }
  }

  /** Lets the jobs finish. The connections stay open, so that their last requests arrive. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  async close(): Promise<void> {
    await this.stop();
    await Promise.all(this.#sessions.splice(0).map((session) => session.close()));
  }

  async #work(session: LockSession, key: string): Promise<void> {
    while (!this.#isStopping) {
      await delay(this.#prng.between(100, 800));
      const job = await this.#runJob(session, key);
      if (job.outcome !== 'refused') this.jobs.push(job);
    }
  }

  async #runJob(session: LockSession, key: string): Promise<Job> {
    const job: Job = { key, holds: [], calls: [], outcome: 'refused', isReleased: false };
    const { waitMs } = this.contender;
    const validUntilMs = performance.now() + ttlMs;
    const acquiring =
      waitMs === undefined
        ? session.tryAcquire(key, ttlMs)
        : session.acquire(key, { ttlMs, waitMs }).catch(ignoreEndOfWait);
    const held = await record(job, 'acquire', acquiring);
    if (held === undefined) return job;
    const fromMs = performance.now();
    if (!this.#isStopping) await delay(this.#prng.between(500, 2_500));
    const untilMs = Math.min(performance.now(), validUntilMs);
    job.holds.push({ mode: 'write', fromMs, untilMs, token: 'unknown' });
    const releasing = held.release().then((result) => result !== false);
    job.isReleased = (await record(job, 'release', releasing)) === true;
    job.outcome = job.isReleased ? 'released' : 'failed';
    return job;
  }
}

function ignoreEndOfWait(failure: unknown): undefined {
  if (!(failure instanceof WaitEndedError)) throw failure;
}
