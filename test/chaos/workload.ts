import type { Prng } from '../../src/base/prng.ts';
import type { HistoryEvent } from '../checker/history.ts';
import { Connection } from '../harness/connection.ts';
import { perform } from '../harness/lease-commands.ts';
import type { NodePlace } from './cluster.ts';
import { KeyPool } from './key-pool.ts';
import { Lane } from './lane.ts';

export interface WorkloadOptions {
  readonly places: readonly NodePlace[];
  readonly prng: Prng;
  /** Prefix for keys and owners. It must be unique for each workload. */
  readonly name: string;
  readonly lanes: number;
  readonly wasStoppedSince: (nodeId: number, sinceMs: number) => boolean;
}

/** The clients of one round, and their history. They connect to all nodes. */
export class Workload {
  readonly events: HistoryEvent[] = [];
  readonly violations: string[] = [];
  readonly #keys: KeyPool;
  readonly #lanes: readonly Lane[];
  #running: readonly Promise<void>[] = [];
  #refusals = 0;

  constructor({ places, prng, name, lanes, wasStoppedSince }: WorkloadOptions) {
    this.#keys = new KeyPool(name);
    const context = {
      places,
      prng,
      keys: this.#keys,
      name,
      wasStoppedSince,
      note: (event: HistoryEvent) => void this.events.push(event),
      noteRefusal: () => {
        this.#refusals += 1;
      },
      noteViolation: (sentence: string) => void this.violations.push(sentence),
    };
    this.#lanes = Array.from({ length: lanes }, (_, number) => new Lane(number, context));
  }

  get keys(): readonly string[] {
    return this.#keys.used;
  }

  /** Number of commands that were rejected without being executed, because there was no quorum. */
  get refusals(): number {
    return this.#refusals;
  }

  start(): void {
    this.#running = this.#lanes.map((lane) => lane.run());
  }

  /** Kills the clients that wait in the queue. Returns how many there were. */
  killWaiting(): number {
    return this.#lanes.filter((lane) => lane.killIfWaiting()).length;
  }

  /** Stops all clients, and waits for their operations in flight. */
  async stop(): Promise<void> {
    for (const lane of this.#lanes) lane.stop();
    await Promise.all(this.#running);
  }
}

const readMsMax = 15_000;

/**
 * Reads the owner of each key from one node.
 *
 * @throws Error if the node doesn't reply to every read
 */
export async function readKeys(
  place: NodePlace,
  keys: readonly string[],
): Promise<readonly HistoryEvent[]> {
  const connection = await Connection.tryOpen(place, readMsMax);
  if (connection === undefined) throw new Error(`node ${place.nodeId} accepts no connection`);
  try {
    const reads = keys.map((key) => perform(connection, { kind: 'read', key }, readMsMax));
    return await Promise.all(reads);
  } finally {
    connection.close();
  }
}
