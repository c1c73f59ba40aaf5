import { OK, type Reply } from '../../../src/resp/reply.ts';
import type { GuardChecker, Job } from '../checkers/guard-checker.ts';
import { answerOfError } from '../checkers/reply-checker.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { type ProgramName, programs, type Step, type Steps } from './programs.ts';

export interface WorkerClientOptions extends ConnectionOptions {
  readonly checker: GuardChecker;
  readonly thinkMs: number;
  /** Each job runs one of these. */
  readonly programs: readonly ProgramName[];
  readonly host: string;
  /** The host of the job runner to which it hands over its locks. */
  readonly runnerHost: string;
  readonly poolSize: number;
  /** Twins share their name, like the threads of one process. */
  readonly naming: 'own' | 'twin' | 'none';
  readonly strikeNow: () => void;
}

const retryMicros = 300_000;

/**
 * Runs the jobs of `programs.ts`, one at a time. If the outcome of a request is unknown, it loses
 * the job, and its process restarts.
 */
export class WorkerClient {
  readonly #options: WorkerClientOptions;
  readonly #connections: Readonly<Record<'pool' | 'runner', readonly ClientConnection[]>>;
  #epoch = 0;
  #waitsOn: ClientConnection | undefined;

  constructor(options: WorkerClientOptions) {
    this.#options = options;
    const { poolSize, host, runnerHost } = options;
    const open = (at: number, from: string): ClientConnection => {
      const lost = (): void => {
        if (this.#waitsOn === connection) this.#restart();
      };
      const own = { id: 100 * options.id + at, host: from };
      const connection: ClientConnection = new ClientConnection({ ...options, ...own }, { lost });
      return connection;
    };
    const pool = Array.from({ length: poolSize }, (_, at) => open(at, host));
    this.#connections = { pool, runner: [open(poolSize, runnerHost)] };
  }

  start(): void {
    const { prng, scheduler, thinkMs } = this.#options;
    scheduler.after(prng.below(thinkMs * 1_000), () => this.#begin());
  }

  nodeDied(nodeId: number): void {
    for (const connection of Object.values(this.#connections).flat()) connection.nodeDied(nodeId);
  }

  #begin(): void {
    const { prng, scheduler, checker, strikeNow } = this.#options;
    const program = prng.pick(this.#options.programs);
    const job = checker.begin(program, prng.pick([0, 1] as const));
    const steps = programs[program]({
      prng,
      key: job.key,
      owner: job.owner,
      nowMs: () => scheduler.nowMs,
      relyOnLock: () => checker.relies(job),
      strikeAfter: (micros) => scheduler.after(micros, strikeNow),
    });
    this.#continue(job, steps, OK);
  }

  #continue(job: Job, steps: Steps, reply: Reply): void {
    const { done, value: step } = steps.next(reply);
    if (done) return this.start();
    const then = (next: Reply): void => this.#continue(job, steps, next);
    if (step.kind === 'work') this.#options.scheduler.after(step.micros, () => then(OK));
    else this.#send(job, step, then);
  }

  /** Repeats the request until it has run. */
  #send(job: Job, step: Exclude<Step, { kind: 'work' }>, then: (reply: Reply) => void): void {
    const { prng, scheduler, checker, naming, id } = this.#options;
    const { kind, args } = step;
    const retry = (): void => void scheduler.after(retryMicros, () => this.#send(job, step, then));
    const connection = prng.pick(this.#connections[kind]);
    const names = { own: `${kind}-${id}.${this.#epoch}`, twin: `${kind}-twin`, none: '' };
    const name = names[naming];
    const isNew = connection.socket === undefined;
    const request = checker.sent(job, args, { peerAddress: connection.address ?? '', name });
    if (!connection.connect()) return retry();
    if (isNew && name !== '') connection.ask(['CLIENT', 'SETNAME', name], () => undefined);
    this.#waitsOn = connection;
    connection.ask(args, (reply, span) => {
      this.#waitsOn = undefined;
      if (reply.kind !== 'error' || reply.text.startsWith('LOCKED ')) {
        checker.answered(request, reply, span);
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
    for (const connection of Object.values(this.#connections).flat()) connection.disconnect();
    this.start();
  }
}
