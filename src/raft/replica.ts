import { assert } from '../base/errors.ts';
import type { Prng } from '../base/prng.ts';
import { ConfigurationHistory, isVoterIn } from './configuration.ts';
import type { Votes } from './election.ts';
import { Durability, HardStateRecord, RaftLog } from './log.ts';
import type { Envelope, Message } from './message.ts';
import type { Peers } from './progress.ts';
import type { ReadRounds } from './reads.ts';
import type { Installation } from './snapshot.ts';
import type { Transfer } from './transfer.ts';
import {
  type Configuration,
  type Entry,
  type HardState,
  type Index,
  indexOf,
  type LogBase,
  NO_REPLICA,
  noEntries,
  type ReplicaId,
  type Term,
} from './types.ts';

export interface RaftOptions {
  readonly self: ReplicaId;
  /**
   * The initial members, used if the snapshot doesn't contain any, as on the first start of a
   * cluster. Empty for a replica that joins later and waits until a leader contacts it.
   */
  readonly configuration: Configuration;
  /**
   * The state recovered from disk: the hard state, the position of the checkpoint, and the log
   * after it.
   */
  readonly hardState: HardState;
  readonly snapshot: LogBase & { readonly configuration?: Configuration | undefined };
  readonly entries: readonly Entry[];
  /** The minimum number of ticks without a leader before an election (thesis 3.4). */
  readonly electionTimeoutTicks: number;
  readonly heartbeatTicks: number;
  readonly prng: Prng;
}

export type HoldReason = 'only voter' | 'copy';

export type Role = 'follower' | 'pre-candidate' | 'candidate' | 'leader';

/** The leader's volatile state, created with every election (thesis Figure 3.1). */
export interface Leadership {
  /** The index of this term's no-op. */
  readonly noopIndex: Index;
  /** Followers learn of this entry's commit at once, not with the next message. */
  announcedIndex: Index;
  /** The other members, ordered by replica id. */
  peers: Peers;
  readonly reads: ReadRounds;
  ticksSinceHeartbeat: number;
  /** Whether the next output may have to contain AppendEntries. */
  isSendDue: boolean;
  /** Whether followers that no commit needs wait for their entries; see `batching.ts`. */
  isBatching: boolean;
  /** The number of replies that have advanced a follower's `matchIndex`. */
  matchCount: number;
  /** The last entry for which a client waits for an early reply; 0 if there is none. */
  earlyIndex: Index;
  /** The last entry that is known to be written by a majority. Advances only for early replies. */
  writtenIndex: Index;
  /** Whether `writtenIndex` has advanced since the last output. */
  isWrittenDue: boolean;
  transfer: Transfer | undefined;
  /** Quorum checks since the last configuration change. */
  checksSinceChange: number;
}

/** A follower's view of its leader's replication session. */
export interface Following {
  readonly leader: ReplicaId;
  readonly session: number;
  /** The last index at which the log is known to match the leader's. */
  matchIndex: Index;
  /** Whether this follower still has to confirm that its log is durable up to `matchIndex`. */
  isReplyOwed: boolean;
  /** The last entry that the leader wants to be written for an early reply; 0 if there is none. */
  earlyIndex: Index;
}

/**
 * The state of one replica, as listed in Figure 3.1 of the thesis. The other files contain the
 * functions that change it, one topic each.
 */
export class Replica {
  readonly self: ReplicaId;
  /** The configurations in the log, committed or not. */
  readonly configurations: ConfigurationHistory;
  readonly electionTimeoutTicks: number;
  readonly heartbeatTicks: number;
  readonly prng: Prng;
  readonly log: RaftLog;
  readonly durability: Durability;
  readonly hardState: HardStateRecord;

