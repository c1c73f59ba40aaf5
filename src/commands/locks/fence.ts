import { NEVER } from '../../keyspace/lease.ts';
import { ONE, ZERO } from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import { type Command, ONE_KEY } from '../command.ts';

/**
 * The hidden key with the smallest token that KFENCE accepts for any resource. A restore sets it,
 * because resources may have seen any token of the old cluster after the backup.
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
    'Returns 1, or 0 if KFENCE has seen a larger token for this resource since the last flush.',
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
