import type { ByteString } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import { type ErrorReply, error } from '../../resp/reply.ts';

/*
 * INCRBYFLOAT and HINCRBYFLOAT. Redis computes them with C's `long double`, which has a mantissa of
 * 64 bits on x86-64, and prints 17 decimal places. With a double, 0.1 + 0.2 wouldn't be 0.3.
 */

/** A finite number is `mantissa * 2 ** exponent`. */
export type LongDouble = Finite | 'infinite';

interface Finite {
  readonly mantissa: bigint;
  readonly exponent: number;
}

export const NOT_A_FLOAT = error('ERR value is not a valid float');

const NOT_FINITE = error('ERR increment would produce NaN or Infinity');

/**
 * Parses a number like Redis: decimal and hexadecimal numbers and infinity are valid, but not NaN,
 * surrounding spaces, or numbers that are too large or too small.
 */
export function parseLongDouble(text: ByteString, meter: Meter): LongDouble | undefined {
  if (text.length > textBytesMax) return undefined;
  if (/^[+-]?inf(?:inity)?$/i.test(text)) return 'infinite';
  const isHexadecimal = /^[+-]?0x/i.test(text);
  const match = (isHexadecimal ? hexadecimal : decimal).exec(text);
  const [, sign, whole = '', fraction = '', exponentText = '0'] = match ?? [];
  if (whole === '' && fraction === '') return undefined;
  const digits = BigInt(`${isHexadecimal ? '0x' : ''}${whole}${fraction}`);
  if (digits === 0n) return ZERO;
  const exponent = Number(exponentText) - fraction.length * (isHexadecimal ? 4 : 1);
  // No digits can bring such an exponent back into range, and its power would take long.
  if (Math.abs(exponent) > (isHexadecimal ? 4 : 1) * (textBytesMax + 5_000)) return undefined;
  meter.step(text.length + Math.abs(exponent));
  const value = isHexadecimal ? round(digits, exponent) : roundDecimal(digits, exponent);
  if (value === 'infinite' || value.mantissa === 0n) return undefined;
  return sign === '-' ? { ...value, mantissa: -value.mantissa } : value;
}

/** Adds two numbers, and formats the sum without an exponent or trailing zeros. */
export function addLongDoubles(one: LongDouble, other: LongDouble): ByteString | ErrorReply {
  if (one === 'infinite' || other === 'infinite') return NOT_FINITE;
  const exponent = Math.min(one.exponent, other.exponent);
  const aligned = (each: Finite): bigint => each.mantissa << BigInt(each.exponent - exponent);
  const exact = aligned(one) + aligned(other);
  const sum = round(exact < 0n ? -exact : exact, exponent);
  if (sum === 'infinite') return NOT_FINITE;
  const text = format(sum);
  return exact < 0n && text !== '0' ? `-${text}` : text;
}

const decimal = /^([+-]?)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i;

const hexadecimal = /^([+-]?)0x([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?$/i;

/** Redis copies the text into a buffer of 5 KiB. */
const textBytesMax = 5 * 1024 - 1;

const mantissaBits = 64;

/** The smallest positive number is 2 to this power. */
const exponentMin = -16_445;

/** Finite numbers are below 2 to this power. */
const exponentMax = 16_384;

const decimalPlaces = 17;

const ZERO: Finite = { mantissa: 0n, exponent: 0 };

/** Returns the number that is closest to `digits * 10 ** exponent`. */
function roundDecimal(digits: bigint, exponent: number): LongDouble {
  const power = 10n ** BigInt(Math.abs(exponent));
  if (exponent >= 0) return round(digits * power, 0);
  const shift = bitLength(power) + mantissaBits + 2;
  const scaled = digits << BigInt(shift);
  // The lowest bit records a remainder, so that an inexact quotient never looks like a tie.
  return round((scaled / power) | (scaled % power === 0n ? 0n : 1n), -shift);
}

/** Returns the number that is closest to `magnitude * 2 ** exponent`. */
function round(magnitude: bigint, exponent: number): LongDouble {
  const shift = Math.max(bitLength(magnitude) - mantissaBits, exponentMin - exponent, 0);
  const rounded = { mantissa: shiftRight(magnitude, shift), exponent: exponent + shift };
  return bitLength(rounded.mantissa) + rounded.exponent > exponentMax ? 'infinite' : rounded;
}

/** Divides by a power of two. Rounds to the nearest integer, and ties to the even one. */
function shiftRight(magnitude: bigint, bits: number): bigint {
  const shift = BigInt(bits);
  if (bits <= 0) return magnitude << -shift;
  const half = 1n << (shift - 1n);
  return (magnitude + half - 1n + ((magnitude >> shift) & 1n)) >> shift;
}

function bitLength(magnitude: bigint): number {
  return magnitude.toString(2).length;
}

function format({ mantissa, exponent }: Finite): ByteString {
  const scaled = shiftRight(mantissa * 10n ** BigInt(decimalPlaces), -exponent);
  const digits = String(scaled).padStart(decimalPlaces + 1, '0');
  const fraction = digits.slice(-decimalPlaces).replace(/0+$/, '');
  return digits.slice(0, -decimalPlaces) + (fraction === '' ? '' : `.${fraction}`);
}
