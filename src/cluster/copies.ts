import { assert } from '../base/errors.ts';
import { timing } from '../base/timing.ts';
import { isLastRelease } from '../base/versions.ts';
import { type Token, tokenOf } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import type { Message } from '../raft/message.ts';
import { nodeOf } from '../raft/types.ts';
import type { PeerHello } from '../transport/handshake.ts';
import { type AcceptanceOptions, type LogEnd, leadsOver, logSilence } from './acceptance.ts';

/*
 * A replica is a copy if it may have forgotten entries: its folder was copied or repaired, or its
 * cluster has started over (`recovery/fork.ts`). It stays one until it has caught up with a leader.
 *
 * A leader that originals have elected has every committed entry. But suppose that nodes 1 and 2
 * store a lease while node 3 is down, and that node 2 then starts from a copy. Nodes 2 and 3 are a
 * majority, and neither has the lease. So the rules are:
 *
 *   1. A leader that needed a copy's vote marks its no-op. That calls for a recovery period on
 *      every node that applies the entry, because the leader may die before it has begun one.
 *   2. A copy's vote counts only after ten seconds without a leader, or if half of the voters are
 *      copies. An operator can therefore move one folder at a time without a period.
 *   3. A copy campaigns only after an original or all voters have answered. Otherwise, two copies
 *      would overwrite the leases of an original that is slow to start.
 *   4. A leader of 0.11.0 marks nothing, so it gets no vote if it or the voter is a copy.
 *
 * Each node reports whether it is a copy when a link comes up, and whenever that changes. The
 * report includes its leap until that is committed, because another node may lead.
 */

/** A leap that this node has stored, and that some partition has yet to commit. */
export interface PendingLeap {
  readonly lostToken: Token;
  /** See `Identity`. */
  readonly hasLostLeases: boolean;
  /** Whether the data folder is a copy, at the addresses of its original. */
  readonly awaitsAcceptance: boolean;
  /** Records that the folder is the original from now on. Never rejects. */
  readonly markOriginal: () => Promise<void>;
}

export interface CopiesOptions
  extends Pick<AcceptanceOptions, 'partitions' | 'findLastError' | 'log'> {
  readonly leap?: PendingLeap | undefined;
}

const patienceTicks = 10_000 / timing.tickMs;

/** Decides when a copy may vote and campaign. */
export class Copies {
  readonly #options: CopiesOptions;
  /** The last report of each peer since its link came up. */
  readonly #reports = new Map<number, readonly LogEnd[]>();
  /** The peers that have answered that they have no data. */
  readonly #emptyIds = new Set<number>();
  /** The nodes of 0.11.0 that the log has told the operator to upgrade. */
  readonly #namedIds = new Set<number>();
  /** By partition, the ticks for which the originals have failed to elect a leader. */
  readonly #waitedTicks: number[];
  /** The partitions that rule 3 holds back. */
  #unaccepted: readonly Partition[];
  #leap: PendingLeap | undefined;
  #lastCopyToken = 0;
  #copyCount: number;
  #tickCount = 0;

  constructor(options: CopiesOptions) {
    const { partitions, leap } = options;
    const copies = partitions.filter(({ raft }) => raft.isCopy);
    assert(copies.length === 0 || leap !== undefined, 'a copy starts with a leap');
    this.#options = options;
    this.#leap = leap;
    this.#copyCount = copies.length;
    this.#waitedTicks = partitions.map(() => 0);
    // `Acceptance` holds back an only voter.
    const others = copies.filter(({ raft }) => !raft.isOnlyVoter);
    this.#unaccepted = leap?.awaitsAcceptance === true ? others : [];
    for (const partition of copies) this.#holdOrRelease(partition);
  }

