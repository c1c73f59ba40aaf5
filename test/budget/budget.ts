export const units = ['blocks', 'bytes'] as const;
export type Unit = (typeof units)[number];

/**
 * The executed blocks of JavaScript and the allocated bytes. Unless the name of its load says
 * otherwise, that is the cost of one pair on all nodes together.
 */
export type Cost = Readonly<Record<Unit, number>>;

/** The cost of each load. */
export type Costs = Readonly<Record<string, Cost>>;

/**
 * The content of `budget.json`: the costs for each major version of Node.js and each architecture,
 * because they compile the code differently.
 */
export type Budget = Readonly<Record<string, Costs>>;

const growthPercentMax: Cost = { blocks: 3, bytes: 5 };

/** Returns the units in which a load has grown too much. Without a stored cost, those are all. */
export function exceededUnits(cost: Cost, stored: Cost | undefined): readonly Unit[] {
  return units.filter(
    (unit) => 100 * cost[unit] >= (100 + growthPercentMax[unit]) * (stored?.[unit] ?? 0),
  );
}
