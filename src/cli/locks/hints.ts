import { encodeText } from '../../base/lossless-text.ts';
import { isPlainWord, shellWordOf } from '../../base/pasted-commands.ts';
import { quoted } from '../../client/errors.ts';
import { readSettings } from '../../client/options/settings.ts';
import { findDatabases } from '../../inspection/inspect-locks.ts';
import { writeError } from '../exit-codes.ts';
import { type Context, callOf } from './action.ts';

/*
 * An empty answer says where it looked, and what to try instead. Hints go to standard error, and
 * never change the exit code, so a failure while looking for one is ignored.
 */

/** The commands that take the name of one lock. */
type NamingCommand = 'get' | 'force' | 'waiters' | 'history';

/** Explains why no lock of this name was found. */
export async function explainMissing(
  context: Context,
  command: NamingCommand,
  name: string,
): Promise<void> {
  const db = databaseOf(context);
  const isHere = await hasKey(context, name).catch(() => true);
  if (isHere) return;
  const others = await findOtherDatabases(context, () => hasKey(context, name));
  for (const other of others) {
    const where = `database ${db} has no lock ${quoted(name)}, but database ${other} has`;
    // The operator hasn't seen that lock yet, so show it first.
    const next = command === 'force' ? 'get' : command;
    writeError(`${where}; try: ${commandLine(context, next, name, other)}`);
  }
  if (others.length > 0 || !/[*?]|\[.+\]/.test(name)) return;
  const next = commandLine(context, command === 'force' ? 'force --match' : 'locks', name, db);
  writeError(`${quoted(name)} was taken as a name in database ${db}; for a pattern, try: ${next}`);
}

/** Explains why no lock matches a pattern. */
export async function explainNoMatch(context: Context, pattern: string | undefined): Promise<void> {
  const db = databaseOf(context);
  const hasMatch = async (): Promise<boolean> => !(await context.client.list(pattern).next()).done;
  for (const other of await findOtherDatabases(context, hasMatch)) {
    const what = pattern === undefined ? 'locks' : `locks that match ${quoted(pattern)}`;
    const next = commandLine(context, 'locks', pattern, other);
    writeError(`looked only in database ${db}, but database ${other} has ${what}; try: ${next}`);
  }
}

/** Names the other databases, because a list looks as if it covered everything. */
export async function nameOtherDatabases(context: Context): Promise<void> {
  const db = databaseOf(context);
  const all = await findDatabases(callOf(context)).catch(() => []);
  for (const { db: other, keys } of all.filter((each) => each.db !== db)) {
    const count = keys === 1 ? '1 key' : `${keys} keys`;
    writeError(`looked only in database ${db}; database ${other} has ${count}: add --db ${other}`);
  }
}

export function databaseOf(context: Context): number {
  return findChosenDatabase(context) ?? 0;
}

/** Returns the database that `--db` or a URL names. */
export function findChosenDatabase({ connection }: Context): number | undefined {
  const { addresses, loginOf } = readSettings(connection, '');
  return loginOf(addresses[0] ?? '').database;
}

/** Returns the other databases for which `isFound` returns true while they are selected. */
async function findOtherDatabases(
  context: Context,
  isFound: () => Promise<boolean>,
): Promise<readonly number[]> {
  const { client } = context;
  const own = databaseOf(context);
  const found: number[] = [];
  try {
    for (const { db } of await findDatabases(callOf(context))) {
      if (db === own) continue;
      await client.call('SELECT', db);
      if (await isFound()) found.push(db);
    }
  } catch {
    // The answer itself has been printed.
  }
  return found;
}

async function hasKey({ client }: Context, name: string): Promise<boolean> {
  return (await client.get(name)) !== null;
}

function commandLine(
  { serverSuffix = '' }: Context,
  command: string,
  name: string | undefined,
  db: number,
): string {
  const bytes = name === undefined ? undefined : encodeText(name).toString('latin1');
  const words = [
    `fencepost ${command}`,
    bytes !== undefined && shellWordOf(bytes),
    `--db ${db}`,
    bytes !== undefined && !isPlainWord(bytes) && '--quoted-input',
  ];
  return words.filter(Boolean).join(' ') + serverSuffix;
}
