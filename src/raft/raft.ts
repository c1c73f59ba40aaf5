import { assert, assertNever } from '../base/errors.ts';
import { endBatch } from './batching.ts';
import { isOnlyVoterIn } from './configuration.ts';
import {
  becomeFollower,
  countOwnVote,
  hasActiveLeader,
  receivePreVote,
  receivePreVoteReply,
  receiveRequestVote,
  receiveRequestVoteReply,
  resetElectionTimer,
  startElection,
  suspectLeader,
  tickElection,
} from './election.ts';
import {
  announceCommit,
  receiveHeartbeatReply,
  sendHeartbeatTo,
  startReadRound,
  tickLeader,
} from './heartbeat.ts';
import {
  advanceMembershipChange,
  isChanging,
  type MemberTarget,
  proposeConfiguration,
} from './membership.ts';
import { checkMessage, checkOffer, type Message } from './message.ts';
import {
  advanceCommit,
  advanceWritten,
  hasCommittedInTerm,
  type PeerProgress,
} from './progress.ts';
import {
  emptyOutput,
  type HoldReason,
  type Output,
  type RaftOptions,
  Replica,
  type Role,
} from './replica.ts';
import {
  appendEntry,
  receiveAppendAccepted,
  receiveAppendEntries,
  receiveAppendRejected,
  receiveAppendWritten,
  receiveHeartbeat,
  replyAccepted,
  replyWritten,
  sendDueAppends,
} from './replication.ts';
import { findFork } from './rollback.ts';
import {
  compact,
  receiveSnapshot,
  type SnapshotOffer,
  snapshotFailed,
  snapshotInstalled,
  snapshotSent,
} from './snapshot.ts';
import { maybeSendTimeoutNow, receiveTimeoutNow, transferLeadership } from './transfer.ts';
import {
  type Configuration,
  type Entry,
  type HardState,
  type Index,
  indexOf,
  NO_REPLICA,
  noEntries,
  type ReplicaId,
  type Term,
} from './types.ts';

/**
 * One replica of one Raft group: a state machine without clock, randomness, disk or network. The
 * methods are its inputs. `takeOutput` returns the resulting work once per turn. Disk completion is
 * an input too: nothing is acknowledged or counted towards a quorum before `saved` or `appended`
 * reports it as durable.
 */
export class Raft {
  readonly #replica: Replica;

