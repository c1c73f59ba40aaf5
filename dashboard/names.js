/*
 * Names and owners are bytes. The page handles them as lossless text, in which a byte that isn't
 * UTF-8 is an unpaired surrogate. `src/base/lossless-text.ts` does the same with Node's `Buffer`,
 * and a test compares the two.
 */

/**
 * A reviver for `JSON.parse`. Replaces a field such as `name` with the bytes in `nameBase64`.
 *
 * @param {string} _name
 * @param {unknown} value
 */
export function withExactFields(_name, value) {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  for (const [name, field] of Object.entries(value)) {
    if (name.endsWith('Base64')) Reflect.set(value, name.slice(0, -6), decode(atob(field)));
  }
  return value;
}

/**
 * Returns the text for people to read. If a part of it would be invisible, it is quoted and escaped
 * as in redis-cli. Different texts give different results.
 *
 * @param {string} text
 */
export function displayText(text) {
  if (!/^$|^[" ]| $/.test(text) && escapeInvisible(text) === text) return text;
  return `"${escapeInvisible(text.replace(/["\\]/g, '\\$&'))}"`;
}

/**
 * Escapes the invisible characters of a sentence that contains names.
 *
 * @param {string} text
 */
export function escapeInvisible(text) {
  return text.replace(
    invisibleOrEmoji,
    (found, emoji) => emoji ?? shortEscapes.get(found) ?? hexOf(found, '\\x').toLowerCase(),
  );
}

/** A joiner in a standard emoji changes its picture, so it is visible. */
const invisibleOrEmoji =
  /((?=\P{ASCII})\p{RGI_Emoji})|[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]|(?! )\p{Zs}/gv;

const shortEscapes = new Map([
  ['\n', '\\n'],
  ['\r', '\\r'],
  ['\t', '\\t'],
]);

/**
 * Returns the path of a lock in the HTTP API.
 *
 * @param {string} name
 * @param {string} [part] such as `/history`
 */
export function lockPath(name, part = '') {
  // Browsers remove these from a path, even if they are encoded.
  if (/^\.{0,2}$/.test(name)) return `v1/locks/-${part}?name=${name}`;
  return `v1/locks/${encodePercents(name)}${part}`;
}

/**
 * Returns the patterns for a search. It finds names that contain the text, also as `displayText`
 * shows them, and names that match it as a pattern.
 *
 * @param {string} search
 */
export function patternsOf(search) {
  if (search === '') return ['*'];
  const parts = textsOf(search).map((text) => text && `*${text.replace(/[*?[\\]/g, '\\$&')}*`);
  return /[*?[]/.test(search) ? [...parts, search] : parts;
}

/**
 * Returns the texts that a search can mean: itself, and the text that `displayText` shows that way.
 *
 * @param {string} search
 */
export function textsOf(search) {
  const unescaped = decode(
    encode(search.replace(/^"(.*)"$/s, '$1')).replace(/\\(x[0-9a-f]{2}|[nrt"\\])/g, (_, code) =>
      code.length === 3 ? byteOf(code.slice(1)) : JSON.parse(`"\\${code}"`),
    ),
  );
  return [...new Set([search, unescaped])];
}

/**
 * Like `encodeURIComponent`, for any bytes.
 *
 * @param {string} text
 */
export function encodePercents(text) {
  return text.replace(/[^\w.!~*'()-]/gu, (found) => hexOf(found, '%'));
}

/**
 * Like `decodeURIComponent`, for any bytes.
 *
 * @param {string} text
 */
export function decodePercents(text) {
  return decode(encode(text).replace(/%([0-9a-f]{2})/gi, (_, hex) => byteOf(hex)));
}

/** @param {string} text */
export function base64Of(text) {
  return btoa(encode(text));
}

/**
 * Returns a string with one character for each byte.
 *
 * @param {string} text
 */
function encode(text) {
  return text.replace(/\P{ASCII}/gu, (found) =>
    /[\udc80-\udcff]/u.test(found)
      ? String.fromCharCode(found.charCodeAt(0) - 0xdc00)
      : String.fromCharCode(...new TextEncoder().encode(found)),
  );
}

/** @param {string} bytes one character for each byte */
function decode(bytes) {
  return bytes.replace(sequences, (found) => {
    try {
      return decodeURIComponent(Array.from(found, (byte) => `%${hexOfByte(byte)}`).join(''));
    } catch {
      return Array.from(found, (byte) => String.fromCharCode(0xdc00 + byte.charCodeAt(0))).join('');
    }
  });
}

/** The bytes of one character if they are valid UTF-8, or else a single byte. */
const sequences =
  /[\xc0-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf7][\x80-\xbf]{3}|[\x80-\xff]/g;

/**
 * @param {string} text
 * @param {string} prefix precedes each byte
 */
function hexOf(text, prefix) {
  return Array.from(encode(text), (byte) => prefix + hexOfByte(byte)).join('');
}

/** @param {string} byte */
function hexOfByte(byte) {
  return byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0');
}

/** @param {string} hex */
function byteOf(hex) {
  return String.fromCharCode(Number.parseInt(hex, 16));
}
