import type { ByteString } from '../../base/byte-string.ts';
import { stepsPerKey } from '../../base/meter.ts';
import type { Hold } from '../../keyspace/hold.ts';
import { heldSinceMs } from '../../keyspace/holders.ts';
import type { Lease, Place } from '../../keyspace/lease.ts';
import type { Reply } from '../../resp/reply.ts';
import type { CommandHooks, KeyContext } from '../context.ts';

/** The observed use of the locks, for `DETAILS` and for the orders of `KLOCKS … SORT`. */
export interface LockActivity {
  readonly refusals: {
    find(lease: Lease): { readonly count: number } | undefined;
    keysOf(db: number): PlacedKeys;
  };
  lockDetailsOf(context: KeyContext, lease: Lease): Fields;
  /** Findings belong to the key, so a free lock has them too. */
  findingsOf(context: KeyContext, place: Place): Reply;
  holdDetailsOf(context: KeyContext, lease: Lease, hold: Hold): Fields;
  findBlockedMs(context: KeyContext, lease: Lease): number | undefined;
}

export type Fields = Readonly<Record<string, Reply>>;

type PlacedKeys = readonly { readonly key: ByteString; readonly position: number }[];

/** The context of a command that no script has called. */
export type DetailsContext = KeyContext & { readonly hooks: CommandHooks };

/** How KLOCKS sorts. A lock with a higher rank comes first, and one without a rank is omitted. */
export interface LockOrder {
  findRank(context: DetailsContext, lease: Lease): number | undefined;
  /** The only keys that can have a rank. Without sources, all keys are examined. */
  readonly sources?: readonly KeySource[];
}

/** Returns keys in the order of their positions, which never change. */
type KeySource = (context: DetailsContext) => PlacedKeys;

const refusedKeys: KeySource = ({ hooks, db }) => hooks.activity.refusals.keysOf(db);

const waitedKeys: KeySource = (context) => context.waitedKeys(context.db);

export const lockOrders: ReadonlyMap<string, LockOrder> = new Map<string, LockOrder>([
  ['AGE', { findRank: (_context, lease) => -heldSinceMs(lease) }],
  [
    'REFUSALS',
    {
      findRank: ({ hooks }, lease) => hooks.activity.refusals.find(lease)?.count,
      sources: [refusedKeys],
    },
  ],
  [
    'BLOCKED',
    {
      findRank: (context, lease) => context.hooks.activity.findBlockedMs(context, lease),
      sources: [refusedKeys, waitedKeys],
    },
  ],
  [
    'WAITERS',
    {
      findRank: (context, { db, key }) => context.waitersOf(db, key).length,
      sources: [waitedKeys],
    },
  ],
]);

/**
 * Returns one page of the sources' keys. A cursor is `position * sources.length + source`, and 0 at
 * the start and at the end. The newest keys come first, so that new ones can't prolong the scan.
 */
export function scanSources(
  context: DetailsContext,
  sources: readonly KeySource[],
  { cursor, countMax }: { readonly cursor: number; readonly countMax: number },
): { readonly cursor: number; readonly keys: ReadonlySet<ByteString> } {
  const keys = new Set<ByteString>();
  const firstSource = cursor % sources.length;
  const end = Math.floor(cursor / sources.length);
  for (const [at, source] of [...sources.entries()].slice(firstSource)) {
    const continues = cursor > 0 && at === firstSource;
    const left = source(context).filter(({ position }) => !continues || position < end);
    for (const { key } of left.slice(-countMax)) keys.add(key);
    const next = left.at(-countMax - 1);
    if (next !== undefined) return { cursor: (next.position + 1) * sources.length + at, keys };
  }
  return { cursor: 0, keys };
}

/** Returns the leases that have a rank, the highest first. */
export function sortLeases(
  context: DetailsContext,
  order: LockOrder,
  leases: Iterable<Lease>,
): readonly Lease[] {
  const ranked: (readonly [number, Lease])[] = [];
  for (const lease of leases) {
    context.meter.step(stepsPerKey);
    const rank = order.findRank(context, lease);
    if (rank !== undefined) ranked.push([rank, lease]);
  }
  return ranked.sort(([one], [other]) => other - one).map(([, lease]) => lease);
}
