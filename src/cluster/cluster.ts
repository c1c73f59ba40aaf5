import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { protocolVersions } from '../base/versions.ts';
import { preferredIdsOf } from '../commands/server/cluster-view.ts';
import type { Partition } from '../partition/partition.ts';
import { incarnationOf, NO_REPLICA, nodeOf, type ReplicaId, replicaOf } from '../raft/types.ts';
import type { PeerHello, Refusal } from '../transport/handshake.ts';
import type { LinkDirection, TransportOptions } from '../transport/types.ts';
import { Acceptance, type AcceptanceOptions } from './acceptance.ts';
import { AddressBook, type AddressBookOptions } from './address-book.ts';
import { refusalOf, sortedPeers } from './admission.ts';
import { Claims } from './claims.ts';
import type { IncarnationMarks } from './cluster-identity.ts';
import { type ControlMessage, encodeControl } from './control-message.ts';
import { Copies, type CopiesOptions, type PendingLeap } from './copies.ts';
import { Health, type HealthOptions } from './health.ts';
import {
  findRelief,
  formatReplica,
  groupOf,
  isFit,
  preferredLeader,
  successor,
  transferTarget,
  transferToSuccessor,
  wouldReturn,
} from './leadership.ts';
import { LeftOutNodes, type LeftOutNotice } from './left-out.ts';
import { MemberMemories, type MemberMemory } from './member-memory.ts';
import {
  findAssignment,
  findMember,
  isLastVoter,
  keepRecord,
  type Member,
  membersOf,
  recordMember,
} from './member-record.ts';
import {
  MemberSettings,
  type MemberSettingsOptions,
  type SharedSettings,
} from './member-settings.ts';
import {
  type CatchUp,
  isInAnyConfiguration,
  type MembershipStep,
  nextMembership,
  RecordCheck,
} from './membership.ts';
import { PeerClocks, type PeerClocksOptions } from './peer-clocks.ts';
import { PeerQuestions, type PeerQuestionsOptions } from './peer-questions.ts';
import { OldNodes, predecessorsOf } from './predecessors.ts';
import { Probation } from './probation.ts';
import { SettingChanges } from './setting-changes.ts';
import { type ComparisonOptions, StateComparison } from './state-comparison.ts';

/**
 * Manages membership and leadership: tracks the peers, changes the members of the partitions that
 * this node leads, and transfers leadership to the preferred nodes.
 *
 * About once a second, the leader of each partition compares its configuration with the member
 * record and proposes the next step. A new leader continues where the previous one stopped.
 */
export class Cluster {
  readonly health: Health;
  readonly comparison: StateComparison;
  readonly clocks: PeerClocks;
  readonly settings: MemberSettings;
  readonly settingChanges: SettingChanges | undefined;
  readonly questions: PeerQuestions;
  readonly leftOut: LeftOutNodes;
  readonly oldNodes: OldNodes;
  readonly copies: Copies;
  readonly #options: ClusterDependencies;
  readonly #addresses: AddressBook;
  readonly #acceptance: Acceptance;
  readonly #claims: Claims | undefined;
  readonly #recordCheck: RecordCheck | undefined;
  readonly #memories: MemberMemories | undefined;
  /** The leader that an operator chose for each partition. */
  readonly #pins = new Map<number, { readonly nodeId: number; readonly untilMs: number }>();
  readonly #startMs: number;
  /** When the preferred leader last led, by partition. */
  readonly #ledMs = new Map<number, number>();
  readonly #probations: readonly Probation[];
  #draining = false;
  #reportedDelayMs = 0;

