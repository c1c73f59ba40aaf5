import { setTimeout as delay } from 'node:timers/promises';
import type { Connection } from '../../test/harness/connection.ts';
import type { Prng } from '../../test/harness/prng.ts';
import type { LockClient, LockMode, LockSession } from '../adapters/lock-client.ts';
import { WaitEndedError } from '../adapters/lock-driver.ts';
import { buildGoDriver, goClient } from '../go/go-client.ts';
import { buildJavaDriver, javaClient } from '../java/java-client.ts';
import { describePhp } from '../php/php-client.ts';
import { prepareEnvironment, pythonClient } from '../python/environment.ts';
import { redlock4WithDefaults } from '../redlock4/redlock4-client.ts';
import { type Job, newJob, record } from './jobs.ts';

/** A library, used so that it reuses its owners or has a pool. Its name has any changed setting. */
export interface Contender {
  readonly name: string;
  readonly client: LockClient;
  /** After this time, the library or HAProxy may have given up on a reply. */
  readonly timeoutMs: number;
  /** How long an attempt waits, for a library that has no default. */
  readonly waitMs?: number;
  /** Set if a client serves one worker of every lock. Otherwise, each worker has its own. */
  readonly isShared?: boolean;
  /** Set if half of the jobs only read. */
  readonly hasReaders?: boolean;
  /** Set if the key counts the free permits, of which there is one. */
  readonly isSemaphore?: boolean;
}

/** Rivals reveal a second holder, but a lock without rivals is more often left behind. */
const contendedCount = 8;
/** The locks of each host. Those that aren't contended are its own. */
const lockCount = 12;
/** The timeout that the manual recommends. HAProxy waits longer before it closes a connection. */
const timeoutMs = 5_000;
/** That of Redisson's watchdog. No lease expires during a pause, so expiry excuses no overlap. */
const ttlMs = 30_000;

/** Returns the named libraries that are installed, and reports the others as skipped. */
export function findContenders(names: readonly string[]): readonly Contender[] {
  const contenders: Contender[] = [];
  if (names.includes('redlock')) {
    contenders.push({ name: 'redlock 4', client: redlock4WithDefaults, timeoutMs, isShared: true });
  }
  if (names.includes('redsync') && buildGoDriver()) {
    const client = goClient('redsync-defaults', 'github.com/go-redsync/redsync/v4');
    // redsync limits an attempt to a twentieth of the lease.
    contenders.push({ name: 'redsync', client, timeoutMs: ttlMs / 20 });
  }
  if (names.includes('symfony')) {
    describePhp({ name: 'Symfony Lock', debianPackages: ['php-symfony-lock'] }, (clientOf) => {
      const name = 'Symfony';
      const args = ['--initial-ttl=300', '--reuse'];
      const client = clientOf({ id: 'symfony-lock', name, connection: 'predis', args });
      contenders.push({ name, client, timeoutMs });
    });
  }
  if (names.includes('redis-py')) {
    const environment = prepareEnvironment('redis-py-8', { protocol: 3, folderName: 'pauses' });
    const client = environment && pythonClient(environment, 'redis-py-without-timeout');
    if (client) contenders.push({ name: 'redis-py', client, timeoutMs, isShared: true });
  }
  if (names.includes('redisson') && buildJavaDriver()) {
    contenders.push(
      { ...redisson('REDISSON_DEFAULTS', 'Redisson'), timeoutMs: 3_000 },
      redisson('REDISSON_LONG_TIMEOUT', 'Redisson, timeout of 5 s'),
      redisson('REDISSON_LONG_TIMEOUT', 'Redisson, timeout of 30 s', 30_000),
    );
  }
  return contenders;
}

/** Returns Redisson's other locks and its semaphores. The Java driver must have been built. */
export function findRedissonSynchronizers(replyMsMax: number): readonly Contender[] {
  return [
    redisson('REDISSON_FAIR', 'fair lock', replyMsMax),
    { ...redisson('REDISSON_READ_WRITE', 'RReadWriteLock', replyMsMax), hasReaders: true },
    { ...redisson('REDISSON_PERMIT', 'RSemaphore', replyMsMax), isSemaphore: true },
    {
      ...redisson('REDISSON_EXPIRABLE_PERMIT', 'RPermitExpirableSemaphore', replyMsMax),
      isSemaphore: true,
    },
  ];
}

