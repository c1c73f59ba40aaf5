import { assert, FencepostError } from '../base/errors.ts';
import { lastErrorsField } from '../base/last-error.ts';
import type { Log } from '../base/log.ts';
import { timing } from '../base/timing.ts';
import { decodeEffects } from '../keyspace/effect.ts';
import type { Partition } from '../partition/partition.ts';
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
 */

/** The end of a replica's log. */
export interface LogEnd {
  readonly lastTerm: number;
  readonly lastIndex: number;
  /** Whether the replica is a voter, by its own configuration. */
  readonly isVoter: boolean;
  /** 0, unless the replica may be a copy whose leap is pending. New tokens must be above this. */
  readonly copyToken: number;
  /** Whether the replica is a voter and a copy (`copies.ts`). */
  readonly hasLostLeases?: boolean;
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

/** Holds back the elections of partitions that start with this node as only voter. */
export class Acceptance {
  readonly #options: AcceptanceOptions;
  /** The other nodes that are meant to vote. */
  readonly #others: readonly number[];
  readonly #learners: readonly number[];
  readonly #answers = new Map<number, Answer>();
  #held: readonly Partition[];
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
    for (const { raft } of this.#held) raft.holdElections('only voter', true);
  }

  get #isWaiting(): boolean {
    return this.#held.length > 0;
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
  }

  /** Called every tick, during a turn. */
  tick(): void {
    if (!this.#isWaiting) return;
    this.#tickCount += 1;
    this.#decide();
    if (!this.#isWaiting) return;
    logSilence(this.#options, {
      what: 'granting nothing until a majority of the nodes has accepted the data of this one',
      silentIds: this.#others.filter((id) => !this.#answers.has(id)),
      tickCount: this.#tickCount,
    });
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
      assert(acceptCount <= 1 + this.#others.length, 'only voters accept, and each of them once');
      const isAhead = verdicts.includes('leads') || verdicts.includes('knows more');
      if (!raft.isOnlyVoter) raft.holdElections('only voter', false);
      else if (mayCount && !isAhead && 2 * acceptCount > 1 + this.#others.length) {
        raft.holdElections('only voter', false);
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

  #answersOf(nodeIds: readonly number[]): readonly Answer[] {
    return [...this.#answers].filter(([id]) => nodeIds.includes(id)).map(([, answer]) => answer);
  }
}

/** Names the nodes whose answers this one lacks, once, after three seconds. */
export function logSilence(
  { log, findLastError }: Pick<AcceptanceOptions, 'log' | 'findLastError'>,
  wait: {
    readonly what: string;
    readonly silentIds: readonly number[];
    readonly tickCount: number;
  },
): void {
  const { what, silentIds, tickCount } = wait;
  if (tickCount !== 3 * patienceTicks) return;
  const advice = 'start them; if they are gone, see docs/operate/recover.md#a-node-is-not-accepted';
  const nodes = silentIds.map((nodeId) => ({ nodeId, lastError: findLastError?.(nodeId) }));
  log(`${what}; ${advice}`, { waitingFor: silentIds.join(), ...lastErrorsField(nodes) }, 'warn');
}

/** Returns whether the peer is a voter with a longer log, which can win an election instead. */
export function leadsOver(end: LogEnd, partition: Partition): boolean {
  return end.isVoter && isAheadOf(end, partition);
}

function isAheadOf({ lastTerm, lastIndex }: LogEnd, { raft }: Partition): boolean {
  return (lastTerm - raft.lastTerm || lastIndex - raft.lastIndex) > 0;
}

/** `leads`: the peer can win an election, after which this node catches up like any follower. */
function verdictOf(
  answer: Answer,
  partition: Partition,
): 'accepts' | 'undecided' | 'leads' | 'knows more' {
  const { id, raft } = partition;
  if (typeof answer === 'string') return answer === 'new' || id === 0 ? 'accepts' : 'undecided';
  const end = answer[id];
  if (end === undefined) return 'undecided';
  if (!isAheadOf(end, partition)) return 'accepts';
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