  constructor(options: ClusterDependencies) {
    this.#options = options;
    this.oldNodes = new OldNodes({ ...options, predecessors: () => this.predecessors });
    this.health = new Health({ ...options, oldNodes: () => this.oldNodes.running });
    this.comparison = new StateComparison(options, this.health);
    this.clocks = new PeerClocks(options, this);
    this.settings = new MemberSettings(options, this);
    this.leftOut = new LeftOutNodes(options, this);
    this.questions = new PeerQuestions(options, this);
    this.#addresses = new AddressBook(options);
    this.#acceptance = new Acceptance(options);
    this.copies = new Copies(options);
    this.#probations = options.partitions.map((partition) => this.#createProbation(partition));
    const [meta] = options.partitions;
    this.#startMs = options.monotonicMs();
    if (meta === undefined) return;
    const pass = (request: ControlMessage): void => this.#sendToLeader(meta, request);
    const { nodeId, memoryBytesMax: ownBytesMax, onProgress } = options;
    this.#memories = new MemberMemories({ nodeId, meta, ownBytesMax, pass, onProgress });
    const members = this.settings;
    this.settingChanges = new SettingChanges({ ...options, meta, members, pass }, this);
    const isAlive = (id: number): boolean => this.health.stateOf(id) !== 'down';
    this.#claims = new Claims({ meta, isAlive, pass, onProgress });
    this.#recordCheck = new RecordCheck(meta, options.catchUpWithMeta);
  }

  get nodeId(): number {
    return this.#options.nodeId;
  }

  get predecessors(): readonly string[] {
    return predecessorsOf(this.#options.partitions[0]?.keyspace.committed);
  }

  get members(): readonly Member[] {
    const meta = this.#options.partitions[0];
    return meta === undefined ? [] : membersOf(meta.keyspace.committed);
  }

  /**
   * Whether the cluster has the maximum number of nodes. The number is limited because a hello
   * lists all nodes.
   */
  get full(): boolean {
    return this.members.filter(({ role }) => role !== 'removed').length >= limits.peerCountMax;
  }

  /** The member with the smallest `maxmemory`. */
  get smallestMemory(): MemberMemory | undefined {
    return this.#memories?.smallest;
  }

  get peers(): ReadonlyMap<number, string> {
    return this.#addresses.peers;
  }

  /** Returns the hello that this node sends to its peers. */
  hello(): PeerHello {
    const { clusterId, nodeId, incarnation, partitions, ...options } = this.#options;
    return {
      clusterId,
      nodeId,
      incarnation,
      protocolVersions,
      partitionCount: partitions.length - 1,
      peers: sortedPeers(this.peers).slice(0, limits.peerCountMax),
      clientAddress: options.clientAddress(this.peers.get(nodeId)),
      clientTlsPort: options.clientTlsPort,
      redlockPort: options.redlockPort,
    };
  }

  /** Returns why a link to or from a peer is down. */
  findLastError(nodeId: number): string | undefined {
    return this.#options.findLastError?.(nodeId);
  }

  /** Returns the last hello received from a peer. */
  helloOf(nodeId: number): PeerHello | undefined {
    return this.health.helloOf(nodeId);
  }

  /**
   * The latest protocol version that every member supports. A member that hasn't connected since
   * this node started counts with the oldest one.
   */
  get protocolVersion(): number {
    const { oldest, current } = protocolVersions;
    const others = [...this.peers.keys()].filter((nodeId) => nodeId !== this.nodeId);
    const versions = others.map((id) => this.helloOf(id)?.protocolVersions.current ?? oldest);
    return Math.min(current, ...versions);
  }

  /** Whether a member is alive at an address other than `address`. */
  isElsewhere(nodeId: number, address: string): boolean {
    const member = this.members.find((each) => each.nodeId === nodeId);
    const isAlive = this.health.stateOf(nodeId) !== 'down';
    return member !== undefined && member.address !== address && isAlive;
  }

  /**
   * Returns the node that clients should use for the partition, or 0 if it is unknown.
   *
   * That is the leader. But if the preferred leader has lost its role only recently, for example
   * during a restart, it keeps the slots: it soon gets its role back, and until then it forwards
   * commands. Clients such as Redisson reconnect whenever slots move, and may miss the release of a
   * lock if that happens twice in a row.
   */
  ownerOf({ id, raft }: Partition): number {
    const preferred = preferredLeader(
      { id, configuration: raft.configuration },
      this.#preferredIds,
    );
    const nodeId = nodeOf(preferred);
    // The preferred leader may have led until this node started.
    const awayMs = this.#options.monotonicMs() - (this.#ledMs.get(id) ?? this.#startMs);
    const returns = this.#spreadsLeaders && awayMs < timing.leaderReturnMs;
    const keeps = returns && this.health.isConnected(preferred);
    return keeps && this.health.isSteady(nodeId, timing.acceptMs) ? nodeId : nodeOf(raft.leader);
  }

  /** With a single partition for data, leadership stays where it is, and slots rarely move. */
  get #spreadsLeaders(): boolean {
    return this.#options.partitions.length > 2;
  }

