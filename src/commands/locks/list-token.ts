import type { ByteString } from '../../base/byte-string.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import type { Hold, OwnedHold } from '../../keyspace/hold.ts';
import { findHold, isLock } from '../../keyspace/holders.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import { type ErrorReply, error } from '../../resp/reply.ts';
import { selectDatabase } from '../connection/connection.ts';
import type { KeyContext } from '../context.ts';
import { findDenial } from '../users/acl.ts';

/*
 * A Redlock list with a database for each address holds one copy of its lock in each database, and
 * each copy has its own token. The list's token is that of the copy which completed its majority.
 *
 * Suppose that worker A reads its token, and worker B later has a majority. The two majorities
 * share a database. B's copy there was granted after A's read, and so has a larger token. B's token
 * is the largest of its majority, so it is larger too. All copies of a key are in one partition,
 * whose databases share one token counter.
 */

export interface List {
  readonly key: ByteString;
  readonly owner: ByteString;
  readonly databases: readonly number[];
}

/** An owner's hold in one database. */
export interface Copy {
  readonly lease: Lease;
  readonly hold: OwnedHold;
}

const REPEATED_DATABASE = error('ERR DATABASES must name each database of the list once');

/** Reads the arguments of `DATABASES`. The user must be allowed to select each of them. */
export function parseDatabases(
  context: KeyContext,
  indexes: readonly ByteString[],
): readonly number[] | ErrorReply {
  const select = context.commands.findByName('select');
  const within = context.within === 'script' ? 'lua' : 'toplevel';
  const databases: number[] = [];
  for (const index of indexes) {
    const selected = { db: 0 };
    const reply = selectDatabase(selected, index);
    if (reply.kind === 'error') return reply;
    if (databases.includes(selected.db)) return REPEATED_DATABASE;
    const needsSelect = select !== undefined && selected.db !== context.db;
    const denial = needsSelect ? findDenial(context, select, ['select', index], within) : undefined;
    if (denial !== undefined) return denial;
    databases.push(selected.db);
  }
  return databases;
}

/** Returns the copy with the list's token. Its hold expires when the list loses its majority. */
export function findListHold({ keyspace }: KeyContext, list: List): Copy | undefined {
  const { key, owner, databases } = list;
  const copies = databases.flatMap((db) => findCopy(keyspace.read(db, key), owner) ?? []);
  const majority = (databases.length >> 1) + 1;
  const completing = copies.sort((one, other) => one.hold.token - other.hold.token)[majority - 1];
  const ending = copies.sort((one, other) => endOf(other.hold) - endOf(one.hold))[majority - 1];
  if (completing === undefined || ending === undefined) return undefined;
  const { expiresAtMs, serverExpiresAtMs } = ending.hold;
  return { lease: completing.lease, hold: { ...completing.hold, expiresAtMs, serverExpiresAtMs } };
}

/** A member of a set or sorted set, or a field of a hash, has the token of its key. */
function findCopy(lease: Lease | undefined, owner: ByteString): Copy | undefined {
  if (lease === undefined || lease.type === 'list') return undefined;
  const hold = isLock(lease) ? findHold(lease, owner) : collectionOf(lease).find(owner) && lease;
  return hold && { lease, hold: { ...hold, owner } };
}

function endOf({ expiresAtMs }: Hold): number {
  return expiresAtMs === NEVER ? Number.MAX_VALUE : expiresAtMs;
}
