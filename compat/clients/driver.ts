import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import type { Form } from './form.ts';

/*
 * Each language has a driver, which runs its client with the settings of its page in the manual.
 * The driver's argument is `Settings` as JSON. Each line of its input starts or steers one caller:
 *
 *   hold     waits for `name` or `names`, with `Options`. Prints `held` when the job begins
 *   elect    is a `hold` that campaigns, with an optional `value`, and waits without an end
 *   write    the job checks its loss signal, and prints `write` with its token and `isLost`
 *   finish   the job returns
 *   cancel   cancels the caller, whether it waits or holds
 *
 * A job prints `lost` when its loss signal wakes it. `ended` follows the release. A job that is
 * held with `cleanUpMs` keeps working for that long after a `cancel`, and only then returns.
 *
 * The other lines concern the whole `Locks`. They have their own ids, and don't block the input:
 *
 *   close    closes it, and prints `closed` when that has returned
 *   count    prints `count` with `running`, the number of threads, tasks or goroutines that the
 *            package has started and that still run
 *   holders  prints `holders` with the `owners` of `name`
 *   leader   follows the election `name`, and prints its first `Leader`
 *   loop     starts a caller for each of `names`, which takes its lock for `jobMs` again and again
 *            for `ms`, with a time to live and a wait of 30 s. With `library`, it uses the usual
 *            lock of the Redis library instead. Prints `loop` with `Rates`
 */

export interface Settings {
  /** Only StackExchange.Redis and the TypeScript client take a `list` of plain nodes. */
  readonly mode: 'address' | 'sentinel' | 'cluster' | 'list';
  readonly ports: readonly number[];
  readonly name: string;
  readonly user?: string;
  readonly password?: string;
  /** The CA's file. It turns TLS on. */
  readonly ca?: string;
  readonly protocol?: 2 | 3;
  readonly db?: number;
  /** A library without a pool ignores it. */
  readonly poolSize?: number;
  /** Only for a library that has a key prefix. */
  readonly keyPrefix?: string;
}

export interface Options {
  readonly ttlMs: number;
  /** 0 is a single try. */
  readonly waitMs: number;
  readonly shared?: true;
  readonly limit?: number;
  readonly minHoldMs?: number;
  readonly maxHoldMs?: number;
  readonly label?: string;
  readonly cleanUpMs?: number;
}

export interface Grant {
  readonly token: number;
  /** In the order of the names. */
  readonly tokens: readonly number[];
  readonly owner: string;
}

type Failure = 'taken' | 'outage' | 'lost' | 'cancelled' | 'refused' | 'closed' | 'error';

export interface Ending {
  readonly outcome: 'ok' | Failure;
  readonly detail?: string;
}

export interface Leader {
  readonly owner: string | null;
  readonly token: number | null;
  readonly value: string | null;
}

export interface Loop {
  readonly names: readonly string[];
  readonly ms: number;
  readonly jobMs?: number;
  readonly library?: boolean;
}

export interface Rates {
  /** How often the callers have held their locks. */
  readonly pairs: number;
  readonly p99WaitMs: number;
}

export interface Write {
  readonly token: number;
  readonly isLost: boolean;
}

interface Answers {
  readonly close: { readonly event: 'closed' };
  readonly count: { readonly event: 'count'; readonly running: number };
  readonly holders: { readonly event: 'holders'; readonly owners: readonly string[] };
  readonly leader: { readonly event: 'leader' } & Leader;
  readonly loop: { readonly event: 'loop' } & Rates;
}

type Message = { readonly id: number } & (
  | Answers[keyof Answers]
  | { readonly event: 'ready' | 'lost' }
  | ({ readonly event: 'held' } & Grant)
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

  hold(name: string | readonly string[], options: Options): Caller {
    const names = typeof name === 'string' ? { name } : { names: name };
    return this.#call({ op: 'hold', ...names, ...options });
  }

  elect(name: string, options: Pick<Options, 'ttlMs' | 'label'> & { value?: string }): Caller {
    return this.#call({ op: 'elect', name, ...options });
  }

  /** Closes the `Locks`. The process continues. */
  async close(): Promise<void> {
    await this.#ask('close');
  }

  /** Returns how many threads, tasks or goroutines of the package still run. */
  async countRunning(): Promise<number> {
    return (await this.#ask('count')).running;
  }

  async holders(name: string): Promise<readonly string[]> {
    return (await this.#ask('holders', { name })).owners;
  }

  async leader(name: string): Promise<Leader> {
    const { owner, token, value } = await this.#ask('leader', { name });
    return { owner, token, value };
  }

  loop(loop: Loop): Promise<Rates> {
    return this.#ask('loop', loop);
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  signal(name: 'SIGSTOP' | 'SIGCONT'): void {
    this.#child.kill(name);
  }

  async stop(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exited;
  }

  #call(request: object): Caller {
    this.#lastId += 1;
    const id = this.#lastId;
    const send = (fields: object): void =>
      void this.#child.stdin.write(`${JSON.stringify({ id, ...fields })}\n`);
    const caller = new Caller((op) => send({ op }));
    this.#callers.set(id, caller);
    send(request);
    return caller;
  }

  async #ask<Op extends keyof Answers>(op: Op, fields: object = {}): Promise<Answers[Op]> {
    this.#lastId += 1;
    const reply = new Slot<Message>();
    this.#questions.set(this.#lastId, reply);
    this.#child.stdin.write(`${JSON.stringify({ id: this.#lastId, op, ...fields })}\n`);
    const message = await Promise.race([reply.promise, this.#exited.then(() => undefined)]);
    if (message === undefined) throw new Error(`the driver exited: ${this.errors}`);
    return message as Message & Answers[Op];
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
  readonly #grant = new Slot<Grant | undefined>();
  readonly #lost = new Slot<boolean>();
  readonly #ended = new Slot<Ending>();
  readonly #writes: Slot<Write | undefined>[] = [];
  #hasToken = false;

  constructor(send: (op: string) => void) {
    this.#send = send;
  }

  get grant(): Promise<Grant | undefined> {
    return this.#grant.promise;
  }

  get token(): Promise<number | undefined> {
    return this.grant.then((grant) => grant?.token);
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

  /** Lets the job return as soon as it has begun. */
  async finishAtOnce(): Promise<Ending['outcome']> {
    await this.grant;
    return await this.end('finish');
  }

  receive(message: Message): void {
    if (message.event === 'held') {
      this.#hasToken = true;
      this.#grant.fill(message);
    } else if (message.event === 'write') {
      this.#writes.shift()?.fill({ token: message.token, isLost: message.isLost });
    } else if (message.event === 'lost') this.#lost.fill(true);
    else if (message.event === 'ended') {
      this.#grant.fill(undefined);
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
