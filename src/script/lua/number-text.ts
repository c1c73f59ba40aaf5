import { upToNul } from './value.ts';

/**
 * Formats numbers like C's printf. If a number is exactly halfway between two results, JavaScript
 * rounds up and C rounds to the even digit.
 */

/**
 * Formats a number like Lua 5.1, with `%.14g` (luaconf.h, LUAI_NUMFFORMAT). But an integer of 15
 * digits keeps them all, because tokens have that many from 2038 on.
 */
export function formatNumber(value: number): string {
  if (Number.isInteger(value) && Math.abs(value) < 1e15) {
    return Object.is(value, -0) ? '-0' : `${value}`;
  }
  return formatGeneral(value, 14, false);
}

/** Formats with `%.<precision>g`. The flag `alternate` (`#`) keeps trailing zeros. */
export function formatGeneral(value: number, precision: number, alternate: boolean): string {
  if (!Number.isFinite(value)) return formatSpecial(value);
  // Most scores are integers.
  if (precision >= 16 && !alternate && Number.isSafeInteger(value) && value !== 0)
    return `${value}`;
  const digits = Math.max(1, precision);
  // Scripts get every score as text, and most scores are times in ms. Exact rounding would take a
  // quarter of the time of a script that updates a sorted set.
  if (!alternate && value !== 0 && Number.isSafeInteger(value)) {
    const text = `${value}`;
    if (text.length - (value < 0 ? 1 : 0) <= digits) return text;
  }
  const scientific = formatExponent(value, digits - 1, false);
  const exponent = Number(scientific.slice(scientific.indexOf('e') + 1));
  if (exponent < -4 || exponent >= digits) {
    return alternate ? pointed(scientific) : stripZeros(scientific);
  }
  const fixed = formatFixed(value, digits - 1 - exponent, alternate);
  return alternate ? fixed : stripZeros(fixed);
}

/** Formats with `%.<precision>f`. The flag `alternate` (`#`) keeps the decimal point. */
export function formatFixed(value: number, precision: number, alternate: boolean): string {
  if (!Number.isFinite(value)) return formatSpecial(value);
  const sign = value < 0 || Object.is(value, -0) ? '-' : '';
  const text = fixedDigits(Math.abs(value), precision);
  return `${sign}${text}${alternate && precision === 0 ? '.' : ''}`;
}

/** Formats with `%.<precision>e`. The exponent has at least two digits. */
export function formatExponent(value: number, precision: number, alternate: boolean): string {
  if (!Number.isFinite(value)) return formatSpecial(value);
  const sign = value < 0 || Object.is(value, -0) ? '-' : '';
  const text = exponentDigits(Math.abs(value), precision);
  const at = text.indexOf('e');
  const exponent = text.slice(at + 2).padStart(2, '0');
  const mantissa = text.slice(0, at);
  const point = alternate && precision === 0 ? '.' : '';
  return `${sign}${mantissa}${point}e${text.charAt(at + 1)}${exponent}`;
}

/**
 * Formats infinity and NaN. On x86, arithmetic returns a NaN with the sign bit set, which C prints
 * as `-nan`. JavaScript can't read the sign, so every NaN is printed like that.
 */
function formatSpecial(value: number): string {
  if (Number.isNaN(value)) return '-nan';
  return value > 0 ? 'inf' : '-inf';
}

function fixedDigits(value: number, precision: number): string {
  if (value >= 1e21) {
    return precision === 0 ? `${BigInt(value)}` : `${BigInt(value)}.${'0'.repeat(precision)}`;
  }
  const rounded = value.toFixed(precision);
  if (!endsInTie(value.toFixed(Math.min(100, precision + tieDigits)), precision, rounded)) {
    return rounded;
  }
  const exact = value.toFixed(100);
  const cut = exact.length - 100 + precision;
  if (!isTie(exact.slice(cut).replace('.', ''))) return rounded;
  const truncated = exact.slice(0, precision === 0 ? cut - 1 : cut);
  return isEven(truncated) ? truncated : rounded;
}

function exponentDigits(value: number, precision: number): string {
  const rounded = value.toExponential(precision);
  const longer = value.toExponential(Math.min(100, precision + tieDigits));
  const tail = longer.slice(longer.indexOf('e') - tieDigits, longer.indexOf('e'));
  if (!isTie(tail)) return rounded;
  const exact = value.toExponential(100);
  const end = precision === 0 ? 1 : 2 + precision;
  const exponentAt = exact.indexOf('e');
  if (!isTie(exact.slice(end, exponentAt).replace('.', ''))) return rounded;
  const truncated = exact.slice(0, end);
  return isEven(truncated) ? truncated + exact.slice(exponentAt) : rounded;
}

