import { FencepostError } from '../base/errors.ts';
import { lastErrorsField } from '../base/last-error.ts';
import type { Log } from '../base/log.ts';
import { timing } from '../base/timing.ts';
import { decodeEffects } from '../keyspace/effect.ts';
import { type Token, tokenOf } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA, nodeOf } from '../raft/types.ts';
import type { PeerHello } from '../transport/handshake.ts';
import { haveSameSettings } from './admission.ts';
import { findMemberIn, type Member, membersOf } from './member-record.ts';

/*
 * A node grants nothing until a majority of the voters that it was told about has accepted its
 * data.
 *
 * An election ensures that, unless the node is the only voter, as after `restore` or `grow`, or in
 * a copy of its folder from that time. Such a node could be the second leader of an old cluster. So
 * it doesn't campaign until the others have answered what they would say in an election: a node
 * accepts if it has no data, or no more than this one. Learners don't count, but they can object.
 *
 * Copied folders (`recovery/fork.ts`) don't vouch for each other. If they elected a leader while a
 * node with later entries is down, they would forget its locks. So a copy campaigns only after a
 * voter that is no copy has answered, or all voters have. It also reports its leap until that is
 * committed, because its vote may elect a node that lacks some grants.
 */

/** The end of a replica's log. */
export interface LogEnd {
  readonly lastTerm: number;
  readonly lastIndex: number;
  /** Whether the replica is a voter, by its own configuration. */
  readonly isVoter: boolean;
  /** 0, unless the replica may be a copy whose leap is pending. New tokens must be above this. */
  readonly copyToken: number;
  /** Whether the replica is a voter, and may have lost leases before that leap. */
  readonly hasLostLeases?: boolean;
}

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

/**
 * What a peer has reported.
 *
 *   new       it has no data, and the same `--peers`, in which this node comes first. Only that
 *             node can be grown or restored, so the peer can't accept another one as well.
 *   empty     it has no data. It may still join another cluster, so it accepts only partition 0,
 *             which has to lead before it can join.
 *   a list    it belongs to this cluster, and these are its logs
 */
type Answer = 'new' | 'empty' | readonly LogEnd[];

export interface AcceptanceOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
  readonly peers: ReadonlyMap<number, string>;
  /** The nodes in `--peers`. Some of them may have joined after this data was written. */
  readonly listedNodeIds?: readonly number[] | undefined;
  readonly leap?: PendingLeap | undefined;
  /** Returns why a link to or from a peer is down. */
  readonly findLastError?: ((nodeId: number) => string | undefined) | undefined;
  readonly log: Log;
  /** Called after a partition has begun its election. */
  readonly onProgress: () => void;
  /** Called if this node will never be accepted. */
  readonly onRejected?: ((reason: FencepostError) => void) | undefined;
}

/** A majority suffices only after this time, because the last node to answer may know more. */
const patienceTicks = 1_000 / timing.tickMs;

/** Holds back the elections of partitions that start with this node as only voter, or as a copy. */
export class Acceptance {
  readonly #options: AcceptanceOptions;
  /** The other nodes that are meant to vote. */
  readonly #others: readonly number[];
  readonly #learners: readonly number[];
  readonly #answers = new Map<number, Answer>();
  #held: readonly Partition[];
  #leap: PendingLeap | undefined;
  #isMarked = false;
  #heldCopies: readonly Partition[];
  #tickCount = 0;

