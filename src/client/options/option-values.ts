import { FencepostError } from '../../base/errors.ts';
import { decodeText, encodeText } from '../../base/lossless-text.ts';

/*
 * JavaScript programs pass values of any type, such as the strings of `process.env`. These
 * functions convert a value if its meaning is clear, and otherwise throw `BAD_OPTION`. No message
 * quotes a text, because it may be a misplaced password.
 */

/** A name or an owner. Bytes that aren't UTF-8 can be a buffer, or a text from `decodeText`. */
export type Bytes = string | Uint8Array;

/** Converts the value of an option. `what` is its name. */
export type Reader<Value> = (value: unknown, what: string) => Value;

type Readers = Readonly<Record<string, Reader<unknown>>>;

export type Values<Table extends Readers> = {
  readonly [Name in keyof Table]?: ReturnType<Table[Name]>;
};

/** Converts the options that are set, and refuses unknown ones. `null` means not set. */
export function readOptions<Table extends Readers>(
  given: unknown,
  readers: Table,
  where: string,
): Values<Table> {
  const options = readObject(given ?? {}, `the options of ${where}`);
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(readers, name)) continue;
    const value: unknown = Reflect.get(options, name);
    if (value !== undefined && value !== null) throw unknownOption(name, readers, where);
  }
  const values: Record<string, unknown> = {};
  // This runs for every lock, and `Object.entries` is slow.
  for (const name in readers) {
    const value: unknown = Reflect.get(options, name);
    if (value !== undefined && value !== null) values[name] = readers[name]?.(value, name);
  }
  return values as Values<Table>;
}

function unknownOption(name: string, readers: Readers, where: string): FencepostError {
  const known = Object.keys(readers);
  const meant = known.find((each) => each.toLowerCase() === name.toLowerCase());
  const advice = meant === undefined ? `its options are ${known.join(', ')}` : `write '${meant}'`;
  return badOption(`${where} has no option '${name}': ${advice}`);
}

export function readObject(value: unknown, what: string): object {
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) return value;
  throw wrongType(what, 'an object', value);
}

/** Also accepts numbers, and objects that have their own text form, such as a database's ids. */
export function readText(value: unknown, what: string): string {
  // Equal bytes must give equal texts.
  if (typeof value === 'string')
    return /\p{Cs}/u.test(value) ? decodeText(encodeText(value)) : value;
  if (value instanceof Uint8Array) return decodeText(Buffer.from(value));
  if (typeof value === 'bigint' || (typeof value === 'number' && !Number.isNaN(value))) {
    return String(value);
  }
  const isObject = typeof value === 'object' && value !== null && !Array.isArray(value);
  const text = isObject && 'toString' in value ? String(value) : '[object ';
  if (!text.startsWith('[object ')) return text;
  throw wrongType(what, 'a string or a Buffer', value);
}

/** Reads a number of milliseconds, which may be `Infinity`. A negative one counts as 0. */
export function readMs(value: unknown, what: string): number {
  const ms = numberOf(value);
  if (Number.isNaN(ms)) throw wrongType(what, 'a number of milliseconds', value);
  return Math.max(0, ms);
}

export function readPositive(value: unknown, what: string): number {
  const number = numberOf(value);
  if (Number.isSafeInteger(number) && number > 0) return number;
  throw wrongType(what, 'a positive integer', value);
}

export function readWhole(value: unknown, what: string): number {
  const number = numberOf(value);
  if (Number.isSafeInteger(number) && number >= 0) return number;
  throw wrongType(what, 'a whole number', value);
}

export function readFlag(value: unknown, what: string): boolean {
  const text = typeof value === 'object' ? '' : String(value);
  if (/^(true|yes|1)$/i.test(text)) return true;
  if (/^(false|no|0)$/i.test(text) || value === '') return false;
  throw wrongType(what, 'true or false', value);
}

export function readSignal(value: unknown, what: string): AbortSignal {
  if (isSignal(value)) return value;
  throw wrongType(what, 'an AbortSignal', value);
}

export function readFunction(value: unknown, what: string): (argument: unknown) => unknown {
  if (typeof value === 'function') return (argument) => value(argument);
  throw wrongType(what, 'a function', value);
}

export function badOption(problem: string): FencepostError {
  return new FencepostError('BAD_OPTION', problem);
}

/** Test frameworks have their own class of signals. */
function isSignal(value: unknown): value is AbortSignal {
  const isObject = typeof value === 'object' && value !== null;
  return isObject && 'aborted' in value && 'addEventListener' in value;
}

function numberOf(value: unknown): number {
  if (typeof value === 'number' || typeof value === 'bigint') return Number(value);
  const isNumeral = typeof value === 'string' && /^\s*-?(\d+(\.\d+)?|Infinity)\s*$/.test(value);
  return isNumeral ? Number(value) : Number.NaN;
}

function wrongType(what: string, expected: string, value: unknown): FencepostError {
  const isShown = value === null || /^(number|boolean|undefined)$/.test(typeof value);
  const found = isShown ? String(value) : `this ${Array.isArray(value) ? 'array' : typeof value}`;
  return badOption(`${what} must be ${expected}, not ${found}`);
}
