import { copyPrefix, truncate } from '../../base/byte-string.ts';
import { type Machine, slowSteps, stringBytes } from '../lua/machine.ts';
import {
  argumentError,
  int32Argument,
  int32Or,
  integerArgument,
  integerOr,
  type LibraryFunctions,
  numberArgument,
  readonlyTable,
  stringArgument,
  truncateToInt64,
  typeError,
} from '../lua/native-function.ts';
import { formatExponent, formatFixed, formatGeneral } from '../lua/number-text.ts';
import { coerceToString, index } from '../lua/operations.ts';
import { LuaTable } from '../lua/table.ts';
import {
  isTruthy,
  LuaFunction,
  type LuaValue,
  NO_VALUES,
  typeName,
  upToNul,
} from '../lua/value.ts';
import { findSubstring, Matcher } from './pattern.ts';

/** `find`, `match`, `gmatch` and `gsub` (Lua 5.1 manual 5.4). */
const findFunctions: LibraryFunctions = {
  find: (machine, args) => find(machine, args, true),
  match: (machine, args) => find(machine, args, false),
  gmatch,
  gfind: gmatch,
  gsub,
};

/** The `string` library (Lua 5.1 manual 5.4). */
const stringFunctions: LibraryFunctions = {
  ...findFunctions,
  byte: (machine, args) => {
    const text = stringArgument(machine, args, 0);
    const from = fromEnd(integerOr(machine, args, 1, 1), text.length);
    const to = fromEnd(integerOr(machine, args, 2, from), text.length);
    const first = Math.max(from, 1);
    const last = Math.min(to, text.length);
    if (last < first) return NO_VALUES;
    if (last - first >= stackSizeMax) throw machine.errorHere('string slice too long');
    machine.step(last - first);
    const codes: number[] = [];
    for (let at = first; at <= last; at += 1) codes.push(text.charCodeAt(at - 1));
    return codes;
  },
  char: (machine, args) => {
    const codes = args.map((_, at) => {
      const code = int32Argument(machine, args, at);
      if (code < 0 || code > 255) throw argumentError(machine, at, 'invalid value');
      return code;
    });
    machine.step(codes.length * 2);
    return [machine.newString(codes.map((code) => String.fromCharCode(code)).join(''))];
  },
  dump: (machine, args) => {
    if (!(args[0] instanceof LuaFunction)) throw typeError(machine, args, 0, 'function');
    // Lua can't dump a native function either. For the others, there is no bytecode here.
    if (args[0].native !== undefined) throw machine.errorHere('unable to dump given function');
    throw machine.unsupported('string.dump');
  },
  format: (machine, args) => [formatText(machine, args)],
  len: (machine, args) => [stringArgument(machine, args, 0).length],
  lower: (machine, args) => {
    const text = stringArgument(machine, args, 0);
    machine.step(text.length);
    return [machine.newString(text.replace(/[A-Z]+/g, (letters) => letters.toLowerCase()))];
  },
  rep: (machine, args) => {
    const text = stringArgument(machine, args, 0);
    const count = int32Argument(machine, args, 1);
    if (count <= 0 || text === '') return [''];
    // Count the memory first: the result may exceed V8's maximum string length.
    machine.allocate(stringBytes + text.length * count);
    machine.stepBytes(text.length * count);
    return [text.repeat(count)];
  },
  reverse: (machine, args) => {
    const text = stringArgument(machine, args, 0);
    machine.step(text.length * 2);
    return [machine.newString([...text].reverse().join(''))];
  },
  sub: (machine, args) => {
    const text = stringArgument(machine, args, 0);
    const from = fromEnd(integerArgument(machine, args, 1), text.length);
    const to = fromEnd(integerOr(machine, args, 2, -1), text.length);
    return [machine.substring(text, Math.max(from, 1) - 1, Math.max(to, 0))];
  },
  upper: (machine, args) => {
    const text = stringArgument(machine, args, 0);
    machine.step(text.length);
    return [machine.newString(text.replace(/[a-z]+/g, (letters) => letters.toUpperCase()))];
  },
};

export const STRING_LIBRARY = readonlyTable(stringFunctions);

/** The metatable of all strings, which makes `s:len()` work. */
export const STRING_METATABLE = readonlyTable({}, { __index: STRING_LIBRARY });

/** The number of values that fit on the Lua stack (luaconf.h, LUAI_MAXCSTACK). */
const stackSizeMax = 7_990;

