import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { type ServerProcess, startServer } from '../../test/harness/server-process.ts';
import { type Delay, DelayingProxy } from './delaying-proxy.ts';
import { type Program, Worker } from './worker.ts';

/*
 * The holder reaches the server through a proxy, and its successor directly. The tests shorten the
 * holder's lease on the server, so the examples keep their printed durations, and the library's
 * own timers and flags still say that the lock is held.
 */

export interface TokenExample {
  readonly program: Program;
  readonly key: string;
  /** Whether the example reads the token with its owner, or confirms it with a second call. */
  readonly method: 'owner' | 'confirmation';
  /** Variants that must get their successor's token, by the description of their mistake. */
  readonly mistakes: Readonly<Record<string, Program>>;
}

type Step = Omit<Delay, 'key'>;

/** For the server, a delay of this reply is the same as a pause of the holder. */
export const grantReply: Step = { nth: 1, part: 'reply' };
const tokenRequest: Step = { nth: 2, part: 'request' };
const tokenReply: Step = { nth: 2, part: 'reply' };

export function describeTokens({ program, key, method, mistakes }: TokenExample): void {
  const stage = useStage(key);
  let holder: Worker;
  let successor: Worker;
  beforeAll(async () => {
    holder = await stage.startWorker(program, 'proxy');
    successor = await stage.startWorker(program, 'server');
  });

  test("a holder gets its lease's token, and its successor a larger one", async () => {
    const tokens: number[] = [];
    for (const worker of [holder, successor]) {
      worker.start();
      tokens.push(await worker.nextToken());
      expect(tokens.at(-1)).toBe(await stage.readToken());
      expect(await worker.finish()).toBe('ok');
    }
    expect(tokens[1]).toBeGreaterThan(tokens[0] ?? Number.NaN);
  });

  test('an expired holder gets no token, and does not take the free lock again', async () => {
    await stage.expireDuring(grantReply, holder);
    stage.resume();
    expect(await holder.nextLine()).toMatch(/^failed/);
    expect(await stage.readToken()).toBeUndefined();
  });

  test.for([
    { name: 'the reply to its acquisition', step: grantReply },
    { name: 'its request for the token', step: tokenRequest },
    { name: 'the reply with its token', step: tokenReply },
  ])("a holder never gets its successor's token if $name is delayed", async ({ step }) => {
    const tokens = await stage.overtake(step, { holder, successor });
    if (step === tokenReply && method === 'owner') {
      // The resource can reject this token, because it is smaller than the successor's.
      expect(await holder.nextToken()).toBe(tokens.holder);
      await holder.finish();
    } else {
      expect(await holder.nextLine()).toMatch(/^failed/);
    }
    expect(tokens.successor).toBeGreaterThan(tokens.holder ?? Number.NaN);
    expect(await stage.readToken()).toBe(tokens.successor);
    expect(await successor.finish()).toBe('ok');
  });

  test.for(Object.entries(mistakes))(
    "negative control: %s gets the successor's token",
    async ([, mistake]) => {
      const careless = await stage.startWorker(mistake, 'proxy');
      onTestFinished(() => careless.close());
      const tokens = await stage.overtake(tokenRequest, { holder: careless, successor });
      expect(await careless.nextToken()).toBe(tokens.successor);
      await successor.finish();
    },
  );
}

/** Returns a stage that runs during the current suite. */
export function useStage(key: string): Stage {
  const stage = new Stage(key);
  beforeAll(() => stage.open());
  afterEach(() => stage.reset());
  afterAll(() => stage.close());
  return stage;
}

interface Parts {
  readonly server: ServerProcess;
  readonly proxy: DelayingProxy;
  readonly operator: Connection;
}

/** A server with its proxy, and the workers that compete for one lock. */
export class Stage {
  readonly #key: string;
  readonly #workers: Worker[] = [];
  #opened: Parts | undefined;

  constructor(key: string) {
    this.#key = key;
  }

  async open(): Promise<void> {
    const server = await startServer();
    const proxy = await DelayingProxy.start(server.port);
    this.#opened = { server, proxy, operator: await Connection.open(server.port) };
  }

  get operator(): Connection {
    return this.#parts.operator;
  }

  connect(program: Program, target: 'proxy' | 'server'): Worker {
    const worker = new Worker(program, this.#parts[target].port);
    this.#workers.push(worker);
    return worker;
  }

  /** Also runs a job, which loads the scripts, so that the proxy counts no repeated request. */
  async startWorker(program: Program, target: 'proxy' | 'server'): Promise<Worker> {
    const worker = this.connect(program, target);
    worker.start();
    await worker.nextToken();
    expect(await worker.finish()).toBe('ok');
    return worker;
  }

  /** Returns the token of the current lease, or undefined if the lock is free. */
  async readToken(): Promise<number | undefined> {
    const lease = await this.operator.send('KGET', this.#key);
    return Array.isArray(lease) ? Number(lease[3]) : undefined;
  }

  /** Starts a job, and returns once the proxy holds back `step`. */
  async startUntil(step: Step, holder: Worker): Promise<void> {
    const { proxy } = this.#parts;
    proxy.delay({ key: this.#key, ...step });
    holder.start();
    await expect.poll(() => proxy.isHoldingData).toBe(true);
  }

  /** Starts a job, and lets its lease expire while `step` is held back. Returns its token. */
  async expireDuring(step: Step, holder: Worker): Promise<number | undefined> {
    await this.startUntil(step, holder);
    const token = await this.readToken();
    expect(await this.operator.send('PEXPIRE', this.#key, '1')).toBe(1);
    await expect.poll(() => this.readToken()).toBeUndefined();
    return token;
  }

  /** Holds back a step of the holder until the successor has the lock. Returns both tokens. */
  async overtake(step: Step, workers: { holder: Worker; successor: Worker }) {
    const holder = await this.expireDuring(step, workers.holder);
    workers.successor.start();
    const successor = await workers.successor.nextToken();
    this.resume();
    return { holder, successor };
  }

  resume(): void {
    this.#parts.proxy.resume();
  }

  /** Closes the workers' connections, as a restart of the server does. Returns their number. */
  disconnectWorkers(): Promise<unknown> {
    return this.operator.send('CLIENT', 'KILL', 'TYPE', 'normal');
  }

  async reset(): Promise<void> {
    this.resume();
    await this.operator.send('DEL', this.#key);
  }

  async close(): Promise<void> {
    for (const worker of this.#workers) worker.close();
    this.#opened?.operator.close();
    this.#opened?.proxy.close();
    await this.#opened?.server.stop();
  }

  get #parts(): Parts {
    if (this.#opened === undefined) throw new Error('the stage is not open');
    return this.#opened;
  }
}
