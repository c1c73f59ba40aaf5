/**
 * Binary encodings of numbers for `struct` and `cmsgpack`. Doubles convert to integers as in C on
 * x86-64, even if they are out of range, so that scripts get the same bytes as in Redis.
 */
import { truncateToInt64 } from '../lua/native-function.ts';

const view = new DataView(new ArrayBuffer(8));

/** Converts a double to a C `unsigned long`. */
export function toUint64(value: number): bigint {
  if (value >= 2 ** 64) return 0n;
  if (value >= 2 ** 63) return BigInt(value);
  return BigInt.asUintN(64, BigInt(truncateToInt64(value)));
}

/** Returns the low `size` bytes of a 64-bit integer, padded with zeros if `size` exceeds 8. */
export function encodeInteger(value: bigint, size: number, littleEndian: boolean): string {
  view.setBigUint64(0, value, true);
  const low = viewText(Math.min(size, 8)).padEnd(size, '\0');
  return littleEndian ? low : reversed(low);
}

/** Decodes an integer. Only its low eight bytes count. */
export function decodeInteger(
  bytes: string,
  { littleEndian, signed }: { readonly littleEndian: boolean; readonly signed: boolean },
): number {
  const ordered = littleEndian ? bytes : reversed(bytes);
  for (let at = 0; at < 8; at += 1) view.setUint8(at, byteAt(ordered, at));
  const value = view.getBigUint64(0, true);
  if (!signed) return Number(value);
  // On x86-64, the count of a shift is taken modulo 64.
  const signBit = BigInt((bytes.length * 8 - 1) & 63);
  const mask = BigInt.asUintN(64, -1n << signBit);
  return Number(BigInt.asIntN(64, (value & mask) === 0n ? value : value | mask));
}

export function encodeFloat(value: number, size: 4 | 8, littleEndian: boolean): string {
  // The NaN of x86 arithmetic has its sign bit set, unlike that of JavaScript.
  if (size === 8 && Number.isNaN(value)) view.setBigUint64(0, 0xfff8_0000_0000_0000n, littleEndian);
  else if (size === 8) view.setFloat64(0, value, littleEndian);
  else if (Number.isNaN(value)) view.setUint32(0, 0xffc0_0000, littleEndian);
  else view.setFloat32(0, value, littleEndian);
  return viewText(size);
}

/** Decodes a float of four or eight bytes. */
export function decodeFloat(bytes: string, littleEndian: boolean): number {
  for (let at = 0; at < bytes.length; at += 1) view.setUint8(at, byteAt(bytes, at));
  return bytes.length === 8 ? view.getFloat64(0, littleEndian) : view.getFloat32(0, littleEndian);
}

function viewText(size: number): string {
  let text = '';
  for (let at = 0; at < size; at += 1) text += String.fromCharCode(view.getUint8(at));
  return text;
}

function byteAt(bytes: string, at: number): number {
  return at < bytes.length ? bytes.charCodeAt(at) : 0;
}

function reversed(bytes: string): string {
  return [...bytes].reverse().join('');
}
