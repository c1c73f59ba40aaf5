import { joinAddress } from '../../base/address.ts';
import type { ByteString } from '../../base/byte-string.ts';
import { formatDuration } from '../../base/duration-text.ts';
import { decodeText, quoteText } from '../../base/lossless-text.ts';
import { protocolVersions } from '../../base/versions.ts';
import { SLOT_COUNT } from '../../keyspace/slot.ts';
import { describeNode, type NodeState, nodeStates } from './node-state.ts';

/** The role of a node in the Raft groups. `mixed` means that it is a voter in only some of them. */
export type ClusterNodeRole = 'voter' | 'learner' | 'mixed';

/** What is wrong with a node's `aclfile`. `unreadable` includes a file with invalid rules. */
export type UsersFileState = 'differs' | 'unreadable';

/** A member of the cluster, as seen by this node. */
export interface ClusterNode {
  readonly nodeId: number;
  /** `host:port` for connections from other nodes. */
  readonly peerAddress: string;
  /**
   * The address for clients. It is unknown ('' and 0) until the member has sent this node a
   * message.
   */
  readonly clientHost: string;
  readonly clientPort: number;
  /** The port for clients that use TLS, if it is another one. */
  readonly clientTlsPort?: number | undefined;
  /** The port for Redlock libraries, if the node has one. */
  readonly redlockPort?: number | undefined;
  readonly state: NodeState;
  /** The IDs of the nodes that this one reaches, but the member doesn't. */
  readonly unreached: readonly number[];
  /** Why a link between this node and the member is down. */
  readonly lastError?: string | undefined;
  /** By peer, why the member couldn't open its link to that peer again. */
  readonly tlsFailures?: ReadonlyMap<number, string> | undefined;
  readonly usersFile?: UsersFileState | undefined;
  /** The peer addresses of the nodes of a replaced cluster that keep calling the member. */
  readonly oldNodes?: readonly string[] | undefined;
  /** How long the member's oldest request has waited, while it is overloaded. */
  readonly overloadMs?: number | undefined;
  /** Whether its data differs from another member's, but no majority shows which is right. */
  readonly isDisputed?: boolean;
  readonly role: ClusterNodeRole;
  /** The role that an operator has requested for the member, until the change is complete. */
  readonly requestedRole?: 'voter' | 'learner' | 'removed' | undefined;
  /** Its values of `sharedSettingNames`; undefined until its first report. */
  readonly settings?: ReadonlyMap<ByteString, ByteString> | undefined;
  /** How far the member's wall clock is ahead of this node's; undefined while that is unknown. */
  readonly clockOffsetMs?: number | undefined;
  /** Whether the member's clock gives tokens no protection. */
  readonly hasTokenWarning?: boolean;
  /** The release of Fencepost that the member runs; undefined while that is unknown. */
  readonly version?: string | undefined;
}

/**
 * The settings that decide a lock's fate, or that libraries change through any one connection. Each
 * node applies its own values, so all nodes need the same.
 */
export const sharedSettingNames = [
  'command-time-limit',
  'durability',
  'guard-locks',
  'lease-guard',
  'max-ttl',
  'notify-keyspace-events',
  'preferred-leaders',
  'tokens-above',
  'unique-owners',
] as const;

/** Returns the nodes in `preferred-leaders`. */
export function preferredIdsOf(settings: ClusterNode['settings']): readonly number[] {
  return settings?.get('preferred-leaders')?.match(/\d+/g)?.map(Number) ?? [];
}

/** A mistyped ID can't be refused at the start, because the node may be added later. */
export function findLeadersWarning(nodes: readonly ClusterNode[]): string | undefined {
  const namedIds = new Set(nodes.flatMap(({ settings }) => preferredIdsOf(settings)));
  for (const { nodeId, role } of nodes) if (role !== 'learner') namedIds.delete(nodeId);
  if (namedIds.size === 0) return undefined;
  return `preferred-leaders names ${nameNodes([...namedIds])}, but only voters can lead`;
}

