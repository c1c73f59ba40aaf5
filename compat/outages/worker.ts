import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import type { Setup } from './setups.ts';
import type { Witness } from './witness.ts';

/*
 * A worker is a process that gets a library, a mode, a list of ports, and optionally a user and a
 * password. It creates its clients once, in database 3, and reads one request from each line:
 *
 *   acquire NAME   takes a free lock for ten minutes
 *   release NAME   releases that lock
 *   wait NAME      waits for the lock in the background, and then releases it
 *
 * It replies with `ok` and the request, or with `failed`, the request and a reason.
 */

export interface Login {
  readonly user: string;
  readonly password: string;
}

/** Lettuce waits up to 30 s before it reconnects, and 60 s for a reply. */
export const recoverMsMax = 120_000;
/** A waiter's own timer is the lease of ten minutes, so only the release can wake it this soon. */
const wakeMsMax = 15_000;
const restMs = 5_000;
const jobMs = 200;

/** A long-lived process that runs a job every few seconds, each with a new lock. */
export class Worker {
  readonly setup: Setup;
  readonly name: string;
  readonly #process: ChildProcessWithoutNullStreams;
  readonly #user: string;
  readonly #pending = new Map<string, (failure?: string) => void>();
  /** Set while `findProblem` waits for a job that passes all checks. */
  #inspection: { readonly witness: Witness; readonly end: () => void } | undefined;
  #job: Promise<void> | undefined;
  #rest: Promise<void> | undefined;
  #lastFailure = 'none';
  #lastRequest = '';
  #exit: string | undefined;

  constructor(setup: Setup, ports: readonly number[], login?: Login) {
    const { command, library, mode } = setup;
    const credentials = login === undefined ? [] : [login.user, login.password];
    const words = [...command, library, mode, ports.join(), ...credentials];
    this.setup = setup;
    this.name = `${library} (${mode})`;
    this.#user = login?.user ?? 'default';
    // The workers must not starve this process, which relays the links between the nodes.
    this.#process = spawn('nice', ['-n', '15', ...words]);
    let log = '';
    this.#process.stderr.on('data', (bytes) => {
      log = `${log}${bytes}`.slice(-1_000);
    });
    // The exit explains more than the broken pipe.
    this.#process.stdin.on('error', () => {});
    this.#process.on('close', (code, signal) => {
      this.#exit = `exited with ${code ?? signal}: ${log}`;
      this.#inspection?.end();
    });
    createInterface({ input: this.#process.stdout }).on('line', (line) => {
      const [result, call, name] = line.split(' ');
      this.#pending.get(`${call} ${name}`)?.(result === 'ok' ? undefined : line);
      this.#pending.delete(`${call} ${name}`);
    });
    // The loop catches all errors. It starts later, so that the caller can inspect the first job.
    setImmediate(() => void this.#work());
  }

  /** Waits until a new job has passed the witness's checks. Returns the reason if none does. */
  async findProblem(witness: Witness, waitMs = recoverMsMax): Promise<string | undefined> {
    if (this.#exit !== undefined) return this.#exit;
    this.#lastFailure = 'none';
    const ended = new Promise<void>((end) => {
      this.#inspection = { witness, end };
    });
    const hasEnded = await endsWithin(ended, waitMs);
    this.#inspection = undefined;
    if (hasEnded) return this.#exit;
    const open = this.#pending.has(this.#lastRequest) ? `; no reply to ${this.#lastRequest}` : '';
    return `last failure: ${this.#lastFailure}${open}`;
  }

  /** Waits for the end of the current job. The next one won't start before `end` resolves. */
  async restUntil(end: Promise<void>): Promise<void> {
    this.#rest = end;
    await Promise.allSettled([this.#job]);
  }

  stop(): void {
    this.#process.kill('SIGKILL');
  }

  async #work(): Promise<void> {
    while (this.#exit === undefined) {
      const inspection = this.#inspection;
      try {
        this.#job = this.#runJob(inspection?.witness);
        await this.#job;
        inspection?.end();
      } catch (failure) {
        this.#lastFailure = String(failure);
      }
      await delay(restMs);
      await this.#rest;
    }
  }

  async #runJob(witness: Witness | undefined): Promise<void> {
    const name = randomUUID();
    await this.#ask(`acquire ${name}`);
    const waiter = this.setup.hasWaiter === true ? this.#ask(`wait ${name}`) : undefined;
    // During an outage, a waiter may fail or miss its release.
    waiter?.catch(() => {});
    let key = '';
    try {
      key = (await witness?.expectHeld(name, { user: this.#user })) ?? '';
      if (waiter !== undefined) await witness?.untilWaiterSleeps(key);
      await delay(jobMs);
    } finally {
      await this.#ask(`release ${name}`);
    }
    if (witness === undefined) return;
    if (waiter !== undefined && !(await endsWithin(waiter, wakeMsMax))) {
      throw new Error('the release did not wake the waiter');
    }
    await witness.expectFree(key);
  }

  /** Has no timeout, because a call that never returns would also stop a real program. */
  #ask(request: string): Promise<void> {
    this.#lastRequest = request;
    return new Promise((resolve, reject) => {
      this.#pending.set(request, (failure) => (failure ? reject(new Error(failure)) : resolve()));
      this.#process.stdin.write(`${request}\n`);
    });
  }
}

function endsWithin(work: Promise<void>, waitMs: number): Promise<boolean> {
  return Promise.race([work.then(() => true), delay(waitMs, false, { ref: false })]);
}
