import { Option } from 'commander';
import { FencepostError } from '../base/errors.ts';
import { unescapeText } from '../base/lossless-text.ts';

/* Turns arguments into the exact bytes of names and owners, as texts of `lossless-text.ts`. */

/**
 * Node.js replaces the bytes of an argument that aren't UTF-8 with U+FFFD, so two names would
 * become one, and a job would get another argument.
 *
 * @throws FencepostError if the argument has that character
 */
export function refuseLostBytes(argument: string): void {
  if (!argument.includes('\ufffd')) return;
  const advice =
    String.raw`for a name or an owner, use --quoted-input, and write '"caf\xe9"'; ` +
    'put such an argument of a job into a script';
  throw new FencepostError('BAD_OPTION', `an argument isn't UTF-8, or contains U+FFFD: ${advice}`);
}

/**
 * Returns the name or owner that an argument stands for.
 *
 * @param isQuoted whether an argument in double quotes has escapes, as with `--quoted-input`
 * @throws FencepostError if the quotes are invalid, or bytes of the argument were lost
 */
export function readArgument(text: string, isQuoted = false): string {
  refuseLostBytes(text);
  return isQuoted && text.startsWith('"') ? unquote(text) : text;
}

/**
 * Rejects an empty argument, which is usually an unset variable, and a server's URL.
 *
 * @throws FencepostError
 */
export function readName(argument: string, isQuoted?: boolean): string {
  if (argument === '') throw new FencepostError('BAD_OPTION', 'the name of the lock is empty');
  if (/^(redis|valkey)s?:\/\//i.test(argument)) throw new FencepostError('BAD_OPTION', URL_AS_NAME);
  return readArgument(argument, isQuoted);
}

const URL_AS_NAME =
  "a URL stands in the place of a lock's name: write -u before a server's URL, " +
  `or use --quoted-input and '"NAME"' for a lock with such a name`;

export function quotedInputOption(): Option {
  const summary = String.raw`accept quoted names and owners with escapes, such as "\xff"`;
  return new Option('--quoted-input', summary);
}

/** Reverses `quoteText`. */
function unquote(text: string): string {
  if (!/^"(?:[^"\\]|\\[nrtab"\\]|\\x[0-9a-fA-F]{2})*"$/.test(text)) {
    const allowed = String.raw`\xHH, \n, \r, \t, \a, \b, \" and \\`;
    const problem = `--quoted-input: a value needs a closing quote, and may use only ${allowed}`;
    throw new FencepostError('BAD_OPTION', problem);
  }
  return unescapeText(text.slice(1, -1));
}