  get #preferredIds(): readonly number[] {
    return preferredIdsOf(this.#options.settings?.read());
  }

  accept(hello: PeerHello): Refusal | undefined {
    const { partitions } = this.#options;
    const [meta] = partitions;
    const self = this.hello();
    const elsewhere = this.#addresses.refusalOf(hello, self);
    if (elsewhere !== undefined) return elsewhere;
    const refusal = refusalOf(hello, {
      self,
      members: this.members,
      assignment: meta && findAssignment(meta.keyspace.committed, hello.nodeId),
      takesPart: isInAnyConfiguration(
        partitions,
        (id) => id === replicaOf(hello.nodeId, hello.incarnation),
      ),
    });
    if (refusal !== undefined) this.#claims?.enqueue(hello, refusal);
    if (refusal !== undefined && refusal.isTemporary !== true) return refusal;
    this.#acceptance.meet(hello, self);
    if (hello.waiting !== undefined) this.copies.noteEmpty(hello.nodeId);
    return refusal;
  }

  linkUp(hello: PeerHello, direction: LinkDirection): void {
    if (direction === 'incoming') this.#addresses.addCaller(hello);
    if (hello.waiting === undefined) this.health.linkUp(hello, direction);
    this.settings.linkUp(hello.nodeId);
    this.leftOut.linkUp(hello.nodeId);
    if (hello.waiting !== undefined) return;
    if (direction === 'incoming') this.copies.forget(hello.nodeId);
    this.#options.sendControl(hello.nodeId, encodeControl(this.#logsReport()));
  }

  linkDown(nodeId: number, direction: LinkDirection): void {
    this.health.linkDown(nodeId, direction);
    if (direction === 'incoming') this.copies.forget(nodeId);
  }

