import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import type { Form } from './forms.ts';

/*
 * `driver.py` and `go/main.go` run the files of `examples` unchanged, with their library's default
 * pool. Their argument is `Settings` as JSON. Each line of their input starts or steers one caller:
 *
 *   hold     waits for a lock. The driver prints `held` with the token when the job begins
 *   write    the job checks its loss signal, and prints `write` with its token and `isLost`
 *   finish   the job returns
 *   cancel   cancels the caller, whether it waits or holds
 *
 * A job prints `lost` when its loss signal wakes it. `ended` follows the release. A job that is
 * held with `cleanUpMs` keeps working for that long after a `cancel`, and only then returns.
 *
 * Three lines concern the whole `Locks`. They have ids of their own, and must not block the input:
 *
 *   close    closes it, and prints `closed` when that has returned
 *   count    prints `count` with `running`, the number of threads, tasks or goroutines that the
 *            file has started and that still run
 *   loop     starts a caller for each of `names`, which takes and releases its lock for `ms`, with
 *            a time to live and a wait of 30 s. Prints `loop` with `pairs`, the sum of their holds
 */

export interface Settings {
  readonly mode: 'address' | 'sentinel';
  readonly ports: readonly number[];
  readonly name: string;
  readonly user?: string;
  readonly password?: string;
  /** The CA's file. It turns TLS on. */
  readonly ca?: string;
  readonly protocol?: 2 | 3;
}

export interface Times {
  readonly ttlMs: number;
  readonly waitMs: number;
  readonly cleanUpMs?: number;
}

export interface Ending {
  /** `timeout` means that the lock was taken. An outage and a closed `Locks` are errors. */
  readonly outcome: 'ok' | 'timeout' | 'cancelled' | 'lost' | 'error';
  readonly detail?: string;
}

export interface Write {
  readonly token: number;
  readonly isLost: boolean;
}

type Message = { readonly id: number } & (
  | { readonly event: 'ready' }
  | { readonly event: 'held'; readonly token: number }
  | { readonly event: 'lost' }
  | { readonly event: 'closed' }
  | { readonly event: 'count'; readonly running: number }
  | { readonly event: 'loop'; readonly pairs: number }
  | ({ readonly event: 'write' } & Write)
  | ({ readonly event: 'ended' } & Ending)
);

/** A process with one client and any number of callers. */
export class Driver {
  readonly settings: Settings;
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #exited: Promise<unknown>;
  readonly #ready = new Slot<undefined>();
  readonly #callers = new Map<number, Caller>();
  readonly #questions = new Map<number, Slot<Message>>();
  #lastId = 0;
  #errors = '';

  static async start(form: Form, settings: Settings, env: NodeJS.ProcessEnv = {}): Promise<Driver> {
    const driver = new Driver(form, settings, env);
    await Promise.race([driver.#ready.promise, driver.#exited]);
    if (driver.#child.exitCode !== null) throw new Error(`the driver exited: ${driver.errors}`);
    return driver;
  }

  private constructor({ form, command }: Form, settings: Settings, env: NodeJS.ProcessEnv) {
    const [program = '', ...args] = command;
    this.settings = settings;
    const json = JSON.stringify({ form, host: '127.0.0.1', ...settings });
    this.#child = spawn(program, [...args, json], { env: { ...process.env, ...env } });
    this.#exited = once(this.#child, 'close').then(() => {
      const detail = `the driver exited: ${this.errors}`;
      for (const [id] of this.#callers) {
        this.#receive({ id, event: 'ended', outcome: 'error', detail });
      }
    });
    this.#child.stdin.on('error', () => undefined);
    this.#child.stderr.on('data', (chunk) => {
      this.#errors += chunk;
    });
    createInterface(this.#child.stdout).on('line', (line) => this.#receive(JSON.parse(line)));
  }

  /** The process's standard error, on which Python reports the exceptions of threads and tasks. */
  get errors(): string {
    return this.#errors;
  }

  hold(name: string, times: Times): Caller {
    this.#lastId += 1;
    const id = this.#lastId;
    const send = (fields: object): void =>
      void this.#child.stdin.write(`${JSON.stringify({ id, ...fields })}\n`);
    const caller = new Caller((op) => send({ op }));
    this.#callers.set(id, caller);
    send({ op: 'hold', name, ...times });
    return caller;
  }

  /** Closes the `Locks`. The process continues. */
  async close(): Promise<void> {
    await this.#ask('close');
  }

  /** Returns how many threads, tasks or goroutines of the file still run. */
  async countRunning(): Promise<number | undefined> {
    const reply = await this.#ask('count');
    return reply.event === 'count' ? reply.running : undefined;
  }

  /** Returns how often the callers have held their locks. */
  async loop(names: readonly string[], ms: number): Promise<number> {
    const reply = await this.#ask('loop', { names, ms });
    return reply.event === 'loop' ? reply.pairs : 0;
  }

  signal(name: 'SIGSTOP' | 'SIGCONT'): void {
    this.#child.kill(name);
  }

  async stop(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exited;
  }

  async #ask(op: 'close' | 'count' | 'loop', fields: object = {}): Promise<Message> {
    this.#lastId += 1;
    const reply = new Slot<Message>();
    this.#questions.set(this.#lastId, reply);
    this.#child.stdin.write(`${JSON.stringify({ id: this.#lastId, op, ...fields })}\n`);
    const message = await Promise.race([reply.promise, this.#exited.then(() => undefined)]);
    if (message === undefined) throw new Error(`the driver exited: ${this.errors}`);
    return message;
  }

  #receive(message: Message): void {
    if (message.event === 'ready') return this.#ready.fill(undefined);
    this.#questions.get(message.id)?.fill(message);
    this.#callers.get(message.id)?.receive(message);
    if (message.event === 'ended') this.#callers.delete(message.id);
  }
}

/** One call of the lock. Once it has ended, its promises resolve to undefined or false. */
export class Caller {
  readonly #send: (op: string) => void;
  readonly #token = new Slot<number | undefined>();
  readonly #lost = new Slot<boolean>();
  readonly #ended = new Slot<Ending>();
  readonly #writes: Slot<Write | undefined>[] = [];
  #hasToken = false;

  constructor(send: (op: string) => void) {
    this.#send = send;
  }

  get token(): Promise<number | undefined> {
    return this.#token.promise;
  }

  get hasToken(): boolean {
    return this.#hasToken;
  }

  /** Resolves to true when the loss signal wakes the job. */
  get lost(): Promise<boolean> {
    return this.#lost.promise;
  }

  get ended(): Promise<Ending> {
    return this.#ended.promise;
  }

  write(): Promise<Write | undefined> {
    const slot = new Slot<Write | undefined>();
    this.#writes.push(slot);
    this.#send('write');
    return Promise.race([slot.promise, this.ended.then(() => undefined)]);
  }

  async end(op: 'finish' | 'cancel'): Promise<Ending['outcome']> {
    this.#send(op);
    return (await this.ended).outcome;
  }

  receive(message: Message): void {
    if (message.event === 'held') {
      this.#hasToken = true;
      this.#token.fill(message.token);
    } else if (message.event === 'write') {
      this.#writes.shift()?.fill({ token: message.token, isLost: message.isLost });
    } else if (message.event === 'lost') this.#lost.fill(true);
    else if (message.event === 'ended') {
      this.#token.fill(undefined);
      this.#lost.fill(false);
      this.#ended.fill(message);
    }
  }
}

/** A promise that another object resolves. */
class Slot<Value> {
  fill: (value: Value) => void = () => undefined;
  readonly promise = new Promise<Value>((resolve) => {
    this.fill = resolve;
  });
}
