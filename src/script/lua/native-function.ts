import type { Machine } from './machine.ts';
import { coerceToNumber, coerceToString } from './operations.ts';
import { LuaTable } from './table.ts';
import {
  type LuaError,
  LuaFunction,
  type LuaValue,
  type NativeFunction,
  typeName,
} from './value.ts';

/** The number of values that a C function may have on the Lua stack (luaconf.h, LUAI_MAXCSTACK). */
export const stackValuesMax = 8_000;

/** The functions of a library by name. */
export type LibraryFunctions = Readonly<Record<string, NativeFunction | LuaFunction>>;

/** Creates a read-only table, so that all scripts can share it. */
export function readonlyTable(
  functions: LibraryFunctions,
  constants: Readonly<Record<string, LuaValue>> = {},
): LuaTable {
  const table = new LuaTable();
  for (const [name, value] of Object.entries(functions)) table.set(name, toLuaFunction(value));
  for (const [name, value] of Object.entries(constants)) table.set(name, value);
  table.readonly = true;
  return table;
}

export function toLuaFunction(value: NativeFunction | LuaFunction): LuaFunction {
  return value instanceof LuaFunction ? value : new LuaFunction(value);
}

/**
 * Functions that read arguments like those of lauxlib.c, with the same error messages. Argument
 * indexes start at 0, but at 1 in error messages.
 */

/**
 * Creates the error `bad argument #1 to 'rep' (...)`, with the name by which the script called the
 * function.
 */
export function argumentError(machine: Machine, at: number, message: string): LuaError {
  const callee = machine.frame?.site?.callee;
  const name = callee?.name ?? '?';
  if (callee?.kind !== 'method') {
    return machine.errorHere(`bad argument #${at + 1} to '${name}' (${message})`);
  }
  if (at === 0) return machine.errorHere(`calling '${name}' on bad self (${message})`);
  return machine.errorHere(`bad argument #${at} to '${name}' (${message})`);
}

export function typeError(
  machine: Machine,
  args: readonly LuaValue[],
  at: number,
  expected: string,
): LuaError {
  return argumentError(machine, at, `${expected} expected, got ${typeOf(args, at)}`);
}

function typeOf(args: readonly LuaValue[], at: number): string {
  return at < args.length ? typeName(args[at]) : 'no value';
}

/** Returns any value, including nil, but not a missing argument. */
export function anyArgument(machine: Machine, args: readonly LuaValue[], at: number): LuaValue {
  if (at >= args.length) throw argumentError(machine, at, 'value expected');
  return args[at];
}

export function stringArgument(machine: Machine, args: readonly LuaValue[], at: number): string {
  const text = coerceToString(machine, args[at]);
  if (text === undefined) throw typeError(machine, args, at, 'string');
  return text;
}

export function stringOr(
  machine: Machine,
  args: readonly LuaValue[],
  at: number,
  otherwise: string,
): string {
  return args[at] === undefined ? otherwise : stringArgument(machine, args, at);
}

export function numberArgument(machine: Machine, args: readonly LuaValue[], at: number): number {
  const number = coerceToNumber(machine, args[at]);
  if (number === undefined) throw typeError(machine, args, at, 'number');
  return number;
}

/** Reads a number as a C `ptrdiff_t`. */
export function integerArgument(machine: Machine, args: readonly LuaValue[], at: number): number {
  return truncateToInt64(numberArgument(machine, args, at));
}

export function integerOr(
  machine: Machine,
  args: readonly LuaValue[],
  at: number,
  otherwise: number,
): number {
  return args[at] === undefined ? otherwise : integerArgument(machine, args, at);
}

/** Reads a number as a C `int`. */
export function int32Argument(machine: Machine, args: readonly LuaValue[], at: number): number {
  return wrapToInt32(integerArgument(machine, args, at));
}

export function int32Or(
  machine: Machine,
  args: readonly LuaValue[],
  at: number,
  otherwise: number,
): number {
  return args[at] === undefined ? otherwise : int32Argument(machine, args, at);
}

export function tableArgument(machine: Machine, args: readonly LuaValue[], at: number): LuaTable {
  const value = args[at];
  if (!(value instanceof LuaTable)) throw typeError(machine, args, at, 'table');
  return value;
}

export function functionArgument(
  machine: Machine,
  args: readonly LuaValue[],
  at: number,
): LuaFunction {
  const value = args[at];
  if (!(value instanceof LuaFunction)) throw typeError(machine, args, at, 'function');
  return value;
}

/**
 * Converts a double to a 64-bit integer as C does on x86-64: a number out of range becomes -2^63.
 */
export function truncateToInt64(number: number): number {
  if (!(Math.abs(number) < 2 ** 63)) return -(2 ** 63);
  return Math.trunc(number) + 0;
}

/** Returns the low 32 bits as a signed integer. */
export function wrapToInt32(integer: number): number {
  if (Math.abs(integer) < 2 ** 31) return integer;
  return Number(BigInt.asIntN(32, BigInt(integer)));
}
