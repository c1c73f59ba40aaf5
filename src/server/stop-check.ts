import type { Logger } from 'pino';
import { LineLimiter } from '../base/line-limiter.ts';
import {
  type ClusterGroup,
  type ClusterNode,
  type ClusterView,
  nameNodes,
  tlsProblemsOf,
} from '../commands/server/cluster-view.ts';
import type { Backend } from '../http/types.ts';

/**
 * Returns the checks of `/stopz`. The server logs a failed one, because Kubernetes doesn't show the
 * output of a hook that is waiting.
 */
export function stopChecksOf(cluster: () => ClusterView, log: Logger): Backend['checks'] {
  const limiter = new LineLimiter(() => performance.now());
  return () => {
    const reason = findReasonToStay(cluster());
    if (reason !== undefined && limiter.admit('stopz', reason) !== undefined) {
      log.warn(`this node should not stop yet: ${reason}`);
    }
    return { majority: reason ?? '' };
  };
}

/** Returns why a partition would lose its working majority, or this node, by a restart. */
export function findReasonToStay(
  view: Pick<ClusterView, 'self' | 'nodes' | 'groups'>,
): string | undefined {
  const { self } = view;
  const nodes = view.nodes();
  for (const group of view.groups()) {
    const { voters, learners, unreachable } = group;
    // Fewer than three members can never spare one, so waiting wouldn't help. Learners count,
    // because Kubernetes replaces the old pod of a growing cluster before the last promotion.
    if (new Set([...voters, ...learners]).size < 3) continue;
    const working = voters.filter((id) => !unreachable.includes(id));
    const others = working.filter((id) => id !== self);
    if (!canElect(working, group, nodes) || canElect(others, group, nodes)) continue;
    const cause =
      2 * others.length > voters.length
        ? "the other nodes don't reach each other"
        : `${nameNodes([...new Set([...unreachable, ...learners])])} can't vote`;
    return `the majority needs node ${self}, because ${cause}`;
  }
  if (view.groups().every((group) => canRejoin(self, group, nodes))) return undefined;
  return `node ${self} couldn't rejoin, because ${tlsProblemsOf(nodes).join('; ')}`;
}

/** Returns whether the certificates would let a restarted node connect to a majority. */
function canRejoin(self: number, { voters }: ClusterGroup, nodes: readonly ClusterNode[]): boolean {
  const fails = (from: number, to: number): boolean =>
    nodes.some(({ nodeId, tlsFailures }) => nodeId === from && tlsFailures?.has(to));
  const lostCount = voters.filter((id) => fails(self, id) || fails(id, self)).length;
  return lostCount === 0 || 2 * lostCount < voters.length;
}

/** Returns whether one of these nodes reaches enough of them to lead the group. */
function canElect(
  nodeIds: readonly number[],
  { voters }: ClusterGroup,
  nodes: readonly ClusterNode[],
): boolean {
  return nodes
    .filter(({ nodeId }) => nodeIds.includes(nodeId))
    .map(({ unreached }) => nodeIds.filter((id) => !unreached.includes(id)))
    .some((reached) => 2 * reached.length > voters.length);
}
