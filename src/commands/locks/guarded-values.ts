import { asciiUpper } from '../../base/byte-string.ts';
import { isCollection, NEVER } from '../../keyspace/lease.ts';
import { bulkOrNull, OK, ownError } from '../../resp/reply.ts';
import { SYNTAX_ERROR } from '../arguments.ts';
import { type Command, KEY, ONE_KEY, VALUE } from '../command.ts';

/*
 * A value that is guarded by the lock of the same name. The value isn't a key: its lock can expire
 * or be deleted, and the value remains.
 */

const NOT_THE_OWNER = ownError(
  'locked',
  'LOCKED the lock has another owner, or several; nothing was written',
);

const NOT_HELD = ownError(
  'locked',
  'LOCKED the lock has expired or was released; nothing was written',
);

/** `KWRITE key value [OWNER owner]`. An empty value deletes the stored one. */
const kwrite: Command = {
  name: 'kwrite',
  arity: -3,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  purpose: 'edit',
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary:
    'Stores a value next to a lock. OWNER must hold the lock. ' +
    'Without OWNER, the lock must be free.',
  complexity: 'O(1)',
  arguments: [KEY, VALUE, { name: 'owner', type: 'string', token: 'OWNER', optional: true }],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const [, key = '', value = '', option = 'OWNER', owner] = args;
    const isValid = args.length === 3 || args.length === 5;
    if (!isValid || asciiUpper(option) !== 'OWNER') return SYNTAX_ERROR;
    const lease = keyspace.find(db, key);
    if (lease === undefined && owner !== undefined) return NOT_HELD;
    const isOwner = !isCollection(lease) && lease?.value === owner;
    if (!isOwner) return NOT_THE_OWNER;
    const hiddenDb = keyspace.committed.hiddenDatabaseOf(db);
    if (value === '') keyspace.delete(hiddenDb, nameOf(key));
    else keyspace.put(hiddenDb, nameOf(key), value, NEVER);
    return OK;
  },
};

/** `KREAD key` */
const kread: Command = {
  name: 'kread',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: 'Returns the value that KWRITE has stored, or nil.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db }, [, key = '']) {
    return bulkOrNull(keyspace.read(keyspace.committed.hiddenDatabaseOf(db), nameOf(key))?.value);
  },
};

/** The hidden database also stores the tokens of KFENCE. */
function nameOf(key: string): string {
  return `value:${key}`;
}

export const guardedValueCommands: readonly Command[] = [kwrite, kread];
