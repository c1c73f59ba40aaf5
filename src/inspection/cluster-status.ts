/** The state of a cluster as seen by one of its nodes (`FENCEPOST STATUS`). */
export interface ClusterStatus {
  /** The ID of the cluster; `none` for a single node. */
  readonly cluster: string;
  /** The ID of the node that replied. */
  readonly node: string;
  /** `ok`, or what is wrong. */
  readonly state: string;
  readonly nodes: readonly StatusFields[];
  readonly partitions: readonly StatusFields[];
  /** The settings that must be the same on all nodes but aren't, with the nodes' values. */
  readonly differingSettings: readonly { readonly name: string; readonly values: string }[];
  /** Why the clock gives tokens no protection against a loss of data. */
  readonly tokenWarning?: string;
  /** Names the nodes whose clocks differ from the others'. */
  readonly clockWarning?: string;
  /** Names the nodes whose users file differs from the cluster's users, or is unreadable. */
  readonly usersWarning?: string | undefined;
  /** Names the nodes in `preferred-leaders` that aren't voters. */
  readonly leadersWarning?: string;
  /** Names the nodes on which requests wait so long that leases can be lost. */
  readonly overloadWarning?: string;
  /** Describes the recovery period, in which the server refuses some new locks. */
  readonly recoveryWarning?: string;
  /** The clusters that this one has replaced, as `CLUSTER@HOST:PORT` for each of their members. */
  readonly predecessors?: readonly string[];
  /** The peer addresses at which nodes of those clusters are still running. */
  readonly oldNodes?: readonly string[];
}

/** The fields of a node or partition by name, including its `id`. */
type StatusFields = Readonly<Record<string, string | undefined>>;

export function clusterStatusOf(reply: unknown): ClusterStatus {
  const status = new Map(readPairs(reply));
  const listOf = (name: string): readonly string[] => String(status.get(name)).split(',');
  return {
    cluster: String(status.get('cluster')),
    node: String(status.get('node')),
    state: String(status.get('state')),
    nodes: readPairs(status.get('nodes')).map(readLine),
    partitions: readPairs(status.get('partitions')).map(readLine),
    differingSettings: readPairs(status.get('differing-settings')).map(([name, values]) => ({
      name,
      values: String(values),
    })),
    ...(status.has('token-warning') && { tokenWarning: String(status.get('token-warning')) }),
    ...(status.has('clock-warning') && { clockWarning: String(status.get('clock-warning')) }),
    ...(status.has('users-warning') && { usersWarning: String(status.get('users-warning')) }),
    ...(status.has('leaders-warning') && { leadersWarning: String(status.get('leaders-warning')) }),
    ...(status.has('overload-warning') && {
      overloadWarning: String(status.get('overload-warning')),
    }),
    ...(status.has('recovery-warning') && {
      recoveryWarning: String(status.get('recovery-warning')),
    }),
    ...(status.has('predecessors') && { predecessors: listOf('predecessors') }),
    ...(status.has('old-nodes') && { oldNodes: listOf('old-nodes') }),
  };
}

/** Returns everything that an operator should know in addition to the state. */
export function warningsOf(status: ClusterStatus): readonly string[] {
  const { differingSettings, partitions } = status;
  const blockedChanges = partitions.flatMap(({ id, waiting }) => {
    // Partition 0 stores no locks.
    const subject = partitions.length <= 2 ? 'the cluster' : `partition ${id}`;
    return waiting === undefined ? [] : `${subject} can't change its members yet: ${waiting}`;
  });
  return [
    findRedlockWarning(status),
    ...new Set(blockedChanges),
    ...differingSettings.map(({ name, values }) => `${name} differs: ${values}`),
    status.recoveryWarning,
    status.overloadWarning,
    status.clockWarning,
    status.tokenWarning,
    status.usersWarning,
    status.leadersWarning,
  ].filter((text) => text !== undefined);
}

function findRedlockWarning({ nodes }: ClusterStatus): string | undefined {
  const voters = nodes.filter(({ role }) => role !== 'learner');
  const missing = voters.filter(({ redlock }) => !redlock).map(({ id }) => `node ${id}`);
  if (missing.length === 0 || missing.length === voters.length) return undefined;
  const reason = 'every node must be running with --redlock-port';
  return `the list for Redlock libraries lacks ${missing.join(' and ')}; ${reason}`;
}

/** A node, as the HTTP API and `cluster status --json` show it. */
interface NodeSummary {
  readonly id: number;
  readonly peerAddress: string;
  readonly clientAddress: string;
  readonly state: string;
  readonly role: string;
  readonly leads: number;
  /** Null if the node is unreachable. */
  readonly version: string | null;
  /** Only for Redlock libraries. Absent if the node isn't known to have that port. */
  readonly redlockAddress?: string;
}

export function nodeSummaryOf(node: StatusFields): NodeSummary {
  const { id, peer = '', client = '', state = '', role = '', leads, version = 'unknown' } = node;
  return {
    id: Number(id),
    peerAddress: peer,
    clientAddress: client,
    state,
    role,
    leads: Number(leads),
    version: version === 'unknown' ? null : version,
    ...(node.redlock !== undefined && { redlockAddress: node.redlock }),
  };
}

/** Reads a map, which RESP2 transmits as a list of names and values. */
export function readPairs(reply: unknown): readonly (readonly [string, unknown])[] {
  if (!Array.isArray(reply)) return [];
  return reply.flatMap((name, at) => (at % 2 === 0 ? [[String(name), reply[at + 1]]] : []));
}

/** Reads a line such as `node1` with the value `peer=10.0.0.1:17379,state=up`. */
function readLine([name, line]: readonly [string, unknown]): StatusFields {
  const fields = String(line).split(',');
  return Object.fromEntries([
    ['id', name.replace(/^[a-z]+/, '')],
    ...fields.map((field) => [field.replace(/=.*/, ''), field.replace(/^[^=]*=/, '')]),
  ]);
}