/**
 * The number of additional digits that show whether a number may be exactly halfway between two
 * results.
 */
const tieDigits = 4;

function endsInTie(longer: string, precision: number, rounded: string): boolean {
  if (precision + tieDigits > 100) return true;
  return isTie(longer.slice(longer.length - tieDigits)) && rounded !== '';
}

/** Returns whether the remaining digits are exactly half a unit. */
function isTie(tail: string): boolean {
  return /^50*$/.test(tail);
}

function isEven(digits: string): boolean {
  return Number(digits.at(-1)) % 2 === 0;
}

function stripZeros(text: string): string {
  const at = text.indexOf('e');
  const mantissa = at < 0 ? text : text.slice(0, at);
  const exponent = at < 0 ? '' : text.slice(at);
  if (!mantissa.includes('.')) return text;
  return mantissa.replace(/\.?0+$/, '') + exponent;
}

/** Adds the decimal point that `%#g` always prints. */
function pointed(text: string): string {
  const at = text.indexOf('e');
  if (text.includes('.')) return text;
  return `${text.slice(0, at)}.${text.slice(at)}`;
}

/**
 * The numbers that Lua 5.1 accepts in strings on Linux (lobject.c, `luaO_str2d`): those of C's
 * strtod, including hexadecimal ones, `inf` and `nan`, surrounded by white space.
 *
 * These patterns must not backtrack over the digits, because a script can pass megabytes of them.
 */
const decimal = /^[ \t-\r]*[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?[ \t-\r]*$/;

const notFinite = '(inf(?:inity)?)|(nan(?:\\(\\w*\\))?)';
const hexadecimalShape = '0x([\\da-f]*)(?:\\.([\\da-f]*))?(?:p([+-]?\\d+))?';

const special = new RegExp(
  `^[ \\t-\\r]*([+-]?)(?:${notFinite}|${hexadecimalShape})[ \\t-\\r]*$`,
  'i',
);

/** Returns the number that a string contains, or undefined. The string ends at its first NUL. */
export function parseNumber(text: string): number | undefined {
  const part = upToNul(text);
  if (decimal.test(part)) return Number(part);
  const match = special.exec(part);
  if (match === null) return undefined;
  const [, sign, infinity, nan, whole = '', fraction = '', exponent = '0'] = match;
  const factor = sign === '-' ? -1 : 1;
  if (infinity !== undefined) return factor * Number.POSITIVE_INFINITY;
  if (nan !== undefined) return Number.NaN;
  if (whole === '' && fraction === '') return undefined;
  return factor * hexadecimal(whole + fraction, Number(exponent) - 4 * fraction.length);
}

/** Returns a hexadecimal number times a power of two. */
function hexadecimal(digits: string, exponent: number): number {
  const mantissa = digits.length <= 12 ? Number(`0x${digits}`) : Number(BigInt(`0x${digits}`));
  // 2 ** exponent can be infinite, and 0 * Infinity is NaN.
  return mantissa === 0 ? 0 : mantissa * 2 ** exponent;
}

/**
 * Parses a whole string as an unsigned integer in a base from 2 to 36, like C's strtoul: a negative
 * number wraps around 2^64, and a number that is too large becomes 2^64 - 1.
 */
export function parseUnsigned(text: string, base: number): number | undefined {
  const part = upToNul(text);
  const match = /^[ \t-\r]*([+-]?)(0[xX](?=[\da-fA-F]))?(\w+)[ \t-\r]*$/.exec(part);
  if (match === null) return undefined;
  const [, sign, prefix, rest = ''] = match;
  const digits = prefix === undefined || base === 16 ? rest : prefix + rest;
  let value = 0n;
  for (const digit of digits.toLowerCase()) {
    const code = digit >= 'a' ? digit.charCodeAt(0) - 87 : digit.charCodeAt(0) - 48;
    if (code >= base || digit === '_') return undefined;
    if (value <= unsignedMax) value = value * BigInt(base) + BigInt(code);
  }
  if (value > unsignedMax) return Number(unsignedMax);
  return Number(sign === '-' ? BigInt.asUintN(64, -value) : value);
}

const unsignedMax = 2n ** 64n - 1n;
