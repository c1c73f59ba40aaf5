import { protocolVersions } from '../../../src/base/versions.ts';
import {
  type AdminRequest,
  type ClusterGroup,
  type ClusterNode,
  type ClusterView,
  slotRangeOf,
} from '../../../src/commands/server/cluster-view.ts';
import { isReachable } from '../../../src/commands/server/node-state.ts';
import { emptyStatus } from '../../../src/node/status.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { TestServer } from '../../server/test-server.ts';

export const clusterId = '0123456789abcdef0123456789abcdef';

/** Creates a node. By default, its address and port are derived from its ID. */
export function nodeOf(nodeId: number, changes: Partial<ClusterNode> = {}): ClusterNode {
  return {
    nodeId,
    peerAddress: `10.0.0.${nodeId}:17379`,
    clientHost: `10.0.0.${nodeId}`,
    clientPort: 7000 + nodeId,
    state: 'up',
    unreached: [],
    role: 'voter',
    version: '1.2.3',
    ...changes,
  };
}

/** Creates one Raft group of three voters for each leader. The first one belongs to partition 0. */
export function groupsOf(
  leaders: readonly number[],
  changes: Partial<ClusterGroup> = {},
): readonly ClusterGroup[] {
  return leaders.map((leader, partition) => ({
    partition,
    leader,
    owner: leader,
    isServed: leader !== 0,
    role: leader === 1 ? 'leader' : 'follower',
    term: 5 + partition,
    commit: 100 + partition,
    applied: 99 + partition,
    last: 101 + partition,
    voters: [1, 2, 3],
    unreachable: [],
    learners: [],
    outgoing: [],
    ...slotRangeOf(partition, leaders.length - 1),
    ...changes,
  }));
}

export function viewOf(
  groups: readonly ClusterGroup[],
  { self = 1, nodes = [nodeOf(1), nodeOf(2), nodeOf(3)] }: ViewOptions = {},
): ClusterView {
  const reasonsToWait = () => [];
  const reaches = ({ leader }: ClusterGroup) =>
    isReachable(nodes.find(({ nodeId }) => nodeId === leader)?.state ?? 'up');
  return {
    enabled: true,
    clusterId,
    self,
    protocolVersion: protocolVersions.current,
    nodes: () => nodes,
    groups: () => groups.map((group) => ({ ...group, isServed: group.isServed && reaches(group) })),
    voterCount: Math.min(...groups.map(({ voters }) => voters.length)),
    blockingReasons: reasonsToWait,
  };
}

export interface ViewOptions {
  readonly self?: number;
  readonly nodes?: readonly ClusterNode[];
}

export interface Administration {
  readonly request: AdminRequest;
  done(reply: Reply): void;
}

/** A server whose cluster is made up. It keeps FENCEPOST requests in `asked`. */
export class ClusterServer extends TestServer {
  readonly asked: Administration[] = [];
  /** If set, all FENCEPOST requests get this reply automatically. */
  answer: Reply | undefined;

  /** Without a view, the server runs as a single node. */
  constructor(view?: ClusterView, settings: Readonly<Record<string, string>> = {}) {
    const status = () => ({ ...emptyStatus, partitions: [0, 1, 2].map(partitionStatus) });
    const administer = (request: AdminRequest, done: (reply: Reply) => void): void => {
      this.asked.push({ request, done });
      const { answer } = this;
      if (answer !== undefined) setImmediate(() => done(answer));
    };
    super({ settings, reports: { status, view, administer: view && administer } });
  }
}

function partitionStatus(id: number) {
  return {
    id,
    ready: true,
    served: true,
    term: 3,
    lastIndex: 9,
    commitIndex: 8,
    appliedIndex: 8,
    lastToken: 0,
    leaseCount: 0,
    waitingCount: 0,
    stuckCount: 0,
    kindCounts: { lock: 0, counter: 0, data: 0 },
    counts: { leaderChanges: 1, proposals: 9, installedSnapshots: 0 },
  };
}