  role: Role = 'follower';
  leader: ReplicaId = NO_REPLICA;
  commitIndex: Index;
  /** The leader's commit index in the first AppendEntries since this replica started. */
  firstReportedCommitIndex: Index | undefined;
  /** The last committed entry that this replica has acknowledged, according to heartbeats. */
  acknowledgedIndex = indexOf(0);
  /** The last committed entry that was handed out to be applied. */
  applyingIndex: Index;
  /** Ticks since this replica started. */
  tickCount = 0;
  /** See `Raft.tick`. */
  writeTicks = 0;
  /** See `Raft.holdElections`. */
  readonly holds = new Set<HoldReason>();
  /** See `Raft.isCopy`. */
  isCopy = false;
  /** The last term in which a copy has voted for this replica. */
  copyVoteTerm = 0;
  /** See `Raft.becomeReluctant`. */
  isReluctant = false;
  /** See `Raft.leapTerm`. */
  candidacyTermMin = 0;
  /** The election timer stands still for these ticks, while slow disks delay another candidate. */
  pausedTicks = 0;
  /** Ticks since the last message from the leader, the last vote, or the last change of role. */
  electionTicks = 0;
  /** The value of `electionTicks` that starts an election; randomized after every reset. */
  randomizedElectionTicks = 0;
  /** Replaces `randomizedElectionTicks` until `electionTicks` is reset. */
  adjustedElectionTicks: number | undefined;
  /** The replies to this replica's candidacy in the current term, and to its pre-vote. */
  votes: Votes | undefined;
  preVotes: Votes | undefined;
  leadership: Leadership | undefined;
  following: Following | undefined;
  installation: Installation | undefined;
  /** The next ids for replication sessions and read rounds. Ids are never reused. */
  nextSession = 1;
  nextReadId = 1;
  /** The log time for entries that the core creates itself. */
  timeMs = 0;

  readonly messages = new Batch<Envelope>();
  readonly heldMessages = new HeldMessages();
  readonly reads = new Batch<ReadConfirmation>();
  readonly lostReads = new Batch<number>();
  readonly snapshotRequests = new Batch<SnapshotRequest>();

  constructor(options: RaftOptions) {
    checkOptions(options);
    this.self = options.self;
    this.electionTimeoutTicks = options.electionTimeoutTicks;
    this.heartbeatTicks = options.heartbeatTicks;
    this.prng = options.prng;
    this.log = new RaftLog(options.snapshot, options.entries);
    const { index, configuration = options.configuration } = options.snapshot;
    this.configurations = new ConfigurationHistory({ index, configuration }, options.entries);
    this.durability = new Durability(this.log.lastIndex);
    this.hardState = new HardStateRecord(options.hardState);
    assert(this.log.lastTerm <= this.hardState.term, 'the log has no entry of a later term');
    this.commitIndex = options.snapshot.index;
    this.applyingIndex = options.snapshot.index;
  }

  get term(): Term {
    return this.hardState.term;
  }

  /** The latest configuration in the log, committed or not (thesis 4.1). */
  get configuration(): Configuration {
    return this.configurations.latest;
  }

  get isVoter(): boolean {
    return isVoterIn(this.configuration, this.self);
  }

  /**
   * Whether this replica may start an election. A replica that the latest configuration removes may
   * still do so until that configuration is committed: if no other replica has the entry, this one
   * has the longest log and must win the election itself (thesis 4.2.2).
   */
  get mayCampaign(): boolean {
    if (this.installation !== undefined || this.holds.size > 0) return false;
    const configurations = this.configurations.from(this.commitIndex);
    return configurations.some((configuration) => isVoterIn(configuration, this.self));
  }

  /**
   * The last entry that may be applied. A leader applies every committed entry, so that its clients
   * don't wait for its own disk. A follower also needs the entry on its disk. The index doesn't
   * advance while a snapshot is being installed.
   */
  get applicableIndex(): Index {
    if (this.installation !== undefined) return this.applyingIndex;
    if (this.leadership !== undefined) return this.commitIndex;
    const { durableIndex } = this.durability;
    return this.commitIndex < durableIndex ? this.commitIndex : durableIndex;
  }

  /** Sends a message once the current term and vote are on disk. */
  send(to: ReplicaId, message: Message): void {
    assert(to !== this.self && to !== NO_REPLICA, 'a message goes to another replica');
    const batch = this.hardState.isDurable ? this.messages : this.heldMessages;
    batch.add({ to, message });
  }

  /**
   * Appends an entry to the log in memory. A configuration takes effect immediately. It is decoded
   * first, so an invalid one changes nothing.
   */
  append(entry: Entry): void {
    this.configurations.maybeAppend(entry);
    this.log.append(entry);
  }

  /**
   * Removes the entry at `index` and all later ones, and returns to the configuration before them.
   */
  truncateFrom(index: Index): void {
    assert(index > this.commitIndex, 'a committed entry is never truncated');
    this.log.truncateFrom(index);
    this.durability.truncateFrom(index);
    this.configurations.truncateFrom(index);
  }

