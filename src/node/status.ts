import { splitAddress } from '../base/address.ts';
import { protocolVersions } from '../base/versions.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { publicClusterId } from '../cluster/cluster-identity.ts';
import { type DiskTimes, isStalled } from '../cluster/health-report.ts';
import { isInAnyConfiguration } from '../cluster/membership.ts';
import { compareClocks, findPeerTokenWarning } from '../cluster/peer-clocks.ts';
import type { UsersFileState } from '../commands/server/cluster-view.ts';
import {
  type ClusterGroup,
  type ClusterNode,
  type ClusterNodeRole,
  type ClusterView,
  slotRangeOf,
} from '../commands/server/cluster-view.ts';
import type { KindCounts } from '../keyspace/key-kind.ts';
import { LockCounts } from '../keyspace/lock-history.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA, nodeOf, type ReplicaId } from '../raft/types.ts';
import type { Router } from '../routing/router.ts';
import { DiskCounts } from '../store/log-writer.ts';
import type { PeerCounts } from '../transport/peer-connection.ts';
import type { MemoryStatus } from './memory.ts';
import { findOverloadMs, type QueueStatus } from './overload.ts';

/** The state of one partition on this node. */
export interface PartitionStatus {
  readonly id: number;
  readonly ready: boolean;
  readonly term: number;
  readonly lastIndex: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly lastToken: number;
  readonly leaseCount: number;
  readonly kindCounts: KindCounts;
  /** 0 unless this node leads the partition. */
  readonly stuckCount: number;
  /** The time since the recovery period began; undefined if none is running. */
  readonly recoveringMs?: number | undefined;
  /** See `findRecoveryLeftMs`. */
  readonly recoveryLeftMs?: number | undefined;
  /** Replies waiting for a commit or a read round. */
  readonly waitingCount: number;
  readonly counts: Partition['counts'];
}

interface DatabaseStatus {
  readonly db: number;
  readonly keyCount: number;
  readonly expiringCount: number;
}

/** The state of this node's log. */
interface LogStatus {
  readonly segmentCount: number;
  /** Turns whose write or sync is in flight. */
  readonly turnsInFlight: number;
  /** The approximate number of bytes that a restart would replay. */
  readonly bytesSinceCheckpoint: number;
  /** Checkpoints written since the start. */
  readonly checkpointCount: number;
}

/** Counters since the start. They cover all partitions, but only while this node leads them. */
export interface KeyCountStatus {
  readonly hitCount: number;
  readonly missCount: number;
  readonly expiredCount: number;
}

export interface NodeStatus {
  readonly log: LogStatus;
  readonly memory: MemoryStatus;
  readonly partitions: readonly PartitionStatus[];
  /** Databases that contain keys, ordered by number. */
  readonly databases: readonly DatabaseStatus[];
  readonly keyCounts: KeyCountStatus;
  /** The clients that wait for locks of the partitions that this node leads. */
  readonly waiting: Router['waiting'];
  readonly queue: QueueStatus;
  readonly lockCounts: LockCounts;
  readonly diskCounts: DiskCounts;
  readonly diskTimes: DiskTimes;
  /** Undefined for a single node. */
  readonly peerCounts: PeerCounts | undefined;
  /** See `RunningNode.tokenWarning`. */
  readonly tokenWarning?: string | undefined;
  readonly scriptCount: number;
  readonly scriptBytes: number;
}

/** Returns the current state of the partitions. Counts only committed leases. */
export function statusOf(
  partitions: readonly Partition[],
  measured: Pick<
    NodeStatus,
    | 'log'
    | 'memory'
    | 'waiting'
    | 'queue'
    | 'diskCounts'
    | 'diskTimes'
    | 'peerCounts'
    | 'tokenWarning'
  >,
): NodeStatus {
  const meta = partitions[0]?.keyspace;
  return {
    ...measured,
    partitions: partitions.map(partitionStatus),
    databases: databaseStatuses(partitions),
    keyCounts: keyCountStatus(partitions),
    // All partitions with locks share these.
    lockCounts: partitions[1]?.keyspace.history.counts ?? new LockCounts(),
    scriptCount: meta?.scriptCount ?? 0,
    scriptBytes: meta?.scriptBytes ?? 0,
  };
}

/** The status of a node that has no data yet. */
export const emptyStatus = statusOf([], {
  log: { segmentCount: 0, turnsInFlight: 0, bytesSinceCheckpoint: 0, checkpointCount: 0 },
  memory: {
    usedBytes: 0,
    dataBytes: 0,
    connectionBytes: 0,
    clusterBytesMax: 0,
    heapBytes: 0,
    heapBytesMax: 0,
  },
  waiting: { count: 0, longestMs: 0 },
  queue: { delayMs: 0, overloadedMs: 0 },
  diskCounts: new DiskCounts(),
  diskTimes: { waitedMs: 0, typicalMs: 0, peakMs: 0 },
  peerCounts: undefined,
});