  constructor(options: RaftOptions) {
    this.#replica = new Replica(options);
    resetElectionTimer(this.#replica);
  }

  get self(): ReplicaId {
    return this.#replica.self;
  }

  /** Equals `role === 'leader'`, but is cheap enough to read in every turn. */
  get isLeader(): boolean {
    return this.#replica.role === 'leader';
  }

  get role(): Role | 'learner' {
    const { role, configuration, isVoter, self } = this.#replica;
    return role === 'follower' && configuration.learners.includes(self) && !isVoter
      ? 'learner'
      : role;
  }

  get term(): Term {
    return this.#replica.term;
  }

  get votedFor(): ReplicaId {
    return this.#replica.hardState.votedFor;
  }

  /** The leader of the current term, or `NO_REPLICA` if it is unknown. */
  get leader(): ReplicaId {
    return this.#replica.leader;
  }

  /** Whether this replica leads, or has heard from its leader within an election timeout. */
  get hasActiveLeader(): boolean {
    return hasActiveLeader(this.#replica);
  }

  get commitIndex(): Index {
    return this.#replica.commitIndex;
  }

  /**
   * The leader's commit index in the first AppendEntries since this replica started; undefined if
   * there was none. Entries up to this index may be much older than the start.
   */
  get firstReportedCommitIndex(): Index | undefined {
    return this.#replica.firstReportedCommitIndex;
  }

  /** The last index that is on this replica's disk. */
  get durableIndex(): Index {
    return this.#replica.durability.durableIndex;
  }

  /**
   * The last entry that is known to be written by a majority, in the current term of this leader.
   * It advances only for entries that were proposed with `isEarly`.
   */
  get writtenIndex(): Index {
    return this.#replica.leadership?.writtenIndex ?? indexOf(0);
  }

  /** Whether `takeOutput` will return entries for which a client waits for an early reply. */
  get hasEarlyEntries(): boolean {
    const { leadership, following, durability } = this.#replica;
    const earlyIndex = leadership?.earlyIndex ?? following?.earlyIndex ?? 0;
    return earlyIndex >= durability.firstUnwritten;
  }

  /** Estimated memory use of the log. */
  get logBytes(): number {
    return this.#replica.log.byteCount;
  }

  /** Returns the entries after `index`; undefined if they are compacted or too large. */
  findEntriesAfter(index: Index, bytesMax: number): readonly Entry[] | undefined {
    const { log } = this.#replica;
    if (index < log.baseIndex || index > log.lastIndex) return undefined;
    const entries = log.sliceBytes(indexOf(index + 1), bytesMax);
    return entries.length === log.lastIndex - index ? entries : undefined;
  }

  get lastIndex(): Index {
    return this.#replica.log.lastIndex;
  }

  get lastTerm(): Term {
    return this.#replica.log.lastTerm;
  }

  get lastTimeMs(): number {
    return this.#replica.log.lastTimeMs;
  }

  get configuration(): Configuration {
    return this.#replica.configuration;
  }

  get isOnlyVoter(): boolean {
    return isOnlyVoterIn(this.configuration, this.self);
  }

  /**
   * Whether this replica is the leader and has committed the no-op of its term. Before that it
   * doesn't know which entries are committed. Commands may run only after the no-op has also been
   * applied.
   */
  get leaderReady(): boolean {
    return hasCommittedInTerm(this.#replica);
  }

  /**
   * Returns the progress of every other member, ordered by replica id. Empty if this replica isn't
   * the leader.
   */
  progress(): readonly PeerProgress[] {
    const peers = this.#replica.leadership?.peers.values() ?? [];
    return Array.from(peers, (peer) => ({
      id: peer.id,
      isLearner: peer.isLearner,
      state: peer.state,
      matchIndex: peer.matchIndex,
      nextIndex: peer.nextIndex,
      isActive: peer.isRecentlyActive,
      isCaughtUp: peer.isCaughtUp,
    }));
  }

  /** Sets the log time for entries that the core creates itself. Call it before every input. */
  setTime(timeMs: number): void {
    assert(Number.isSafeInteger(timeMs), 'log time is in whole milliseconds');
    this.#replica.timeMs = timeMs;
  }

  /**
   * Advances the clock by one tick.
   *
   * @param writeTicks how long this node's recent writes have taken, if the disk is slow
   */
  tick(writeTicks = 0): void {
    this.#replica.writeTicks = writeTicks;
    this.#replica.tickCount += 1;
    if (this.#replica.role === 'leader') tickLeader(this.#replica);
    else tickElection(this.#replica);
  }

  /** A replica that is held starts no election. It still votes, and follows a leader. */
  holdElections(reason: HoldReason, isHeld: boolean): void {
    if (isHeld) this.#replica.holds.add(reason);
    else this.#replica.holds.delete(reason);
  }

  /** Whether this replica may have forgotten entries. If it is elected, it marks its no-op. */
  get isCopy(): boolean {
    return this.#replica.isCopy;
  }

  set isCopy(isCopy: boolean) {
    this.#replica.isCopy = isCopy;
  }

  /** Reports that the next vote comes from a copy. If this replica wins, it marks its no-op. */
  noteCopyVote(term: Term): void {
    this.#replica.copyVoteTerm = Math.max(this.#replica.copyVoteTerm, term);
  }

  /**
   * A reluctant replica starts an election only in place of a candidate whose log is behind its
   * own. It may have the only reachable copy of a committed entry, so that no other one can win.
   */
  becomeReluctant(): void {
    this.#replica.isReluctant = true;
  }

  /** Makes the next candidacy skip the terms below `term`, which another history may have used. */
  leapTerm(term: Term): void {
    this.#replica.candidacyTermMin = Math.max(this.#replica.candidacyTermMin, term);
  }

  /** See `findFork`. */
  findFork(leaderTerm: Term, entry: Pick<Entry, 'index' | 'term'>): string | undefined {
    return findFork(this.#replica, leaderTerm, entry);
  }

  /** Starts an election, if this replica is a voter and not the leader. */
  campaign(): void {
    startElection(this.#replica);
  }

  /**
   * Reports that the leader seems to have crashed, so that an election starts within a few ticks.
   *
   * @param rotation selects the first candidate, so that groups elect different leaders
   */
  suspectLeader(rotation = 0): void {
    suspectLeader(this.#replica, rotation);
  }

  /** Sends a heartbeat to a node that has become reachable, if this replica is the leader. */
  sendHeartbeatTo(nodeId: number): void {
    sendHeartbeatTo(this.#replica, nodeId);
  }

  /**
   * Processes a message from another replica.
   *
   * @throws FencepostError `PEER_PROTOCOL` if the message is invalid; the replica is then unchanged
   */
  step(from: ReplicaId, message: Message): void {
    checkMessage(this.#replica, from, message);
    step(this.#replica, from, message);
    advanceMembershipChange(this.#replica);
  }

  /**
   * Offers a snapshot from the leader `from`, after this node has staged all of its rows (thesis
   * 5.3).
   *
   * @returns whether this replica needs the snapshot. If so, replace the log on disk and the state
   * in memory, then call `snapshotInstalled`. Until then, outputs contain no `entries` or
   * `committed`.
   * @throws FencepostError `PEER_PROTOCOL` if the offer is invalid; the replica is then unchanged
   */
  offerSnapshot(from: ReplicaId, offer: SnapshotOffer): boolean {
    checkOffer(this.#replica, offer);
    const isNeeded = receiveSnapshot(this.#replica, from, offer);
    advanceMembershipChange(this.#replica);
    return isNeeded;
  }

  /**
   * Appends an entry to the leader's log.
   *
   * @param timeMs the entry's log time; raised to that of the previous entry if it is lower
   * @param isEarly whether `writtenIndex` must advance to the entry before it is committed
   * @returns the entry's index, or undefined if this replica isn't the leader or is `transferring`
   */
  propose(
    kind: 'effects' | 'time',
    payload: Buffer,
    timeMs: number,
    isEarly = false,
  ): Index | undefined {
    const { leadership } = this.#replica;
    if (leadership === undefined || leadership.transfer !== undefined) return undefined;
    const index = appendEntry(this.#replica, kind, payload, timeMs);
    if (isEarly) leadership.earlyIndex = index;
    return index;
  }

  /**
   * Requests confirmation that this replica is still the leader (ReadIndex, thesis 6.4). All calls
   * between two `takeOutput` calls share one id.
   *
   * @returns the id that a later output reports in `reads` or `lostReads`, or undefined unless
   * `leaderReady`
   */
  readIndex(): number | undefined {
    const { leadership } = this.#replica;
    if (leadership === undefined || !hasCommittedInTerm(this.#replica)) return undefined;
    return leadership.reads.join();
  }

  /**
   * Changes the members (thesis 4). The new configuration takes effect immediately; the change is
   * complete when `changing` is false again. A change of the voters uses a joint configuration. A
   * leader that isn't among the new voters steps down at the end.
   *
   * @param target the new voters and learners
   * @returns the index of the first entry; undefined if this replica isn't the leader or is
   *   `transferring`; 'busy' before `leaderReady` or while an earlier change is incomplete
   */
  proposeConfiguration(target: MemberTarget, timeMs: number): Index | undefined | 'busy' {
    return proposeConfiguration(this.#replica, target, timeMs);
  }

  /** Whether the latest configuration is joint or uncommitted. */
  get changing(): boolean {
    return isChanging(this.#replica);
  }

  /**
   * Returns the configuration as of `index`, for a checkpoint there. If it has no voters, this
   * replica has just joined and doesn't know the members yet; don't take a checkpoint then.
   */
  configurationAt(index: Index): Configuration {
    return this.#replica.configurations.at(index);
  }

  /**
   * Transfers leadership to `to` (thesis 3.10): waits until it has caught up, then tells it to
   * start an election. The transfer is aborted after an election timeout.
   *
   * @returns whether a transfer has started: this replica is the leader and `to` is another voter
   */
  transferLeadership(to: ReplicaId): boolean {
    return transferLeadership(this.#replica, to);
  }

  /** Whether a leadership transfer is in progress, during which the leader rejects proposals. */
  get transferring(): boolean {
    return this.#replica.leadership?.transfer !== undefined;
  }

  /** Reports that the node of `to` has received the whole snapshot up to `index`. */
  snapshotSent(to: ReplicaId, session: number, index: Index): void {
    snapshotSent(this.#replica, to, { session, index });
  }

  /** Reports that the snapshot requested for `to` could not be sent. */
  snapshotFailed(to: ReplicaId, session: number): void {
    snapshotFailed(this.#replica, to, session);
  }

  /** Reports that the accepted snapshot has durably replaced the log and the state. */
  snapshotInstalled(index: Index, term: Term): void {
    snapshotInstalled(this.#replica, index, term);
  }

  /** Reports that this hard state is on disk. */
  saved(hardState: HardState): void {
    const replica = this.#replica;
    if (!replica.hardState.acknowledge(hardState)) return;
    for (const envelope of replica.heldMessages.take()) replica.messages.add(envelope);
    countOwnVote(replica);
  }

  /**
   * Reports that the entries of an output, up to its last one (index, term), are in the page cache.
   * This is optional, and comes before `appended`.
   */
  written(index: Index, term: Term): void {
    const replica = this.#replica;
    replica.durability.noteWritten(index, term);
    if (replica.leadership === undefined) replyWritten(replica);
    else advanceWritten(replica, replica.leadership);
  }

  /**
   * Reports that the log on disk contains the entries of an output, up to its last one (index,
   * term). Call it once for each output that had entries, in order. Ignored if the entry was
   * truncated in the meantime.
   */
  appended(index: Index, term: Term): void {
    const replica = this.#replica;
    if (!replica.durability.acknowledge(index, term)) return;
    if (replica.leadership !== undefined) {
      // The learners of an only voter have waited for this write.
      const { peers } = replica.leadership;
      if (peers.size > 0 && this.isOnlyVoter) replica.leadership.isSendDue = true;
      advanceCommit(replica, replica.leadership);
      advanceWritten(replica, replica.leadership);
      maybeSendTimeoutNow(replica);
    } else {
      replyAccepted(replica);
    }
    advanceMembershipChange(replica);
  }

  /** Whether `takeOutput` would return any work. */
  get hasOutput(): boolean {
    const replica = this.#replica;
    return replica.hardState.hasUnwritten || hasUnwrittenEntries(replica) || this.hasOutputToSend;
  }

  /** Whether `takeOutput(false)` would return any work. */
  get hasOutputToSend(): boolean {
    const replica = this.#replica;
    const { leadership } = replica;
    return (
      replica.applyingIndex < replica.applicableIndex ||
      !replica.messages.isEmpty ||
      !replica.reads.isEmpty ||
      !replica.lostReads.isEmpty ||
      !replica.snapshotRequests.isEmpty ||
      (leadership !== undefined &&
        (leadership.isSendDue || leadership.isWrittenDue || leadership.reads.mayStart))
    );
  }

  /**
   * Returns all work since the last call, and starts the read round of this turn.
   *
   * @param mayWrite false while the disk accepts no more writes. `hardState` and `entries` then
   *   wait for a later call. Messages never depend on them, so heartbeats are still sent.
   */
  takeOutput(mayWrite = true): Output {
    if (!(mayWrite ? this.hasOutput : this.hasOutputToSend)) return emptyOutput;
    const replica = this.#replica;
    const { leadership } = replica;
    if (leadership !== undefined) {
      leadership.isWrittenDue = false;
      announceCommit(replica, leadership);
      sendDueAppends(replica, leadership);
      startReadRound(replica, leadership);
    }
    return {
      hardState: mayWrite ? replica.hardState.take() : undefined,
      entries: mayWrite ? takeEntries(replica) : noEntries,
      messages: replica.messages.take(emptyOutput.messages),
      committed: takeCommitted(replica),
      reads: replica.reads.take(emptyOutput.reads),
      lostReads: replica.lostReads.take(emptyOutput.lostReads),
      snapshotRequests: replica.snapshotRequests.take(emptyOutput.snapshotRequests),
    };
  }

  /**
   * Holds back further entries from the followers that aren't needed to commit them.
   *
   * @returns whether this replica leads such followers. If so, call `endBatch` soon.
   */
  beginBatch(): boolean {
    const { leadership } = this.#replica;
    if (leadership === undefined || leadership.peers.size < 2) return false;
    leadership.isBatching = true;
    return true;
  }

  /** Adds the entries that were held back to the next output. Returns whether there are any. */
  endBatch(): boolean {
    return endBatch(this.#replica);
  }

  /** Lets neither the last entry nor its commit wait for a batch, for the chosen followers. */
  expedite(isChosen: (follower: ReplicaId) => boolean): void {
    const { leadership, log } = this.#replica;
    for (const peer of leadership?.peers.values() ?? []) {
      if (isChosen(peer.id)) peer.awaitedIndex = log.lastIndex;
    }
  }

  /** Sends the commit index to the followers, unless a later entry will carry it. */
  announceIfIdle(): void {
    const { leadership, commitIndex, log } = this.#replica;
    if (leadership === undefined || leadership.peers.size === 0) return;
    if (commitIndex < log.lastIndex || commitIndex <= leadership.announcedIndex) return;
    leadership.announcedIndex = commitIndex;
    leadership.isSendDue = true;
  }

  /** Packs the entries that only followers may still need; see `RaftLog.pack`. */
  packApplied(): void {
    const { log, applyingIndex, durability } = this.#replica;
    log.pack(indexOf(Math.min(applyingIndex, durability.durableIndex)));
  }

  /** Drops the entries up to `index`, which must have been returned as `committed`. */
  compact(index: Index): void {
    compact(this.#replica, index);
  }
}

/** While a snapshot is being installed, the log must not be written: the snapshot replaces it. */
function hasUnwrittenEntries({ installation, durability, log }: Replica): boolean {
  return installation === undefined && durability.firstUnwritten <= log.lastIndex;
}

function takeEntries(replica: Replica): readonly Entry[] {
  if (!hasUnwrittenEntries(replica)) return noEntries;
  const { log, durability } = replica;
  const entries = log.slice(durability.firstUnwritten, log.lastIndex);
  durability.startWrite(log.lastIndex, log.lastTerm);
  return entries;
}

function takeCommitted(replica: Replica): readonly Entry[] {
  const first = indexOf(replica.applyingIndex + 1);
  const last = replica.applicableIndex;
  if (first > last) return noEntries;
  replica.applyingIndex = last;
  return replica.log.slice(first, last);
}

/**
 * Processes one message, the term first (thesis 3.3): a newer term makes this replica a follower,
 * and a message from an older term is rejected. There are two exceptions. A pre-vote names a term
 * that no replica has entered yet (9.6), and RequestVote is ignored by replicas with an active
 * leader (4.2.3).
 */
function step(replica: Replica, from: ReplicaId, message: Message): void {
  assert(from !== replica.self && from !== NO_REPLICA, 'a message comes from another replica');
  if (message.kind === 'pre-vote') {
    receivePreVote(replica, from, message);
    return;
  }
  if (message.term < replica.term) {
    rejectStale(replica, from, message);
    return;
  }
  if (message.term > replica.term) {
    if (isDisruptive(replica, message)) return;
    becomeFollower(replica, message.term, NO_REPLICA);
  }
  receive(replica, from, message);
}

/** Whether a candidate would depose an active leader that hasn't asked for an election (3.10). */
function isDisruptive(replica: Replica, message: Message): boolean {
  return message.kind === 'request-vote' && !message.transfer && hasActiveLeader(replica);
}

function receive(replica: Replica, from: ReplicaId, message: Message): void {
  switch (message.kind) {
    case 'pre-vote':
    case 'stale-term':
      return;
    case 'pre-vote-reply':
      receivePreVoteReply(replica, from, message);
      return;
    case 'request-vote':
      receiveRequestVote(replica, from, message);
      return;
    case 'request-vote-reply':
      receiveRequestVoteReply(replica, from, message);
      return;
    case 'append-entries':
      receiveAppendEntries(replica, from, message);
      return;
    case 'append-accepted':
      receiveAppendAccepted(replica, from, message);
      return;
    case 'append-written':
      receiveAppendWritten(replica, from, message);
      return;
    case 'append-rejected':
      receiveAppendRejected(replica, from, message);
      return;
    case 'heartbeat':
      receiveHeartbeat(replica, from, message);
      return;
    case 'heartbeat-reply':
      receiveHeartbeatReply(replica, from, message);
      return;
    case 'timeout-now':
      receiveTimeoutNow(replica, from, message);
      return;
    default:
      assertNever(message);
  }
}

/**
 * Replies to a message from an older term. Without a reply, a stale leader would never learn about
 * the newer term.
 */
function rejectStale(replica: Replica, from: ReplicaId, message: Message): void {
  const { term } = replica;
  switch (message.kind) {
    case 'request-vote':
      replica.send(from, { kind: 'request-vote-reply', term, granted: false });
      return;
    case 'append-entries':
    case 'heartbeat':
      replica.send(from, { kind: 'stale-term', term });
      return;
    case 'pre-vote':
    case 'pre-vote-reply':
    case 'request-vote-reply':
    case 'append-accepted':
    case 'append-written':
    case 'append-rejected':
    case 'heartbeat-reply':
    case 'stale-term':
    case 'timeout-now':
      return;
    default:
      assertNever(message);
  }
}
