import { FencepostError } from './errors.ts';
import { decodeText, encodeText } from './lossless-text.ts';

/*
 * Text files as editors and shells save them: in UTF-8 or UTF-16, with or without a byte order
 * mark, and with any line ends. Errors name the file and the line, but never quote the content,
 * which may be a secret.
 */

export interface SavedText {
  /** The lines without their ends. Bytes that aren't UTF-8 are kept, see `isBinary`. */
  readonly lines: readonly string[];
  readonly encoding: 'utf8' | 'utf16le' | 'utf16be';
  readonly hasByteOrderMark: boolean;
  /** The end of the first line. */
  readonly lineEnd: string;
}

/** @throws FencepostError `BAD_OPTION` if the content isn't text in one of these encodings */
export function decodeSavedText(content: Buffer | string, file: string): SavedText {
  const bytes = Buffer.from(content);
  const encoding = encodingOf(bytes);
  const text = encoding === 'utf8' ? decodeText(bytes) : decodeUtf16(bytes, encoding);
  // Files that were joined with `cat` have a mark at the start of each part.
  const lines = text.split(lineEnds).map((line) => line.replace(/^\ufeff+/, ''));
  const unreadable = encoding === 'utf8' ? /\0/ : /[\0\p{Cs}]/u;
  const at = lines.findIndex((line) => unreadable.test(line));
  const mixedAt = encoding === 'utf8' ? -1 : lines.findIndex(isAppendedAscii);
  if (at !== -1 || mixedAt !== -1) {
    const problem = 'not text in UTF-8 or UTF-16, or a mix of both; save the file as UTF-8';
    throw new FencepostError(
      'BAD_OPTION',
      `${placeOf(file, at === -1 ? mixedAt : at)}: ${problem}`,
    );
  }
  const lineEnd = lineEnds.exec(text)?.[0] ?? '\n';
  return { lines, encoding, hasByteOrderMark: text.startsWith('\ufeff'), lineEnd };
}

/** Returns the content of a file with these lines, in its original format. */
export function encodeSavedText({ lines, encoding, hasByteOrderMark, lineEnd }: SavedText): Buffer {
  const text = (hasByteOrderMark ? '\ufeff' : '') + lines.join(lineEnd);
  if (encoding === 'utf8') return encodeText(text);
  const bytes = Buffer.from(text, 'utf16le');
  return encoding === 'utf16be' ? bytes.swap16() : bytes;
}

/** Names the line with this index for a message. */
export function placeOf(file: string, index: number): string {
  return `${file}, line ${index + 1}`;
}

/** Whether a line in a file with a password or secret is certainly a comment. */
export function isComment(line: string): boolean {
  return /^(#.*\s|#+$|(;+|\/\/+|--+)(\s|$))/.test(line.trim());
}

/** Converting a file to CRLF twice gives CR CR LF. */
const lineEnds = /\r?\r?\n|\r/;

function encodingOf(bytes: Buffer): SavedText['encoding'] {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return 'utf16le';
  if (bytes[0] === 0xfe && bytes[1] === 0xff) return 'utf16be';
  // Without a mark, UTF-16 shows in the zero byte that each Latin letter and line end has.
  let evenCount = 0;
  let oddCount = 0;
  for (let at = 0; at + 1 < bytes.length; at += 2) {
    if (bytes[at] === 0) evenCount += 1;
    if (bytes[at + 1] === 0) oddCount += 1;
  }
  if (Math.max(evenCount, oddCount) <= bytes.length / 4) return 'utf8';
  return oddCount >= evenCount ? 'utf16le' : 'utf16be';
}

/** An incomplete last character becomes NUL, which the caller rejects. */
function decodeUtf16(bytes: Buffer, encoding: 'utf16le' | 'utf16be'): string {
  const pairs = Buffer.from(bytes.subarray(0, bytes.length - (bytes.length % 2)));
  const text = (encoding === 'utf16be' ? pairs.swap16() : pairs).toString('utf16le');
  return pairs.length < bytes.length ? `${text}\0` : text;
}

/** Detects a line that `echo … >>` has added to a file in UTF-16, where it reads as Chinese. */
function isAppendedAscii(line: string, at: number, lines: readonly string[]): boolean {
  if (at === 0 || at < lines.length - 1) return false;
  const bytes = Buffer.from(line, 'utf16le').toString('latin1');
  return bytes.includes('\n') && /^[\t\n\r -~]{4,}$/.test(bytes);
}