  /** The report of this node. */
  get logEnds(): readonly LogEnd[] {
    const copyToken = this.#leap?.lostToken ?? 0;
    return this.#options.partitions.map(({ raft }) => {
      const { lastTerm, lastIndex, configuration, self, isCopy } = raft;
      const isVoter = configuration.voters.includes(self);
      const loss = isVoter && isCopy && { hasLostLeases: true };
      return { lastTerm, lastIndex, isVoter, copyToken, ...loss };
    });
  }

  /** Forgets a node's report, because the node may come back with other data. */
  forget(nodeId: number): void {
    this.#reports.delete(nodeId);
    this.#emptyIds.delete(nodeId);
  }

  noteEmpty(nodeId: number): void {
    this.#emptyIds.add(nodeId);
  }

  /** Must be called during a turn. */
  receive(nodeId: number, ends: readonly LogEnd[]): void {
    const { partitions, log } = this.#options;
    const tokensAbove = tokenOf(ends[0]?.copyToken ?? 0);
    this.#reports.set(nodeId, ends);
    for (const partition of partitions) partition.raiseLostToken(tokensAbove);
    if (tokensAbove <= this.#lastCopyToken) return;
    this.#lastCopyToken = tokensAbove;
    // The other nodes may be starting together with this copy, however long they have been down.
    this.#waitedTicks.fill(0);
    if (this.#hasCommitted(tokensAbove) || this.#leap !== undefined) return;
    const what = `node ${nodeId} may have started from a copy, so new tokens leap`;
    log(`${what}; see docs/operate/backup.md`, { peer: nodeId, tokensAbove }, 'warn');
  }

  /** Called every tick. Returns whether the report of this node has changed. */
  tick(): boolean {
    const { partitions } = this.#options;
    for (const { id, raft } of partitions) {
      this.#waitedTicks[id] = raft.hasActiveLeader ? 0 : (this.#waitedTicks[id] ?? 0) + 1;
    }
    const leap = this.#leap;
    if (leap === undefined) return false;
    this.#tickCount += 1;
    this.#unaccepted = this.#unaccepted.filter((partition) => !this.#isAccepted(partition));
    for (const partition of partitions) this.#holdOrRelease(partition);
    if (this.#unaccepted.length > 0) this.#logSilence();
    const copyCount = partitions.filter(({ raft }) => raft.isCopy).length;
    assert(copyCount <= this.#copyCount, 'a replica becomes a copy only when it starts');
    const hasCaughtUp = copyCount < this.#copyCount;
    this.#copyCount = copyCount;
    if (copyCount > 0 || !this.#hasCommitted(leap.lostToken)) return hasCaughtUp;
    this.#leap = undefined;
    // Nothing waits for the mark: without it, the next start is only a copy once more.
    void leap.markOriginal();
    return true;
  }

  /** Returns whether Raft may see a message. It repeats an election whose messages are lost. */
  admits(from: PeerHello, partition: Partition, message: Message): boolean {
    const isRequest = message.kind === 'pre-vote' || message.kind === 'request-vote';
    const isReply = message.kind === 'pre-vote-reply' || message.kind === 'request-vote-reply';
    const isVote = isReply && message.granted;
    if (!this.#reports.has(from.nodeId)) {
      // A node of protocol 16 may be too old. Its health report, which shows that, comes earlier.
      return !isRequest && !isVote && !isLastRelease(from);
    }
    if (isRequest) return !isLastRelease(from) || this.#mayElectLastRelease(from, partition);
    if (!isVote || !this.#isCopy(from, partition)) return true;
    if (!this.#areNeeded(partition)) return false;
    if (message.kind === 'request-vote-reply') partition.raft.noteCopyVote(message.term);
    return true;
  }

  #holdOrRelease(partition: Partition): void {
    const { raft } = partition;
    const mayCampaign = this.#areNeeded(partition) && !this.#unaccepted.includes(partition);
    raft.holdElections('copy', raft.isCopy && !mayCampaign);
  }

  /** Returns whether the originals have had their time, or are too few to elect a leader. */
  #areNeeded({ id, raft }: Partition): boolean {
    const { voters } = raft.configuration;
    const copies = voters.filter((voter) =>
      voter === raft.self ? raft.isCopy : isCopyEnd(this.#reports.get(nodeOf(voter))?.[id]),
    );
    return 2 * copies.length >= voters.length || (this.#waitedTicks[id] ?? 0) >= patienceTicks;
  }

  #isAccepted(partition: Partition): boolean {
    if (partition.raft.hasActiveLeader) return true;
    const ends = otherVotersOf(partition).flatMap(
      (id) => this.#reports.get(id)?.[partition.id] ?? [],
    );
    if (ends.some((end) => leadsOver(end, partition))) return false;
    const hasOriginal = ends.some((end) => end.isVoter && end.copyToken === 0);
    return hasOriginal || this.#silentVotersOf(partition).length === 0;
  }

  #silentVotersOf(partition: Partition): readonly number[] {
    return otherVotersOf(partition).filter(
      (id) => !this.#reports.has(id) && !this.#emptyIds.has(id),
    );
  }

  #logSilence(): void {
    const silentIds = new Set(this.#unaccepted.flatMap((each) => this.#silentVotersOf(each)));
    logSilence(this.#options, {
      what: 'the data folder is a copy, so this node waits for the others, which may know more',
      silentIds: [...silentIds],
      tickCount: this.#tickCount,
    });
  }

  #hasCommitted(token: Token): boolean {
    return this.#options.partitions.every(({ keyspace }) => keyspace.committed.lastToken >= token);
  }

  #mayElectLastRelease(candidate: PeerHello, partition: Partition): boolean {
    if (!partition.raft.isCopy && !this.#isCopy(candidate, partition)) return true;
    const { nodeId } = candidate;
    if (this.#namedIds.has(nodeId)) return false;
    this.#namedIds.add(nodeId);
    const what = `not voting for node ${nodeId}: it runs 0.11.0, and it or this node is a copy`;
    const advice = `if the cluster has no leader, upgrade node ${nodeId}`;
    this.#options.log(`${what}; ${advice}`, { peer: nodeId }, 'warn');
    return false;
  }

  #isCopy(peer: PeerHello, { id, keyspace }: Partition): boolean {
    const end = this.#reports.get(peer.nodeId)?.[id];
    if (end === undefined || !isCopyEnd(end)) return false;
    // A node of 0.11.0 reports only once. But whatever it has forgotten came before its leap.
    return !isLastRelease(peer) || keyspace.committed.lastToken < end.copyToken;
  }
}

/** A learner can't report a loss, but it may have been promoted after its folder was copied. */
function isCopyEnd(end: LogEnd | undefined): boolean {
  return end !== undefined && (end.isVoter ? end.hasLostLeases === true : end.copyToken > 0);
}

function otherVotersOf({ raft: { configuration, self } }: Partition): readonly number[] {
  return configuration.voters.map(nodeOf).filter((nodeId) => nodeId !== nodeOf(self));
}
