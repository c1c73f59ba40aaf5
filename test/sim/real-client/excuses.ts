/*
 * An excuse switches a check off, so a wide one hides bugs although every seed passes. The checkers
 * count how often they use each excuse, and a search fails if it uses one too often.
 */

/** The counts that say how often a check was due. */
type Occasions = 'callerLocks' | 'callerTimeouts' | 'callersQueued';

/** For each excuse: the occasions on which it may apply, and the largest share of them. */
const allowances = {
  /** A lock is held without a holder at the end. */
  leftByClosed: ['callerLocks', 0.02],
  leftByChosen: ['callerLocks', 0.005],
  leftInTransit: ['callerLocks', 0.02],
  /** The same after a late acquisition, in a run whose leaders remember only a few owners. */
  leftBeyondLimit: ['callerLocks', 0.001],
  /** A lease has ended while its holder was working. */
  lostToForce: ['callerLocks', 0.1],
  lostToFault: ['callerLocks', 0.03],
  lostToClose: ['callerLocks', 0.02],
  lostToMaxHold: ['callerLocks', 0.02],
  /** Another caller has got the lock while the holder's signal was quiet. */
  quietAfterForce: ['callerLocks', 0.05],
  quietWhileFrozen: ['callerLocks', 0.02],
  /** A repeated release has reported the loss of a lease that its first copy had ended. */
  releaseForgotten: ['callerLocks', 0.0002],
  /** The same in a run whose leaders remember only a few owners. */
  releaseBeyondLimit: ['callerLocks', 0.01],
  /** The doctor has blamed a caller for the delay of a fault. */
  callersBlamedForNetwork: ['callerLocks', 0.01],
  callersBlamedUnaware: ['callerLocks', 0.005],
  /** The doctor has missed a holder that outlived its lease. */
  unblamedAfterSecondGrant: ['callerLocks', 0.002],
  /** A caller in the queue was overtaken. */
  passedWithoutPlace: ['callersQueued', 0.05],
  passedWhileSilent: ['callersQueued', 0.05],
  passedAfterFailover: ['callersQueued', 0.05],
  /** A caller has timed out on a free lock. */
  timedOutInFault: ['callerTimeouts', 0.1],
} as const satisfies Record<string, readonly [Occasions, number]>;

export type Excuse = keyof typeof allowances;

export type ExcuseCounts = Record<Excuse, number>;

// The cast is safe: these are the keys of that object.
const excuses = Object.keys(allowances) as readonly Excuse[];

/** With this limit, a leader can forget an owner within one turn. */
export const fewEndedOwnersCount = 8;

/** In a smaller search, a single fault can exceed an allowance. */
const seedCountMin = 25;

export function noExcuses(): ExcuseCounts {
  // The cast is safe: the entries have all keys of this type.
  return Object.fromEntries(excuses.map((excuse) => [excuse, 0])) as ExcuseCounts;
}

/** Describes the excuses that a search has used too often. */
export function findOverused(
  countOf: (name: Excuse | Occasions) => number,
  seedCount: number,
): readonly string[] {
  if (seedCount < seedCountMin) return [];
  return excuses.flatMap((excuse) => {
    const [occasions, shareMax] = allowances[excuse];
    const [count, total] = [countOf(excuse), countOf(occasions)];
    if (count <= shareMax * total) return [];
    return `${excuse} ${count} of ${occasions} ${total}, more than ${100 * shareMax} %`;
  });
}
