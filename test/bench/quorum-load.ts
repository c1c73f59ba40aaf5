import { connect, type Socket } from 'node:net';
import { requestOf } from '../harness/request.ts';
import type { LoadResult } from './load-result.ts';
import { type PairClient, type PairJob, PairNames, runPairs } from './pair-load.ts';
import { type HoldNames, type PairName, pairOf, type Step } from './pairs.ts';

export interface QuorumJob extends PairJob {
  /** By default, SET NX and the release script. */
  readonly pair?: PairName;
  /** The ports of a Redlock list. */
  readonly ports: readonly number[];
  /** Whether each client uses only one of the ports instead. */
  readonly usesOneAddress?: boolean;
  /** Whether the first port gets database 1, the second one database 2, and so on. */
  readonly hasDatabases?: boolean;
  /** The number of the first client. Concurrent load processes need distinct keys. */
  readonly firstClient?: number;
}

/**
 * Implements Redlock (redis.io, "Distributed Locks with Redis") without a library. Each command is
 * sent to all servers at once, and succeeds when a majority has agreed. The clock checks, retries
 * and timers that a library needs are omitted, so the result is an upper bound for Redlock on these
 * servers.
 */
export async function runQuorum(job: QuorumJob): Promise<LoadResult> {
  const { ports, pair = 'set', usesOneAddress = false, firstClient = 0 } = job;
  const { steps } = pairOf(pair);
  const series = Date.now();
  return await runPairs(job, async (at) => {
    const number = firstClient + at;
    const used = usesOneAddress ? ports.slice(number % ports.length).slice(0, 1) : ports;
    const client = await QuorumClient.open(used, new PairNames(number, series), steps);
    if (job.hasDatabases === true) await client.selectDatabases();
    return client;
  });
}

export class QuorumClient implements PairClient {
  readonly #names: PairNames;
  readonly #sockets: Socket[] = [];
  readonly #majority: number;
  readonly #steps: readonly Step[];
  #held: HoldNames;
  /** Sequence number of the command in flight. */
  #command = 0;
  /** Number of replies received from each server. */
  readonly #answered: number[] = [];
  #agreed = 0;
  #refused = 0;
  #expected = /^$/;
  #resolve: () => void = () => {};
  #reject: (failure: Error) => void = () => {};

  private constructor(serverCount: number, names: PairNames, steps: readonly Step[]) {
    this.#steps = steps;
    this.#names = names;
    this.#majority = Math.floor(serverCount / 2) + 1;
    this.#held = names.next();
  }

  static async open(
    ports: readonly number[],
    names: PairNames,
    steps: readonly Step[],
  ): Promise<QuorumClient> {
    const client = new QuorumClient(ports.length, names, steps);
    for (const port of ports) await client.#connect(port);
    return client;
  }

  async selectDatabases(): Promise<void> {
    await this.#send((place) => requestOf(['SELECT', String(place + 1)]), /^\+OK$/);
  }

  async acquire(): Promise<void> {
    this.#held = this.#names.next();
    for (const step of this.#steps.slice(0, 1)) await this.#ask(step);
  }

  async release(): Promise<void> {
    for (const step of this.#steps.slice(1)) await this.#ask(step);
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
  }

  #ask({ argsOf, expected }: Step): Promise<void> {
    const request = requestOf(argsOf(this.#held));
    return this.#send(() => request, expected);
  }

  async #send(requestFor: (place: number) => string, expected: RegExp): Promise<void> {
    this.#command += 1;
    this.#agreed = 0;
    this.#refused = 0;
    this.#expected = expected;
    await new Promise<void>((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
      for (const [place, socket] of this.#sockets.entries())
        socket.write(requestFor(place), 'latin1');
    });
  }

  async #connect(port: number): Promise<void> {
    const place = this.#sockets.length;
    let rest = '';
    // `onread` avoids the cost of a stream, which Redlock would pay three times per command.
    const buffer = Buffer.allocUnsafe(4_096);
    const callback = (length: number): boolean => {
      const lines = `${rest}${buffer.toString('latin1', 0, length)}`.split('\r\n');
      rest = lines.pop() ?? '';
      for (const line of lines) this.#count(place, line);
      return true;
    };
    const socket = connect({
      host: '127.0.0.1',
      port,
      noDelay: true,
      onread: { buffer, callback },
    });
    await new Promise<void>((resolve, reject) => {
      socket.once('connect', resolve);
      socket.once('error', reject);
    });
    socket.on('error', (error) => this.#reject(error));
    this.#answered.push(0);
    this.#sockets.push(socket);
  }

  /**
   * Counts a vote. Each server replies in order, so late replies to earlier commands can be
   * recognized and ignored.
   */
  #count(place: number, line: string): void {
    const number = (this.#answered[place] ?? 0) + 1;
    this.#answered[place] = number;
    if (line.startsWith('-')) {
      this.#reject(new Error(`a server of the quorum replied ${line}`));
      return;
    }
    if (number !== this.#command) return;
    if (!this.#expected.test(line)) {
      this.#refused += 1;
      // No other client uses these locks, so a refusal is an error.
      if (this.#refused === this.#majority) this.#reject(new Error(`a majority replied ${line}`));
      return;
    }
    this.#agreed += 1;
    if (this.#agreed === this.#majority) this.#resolve();
  }
}
