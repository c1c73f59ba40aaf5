import { FencepostError, messageOf } from '../base/errors.ts';
import { isBinary } from '../base/lossless-text.ts';
import { decodeSavedText, isComment, placeOf } from '../base/saved-text.ts';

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
    const [password = '', ...others] = decodeSavedText(readFile(file), file).lines;
    const place = placeOf(file, 0);
    if (password === '') throw new Error(`the first line of ${file} is empty`);
    if (isBinary(password)) throw new Error(`${place}: ${notUtf8}`);
    const hasMore = others.some((line) => line.trim() !== '');
    if (isComment(password) || (password.startsWith('#') && hasMore)) {
      throw new Error(`${place}: this looks like a comment, but the first line is the password`);
    }
    const oddity = findOddity(password);
    if (oddity !== undefined) warn?.(`${place}: the password includes ${oddity}`);
    return password;
  });
}

export const notUtf8 = 'the value is not UTF-8; save the file as UTF-8';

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
 * Releases read every file as UTF-8 with LF. If that gives other valid secrets, as for random bytes
 * or some files in UTF-16, those stay valid too, so that nodes can be upgraded one at a time.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export function readSecretFile(file: string, readFile: ReadFile): Buffer {
  return forFlag('--cluster-secret-file', () => {
    const content = readFile(file);
    const earlier = earlierSecrets(content);
    if (earlier.length > 0 && !isText(content)) return Buffer.from(earlier.join('\n'));
    const secrets = secretsIn(decodeSavedText(content, file).lines, file);
    return Buffer.from([...new Set([...earlier, ...secrets])].join('\n'));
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
    if (isBinary(secret)) throw invalid(notUtf8);
    if (isShort)
      throw invalid(`the secret is shorter than ${secretBytesMin} characters; ${advice}`);
    if (secrets.length === 2) throw invalid('a third secret, but at most two secrets can be valid');
    secrets.push(secret);
  }
  if (secrets.length === 0) throw new Error(`${file} contains no secret; ${advice}`);
  return secrets;
}

/** Returns the secrets that releases found, without comments; none if they refused the file. */
function earlierSecrets(content: Buffer | string): readonly string[] {
  const lines = content
    .toString()
    .trim()
    .split(/\s*\n\s*/);
  if (lines.length > 2 || lines.some((line) => Buffer.byteLength(line) < secretBytesMin)) return [];
  const isSecret = (part: string): boolean => part !== '' && !isComment(part);
  // Look through the byte order mark and the zero bytes of UTF-16.
  const partsOf = (line: string) => line.replace(/^\ufffd\ufffd|\0/g, '').split('\r');
  const looksLikeText = (line: string): boolean => /^#[ -~]*$/.test(partsOf(line).join(''));
  return lines.filter(
    (line) => partsOf(line).some(isSecret) && (line.includes('\r') || !looksLikeText(line)),
  );
}

function isText(content: Buffer | string): boolean {
  try {
    return decodeSavedText(content, '').lines.every((line) => isComment(line) || !isBinary(line));
  } catch {
    return false;
  }
}

/** Reports every failure of `read` as an error in the value of the flag. */
export function forFlag<Result>(flag: string, read: () => Result): Result {
  try {
    return read();
  } catch (cause) {
    throw new FencepostError('BAD_OPTION', `${flag}: ${messageOf(cause)}`, cause);
  }
}
