/* The formula of docs/operate/sizing.md. */

/** CPU time per command in µs. All but `single` are measured with three nodes. */
export interface NodeCosts {
  readonly single: number;
  /** The leader, for a command of its own clients and for a forwarded one. */
  readonly leader: number;
  readonly forwardedLeader: number;
  /** A follower without clients, and one that forwards the command. */
  readonly follower: number;
  readonly forwarder: number;
}

export interface Layout {
  readonly nodeCount: number;
  /** Whether every node leads a partition. Otherwise, there is only one. */
  readonly isPartitioned: boolean;
  /** Whether clients connect to the leaders. Otherwise, they are spread over all nodes. */
  readonly isRouted: boolean;
}

/** Returns the commands per second at which the busiest node uses one core. */
export function sustainedPerSecond(costs: NodeCosts, layout: Layout): number {
  const { nodeCount, isPartitioned, isRouted } = layout;
  const perFollower = Math.max(0, costs.leader - costs.single) / 2;
  const forwarded = isRouted ? 0 : (nodeCount - 1) / nodeCount;
  const leader =
    (1 - forwarded) * costs.leader +
    forwarded * costs.forwardedLeader +
    (nodeCount - 3) * perFollower;
  const follower =
    costs.follower + (forwarded * (costs.forwarder - costs.follower)) / (nodeCount - 1);
  const average = (leader + (nodeCount - 1) * follower) / nodeCount;
  return 1e6 / (isPartitioned ? average : Math.max(leader, follower));
}
