import { readFileSync } from 'node:fs';
import { Option } from 'commander';
import { FencepostError } from '../base/errors.ts';
import { decodeText, encodeText } from '../base/lossless-text.ts';

/* Turns arguments into the exact bytes of names and owners, as texts of `lossless-text.ts`. */

/**
 * Restores the bytes that Node.js has replaced with U+FFFD because they aren't UTF-8. That is only
 * possible on Linux.
 */
export function restoreArguments(args: readonly string[]): readonly string[] {
  if (!args.some((arg) => arg.includes(REPLACEMENT))) return args;
  const raw = ownArguments.slice(-args.length);
  const isSame = args.every((arg, at) => raw[at]?.toString() === arg);
  return isSame ? raw.map(decodeText) : args;
}

/**
 * Returns the name or owner that an argument stands for.
 *
 * @param isQuoted whether an argument in double quotes has escapes, as with `--quoted-input`
 * @throws FencepostError if the quotes are invalid, or bytes of the argument were lost
 */
export function readArgument(text: string, isQuoted = false): string {
  if (text.includes(REPLACEMENT) && !wasGivenExactly(text)) {
    const advice = String.raw`use --quoted-input, and write such bytes as in '"caf\xe9"'`;
    throw new FencepostError('BAD_OPTION', `an argument may not be UTF-8: ${advice}`);
  }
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

const REPLACEMENT = '\ufffd';

const escapes: Readonly<Record<string, string>> = {
  n: '\n',
  r: '\r',
  t: '\t',
  a: '\x07',
  b: '\b',
  '"': '"',
  '\\': '\\',
};

/** Reverses `quoteText`. */
function unquote(text: string): string {
  if (!/^"(?:[^"\\]|\\[nrtab"\\]|\\x[0-9a-fA-F]{2})*"$/.test(text)) {
    const allowed = String.raw`\xHH, \n, \r, \t, \a, \b, \" and \\`;
    const problem = `--quoted-input: a value needs a closing quote, and may use only ${allowed}`;
    throw new FencepostError('BAD_OPTION', problem);
  }
  const bytes = encodeText(text.slice(1, -1)).toString('latin1');
  return decodeText(
    bytes.replace(
      /\\(x..|.)/g,
      (_, code: string) => escapes[code] ?? String.fromCharCode(Number.parseInt(code.slice(1), 16)),
    ),
  );
}

function wasGivenExactly(text: string): boolean {
  // npx is a Node.js program too, and has already replaced the bytes.
  if (/^"?fencepost\b/.test(process.env.npm_lifecycle_script ?? '')) return false;
  return ownArguments.some((raw) => decodeText(raw).endsWith(text));
}

/** Read at once, because `hidePasswords` overwrites them. */
const ownArguments = readOwnArguments();

function readOwnArguments(): readonly Buffer[] {
  try {
    const words = readFileSync('/proc/self/cmdline', 'latin1').split('\0').slice(0, -1);
    return words.map((word) => Buffer.from(word, 'latin1'));
  } catch {
    return [];
  }
}
