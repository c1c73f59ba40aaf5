import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { isJoint, isVoterIn, peersOf } from './configuration.ts';
import type { Leadership, Replica } from './replica.ts';
import { type Configuration, type Index, indexOf, type ReplicaId } from './types.ts';

/**
 * How the leader sends entries to a follower. In `probe`, the leader doesn't know where the logs
 * match and sends one message at a time to find out. In `replicate`, it pipelines messages. In
 * `snapshot`, the follower needs compacted entries, and the leader sends nothing until the follower
 * has installed a snapshot.
 */
type ProgressState = 'probe' | 'replicate' | 'snapshot';

/**
 * The number of heartbeats to wait before probing a follower that has received a snapshot.
 * Installing it takes a moment, and an early rejection would cause the whole snapshot to be sent
 * again.
 */
const installHeartbeats = 5;

/** A follower's progress, as shown by INFO. */
export interface PeerProgress {
  readonly id: ReplicaId;
  readonly isLearner: boolean;
  readonly state: ProgressState;
  readonly matchIndex: Index;
  readonly nextIndex: Index;
  /** Whether the follower replied in this quorum check period or the previous one. */
  readonly isActive: boolean;
  /** Whether the follower has all entries that the leader had one to two election timeouts ago. */
  readonly isCaughtUp: boolean;
}

interface ProgressOptions {
  readonly id: ReplicaId;
  readonly session: number;
  readonly nextIndex: Index;
}

/**
 * The leader's view of one follower: `nextIndex` and `matchIndex` from Figure 3.1 of the thesis,
 * and the messages in flight.
 */
export class Progress {
  readonly id: ReplicaId;
  isLearner = false;
  /** Identifies this view of the follower. Replies with another session are ignored. */
  readonly session: number;
  isActive = false;
  /** `isActive` of the previous period. */
  #wasActive = false;
  /** The leader's last index at the start of this period, and of the previous one. */
  #periodIndex: Index;
  #catchUpIndex: Index;
  /** The latest read round that this follower has confirmed (thesis 6.4). */
  confirmedReadId = 0;
  /** The last commit index that `announceCommit` has sent to the follower. */
  announcedIndex = 0;
  /** The last entry that clients of the follower wait for; see `Raft.expedite`. */
  awaitedIndex = 0;
  /** `Leadership.matchCount` when the follower reached its `matchIndex`. */
  matchOrder = 0;
  #state: ProgressState = 'probe';
  #matchIndex = indexOf(0);
  #writtenIndex = indexOf(0);
  #nextIndex: Index;
  #isPaused = false;
  /** The last index of each AppendEntries in flight, in ascending order. */
  readonly #inFlight: Index[] = [];
  #matchAtHeartbeat = indexOf(0);
  #needsResend = false;
  /**
   * The last index of the snapshot that the follower has received; undefined while it is in flight.
   */
  #snapshotIndex: Index | undefined;
  #heartbeatsSinceSnapshot = 0;

  constructor(options: ProgressOptions) {
    assert(options.nextIndex >= 1, 'indexes start at 1');
    this.id = options.id;
    this.session = options.session;
    this.#nextIndex = options.nextIndex;
    this.#periodIndex = options.nextIndex;
    this.#catchUpIndex = options.nextIndex;
  }

  get state(): ProgressState {
    return this.#state;
  }

  get matchIndex(): Index {
    return this.#matchIndex;
  }

  /** The last entry that the follower has at least in its page cache. */
  get writtenIndex(): Index {
    return this.#writtenIndex > this.#matchIndex ? this.#writtenIndex : this.#matchIndex;
  }

  get nextIndex(): Index {
    return this.#nextIndex;
  }

  /**
   * Whether the follower replied within the last election timeout: in this period or the previous
   * one.
   */
  get isRecentlyActive(): boolean {
    return this.isActive || this.#wasActive;
  }

  /**
   * Whether the follower lags by less than two election timeouts, as thesis 4.2.1 requires before a
   * server becomes a voter.
   */
  get isCaughtUp(): boolean {
    return this.#state === 'replicate' && this.#matchIndex >= this.#catchUpIndex;
  }

