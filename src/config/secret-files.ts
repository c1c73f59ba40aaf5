import { FencepostError, messageOf } from '../base/errors.ts';
import { checkReadable, isComment, placeOf, readSavedLines } from '../base/saved-text.ts';

/* The files with a password or with cluster secrets. No message quotes their content. */

/** Returns the content of a file that a setting names. */
export type ReadFile = (path: string) => Buffer | string;

/**
 * Returns the first line of a password file. Spaces and quotes count as part of the password.
 *
 * @throws FencepostError `BAD_OPTION` if that line can't be a password
 */
export function readPasswordFile(
  file: string,
  readFile: ReadFile,
  warn?: (message: string) => void,
): string {
  return forFlag('--requirepass-file', () => {
    const [password = '', ...others] = readSavedLines(readFile(file), file);
    const place = placeOf(file, 0);
    if (password === '') throw new Error(`the first line of ${file} is empty`);
    const hasMore = others.some((line) => line.trim() !== '');
    if (isComment(password) || (password.startsWith('#') && hasMore)) {
      throw new Error(`${place}: this looks like a comment, but the first line is the password`);
    }
    // A password may start with #.
    checkReadable(password, place);
    const oddity = findOddity(password);
    if (oddity !== undefined) warn?.(`${place}: the password includes ${oddity}`);
    return password;
  });
}

/** Describes the part of a password that its author probably didn't mean. */
export function findOddity(password: string): string | undefined {
  if (password !== password.trim()) return 'the spaces at its start or end';
  if (/^["'“”„‘’].*["'“”‘’]$/.test(password)) return 'the quotes around it';
  if (/\s#\s/.test(password)) return 'the # and the text after it';
  return /[\p{Cc}\p{Cf}]/u.test(password) ? 'an invisible character' : undefined;
}

/** Minimum length of the cluster secret. A shorter one could be guessed. */
const secretBytesMin = 16;

/**
 * Returns the cluster secrets, one per line. While the secret is being replaced, there are two.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export function readSecretFile(file: string, readFile: ReadFile): Buffer {
  return forFlag('--cluster-secret-file', () => {
    const secrets = secretsIn(readSavedLines(readFile(file), file), file);
    return Buffer.from([...new Set(secrets)].join('\n'));
  });
}

function secretsIn(lines: readonly string[], file: string): readonly string[] {
  const secrets: string[] = [];
  const advice = "generate one with 'openssl rand -hex 32'";
  for (const [at, line] of lines.entries()) {
    const secret = line.trim();
    const isShort = Buffer.byteLength(secret) < secretBytesMin;
    if (secret === '' || isComment(secret) || (isShort && secret.startsWith('#'))) continue;
    const invalid = (problem: string): Error => new Error(`${placeOf(file, at)}: ${problem}`);
    if (secret.startsWith('#')) {
      throw invalid(
        'this could be a comment or a secret. Put a space after the # of a comment; replace a ' +
          'secret that starts with #, as docs/operate/tls.md describes',
      );
    }
    if (isShort)
      throw invalid(`the secret is shorter than ${secretBytesMin} characters; ${advice}`);
    if (secrets.length === 2) throw invalid('a third secret, but at most two secrets can be valid');
    secrets.push(secret);
  }
  if (secrets.length === 0) throw new Error(`${file} contains no secret; ${advice}`);
  return secrets;
}

/** Reports every failure of `read` as an error in the value of the flag. */
export function forFlag<Result>(flag: string, read: () => Result): Result {
  try {
    return read();
  } catch (cause) {
    throw new FencepostError('BAD_OPTION', `${flag}: ${messageOf(cause)}`, cause);
  }
}
