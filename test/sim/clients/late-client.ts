import type { LateChecker } from '../checkers/late-checker.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { requestsOf, type WriteKind, writeGroups } from './late-write.ts';

export interface LateClientOptions extends ConnectionOptions {
  readonly checker: LateChecker;
  /** Pauses a node or stalls its links, if the run has such faults. */
  readonly delay: (nodeId: number, pauseMs?: number) => void;
}

const thinkMicrosMax = 12_000_000;
const placeCount = 2;
const delayOneIn = 3;
const timeoutsMicros = [100_000, 600_000, 1_500_000, 5_000_000];

/**
 * Sends writes through a node that may be delayed, and either waits or hangs up after a timeout.
 * Meanwhile, a second connection writes the same keys through any node.
 */
export class LateClient {
  readonly #options: LateClientOptions;
  readonly #first: ClientConnection;
  readonly #second: ClientConnection;
  /** The connections that wait for a reply. */
  readonly #busy = new Set<ClientConnection>();

  constructor(options: LateClientOptions) {
    this.#options = options;
    this.#first = new ClientConnection(options, { lost: () => this.#busy.delete(this.#first) });
    this.#second = new ClientConnection(options, { lost: () => this.#busy.delete(this.#second) });
  }

  start(): void {
    const { scheduler, prng } = this.#options;
    scheduler.after(prng.below(thinkMicrosMax), () => {
      if (this.#busy.size === 0) this.#race();
      this.start();
    });
  }

  nodeDied(nodeId: number): void {
    this.#first.nodeDied(nodeId);
    this.#second.nodeDied(nodeId);
  }

  #race(): void {
    const { scheduler, prng, delay } = this.#options;
    const first = this.#first;
    first.disconnect();
    if (!first.connect() || first.nodeId === undefined) return;
    if (prng.oneIn(delayOneIn)) delay(first.nodeId);
    const kinds = prng.pick(writeGroups);
    this.#write(first, kinds);
    const { socket } = first;
    const ending = prng.pick(['waits', 'closes', 'half-closes'] as const);
    scheduler.after(prng.below(prng.pick(timeoutsMicros)), () => {
      if (socket !== first.socket || !this.#busy.has(first) || ending === 'waits') return;
      // To the node, this is a hang-up too, but the client still sees the replies.
      if (ending === 'half-closes') return socket?.halfClose();
      first.disconnect();
      this.#busy.delete(first);
    });
    // A client that waits moves on only after a timeout of a second.
    scheduler.after((ending === 'waits' ? 1_000_000 : 0) + prng.below(600_000), () => {
      if (this.#busy.has(this.#second)) return;
      this.#second.disconnect();
      if (this.#second.connect()) this.#write(this.#second, kinds);
    });
  }

  #write(connection: ClientConnection, kinds: readonly WriteKind[]): void {
    const { checker, prng } = this.#options;
    this.#busy.add(connection);
    for (let left = prng.between(1, 3); left > 0; left -= 1) {
      const write = { id: checker.nextId(), kind: prng.pick(kinds), place: prng.below(placeCount) };
      const requests = requestsOf(write);
      for (const args of requests.slice(0, -1)) connection.ask(args, () => undefined);
      const isLast = left === 1;
      const request = connection.ask(requests.at(-1) ?? [], (reply) => {
        checker.answered(write.id, reply);
        if (isLast) this.#busy.delete(connection);
      });
      const { socket, nodeId } = connection;
      if (request && socket && nodeId !== undefined) checker.sent(write, request, socket, nodeId);
    }
  }
}