  /** Returns whether this follower has acknowledged more than `other`, or the same earlier. */
  isAheadOf(other: Progress): boolean {
    if (this.#matchIndex !== other.#matchIndex) return this.#matchIndex > other.#matchIndex;
    return this.matchOrder < other.matchOrder;
  }

  /** Starts the next quorum check period. */
  beginPeriod(lastIndex: Index): void {
    this.#wasActive = this.isActive;
    this.isActive = false;
    this.#catchUpIndex = this.#periodIndex;
    this.#periodIndex = lastIndex;
  }

  /** Returns whether the leader may send AppendEntries now, given its last index. */
  maySend(lastIndex: Index): boolean {
    switch (this.#state) {
      case 'probe':
        return !this.#isPaused;
      case 'replicate':
        return this.#nextIndex <= lastIndex && this.#inFlight.length < limits.appendsInFlightMax;
      case 'snapshot':
        return false;
    }
  }

  /** Records that an AppendEntries up to `lastIndex` was sent. */
  sent(lastIndex: Index): void {
    assert(lastIndex + 1 >= this.#nextIndex, 'an AppendEntries starts at nextIndex');
    if (this.#state === 'probe') this.#isPaused = true;
    if (this.#state !== 'replicate' || lastIndex < this.#nextIndex) return;
    this.#nextIndex = indexOf(lastIndex + 1);
    this.#inFlight.push(lastIndex);
  }

  /**
   * Records that the follower has the leader's entries up to `matchIndex` on disk.
   *
   * @param baseIndex the base of the leader's log, from which the follower can continue
   */
  accepted(matchIndex: Index, baseIndex: Index): void {
    if (matchIndex > this.#matchIndex) this.#matchIndex = matchIndex;
    this.#received(matchIndex);
    if (this.#state === 'snapshot' && this.#matchIndex < baseIndex) return;
    if (this.#state !== 'replicate') {
      this.#state = 'replicate';
      this.#isPaused = false;
      this.#nextIndex = indexOf(this.#matchIndex + 1);
    } else if (this.#nextIndex <= this.#matchIndex) {
      this.#nextIndex = indexOf(this.#matchIndex + 1);
    }
  }

  /** Records that the follower has the leader's entries up to `writtenIndex` in its page cache. */
  written(writtenIndex: Index): void {
    if (writtenIndex > this.#writtenIndex) this.#writtenIndex = writtenIndex;
    this.#received(writtenIndex);
  }

  /**
   * Records that the follower's log doesn't match at `previousIndex`. `hintIndex` is the last index
   * at which both logs can match. Returns false if the rejection is stale.
   */
  rejected(previousIndex: Index, hintIndex: Index): boolean {
    if (previousIndex <= this.#matchIndex) return false;
    if (this.#state !== 'replicate' && previousIndex !== this.#nextIndex - 1) return false;
    if (this.#state === 'snapshot' && !this.#mayProbeInstalled) return false;
    const next = Math.max(Math.min(previousIndex, hintIndex + 1), this.#matchIndex + 1);
    this.#probeFrom(indexOf(next));
    return true;
  }

  /** Records that a snapshot was requested, because the follower needs compacted entries. */
  needSnapshot(): void {
    this.#state = 'snapshot';
    this.#inFlight.length = 0;
    this.#snapshotIndex = undefined;
  }

  /** Records that the follower's node has received a snapshot up to `index`. */
  snapshotSent(index: Index): void {
    if (this.#state !== 'snapshot') return;
    this.#snapshotIndex = index;
    this.#heartbeatsSinceSnapshot = 0;
    this.#nextIndex = indexOf(index + 1);
  }

  /**
   * Records that the snapshot could not be sent. The follower is probed once it replies to a
   * heartbeat.
   */
  snapshotFailed(baseIndex: Index): void {
    if (this.#state === 'snapshot') this.pauseUntilHeartbeatReply(baseIndex);
  }

  /**
   * Pauses until the follower replies to a heartbeat, and then probes it: it may already have more
   * entries than it has acknowledged, and not need a snapshot.
   */
  pauseUntilHeartbeatReply(baseIndex: Index): void {
    this.#probeFrom(indexOf(Math.max(this.#matchIndex, baseIndex) + 1));
    this.#isPaused = true;
  }

  /** Moves `nextIndex` past compacted entries. */
  skipCompacted(baseIndex: Index): void {
    if (this.#nextIndex <= baseIndex) this.#nextIndex = indexOf(baseIndex + 1);
  }

  /**
   * Records that a periodic heartbeat was sent, and whether the follower made progress since the
   * last one.
   */
  heartbeatSent(lastIndex: Index): void {
    const isBehind = this.#matchIndex < lastIndex || this.#state !== 'replicate';
    this.#needsResend = isBehind && this.#matchIndex === this.#matchAtHeartbeat;
    this.#matchAtHeartbeat = this.#matchIndex;
    if (this.#state !== 'snapshot') return;
    this.#heartbeatsSinceSnapshot += 1;
    this.#needsResend = this.#mayProbeInstalled;
  }

  /**
   * Returns whether a message was lost: the follower replies to heartbeats, but lags and has
   * acknowledged nothing since the last one. Returns true at most once per heartbeat.
   */
  takeResend(): boolean {
    if (!this.#needsResend) return false;
    this.#needsResend = false;
    this.#isPaused = false;
    return true;
  }

  get #mayProbeInstalled(): boolean {
    return this.#snapshotIndex !== undefined && this.#heartbeatsSinceSnapshot >= installHeartbeats;
  }

  #received(index: Index): void {
    while (this.#inFlight.length > 0 && (this.#inFlight[0] ?? 0) <= index) this.#inFlight.shift();
  }

  #probeFrom(nextIndex: Index): void {
    this.#state = 'probe';
    this.#isPaused = false;
    this.#inFlight.length = 0;
    this.#nextIndex = nextIndex;
  }
}

export type Peers = ReadonlyMap<ReplicaId, Progress>;

export const noPeers: Peers = new Map();

/**
 * Returns the progress of every other member. Existing members keep theirs. New and returning
 * members get one with a new session, so that replies to an earlier session are ignored
 * (`test/mutants/classes.ts`, B15).
 *
 * @param nextIndex where to start probing new members
 */
export function trackMembers(replica: Replica, known: Peers, nextIndex: Index): Peers {
  const { configuration } = replica;
  const peers = new Map<ReplicaId, Progress>();
  for (const id of peersOf(configuration, replica.self)) {
    const isLearner = !isVoterIn(configuration, id);
    const peer = known.get(id) ?? newProgress(replica, id, nextIndex);
    peer.isLearner = isLearner;
    peers.set(id, peer);
  }
  return peers;
}

function newProgress(replica: Replica, id: ReplicaId, nextIndex: Index): Progress {
  const session = replica.nextSession;
  replica.nextSession += 1;
  return new Progress({ id, session, nextIndex });
}

/**
 * Commits the entries that a majority has on disk (thesis 3.5). The leader counts itself only for
 * entries on its own disk (10.2.1): a single replica commits after its own fsync, and a leader with
 * a slow disk can commit entries that only its followers have written. Only entries of the current
 * term are committed by counting replicas; earlier entries are committed with them (3.6.2, Figure
 * 3.7).
 */
export function advanceCommit(replica: Replica, leadership: Leadership): void {
  assert(replica.role === 'leader', 'only a leader counts replicas');
  // See `announceCommit`.
  if (replica.commitIndex < leadership.noopIndex) leadership.isSendDue = true;
  replica.commitUpTo(quorumIndex(replica, leadership, 'matchIndex'));
}

/**
 * Finds the entries that a majority has written, if a client waits for an early reply. As long as
 * no machine loses power, every later leader has these entries, for the same reasons as committed
 * ones.
 */
export function advanceWritten(replica: Replica, leadership: Leadership): void {
  if (leadership.earlyIndex === 0) return;
  const index = quorumIndex(replica, leadership, 'writtenIndex');
  if (index <= leadership.writtenIndex) return;
  leadership.writtenIndex = index;
  leadership.isWrittenDue = true;
  if (index >= leadership.earlyIndex) leadership.earlyIndex = indexOf(0);
}

/**
 * Returns whether this replica is the leader and knows which entries are committed (thesis 6.4,
 * step 1).
 */
export function hasCommittedInTerm(replica: Replica): boolean {
  const { leadership } = replica;
  return leadership !== undefined && replica.commitIndex >= leadership.noopIndex;
}

/**
 * Returns the last entry that a majority has on disk, or at least in the page cache. Returns 0 if
 * that entry is from an earlier term.
 */
function quorumIndex(
  replica: Replica,
  { peers }: Leadership,
  position: 'matchIndex' | 'writtenIndex',
): Index {
  const { durability } = replica;
  const own = position === 'matchIndex' ? durability.durableIndex : durability.writtenIndex;
  const indexFor = (voter: ReplicaId): number => {
    if (voter === replica.self) return own;
    const peer = peers.get(voter);
    assert(peer !== undefined, 'a leader tracks every voter');
    return peer[position];
  };
  const index = indexOf(quorumValue(replica.configuration, indexFor));
  return replica.log.findTerm(index) === replica.term ? index : indexOf(0);
}

/** Returns how many voters form a majority. */
export function majorityOf(voterCount: number): number {
  assert(voterCount > 0, 'a group has at least one voter');
  return Math.floor(voterCount / 2) + 1;
}

/**
 * Returns the highest value that a majority of the voters has reached. A joint configuration needs
 * a majority of the old and of the new voters (thesis 4.3). Learners don't count (4.2.1), nor does
 * a leader that isn't a voter (4.2.2).
 */
export function quorumValue(
  configuration: Configuration,
  valueFor: (voter: ReplicaId) => number,
): number {
  const value = majorityValue(configuration.voters, valueFor);
  if (!isJoint(configuration)) return value;
  return Math.min(value, majorityValue(configuration.outgoing, valueFor));
}

function majorityValue(
  voters: readonly ReplicaId[],
  valueFor: (voter: ReplicaId) => number,
): number {
  const [only] = voters;
  if (voters.length === 1 && only !== undefined) return valueFor(only);
  const values = voters.map(valueFor).sort((left, right) => right - left);
  const value = values[majorityOf(voters.length) - 1];
  assert(value !== undefined, 'a majority never exceeds the number of voters');
  return value;
}
