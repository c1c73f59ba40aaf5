import type { ByteString } from './byte-string.ts';

/*
 * Writes names into commands that an operator pastes. A word has only printable ASCII, and no quote
 * or space within it, so no shell, terminal or web page changes its meaning.
 */

const unsafe = /[^#-&(-[\]-~]/g;

/** Returns false if the command needs `--quoted-input` to read the text's word. */
export function isPlainWord(text: ByteString): boolean {
  return /^[^-]/.test(text) && text.search(unsafe) < 0;
}

export function shellWordOf(text: ByteString): string {
  const hexOf = (byte: string): string => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`;
  return isPlainWord(text) ? `'${text}'` : `'"${text.replace(unsafe, hexOf)}"'`;
}
