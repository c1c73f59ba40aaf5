import { encodeControl } from './control-message.ts';
import type { Health } from './health.ts';

/*
 * Some replies speak for the subscribers of all nodes, and don't wait for a node that is frozen or
 * cut off. That node is told when it is back, and closes the subscribers that it had meanwhile:
 *
 * - PUBSUB NUMSUB hasn't counted them, so portalocker may have given their lock to another worker.
 * - CONFIG SET has turned on key events, and the node may apply the missed changes before it learns
 *   of the setting.
 */

export interface LeftOutNotice {
  readonly nodeId: number;
  /** How long ago the sender last missed the receiver. Newer connections aren't affected. */
  readonly ageMs: number;
}

interface LeftOutOptions {
  readonly nodeId: number;
  readonly monotonicMs: () => number;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
}

interface Peers {
  readonly health: Pick<Health, 'stateOf'>;
  runsOldRelease(nodeId: number): boolean;
}

export class LeftOutNodes {
  readonly #options: LeftOutOptions;
  readonly #cluster: Peers;
  /** When each node that hasn't been told was last missed. */
  readonly #missedAtMs = new Map<number, number>();

  constructor(options: LeftOutOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  add(nodeId: number): void {
    this.#missedAtMs.set(nodeId, this.#options.monotonicMs());
  }

  /** Tells the nodes that are back. */
  tick(): void {
    const { nodeId, monotonicMs, sendControl } = this.#options;
    for (const [peer, atMs] of this.#missedAtMs) {
      if (this.#cluster.health.stateOf(peer) === 'down') {
        this.add(peer);
        continue;
      }
      const body = encodeControl({ kind: 'left-out', nodeId, ageMs: monotonicMs() - atMs });
      if (this.#cluster.runsOldRelease(peer) || sendControl(peer, body))
        this.#missedAtMs.delete(peer);
    }
  }
}
