import type { Loss } from './checker.ts';

/*
 * The documented cases in which the nodes forget grants. They follow from the operator's actions
 * alone, never from what the nodes report. All but the first may give a lock a second holder.
 *
 *   recovered      The cluster was restored or started over, or each node with an old folder knows
 *                  that it was copied or repaired. The nodes must wait for the old holders.
 *   given up       A majority of the nodes has old copies or none, but not all of them know that.
 *                  Locks granted after the copy are forgotten, but tokens must still grow.
 *   unnoticeable   The same, but no node of that majority can know: each is empty, was rolled back
 *                  in place by a volume snapshot, or still has the folder of a replaced cluster.
 *                  Tokens may repeat.
 *   early vote     One node was rolled back without knowing it while another was stopped, so it may
 *                  vote before a leader's heartbeat proves the loss. Only grants that some node may
 *                  have lacked are excused.
 *   two copies     Two copies of a cluster run at the same time, and neither knows the other's
 *                  grants.
 *
 * With clock-based tokens, tokens must grow in all of these cases but the last. A wrong clock
 * excuses a token only together with one of them: see `checker.ts`.
 */

/** The origin of a folder that the operator has replaced, until the cluster is healthy again. */
export type Origin =
  | { readonly kind: 'empty' }
  | {
      /** `noticeable`: restored, repaired, copied with `cp`, or at new addresses. */
      readonly kind: 'noticeable' | 'snapshot' | 'left behind';
      /** What the folder itself shows. A snapshot at new addresses shows nothing. */
      readonly evidence?: 'restore' | 'copy' | undefined;
      readonly clusterId: string;
      /** The folder contains all earlier grants. */
      readonly completeUntilMs: number;
      /** The members at the time of the copy. */
      readonly members: readonly number[];
    };

export interface Situation {
  /** By node id. Nodes that have their own, current folder are missing. */
  readonly origins: ReadonlyMap<number, Origin>;
  /** The last time at which all members had all grants. */
  readonly healthyAtMs: number;
  /** The cluster that was healthy then. */
  readonly clusterId: string;
  /** The nodes that have been stopped since then. */
  readonly stopped: ReadonlySet<number>;
  readonly nowMs: number;
}

/** Returns what the nodes may forget when one of them starts in this situation. */
export function lossesIn(situation: Situation): readonly (Loss & { clusterId: string })[] {
  const { origins, healthyAtMs, stopped, nowMs: untilMs } = situation;
  return [...origins].flatMap(([id, origin]) => {
    if (origin.kind === 'empty' || origin.kind === 'left behind') return [];
    const { clusterId, members, completeUntilMs: fromMs } = origin;
    const allies = members.flatMap((member) => {
      const other = origins.get(member);
      return other?.kind === 'empty' || other?.clusterId === clusterId ? [other.kind] : [];
    });
    const unaware = allies.filter((kind) => kind !== 'noticeable');
    const isMajority = ({ length }: readonly unknown[]): boolean => 2 * length > members.length;
    const losses: Loss[] = [];
    const old = members.flatMap((member) => {
      const other = origins.get(member);
      return other?.kind !== 'empty' && other?.clusterId === clusterId ? [other.evidence] : [];
    });
    const areCopies = !old.includes(undefined);
    const kind = origin.evidence === 'restore' || areCopies ? 'recovered' : 'given up';
    if (isMajority(allies)) losses.push({ kind, fromMs, untilMs });
    if (origin.kind === 'snapshot' && isMajority(unaware)) {
      losses.push({ kind: 'unnoticeable', fromMs, untilMs });
    }
    const isOtherStopped = members.some((other) => other !== id && stopped.has(other));
    // One copy and a lagging node can elect a leader.
    if (
      !(isMajority(allies) && !areCopies) &&
      clusterId === situation.clusterId &&
      isOtherStopped
    ) {
      losses.push({ kind: areCopies ? 'recovered' : 'early vote', fromMs: healthyAtMs, untilMs });
    }
    return losses.map((loss) => ({ ...loss, clusterId }));
  });
}
