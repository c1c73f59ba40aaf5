/**
 * The health of a node, as another node or the node itself sees it (`cluster/health.ts`). Each
 * state has the text that explains it to an operator.
 */
export const nodeStates = {
  up: 'acknowledges entries in time',
  connecting: 'is connecting',
  'slow-disk': 'has a much slower disk than the others',
  'stalled-disk': 'has a disk that does not complete writes in time',
  lagging: 'does not acknowledge entries in time',
  diverged: 'has different data than the majority',
  'one-way': 'is connected in only one direction',
  down: 'does not answer',
} as const;

export type NodeState = keyof typeof nodeStates;

export function describeNode(nodeId: number, state: NodeState): string {
  const advice = state === 'diverged' ? ` (run "fencepost cluster replace ${nodeId}")` : '';
  return `node ${nodeId} ${nodeStates[state]}${advice}`;
}

/** Whether messages get through in both directions, apart from a short interruption. */
export function isReachable(state: NodeState): boolean {
  return state !== 'down' && state !== 'one-way';
}

/** Whether clients may be sent to the node. */
export function isUsable(state: NodeState): boolean {
  return isReachable(state) && !['stalled-disk', 'lagging', 'diverged'].includes(state);
}
