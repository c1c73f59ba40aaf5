import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';
import { FencepostError } from './errors.ts';

/*
 * Text files as editors and shells save them: in UTF-8, or in UTF-16 with a byte order mark, and
 * with any line ends. Errors name the file and the line, but never quote the content, which may be
 * a secret.
 */

/**
 * Returns the lines of a file. A comment that starts with # may be in another encoding.
 *
 * @throws FencepostError `BAD_OPTION` if another line is unreadable
 */
export function readSavedLines(content: Buffer | string, file: string): readonly string[] {
  const lines = decodeLines(content);
  for (const [at, line] of lines.entries()) {
    if (!/^\s*#[^\0]*$/.test(line)) checkReadable(line, placeOf(file, at));
  }
  return lines;
}

/**
 * Returns the text of a file that will be written again, as UTF-8 with line feeds.
 *
 * @throws FencepostError `BAD_OPTION` also for an unreadable comment, which that would destroy
 */
export function readTextToEdit(content: Buffer, file: string): string {
  const lines = decodeLines(content);
  for (const [at, line] of lines.entries()) checkReadable(line, placeOf(file, at));
  return lines.join('\n');
}

/** Returns the lines without their ends, and with U+FFFD for unreadable bytes. */
export function decodeLines(content: Buffer | string): readonly string[] {
  // Files that were joined with `cat` have a mark at the start of each part.
  return decodeSavedText(content).split(/(?:\r\n?|\n)\ufeff?/);
}

/** Runs "decode" of the WHATWG Encoding Standard, which follows and removes a byte order mark. */
export function decodeSavedText(content: Buffer | string): string {
  return legacyHookDecode(Buffer.from(content));
}

/** @throws FencepostError `BAD_OPTION` if the decoded line has lost bytes, or is binary */
export function checkReadable(line: string, place: string): void {
  if (!/[\0\ufffd]/.test(line)) return;
  const problem = 'not text in UTF-8, or in UTF-16 with a byte order mark; save the file as UTF-8';
  throw new FencepostError('BAD_OPTION', `${place}: ${problem}`);
}

/** Names the line with this index for a message. */
export function placeOf(file: string, index: number): string {
  return `${file}, line ${index + 1}`;
}

/** Whether a line in a file with a password or secret is certainly a comment. */
export function isComment(line: string): boolean {
  return /^(#.*\s|#+$|(;+|\/\/+|--+)(\s|$))/.test(line.trim());
}
