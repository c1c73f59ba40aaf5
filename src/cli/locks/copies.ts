import { limits } from '../../base/limits.ts';
import { encodeText } from '../../base/lossless-text.ts';
import { forceCommand } from '../../base/pasted-commands.ts';
import { quoted, ReplyError } from '../../client/errors.ts';
import { lockInfoOf } from '../../client/lock-info.ts';
import { type Call, databasesOf, ignoreReplyError } from '../../inspection/inspect-locks.ts';
import { looksRandom } from '../../policies/doctor/random-owners.ts';
import { writeError } from '../exit-codes.ts';
import { formatTable, nameCell } from '../output.ts';
import { type Context, callOf } from './action.ts';
import { databaseOf, findChosenDatabase } from './hints.ts';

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
  /** The owner, or the members of a collection, if they look like those of a lock library. */
  readonly randomOwners: readonly string[];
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
    copies.push(...((await inDatabase(context, db, read).catch(ignoreDenial)) ?? []));
  }
  return copies;
}

/** Any other error leaves open whether the database has a copy. */
function ignoreDenial(failure: unknown): undefined {
  if (failure instanceof ReplyError && failure.message.startsWith('NOPERM ')) return undefined;
  throw failure;
}

/** The leases of one lock: a list's copies, or the holders in one database. */
export type Lock = readonly Copy[];

/**
 * Groups leases into locks, the largest first. A list has a random owner in two or more databases,
 * not counting database 0. Other leases may belong to unrelated programs that use the same name.
 */
export function locksOf(copies: readonly Copy[]): readonly Lock[] {
  const byOwner = new Map<string, readonly Copy[]>();
  for (const copy of copies) {
    for (const owner of copy.randomOwners)
      byOwner.set(owner, [...(byOwner.get(owner) ?? []), copy]);
  }
  let groups = databasesIn(copies).map((db) => [db]);
  for (const list of [...byOwner.values()].filter(isSpread)) {
    // The members of a semaphore share their keys, so they have one lock.
    const joined = groups.filter((group) => list.some(({ db }) => group.includes(db)));
    groups = [...groups.filter((group) => !joined.includes(group)), joined.flat()];
  }
  groups.sort((one, other) => other.length - one.length);
  return groups.map((group) => copies.filter(({ db }) => group.includes(db)));
}

/** Returns the lock that a bare name means: that of the selected database, or the only list. */
export function findMeantLock(context: Context, locks: readonly Lock[]): Lock | undefined {
  const own = databaseOf(context);
  const here = locks.find((lock) => databasesIn(lock).includes(own));
  if (here !== undefined || findChosenDatabase(context) !== undefined) return here;
  const lists = locks.filter(isSpread);
  return lists.length === 1 ? lists[0] : undefined;
}

/** Returns whether these leases are in two or more databases, not counting database 0. */
export function isSpread(copies: readonly Copy[]): boolean {
  return databasesIn(copies).filter((db) => db !== 0).length > 1;
}

/**
 * Returns whether these leases may be one lock, which `locksOf` can't show: a hand-written list may
 * have the owner `1`, and php-lock has a separate owner for each of its three or more databases.
 */
export function mayBeList(copies: readonly Copy[]): boolean {
  const owners = new Set(copies.map(({ owner }) => owner));
  return isSpread(copies) && (owners.size < copies.length || databasesIn(copies).length > 2);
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
  const db = token.length === 1 ? (copies[0]?.db ?? 0) : 0;
  return forceCommand({ db, key, token }, undefined) + (context.serverSuffix ?? '');
}

/** Describes leases among which the operator has to choose. */
export function describeSpread(context: Context, name: string, copies: readonly Copy[]): string {
  const rows = copies.map(({ db, token, owner }) => [db, token, nameCell(owner ?? null)]);
  const holders = locksOf(copies).some(isSpread)
    ? 'as several locks'
    : 'either by one Redlock list or by unrelated programs';
  return [
    `held in ${databasesText(copies)}, ${holders}`,
    formatTable(['DB', 'TOKEN', 'OWNER'], rows).trimEnd(),
    ...forceAdvice(context, name, copies),
  ].join('\n');
}

/** Names the leases that the command has left out. */
export function nameOtherCopies(context: Context, name: string, copies: readonly Copy[]): void {
  for (const line of forceAdvice(context, name, copies))
    writeError(`${quoted(name)} is held ${line}`);
}

/** Returns a command for each lock, after one for the single leases that may be a list. */
function forceAdvice(context: Context, name: string, copies: readonly Copy[]): readonly string[] {
  const lineOf = (lock: Lock, condition: string): string => {
    const command = forceCopiesCommand(context, name, lock);
    return `in ${databasesText(lock)}; if ${condition} is dead: ${command}`;
  };
  const locks = locksOf(copies);
  const single = locks.filter((lock) => !isSpread(lock)).flat();
  return [
    ...(mayBeList(single) ? [lineOf(single, 'that is one Redlock list, and its holder')] : []),
    ...locks.map((lock) => lineOf(lock, 'that holder')),
  ];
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
  // A script fills a collection without a condition that the server could see.
  const needsCondition = lock.owner !== null || lock.ttlMs < 0;
  const isStored = needsCondition && (await call('KGET', name, 'ACQUIRED')) === null;
  const members = lock.owner === null ? await readMembers(call, name).catch(ignoreReplyError) : [];
  return lock.holders.map(({ token, owner }) => {
    const names = owner === null ? (members ?? []) : [owner];
    const randomOwners = isStored ? [] : names.filter(isLibraryOwner);
    return { db, token, owner: owner ?? undefined, randomOwners };
  });
}

/** rslock's owner is 20 raw bytes. Those of redsync and redlock-py may lack a digit. */
function isLibraryOwner(owner: string): boolean {
  const isBinary = /[\p{Cc}\p{Cs}]/u.test(owner.trim()) && encodeText(owner).length === 20;
  const isBase64 = /^[\w+/-]{22}(==)?$/.test(owner) && /[a-z][A-Z]/.test(owner);
  // Unrelated programs may use the same host name, such as prodappserver01.example.com.
  return isBinary || isBase64 || (looksRandom(owner) && !/\.[a-z]+$/.test(owner));
}

async function readMembers(call: Call, name: string): Promise<readonly string[]> {
  const type = await call('TYPE', name);
  const reply = await (type === 'zset'
    ? call('ZRANGE', name, 0, limits.listedHolderCountMax)
    : call(type === 'set' ? 'SMEMBERS' : 'HKEYS', name));
  return Array.isArray(reply) ? reply.map(String) : [];
}
