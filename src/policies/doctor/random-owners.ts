import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';

/* The command line uses this guess too, so this file doesn't load the keyspace. */

const uuid = /[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}/i;

/** Hexadecimal digits or Base64, as long as `limits.uniqueOwnerBytesMin`. */
const longWord = /[A-Za-z0-9+/]{13,}/;

/**
 * Returns whether a value looks like the random owner that a lock library creates, and not like
 * cached data or a constant such as `locked`.
 */
export function looksRandom(value: ByteString): boolean {
  const { length } = value;
  if (length < limits.uniqueOwnerBytesMin || length > limits.randomOwnerBytesMax) return false;
  if (/["{<\s]/.test(value)) return false;
  if (uuid.test(value)) return true;
  const word = longWord.exec(value)?.[0] ?? '';
  return /[0-9]/.test(word) && /[a-z]/i.test(word);
}

/** Returns false if no part of the bytes can be a random owner. */
export function mayContainRandom(bytes: ByteString): boolean {
  return uuid.test(bytes) || longWord.test(bytes);
}
