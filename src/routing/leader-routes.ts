import type { PeerPort } from '../execution/forwarding-protocol.ts';
import type { Partition } from '../partition/partition.ts';

/** The leader of a partition in one term. Requests sent to it are valid only in that term. */
export interface Route {
  readonly nodeId: number;
  readonly term: number;
}

export function isSameRoute(one: Route, other: Route): boolean {
  return one.nodeId === other.nodeId && one.term === other.term;
}

interface KnownLeader {
  /** The latest leader that another node named when it refused a request. */
  route: Route;
  /** The last term in which a leader refused a request. It never leads in that term again. */
  endedTerm: number;
}

/** Finds leaders, using this node's replicas and the refusals from other nodes. */
export class LeaderRoutes {
  readonly #cluster: PeerPort;
  readonly #known = new Map<number, KnownLeader>();

  constructor(cluster: PeerPort) {
    this.#cluster = cluster;
  }

  /** Returns the other node that leads the partition; undefined if none is known. */
  find({ id, raft }: Partition): Route | undefined {
    const known = this.#known.get(id);
    let nodeId = this.#cluster.leaderOf(id) ?? 0;
    let term: number = raft.term;
    if (known !== undefined && known.route.term > term) ({ nodeId, term } = known.route);
    if (nodeId === 0 || nodeId === this.#cluster.nodeId) return undefined;
    if (known !== undefined && term <= known.endedTerm) return undefined;
    return { nodeId, term };
  }

  /** @param route the leader according to the node that refused the request */
  noteRefusal(partition: number, endedTerm: number, route: Route): void {
    const known = this.#known.get(partition) ?? { route: { nodeId: 0, term: 0 }, endedTerm: 0 };
    known.endedTerm = Math.max(known.endedTerm, endedTerm);
    if (route.term > known.route.term) known.route = route;
    this.#known.set(partition, known);
  }
}
