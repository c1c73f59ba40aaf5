import { findDeniedUser, findErrorKind } from '../../base/error-kind.ts';
import { keyPositionsOf, type Words } from '../command-keys.ts';
import { quoted, ReplyError } from '../errors.ts';

/*
 * Redis refuses a key with `NOPERM No permissions to access a key`, which names neither the user
 * nor the key. Programs compare that text, so the server keeps it, and our clients add the names.
 */

/** The connection on which a command was refused. */
interface Caller {
  /** Undefined if the server has chosen the user, as it may for a client certificate. */
  readonly user: string | undefined;
  readonly send: (words: Words) => Promise<unknown>;
}

/** Adds the user and the key or channel to a refusal. Returns other failures unchanged. */
export async function withDeniedNames(
  failure: unknown,
  words: Words,
  caller: Caller,
): Promise<unknown> {
  if (!(failure instanceof ReplyError)) return failure;
  if (findErrorKind(failure.message) !== 'access-denied') return failure;
  const user = caller.user ?? (await askForUser(caller));
  const names = [...(user === undefined ? [] : [`user ${quoted(user)}`]), ...describeKeys(words)];
  return names.length === 0 ? failure : new ReplyError(`${failure.message} (${names.join(', ')})`);
}

/** Returns the user as whom a command logs in, if it is AUTH. */
export function findLoginUser(words: Words): string | undefined {
  if (!/^auth$/i.test(String(words[0]))) return undefined;
  return words.length > 2 ? String(words[1]) : 'default';
}

/** If the user may not run ACL WHOAMI, that refusal has the name. */
async function askForUser({ send }: Caller): Promise<string | undefined> {
  try {
    return String(await send(['ACL', 'WHOAMI']));
  } catch (failure) {
    return failure instanceof ReplyError ? findDeniedUser(failure.message) : undefined;
  }
}

const shownCountMax = 5;

/** The reply doesn't say which of several keys was refused. */
function describeKeys(words: Words): readonly string[] {
  const command = String(words[0]);
  const isPublish = /^s?publish$/i.test(command);
  const isSubscribe = /^[ps]?subscribe$/i.test(command);
  const noun = isPublish || isSubscribe ? 'channel' : 'key';
  const used =
    noun === 'key'
      ? keyPositionsOf(words).map((at) => words[at])
      : words.slice(1, isPublish ? 2 : undefined);
  const names = [...new Set(used.map(String))];
  const shown = names.slice(0, shownCountMax).map(quoted);
  if (names.length <= 1) return shown.map((name) => `${noun} ${name}`);
  const more = names.length > shown.length ? ` and ${names.length - shown.length} more` : '';
  return [`at least one of the ${noun}s ${shown.join(', ')}${more}`];
}