  /** Called every tick. */
  tick(): void {
    this.#acceptance.tick();
    if (this.copies.tick()) this.#sendToAll(this.#logsReport());
    this.#claims?.tick();
    this.settingChanges?.check();
    this.questions.tick();
    this.leftOut.tick();
    this.comparison.tick();
    for (const partition of this.#options.partitions) {
      if (partition.hasDiverged && this.#handOver(partition)) this.#options.onProgress();
    }
  }

  /** Updates this node's health, and hands over the partitions that another node serves better. */
  checkHealth(): void {
    this.health.check({ isPeriodic: true });
    this.comparison.check([...this.peers.keys()]);
    for (const partition of this.#options.partitions) {
      const { id, ready, raft } = partition;
      if (raft.leader === NO_REPLICA || raft.transferring) continue;
      this.#probations[id]?.noteLeader(nodeOf(raft.leader));
      if (!ready) continue;
      const relief = findRelief(groupOf(partition), this.health);
      if (relief === undefined || !raft.transferLeadership(relief.to)) continue;
      const details = { partition: id, to: nodeOf(relief.to) };
      this.#options.log(`transferring leadership, because ${relief.reason}`, details);
      this.#options.onProgress();
    }
  }

  /** Compares the partitions with the member record. Called about once a second. */
  maintain(): void {
    this.#addresses.update(this.members);
    const [meta] = this.#options.partitions;
    const incarnationOf = (nodeId: number): number => this.health.incarnationOf(nodeId);
    const founders = sortedPeers(this.#options.peers);
    const record = { members: this.members, founders, incarnationOf };
    if (meta?.ready === true) keepRecord(meta.keyspace, record);
    this.#memories?.check(this.members);
    this.settings.check();
    this.#recordCheck?.check(this.#options.partitions);
    const members = this.members;
    for (const partition of this.#options.partitions) {
      const { id, raft } = partition;
      if (
        raft.leader ===
        preferredLeader({ id, configuration: raft.configuration }, this.#preferredIds)
      ) {
        this.#ledMs.set(id, this.#options.monotonicMs());
      }
      if (!partition.ready || raft.transferring) continue;
      if (this.#recordCheck?.isCurrent(partition)) this.#changeMembers(partition, members);
      else if (this.#recordCheck?.hasTimedOut(partition)) transferToSuccessor(partition);
      // A transfer may have just started above.
      if (this.#draining || raft.transferring) continue;
      this.#transferToPreferred(partition, members);
    }
  }

  /** Returns why the partition's members don't match the record yet, one reason per replica. */
  reasonsToWait(partition: Partition): readonly string[] {
    return this.#planFor(partition, this.members).waitsFor.map((id) => {
      const node = `node ${nodeOf(id)}`;
      if (this.health.isConnected(id)) return `${node} is catching up`;
      const isReplaced = this.health.incarnationOf(nodeOf(id)) > incarnationOf(id);
      return isReplaced ? `${node} lost its data` : `${node} is unreachable`;
    });
  }

  /** Handles a control message from another node. */
  control(message: ControlMessage): void {
    switch (message.kind) {
      case 'member':
        return this.setMember(message);
      case 'claim':
        return this.#claims?.assign(message);
      case 'maxmemory':
        return this.#memories?.record(message);
      case 'settings':
        this.settings.receive(message);
        return this.settingChanges?.check();
      case 'settings-proposal':
        return this.settingChanges?.record(message);
      case 'question':
        return this.questions.answer(message);
      case 'answer':
        return this.questions.receive(message);
      case 'clock-probe':
        return this.clocks.answer(message);
      case 'clock-reading':
        return this.clocks.receive(message);
      case 'left-out':
        return this.#options.onLeftOut?.(message);
      case 'logs':
        this.#acceptance.receive(message.nodeId, message.ends);
        return this.copies.receive(message.nodeId, message.ends);
      case 'health':
        return this.health.receive(message.nodeId, message.report);
      case 'delay':
        return this.#options.onDelay?.(message.nodeId, message.delayMs);
      case 'replace':
        return this.comparison.replace(message.incarnation);
      case 'transfer':
        return this.#pinAndTransfer(message.partition, message.nodeId);
      default:
        return assertNever(message);
    }
  }

  /** Updates the member record, or forwards the request to the leader of partition 0. */
  setMember(request: Extract<ControlMessage, { kind: 'member' }>): void {
    const [meta] = this.#options.partitions;
    if (meta === undefined) return;
    if (!meta.ready) return this.#sendToLeader(meta, request);
    // Wait for the founders to be recorded. A record with only the new node would replace them.
    if (this.members.length === 0) return;
    const known = findMember(meta.keyspace, request.nodeId);
    const isMember = known !== undefined && known.role !== 'removed';
    if (!isMember && (request.role !== 'learner' || this.full)) return;
    if (request.role === 'removed' && isLastVoter(meta.keyspace, this.members, request.nodeId))
      return;
    // Reject a mistyped address: it would disconnect a working member.
    const moves = isMember && request.address !== '';
    if (moves && this.isElsewhere(request.nodeId, request.address)) return;
    const address = request.address === '' ? (known?.address ?? '') : request.address;
    const incarnation = known?.incarnation ?? 0;
    // Adding an existing voter again must not demote it.
    const role = request.role === 'learner' && isMember ? known.role : request.role;
    recordMember(meta.keyspace, { nodeId: request.nodeId, role, incarnation, address });
    this.#options.onProgress();
  }

  /** Transfers leadership to a node and tells every peer to keep it there. */
  transfer(partition: number, nodeId: number): void {
    this.#pinAndTransfer(partition, nodeId);
    this.#sendToAll({ kind: 'transfer', partition, nodeId });
  }

  /** Tells a diverged node to give up its data. */
  replace(nodeId: number, incarnation: number): void {
    if (nodeId === this.nodeId) this.comparison.replace(incarnation);
    else this.#options.sendControl(nodeId, encodeControl({ kind: 'replace', nodeId, incarnation }));
  }

  /** Reports to the leaders how long requests have been waiting here, and once that none is. */
  reportDelay(delayMs: number): void {
    if (delayMs + this.#reportedDelayMs === 0) return;
    this.#reportedDelayMs = delayMs;
    this.#sendToAll({ kind: 'delay', nodeId: this.nodeId, delayMs });
  }

  /**
   * Transfers leadership of all partitions away from this node. Returns true once it leads none.
   */
  drain(): boolean {
    this.#draining = true;
    const led = this.#options.partitions.filter((partition) => this.#handOver(partition));
    this.#options.onProgress();
    return led.length === 0;
  }

  /** Returns whether this node leads the partition, and another one is about to take over. */
  #handOver(partition: Partition): boolean {
    const { raft } = partition;
    if (!raft.isLeader) return false;
    const find = (mayBe: (nodeId: number) => boolean): ReplicaId | undefined =>
      successor(groupOf(partition), (id) => mayBe(nodeOf(id)));
    const target =
      find((id) => isFit(this.health, id) && this.#preferredIds.includes(id)) ??
      find((id) => isFit(this.health, id)) ??
      find((id) => this.health.stateOf(id) !== 'diverged');
    if (target !== undefined && !raft.transferring) raft.transferLeadership(target);
    return target !== undefined;
  }

  #pinAndTransfer(id: number, nodeId: number): void {
    const partition = this.#options.partitions[id];
    if (partition === undefined) return;
    const untilMs = this.#options.monotonicMs() + limits.leaderPinMs;
    this.#pins.set(id, { nodeId, untilMs });
    const { raft } = partition;
    const target = raft.configuration.voters.find((voter) => nodeOf(voter) === nodeId);
    if (!partition.ready || target === undefined || target === raft.self) return;
    raft.transferLeadership(target);
    this.#options.onProgress();
  }

  /** Returns the node that an operator chose to lead the partition. */
  #pinOf(partition: number): number | undefined {
    const pin = this.#pins.get(partition);
    return pin === undefined || this.#options.monotonicMs() > pin.untilMs ? undefined : pin.nodeId;
  }

  #logsReport(): ControlMessage {
    return { kind: 'logs', nodeId: this.nodeId, ends: this.copies.logEnds };
  }

  #sendToAll(message: ControlMessage): void {
    const body = encodeControl(message);
    for (const peer of this.peers.keys()) {
      if (peer !== this.nodeId) this.#options.sendControl(peer, body);
    }
  }

  /** Sends a request to the partition's leader. It is lost if there is none, so callers retry. */
  #sendToLeader({ raft }: Partition, request: ControlMessage): void {
    const leader = raft.leader === NO_REPLICA ? this.#options.nodeId : nodeOf(raft.leader);
    if (leader !== this.#options.nodeId) this.#options.sendControl(leader, encodeControl(request));
  }

  #changeMembers(partition: Partition, members: readonly Member[]): void {
    const { raft } = partition;
    const { next } = this.#planFor(partition, members);
    if (next === undefined) return;
    if (raft.configuration.voters.includes(raft.self) && !next.voters.includes(raft.self)) {
      // Let the next leader remove this node, so that requests in flight here get a definite reply.
      const target = successor(groupOf(partition), (id) => next.voters.includes(id));
      if (target !== undefined && raft.transferLeadership(target))
        return this.#options.onProgress();
    }
    const index = partition.proposeConfiguration(next);
    if (typeof index !== 'number') return;
    const [voters, learners] = [next.voters, next.learners].map((ids) => ids.map(formatReplica));
    const { id } = partition;
    this.#options.log('changing the members', { partition: id, voters, learners });
    this.#options.onProgress();
  }

