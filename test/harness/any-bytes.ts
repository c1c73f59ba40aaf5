import * as fc from 'fast-check';
import { type ByteString, byteStringOfText } from '../../src/base/byte-string.ts';

/** Parts that URLs, patterns, JSON, terminals or log formats treat specially. */
const parts = [
  ...'./\\%?#&=+-*[]"\' \n\r\0\x1b\x7f',
  ...['..', '%2e', '%FF', '%s', '\\xff', '\\udcff', 'base64:', 'waiters', 'a'],
  ...['\x9b', '\u00a0', '\u202e', '\u2028', '\ufeff', '\ufffd', 'ä', '🔒'].map(byteStringOfText),
  ...['\xff', '\x80', '\xc3', '\xc0\x80', '\xe2\x80', '\xed\xb3\xbf', '\xf4\x90\x80\x80'],
];

const anyByte = fc.integer({ min: 0, max: 255 }).map((code) => String.fromCharCode(code));

/** Names and owners. */
export const anyBytes: fc.Arbitrary<ByteString> = fc
  .array(fc.oneof(fc.constantFrom(...parts), anyByte), { maxLength: 6 })
  .map((chosen) => chosen.join(''));

/** Characters that no output may contain. */
export const invisible = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u;

/**
 * Returns the bytes of a JSON field as jq or Go would, which can't read unpaired surrogates.
 *
 * @throws Error if the field has one
 */
export function bytesIn(object: unknown, name: string): ByteString {
  const [text, base64] = [name, `${name}Base64`].map((each) => Reflect.get(Object(object), each));
  if (/\p{Cs}/u.test(text)) throw new Error(`${name} has an unpaired surrogate`);
  return base64 === undefined ? byteStringOfText(text) : atob(base64);
}