  constructor(options: AcceptanceOptions) {
    const { nodeId, partitions } = options;
    const alone = partitions.filter(({ raft }) => raft.isOnlyVoter);
    const [meta] = partitions;
    const roles = meta === undefined || alone.length === 0 ? [] : [...rolesOf(meta, options)];
    const othersAs = (wanted: Member['role']) =>
      roles.filter(([id, role]) => id !== nodeId && role === wanted).map(([id]) => id);
    this.#options = options;
    this.#others = othersAs('voter');
    this.#learners = othersAs('learner');
    this.#held = this.#others.length + this.#learners.length === 0 ? [] : alone;
    this.#leap = options.leap;
    const isCopy = options.leap?.awaitsAcceptance === true;
    this.#heldCopies = partitions.filter((each) => isCopy && !alone.includes(each));
    for (const { raft } of [...this.#held, ...this.#heldCopies]) raft.holdElections(true);
  }

  /** The answer of this node to its peers. */
  get logEnds(): readonly LogEnd[] {
    const copyToken = this.#leap?.lostToken ?? 0;
    return this.#options.partitions.map(({ raft }) => {
      const { lastTerm, lastIndex, configuration, self } = raft;
      const isVoter = configuration.voters.includes(self);
      const loss = isVoter && this.#leap?.hasLostLeases === true && { hasLostLeases: true };
      return { lastTerm, lastIndex, isVoter, copyToken, ...loss };
    });
  }

