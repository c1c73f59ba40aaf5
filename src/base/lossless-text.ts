import type { ByteString } from './byte-string.ts';

/*
 * Names and owners are bytes. Where a JavaScript string stands for them, it is their UTF-8 text,
 * and each byte that isn't valid there is an unpaired surrogate from U+DC80 to U+DCFF, as in
 * Python's `surrogateescape`. So different bytes give different strings, and nothing is lost.
 */

/** Decodes bytes, or a byte string, without loss. */
export function decodeText(bytes: Buffer | ByteString): string {
  if (typeof bytes === 'string' && !/[\x80-\uffff]/.test(bytes)) return bytes;
  const buffer = typeof bytes === 'string' ? Buffer.from(bytes, 'latin1') : bytes;
  const text = buffer.toString('utf8');
  if (!text.includes('\ufffd')) return text;
  return buffer
    .toString('latin1')
    .replace(nonAscii, (found) =>
      found.length === 1
        ? String.fromCharCode(0xdc00 + found.charCodeAt(0))
        : Buffer.from(found, 'latin1').toString('utf8'),
    );
}

/** A valid sequence of several bytes (RFC 3629, section 4), or else a single byte. */
const nonAscii = new RegExp(
  [
    '[\\xc2-\\xdf][\\x80-\\xbf]',
    '(?:\\xe0[\\xa0-\\xbf]|[\\xe1-\\xec\\xee\\xef][\\x80-\\xbf]|\\xed[\\x80-\\x9f])[\\x80-\\xbf]',
    '(?:\\xf0[\\x90-\\xbf]|[\\xf1-\\xf3][\\x80-\\xbf]|\\xf4[\\x80-\\x8f])[\\x80-\\xbf]{2}',
    '[\\x80-\\xff]',
  ].join('|'),
  'g',
);

/** Returns the bytes that `decodeText` has decoded. Ordinary text becomes UTF-8. */
export function encodeText(text: string): Buffer {
  if (!isBinary(text)) return Buffer.from(text, 'utf8');
  const bytes = Buffer.alloc(Buffer.byteLength(text));
  let length = 0;
  let start = 0;
  for (let at = 0; at < text.length; at += 1) {
    const code = text.codePointAt(at) ?? 0;
    if (code > 0xffff) at += 1;
    if (code < 0xdc80 || code > 0xdcff) continue;
    if (start < at) length += bytes.write(text.slice(start, at), length);
    bytes[length] = code - 0xdc00;
    length += 1;
    start = at + 1;
  }
  return bytes.subarray(0, length + bytes.write(text.slice(start), length));
}

/** Returns whether the text stands for bytes that aren't UTF-8. */
export function isBinary(text: string): boolean {
  return /[\udc80-\udcff]/u.test(text);
}

/**
 * Returns the text for people to read. If a part of it would be invisible or control a terminal,
 * it is quoted and escaped as in redis-cli. Different texts give different results.
 */
export function displayText(text: string): string {
  return /^$|^[" ]| $/.test(text) || invisible.test(text) ? quoteText(text) : text;
}

/** Returns the text in double quotes, with escapes that redis-cli accepts. */
export function quoteText(text: string): string {
  return `"${escapeInvisible(text.replace(/["\\]/g, '\\$&'))}"`;
}

/** Escapes the invisible characters of a sentence that contains names. */
export function escapeInvisible(text: string): string {
  return text.replace(everyInvisible, (found) => {
    const bytes = Array.from(encodeText(found), (byte) => byte.toString(16).padStart(2, '0'));
    return shortEscapes.get(found) ?? `\\x${bytes.join('\\x')}`;
  });
}

/** Replaces Redis' escapes in the text between double quotes. `\xHH` is a byte, not a character. */
export function unescapeText(text: string): string {
  const bytes = encodeText(text)
    .toString('latin1')
    .replaceAll(/\\(?:x([0-9a-fA-F]{2})|(.))/gs, (_, hex?: string, char = '') =>
      hex === undefined ? (escaped[char] ?? char) : String.fromCharCode(Number.parseInt(hex, 16)),
    );
  return decodeText(bytes);
}

const escaped: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' };

const invisible = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]|(?! )\p{Zs}/u;

const everyInvisible = new RegExp(invisible, 'gu');

const shortEscapes: ReadonlyMap<string, string> = new Map([
  ['\n', '\\n'],
  ['\r', '\\r'],
  ['\t', '\\t'],
]);
