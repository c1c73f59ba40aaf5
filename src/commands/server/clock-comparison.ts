import { formatDuration } from '../../base/duration-text.ts';
import { timing } from '../../base/timing.ts';
import { type ClusterNode, nameNodes } from './cluster-view.ts';

/** A node whose clock hasn't been measured is in neither list. */
export interface ClockComparison {
  /** The nodes whose clocks agree, if they are a majority of the measured ones. */
  readonly trustedIds: readonly number[];
  /** The other nodes. Without a majority, any clock may be the wrong one. */
  readonly suspectIds: readonly number[];
  /** Undefined if all clocks agree. */
  readonly warning: string | undefined;
}

type MeasuredNode = Pick<ClusterNode, 'nodeId' | 'clockOffsetMs'>;

/** Compares each clock with the median, so that a node with a wrong clock names itself too. */
export function compareClocks(nodes: readonly MeasuredNode[]): ClockComparison {
  const clocks = distancesFromMedian(nodes);
  const differing = clocks.filter(({ aheadMs }) => Math.abs(aheadMs) > timing.clockOffsetMsMax);
  const agreeingIds = idsOf(clocks.filter((clock) => !differing.includes(clock)));
  if (differing.length === 0)
    return { trustedIds: agreeingIds, suspectIds: [], warning: undefined };
  const facts = differing.map(({ nodeId, aheadMs }) => {
    const distance = `${formatDuration(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead of' : 'behind'}`;
    return `the clock of node ${nodeId} is ${distance} the time on ${nameNodes(agreeingIds)}`;
  });
  const advice = 'see docs/operate/token-safety.md#if-a-clock-differs';
  if (agreeingIds.length > differing.length) {
    const warning = [...facts, advice].join('; ');
    return { trustedIds: agreeingIds, suspectIds: idsOf(differing), warning };
  }
  const warning = [...facts, 'any of these clocks may be wrong', advice].join('; ');
  return { trustedIds: [], suspectIds: idsOf(clocks), warning };
}

/**
 * Returns what node `self` must add to its wall clock to get the majority's time; 0 if its clock is
 * one of the majority's.
 *
 * @param previousMs the last result for the same wall clock
 */
export function clockCorrectionMs(
  nodes: readonly MeasuredNode[],
  { self, previousMs }: { readonly self: number; readonly previousMs: number },
): number {
  const { trustedIds } = compareClocks(nodes);
  // Suppose that one of the two correct nodes stops. No majority is left, but the time must not
  // jump back to the wrong clock. So the node then follows the clocks that it has agreed with.
  const followed = nodes.filter(({ nodeId, clockOffsetMs = Number.POSITIVE_INFINITY }) =>
    trustedIds.length > 1
      ? trustedIds.includes(nodeId)
      : Math.abs(clockOffsetMs - previousMs) <= timing.clockOffsetMsMax,
  );
  if (idsOf(followed).includes(self)) return 0;
  const offsetMs = findMedianOffsetMs(followed) ?? previousMs;
  return Math.abs(offsetMs - previousMs) > timing.clockJitterMs ? Math.round(offsetMs) : previousMs;
}

/** Describes the peers' token warnings. Any node may lead after a loss, so each clock counts. */
export function findPeerTokenWarning(
  nodes: readonly ClusterNode[],
  self: number,
): string | undefined {
  const ids = idsOf(
    nodes.filter(({ nodeId, hasTokenWarning }) => hasTokenWarning && nodeId !== self),
  );
  if (ids.length === 0) return undefined;
  // After a grant by a leader with a fast clock, the warnings come from the correct nodes.
  if (compareClocks(nodes).trustedIds.some((id) => ids.includes(id))) {
    const advice = 'see docs/operate/token-safety.md#if-the-protection-is-off';
    const cause = 'tokens are ahead of the time on most nodes';
    return `${cause}, so the clock gives no protection against a loss of data; ${advice}`;
  }
  return `the clock of ${nameNodes(ids)} gives tokens no protection; see the log there`;
}

function distancesFromMedian(
  nodes: readonly MeasuredNode[],
): readonly { readonly nodeId: number; readonly aheadMs: number }[] {
  const medianMs = findMedianOffsetMs(nodes) ?? 0;
  return nodes.flatMap(({ nodeId, clockOffsetMs }) =>
    clockOffsetMs === undefined ? [] : { nodeId, aheadMs: clockOffsetMs - medianMs },
  );
}

function findMedianOffsetMs(nodes: readonly MeasuredNode[]): number | undefined {
  const offsets = nodes.flatMap(({ clockOffsetMs }) => clockOffsetMs ?? []);
  offsets.sort((left, right) => left - right);
  return offsets[Math.floor((offsets.length - 1) / 2)];
}

function idsOf(nodes: readonly { readonly nodeId: number }[]): readonly number[] {
  return nodes.map(({ nodeId }) => nodeId);
}
