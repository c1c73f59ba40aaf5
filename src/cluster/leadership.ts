import type { Partition } from '../partition/partition.ts';
import type { PeerProgress } from '../raft/progress.ts';
import {
  type Configuration,
  incarnationOf,
  NO_REPLICA,
  nodeOf,
  type ReplicaId,
} from '../raft/types.ts';
import type { Health } from './health.ts';
import type { LeaderChange } from './probation.ts';

export interface LedGroup {
  readonly id: number;
  readonly configuration: Configuration;
  readonly progress: readonly PeerProgress[];
}

export function groupOf({ id, raft }: Partition): LedGroup {
  return { id, configuration: raft.configuration, progress: raft.progress() };
}

/**
 * Returns the replica that should lead a partition. Partitions are assigned to the candidates
 * round-robin, so that leaders spread evenly. Every node computes the same result, so leadership
 * doesn't bounce between nodes.
 */
export function preferredLeader(
  { id, configuration }: Pick<LedGroup, 'id' | 'configuration'>,
  preferredIds: readonly number[] = [],
): ReplicaId {
  return rankCandidates(id, configuration.voters, preferredIds)[0] ?? NO_REPLICA;
}

/** Returns the voters in `preferred-leaders`, or all if it names none. The best comes first. */
function rankCandidates(
  partition: number,
  voters: readonly ReplicaId[],
  preferredIds: readonly number[],
): readonly ReplicaId[] {
  const named = voters.filter((voter) => preferredIds.includes(nodeOf(voter)));
  const sorted = [...(named.length > 0 ? named : voters)].sort((left, right) => left - right);
  const first = partition % sorted.length;
  return [...sorted.slice(first), ...sorted.slice(0, first)];
}

export interface Candidates {
  readonly self: number;
  /** Whether the node remains a voter. */
  readonly stays: (nodeId: number) => boolean;
  /** Whether the node has been healthy for some time, and would keep the partition. */
  readonly isSteady: (nodeId: number) => boolean;
  /** The node that an operator chose to lead the partition. */
  readonly pinnedTo?: number | undefined;
  readonly preferredIds?: readonly number[];
  /** Whether one candidate is as good as another, because there are no leaders to spread. */
  readonly hasOnePartition?: boolean;
}

/** Returns the replica to transfer leadership to; undefined if the leader should keep it. */
export function transferTarget(group: LedGroup, candidates: Candidates): ReplicaId | undefined {
  const { self, stays, isSteady, pinnedTo, preferredIds = [], hasOnePartition } = candidates;
  if (group.configuration.outgoing.length > 0) return undefined;
  const voters = group.configuration.voters.filter((voter) => stays(nodeOf(voter)));
  const ranked = rankCandidates(group.id, voters, preferredIds);
  const own = ranked.find((voter) => nodeOf(voter) === self);
  const pinned = voters.find((voter) => nodeOf(voter) === pinnedTo);
  const best = pinned ?? (hasOnePartition ? own : ranked[0]);
  // A candidate gives way only to the best node. Another leader gives way to any candidate.
  for (const id of [best, own, ...ranked].filter((each) => each !== undefined)) {
    if (nodeOf(id) === self) break;
    if (isSteady(nodeOf(id)) && mayLead(group, id)) return id;
  }
  return undefined;
}

/** Whether `transferTarget` would undo a change of leader once the former leader is steady. */
export function wouldReturn(
  { id, configuration }: Pick<LedGroup, 'id' | 'configuration'>,
  { from, to }: LeaderChange,
  choice: Pick<Candidates, 'pinnedTo' | 'preferredIds' | 'hasOnePartition'>,
): boolean {
  if (to === choice.pinnedTo) return false;
  const ranked = rankCandidates(id, configuration.voters, choice.preferredIds ?? []).map(nodeOf);
  if (!ranked.includes(to)) return ranked.includes(from);
  return !choice.hasOnePartition && from === ranked[0];
}

/** Returns the most up-to-date voter that can take over when this node stops or leaves. */
export function successor(
  group: LedGroup,
  mayBe: (id: ReplicaId) => boolean = () => true,
): ReplicaId | undefined {
  const [best] = group.configuration.voters
    .filter((id) => mayBe(id) && mayLead(group, id))
    .sort((left, right) => matchOf(group, right) - matchOf(group, left));
  return best;
}

type KnownHealth = Pick<Health, 'stateOf' | 'unreachedBy' | 'bridges' | 'isDiskSlow'>;

/** Whether a node is healthy, and reaches every node that this one reaches. */
export function isFit(health: KnownHealth, nodeId: number): boolean {
  return health.stateOf(nodeId) === 'up' && health.unreachedBy(nodeId).length === 0;
}

/** A voter that can serve a partition better than its leader. */
interface Relief {
  readonly to: ReplicaId;
  readonly reason: string;
}

/**
 * Finds a better leader if this node's disk is slow, or if a broken link separates it from a voter.
 * Each such transfer leads to a healthy disk or to more links, so leadership never bounces.
 */
export function findRelief(group: LedGroup, health: KnownHealth): Relief | undefined {
  const { voters, outgoing } = group.configuration;
  if (outgoing.length > 0) return undefined;
  if (health.isDiskSlow) {
    // The election must not need this node's vote, which would wait for the disk.
    const healthyCount = voters.filter((id) => health.stateOf(nodeOf(id)) === 'up').length;
    const to = successor(group, (id) => isFit(health, nodeOf(id)));
    if (to !== undefined && 2 * healthyCount > voters.length) {
      return { to, reason: "this node's disk is much slower than the others" };
    }
  }
  for (const missed of voters.map(nodeOf)) {
    const to = successor(
      group,
      (id) => health.bridges(nodeOf(id), missed) && isFit(health, nodeOf(id)),
    );
    if (to !== undefined) return { to, reason: `this node does not reach node ${missed}` };
  }
  return undefined;
}

/** Whether the replica is reachable and has caught up with the leader's log. */
function mayLead(group: LedGroup, id: ReplicaId): boolean {
  const peer = group.progress.find((each) => each.id === id);
  return peer?.isActive === true && peer.isCaughtUp;
}

function matchOf({ progress }: LedGroup, id: ReplicaId): number {
  return progress.find((each) => each.id === id)?.matchIndex ?? 0;
}

/** Formats a replica for log lines: the node id, and the incarnation unless it is the first. */
export function formatReplica(id: ReplicaId): string {
  const incarnation = incarnationOf(id);
  return incarnation === 1 ? `${nodeOf(id)}` : `${nodeOf(id)} (incarnation ${incarnation})`;
}

/** Transfers leadership to another voter, if one is ready. */
export function transferToSuccessor(partition: Partition): void {
  const target = successor(groupOf(partition));
  if (target !== undefined) partition.raft.transferLeadership(target);
}
