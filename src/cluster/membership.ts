import { assert } from '../base/errors.ts';
import type { Partition } from '../partition/partition.ts';
import {
  type Configuration,
  NO_REPLICA,
  nodeOf,
  type ReplicaId,
  replicaOf,
  type Term,
} from '../raft/types.ts';
import type { ErrorReply } from '../resp/reply.ts';
import type { Member } from './member-record.ts';

/** The target voters and learners of a partition. */
interface Membership {
  readonly voters: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
}

export interface GroupView {
  readonly configuration: Configuration;
  /** Returns the recorded incarnation of a node; undefined if there is none yet. */
  readonly recordedIncarnationOf: (nodeId: number) => number | undefined;
  /** Whether the replica is reachable and has nearly caught up with the log. */
  readonly isReady: (id: ReplicaId) => boolean;
}

export interface MembershipStep {
  /** The configuration to propose now; undefined if no change is possible or needed. */
  readonly next: Membership | undefined;
  /** The replicas that must become ready before the configuration can match the record. */
  readonly waitsFor: readonly ReplicaId[];
}

/**
 * Plans the next configuration change towards the recorded members, for the partition's leader to
 * propose.
 *
 * New replicas start as learners and become voters once they have caught up. A node that returns
 * with a new incarnation is a new replica. The old one remains a voter until the new one can
 * replace it, so the quorum never shrinks in between.
 *
 * The voters change only if a majority of the new ones is ready (thesis 4.2.1; etcd calls this
 * `strict-reconfig-check`). A joint configuration that the new voters can't commit would block the
 * partition, permanently if they lost their disks.
 */
export function nextMembership(group: GroupView, members: readonly Member[]): MembershipStep {
  const { configuration, isReady } = group;
  const parts = members
    .filter(({ role }) => role !== 'removed')
    .map((member) => membershipOf(member, group));
  const voters = parts.flatMap((part) => part.voters);
  const learners = parts.flatMap((part) => part.learners);
  const isChanging = configuration.outgoing.length > 0;
  if (isChanging || voters.length === 0) return { next: undefined, waitsFor: [] };
  const isMajorityReady = voters.filter(isReady).length > voters.length / 2;
  const next = isMajorityReady
    ? { voters, learners }
    : onlyLearners(configuration, [...voters, ...learners]);
  const mayVote = (id: ReplicaId): boolean => configuration.voters.includes(id) || isReady(id);
  assert(next.voters.every(mayVote), 'a replica becomes a voter only once it is ready');
  assert(!next.learners.some((id) => next.voters.includes(id)), 'no voter is also a learner');
  const isDone =
    equal(next.voters, configuration.voters) && equal(next.learners, configuration.learners);
  const candidates = parts.flatMap((part) => part.candidates);
  const blocking =
    isMajorityReady || equal(voters, configuration.voters)
      ? []
      : voters.filter((id) => !isReady(id));
  return {
    next: isDone ? undefined : { voters: sorted(next.voters), learners: sorted(next.learners) },
    waitsFor: sorted([...candidates, ...blocking]),
  };
}

/** Adds learners without changing the voters, so that future voters can start to catch up. */
function onlyLearners({ voters }: Configuration, members: readonly ReplicaId[]): Membership {
  return { voters, learners: members.filter((id) => !voters.includes(id)) };
}

interface MemberPart extends Membership {
  /** A learner that becomes a voter once it is ready. */
  readonly candidates: readonly ReplicaId[];
}

/** Returns the replicas of one node in the next configuration. */
function membershipOf({ nodeId, role }: Member, group: GroupView): MemberPart {
  const { configuration, recordedIncarnationOf, isReady } = group;
  const ofNode = (id: ReplicaId): boolean => nodeOf(id) === nodeId;
  const voters = configuration.voters.filter(ofNode);
  const learners = configuration.learners.filter(ofNode);
  const newest = replicaIdMax([...voters, ...learners]);
  const incarnation = recordedIncarnationOf(nodeId);
  const recorded = incarnation === undefined ? undefined : replicaOf(nodeId, incarnation);
  const wanted = replicaIdMax([newest, recorded].filter((id) => id !== undefined));
  if (wanted === undefined) return { voters: [], learners: [], candidates: [] };
  if (role === 'learner') return { voters: [], learners: [wanted], candidates: [] };
  const mayVote = voters.includes(wanted) || isReady(wanted);
  if (mayVote) return { voters: [wanted], learners: [], candidates: [] };
  return { voters, learners: [wanted], candidates: [wanted] };
}

function replicaIdMax(ids: readonly ReplicaId[]): ReplicaId | undefined {
  return ids.reduce<ReplicaId | undefined>(
    (most, id) => (most === undefined || id > most ? id : most),
    undefined,
  );
}

function sorted(ids: readonly ReplicaId[]): readonly ReplicaId[] {
  return [...ids].sort((left, right) => left - right);
}

function equal(left: readonly number[], right: readonly number[]): boolean {
  return left.length === right.length && left.every((id) => right.includes(id));
}

