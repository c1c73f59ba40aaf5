import type { Reply } from '../../src/resp/reply.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { carelessKeys, type GuardChecker, type Job, twinName } from './guard-checker.ts';
import { releaseScript } from './operation.ts';
import { answerOfError } from './reply-checker.ts';

export interface WorkerClientOptions extends ConnectionOptions {
  readonly checker: GuardChecker;
  readonly thinkMs: number;
  /** Whether it shares its host and name with other workers, like the threads of one process. */
  readonly isTwin: boolean;
  /** Crashes or isolates nodes, so that failovers fall between an expiry and a late request. */
  readonly strikeNow: () => void;
}

const ttlsMs = [200, 1_000, 4_000];
const poolSize = 2;
const slowOneIn = 4;
const strikeOneIn = 40;
const retryMicros = 300_000;
/** After this many refusals in a row, the worker forces the lock, which may have no expiry. */
const refusalCountMax = 30;

/**
 * Uses locks as many tutorials do: `SET NX PX`, work that sometimes outlasts the lease, and a plain
 * `DEL`, each through any connection of a pool. If the outcome of a request is unknown, its process
 * restarts under a new name, so the requests of one name never overtake each other.
 */
export class WorkerClient {
  readonly #options: WorkerClientOptions;
  readonly #pool: readonly ClientConnection[];
  #epoch = 0;
  #jobCount = 0;
  #refusalCount = 0;
  #waitsOn: ClientConnection | undefined;

  constructor(options: WorkerClientOptions) {
    this.#options = options;
    const host = `203.0.113.${options.isTwin ? 0 : options.id}`;
    this.#pool = Array.from({ length: poolSize }, (_, at) => {
      const lost = (): void => {
        if (this.#waitsOn === connection) this.#restart();
      };
      const id = 100 * options.id + at;
      const connection: ClientConnection = new ClientConnection({ ...options, id, host }, { lost });
      return connection;
    });
  }

  start(): void {
    const { prng, thinkMs } = this.#options;
    this.#after(prng.below(thinkMs * 1_000), () => this.#acquire());
  }

  nodeDied(nodeId: number): void {
    for (const connection of this.#pool) connection.nodeDied(nodeId);
  }

  get #name(): string {
    const { isTwin, id } = this.#options;
    return isTwin ? twinName : `worker-${id}.${this.#epoch}`;
  }

  #acquire(): void {
    const { prng, checker, id } = this.#options;
    this.#jobCount += 1;
    const key = prng.pick(carelessKeys);
    // The doctor treats constant owners differently, so this one has to look random.
    const owner = `randomowner${id}job${this.#jobCount}`;
    const job = checker.begin({ key, owner, name: this.#name });
    const ttlMs = prng.pick(ttlsMs);
    const expiry = key === carelessKeys[1] && prng.oneIn(10) ? [] : ['PX', `${ttlMs}`];
    this.#send(job, ['SET', key, job.owner, 'NX', ...expiry], ({ kind }) => {
      this.#refusalCount = kind === 'null' ? this.#refusalCount + 1 : 0;
      if (kind !== 'null') return this.#work(job, ttlMs);
      if (this.#refusalCount % refusalCountMax > 0) return this.start();
      this.#send(job, ['KFORCE', key], () => this.start());
    });
  }

  #work(job: Job, ttlMs: number): void {
    const { prng, strikeNow } = this.#options;
    const isSlow = prng.oneIn(slowOneIn);
    const workMicros = 1_000 * (isSlow ? prng.between(ttlMs, 3 * ttlMs) : prng.below(ttlMs));
    if (isSlow && prng.oneIn(strikeOneIn)) this.#after(prng.below(workMicros), strikeNow);
    this.#after(workMicros, () => {
      const { key, owner } = job;
      if (prng.oneIn(40)) return this.start();
      if (!prng.oneIn(4)) return this.#send(job, this.#drawRelease(job), () => this.start());
      const extension = prng.oneIn(2) ? ['PEXPIRE', key] : ['SET', key, owner, 'XX', 'PX'];
      // It ignores the reply.
      this.#send(job, [...extension, `${ttlMs}`], () => this.#work(job, ttlMs));
    });
  }

  #drawRelease({ key, owner }: Job): readonly string[] {
    const { prng } = this.#options;
    if (prng.oneIn(6)) return ['EVAL', releaseScript, '1', key, owner];
    return [prng.pick(['DEL', 'UNLINK']), key];
  }

  /** Repeats the request until it has run. */
  #send(job: Job, args: readonly string[], then: (reply: Reply) => void): void {
    const { prng, checker } = this.#options;
    const retry = (): void => this.#after(retryMicros, () => this.#send(job, args, then));
    const connection = prng.pick(this.#pool);
    const isNew = connection.socket === undefined;
    if (!connection.connect()) return retry();
    if (isNew) connection.ask(['CLIENT', 'SETNAME', job.name], () => undefined);
    this.#waitsOn = connection;
    checker.sent(job, args, connection.address ?? '');
    connection.ask(args, (reply, span) => {
      this.#waitsOn = undefined;
      if (reply.kind !== 'error' || reply.text.startsWith('LOCKED ')) {
        checker.answered(job, args, reply, span);
        return then(reply);
      }
      if (answerOfError({ args }, reply.text).kind === 'unknown') return this.#restart();
      connection.disconnect();
      retry();
    });
  }

  #restart(): void {
    this.#epoch += 1;
    this.#waitsOn = undefined;
    for (const connection of this.#pool) connection.disconnect();
    this.start();
  }

  #after(delayMicros: number, act: () => void): void {
    this.#options.scheduler.after(delayMicros, act);
  }
}
