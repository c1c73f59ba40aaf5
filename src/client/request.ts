import { encodeText } from '../base/lossless-text.ts';
import type { Words } from './command-keys.ts';

/** Encodes a command as RESP. Its words are lossless text. */
export function encodeRequest(words: Words): Buffer {
  const bytes = words.map((word) => encodeText(String(word)).toString('latin1'));
  const parts = bytes.map((word) => `$${word.length}\r\n${word}\r\n`);
  return Buffer.from(`*${words.length}\r\n${parts.join('')}`, 'latin1');
}