  /** Advances the commit index. It never decreases. */
  commitUpTo(index: Index): void {
    assert(index <= this.log.lastIndex, 'the log contains every committed entry');
    if (index > this.commitIndex) this.commitIndex = index;
  }

  /** Returns the log time for a new entry, which is never before that of the previous entry. */
  clampTime(timeMs: number): number {
    assert(Number.isSafeInteger(timeMs), 'log time is in whole milliseconds');
    return timeMs > this.log.lastTimeMs ? timeMs : this.log.lastTimeMs;
  }

  /** The index of the next entry to append. */
  get nextIndex(): Index {
    return indexOf(this.log.lastIndex + 1);
  }
}

/**
 * Messages that wait until the hard state is on disk. A message replaces an earlier one of the same
 * kind to the same replica. Otherwise heartbeat replies would fill the memory while the disk is
 * stalled.
 */
class HeldMessages {
  readonly #latest = new Map<string, Envelope>();

  add(envelope: Envelope): void {
    this.#latest.set(`${envelope.message.kind} ${envelope.to}`, envelope);
  }

  take(): readonly Envelope[] {
    const envelopes = [...this.#latest.values()];
    this.#latest.clear();
    return envelopes;
  }

  clear(): void {
    this.#latest.clear();
  }
}

function checkOptions(options: RaftOptions): void {
  assert(options.self !== NO_REPLICA, 'a replica has an id');
  assert(options.heartbeatTicks >= 1, 'heartbeats are at least one tick apart');
  assert(
    options.electionTimeoutTicks > options.heartbeatTicks,
    'an election timeout is longer than a heartbeat interval',
  );
}

/** A quorum confirmed that this replica was still the leader after read round `id` started. */
export interface ReadConfirmation {
  readonly id: number;
  /** Reads are linearizable once this replica has applied this index (thesis 6.4). */
  readonly index: Index;
}

/** A follower needs entries that the leader has compacted (thesis 5.3). */
export interface SnapshotRequest {
  readonly to: ReplicaId;
  /** The term and session to put into the `SnapshotOffer`. */
  readonly term: Term;
  readonly session: number;
}

/** The work for the caller that has accumulated since the last output. */
export interface Output {
  /**
   * The hard state to write; call `saved` once it is on disk. `messages` may be sent at once: those
   * that depend on this write are held back for a later output.
   */
  readonly hardState: HardState | undefined;
  /**
   * The entries to append to the log on disk. If the first index is already there, truncate the log
   * from it first. Once these entries and all earlier ones are synced, call `appended` with the
   * index and term of the last one, once per output and in order.
   */
  readonly entries: readonly Entry[];
  readonly messages: readonly Envelope[];
  /**
   * The entries to apply, in order, each exactly once. On a leader, they may not be on its own disk
   * yet: a checkpoint must wait for `durableIndex`, so that it never gets ahead of the log.
   */
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadConfirmation[];
  /** Read rounds that failed because this replica is no longer the leader. */
  readonly lostReads: readonly number[];
  /**
   * Snapshots to send. Report the result of each exactly once, with `snapshotSent` or
   * `snapshotFailed`. A follower's next request comes only after that.
   */
  readonly snapshotRequests: readonly SnapshotRequest[];
}

/** The output of an idle core, shared to avoid allocations. */
export const emptyOutput: Output = Object.freeze({
  hardState: undefined,
  entries: noEntries,
  messages: Object.freeze([]),
  committed: noEntries,
  reads: Object.freeze([]),
  lostReads: Object.freeze([]),
  snapshotRequests: Object.freeze([]),
});

/** A list that collects the items of one turn. */
class Batch<Item> {
  #items: Item[] = [];

  get isEmpty(): boolean {
    return this.#items.length === 0;
  }

  add(item: Item): void {
    this.#items.push(item);
  }

  /**
   * Returns the items and clears the list. Returns `whenEmpty` if there are none, to avoid an
   * allocation.
   */
  take(whenEmpty: readonly Item[]): readonly Item[] {
    if (this.#items.length === 0) return whenEmpty;
    const items = this.#items;
    this.#items = [];
    return items;
  }

  clear(): void {
    this.#items.length = 0;
  }
}