/** Returns the port of a node for clients like this one, with or without TLS. */
export function portFor(
  { usesTls }: { readonly usesTls?: boolean },
  { clientPort, clientTlsPort }: ClusterNode,
): number {
  return usesTls ? (clientTlsPort ?? clientPort) : clientPort;
}

/** Returns the `host:port` of a node for a Redlock library, if the node is known to have one. */
export function findRedlockAddress({ clientHost, redlockPort }: ClusterNode): string | undefined {
  if (redlockPort === undefined) return undefined;
  return joinAddress(clientHost, redlockPort);
}

export type ClusterGroupRole = 'leader' | 'follower' | 'candidate' | 'pre-candidate' | 'learner';

/** A Raft group, as seen by the replica on this node. */
export interface ClusterGroup {
  readonly partition: number;
  /** The node ID of the leader, or 0 if it is unknown. */
  readonly leader: number;
  /** The ID of the node that clients should use, or 0 if it is unknown; see `Cluster.ownerOf`. */
  readonly owner: number;
  /** Whether this node's commands get through to a leader that commits them. */
  readonly isServed: boolean;
  /** The role of this node. */
  readonly role: ClusterGroupRole;
  readonly term: number;
  /** Log indexes of the last committed entry, the last applied entry, and the last entry. */
  readonly commit: number;
  readonly applied: number;
  readonly last: number;
  /** Node IDs. */
  readonly voters: readonly number[];
  /** Voters that don't acknowledge entries, or that have lost their data and can't vote yet. */
  readonly unreachable: readonly number[];
  readonly learners: readonly number[];
  /** The old voters during a joint configuration; otherwise empty. */
  readonly outgoing: readonly number[];
  /** The slots of the partition, or -1 for partition 0, which has none. */
  readonly firstSlot: number;
  readonly lastSlot: number;
}

/** The cluster state that commands can read. `src/node` implements this interface. */
export interface ClusterView {
  /** Whether the node was started as part of a cluster. */
  readonly enabled: boolean;
  /** 32 hexadecimal digits, or '' if there is no cluster. */
  readonly clusterId: string;
  /** The ID of this node. */
  readonly self: number;
  /**
   * The latest protocol version that every member supports. Effects of a later version must not be
   * created before the whole cluster has been upgraded.
   */
  readonly protocolVersion: number;
  /** The number of voters of the partition that has the fewest; 0 while this node has no data. */
  readonly voterCount: number;
  /** Returns the clusters that this one has replaced; see `cluster/predecessors.ts`. */
  predecessors?(): readonly string[];
  /** Returns what to add to this node's wall clock to get the time of most nodes. */
  clockCorrectionMs?(): number;
  /** Describes the wrong clocks among these nodes; see `cluster/peer-clocks.ts`. */
  clockWarnings?(nodes: readonly ClusterNode[]): {
    readonly clockWarning: string | undefined;
    readonly peerTokenWarning: string | undefined;
  };
  /** Sorted by node ID. */
  nodes(): readonly ClusterNode[];
  /** Sorted by partition, starting with partition 0. */
  groups(): readonly ClusterGroup[];
  /** Returns the reasons why a requested membership change of the partition is blocked. */
  blockingReasons(partition: number): readonly string[];
}

