import { timing } from '../base/timing.ts';
import type { UsersFileState } from '../commands/server/cluster-view.ts';
import { isReachable, type NodeState } from '../commands/server/node-state.ts';
import { type Interest, interests } from '../partition/interest.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA, nodeOf, type ReplicaId, replicaOf } from '../raft/types.ts';
import type { PeerHello } from '../transport/handshake.ts';
import type { LinkDirection, TlsReport } from '../transport/types.ts';
import { encodeControl } from './control-message.ts';
import { type DiskState, type DiskTimes, type HealthReport, isStalled } from './health-report.ts';
import { LagWatch } from './laggards.ts';

export interface HealthOptions {
  readonly nodeId: number;
  readonly incarnation: number;
  readonly partitions: readonly Partition[];
  /** The monotonic time in whole milliseconds. */
  readonly monotonicMs: () => number;
  /** The monotonic time of the last message from a node; undefined if there was none. */
  readonly lastHeardMs: (nodeId: number) => number | undefined;
  readonly diskTimes: () => DiskTimes;
  /** See `RunningNode.tokenWarning`. */
  readonly tokenWarning?: (() => string | undefined) | undefined;
  /** The release of Fencepost that this node runs. */
  readonly version?: string | undefined;
  readonly usersFileState?: (() => UsersFileState | undefined) | undefined;
  readonly oldNodes?: () => readonly string[];
  readonly overloadMs?: (() => number | undefined) | undefined;
  readonly tlsReport?: () => TlsReport | undefined;
  /** Called when a peer reports that it has loaded other certificates. */
  readonly onPeerReload?: (nodeId: number) => void;
  /** Returns false if the message was dropped. */
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
}

/** This node's knowledge of a peer. */
interface Peer {
  /** The hello on the last connection that this node dialled. */
  hello: PeerHello | undefined;
  readonly links: Set<LinkDirection>;
  /** When the second link came up, or when the first one went down. */
  sinceMs: number;
  /** The peer's last report on the current incoming link. */
  report: HealthReport | undefined;
  /** This node's last report on the current dialled link. */
  sent: Buffer | undefined;
  /** Since when another node has reached the peer, but this one hasn't. */
  missedSinceMs: number | undefined;
}

/**
 * Decides the state of every node (`NodeState`). Readiness, status, discovery, metrics and the
 * choice of leaders all use it.
 *
 * A node observes its own links and disk, and as a leader the followers' acknowledgements. It
 * reports these facts to its peers, so that every node knows every sick part.
 */
