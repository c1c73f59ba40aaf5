import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { AdminRequest } from '../commands/server/cluster-view.ts';
import { nodeStates } from '../commands/server/node-state.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA, nodeOf } from '../raft/types.ts';
import { error, OK, type Reply } from '../resp/reply.ts';
import type { Cluster } from './cluster.ts';
import type { Member } from './member-record.ts';

type Change = Extract<AdminRequest, { nodeId: number }>;

interface Pending {
  readonly change: Change;
  /** The incarnation of the node when the change began. */
  readonly incarnation: number;
  readonly done: (reply: Reply) => void;
  readonly deadlineMs: number;
  retryAtMs: number;
  /** Whether this node has seen the change in the member record. */
  isRecorded: boolean;
}

const retryMs = 1_000;

/** An unrecorded request may have reached no leader, and is not sent again after its reply. */
const repeatAdvice = 'check FENCEPOST STATUS, and repeat the command if necessary';

const CANNOT_REMOVE_SELF = error('ERR a node cannot remove itself; ask another node to do that');

const TOO_MANY_NODES = error(`ERR a cluster has at most ${limits.peerCountMax} nodes`);

const TOO_MANY_CHANGES = error('ERR too many cluster changes in progress');

const OTHERS_DISAGREE = error('ERR the other nodes disagree too, so no data is known to be right');

const REPLACED = error('ERR a later change of the same node has replaced this one');

/**
 * Carries out cluster changes requested by operators. Resends each request to the responsible
 * leader until it is in the member record, so that a change survives a leader failure. After that,
 * the partition leaders complete it, and sending it again could undo a later change.
 */
export class Administration {
  readonly #cluster: Cluster;
  readonly #partitions: readonly Partition[];
  readonly #monotonicMs: () => number;
  #pending: Pending[] = [];

  constructor(options: {
    readonly cluster: Cluster;
    readonly partitions: readonly Partition[];
    readonly monotonicMs: () => number;
  }) {
    this.#cluster = options.cluster;
    this.#partitions = options.partitions;
    this.#monotonicMs = options.monotonicMs;
  }

  begin(change: Change, done: (reply: Reply) => void): void {
    const refusal = this.#refusalOf(change);
    if (refusal !== undefined) return done(refusal);
    if (this.#pending.length >= limits.clusterChangesMax) return done(TOO_MANY_CHANGES);
    const nowMs = this.#monotonicMs();
    const deadlineMs = nowMs + limits.clusterChangeMs;
    const retryAtMs = nowMs + retryMs;
    const incarnation = this.#cluster.health.incarnationOf(change.nodeId);
    const pending = { change, incarnation, done, deadlineMs, retryAtMs, isRecorded: false };
    this.#pending.push(pending);
    // Send the request even if the change is already in effect: a transfer also pins the leader.
    this.#send(pending);
    this.tick();
  }

  /** Retries pending changes and replies to those that are complete or timed out. */
  tick(): void {
    if (this.#pending.length === 0) return;
    const nowMs = this.#monotonicMs();
    const waiting: Pending[] = [];
    const answers: (() => void)[] = [];
    for (const pending of this.#pending) {
      const { change, done, deadlineMs } = pending;
      const isRecorded = this.#isRecorded(change);
      if (this.#isComplete(pending)) {
        answers.push(() => done(OK));
      } else if (pending.isRecorded && !isRecorded) {
        answers.push(() => done(REPLACED));
      } else if (nowMs >= deadlineMs) {
        answers.push(() => done(this.#timeoutReply(change)));
      } else {
        waiting.push(pending);
        pending.isRecorded = isRecorded;
        if (!isRecorded && nowMs >= pending.retryAtMs) {
          pending.retryAtMs = nowMs + retryMs;
          this.#send(pending);
        }
      }
    }
    this.#pending = waiting;
    for (const answer of answers) answer();
  }

  /** Replies to all pending requests before the process exits. */
  stop(): void {
    const pending = this.#pending;
    this.#pending = [];
    for (const { change, done } of pending) {
      const outlook = this.#isRecorded(change)
        ? 'the cluster completes the change without it'
        : `the change is unconfirmed, so ${repeatAdvice}`;
      done(error(`ERR the node is shutting down; ${outlook}`));
    }
  }

  #send({ change, incarnation }: Pending): void {
    switch (change.kind) {
      case 'add':
        return this.#cluster.setMember({
          kind: 'member',
          nodeId: change.nodeId,
          role: 'learner',
          address: change.address,
        });
      case 'promote':
        return this.#setRole(change.nodeId, 'voter');
      case 'remove':
        return this.#setRole(change.nodeId, 'removed');
      case 'replace':
        // The majority may have come to need the node since the first attempt.
        if (this.#refusalOf(change) === undefined && this.#hasSteadyLeaders()) {
          this.#cluster.replace(change.nodeId, incarnation);
        }
        return;
      case 'transfer':
        for (const { id } of this.#findPartitions(change.partition)) {
          this.#cluster.transfer(id, change.nodeId);
        }
        return;
      default:
        return assertNever(change);
    }
  }

  #setRole(nodeId: number, role: Member['role']): void {
    this.#cluster.setMember({ kind: 'member', nodeId, role, address: '' });
  }