  #planFor({ raft }: Partition, members: readonly Member[]): MembershipStep {
    const progress = raft.progress();
    const isReady = (id: ReplicaId): boolean => {
      if (id === raft.self) return true;
      if (!this.health.isConnected(id)) return false;
      // Only the leader tracks the replication progress of the others.
      if (!raft.isLeader) return raft.configuration.voters.includes(id);
      const peer = progress.find((each) => each.id === id);
      return peer?.isActive === true && peer.isCaughtUp;
    };
    const recordedIncarnationOf = (nodeId: number) => this.#incarnationOf(nodeId, members);
    const { configuration } = raft;
    return nextMembership({ configuration, recordedIncarnationOf, isReady }, members);
  }

  /**
   * Returns the recorded incarnation of a node. An incarnation known only from a hello must not
   * vote yet: if the node lost its data again before the incarnation was recorded, it could reuse
   * it and vote twice.
   */
  #incarnationOf(nodeId: number, members: readonly Member[]): number | undefined {
    const heard = this.health.incarnationOf(nodeId);
    if (nodeId === this.#options.nodeId) return heard;
    const recorded = members.find((member) => member.nodeId === nodeId)?.incarnation ?? 0;
    return recorded === 0 || heard > recorded ? undefined : recorded;
  }

  #createProbation(partition: Partition): Probation {
    const { id } = partition;
    return new Probation({
      partition: id,
      monotonicMs: this.#options.monotonicMs,
      log: this.#options.log,
      wouldReturn: (change) =>
        wouldReturn({ id, configuration: partition.raft.configuration }, change, {
          pinnedTo: this.#pinOf(id),
          preferredIds: this.#preferredIds,
          hasOnePartition: !this.#spreadsLeaders,
        }),
    });
  }

  #transferToPreferred(partition: Partition, members: readonly Member[]): void {
    const staying = new Set(
      members.filter(({ role }) => role === 'voter').map(({ nodeId }) => nodeId),
    );
    if (staying.size === 0) return;
    const preferredIds = this.#preferredIds;
    const pinnedTo = this.#pinOf(partition.id);
    const probation = this.#probations[partition.id];
    const target = transferTarget(groupOf(partition), {
      self: this.#options.nodeId,
      stays: (nodeId) => staying.has(nodeId),
      pinnedTo,
      preferredIds,
      hasOnePartition: !this.#spreadsLeaders,
      isSteady: (id) =>
        isFit(this.health, id) &&
        this.health.isSteady(id, timing.steadyMs) &&
        (id === pinnedTo || probation?.isOver(id) === true) &&
        this.comparison.trusts(id, partition) &&
        // A node with another list could pass the partition back.
        preferredIdsOf(this.settings.of(id)).join() === preferredIds.join(),
    });
    if (target === undefined) return;
    // The target may fail before this node has seen it lead.
    probation?.noteLeader(nodeOf(target));
    // Drop the pin after one transfer. A node that missed it would transfer the partition back, and
    // the two would alternate.
    if (pinnedTo === nodeOf(target)) this.#pins.delete(partition.id);
    partition.raft.transferLeadership(target);
    this.#options.onProgress();
  }
}