function partitionStatus(partition: Partition): PartitionStatus {
  const { id, ready, raft, keyspace, appliedIndex, waitingCount, counts } = partition;
  const { committed } = keyspace;
  let leaseCount = 0;
  // Partition 0 contains only the cluster's own data.
  const databaseCount = id === 0 ? 0 : committed.databaseCount;
  for (let db = 0; db < databaseCount; db += 1) leaseCount += committed.size(db);
  const { term, lastIndex, commitIndex } = raft;
  const { lastToken } = committed;
  const log = { term, lastIndex, commitIndex, appliedIndex, lastToken };
  const kindCounts = committed.kindCounts();
  const stuckCount = ready ? partition.policies.doctor.stuck.reportedCount : 0;
  const { recoveringMs } = partition;
  const recovery = { recoveringMs, recoveryLeftMs: findRecoveryLeftMs(partition) };
  const locks = { leaseCount, kindCounts, stuckCount };
  return { id, ready, ...log, ...locks, ...recovery, waitingCount, counts };
}

/**
 * Returns the time until the first minute of a recovery period is over, and the period allows all
 * requests that it has refused. Only the leader knows that.
 */
export function findRecoveryLeftMs(partition: Partition): number | undefined {
  const { ready, policies, keyspace, recoveringMs } = partition;
  const refusals = ready ? policies.recovery.findRefusals(keyspace) : undefined;
  if (refusals === undefined || recoveringMs === undefined) return undefined;
  return Math.max(0, refusals.dueMs - refusals.beginMs - recoveringMs);
}

function databaseStatuses(partitions: readonly Partition[]): readonly DatabaseStatus[] {
  const databaseCount = partitions[0]?.keyspace.committed.databaseCount ?? 0;
  const databases: DatabaseStatus[] = [];
  for (let db = 0; db < databaseCount; db += 1) {
    let keyCount = 0;
    let expiringCount = 0;
    for (const { id, keyspace } of partitions) {
      // Partition 0 contains only the cluster's own data.
      if (id === 0) continue;
      keyCount += keyspace.committed.size(db);
      expiringCount += keyspace.committed.expiringCount(db);
    }
    if (keyCount > 0) databases.push({ db, keyCount, expiringCount });
  }
  return databases;
}

function keyCountStatus(partitions: readonly Partition[]): KeyCountStatus {
  let hitCount = 0;
  let missCount = 0;
  let expiredCount = 0;
  for (const { id, keyspace } of partitions) {
    if (id === 0) continue;
    hitCount += keyspace.counts.hitCount;
    missCount += keyspace.counts.missCount;
    expiredCount += keyspace.counts.expiredCount;
  }
  return { hitCount, missCount, expiredCount };
}

/** Returns the cluster as this node sees it, for commands to report. */
export function clusterView(options: {
  readonly clusterId: string;
  readonly nodeId: number;
  readonly cluster: Cluster;
  readonly partitions: readonly Partition[];
}): ClusterView {
  const { clusterId, nodeId, cluster, partitions } = options;
  return {
    enabled: true,
    clusterId: publicClusterId(clusterId),
    self: nodeId,
    get protocolVersion() {
      return cluster.protocolVersion;
    },
    get voterCount() {
      return Math.min(...partitions.map(({ raft }) => raft.configuration.voters.length));
    },
    predecessors: () => cluster.predecessors,
    clockCorrectionMs: () => cluster.clocks.correctionMs,
    clockWarnings: (nodes) => ({
      clockWarning: compareClocks(nodes).warning,
      peerTokenWarning: findPeerTokenWarning(nodes, nodeId),
    }),
    nodes: () => nodesOf(cluster, partitions, nodeId),
    groups: () => partitions.map((partition) => groupOf(partition, cluster, partitions.length - 1)),
    blockingReasons: (id) => {
      const partition = partitions[id];
      return partition === undefined ? [] : cluster.reasonsToWait(partition);
    },
  };
}

