import { Connection } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import type { NodePlace } from './cluster.ts';
import type { Disturbance } from './disturbance.ts';
import { keysOfPartitions } from './recovery.ts';

const pollMs = 150;
const connectMs = 300;
/** Longer than a node waits for a leader before it replies. */
const replyMsMax = 6_000;

/**
 * Reads a key from every partition through every node, to record when each partition was available.
 * Each read has its own connection, so that an unreachable leader doesn't delay other reads. Like a
 * grant, a read needs a leader and a quorum.
 */
export class Pulse {
  readonly #partitionCount: number;
  /** For each partition, the times at which a read succeeded. */
  readonly #answeredAtMs: readonly number[][];
  readonly #loops: readonly Promise<void>[];
  #stopping = false;

  constructor(places: readonly NodePlace[], partitionCount: number) {
    this.#partitionCount = partitionCount;
    const keys = keysOfPartitions('pulse', partitionCount);
    this.#answeredAtMs = keys.map(() => []);
    this.#loops = keys.flatMap((key, at) => places.map((place) => this.#loop(place, key, at)));
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#loops);
  }

  /** Returns each partition's longest period without service within the interval. */
  longestGapsMs({ fromMs, toMs }: Disturbance): readonly number[] {
    return Array.from({ length: this.#partitionCount }, (_, at) => {
      const inside = (this.#answeredAtMs[at] ?? []).filter((ms) => ms > fromMs && ms < toMs);
      return longestStepMs([fromMs, ...inside.sort((a, b) => a - b), toMs]);
    });
  }

  async #loop(place: NodePlace, key: string, at: number): Promise<void> {
    let connection: Connection | undefined;
    while (!this.#stopping) {
      if (connection?.isOpen !== true) connection = await Connection.tryOpen(place, connectMs);
      const reply = await connection?.ask(['KGET', key], replyMsMax).catch(() => undefined);
      if (reply === null) this.#answeredAtMs[at]?.push(monotonicMs());
      await elapse(pollMs);
    }
    connection?.close();
  }
}

export function longestStepMs(timesMs: readonly number[]): number {
  return timesMs.reduce(
    (longestMs, ms, place) => Math.max(longestMs, ms - (timesMs[place - 1] ?? ms)),
    0,
  );
}
