import type { Socket } from 'node:net';
import { Histogram } from './histogram.ts';
import { beginMeasuring, type LoadResult } from './load-result.ts';
import type { HoldNames } from './pairs.ts';

/** A client that acquires and releases one lock at a time. */
export interface PairClient {
  /** The latency of each call is recorded separately. */
  acquire(): Promise<void>;
  release(): Promise<void>;
  close(): Promise<void>;
}

/** Options shared by all loads that use several servers. */
export interface PairJob {
  readonly clients: number;
  /** How many connections the clients share, if the load can share them. By default, none. */
  readonly connections?: number;
  readonly warmupMs: number;
  readonly measureMs: number;
}

/**
 * Runs concurrent clients for the warm-up and then the measurement. The promise of each command
 * costs the load process about a microsecond, which is included in the reported CPU use.
 */
export async function runPairs(
  { clients, warmupMs, measureMs }: PairJob,
  open: (number: number) => Promise<PairClient>,
): Promise<LoadResult> {
  const opened: PairClient[] = [];
  const latencies = new Histogram();
  let isStopping = false;
  const loop = async (client: PairClient): Promise<void> => {
    while (!isStopping) {
      const startedAtMs = performance.now();
      await client.acquire();
      const heldAtMs = performance.now();
      latencies.add((heldAtMs - startedAtMs) * 1_000);
      await client.release();
      latencies.add((performance.now() - heldAtMs) * 1_000);
    }
  };
  try {
    for (let number = 0; number < clients; number += 1) opened.push(await open(number));
    const loops = Promise.all(opened.map(loop));
    // If a client fails, the measurement ends immediately.
    await Promise.race([loops, elapse(warmupMs)]);
    const endMeasuring = beginMeasuring(latencies);
    await Promise.race([loops, elapse(measureMs)]);
    // The pairs in flight count too, so that even a short measurement has a result.
    isStopping = true;
    await loops;
    return endMeasuring();
  } finally {
    isStopping = true;
    for (const client of opened) await client.close();
  }
}

/** Returns a function that gives each client its connection, which the first user opens. */
export function shareConnections<Connection>(
  { clients, connections = clients }: PairJob,
  open: (number: number) => Promise<Connection>,
): (client: number) => Promise<Connection> {
  const opened: Promise<Connection>[] = [];
  return (client) => (opened[client % connections] ??= open(client % connections));
}

/** Returns a function that sends the requests of all callers that one read wakes in one write. */
export function batchWrites(socket: Socket): (request: string) => void {
  let batch = '';
  const flush = (): void => {
    socket.write(batch, 'latin1');
    batch = '';
  };
  return (request) => {
    if (batch === '') process.nextTick(flush);
    batch += request;
  };
}

async function elapse(ms: number): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, ms));
}

/** The number of keys that each client uses, as in `requests.ts`. */
const nameCount = 1_000;

/** Generates the key and owner for each pair of a client. No other client uses them. */
export class PairNames {
  readonly #lane: string;
  readonly #series: string;
  readonly #thread: string;
  #count = 0;

  /** @param series differs between runs on one cluster, which refuses a released Redlock owner */
  constructor(client: number, series = 0) {
    this.#lane = String(client).padStart(4, '0');
    this.#series = series.toString(16).padStart(18, 'f');
    this.#thread = `6f1c0b52-7d0e-4c58-9a43-2f6e1d8b7a90:${client}`;
  }

  /** An owner has 32 hexadecimal digits, like those of node-redlock. */
  next(): HoldNames {
    this.#count += 1;
    const number = String(this.#count % nameCount).padStart(3, '0');
    const owner = this.#lane + this.#series + String(this.#count).padStart(10, '0');
    return { key: `bench:${this.#lane}-00:${number}`, owner, thread: this.#thread };
  }
}