/** A request that concerns all nodes, such as those of FENCEPOST. */
export type AdminRequest =
  | { readonly kind: 'status'; readonly usesTls: boolean }
  | { readonly kind: 'init'; readonly tokensAbove: number; readonly startsOver: boolean }
  /** Passes shared settings that CONFIG SET has changed on to the other nodes. */
  | {
      readonly kind: 'configure';
      readonly changes: ReadonlyMap<ByteString, ByteString>;
      readonly mayWait: boolean;
    }
  /** The arguments are those of KCLIENTS. */
  | { readonly kind: 'find-connections'; readonly args: readonly ByteString[] }
  | { readonly kind: 'count-subscribers'; readonly channels: readonly ByteString[] }
  /** Starts a backup for the client with this id, or returns its next piece. */
  | {
      readonly kind: 'backup';
      readonly clientId: number;
      readonly isNext: boolean;
      readonly mayBeStale: boolean;
    }
  | { readonly kind: 'add'; readonly nodeId: number; readonly address: string }
  | { readonly kind: 'remove'; readonly nodeId: number }
  | { readonly kind: 'promote'; readonly nodeId: number }
  | { readonly kind: 'replace'; readonly nodeId: number }
  | {
      readonly kind: 'transfer';
      readonly partition: number | 'all';
      readonly nodeId: number;
    };

/** Used by tests without a cluster. */
const NO_CLUSTER: ClusterView = {
  enabled: false,
  clusterId: '',
  self: 1,
  protocolVersion: protocolVersions.current,
  voterCount: 1,
  nodes: () => [],
  groups: () => [],
  blockingReasons: () => [],
};

export interface Redundancy {
  readonly voterCount: number;
  readonly reachableCount: number;
}

/** Returns the redundancy of the partition with the most unreachable voters. */
export function redundancyOf(groups: readonly ClusterGroup[]): Redundancy {
  let worst: ClusterGroup | undefined;
  for (const group of groups) {
    if (group.unreachable.length >= (worst?.unreachable.length ?? 0)) worst = group;
  }
  const voterCount = worst?.voters.length ?? 0;
  return { voterCount, reachableCount: voterCount - (worst?.unreachable.length ?? 0) };
}

/**
 * Names sick voters, their broken links, wrong data and TLS failures, but no nodes that are down.
 */
export function problemsOf(nodes: readonly ClusterNode[]): readonly string[] {
  const voters = nodes.filter(({ role }) => role !== 'learner');
  const problems = voters.flatMap(({ nodeId, state, unreached }) => {
    const missed = voters.filter((other) => unreached.includes(other.nodeId));
    const isSick = !['up', 'connecting', 'down', 'diverged'].includes(state);
    return [
      ...(isSick ? [describeNode(nodeId, state)] : []),
      ...missed.map((other) => `node ${nodeId} does not reach node ${other.nodeId}`),
    ];
  });
  return [...problems, ...dataProblemsOf(nodes), ...tlsProblemsOf(nodes)];
}

/** Includes learners, because an operator may promote them. */
function dataProblemsOf(nodes: readonly ClusterNode[]): readonly string[] {
  const diverged = nodes.filter(({ state }) => state === 'diverged');
  const disputedIds = nodes.filter(({ isDisputed }) => isDisputed).map(({ nodeId }) => nodeId);
  if (disputedIds.length === 0)
    return diverged.map(({ nodeId, state }) => describeNode(nodeId, state));
  // A replacement could now copy wrong data.
  const problems = diverged.map(({ nodeId }) => `node ${nodeId} ${nodeStates.diverged}`);
  const advice = 'see docs/operate/recover.md#a-node-has-different-data';
  return [...problems, `${nameNodes(disputedIds)} disagree about the data (${advice})`];
}

/** Names each error once, because nodes that share a certificate all have the same. */
export function tlsProblemsOf(nodes: readonly ClusterNode[]): readonly string[] {
  const linksByError = new Map<string, readonly string[]>();
  for (const { nodeId, tlsFailures = [] } of nodes) {
    for (const [peerId, error] of tlsFailures) {
      linksByError.set(error, [...(linksByError.get(error) ?? []), `${nodeId} to ${peerId}`]);
    }
  }
  return [...linksByError].map(
    ([error, links]) => `new TLS connections fail from node ${links.join(', ')} (${error})`,
  );
}

export const overloadAdvice =
  'extensions may run too late, see docs/operate/troubleshoot.md#a-node-is-overloaded';