function nodesOf(
  cluster: Cluster,
  partitions: readonly Partition[],
  self: number,
): readonly ClusterNode[] {
  const recorded = new Map(cluster.members.map(({ nodeId, role }) => [nodeId, role]));
  // Hide removed nodes even though this node stays connected to them for a moment.
  const isThere = (nodeId: number): boolean =>
    recorded.get(nodeId) !== 'removed' ||
    isInAnyConfiguration(partitions, (id) => nodeOf(id) === nodeId);
  return [...cluster.peers]
    .filter(([nodeId]) => isThere(nodeId))
    .sort(([left], [right]) => left - right)
    .map(([nodeId, peerAddress]): ClusterNode => {
      const hello = nodeId === self ? cluster.hello() : cluster.helloOf(nodeId);
      const { host, port } = hello?.clientAddress
        ? splitAddress(hello.clientAddress)
        : { host: '', port: 0 };
      const role = roleOf(nodeId, partitions);
      // Until the founders are recorded, all peers are meant to vote.
      const requestedRole = recorded.size === 0 ? 'voter' : recorded.get(nodeId);
      return {
        nodeId,
        peerAddress,
        clientHost: host,
        clientPort: port,
        clientTlsPort: hello?.clientTlsPort,
        redlockPort: hello?.redlockPort,
        state: cluster.health.stateOf(nodeId),
        isDisputed: cluster.comparison.disputedIds.includes(nodeId),
        unreached: cluster.health.unreachedBy(nodeId),
        lastError: cluster.findLastError(nodeId),
        tlsFailures: cluster.health.findTlsFailures(nodeId),
        oldNodes: cluster.health.findOldNodes(nodeId),
        overloadMs: cluster.health.findOverloadMs(nodeId),
        usersFile: cluster.health.findUsersFileState(nodeId),
        settings: cluster.settings.of(nodeId),
        clockOffsetMs: cluster.clocks.findOffsetMs(nodeId),
        hasTokenWarning: cluster.health.hasTokenWarning(nodeId),
        version: cluster.health.findVersion(nodeId),
        role,
        requestedRole: requestedRole === role ? undefined : requestedRole,
      };
    });
}

function roleOf(nodeId: number, partitions: readonly Partition[]): ClusterNodeRole {
  const voting = partitions.filter(({ raft }) =>
    raft.configuration.voters.some((id) => nodeOf(id) === nodeId),
  );
  if (voting.length === partitions.length) return 'voter';
  return voting.length === 0 ? 'learner' : 'mixed';
}

function groupOf(partition: Partition, cluster: Cluster, partitionCount: number): ClusterGroup {
  const { id, raft, appliedIndex } = partition;
  const { health } = cluster;
  const { configuration, leader, role, term, commitIndex, lastIndex } = raft;
  return {
    partition: id,
    leader: leader === NO_REPLICA ? 0 : nodeOf(leader),
    owner: cluster.ownerOf(partition),
    isServed: health.serves(partition),
    role,
    term,
    commit: commitIndex,
    applied: appliedIndex,
    last: lastIndex,
    voters: nodeIdsOf(configuration.voters),
    unreachable: nodeIdsOf(
      configuration.voters.filter((voter) => !health.acknowledges(partition, voter)),
    ),
    learners: nodeIdsOf(configuration.learners),
    outgoing: nodeIdsOf(configuration.outgoing),
    ...slotRangeOf(id, partitionCount),
  };
}

function nodeIdsOf(ids: readonly ReplicaId[]): readonly number[] {
  return [...new Set(ids.map(nodeOf))].sort((left, right) => left - right);
}

/** The node ID of a node that isn't part of a cluster. */
const singleNodeId = 1;

/**
 * Describes a single node as a cluster of one that leads every partition. Clients see it as a
 * standalone server.
 */
export function singleNodeView(
  status: () => NodeStatus,
  version?: string,
  usersFileState?: () => UsersFileState | undefined,
): ClusterView {
  const self: ClusterNode = {
    nodeId: singleNodeId,
    peerAddress: '',
    clientHost: '',
    clientPort: 0,
    state: 'up',
    unreached: [],
    clockOffsetMs: 0,
    role: 'voter',
    version,
  };
  return {
    enabled: false,
    clusterId: '',
    self: singleNodeId,
    protocolVersion: protocolVersions.current,
    voterCount: 1,
    nodes: () => {
      const { diskTimes, queue } = status();
      const state = isStalled(diskTimes) ? 'stalled-disk' : 'up';
      return [{ ...self, state, usersFile: usersFileState?.(), overloadMs: findOverloadMs(queue) }];
    },
    groups: () => {
      const { partitions } = status();
      return partitions.map((partition) => singleNodeGroup(partition, partitions.length - 1));
    },
    blockingReasons: () => [],
  };
}

/**
 * Reports the applied index as the commit index: a single node applies entries in the turn in which
 * they are committed.
 */
function singleNodeGroup(
  { id, ready, term, appliedIndex, lastIndex }: PartitionStatus,
  partitionCount: number,
): ClusterGroup {
  return {
    partition: id,
    leader: ready ? singleNodeId : 0,
    owner: singleNodeId,
    isServed: ready,
    role: ready ? 'leader' : 'candidate',
    term,
    commit: appliedIndex,
    applied: appliedIndex,
    last: lastIndex,
    voters: [singleNodeId],
    unreachable: [],
    learners: [],
    outgoing: [],
    ...slotRangeOf(id, partitionCount),
  };
}
