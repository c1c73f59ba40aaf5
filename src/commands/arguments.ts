import { asciiUpper, type ByteString } from '../base/byte-string.ts';
import { type ErrorReply, error } from '../resp/reply.ts';

export const SYNTAX_ERROR = error('ERR syntax error');

export const NOT_AN_INTEGER = error('ERR value is not an integer or out of range');

export const int64Max = 2n ** 63n - 1n;

export const int64Min = -(2n ** 63n);

/** A double can represent every integer with up to this many digits exactly. */
const exactDigitsMax = 15;

const int64DigitsMax = 19;

const ZERO_CODE = 48;

const NINE_CODE = 57;

const MINUS_CODE = 45;

/**
 * Parses a signed 64-bit integer. As in Redis, spaces, leading zeros, `+` and `-0` are invalid.
 *
 * @returns undefined if the text is invalid, and a bigint only if a number would be inexact
 */
export function parseInteger(text: ByteString): number | bigint | undefined {
  const start = text.charCodeAt(0) === MINUS_CODE ? 1 : 0;
  const digitCount = text.length - start;
  if (digitCount < 1 || digitCount > int64DigitsMax) return undefined;
  if (text.charCodeAt(start) === ZERO_CODE) return text === '0' ? 0 : undefined;
  let value = 0;
  for (let at = start; at < text.length; at += 1) {
    const code = text.charCodeAt(at);
    if (code < ZERO_CODE || code > NINE_CODE) return undefined;
    value = value * 10 + (code - ZERO_CODE);
  }
  if (digitCount <= exactDigitsMax) return start === 1 ? -value : value;
  return exactOf(BigInt(text));
}

/**
 * Adds two signed 64-bit integers.
 *
 * @returns undefined if the sum overflows
 */
export function addIntegers(
  first: number | bigint,
  second: number | bigint,
): number | bigint | undefined {
  if (typeof first === 'number' && typeof second === 'number') {
    const sum = first + second;
    if (Number.isSafeInteger(sum)) return sum;
  }
  return exactOf(BigInt(first) + BigInt(second));
}

function exactOf(value: bigint): number | bigint | undefined {
  if (value > int64Max || value < int64Min) return undefined;
  const number = Number(value);
  return Number.isSafeInteger(number) ? number : value;
}

/** Parses the number of elements that SPOP or ZPOPMIN removes. */
export function parsePopCount(text: ByteString): number | ErrorReply {
  const count = Number(parseInteger(text) ?? -1);
  return count < 0 ? error('ERR value is out of range, must be positive') : count;
}

const REDACTED = '(redacted)';

/** Masks the user and the password after AUTH. A client may itself be named `AUTH`. */
function redactHello(args: readonly ByteString[]): readonly ByteString[] {
  const redacted = [...args];
  for (let at = 2; at < args.length; at += 1) {
    const option = asciiUpper(args[at] ?? '');
    if (option === 'SETNAME') at += 1;
    if (option !== 'AUTH') continue;
    redacted.fill(REDACTED, at + 1, at + 3);
    at += 2;
  }
  return redacted;
}

/** Masks the passwords in AUTH, HELLO … AUTH, CONFIG SET, CLIENT LIST and the rules of users. */
export function redactPasswords(args: readonly ByteString[]): readonly ByteString[] {
  const name = asciiUpper(args[0] ?? '');
  if (name === 'AUTH') return args.map((arg, at) => (at === 0 ? arg : REDACTED));
  if (name === 'HELLO') return redactHello(args);
  if (name === 'ACL') return args.map((arg, at) => (at < 2 ? arg : REDACTED));
  if (name === 'CLIENT' && asciiUpper(args[2] ?? '') === 'PASSWORD-HASH') {
    return args.map((arg, at) => (at < 3 ? arg : REDACTED));
  }
  if (name !== 'CONFIG' || asciiUpper(args[1] ?? '') !== 'SET') return args;
  const isSecret = (at: number) => at % 2 === 1 && asciiUpper(args[at - 1] ?? '') === 'REQUIREPASS';
  return args.map((arg, at) => (isSecret(at) ? REDACTED : arg));
}