/** The identity and settings of a cluster node, determined at startup. */
export interface ClusterStart {
  readonly clusterId: string;
  readonly nodeId: number;
  readonly incarnation: number;
  readonly peers: ReadonlyMap<number, string>;
  readonly marks: IncarnationMarks;
  /** See `AddressBookOptions`. */
  readonly isMoving?: boolean;
  /** See `AcceptanceOptions`. */
  readonly listedNodeIds?: readonly number[];
  /** See `CopiesOptions`. */
  readonly leap?: PendingLeap | undefined;
  readonly listen: TransportOptions['listen'];
  readonly openPort?: TransportOptions['openPort'];
  readonly secret: Buffer | undefined;
  readonly tls?: TransportOptions['tls'];
  readonly clientAddress: (peerAddress?: string) => string;
  readonly clientTlsPort?: number | undefined;
  readonly redlockPort?: number | undefined;
}

/** The dependencies of `Cluster`. */
export interface ClusterDependencies
  extends AcceptanceOptions,
    AddressBookOptions,
    ComparisonOptions,
    CopiesOptions,
    HealthOptions {
  readonly clusterId: string;
  /** The `host:port` that clients connect to. */
  readonly clientAddress: (peerAddress?: string) => string;
  readonly clientTlsPort?: number | undefined;
  readonly redlockPort?: number | undefined;
  /** The `maxmemory` of this node, in bytes. */
  readonly memoryBytesMax: () => number;
  readonly settings?: SharedSettings | undefined;
  readonly masterNames?: MemberSettingsOptions['masterNames'];
  readonly readWallMs?: PeerClocksOptions['readWallMs'];
  readonly startId?: PeerClocksOptions['startId'];
  readonly onSuspended?: PeerClocksOptions['onSuspended'];
  readonly answerOf?: PeerQuestionsOptions['answerOf'];
  readonly onLeftOut?: ((notice: LeftOutNotice) => void) | undefined;
  /** Receives the report of another node; see `reportDelay`. */
  readonly onDelay?: (nodeId: number, delayMs: number) => void;
  readonly catchUpWithMeta: CatchUp;
  /** Called after a proposal. */
  readonly onProgress: () => void;
}
