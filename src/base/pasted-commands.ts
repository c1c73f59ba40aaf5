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

interface Forced {
  readonly db: number;
  readonly key: ByteString;
  /** The copies of a lock in several databases have one token each. */
  readonly token: number | readonly number[];
}

/** Returns the command that frees this lease and no later one. */
export function forceCommand({ db, key, token }: Forced, owner: ByteString | undefined): string {
  const words = [
    `fencepost force ${shellWordOf(key)} --token ${[token].flat().join(' --token ')}`,
    owner !== undefined && `--owner ${shellWordOf(owner)}`,
    db !== 0 && `--db ${db}`,
    ![key, owner ?? key].every(isPlainWord) && '--quoted-input',
  ];
  return words.filter(Boolean).join(' ');
}
