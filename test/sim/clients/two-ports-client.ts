import { check } from '../checkers/violation.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

const ttlMs = 4_000;

/** Replies count only for so long that the first lease can't have expired. */
const roundMicros = 2_000_000;

/**
 * Two programs that claim the same messages by their IDs, so that they use the same owner. One has
 * a Redlock list, and the other one address on the client port.
 */
export class TwoPortsClient {
  readonly #options: ConnectionOptions;
  /** The connection at position 0 leads to node 1, and uses the client port. */
  readonly #connections: readonly ClientConnection[];
  readonly #busy = new Set<number>();
  #round = 0;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#connections = [0, 1, 2].map((at) => {
      const own = {
        id: 100 * options.id + at,
        host: `192.0.2.${200 + at}`,
        usesRedlockPort: at > 0,
      };
      return new ClientConnection({ ...options, ...own }, { lost: () => this.#busy.delete(at) });
    });
  }

  start(): void {
    const { scheduler, prng } = this.#options;
    this.#round += 1;
    const winners = new Set<number>();
    for (const at of this.#connections.keys()) {
      scheduler.after(prng.below(5_000), () => this.#claim(at, winners));
    }
    scheduler.after(roundMicros, () => this.start());
  }

  nodeDied(nodeId: number): void {
    for (const connection of this.#connections) connection.nodeDied(nodeId);
  }

  #claim(at: number, winners: Set<number>): void {
    const round = this.#round;
    const connection = this.#connections[at];
    if (this.#busy.has(at) || !connection?.connect(at + 1)) return;
    this.#busy.add(at);
    const id = `claimed-message-${round}`;
    connection.ask(['SET', id, id, 'NX', 'PX', `${ttlMs}`], (reply) => {
      this.#busy.delete(at);
      if (round !== this.#round) return;
      if (at === 0 ? winners.size > 0 : winners.has(0)) {
        check(reply.kind !== 'simple', 'the two ports exclude each other', () => id);
      }
      if (reply.kind === 'simple') winners.add(at);
      // No other owner exists, so a list must get the lock or learn the cause.
      if (at > 0) check(reply.kind !== 'null', 'the Redlock port never refuses silently', () => id);
    });
  }
}
