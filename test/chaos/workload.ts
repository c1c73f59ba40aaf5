import type { HistoryEvent } from '../checker/history.ts';
import { Connection, type ServerAddress } from '../harness/connection.ts';
import { perform } from '../harness/lease-commands.ts';
import type { Prng } from '../harness/prng.ts';
import { KeyPool } from './key-pool.ts';
import { Lane, type LaneHabits, type NodeAddress } from './lane.ts';
import { PauseBook } from './pause-book.ts';

export interface WorkloadOptions extends LaneHabits {
  readonly places: readonly NodeAddress[];
  readonly prng: Prng;
  /** Prefix for the owners. It must be unique for each workload. */
  readonly name: string;
  /** Workloads with the same prefix use the same keys. By default, it is the name. */
  readonly keyPrefix?: string;
  readonly lanes: number;
  readonly wasStoppedSince: (nodeId: number, sinceMs: number) => boolean;
  readonly pauseBook: PauseBook;
}

/** The clients of one round, and their history. They connect to all nodes. */
export class Workload {
  readonly events: HistoryEvent[] = [];
  readonly violations: string[] = [];
  readonly #keys: KeyPool;
  readonly #lanes: readonly Lane[];
  #running: readonly Promise<void>[] = [];
  #refusals = 0;

  constructor({ lanes, keyPrefix, ...options }: WorkloadOptions) {
    this.#keys = new KeyPool(keyPrefix ?? options.name);
    const context = {
      ...options,
      keys: this.#keys,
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

/** Keeps a single server busy, on the same keys after each of its restarts. */
export function startLoadOn(
  { port }: ServerAddress,
  options: Pick<WorkloadOptions, 'prng' | 'name' | 'longOwnerOneIn'>,
): Workload {
  const workload = new Workload({
    places: [{ nodeId: 1, port }],
    keyPrefix: 'single',
    lanes: 16,
    queuingLanes: 0,
    pauses: false,
    longOwnerOneIn: 12,
    wasStoppedSince: () => false,
    pauseBook: new PauseBook(),
    ...options,
  });
  workload.start();
  return workload;
}

const readMsMax = 30_000;

/**
 * Reads the owner of each key from one node.
 *
 * @throws Error if the node doesn't reply to every read
 */
export async function readKeys(
  place: ServerAddress,
  keys: readonly string[],
): Promise<readonly HistoryEvent[]> {
  const connection = await Connection.tryOpen(place, readMsMax);
  if (connection === undefined) throw new Error(`port ${place.port} accepts no connection`);
  try {
    const reads = keys.map((key) => perform(connection, { kind: 'read', key }, readMsMax));
    return await Promise.all(reads);
  } finally {
    connection.close();
  }
}
