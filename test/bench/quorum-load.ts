import { connect, type Socket } from 'node:net';
import { requestOf } from '../harness/request.ts';
import type { LoadResult } from './load-result.ts';
import { type PairClient, type PairJob, PairNames, runPairs } from './pair-load.ts';
import { releaseSha1 } from './requests.ts';

export interface QuorumJob extends PairJob {
  /** The ports of independent servers. */
  readonly ports: readonly number[];
  /** The ports are those of a cluster instead, and each client uses only one of them. */
  readonly isCluster?: boolean;
  /** The number of the first client. Concurrent load processes need distinct keys. */
  readonly firstClient?: number;
}

const ttlMs = '30000';

/**
 * Implements Redlock (redis.io, "Distributed Locks with Redis") without a library. Each command is
 * sent to all servers at once, and succeeds when a majority has agreed. The clock checks, retries
 * and timers that a library needs are omitted, so the result is an upper bound for Redlock on these
 * servers.
 */
export async function runQuorum(job: QuorumJob): Promise<LoadResult> {
  const { ports, isCluster = false, firstClient = 0 } = job;
  return await runPairs(job, (at) => {
    const number = firstClient + at;
    const used = isCluster ? ports.slice(number % ports.length).slice(0, 1) : ports;
    return QuorumClient.open(used, new PairNames(number));
  });
}

class QuorumClient implements PairClient {
  readonly #names: PairNames;
  readonly #sockets: Socket[] = [];
  readonly #majority: number;
  #held: { readonly key: string; readonly owner: string };
  /** Sequence number of the command in flight. */
  #command = 0;
  /** Number of replies received from each server. */
  readonly #answered: number[] = [];
  #agreed = 0;
  #refused = 0;
  #expected = '';
  #resolve: () => void = () => {};
  #reject: (failure: Error) => void = () => {};

  private constructor(serverCount: number, names: PairNames) {
    this.#names = names;
    this.#majority = Math.floor(serverCount / 2) + 1;
    this.#held = names.next();
  }

  static async open(ports: readonly number[], names: PairNames): Promise<QuorumClient> {
    const client = new QuorumClient(ports.length, names);
    for (const port of ports) await client.#connect(port);
    return client;
  }

  async acquire(): Promise<void> {
    this.#held = this.#names.next();
    const { key, owner } = this.#held;
    await this.#ask(requestOf(['SET', key, owner, 'NX', 'PX', ttlMs]), '+OK');
  }

  async release(): Promise<void> {
    const { key, owner } = this.#held;
    await this.#ask(requestOf(['EVALSHA', releaseSha1, '1', key, owner]), ':1');
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
  }

  async #ask(request: string, expected: string): Promise<void> {
    this.#command += 1;
    this.#agreed = 0;
    this.#refused = 0;
    this.#expected = expected;
    await new Promise<void>((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
      for (const socket of this.#sockets) socket.write(request, 'latin1');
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
    if (line !== this.#expected) {
      this.#refused += 1;
      // No other client uses these locks, so a refusal is an error.
      if (this.#refused === this.#majority) this.#reject(new Error(`a majority replied ${line}`));
      return;
    }
    this.#agreed += 1;
    if (this.#agreed === this.#majority) this.#resolve();
  }
}
