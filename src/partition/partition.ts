import type { ByteString } from '../base/byte-string.ts';
import { AssertionError, assert, assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { type CommittedState, databaseCountWithHidden } from '../keyspace/committed-state.ts';
import {
  type AppliedEffect,
  type Effect,
  encodeEffects,
  type KeyEffect,
  keyOf,
  type PublishEffect,
} from '../keyspace/effect.ts';
import type { EffectListener } from '../keyspace/effect-recorder.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type Lease, type Token, tokenOf } from '../keyspace/lease.ts';
import type { LockEventListener } from '../keyspace/lock-history.ts';
import { findRecoveryMs, recoveryPlaceOf } from '../keyspace/recovery-record.ts';
import { Policies, type PolicyOptions } from '../policies/hooks.ts';
import type { Raft } from '../raft/raft.ts';
import type { Output } from '../raft/replica.ts';
import {
  type Configuration,
  type Entry,
  type Index,
  nodeOf,
  type SnapshotMetadata,
  type Term,
  termOf,
} from '../raft/types.ts';
import { Compaction } from './compaction.ts';
import { DecodedEffects } from './decoded-effects.ts';
import { awaits, type Interest, UNKNOWN_INTEREST } from './interest.ts';
import { type KeyChange, publishKeyEvents } from './key-events.ts';
import { isTimeDue, LogClock, WaitClock } from './log-clock.ts';
import { type Receipt, ReceiptWriter } from './receipts.ts';
import { beginsPeriod, StateSamples } from './state-samples.ts';
import { leaderLost, loseAll, type Waiter } from './waiter.ts';
import { WithheldOutcomes } from './withheld-outcomes.ts';

/** Receives the changes that clients must learn about if they cache keys (CLIENT TRACKING). */
export interface Invalidations {
  /** False while no client tracks keys. The other functions then needn't be called. */
  readonly isActive: boolean;
  /** @param author the client that changed the key, see `Caller.author`; '' if unknown */
  keyChanged(key: ByteString, author: ByteString): void;
  allChanged(): void;
}

const NO_INVALIDATIONS: Invalidations = {
  isActive: false,
  keyChanged: () => undefined,
  allChanged: () => undefined,
};

/** Follows the committed changes of a node's replicas, for its clients. */
export interface PartitionListener {
  /** Receives published messages, including key events. */
  readonly onPublish: (effect: PublishEffect) => void;
  /** Returns whether any client has a subscription. By default, one may have. */
  readonly hasSubscribers?: () => boolean;
  /** Called when a replica skips entries, whose messages therefore reach no subscriber. */
  readonly onSkip?: () => void;
  /** Called when a data partition has a new leader, whose queues are empty. */
  readonly onTerm?: () => void;
  /** Returns the flags of the key events to publish (`expandFlags`). By default, there are none. */
  readonly keyEventFlags?: () => string;
  readonly invalidations?: Invalidations | undefined;
  /** Called when partition 0 is restored, and after each change to it. */
  readonly onMetaChange?: (committed: CommittedState) => void;
  /** Receives the events of locks, including those replayed after a start; see `LockHistory`. */
  readonly onLockEvent?: LockEventListener | undefined;
}

export interface PartitionOptions extends PolicyOptions {
  readonly raft: Raft;
  readonly appliedIndex: Index;
  readonly appliedTerm: Term;
  readonly monotonicMs: number;
  /** How long a new leader pauses log time if any lease can expire. */
  readonly graceMs: number;
  /** The highest token that may have been granted by log entries that a repair removed. */
  readonly lostToken: Token;
  /** The operator's floor for new tokens (`--tokens-above`). */
  readonly tokensAbove?: number | undefined;
  readonly listener?: PartitionListener | undefined;
}

/** The value of `#ledTerm` while this replica isn't the leader. */
const NO_TERM = termOf(0);

const NO_PAYLOAD = Buffer.alloc(0);

/**
 * A replica of one partition: a Raft group and the keyspace that it replicates.
 *
 * In each turn, `setTime` sets the time, commands run on `keyspace`, and `withhold` holds back
 * their outcomes. `endTurn` then proposes all effects as one entry. The node writes the output of
 * `raft` to disk and passes it to `advance`, which commits effects and releases outcomes.
 */
export class Partition {
  readonly id: number;
  readonly raft: Raft;
  readonly policies: Policies;
  readonly samples = new StateSamples();
  /** Running totals since the start. */
  readonly counts = {
    /** How often this replica became the leader. */
    leaderChanges: 0,
    proposals: 0,
    installedSnapshots: 0,
  };
  /** Receives each applied effect, and the `Caller.author` of the client that caused it. */
  onEffect:
    | ((effect: AppliedEffect, previous: Lease | undefined, author: ByteString) => void)
    | undefined;
  /** The receipts for the entry of the current turn. */
  readonly receipts = new ReceiptWriter();
  /** Receives the receipts of committed entries that other leaders have written. */
  onReceipt: (receipt: Receipt, index: Index) => void = () => undefined;
  /** The last `interest` that each other node has reported, by its id. */
  readonly peerInterests = new Map<number, Interest>();
  readonly #hasSubscribers: () => boolean;
  readonly #clock: LogClock;
  readonly #graceMs: number;
  readonly #onPublish: PartitionListener['onPublish'];
  readonly #onSkip: PartitionListener['onSkip'];
  readonly #onTerm: PartitionListener['onTerm'];
  readonly #keyEventFlags: () => string;
  readonly #invalidations: Invalidations;
  readonly #onMetaChange: PartitionListener['onMetaChange'];
  /** The client that caused the effects that are being applied, see the effect `author`. */
  #author: ByteString = '';
  /**
   * The last entry whose key events aren't published, because this replica only replays it after a
   * start. Infinite until the first entry is appended. Derived from that entry's AppendEntries: if
   * events had to wait for a read index (`Router.catchUp`), new ones would be lost.
   */
  #replayedIndex = Number.POSITIVE_INFINITY;
  #lostToken: Token;
  readonly #tokensAbove: number;
  /** The last token ceiling that this leader has proposed. */
  #tokenCeiling = tokenOf(0);
  #keyspace: Keyspace;
  /**
   * The term in which this replica leads, or `NO_TERM`. May lag behind `raft` until `#followRole`
   * runs.
   */
  #ledTerm: Term = NO_TERM;
  #ready = false;
  #failed = false;
  #hasDiverged = false;
  #monotonicMs: number;
  readonly #waitClock = new WaitClock();
  /** The number of leases that `expireDue` has expired in this turn. */
  #expiredCount = 0;
  #horizonMs = 0;
  #appliedIndex: Index;
  #appliedTerm: Term;
  #appliedTimeMs: number;
  #lastProposalMs: number;
  /** The size of the proposed entries that haven't been passed to the disk yet. */
  #unwrittenBytes = 0;
  #lastCommitMs = Number.NEGATIVE_INFINITY;
  #isCommitUnannounced = false;
  /** Whether a message was published since `#maybeAnnounceCommit`. */
  #hasPublished = false;
  readonly #compaction: Compaction;
  readonly isOnlyReplica: boolean;
  readonly #foreign: DecodedEffects;
  #scriptsIndex: Index;
  readonly #held = new WithheldOutcomes();

  constructor(options: PartitionOptions) {
    this.id = options.id;
    this.raft = options.raft;
    this.#keyspace = options.keyspace;
    this.#clock = new LogClock(options.raft.lastTimeMs, options.monotonicMs);
    this.#graceMs = options.graceMs;
    const { listener } = options;
    this.#onPublish = listener?.onPublish ?? (() => undefined);
    this.#hasSubscribers = listener?.hasSubscribers ?? (() => true);
    // The keys of partition 0 are internal: clients can neither read nor change them.
    const isInternal = options.id === 0;
    this.#keyEventFlags = (isInternal ? undefined : listener?.keyEventFlags) ?? (() => '');
    this.#invalidations = (isInternal ? undefined : listener?.invalidations) ?? NO_INVALIDATIONS;
    this.#onSkip = isInternal ? undefined : listener?.onSkip;
    this.#onTerm = isInternal ? undefined : listener?.onTerm;
    this.#onMetaChange = isInternal ? listener?.onMetaChange : undefined;
    this.policies = new Policies(options);
    this.#lostToken = options.lostToken;
    this.#tokensAbove = options.tokensAbove ?? 0;
    this.#appliedIndex = options.appliedIndex;
    this.#scriptsIndex = options.appliedIndex;
    this.#appliedTerm = options.appliedTerm;
    this.#compaction = new Compaction(options.raft, options.appliedIndex);
    this.isOnlyReplica = options.isOnlyReplica ?? false;
    const { databaseCount } = options.keyspace.committed;
    this.#foreign = new DecodedEffects(databaseCountWithHidden(databaseCount));
    this.#appliedTimeMs = options.appliedTimeMs;
    options.keyspace.historySpan.restart(options.appliedTimeMs);
    this.#monotonicMs = options.monotonicMs;
    this.#lastProposalMs = options.monotonicMs;
    this.#waitClock.advance(options.monotonicMs);
    this.#onMetaChange?.(options.keyspace.committed);
  }

  get keyspace(): Keyspace {
    return this.#keyspace;
  }

  /** Whether commands may run here: this replica leads and has applied the no-op of its term. */
  get ready(): boolean {
    return this.#ready;
  }

  /** The term in which commands may run here now, or 0 if they can't. */
  get servingTerm(): number {
    return this.#ready && this.#leadsStill() ? this.#ledTerm : 0;
  }

  /**
   * Whether commands that ran here may still have to run again. Until that is known, later ones
   * must not be sent to another leader.
   */
  get mayReturnCommands(): boolean {
    return this.#ledTerm !== NO_TERM || this.#held.isInDoubt;
  }

  /** The entries that this node's clients wait for. */
  get interest(): Interest {
    if (this.#invalidations.isActive) return 'changes';
    if (!this.#hasSubscribers()) return 'nothing';
    return this.#keyEventFlags() === '' ? 'messages' : 'changes';
  }

  /** Whether the disk failed. If so, this replica never runs a command again. */
  get failed(): boolean {
    return this.#failed;
  }

  /** Whether this node's state is known to be wrong; see `diverge`. */
  get hasDiverged(): boolean {
    return this.#hasDiverged;
  }

  /**
   * The index of the last applied entry that changed a key or a script. A node that has applied
   * this index of partition 0 has the same scripts and users. After a restart or a snapshot, this
   * is the index of the checkpoint.
   */
  get scriptsIndex(): number {
    return this.#scriptsIndex;
  }

  get appliedIndex(): Index {
    return this.#appliedIndex;
  }

  get appliedTerm(): Term {
    return this.#appliedTerm;
  }

  get appliedTimeMs(): number {
    return this.#appliedTimeMs;
  }

  /** Whether every effect has been proposed and no outcome is waiting. */
  get settled(): boolean {
    return this.#keyspace.effectCount === 0 && this.waitingCount === 0;
  }

  /** The number of outcomes that are waiting for a commit or a read round. */
  get waitingCount(): number {
    return this.#held.count;
  }

  /** The time since the committed recovery period began; undefined if none is running. */
  get recoveringMs(): number | undefined {
    const { committed } = this.#keyspace;
    const { db, key } = recoveryPlaceOf(committed);
    const nowMs = this.#clock.now(this.#monotonicMs);
    const beginMs = findRecoveryMs(committed.find(db, key), nowMs);
    return beginMs === undefined ? undefined : Math.max(0, nowMs - beginMs);
  }

  get monotonicMs(): number {
    return this.#monotonicMs;
  }

  /**
   * Sets the time. This never changes `ready`, because it is called before every command, after the
   * caller has checked that this replica leads.
   *
   * @param monotonicMs the node's monotonic clock in whole ms
   * @param horizonMs the monotonic time up to which leases may expire; see `Horizon`
   */
  setTime(monotonicMs: number, horizonMs: number = monotonicMs): void {
    this.#waitClock.advance(monotonicMs);
    this.#monotonicMs = monotonicMs;
    this.raft.setTime(this.#clock.now(monotonicMs));
    if (this.#ready) this.#setKeyspaceTime(monotonicMs - horizonMs);
  }

  /**
   * Advances the timers of the Raft group. A tick can make a leader without a majority step down,
   * or cancel a leadership transfer, without producing any output. This method then handles the
   * role change itself. Otherwise, `advance` does so after applying the committed entries.
   *
   * @param writeTicks see `Raft.tick`
   */
  tick(writeTicks = 0): void {
    if (this.#isCommitUnannounced) this.raft.announceIfIdle();
    this.#isCommitUnannounced = false;
    this.#keyspace.committed.packUnused();
    this.policies.tick(this.#clock.now(this.#monotonicMs));
    if (this.servingTerm > 0) this.policies.recovery.follow(this.#keyspace);
    if (this.raft.isCopy) this.#maybeEndCopy();
    this.raft.tick(writeTicks);
    if (!this.raft.hasOutputToSend) this.#followRole();
  }

  /** Releases the waiter once everything that has run here so far is committed. */
  withhold(waiter: Waiter): void {
    this.#held.add(waiter);
  }

  /** Releases the waiter once this replica has applied the entry at `index`, as a follower too. */
  holdUntil(index: number, waiter: Waiter): void {
    if (this.#appliedIndex >= index) waiter.release();
    else this.#held.addAt(index, waiter, this.#waitClock.nowMs);
  }

  /**
   * Whether a client waits for an early reply to something that this replica hasn't written yet.
   */
  get needsEarlyWrite(): boolean {
    if (this.raft.hasEarlyEntries) return true;
    return this.#keyspace.effectCount > 0 && this.#repliesEarly();
  }

  /** Whether the turn's effects have reached the size limit of one entry. */
  get full(): boolean {
    return this.#keyspace.effectBytes + this.receipts.bytes > limits.entryBytesMax;
  }

  /**
   * Expires leases that are due, up to a maximum per turn, because every replica applies an entry
   * in one step.
   *
   * @returns whether more leases may be due
   */
  expireDue(): boolean {
    if (!this.#ready) return false;
    const countMax = limits.expirationsPerTurnMax - this.#expiredCount;
    const count = this.#keyspace.expireDue(countMax, limits.entryBytesMax);
    this.#expiredCount += count;
    return count === countMax || this.full;
  }

  /**
   * Proposes a time entry if log time would otherwise not advance (see `isTimeDue`). In a cluster,
   * partition 0 always does, so that a hanging disk shows before a client needs it. The other
   * partitions join its write when a sample is due.
   */
  maybeProposeTime(check: number, checkMs: number): void {
    const { committed, nowMs, effectCount } = this.#keyspace;
    if (!this.#ready || effectCount > 0) return;
    const idleMs = this.#monotonicMs - this.#lastProposalMs;
    const leftMs = committed.nextExpiryMs - nowMs;
    const isWanted = this.id === 0 || beginsPeriod(this.raft.lastTimeMs, nowMs);
    const isProbe = isWanted && !this.isOnlyReplica && check % timing.probeChecks === 0;
    const isDue = committed.anyExpires && isTimeDue({ check, checkMs, leftMs, idleMs });
    if (isProbe || isDue) this.#propose('time', NO_PAYLOAD);
  }

  /**
   * Proposes the effects of the turn as one entry. A turn without effects starts a read round
   * instead. An entry doesn't need a read round, because its commit proves that a quorum still
   * followed this leader.
   *
   * @param disk while it is `busy`, a turn with effects stays open. If it is `behind`, the turn
   *   waits only for the previous entry's commit, which the followers can achieve without this
   *   disk.
   */
  endTurn(disk: 'free' | 'busy' | 'behind' = 'free'): void {
    const isEarly = this.#repliesEarly();
    let readId: number | undefined;
    if (this.#keyspace.effectCount > 0) {
      const mayPropose = disk === 'free' || (disk === 'behind' && this.#mayOvertakeDisk());
      if (!mayPropose) return this.#held.keepOpen(this.#waitClock.nowMs);
      if (this.#held.hasEarlyToken) this.#maybeRaiseTokenCeiling();
      this.#keyspace.recordSkippedTokens();
      const payload = encodeEffects(this.#keyspace.effects, this.receipts.encode());
      const index = this.#propose('effects', payload, isEarly);
      if (index === undefined) return this.#dropTurn();
      this.raft.expedite((id) =>
        awaits(this.peerInterests.get(nodeOf(id)) ?? UNKNOWN_INTEREST, this.#keyspace.effects),
      );
      this.#keyspace.seal(index);
      this.#unwrittenBytes += payload.length;
      this.#expiredCount = 0;
    } else if (!this.#held.turnIsEmpty) {
      readId = this.#leadsStill() ? this.raft.readIndex() : undefined;
      if (readId === undefined) return this.#dropTurn();
    }
    if (!this.#held.turnIsEmpty || this.receipts.bytes > 0) this.receipts.seal();
    const { nowMs: sinceMs } = this.#waitClock;
    this.#held.seal({ index: this.raft.lastIndex, readId, sinceMs, isEarly });
  }

  /**
   * Makes tokens start above `token`: at once if this replica leads, and otherwise when it is next
   * elected. The term of its next election leaps too. Must be called during a turn.
   */
  raiseLostToken(token: Token): void {
    if (token > this.#lostToken) this.#lostToken = token;
    this.raft.leapTerm(termAfterFork(token));
    if (this.#ready && this.#keyspace.lastToken < token) this.#keyspace.raiseToken(token);
  }

  /** Applies committed entries and releases the outcomes that were waiting for them. */
  advance(output: Output): void {
    for (const { id } of output.reads) this.#held.confirmRead(id);
    for (const entry of output.committed) this.#apply(entry);
    if (output.committed.at(-1)?.kind === 'effects') this.#maybeAnnounceCommit();
    if (this.isOnlyReplica) this.#compaction.maybeDropApplied(this.#appliedIndex);
    else this.raft.packApplied();
    this.#held.release(this.#appliedIndex);
    if (this.#leadsStill()) this.#held.releaseEarly(this.raft.writtenIndex);
    this.#followRole();
  }

  /**
   * Checks entries from another node before they are passed to `raft`.
   *
   * @throws FencepostError if they can't be applied
   */
  admit(entries: readonly Entry[]): void {
    this.#foreign.admit(entries);
  }

  /**
   * Continues log time from the last appended entry. A leader skips its own entries: they may have
   * waited for the disk, and its clock must not go back to their time.
   */
  noteAppended(entries: readonly Entry[]): void {
    const [first] = entries;
    const last = entries.at(-1);
    if (first === undefined || last === undefined) return;
    this.#unwrittenBytes = 0;
    if (this.#replayedIndex === Number.POSITIVE_INFINITY) {
      this.#replayedIndex = Math.max(first.index - 1, this.raft.firstReportedCommitIndex ?? 0);
      // While this node was cut off, a client may have subscribed before these entries committed.
      if (this.#replayedIndex >= first.index && this.#keyEventFlags() !== '') this.#onSkip?.();
    }
    if (!this.raft.isLeader) this.#clock.anchor(last.timeMs, this.#monotonicMs);
  }

  /**
   * Changes the members of the group (thesis 4.3).
   *
   * @returns the index of the entry; 'busy' during another change; undefined unless this replica
   * leads
   */
  proposeConfiguration(
    target: Pick<Configuration, 'voters' | 'learners'>,
  ): Index | undefined | 'busy' {
    if (!this.#leadsStill()) return undefined;
    const index = this.raft.proposeConfiguration(target, this.#clock.now(this.#monotonicMs));
    if (typeof index === 'number') this.#noteProposal();
    return index;
  }

  /**
   * Installs the state of a snapshot (thesis 5.1).
   *
   * @param place the last entry that the snapshot covers
   */
  replaceCommitted(
    committed: CommittedState,
    place: Pick<SnapshotMetadata, 'index' | 'term' | 'timeMs'>,
  ): void {
    assert(!this.raft.isLeader, 'a leader never installs a snapshot');
    assert(place.index >= this.#appliedIndex, 'a snapshot is never older than the applied state');
    if (this.#ledTerm !== NO_TERM) this.#stopLeading();
    // A snapshot doesn't show which entries it contains.
    this.#held.loseDoubted('unknown', leaderLost);
    this.counts.installedSnapshots += 1;
    this.#keyspace = this.#keyspace.withCommitted(committed);
    this.#appliedIndex = place.index;
    this.#scriptsIndex = place.index;
    this.#appliedTerm = place.term;
    this.#appliedTimeMs = place.timeMs;
    this.#keyspace.historySpan.restart(place.timeMs);
    this.policies.snapshotInstalled(this);
    this.#compaction.restart(place.index);
    this.#clock.anchor(place.timeMs, this.#monotonicMs);
    this.#onMetaChange?.(committed);
    this.#invalidations.allChanged();
    this.#onSkip?.();
  }

  /** See `Compaction.hasFollowerBefore`. */
  hasFollowerBefore(index: Index): boolean {
    return this.#compaction.hasFollowerBefore(index);
  }

  /** Removes log entries from memory after a checkpoint up to `index` is durable. */
  compactUpTo(index: Index): void {
    this.#compaction.upTo(index, this.#appliedIndex);
  }

  /**
   * Marks the outcomes that have waited longer than `ageMs` as lost. Their effects may still
   * commit.
   */
  giveUpOlderThan(ageMs: number): void {
    this.#held.loseOld(this.#waitClock.nowMs - ageMs, 'no majority replied in time');
  }

  /** Marks all outcomes as lost, because this node can no longer commit anything. */
  giveUp(reason: string): void {
    this.#failed = true;
    this.#ready = false;
    this.#held.fail(reason);
  }

  /** Stops running commands for good. The replica still stores entries and votes. */
  diverge(): void {
    this.#hasDiverged = true;
    this.#ready = false;
    this.raft.becomeReluctant();
  }

  /**
   * Clients of followers may be waiting for a message or an invalidation. In a busy partition, the
   * next entry soon carries the commit index, so a message of its own can wait for the next tick.
   */
  #maybeAnnounceCommit(): void {
    const isBusy = this.#monotonicMs - this.#lastCommitMs < limits.busyCommitMs;
    const isAwaited = this.#hasPublished || this.#keyEventFlags() !== '';
    this.#lastCommitMs = this.#monotonicMs;
    this.#hasPublished = false;
    this.#isCommitUnannounced = this.#keyspace.effectCount > 0 || (isBusy && !isAwaited);
    if (!this.#isCommitUnannounced) this.raft.announceIfIdle();
  }

  /** A copy has caught up once it has applied all that was committed before it started. */
  #maybeEndCopy(): void {
    const { isLeader, term, firstReportedCommitIndex = Infinity } = this.raft;
    const hasOlderEntries = isLeader || this.#appliedIndex >= firstReportedCommitIndex;
    if (hasOlderEntries && this.#appliedTerm === term) this.raft.isCopy = false;
  }

  #leadsStill(): boolean {
    return this.raft.isLeader && this.raft.term === this.#ledTerm;
  }

  #mayOvertakeDisk(): boolean {
    const { commitIndex, lastIndex } = this.raft;
    return commitIndex === lastIndex && this.#unwrittenBytes < limits.unwrittenBytesMax;
  }

  #propose(kind: 'effects' | 'time', payload: Buffer, isEarly = false): Index | undefined {
    if (!this.#leadsStill()) return undefined;
    const index = this.raft.propose(kind, payload, this.#clock.now(this.#monotonicMs), isEarly);
    if (index !== undefined) this.#noteProposal();
    return index;
  }

  /**
   * Whether early outcomes of this turn may be released before they are committed. That requires a
   * committed token ceiling that covers all tokens so far: if their grants are lost, the next
   * leader must not grant the same tokens again.
   */
  #repliesEarly(): boolean {
    if (!this.#held.hasEarlyToken) return this.#held.isTurnEarly;
    return this.#keyspace.lastToken <= this.#keyspace.committed.tokenCeiling;
  }

  /** Raises the ceiling long before the tokens reach it, so that replies needn't wait for it. */
  #maybeRaiseTokenCeiling(): void {
    const { lastToken } = this.#keyspace;
    if (this.#tokenCeiling - lastToken > limits.earlyTokenCount / 2) return;
    this.#tokenCeiling = tokenOf(lastToken + limits.earlyTokenCount);
    this.#keyspace.raiseTokenCeiling(this.#tokenCeiling);
  }

  #noteProposal(): void {
    this.counts.proposals += 1;
    this.#clock.anchor(this.raft.lastTimeMs, this.#monotonicMs);
    this.#lastProposalMs = this.#monotonicMs;
  }

  /**
   * Applies an entry. An entry from a later term proves that this replica is no longer the leader,
   * so it first discards everything that it has executed but not committed.
   */
  #apply(entry: Entry): void {
    assert(entry.index === this.#appliedIndex + 1, 'entries are applied in order, without gaps');
    assert(entry.timeMs >= this.#appliedTimeMs, 'log time never decreases along the log');
    if (this.#ledTerm !== NO_TERM && entry.term > this.#ledTerm) {
      this.#held.release(this.#appliedIndex);
      this.#stopLeading();
    }
    const isNewTerm = entry.term > this.#appliedTerm;
    if (isNewTerm) {
      this.#held.decide(this.#appliedIndex);
      this.#keyspace.pausedAtMs = this.#appliedTimeMs;
      this.policies.termBegan({ fromMs: this.#appliedTimeMs, untilMs: entry.timeMs });
      this.#onTerm?.();
    }
    if (this.id > 0) this.policies.recovery.entryApplies(entry, this.#keyspace);
    if (entry.kind === 'effects') {
      const own = entry.term === this.#ledTerm && this.#keyspace.oldestPendingIndex === entry.index;
      const tell: EffectListener = (effect, previous) => {
        const isPublic = this.policies.applied(effect, previous, entry, own);
        if (isPublic) this.#tell(effect, previous, entry.index);
      };
      this.#author = '';
      this.#keyspace.committed.entryIndex = entry.index;
      this.#keyspace.historySpan.entryApplies(entry.timeMs);
      if (own) this.#keyspace.commit(entry.index, entry.timeMs, tell);
      else this.#applyForeign(entry, tell);
      this.#scriptsIndex = entry.index;
    }
    if (!this.isOnlyReplica && (isNewTerm || beginsPeriod(this.#appliedTimeMs, entry.timeMs))) {
      this.samples.take(entry, this.#keyspace.committed, this.raft.lastTimeMs);
    }
    this.#appliedIndex = entry.index;
    this.#appliedTerm = entry.term;
    this.#appliedTimeMs = entry.timeMs;
    if (entry.kind === 'effects') this.#onMetaChange?.(this.#keyspace.committed);
  }

  #applyForeign(entry: Entry, tell: EffectListener): void {
    const { effects, receipts } = this.#foreign.take(entry);
    if (!this.#hasDiverged) this.#applyEffects(effects, entry, tell);
    else for (const effect of effects) this.#applyEffects([effect], entry, tell);
    for (const receipt of receipts) this.onReceipt(receipt, entry.index);
  }

  /**
   * A diverged replica skips an effect that doesn't fit, because the majority may need its vote.
   */
  #applyEffects(effects: readonly Effect[], { timeMs }: Entry, tell: EffectListener): void {
    try {
      this.#keyspace.apply(effects, timeMs, tell);
    } catch (failure) {
      if (!this.#hasDiverged) throw this.isOnlyReplica ? failure : withRecoveryAdvice(failure);
      this.#invalidations.allChanged();
      this.#onSkip?.();
    }
  }

  /** Passes on a committed effect after it is applied. */
  #tell(effect: AppliedEffect, previous: Lease | undefined, index: Index): void {
    this.onEffect?.(effect, previous, this.#author);
    switch (effect.kind) {
      case 'publish':
      case 'spublish':
        this.#hasPublished = true;
        return this.#onPublish(effect);
      case 'put':
      case 'set-expiry':
      case 'delete':
      case 'expire':
        if (this.#keyspace.committed.isHidden(keyOf(effect).db)) return;
        if (this.#invalidations.isActive) this.#invalidate(effect);
        return this.#maybePublishKeyEvents({ effect, previous }, index);
      case 'flush':
        return this.#invalidations.allChanged();
      case 'author':
        this.#author = effect.author;
        return;
      case 'force':
      case 'actor':
      case 'raise-token':
      case 'token-ceiling':
      case 'script':
      case 'flush-scripts':
        return;
      default:
        return assertNever(effect);
    }
  }

  /**
   * Unlike key events, invalidations include the entries that this replica replays after a start: a
   * client would keep an outdated value forever, while an unneeded invalidation does no harm.
   */
  #invalidate(effect: KeyEffect): void {
    // The client may not know about an expiry, even if its own command discovered it.
    const author = effect.kind === 'expire' ? '' : this.#author;
    this.#invalidations.keyChanged(keyOf(effect).key, author);
  }

  /**
   * Publishes the events of a change (`notify-keyspace-events`), unless this replica replays it
   * after a start. Its subscribers may already have received those events before the start, or may
   * have subscribed long after the change.
   */
  #maybePublishKeyEvents(change: KeyChange, index: Index): void {
    const flags = this.#keyEventFlags();
    if (flags === '' || index <= this.#replayedIndex) return;
    publishKeyEvents(change, flags, (channel, message) =>
      this.#onPublish({ kind: 'publish', channel, message }),
    );
  }

  #followRole(): void {
    if (this.#ledTerm !== NO_TERM && !this.#leadsStill()) this.#stopLeading();
    if (this.#ledTerm === NO_TERM && this.raft.isLeader) {
      this.#ledTerm = this.raft.term;
      this.counts.leaderChanges += 1;
      this.#horizonMs = 0;
      this.#clock.stop(this.#monotonicMs);
    }
    if (!this.#ready) this.#maybeBecomeReady();
  }

  /**
   * A leader runs commands only after it has applied its whole log, including the no-op of its term
   * (thesis 6.4), and not during a leadership transfer.
   */
  #maybeBecomeReady(): void {
    const { raft } = this;
    if (this.#failed || !this.#leadsStill() || !raft.leaderReady || raft.transferring) return;
    if (this.#hasDiverged) return;
    if (this.#appliedIndex < raft.lastIndex) return;
    // Clients can reach this leader from now on. The grace period gives them time to renew their
    // leases.
    const graceMs = this.#keyspace.committed.anyExpires ? this.#graceMs : 0;
    this.#clock.start(this.#monotonicMs, graceMs);
    if (graceMs > 0) this.#keyspace.pausedAtMs = this.#clock.now(this.#monotonicMs);
    this.#keyspace.drop();
    this.policies.endedOwners.dropUncommitted();
    this.#expiredCount = 0;
    this.#ready = true;
    // Leases expire only once `setTime` has given the horizon.
    this.#setKeyspaceTime(Number.POSITIVE_INFINITY);
    const { lastToken, committed } = this.#keyspace;
    const floor = tokenOf(Math.max(this.#lostToken, this.#tokensAbove, committed.tokenCeiling));
    if (lastToken < floor) this.#keyspace.raiseToken(floor);
    this.#tokenCeiling = committed.tokenCeiling;
    this.policies.recovery.follow(this.#keyspace);
  }

  #setKeyspaceTime(delayMs: number): void {
    const nowMs = this.#clock.now(this.#monotonicMs);
    this.#horizonMs = Math.max(this.#horizonMs, nowMs - delayMs);
    this.#keyspace.setTime({ nowMs, horizonMs: Math.min(this.#horizonMs, nowMs) });
  }

  /** Restarts the clock, so that log time is correct if this replica is elected again. */
  #stopLeading(): void {
    this.#ready = false;
    this.#clock.release(this.#monotonicMs);
    this.#held.doubt();
    this.#dropTurn();
    // Last, so that `mayReturnCommands` is true until all commands are back in their queue.
    this.#ledTerm = NO_TERM;
  }

  /** Discards a turn that can't be proposed. */
  #dropTurn(): void {
    this.#ready = false;
    const turn = this.#held.takeTurn();
    this.#keyspace.drop();
    this.receipts.drop();
    loseAll(turn, 'dropped', leaderLost);
  }
}

function withRecoveryAdvice(failure: unknown): unknown {
  if (!(failure instanceof AssertionError)) return failure;
  const what = `a committed entry doesn't fit this node's data (expected: ${failure.message})`;
  const advice = 'see docs/operate/recover.md#a-node-has-different-data';
  return new AssertionError(`${what}; ${advice}`, { cause: failure });
}

/**
 * Returns about one term for each second of a leap (`recovery/restored-tokens.ts`), so that two
 * histories share no term. Clients see terms as epochs, which some of them parse as 32-bit numbers.
 */
function termAfterFork(token: Token): Term {
  return termOf(Math.min(Math.floor(token / 2 ** 18), 2 ** 30));
}
