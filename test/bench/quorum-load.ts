import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { requestOf } from '../harness/request.ts';
import type { LoadResult } from './load-result.ts';
import {
  batchWrites,
  type PairClient,
  type PairJob,
  PairNames,
  runPairs,
  shareConnections,
} from './pair-load.ts';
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
  const quorumOf = shareConnections(job, async (at) => {
    const used = usesOneAddress
      ? ports.slice((firstClient + at) % ports.length).slice(0, 1)
      : ports;
    const quorum = await Quorum.open(used);
    if (job.hasDatabases === true) await quorum.selectDatabases();
    return quorum;
  });
  return await runPairs(job, async (at) =>
    (await quorumOf(at)).clientOf(new PairNames(firstClient + at, series), steps),
  );
}

/** The votes of the servers on one command. */
interface Ballot {
  readonly expected: RegExp;
  readonly resolve: () => void;
  readonly reject: (failure: Error) => void;
  agreed: number;
  refused: number;
}

interface Link {
  readonly socket: Socket;
  readonly write: (request: string) => void;
  /** The commands that the server has yet to answer, the oldest first. */
  readonly ballots: Ballot[];
}

/** One connection to each server, which any number of callers can share. */
export class Quorum {
  readonly #links: Link[] = [];
  readonly #majority: number;
  #failure: Error | undefined;
  /** Wakes `close`. */
  #onReplies: () => void = () => {};

  private constructor(serverCount: number) {
    this.#majority = Math.floor(serverCount / 2) + 1;
  }

  static async open(ports: readonly number[]): Promise<Quorum> {
    const quorum = new Quorum(ports.length);
    for (const port of ports) await quorum.#connect(port);
    return quorum;
  }

  async selectDatabases(): Promise<void> {
    await this.#send((place) => requestOf(['SELECT', String(place + 1)]), /^\+OK$/);
  }

  clientOf(names: PairNames, steps: readonly Step[]): PairClient {
    let held: HoldNames;
    const run = async (own: readonly Step[]): Promise<void> => {
      for (const { argsOf, expected } of own) {
        const request = requestOf(argsOf(held));
        await this.#send(() => request, expected);
      }
    };
    const [acquisition, release] = [steps.slice(0, 1), steps.slice(1)];
    return {
      acquire: () => {
        held = names.next();
        return run(acquisition);
      },
      release: () => run(release),
      close: () => this.#close(),
    };
  }

  /** Waits for the slowest server, on which a lock would otherwise stay for the next round. */
  async #close(): Promise<void> {
    while (this.#failure === undefined && this.#links.some(({ ballots }) => ballots.length > 0)) {
      await new Promise<void>((resolve) => {
        this.#onReplies = resolve;
      });
    }
    for (const { socket } of this.#links) socket.destroy();
  }

  #send(requestFor: (place: number) => string, expected: RegExp): Promise<void> {
    return new Promise<void>((resolve, reject) => {
      if (this.#failure !== undefined) throw this.#failure;
      const ballot = { expected, resolve, reject, agreed: 0, refused: 0 };
      for (const [place, { ballots, write }] of this.#links.entries()) {
        ballots.push(ballot);
        write(requestFor(place));
      }
    });
  }

  async #connect(port: number): Promise<void> {
    const ballots: Ballot[] = [];
    let rest = '';
    // `onread` avoids the cost of a stream, which Redlock would pay three times per command.
    const buffer = Buffer.allocUnsafe(16_384);
    const callback = (length: number): boolean => {
      const lines = `${rest}${buffer.toString('latin1', 0, length)}`.split('\r\n');
      rest = lines.pop() ?? '';
      for (const line of lines) {
        if (line.startsWith('-')) this.#fail(new Error(`a server of the quorum replied ${line}`));
        this.#count(ballots.shift(), line);
      }
      this.#onReplies();
      return true;
    };
    const onread = { buffer, callback };
    const socket = connect({ host: '127.0.0.1', port, noDelay: true, onread });
    await once(socket, 'connect');
    socket.on('error', (failure) => this.#fail(failure));
    socket.on('close', () => this.#fail(new Error(`the connection to port ${port} has closed`)));
    this.#links.push({ socket, write: batchWrites(socket), ballots });
  }

  #count(ballot: Ballot | undefined, line: string): void {
    if (ballot === undefined) return;
    if (ballot.expected.test(line)) {
      ballot.agreed += 1;
      if (ballot.agreed === this.#majority) ballot.resolve();
      return;
    }
    ballot.refused += 1;
    // No other client uses these locks, so a refusal is an error.
    if (ballot.refused === this.#majority) ballot.reject(new Error(`a majority replied ${line}`));
  }

  #fail(failure: Error): void {
    this.#failure ??= failure;
    for (const { reject } of this.#links.flatMap(({ ballots }) => ballots)) reject(failure);
    this.#onReplies();
  }
}