/** Converts a negative position, which counts from the end. Positions before the start become 0. */
function fromEnd(at: number, length: number): number {
  return at < 0 ? Math.max(0, at + length + 1) : at;
}

/** The stack units that pattern matching needs at `recursionMax` levels. */
const matcherStackUnits = 450;
const specials = /[\^$*+?.([%-]/;

function find(machine: Machine, args: LuaValue[], isFind: boolean): LuaValue[] {
  const source = stringArgument(machine, args, 0);
  const pattern = stringArgument(machine, args, 1);
  machine.stepBytes(pattern.length);
  const wanted = integerOr(machine, args, 2, 1);
  const start = clamp(wanted < 0 ? source.length + wanted : wanted - 1, 0, source.length);
  if (isFind && (isTruthy(args[3]) || !hasSpecials(pattern))) {
    machine.step();
    const at = findSubstring(machine, { text: source, needle: pattern, start });
    return at < 0 ? [undefined] : [at + 1, at + pattern.length];
  }
  const isAnchored = pattern.startsWith('^');
  const matcher = new Matcher(machine, source, pattern);
  machine.enterCall(matcherStackUnits);
  let found: LuaValue[] = [undefined];
  for (let at = start; at <= source.length; at += 1) {
    const end = matcher.matchAt(at, isAnchored ? 1 : 0);
    if (end >= 0) {
      const captures = isFind && matcher.captureCount === 0 ? [] : matcher.captures(at, end);
      found = isFind ? [at + 1, end, ...captures] : captures;
      break;
    }
    if (isAnchored) break;
  }
  machine.leaveCall(matcherStackUnits);
  return found;
}

/** Lua looks for special characters only up to the first NUL. */
function hasSpecials(pattern: string): boolean {
  const end = pattern.indexOf('\0');
  return specials.test(end < 0 ? pattern : pattern.slice(0, end));
}

function gmatch(machine: Machine, args: LuaValue[]): LuaValue[] {
  const source = stringArgument(machine, args, 0);
  const pattern = stringArgument(machine, args, 1);
  let start = 0;
  const step = (running: Machine): LuaValue[] => {
    const matcher = new Matcher(running, source, pattern);
    running.enterCall(matcherStackUnits);
    let found: LuaValue[] = NO_VALUES;
    for (let at = start; at <= source.length; at += 1) {
      const end = matcher.matchAt(at, 0);
      if (end >= 0) {
        start = end === at ? end + 1 : end;
        found = matcher.captures(at, end);
        break;
      }
    }
    running.leaveCall(matcherStackUnits);
    return found;
  };
  machine.allocate(source.length);
  return [new LuaFunction(step)];
}

function gsub(machine: Machine, args: LuaValue[]): LuaValue[] {
  const source = stringArgument(machine, args, 0);
  const pattern = stringArgument(machine, args, 1);
  const replacement = args[2];
  const isText = coerceToString(machine, replacement) !== undefined;
  if (!isText && !(replacement instanceof LuaTable) && !(replacement instanceof LuaFunction)) {
    throw argumentError(machine, 2, 'string/function/table expected');
  }
  const countMax = int32Or(machine, args, 3, source.length + 1);
  const isAnchored = pattern.startsWith('^');
  const matcher = new Matcher(machine, source, pattern);
  const parts: string[] = [];
  /** `parts` contains the result for the source up to here. */
  let copiedTo = 0;
  let at = 0;
  let count = 0;
  machine.enterCall(matcherStackUnits);
  while (count < countMax) {
    const end = matcher.matchAt(at, isAnchored ? 1 : 0);
    if (end >= 0) {
      count += 1;
      machine.step();
      const text = machine.newString(replaced({ machine, matcher, source, replacement, at, end }));
      parts.push(source.slice(copiedTo, at), text);
      copiedTo = end;
    }
    at = Math.max(at + 1, end);
    if (isAnchored || at > source.length) break;
  }
  machine.leaveCall(matcherStackUnits);
  parts.push(source.slice(copiedTo));
  machine.stepBytes(source.length);
  const result = machine.newString(parts.join(''));
  // If only one part isn't empty, `join` returns it, and it would keep the source in memory.
  return [result.length < source.length ? copyPrefix(result, result.length) : result, count];
}

interface Match {
  readonly machine: Machine;
  readonly matcher: Matcher;
  readonly source: string;
  readonly replacement: LuaValue;
  readonly at: number;
  readonly end: number;
}

/**
 * Returns the replacement of a match, which is the match itself if the script returns nil or false.
 */
function replaced(match: Match): string {
  const { machine, matcher, source, replacement, at, end } = match;
  const template = coerceToString(machine, replacement);
  if (template !== undefined) return expand(match, template);
  let value: LuaValue;
  if (replacement instanceof LuaFunction) {
    value = machine.callFromNative(replacement, matcher.captures(at, end))[0];
  } else {
    const key = matcher.capture(0, at, end);
    value = machine.runAsNative(() => index(machine, replacement, key, undefined));
  }
  if (!isTruthy(value)) return source.slice(at, end);
  const text = coerceToString(machine, value);
  if (text === undefined) {
    throw machine.errorHere(`invalid replacement value (a ${typeName(value)})`);
  }
  return text;
}

/**
 * Replaces `%0` to `%9` with the match and its captures, and removes `%` before other characters.
 */
function expand({ machine, matcher, source, at, end }: Match, template: string): string {
  machine.stepBytes(template.length);
  if (!template.includes('%')) return template;
  machine.step(template.length);
  return template.replace(/%([\s\S]?)/g, (_, symbol: string) => {
    if (symbol === '0') return source.slice(at, end);
    if (symbol >= '1' && symbol <= '9')
      return `${coerceToString(machine, matcher.capture(Number(symbol) - 1, at, end))}`;
    return symbol === '' ? '\0' : symbol;
  });
}

function clamp(value: number, low: number, high: number): number {
  return Math.min(Math.max(value, low), high);
}

/**
 * A conversion specification in a format string. `%-5.3f` has the flag `-`, width 5 and precision
 * 3.
 */
interface Conversion {
  readonly flags: string;
  readonly width: number;
  readonly precision: number | undefined;
  readonly letter: string;
}

/** Formats like `string.format`, which uses C's printf (Lua 5.1 manual 5.4). */
function formatText(machine: Machine, args: LuaValue[]): string {
  const format = stringArgument(machine, args, 0);
  machine.stepBytes(format.length);
  const parts: string[] = [];
  let used = 0;
  let at = 0;
  while (at < format.length) {
    const next = format.indexOf('%', at);
    if (next < 0) break;
    parts.push(format.slice(at, next));
    if (format.charAt(next + 1) === '%') {
      machine.step();
      parts.push('%');
      at = next + 2;
      continue;
    }
    used += 1;
    if (used >= args.length) throw argumentError(machine, used, 'no value');
    const conversion = readConversion(machine, format, next + 1);
    machine.step(stepsOf(conversion));
    parts.push(machine.newString(convert(machine, conversion, args, used)));
    at = conversion.end;
  }
  parts.push(format.slice(at));
  return machine.newString(parts.join(''));
}

/**
 * Returns how many steps to count for a conversion. Formatting a float takes longer, and every
 * digit of the precision adds to it, because digits beyond those of a double need BigInt
 * arithmetic.
 */
function stepsOf({ letter, width, precision = 0 }: Conversion): number {
  const padding = (width + precision) >>> 2;
  switch (letter) {
    case 'e':
    case 'E':
    case 'f':
    case 'g':
    case 'G':
      return slowSteps + precision + padding;
    default:
      return 1 + padding;
  }
}

function readConversion(
  machine: Machine,
  format: string,
  start: number,
): Conversion & { readonly end: number } {
  const match = /^([-+ #0]*)(\d{0,2})(?:(\.)(\d{0,2}))?/.exec(format.slice(start, start + 32));
  const [text = '', flags = '', width = '', point, precision = ''] = match ?? [];
  if (flags.length > 5) throw machine.errorHere('invalid format (repeated flags)');
  const end = start + text.length;
  if (/\d/.test(format.charAt(end))) {
    throw machine.errorHere('invalid format (width or precision too long)');
  }
  return {
    flags,
    width: Number(width),
    precision: point === undefined ? undefined : Number(precision),
    letter: format.charAt(end),
    end: end + 1,
  };
}

function convert(machine: Machine, conversion: Conversion, args: LuaValue[], at: number): string {
  const { flags, precision, letter } = conversion;
  switch (letter) {
    case 'c': {
      const code = truncateToInt64(numberArgument(machine, args, at)) & 0xff;
      const padded = pad(conversion, String.fromCharCode(code));
      // The result is a C string, so it ends at this NUL.
      return code === 0 ? padded.slice(0, padded.indexOf('\0')) : padded;
    }
    case 'd':
    case 'i':
      return formatInteger(
        conversion,
        BigInt(truncateToInt64(numberArgument(machine, args, at))),
        10,
      );
    case 'o':
      return formatInteger(conversion, unsigned(numberArgument(machine, args, at)), 8);
    case 'u':
      return formatInteger(conversion, unsigned(numberArgument(machine, args, at)), 10);
    case 'x':
    case 'X':
      return formatInteger(conversion, unsigned(numberArgument(machine, args, at)), 16);
    case 'e':
    case 'E':
      return padNumber(
        conversion,
        formatExponent(numberArgument(machine, args, at), precision ?? 6, flags.includes('#')),
      );
    case 'f':
      return padNumber(
        conversion,
        formatFixed(numberArgument(machine, args, at), precision ?? 6, flags.includes('#')),
      );
    case 'g':
    case 'G':
      return padNumber(
        conversion,
        formatGeneral(numberArgument(machine, args, at), precision ?? 6, flags.includes('#')),
      );
    case 'q':
      return quote(machine, stringArgument(machine, args, at));
    case 's':
      return formatString(machine, conversion, stringArgument(machine, args, at));
    default:
      throw machine.errorHere(`invalid option '%${upToNul(letter)}' to 'format'`);
  }
}

/** Lua passes short strings to C, which stops at the first NUL, and copies long ones completely. */
function formatString(machine: Machine, conversion: Conversion, text: string): string {
  machine.stepBytes(text.length);
  if (conversion.precision === undefined && text.length >= 100) return text;
  const end = text.indexOf('\0');
  const length = end < 0 ? text.length : end;
  return pad(conversion, truncate(text, Math.min(conversion.precision ?? length, length)));
}

function quote(machine: Machine, text: string): string {
  machine.stepBytes(text.length);
  const body = text.replace(/["\\\n\r\0]/g, (symbol) => {
    machine.step(3);
    if (symbol === '\r') return '\\r';
    return symbol === '\0' ? '\\000' : `\\${symbol}`;
  });
  return `"${body}"`;
}

/** Converts a double to C's `unsigned long long`, which wraps negative numbers. */
function unsigned(number: number): bigint {
  if (!Number.isFinite(number) || number >= 2 ** 64) {
    return number > 0 ? 0n : 2n ** 63n;
  }
  return BigInt.asUintN(
    64,
    BigInt(number < 2 ** 63 ? truncateToInt64(number) : Math.trunc(number)),
  );
}

function formatInteger(conversion: Conversion, value: bigint, base: number): string {
  const { flags, precision, letter } = conversion;
  const isSigned = letter === 'd' || letter === 'i';
  let digits = (value < 0n ? -value : value).toString(base);
  if (precision === 0 && value === 0n) digits = '';
  digits = digits.padStart(precision ?? 0, '0');
  let sign = value < 0n ? '-' : '';
  if (isSigned && sign === '' && flags.includes('+')) sign = '+';
  else if (isSigned && sign === '' && flags.includes(' ')) sign = ' ';
  if (flags.includes('#') && base === 16 && value !== 0n) sign = '0x';
  if (flags.includes('#') && base === 8 && !digits.startsWith('0')) digits = `0${digits}`;
  const isZeroPadded = precision === undefined && flags.includes('0') && !flags.includes('-');
  if (isZeroPadded) digits = digits.padStart(conversion.width - sign.length, '0');
  const text = sign + digits;
  return pad(conversion, letter === 'X' ? text.toUpperCase() : text);
}

/** Adds the sign that the flags request, and zeros or spaces up to the width. */
function padNumber(conversion: Conversion, number: string): string {
  const { flags, width, letter } = conversion;
  let sign = number.startsWith('-') ? '-' : '';
  let digits = number.slice(sign.length);
  if (sign === '' && flags.includes('+')) sign = '+';
  else if (sign === '' && flags.includes(' ')) sign = ' ';
  const hasDigits = /^\d/.test(digits);
  if (hasDigits && flags.includes('0') && !flags.includes('-')) {
    digits = digits.padStart(width - sign.length, '0');
  }
  const text = sign + digits;
  return pad(conversion, letter === 'E' || letter === 'G' ? text.toUpperCase() : text);
}

function pad({ flags, width }: Conversion, text: string): string {
  return flags.includes('-') ? text.padEnd(width) : text.padStart(width);
}
