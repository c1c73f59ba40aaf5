import { FencepostError } from '../base/errors.ts';
import { printableError } from '../base/last-error.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { CommittedState } from '../keyspace/committed-state.ts';
import type { Lease } from '../keyspace/lease.ts';
import { type PeerHello, type Refusal, refusalCodes } from '../transport/handshake.ts';
import { publicClusterId } from './cluster-identity.ts';
import { memberDb, membersOf } from './member-record.ts';

/*
 * A replaced cluster stays dead (docs/design/cluster.md#a-replaced-cluster-stays-dead):
 *
 *   1. `restore --replaces` stores each predecessor in partition 0, as `CLUSTER@HOST:PORT`: the
 *      public id of the old cluster, and the peer address of one of its members.
 *   2. An old node dials that address, and reaches a node of the successor, which refuses it.
 *   3. The old node marks its data folder as superseded, and exits.
 *
 * The successor never dials an old node, so a drill on other machines can't stop production.
 */

const keyPrefix = 'predecessor:';
const guide = 'docs/operate/recover.md#old-machines-return';

/** Returns the predecessors by which a successor remembers the cluster with this partition 0. */
export function asPredecessors(publicId: string, meta: CommittedState): readonly string[] {
  const members = membersOf(meta).filter(({ role }) => role !== 'removed');
  return members.map(({ address }) => `${publicId}@${address}`);
}

export function predecessorRecord(predecessor: string): Pick<Lease, 'db' | 'key' | 'value'> {
  return { db: memberDb, key: keyPrefix + predecessor, value: '' };
}

export function predecessorsOf(meta: CommittedState | undefined): readonly string[] {
  const keys = Array.from(meta?.list(memberDb) ?? [], ({ key }) => key).sort();
  return keys.filter((key) => key.startsWith(keyPrefix)).map((key) => key.slice(keyPrefix.length));
}

/** The error with which an old node exits, at once and at every later start. */
export function supersededError(incarnation: number): FencepostError {
  const message =
    "a restored cluster has replaced this node's cluster, so this node serves nothing. Its " +
    'data is intact. To return to the old cluster, stop the restored one, wait until its locks ' +
    `have expired, and delete the file superseded-${incarnation} in the data folder. To keep the ` +
    `restored cluster, disable this node, or empty its data folder; see ${guide}`;
  return new FencepostError('NOT_ACCEPTED', message);
}

interface OldNodesOptions {
  readonly predecessors: () => readonly string[];
  readonly monotonicMs: () => number;
}

/** Refuses the nodes of replaced clusters, and remembers those that keep calling. */
export class OldNodes {
  readonly #options: OldNodesOptions;
  /** By the caller's address. */
  readonly #calls = new Map<string, { readonly firstMs: number; readonly lastMs: number }>();

  constructor(options: OldNodesOptions) {
    this.#options = options;
  }

  /** The addresses of the old nodes that a refusal hasn't stopped. */
  get running(): readonly string[] {
    this.#forgetSilent();
    return [...this.#calls]
      .filter(([, { firstMs, lastMs }]) => lastMs - firstMs >= timing.oldNodeStopMs)
      .map(([address]) => address);
  }

  /** @param dialledId the member that the caller has expected at this node's address */
  findRefusal({ clusterId, nodeId, peers }: PeerHello, dialledId: number): Refusal | undefined {
    const findAddress = (id: number): string | undefined =>
      peers.find((peer) => peer.nodeId === id)?.address;
    // The id alone isn't enough: production may later add a machine on which a drill is running.
    const dialled = `${publicClusterId(clusterId)}@${findAddress(dialledId)}`;
    if (!this.#options.predecessors().includes(dialled)) return undefined;
    const caller = printableError(findAddress(nodeId) ?? `node ${nodeId}`);
    this.#noteCall(caller);
    return {
      // Releases up to 0.7.0 know only the code. This one ends them even if they have a majority.
      code: refusalCodes.nodeIdInUse,
      text: `a restored cluster has replaced the cluster of ${caller}; see ${guide}`,
      isFromSuccessor: true,
    };
  }

  #noteCall(caller: string): void {
    this.#forgetSilent();
    const known = this.#calls.get(caller);
    if (known === undefined && this.#calls.size >= limits.peerCountMax) return;
    const lastMs = this.#options.monotonicMs();
    this.#calls.set(caller, { firstMs: known?.firstMs ?? lastMs, lastMs });
  }

  #forgetSilent(): void {
    for (const [caller, { lastMs }] of this.#calls) {
      if (this.#options.monotonicMs() - lastMs > timing.oldNodeSilentMs) this.#calls.delete(caller);
    }
  }
}