export function findOverloadWarning(nodes: readonly ClusterNode[]): string | undefined {
  const facts = nodes.flatMap(({ nodeId, overloadMs }) =>
    overloadMs === undefined
      ? []
      : `node ${nodeId} is overloaded: a request has waited ${formatDuration(overloadMs)}`,
  );
  return facts.length === 0 ? undefined : [...facts, overloadAdvice].join('; ');
}

/** Names ACL LOAD only with its risk, because the file may be the outdated side. */
export function findUsersWarning(nodes: readonly ClusterNode[]): string | undefined {
  const texts = {
    differs: "differs from the cluster's users",
    unreadable: 'is unreadable or invalid',
  };
  const facts = Object.entries(texts).flatMap(([state, text]) => {
    const ids = nodes.filter(({ usersFile }) => usersFile === state).map(({ nodeId }) => nodeId);
    return ids.length === 0 ? [] : `the users file of ${nameNodes(ids)} ${text}`;
  });
  if (facts.length === 0) return undefined;
  if (nodes.some(({ usersFile }) => usersFile === 'differs')) {
    facts.push(
      'update an outdated file, or run ACL LOAD on a node whose file is right, which also brings ' +
        "back that file's removed passwords",
    );
  }
  return `${facts.join('; ')}; see docs/operate/users.md#change-the-users`;
}

/**
 * Returns the shared settings in which nodes differ, each with a text such as
 * `"60" on nodes 1 and 2, "0" on node 3`. Invisible characters are escaped.
 */
export function differingSettingsOf(nodes: readonly ClusterNode[]): ReadonlyMap<string, string> {
  const differing = new Map<string, string>();
  for (const name of sharedSettingNames) {
    const idsByValue = new Map<ByteString, readonly number[]>();
    for (const { nodeId, settings } of nodes) {
      const value = settings?.get(name);
      if (value !== undefined) idsByValue.set(value, [...(idsByValue.get(value) ?? []), nodeId]);
    }
    if (idsByValue.size < 2) continue;
    const parts = [...idsByValue].map(([value, ids]) => {
      return `${quoteText(decodeText(value))} on ${nameNodes(ids)}`;
    });
    differing.set(name, parts.join(', '));
  }
  return differing;
}

/** Returns `node 1`, or `nodes 1 and 2`. */
export function nameNodes(nodeIds: readonly number[]): string {
  return `${nodeIds.length === 1 ? 'node' : 'nodes'} ${nodeIds.join(' and ')}`;
}

/** Whether the node has joined the cluster, but has not received any partition yet. */
export function hasNoData(groups: readonly ClusterGroup[]): boolean {
  return groups.length > 0 && groups.every(({ voters }) => voters.length === 0);
}

/** Explains why a node without data serves nothing. The node can't tell whether it is a member. */
export function noDataText(nodeId: number): string {
  const advice = `if it isn't a member, run "fencepost cluster add ${nodeId} host:port"`;
  return `node ${nodeId} has no data yet; ${advice}`;
}

export function clusterOf(server: { readonly cluster?: ClusterView }): ClusterView {
  return server.cluster ?? NO_CLUSTER;
}

/** Returns the slots that `partitionOfSlot` assigns to the partition. */
export function slotRangeOf(
  partition: number,
  partitionCount: number,
): Pick<ClusterGroup, 'firstSlot' | 'lastSlot'> {
  if (partition === 0) return { firstSlot: -1, lastSlot: -1 };
  const firstOf = (number: number) => Math.ceil(((number - 1) * SLOT_COUNT) / partitionCount);
  return { firstSlot: firstOf(partition), lastSlot: firstOf(partition + 1) - 1 };
}

/**
 * Returns whether all keys are in one partition. Texts for people then don't mention partitions.
 *
 * @param groups one item for each Raft group, including that of partition 0
 */
export function hasOnePartition(groups: readonly unknown[]): boolean {
  return groups.length <= 2;
}
