import { limits } from '../base/limits.ts';
import type { Partition } from '../partition/partition.ts';
import type { PeerHello, Refusal } from '../transport/handshake.ts';
import { refusalCode } from './admission.ts';
import type { ControlMessage } from './control-message.ts';
import { assignIncarnation, type Claim, findClaim, membersOf } from './member-record.ts';

interface ClaimsOptions {
  readonly meta: Partition;
  readonly isAlive: (nodeId: number) => boolean;
  /** Sends a request to the leader of partition 0. */
  readonly pass: (request: ControlMessage) => void;
  /** Called after a proposal. */
  readonly onProgress: () => void;
}

/**
 * Forwards claims from nodes without data to the leader of partition 0. Claims arrive in a hello
 * and are processed in the next turn. A lost claim is repeated with the next hello.
 */
export class Claims {
  readonly #options: ClaimsOptions;
  readonly #waiting = new Map<number, Claim>();

  constructor(options: ClaimsOptions) {
    this.#options = options;
  }

  /** Queues the claim of a node that was refused because its incarnation isn't assigned yet. */
  enqueue(hello: PeerHello, refusal: Refusal): void {
    const claim = findClaim(hello);
    if (claim === undefined || refusal.code !== refusalCode.notAssigned) return;
    const { nodeId, incarnation } = hello;
    if (!this.#waiting.has(nodeId) && this.#waiting.size >= limits.peerCountMax) return;
    this.#waiting.set(nodeId, { nodeId, incarnation, claim });
  }

  /** Called every tick, during a turn. */
  tick(): void {
    for (const claim of this.#waiting.values()) {
      if (this.#options.meta.ready) this.assign(claim);
      else this.#options.pass({ kind: 'claim', ...claim });
    }
    this.#waiting.clear();
  }

  /**
   * Assigns the claimed incarnation once the founders are recorded, unless a node with this id is
   * still alive.
   */
  assign(claim: Claim): void {
    const { meta, isAlive, onProgress } = this.#options;
    if (!meta.ready || membersOf(meta.keyspace.committed).length === 0) return;
    if (isAlive(claim.nodeId)) return;
    assignIncarnation(meta.keyspace, claim);
    onProgress();
  }
}