/**
 * Whether any partition's configuration contains a matching replica. Returns true if a
 * configuration is still unknown: a new node must accept a removed leader, which may be the only
 * one that can send it the log.
 */
export function isInAnyConfiguration(
  partitions: readonly Partition[],
  isIt: (replica: ReplicaId) => boolean,
): boolean {
  return partitions.some(({ raft: { configuration } }) => {
    const { voters, outgoing, learners } = configuration;
    return voters.length === 0 || [voters, outgoing, learners].some((ids) => ids.some(isIt));
  });
}

/**
 * Returns the nodes to connect to, with their addresses: the recorded members, or the founders
 * before there is a record. Also includes nodes that are still in a partition's configuration and
 * unrecorded nodes that have connected to this one. The local record may be as old as the last
 * checkpoint, and those nodes may be the only ones that can bring it up to date.
 *
 * @param known the current peers
 * @param callers the addresses of nodes that have connected to this one and aren't recorded yet, or
 *   only with an older incarnation
 * @param isBehind whether the record is older than `known`, so that it can add peers but not change
 *   or remove any
 */
export function peersToDial({
  members,
  known,
  callers,
  partitions,
  isBehind,
}: {
  readonly members: readonly Member[];
  readonly known: ReadonlyMap<number, string>;
  readonly callers: ReadonlyMap<number, string>;
  readonly partitions: readonly Partition[];
  readonly isBehind: boolean;
}): ReadonlyMap<number, string> {
  const peers = new Map(isBehind ? known : []);
  const counts = (nodeId: number): boolean =>
    isInAnyConfiguration(partitions, (replica) => nodeOf(replica) === nodeId);
  for (const { nodeId, role, address } of members) {
    // A move erases the addresses of removed nodes.
    if (address === '' || (isBehind && known.has(nodeId))) continue;
    if (role !== 'removed' || counts(nodeId)) peers.set(nodeId, address);
  }
  for (const [nodeId, address] of known) {
    if (!peers.has(nodeId) && counts(nodeId)) peers.set(nodeId, address);
  }
  for (const [nodeId, address] of callers) {
    if (!peers.has(nodeId)) peers.set(nodeId, address);
  }
  return peers;
}

/** After this many calls of `check`, one per second, a problem no longer counts as temporary. */
const checkCountMax = 10;

/** The check for a partition that this node leads, in one term. */
interface Attempt {
  readonly term: Term;
  checkCount: number;
  isDone: boolean;
}

/** Waits until this node's replica of partition 0 is up to date; see `Router.catchUp`. */
export type CatchUp = (done: (failure?: ErrorReply) => void) => void;

/**
 * Checks whether the local member record is recent enough to act on.
 *
 * After a restart or a network partition, this node's replica of partition 0 may be behind. The
 * previous leader may have acted on a newer record. Acting on the older one could add a removed
 * node as a voter again after its data was deleted. So the replica first catches up in each term.
 */
export class RecordCheck {
  readonly #meta: Partition;
  readonly #catchUp: CatchUp;
  readonly #attempts = new Map<number, Attempt>();
  #isCatchingUp = false;
  /** For how many calls of `check` partition 0 has had no leader. */
  #leaderlessCount = 0;

  constructor(meta: Partition, catchUp: CatchUp) {
    this.#meta = meta;
    this.#catchUp = catchUp;
  }

  isCurrent(partition: Partition): boolean {
    // Partition 0 stores the record in its own log, so its leader is always up to date.
    return partition.id === this.#meta.id || this.#find(partition)?.isDone === true;
  }

  /**
   * Whether the check has failed for too long in this term. A removed node may still lead a
   * partition, because partition 0 no longer sends it updates. Another node has to take over then.
   */
  hasTimedOut(partition: Partition): boolean {
    const attempt = this.#find(partition);
    return attempt !== undefined && !attempt.isDone && attempt.checkCount > checkCountMax;
  }

  /** Starts a check if this node leads partitions that haven't been checked in this term. */
  check(partitions: readonly Partition[]): void {
    this.#leaderlessCount = this.#meta.raft.leader === NO_REPLICA ? this.#leaderlessCount + 1 : 0;
    if (this.#leaderlessCount > checkCountMax) {
      // This node may have been removed, so earlier checks no longer count.
      for (const attempt of this.#attempts.values()) attempt.isDone = false;
    }
    const open: Attempt[] = [];
    for (const partition of partitions) {
      if (!partition.ready || this.isCurrent(partition)) continue;
      const { id, raft } = partition;
      const attempt = this.#find(partition) ?? { term: raft.term, checkCount: 0, isDone: false };
      attempt.checkCount += 1;
      this.#attempts.set(id, attempt);
      open.push(attempt);
    }
    if (open.length === 0 || this.#isCatchingUp) return;
    this.#isCatchingUp = true;
    this.#catchUp((failure) => {
      this.#isCatchingUp = false;
      for (const attempt of open) attempt.isDone = failure === undefined;
    });
  }

  /** Returns the attempt in the partition's current term. */
  #find({ id, raft }: Partition): Attempt | undefined {
    const attempt = this.#attempts.get(id);
    return attempt?.term === raft.term ? attempt : undefined;
  }
}