  /** Whether the member record contains the change. It has no transfers or replacements. */
  #isRecorded(change: Change): boolean {
    const member = this.#memberOf(change.nodeId);
    switch (change.kind) {
      case 'add':
        return member?.role !== 'removed' && member?.address === change.address;
      case 'promote':
        return member?.role === 'voter';
      case 'remove':
        return member?.role === 'removed';
      case 'replace':
      case 'transfer':
        return false;
      default:
        return assertNever(change);
    }
  }

  /**
   * Whether the change is complete, according to this node's replicas. A replica that has an entry
   * from the current leader also has all entries from earlier leaders, and receives newer ones
   * within moments.
   */
  #isComplete({ change, incarnation }: Pending): boolean {
    if (change.kind === 'replace') {
      const { nodeId: self, comparison, health } = this.#cluster;
      if (change.nodeId === self) return comparison.isReplaced;
      return health.incarnationOf(change.nodeId) > incarnation;
    }
    if (change.kind === 'transfer') {
      return this.#findPartitions(change.partition).every(
        ({ raft }) => raft.leader !== NO_REPLICA && nodeOf(raft.leader) === change.nodeId,
      );
    }
    if (!this.#isRecorded(change)) return false;
    return this.#partitions.every(({ raft }) => {
      if (raft.leader === NO_REPLICA || raft.lastTerm !== raft.term) return false;
      const { voters, learners, outgoing } = raft.configuration;
      const isVoter = voters.some((id) => nodeOf(id) === change.nodeId);
      const isLearner = learners.some((id) => nodeOf(id) === change.nodeId);
      // Until its last entry is committed, a new leader may still have to finish the change.
      if (outgoing.length > 0 || raft.changing) return false;
      if (change.kind === 'add') return isVoter || isLearner;
      if (change.kind === 'promote') return isVoter && !isLearner;
      return !isVoter && !isLearner;
    });
  }

  #refusalOf(change: Change): Reply | undefined {
    const member = this.#memberOf(change.nodeId);
    const isMember = member !== undefined && member.role !== 'removed';
    const who = `node ${change.nodeId}`;
    if (change.kind === 'add') {
      const other = this.#cluster.members.find(
        ({ nodeId, address, role }) =>
          address === change.address && role !== 'removed' && nodeId !== change.nodeId,
      );
      if (other !== undefined) {
        return error(`ERR ${change.address} is the address of node ${other.nodeId}`);
      }
      if (isMember && this.#cluster.isElsewhere(change.nodeId, change.address)) {
        return error(`ERR ${who} is already a member, at ${member.address}; stop it to move it`);
      }
      return isMember || !this.#cluster.full ? undefined : TOO_MANY_NODES;
    }
    if (change.kind !== 'transfer') {
      // An operator may repeat a removal whose reply was lost.
      const isRepeated = change.kind === 'remove' && member?.role === 'removed';
      if (!isMember && !isRepeated) return error(`ERR ${who} is not a member of the cluster`);
      if (change.kind === 'replace') return this.#refusalToReplace(change.nodeId);
      const others = this.#cluster.members.filter(
        ({ role, nodeId }) => role === 'voter' && nodeId !== change.nodeId,
      );
      if (change.kind === 'promote') return undefined;
      if (others.length === 0) return error(`ERR ${who} is the last voter of the cluster`);
      // A removed node receives no more updates, so it couldn't confirm its own removal.
      return change.nodeId === this.#cluster.nodeId ? CANNOT_REMOVE_SELF : undefined;
    }
    const concerned = this.#findPartitions(change.partition);
    if (concerned.length === 0) return error(`ERR there is no partition ${change.partition}`);
    const mayLead = concerned.every(({ raft }) =>
      raft.configuration.voters.some((id) => nodeOf(id) === change.nodeId),
    );
    if (!mayLead) return error(`ERR ${who} is not a voter, so it cannot lead`);
    // With a bad disk, its election would take as long as its writes, and it would hand over again
    // at once.
    const state = this.#cluster.health.stateOf(change.nodeId);
    const isUnfit = ['slow-disk', 'stalled-disk', 'diverged'].includes(state);
    return isUnfit ? error(`ERR ${who} ${nodeStates[state]}, so it cannot lead`) : undefined;
  }

  /** A node without data can rejoin only through a majority that works without it. */
  #refusalToReplace(nodeId: number): Reply | undefined {
    const { health, comparison } = this.#cluster;
    const state = health.stateOf(nodeId);
    if (state !== 'diverged') {
      return error(`ERR node ${nodeId} is ${state}; only a diverged node's data can be replaced`);
    }
    if (comparison.disputedIds.length > 0) return OTHERS_DISAGREE;
    const isSpare = this.#partitions.every((partition) => {
      const { voters } = partition.raft.configuration;
      const others = voters.filter(
        (id) => nodeOf(id) !== nodeId && health.acknowledges(partition, id),
      );
      return 2 * others.length > voters.length;
    });
    if (isSpare) return undefined;
    return error(
      `ERR the majority needs the vote of node ${nodeId}; bring the other nodes back first`,
    );
  }

  /** Only a leader knows which voters keep up. A handover is brief, so a replacement waits. */
  #hasSteadyLeaders(): boolean {
    return this.#partitions.every(
      (partition) =>
        this.#cluster.health.serves(partition) &&
        partition.raft.configuration.outgoing.length === 0,
    );
  }

  #timeoutReply(change: Change): Reply {
    const seconds = limits.clusterChangeMs / 1000;
    const lastError = this.#cluster.findLastError(change.nodeId);
    const cause =
      lastError === undefined ? '' : `; last error with node ${change.nodeId}: ${lastError}`;
    const timedOut = `ERR the change has not taken effect after ${seconds} seconds`;
    if (change.kind === 'replace' && !this.#hasSteadyLeaders()) {
      const reason = 'a partition has no working leader, or its voters are changing';
      return error(`${timedOut}; ${reason}, so ${repeatAdvice}`);
    }
    if (change.kind === 'transfer' || change.kind === 'replace') return error(timedOut + cause);
    if (!this.#isRecorded(change)) {
      return error(
        `ERR the change is unconfirmed after ${seconds} seconds; ${repeatAdvice}${cause}`,
      );
    }
    const state = `is still in progress after ${seconds} seconds and continues automatically`;
    return error(`ERR the change ${state}; run FENCEPOST STATUS to see its progress${cause}`);
  }

  #findPartitions(partition: number | 'all'): readonly Partition[] {
    return partition === 'all'
      ? this.#partitions
      : this.#partitions.filter(({ id }) => id === partition);
  }

  #memberOf(id: number): Member | undefined {
    return this.#cluster.members.find(({ nodeId }) => nodeId === id);
  }
}