export class Health {
  readonly #options: HealthOptions;
  readonly #peers = new Map<number, Peer>();
  readonly #lagWatches: readonly LagWatch[];
  #own: HealthReport = {
    disk: 'ok',
    diskPeakMs: 0,
    reached: [],
    laggards: new Map(),
    interest: 'nothing',
  };
  /** Since when this node's disk has seemed much slower than another voter's. */
  #diskSuspectSinceMs: number | undefined;
  #isDiskSlow = false;

  constructor(options: HealthOptions) {
    this.#options = options;
    this.#lagWatches = options.partitions.map(() => new LagWatch());
  }

  /** Returns the last hello received from a peer. */
  helloOf(nodeId: number): PeerHello | undefined {
    return this.#peers.get(nodeId)?.hello;
  }

  /** Returns the incarnation from the node's last hello, or 0 if it never connected. */
  incarnationOf(nodeId: number): number {
    const { nodeId: self, incarnation } = this.#options;
    return nodeId === self ? incarnation : (this.helloOf(nodeId)?.incarnation ?? 0);
  }

  stateOf(nodeId: number): NodeState {
    const link = this.#linkStateOf(nodeId);
    if (link !== 'up') return link;
    const { disk, hasDiverged } = this.#findReport(nodeId) ?? {};
    if (hasDiverged) return 'diverged';
    if (disk === 'stalled') return 'stalled-disk';
    const id = replicaOf(nodeId, this.incarnationOf(nodeId));
    if (this.#lagsAnywhere(id)) return disk === 'slow' ? 'stalled-disk' : 'lagging';
    return disk === 'slow' ? 'slow-disk' : 'up';
  }

  /** The samples of a diverged node prove nothing about the others. */
  findSamples(nodeId: number): HealthReport['samples'] {
    const report = this.#findReport(nodeId);
    return report?.hasDiverged ? undefined : report?.samples;
  }

  hasTokenWarning(nodeId: number): boolean {
    return this.#findReport(nodeId)?.hasTokenWarning === true;
  }

  findUsersFileState(nodeId: number): UsersFileState | undefined {
    return this.#findReport(nodeId)?.usersFile;
  }

  findOldNodes(nodeId: number): HealthReport['oldNodes'] {
    return this.#findReport(nodeId)?.oldNodes;
  }

  findOverloadMs(nodeId: number): number | undefined {
    return this.#findReport(nodeId)?.overloadMs;
  }

  findTlsFailures(nodeId: number): TlsReport['failures'] | undefined {
    return this.#findReport(nodeId)?.tls?.failures;
  }

  /**
   * Returns the release that a node runs. It is unknown while a link is down, because the node may
   * be restarting with another release.
   */
  findVersion(nodeId: number): string | undefined {
    if (nodeId === this.#options.nodeId) return this.#options.version;
    return this.#linkStateOf(nodeId) === 'up' ? this.#findReport(nodeId)?.version : undefined;
  }

  /** Whether both links to the replica's node work, and the node still has this incarnation. */
  isConnected(id: ReplicaId): boolean {
    const nodeId = nodeOf(id);
    const isLinked = this.#linkStateOf(nodeId) === 'up';
    return isLinked && replicaOf(nodeId, this.incarnationOf(nodeId)) === id;
  }

  /** Whether the replica counts towards the partition's majority: it acknowledges entries. */
  acknowledges(partition: Partition, id: ReplicaId): boolean {
    const isWriting = this.#findReport(nodeOf(id))?.disk !== 'stalled';
    return this.isConnected(id) && isWriting && !this.#laggardsOf(partition).includes(id);
  }

  /** Whether this node's commands get through: it reaches a leader that commits entries. */
  serves(partition: Partition): boolean {
    const { leader, self, configuration } = partition.raft;
    if (leader === NO_REPLICA) return false;
    if (leader === self ? !partition.ready : !isReachable(this.#linkStateOf(nodeOf(leader)))) {
      return false;
    }
    if (this.#findReport(nodeOf(leader))?.hasDiverged) return false;
    const laggards = this.#laggardsOf(partition).filter((id) => configuration.voters.includes(id));
    return laggards.length === 0 || 2 * laggards.length < configuration.voters.length;
  }

  /** Whether the node is `up`, and its links have lasted for some time. */
  isSteady(nodeId: number, msMin: number): boolean {
    const sinceMs = this.#peers.get(nodeId)?.sinceMs ?? Number.NEGATIVE_INFINITY;
    return this.stateOf(nodeId) === 'up' && this.#options.monotonicMs() - sinceMs >= msMin;
  }

  /** Returns the nodes that this one reaches, but that one doesn't. */
  unreachedBy(nodeId: number): readonly number[] {
    const reached = this.#findReport(nodeId)?.reached;
    if (reached === undefined) return [];
    return this.#own.reached.filter((other) => other !== nodeId && !reached.includes(other));
  }

  /** Whether that node has for some time reached the other one, but this node hasn't. */
  bridges(nodeId: number, to: number): boolean {
    const nowMs = this.#options.monotonicMs();
    const missedMs = nowMs - (this.#peers.get(to)?.missedSinceMs ?? nowMs);
    return missedMs >= timing.silentMs && this.#findReport(nodeId)?.reached.includes(to) === true;
  }

  linkUp(hello: PeerHello, direction: LinkDirection): void {
    const peer = this.#getPeer(hello.nodeId);
    peer.links.add(direction);
    if (peer.links.size === 2) peer.sinceMs = this.#options.monotonicMs();
    if (direction === 'incoming') return;
    peer.hello = hello;
    this.check({ isPeriodic: false });
  }

  linkDown(nodeId: number, direction: LinkDirection): void {
    const peer = this.#peers.get(nodeId);
    if (peer === undefined || !peer.links.delete(direction)) return;
    if (peer.links.size === 1) peer.sinceMs = this.#options.monotonicMs();
    if (direction === 'incoming') peer.report = undefined;
    else peer.sent = undefined;
  }

  receive(nodeId: number, report: HealthReport): void {
    const peer = this.#getPeer(nodeId);
    const hasReloaded = (report.tls?.reloadCount ?? 0) !== (peer.report?.tls?.reloadCount ?? 0);
    peer.report = report;
    if (hasReloaded) this.#options.onPeerReload?.(nodeId);
    for (const { peerInterests } of this.#options.partitions)
      peerInterests.set(nodeId, report.interest);
  }

  /**
   * Reports a first subscriber at once. The loss of the last one waits for the next `check`,
   * because some libraries subscribe for each wait.
   */
  checkInterest(): void {
    const hasGrown = interests.indexOf(this.#interest()) > interests.indexOf(this.#own.interest);
    if (hasGrown) this.check({ isPeriodic: false });
  }

  /** Updates this node's report, and sends it to the peers that don't have it yet. */
  check({ isPeriodic }: { readonly isPeriodic: boolean }): void {
    const reached = [...this.#peers.keys()].filter((id) => isReachable(this.#linkStateOf(id)));
    const times = this.#options.diskTimes();
    const laggards = isPeriodic ? this.#findLaggards() : this.#own.laggards;
    this.#own = {
      disk: this.#judgeDisk(times),
      diskPeakMs: times.peakMs,
      reached,
      laggards,
      interest: this.#interest(),
      usersFile: this.#options.usersFileState?.(),
      tls: this.#options.tlsReport?.(),
      hasDiverged: this.#options.partitions.some(({ hasDiverged }) => hasDiverged),
      samples: this.#options.partitions.map(({ samples }) => samples.finished),
      oldNodes: this.#options.oldNodes?.(),
      overloadMs: this.#options.overloadMs?.(),
      ...(this.#options.tokenWarning?.() !== undefined && { hasTokenWarning: true }),
      ...(this.#options.version !== undefined && { version: this.#options.version }),
    };
    const { nodeId: self, sendControl, monotonicMs } = this.#options;
    const body = encodeControl({ kind: 'health', nodeId: self, report: this.#own });
    for (const [nodeId, peer] of this.#peers) {
      const isMissed =
        !reached.includes(nodeId) &&
        reached.some((other) => this.#findReport(other)?.reached.includes(nodeId));
      peer.missedSinceMs = isMissed ? (peer.missedSinceMs ?? monotonicMs()) : undefined;
      const isDue = peer.links.has('dialled') && !peer.sent?.equals(body);
      if (isDue && sendControl(nodeId, body)) peer.sent = body;
    }
  }

  /** All data partitions have the same clients. */
  #interest(): Interest {
    return this.#options.partitions.at(-1)?.interest ?? 'nothing';
  }

  /** Whether this node's disk is much slower than another voter's. It may also be stalled. */
  get isDiskSlow(): boolean {
    return this.#isDiskSlow;
  }

  #linkStateOf(nodeId: number): NodeState {
    if (nodeId === this.#options.nodeId) return 'up';
    const nowMs = this.#options.monotonicMs();
    const heardMs = this.#options.lastHeardMs(nodeId);
    if (heardMs === undefined || nowMs - heardMs > timing.silentMs) return 'down';
    const peer = this.#peers.get(nodeId);
    if (peer === undefined) return 'one-way';
    if (peer.links.size < 2)
      return nowMs - peer.sinceMs > timing.silentMs ? 'one-way' : 'connecting';
    return peer.report === undefined ? 'connecting' : 'up';
  }

  /** A silent node's report may be outdated. */
  #findReport(nodeId: number): HealthReport | undefined {
    if (nodeId === this.#options.nodeId) return this.#own;
    return this.#linkStateOf(nodeId) === 'down' ? undefined : this.#peers.get(nodeId)?.report;
  }

  #laggardsOf({ id, raft }: Partition): readonly ReplicaId[] {
    return this.#findReport(nodeOf(raft.leader))?.laggards.get(id) ?? [];
  }

  /** Includes the reports of former leaders, until they are updated. */
  #lagsAnywhere(id: ReplicaId, partition?: number): boolean {
    return [this.#options.nodeId, ...this.#peers.keys()].some((nodeId) => {
      const laggards = this.#findReport(nodeId)?.laggards ?? [];
      return [...laggards].some(([at, ids]) => (partition ?? at) === at && ids.includes(id));
    });
  }

  #findLaggards(): HealthReport['laggards'] {
    const laggards = new Map<number, readonly ReplicaId[]>();
    for (const { id, raft } of this.#options.partitions) {
      if (!raft.isLeader) continue;
      const ids = this.#lagWatches[id]?.check(raft, (each) => this.#lagsAnywhere(each, id)) ?? [];
      if (ids.length > 0) laggards.set(id, ids);
    }
    return laggards;
  }

  /**
   * Compares this disk's typical write with the other disks' worst ones. If all disks become slow
   * together, a peer still seems quick until it has had something to write and its report has
   * arrived, so the difference must last. A slow disk has recovered only when its own worst write
   * is quick again.
   */
  #judgeDisk(times: DiskTimes): DiskState {
    const stalledMs = isStalled(times) ? times.waitedMs : 0;
    const wasSuspect = this.#diskSuspectSinceMs !== undefined;
    const ownMs = wasSuspect ? times.peakMs : Math.max(times.typicalMs, stalledMs);
    const voters = this.#options.partitions[0]?.raft.configuration.voters ?? [];
    const others = voters.filter(
      (id) => nodeOf(id) !== this.#options.nodeId && this.isConnected(id),
    );
    const otherMs = Math.min(
      ...others.flatMap((id) => this.#findReport(nodeOf(id))?.diskPeakMs ?? []),
    );
    const isSuspect = ownMs >= timing.diskSlowMs && ownMs > timing.diskSlowFactor * otherMs;
    const nowMs = this.#options.monotonicMs();
    // The difference began with the slow write, not with this check.
    const sinceMs = this.#diskSuspectSinceMs ?? nowMs - times.peakMs;
    this.#diskSuspectSinceMs = isSuspect ? sinceMs : undefined;
    this.#isDiskSlow = isSuspect && nowMs - sinceMs >= timing.diskSuspectMs;
    if (stalledMs > 0) return 'stalled';
    return this.#isDiskSlow ? 'slow' : 'ok';
  }

  #getPeer(nodeId: number): Peer {
    const peer = this.#peers.get(nodeId) ?? {
      hello: undefined,
      links: new Set(),
      sinceMs: this.#options.monotonicMs(),
      report: undefined,
      sent: undefined,
      missedSinceMs: undefined,
    };
    this.#peers.set(nodeId, peer);
    return peer;
  }
}
