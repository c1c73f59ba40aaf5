/** The addresses of one node. */
export interface NetworkPlace {
  readonly nodeId: number;
  /** Prefix of the command that starts the node, such as `ip netns exec NAME`. */
  readonly wrapper: readonly string[];
  /** The address on which the node listens for clients. */
  readonly host: string;
  readonly port: number;
  /**
   * The address on which the node listens for peers. If a proxy listens on the announced address,
   * the node uses another host.
   */
  readonly peerHost: string;
  readonly peerPort: number;
  /**
   * The `host:port` that other nodes connect to. If links can be delayed, a proxy listens there.
   */
  readonly peerAddress: string;
}

/** The link from one node to another. The opposite direction is a separate link. */
export interface Direction {
  readonly from: number;
  readonly to: number;
}

/** Delays each chunk of a stream by `delayMs`, plus a random time of up to `jitterMs`. */
export interface LinkDelay {
  readonly delayMs: number;
  readonly jitterMs: number;
}

export interface NetworkOptions {
  readonly nodeIds: readonly number[];
  /** Puts a proxy in front of each peer port. */
  readonly proxies: boolean;
  readonly seed: number;
}

/**
 * The network between the nodes. Its links can be cut and delayed, but clients can always reach
 * every node.
 */
export interface ClusterNetwork {
  /** The kind of network, as shown in the report. */
  readonly description: string;
  readonly places: readonly NetworkPlace[];
  /** Cuts these links and restores all others. Packets are dropped without an error. */
  cut(directions: readonly Direction[]): Promise<void>;
  /** Delays every link; undefined removes the delay. */
  slow(slowness: LinkDelay | undefined): Promise<void>;
  /** Records the process of a node. Some networks use it to identify connecting nodes. */
  noteProcess(nodeId: number, pid: number): void;
  close(): Promise<void>;
}

/** Returns the links between all nodes, in both directions. */
export function allDirections(nodeIds: readonly number[]): readonly Direction[] {
  return nodeIds.flatMap((from) => nodeIds.filter((to) => to !== from).map((to) => ({ from, to })));
}

/** Returns the links between two groups of nodes, in both directions. */
export function directionsBetween(
  some: readonly number[],
  others: readonly number[],
): readonly Direction[] {
  return some.flatMap((from) =>
    others.flatMap((to) => [
      { from, to },
      { from: to, to: from },
    ]),
  );
}
