import {
  type ClusterView,
  hasNoData,
  hasOnePartition,
  noDataText,
} from '../commands/server/cluster-view.ts';
import { describeNode } from '../commands/server/node-state.ts';
import type { Backend } from '../http/types.ts';
import type { RunningNode } from '../node/node.ts';

/**
 * Returns the checks of `/readyz` for a node that has its data. During a rolling update, Kubernetes
 * stops the next node as soon as this one is ready, so it must be able to replace that one: after a
 * start, it isn't ready until it has caught up with all partitions and votes in them.
 */
export function readinessOf(node: RunningNode, cluster: () => ClusterView): Backend['checks'] {
  let joining = '';
  const join = async (): Promise<void> => {
    joining = await findReplicaProblem(node);
    if (joining !== '') setTimeout(join, joinRetryMs).unref();
  };
  if (node.view !== undefined) {
    joining = lagging;
    void join();
  }
  return () => {
    const view = cluster();
    const groups = view.groups();
    const state = view.nodes().find(({ nodeId }) => nodeId === view.self)?.state;
    const unserved = groups.filter(({ isServed }) => !isServed);
    const isLeaderless = unserved.every(({ leader }) => leader === 0);
    const lack = isLeaderless ? 'no leader' : 'no leader that completes the commands of this node';
    const subject = hasOnePartition(groups)
      ? 'the cluster has'
      : `${unserved.length} of ${groups.length} partitions have`;
    const isOutside = hasNoData(groups) && groups.every(({ leader }) => leader === 0);
    return {
      ...(isOutside && { cluster: noDataText(view.self) }),
      ...(state === 'diverged' && { data: describeNode(view.self, state) }),
      leaders: unserved.length === 0 ? '' : `${subject} ${lack}`,
      replicas: state === 'lagging' ? lagging : joining,
      disk: state === 'stalled-disk' ? 'the disk is not completing writes' : '',
    };
  };
}

const lagging = 'this node has not caught up with the others yet';
const joinRetryMs = 1_000;

/** Returns '' if the node has caught up, and votes unless it is meant to be a learner. */
async function findReplicaProblem(node: RunningNode): Promise<string> {
  const failures = await node.catchUp();
  if (failures.length > 0) return lagging;
  const { partitions, view } = node;
  const self = view?.nodes().find(({ nodeId }) => nodeId === view.self);
  if ((self?.requestedRole ?? self?.role) === 'learner') return '';
  const votes = partitions.every(({ raft }) => raft.configuration.voters.includes(raft.self));
  return votes ? '' : 'this node is still becoming a voter';
}
