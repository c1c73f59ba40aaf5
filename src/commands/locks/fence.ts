import { NEVER } from '../../keyspace/lease.ts';
import { ONE, ZERO } from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import { type Command, ONE_KEY } from '../command.ts';
import { type KeyContext, ownsAllKeys } from '../context.ts';

/**
 * The hidden key with the smallest token that KFENCE accepts for any resource. A restore and a
 * flush set it, because KFENCE then no longer knows which of the earlier tokens are stale.
 */
export const fenceFloorKey = 'fence-floor:';

/**
 * `KFENCE resource token`, for resources that can't compare fencing tokens themselves. Remembers
 * the largest token of each resource until the database is flushed.
 */
export const kfence: Command = {
  name: 'kfence',
  arity: 3,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  purpose: 'edit',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary:
    'Returns 1, or 0 if the token is stale: KFENCE has seen a larger one, or a flush came later.',
  complexity: 'O(1)',
  arguments: [
    { name: 'resource', type: 'key' },
    { name: 'token', type: 'integer' },
  ],
  runs: 'keys',
  execute(context, [, resource = '', text = '']) {
    const { keyspace, db } = context;
    // If a power failure could undo this, the resource would accept an outdated token again.
    context.isEphemeral = false;
    const token = parseInteger(text);
    if (token === undefined) return NOT_AN_INTEGER;
    const hiddenDb = keyspace.committed.hiddenDatabaseOf(db);
    const key = `fence:${resource}`;
    const tokenIn = (name: string) =>
      parseInteger(keyspace.find(hiddenDb, name)?.value ?? '0') ?? 0;
    const largest = tokenIn(key);
    if (token < largest || token < tokenIn(fenceFloorKey)) return ZERO;
    if (token > largest) keyspace.put(hiddenDb, key, text, NEVER);
    return ONE;
  },
};

/** Five seconds of the clock. Beyond that, a node warns that its tokens are ahead. */
const tokenLeadMax = 1_250_000;

/** Makes KFENCE reject all tokens so far in these databases, which have just been flushed. */
export function fenceEarlierTokens(context: KeyContext, databases: readonly number[]): void {
  const { keyspace } = context;
  // A resource's lock may be in another partition. Without the clock, or ahead of it, each one
  // counts on its own, so a floor from here could reject the other's new tokens for good.
  if (keyspace.tokenLead > tokenLeadMax && !ownsAllKeys(context)) return;
  const floor = `${keyspace.nextToken}`;
  // A new server without the clock has no earlier token, and still counts from 1.
  if (floor === '1') return;
  for (const db of databases) {
    keyspace.putInternal(keyspace.committed.hiddenDatabaseOf(db), fenceFloorKey, floor, NEVER);
  }
}
