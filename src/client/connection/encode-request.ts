import { encodeText } from '../../base/lossless-text.ts';
import type { Words } from '../command-keys.ts';

/** Encodes a command as RESP. Its words are lossless text. */
export function encodeRequest(words: Words): Buffer {
  const bytes = words.map((word) => bytesOf(String(word)));
  const parts = bytes.map((word) => `$${word.length}\r\n${word}\r\n`);
  return Buffer.from(`*${words.length}\r\n${parts.join('')}`, 'latin1');
}

/** Returns one character for each byte. Most words are ASCII, and need no buffer for that. */
function bytesOf(word: string): string {
  return /[\x80-\uffff]/.test(word) ? encodeText(word).toString('latin1') : word;
}