function redisson(id: string, name: string, replyMsMax = timeoutMs): Contender {
  // Redisson logs every timeout.
  const options = ['-Dorg.slf4j.simpleLogger.log.org.redisson=off', `-DtimeoutMs=${replyMsMax}`];
  const client = javaClient({ id, name, artifact: 'redisson', protocol: 2, options });
  return { name, client, timeoutMs, waitMs: 5_000, isShared: true };
}

/** The workers of one library during one pause. Each host has one worker for each of its locks. */
export class Contest {
  readonly contender: Contender;
  readonly jobs: Job[] = [];
  readonly #prefix: string;
  readonly #prng: Prng;
  readonly #sessions: LockSession[] = [];
  readonly #running: Promise<void>[] = [];
  #startCount = 0;
  #isStopping = false;

  constructor(contender: Contender, prefix: string, prng: Prng) {
    this.contender = contender;
    this.#prefix = prefix;
    this.#prng = prng;
  }

  get keys(): readonly string[] {
    return [...new Set(this.jobs.map(({ key }) => key))];
  }

  /** The jobs that have held their lock. */
  get heldCount(): number {
    return this.jobs.filter(({ holds }) => holds.length > 0).length;
  }

  /** @param hostPorts the port to which each host connects */
  async open(hostPorts: readonly number[]): Promise<void> {
    const { client, isShared } = this.contender;
    for (const port of hostPorts) {
      for (let count = isShared === true ? 1 : lockCount; count > 0; count -= 1) {
        this.#sessions.push(await client.open({ host: '127.0.0.1', port }));
      }
    }
  }

  /** Starts the workers on new keys, and forgets all earlier jobs. */
  start(): void {
    this.jobs.length = 0;
    this.#isStopping = false;
    this.#startCount += 1;
    const repeats = this.contender.isShared === true ? lockCount : 1;
    const workers = this.#sessions.flatMap((each) => Array.from({ length: repeats }, () => each));
    for (const [at, session] of workers.entries()) {
      const lock = at % lockCount < contendedCount ? at % lockCount : at;
      this.#running.push(this.#work(session, `${this.#prefix}${this.#startCount}:${lock}`));
    }
  }

  /** Lets the jobs finish. The connections stay open, so that their last requests arrive. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  async readHeldKeys(connection: Connection): Promise<readonly string[]> {
    const [command, held, free] = this.contender.isSemaphore ? ['GET', '0', '1'] : ['EXISTS', 1, 0];
    const replies = await connection.sendAll(this.keys.map((key) => [command, key]));
    // For example, a release that has run twice gives a semaphore a second permit.
    const wrong = replies.filter((reply) => reply !== held && reply !== free);
    if (wrong.length > 0) throw new Error(`${this.contender.name}: ${command} returned ${wrong}`);
    return this.keys.filter((_, at) => replies[at] === held);
  }

  async close(): Promise<void> {
    await this.stop();
    await Promise.all(this.#sessions.splice(0).map((session) => session.close()));
  }

  async #work(session: LockSession, key: string): Promise<void> {
    while (!this.#isStopping) {
      await delay(this.#prng.between(100, 800));
      this.jobs.push(await this.#runJob(session, key));
    }
  }

  async #runJob(session: LockSession, key: string): Promise<Job> {
    const job = newJob(key);
    const { waitMs, hasReaders } = this.contender;
    const mode: LockMode = hasReaders && this.#prng.between(0, 99) < 50 ? 'read' : 'write';
    const validUntilMs = performance.now() + ttlMs;
    const acquiring =
      waitMs === undefined
        ? session.tryAcquire(key, ttlMs)
        : session.acquire(key, { ttlMs, waitMs, mode }).catch(ignoreEndOfWait);
    const held = await record(job, 'acquire', acquiring);
    if (held === undefined) return job;
    const fromMs = performance.now();
    if (!this.#isStopping) await delay(this.#prng.between(500, 2_500));
    const untilMs = Math.min(performance.now(), validUntilMs);
    job.holds.push({ mode, fromMs, untilMs, token: 'unknown' });
    const releasing = held.release().then((result) => result !== false);
    job.isReleased = (await record(job, 'release', releasing)) === true;
    job.outcome = job.isReleased ? 'released' : 'failed';
    return job;
  }
}

function ignoreEndOfWait(failure: unknown): undefined {
  if (!(failure instanceof WaitEndedError)) throw failure;
}
