import { limits } from '../../base/limits.ts';
import { encodeText } from '../../base/lossless-text.ts';
import { forceCommand } from '../../base/pasted-commands.ts';
import { quoted } from '../../client/errors.ts';
import { type Call, databasesOf, ignoreReplyError } from '../../client/inspection.ts';
import { lockInfoOf } from '../../client/lock-info.ts';
import { writeError } from '../exit-codes.ts';
import { formatTable, nameCell } from '../output.ts';
import { type Context, callOf } from './action.ts';
import { databaseOf } from './hints.ts';

/*
 * A Redlock list with a database for each address holds its lock in several databases, and usually
 * not in database 0. So `get` and `force` look for the name in all of them.
 */

/** One holder's lease in one database. */
export interface Copy {
  readonly db: number;
  readonly token: number;
  /** Undefined for a collection. */
  readonly owner: string | undefined;
  /** The owner, or the members of a sorted set, if they are long enough to be unique. */
  readonly uniqueOwners: readonly string[];
}

/** Returns the leases of this name in all databases that the user may read. */
export async function findCopies(context: Context, name: string): Promise<readonly Copy[]> {
  const info = await context.client.call('INFO', 'keyspace').catch(ignoreReplyError);
  const all = Array.from({ length: limits.databaseCount }, (_, db) => db);
  const used = info === undefined ? all : databasesOf(info).map(({ db }) => db);
  if (used.every((db) => db === databaseOf(context))) return [];
  const copies: Copy[] = [];
  for (const db of used) {
    const read = (): Promise<readonly Copy[]> => readCopies(callOf(context), name, db);
    copies.push(...((await inDatabase(context, db, read).catch(ignoreReplyError)) ?? []));
  }
  return copies;
}

/**
 * Returns the copies of each list: those of a unique owner in two or more databases, not counting
 * database 0. Other leases may belong to unrelated programs that use the same name.
 */
export function listsOf(copies: readonly Copy[]): readonly (readonly Copy[])[] {
  const byOwner = new Map<string, readonly Copy[]>();
  for (const copy of copies) {
    for (const owner of copy.uniqueOwners)
      byOwner.set(owner, [...(byOwner.get(owner) ?? []), copy]);
  }
  return [...byOwner.values()].filter(isSpread).sort((one, other) => other.length - one.length);
}

/** Returns whether these leases are in two or more databases, not counting database 0. */
export function isSpread(copies: readonly Copy[]): boolean {
  return databasesIn(copies).filter((db) => db !== 0).length > 1;
}

export function databasesIn(copies: readonly Copy[]): readonly number[] {
  return [...new Set(copies.map(({ db }) => db))];
}

export function databasesText(copies: readonly Copy[]): string {
  const databases = databasesIn(copies);
  return `${databases.length === 1 ? 'database' : 'databases'} ${databases.join(', ')}`;
}

/** Returns the command that releases these leases, and no later ones. */
export function forceCopiesCommand(
  context: Context,
  name: string,
  copies: readonly Copy[],
): string {
  const key = encodeText(name).toString('latin1');
  const token = [...new Set(copies.map((copy) => copy.token))];
  return forceCommand({ db: 0, key, token }, undefined) + (context.serverSuffix ?? '');
}

/** Describes leases that may be one lock: php-lock has a separate owner for each database. */
export function describeSpread(context: Context, name: string, copies: readonly Copy[]): string {
  const rows = copies.map(({ db, token, owner }) => [db, token, nameCell(owner ?? null)]);
  return [
    `held in ${databasesText(copies)}, either by one Redlock list or by unrelated programs`,
    formatTable(['DB', 'TOKEN', 'OWNER'], rows).trimEnd(),
    `if all these holders are dead: ${forceCopiesCommand(context, name, copies)}`,
  ].join('\n');
}

/** Warns of a list that the command has left out, because it has looked at one database. */
export function nameOtherList(context: Context, name: string, copies: readonly Copy[]): void {
  const [list] = listsOf(copies);
  if (list === undefined) return;
  const command = forceCopiesCommand(context, name, list);
  writeError(
    `one owner holds ${quoted(name)} in ${databasesText(list)}; if it is dead: ${command}`,
  );
}

export async function inDatabase<Result>(
  context: Context,
  db: number,
  run: () => Promise<Result>,
): Promise<Result> {
  const own = databaseOf(context);
  if (db === own) return await run();
  await context.client.call('SELECT', db);
  try {
    return await run();
  } finally {
    await context.client.call('SELECT', own);
  }
}

async function readCopies(call: Call, name: string, db: number): Promise<readonly Copy[]> {
  const lock = lockInfoOf(await call('KGET', name), name);
  if (lock === null || lock.kind !== undefined) return [];
  const range = [name, 0, limits.listedHolderCountMax];
  const reply = lock.owner === null && (await call('ZRANGE', ...range).catch(ignoreReplyError));
  const members = Array.isArray(reply) ? reply.map(String) : [];
  return lock.holders.map(({ token, owner }) => {
    const names = owner === null ? members : [owner];
    const uniqueOwners = names.filter((it) => encodeText(it).length >= limits.uniqueOwnerBytesMin);
    return { db, token, owner: owner ?? undefined, uniqueOwners };
  });
}