  get #isWaiting(): boolean {
    return this.#held.length + this.#heldCopies.length > 0;
  }

  /** Records the hello of a peer. One that has data reports its logs afterwards. */
  meet(hello: PeerHello, self: PeerHello): void {
    if (!this.#isWaiting || hello.waiting === undefined) return;
    const { nodeId } = this.#options;
    const isNew = this.#others.every((id) => id > nodeId) && haveSameSettings(hello, self);
    this.receive(hello.nodeId, isNew ? 'new' : 'empty');
  }

  receive(nodeId: number, answer: Answer): void {
    if (this.#isWaiting) this.#answers.set(nodeId, answer);
    if (typeof answer === 'string') return;
    const { partitions, log } = this.#options;
    const tokensAbove = tokenOf(answer[0]?.copyToken ?? 0);
    if (!this.#hasCommitted(tokensAbove) && this.#leap === undefined) {
      const what = `node ${nodeId} may have started from a copy, so new tokens leap`;
      log(`${what}; see docs/operate/backup.md`, { peer: nodeId, tokensAbove }, 'warn');
    }
    for (const partition of partitions) partition.raiseLostToken(tokensAbove);
  }

  /** Called every tick, during a turn. */
  tick(): void {
    if (!this.#isWaiting) return this.#maybeEndLeap();
    this.#tickCount += 1;
    this.#decide();
    this.#decideCopies();
    if (!this.#isWaiting || this.#tickCount !== 3 * patienceTicks) return;
    const asked = new Set([...this.#others, ...this.#heldCopies.flatMap(otherVotersOf)]);
    const silent = [...asked].filter((id) => !this.#answers.has(id));
    const what =
      this.#held.length > 0
        ? 'granting nothing until a majority of the nodes has accepted the data of this one'
        : 'the data folder is a copy, so this node waits for the others, which may know more';
    const advice =
      'start them; if they are gone, see docs/operate/recover.md#a-node-is-not-accepted';
    const { log, findLastError } = this.#options;
    const nodes = silent.map((nodeId) => ({ nodeId, lastError: findLastError?.(nodeId) }));
    log(`${what}; ${advice}`, { waitingFor: silent.join(), ...lastErrorsField(nodes) }, 'warn');
  }

  /**
   * An accepted copy is the original from now on. Nothing accepts a moving copy, except the commit
   * of its leap.
   */
  #maybeEndLeap(): void {
    const leap = this.#leap;
    if (leap === undefined) return;
    if (this.#hasCommitted(leap.lostToken)) this.#leap = undefined;
    if (this.#isMarked || (this.#leap !== undefined && !leap.awaitsAcceptance)) return;
    this.#isMarked = true;
    // Nothing waits for the mark: without it, the next start only leaps once more.
    void leap.markOriginal();
  }

  #hasCommitted(token: Token): boolean {
    return this.#options.partitions.every(({ keyspace }) => keyspace.committed.lastToken >= token);
  }

  #decide(): void {
    const answers = this.#answersOf(this.#others);
    const allAnswers = [...answers, ...this.#answersOf(this.#learners)];
    const isComplete = allAnswers.length === this.#others.length + this.#learners.length;
    const mayCount = isComplete || this.#tickCount >= patienceTicks;
    const held: Partition[] = [];
    for (const partition of this.#held) {
      const { id, raft } = partition;
      const verdicts = allAnswers.map((answer) => verdictOf(answer, partition));
      const acceptCount = 1 + answers.filter((it) => verdictOf(it, partition) === 'accepts').length;
      const isAhead = verdicts.includes('leads') || verdicts.includes('knows more');
      if (!raft.isOnlyVoter) raft.holdElections(false);
      else if (mayCount && !isAhead && 2 * acceptCount > 1 + this.#others.length) {
        raft.holdElections(false);
        raft.campaign();
        this.#options.onProgress();
      } else held.push(partition);
      if (!isComplete || !raft.isOnlyVoter || !isAhead || verdicts.includes('leads')) continue;
      const what = `another node has later entries of partition ${id} than this, its only voter`;
      const advice =
        'this data folder must be an old copy. Nothing is lost: stop all nodes, and restore the ' +
        'folder of that node, as in docs/operate/recover.md#a-majority-is-lost-for-good';
      this.#held = [];
      return this.#options.onRejected?.(
        new FencepostError('NOT_ACCEPTED', `${what}, so ${advice}`),
      );
    }
    this.#held = held;
  }

  #decideCopies(): void {
    this.#heldCopies = this.#heldCopies.filter((partition) => {
      const voters = otherVotersOf(partition);
      const answers = this.#answersOf(voters);
      const ends = answers.map((each) =>
        typeof each === 'string' ? undefined : each[partition.id],
      );
      const hasOriginal = ends.some((end) => end?.isVoter === true && end.copyToken === 0);
      const isBehind = answers.some((answer) => verdictOf(answer, partition) === 'leads');
      const isAccepted = !isBehind && (hasOriginal || answers.length === voters.length);
      const isHeld = !isAccepted && partition.raft.leader === NO_REPLICA;
      partition.raft.holdElections(isHeld);
      return isHeld;
    });
  }

  #answersOf(nodeIds: readonly number[]): readonly Answer[] {
    return [...this.#answers].filter(([id]) => nodeIds.includes(id)).map(([, answer]) => answer);
  }
}

function otherVotersOf({ raft: { configuration, self } }: Partition): readonly number[] {
  return configuration.voters.map(nodeOf).filter((nodeId) => nodeId !== nodeOf(self));
}

/** `leads`: the peer can win an election, after which this node catches up like any follower. */
function verdictOf(
  answer: Answer,
  { id, raft }: Partition,
): 'accepts' | 'undecided' | 'leads' | 'knows more' {
  if (typeof answer === 'string') return answer === 'new' || id === 0 ? 'accepts' : 'undecided';
  const end = answer[id];
  if (end === undefined) return 'undecided';
  const order = end.lastTerm - raft.lastTerm || end.lastIndex - raft.lastIndex;
  if (order <= 0) return 'accepts';
  if (end.isVoter) return 'leads';
  // An only voter sends no entry before it has written it. But an earlier leader may have left a
  // learner ahead.
  const isOwnTerm = end.lastTerm === raft.term && raft.votedFor === raft.self;
  return isOwnTerm || end.lastTerm > raft.term ? 'knows more' : 'accepts';
}

/**
 * Returns the role of each node, by the whole log, which isn't applied yet. A node that only
 * `--peers` names may have become a voter since.
 */
function rolesOf(
  meta: Partition,
  { peers, listedNodeIds = [] }: AcceptanceOptions,
): ReadonlyMap<number, Member['role']> {
  const roles = new Map(membersOf(meta.keyspace.committed).map((it) => [it.nodeId, it.role]));
  for (const { kind, payload } of meta.raft.findEntriesAfter(meta.appliedIndex, Infinity) ?? []) {
    for (const effect of kind === 'effects' ? decodeEffects(payload) : []) {
      const member = effect.kind === 'put' ? findMemberIn(effect.lease) : undefined;
      if (member !== undefined) roles.set(member.nodeId, member.role);
    }
  }
  const told = [...(roles.size === 0 ? peers.keys() : []), ...listedNodeIds];
  for (const nodeId of told) if (!roles.has(nodeId)) roles.set(nodeId, 'voter');
  return roles;
}
