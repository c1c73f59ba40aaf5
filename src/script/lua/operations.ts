import type { ValueName } from './code.ts';
import { type Machine, slowSteps } from './machine.ts';
import { formatNumber, parseNumber } from './number-text.ts';
import { LuaTable } from './table.ts';
import { isTruthy, type LuaError, LuaFunction, type LuaValue, typeName, upToNul } from './value.ts';

/**
 * The operations of Lua 5.1 with their coercions, metamethods and error messages (manual 2.5, 2.8).
 * Compiled code handles common cases itself and calls these functions for the others. Set the
 * frame's site first, because errors contain the line.
 */

/** The maximum length of a chain of `__index` or `__newindex` tables (lvm.c, MAXTAGLOOP). */
const redirectionsMax = 100;

/** Comparing and hashing strings above this length counts additional steps. */
const longStringBytes = 256;

export function metatableOf(machine: Machine, value: LuaValue): LuaTable | undefined {
  if (value instanceof LuaTable) return value.metatable;
  return typeof value === 'string' ? machine.environment.stringMetatable : undefined;
}

export function metamethod(machine: Machine, value: LuaValue, event: string): LuaValue {
  return metatableOf(machine, value)?.getField(event);
}

/** Creates an error such as `attempt to index local 'x' (a nil value)`. */
function operandError(
  machine: Machine,
  operation: string,
  value: LuaValue,
  name: ValueName | undefined,
): LuaError {
  const type = typeName(value);
  const what =
    name === undefined || name.kind === 'constant'
      ? `a ${type} value`
      : `${name.kind} '${upToNul(name.name)}' (a ${type} value)`;
  return machine.errorHere(`attempt to ${operation} ${what}`);
}

/**
 * Returns the function to call for a value. If that is a `__call` metamethod, the value becomes the
 * first argument.
 */
export function resolveCallable(
  machine: Machine,
  value: LuaValue,
  args: LuaValue[],
  name: ValueName | undefined,
): LuaFunction {
  if (value instanceof LuaFunction) return value;
  const handler = metamethod(machine, value, '__call');
  if (!(handler instanceof LuaFunction)) throw operandError(machine, 'call', value, name);
  args.unshift(value);
  return handler;
}

/** Calls a metamethod and returns its first result. */
function callHandler(machine: Machine, handler: LuaValue, args: LuaValue[]): LuaValue {
  return machine.callMetamethod(resolveCallable(machine, handler, args, undefined), args)[0];
}

export function index(
  machine: Machine,
  object: LuaValue,
  key: LuaValue,
  name: ValueName | undefined,
): LuaValue {
  if (typeof key === 'string' && key.length > longStringBytes) machine.stepBytes(key.length);
  let current = object;
  for (let count = 0; count < redirectionsMax; count += 1) {
    let handler: LuaValue;
    if (current instanceof LuaTable) {
      const value = current.get(key);
      if (value !== undefined || current.metatable === undefined) return value;
      handler = current.metatable.getField('__index');
      if (handler === undefined) return undefined;
    } else {
      handler = metamethod(machine, current, '__index');
      if (handler === undefined) {
        throw operandError(machine, 'index', current, count === 0 ? name : undefined);
      }
    }
    if (handler instanceof LuaFunction) return callHandler(machine, handler, [current, key]);
    machine.step();
    current = handler;
  }
  throw machine.errorHere('loop in gettable');
}

export function setIndex(
  machine: Machine,
  object: LuaValue,
  key: LuaValue,
  value: LuaValue,
  name?: ValueName,
): void {
  if (typeof key === 'string' && key.length > longStringBytes) machine.stepBytes(key.length);
  let current = object;
  for (let count = 0; count < redirectionsMax; count += 1) {
    let handler: LuaValue;
    if (current instanceof LuaTable) {
      if (current.readonly) throw machine.errorHere(READONLY_TABLE);
      checkKey(machine, key);
      handler = current.metatable?.getField('__newindex');
      if (handler === undefined || current.get(key) !== undefined) {
        rawSet(machine, current, key, value);
        return;
      }
    } else {
      handler = metamethod(machine, current, '__newindex');
      if (handler === undefined) {
        throw operandError(machine, 'index', current, count === 0 ? name : undefined);
      }
    }
    if (handler instanceof LuaFunction) {
      callHandler(machine, handler, [current, key, value]);
      return;
    }
    machine.step();
    current = handler;
  }
  throw machine.errorHere('loop in settable');
}

/** Redis' error for writing to a table that all scripts share. */
export const READONLY_TABLE = 'Attempt to modify a readonly table';

function checkKey(machine: Machine, key: LuaValue): void {
  if (key === undefined) throw machine.errorHere('table index is nil');
  if (typeof key === 'number' && Number.isNaN(key)) {
    throw machine.errorHere('table index is NaN');
  }
}

/** Sets a field without metamethods. */
export function rawSet(machine: Machine, table: LuaTable, key: LuaValue, value: LuaValue): void {
  checkKey(machine, key);
  machine.step();
  if (typeof key === 'string' && key.length > longStringBytes) machine.stepBytes(key.length);
  const grownBytes = table.set(key, value);
  if (grownBytes > 0) machine.allocate(grownBytes);
  if (table.uncountedSteps === 0) return;
  machine.step(table.uncountedSteps);
  table.uncountedSteps = 0;
}

/**
 * Returns an operand of an arithmetic operator as a number, or undefined if it can't be converted.
 */
export function coerceToNumber(machine: Machine, value: LuaValue): number | undefined {
  if (typeof value === 'number') return value;
  if (typeof value !== 'string') return undefined;
  machine.step(1 + (value.length >>> 3));
  return parseNumber(value);
}

/** Returns an operand of `..` as a string, or undefined if it can't be converted. */
export function coerceToString(machine: Machine, value: LuaValue): string | undefined {
  if (typeof value === 'string') return value;
  if (typeof value !== 'number') return undefined;
  machine.step(Number.isSafeInteger(value) ? 1 : slowSteps);
  return formatNumber(value);
}

/** An arithmetic operator, and its operands' names for error messages. */
export interface Arithmetic {
  readonly event: string;
  readonly compute: (left: number, right: number) => number;
  readonly leftName: ValueName | undefined;
  readonly rightName: ValueName | undefined;
}

export function arithmetic(
  machine: Machine,
  operation: Arithmetic,
  left: LuaValue,
  right: LuaValue,
): LuaValue {
  const leftNumber = coerceToNumber(machine, left);
  const rightNumber = coerceToNumber(machine, right);
  if (leftNumber !== undefined && rightNumber !== undefined) {
    return operation.compute(leftNumber, rightNumber);
  }
  const { event } = operation;
  const handler = metamethod(machine, left, event) ?? metamethod(machine, right, event);
  if (handler !== undefined) return callHandler(machine, handler, [left, right]);
  throw leftNumber === undefined
    ? operandError(machine, 'perform arithmetic on', left, operation.leftName)
    : operandError(machine, 'perform arithmetic on', right, operation.rightName);
}

/** Raises to a power as C does. JavaScript differs for the bases 1 and -1 (C17 F.10.4.4). */
export function pow(base: number, exponent: number): number {
  if (base === 1 || (base === -1 && Math.abs(exponent) === Number.POSITIVE_INFINITY)) return 1;
  // C is exact for these exponents; the results of V8 may differ in the last bit.
  if (exponent === 2) return base * base;
  if (exponent === 0.5 && base > 0) return Math.sqrt(base);
  return base ** exponent;
}

/** Concatenates two or more operands from right to left. */
export function concatenate(
  machine: Machine,
  operands: readonly LuaValue[],
  names: readonly (ValueName | undefined)[],
): LuaValue {
  let right = operands.at(-1);
  for (let at = operands.length - 2; at >= 0; at -= 1) {
    const left = operands[at];
    machine.step();
    const leftText = coerceToString(machine, left);
    const rightText = coerceToString(machine, right);
    if (leftText !== undefined && rightText !== undefined) {
      machine.allocate(leftText.length + rightText.length);
      right = leftText + rightText;
      continue;
    }
    const handler = metamethod(machine, left, '__concat') ?? metamethod(machine, right, '__concat');
    if (handler !== undefined) {
      right = callHandler(machine, handler, [left, right]);
    } else {
      const isLeft = leftText === undefined;
      const name = isLeft ? names[at] : at + 2 === operands.length ? names[at + 1] : undefined;
      throw operandError(machine, 'concatenate', isLeft ? left : right, name);
    }
  }
  return right;
}

export function equals(machine: Machine, left: LuaValue, right: LuaValue): boolean {
  if (typeof left === 'string' && typeof right === 'string') {
    if (left.length !== right.length) return false;
    if (left.length > longStringBytes) machine.stepBytes(left.length);
    return left === right;
  }
  if (left === right) return true;
  if (!(left instanceof LuaTable) || !(right instanceof LuaTable)) return false;
  const handler = sharedHandler(left, right, '__eq');
  return handler !== undefined && isTruthy(callHandler(machine, handler, [left, right]));
}

export function lessThan(machine: Machine, left: LuaValue, right: LuaValue): boolean {
  if (typeof left === 'number' && typeof right === 'number') return left < right;
  if (typeof left === 'string' && typeof right === 'string') {
    machine.stepBytes(Math.min(left.length, right.length));
    return left < right;
  }
  const handler = orderHandler(left, right, '__lt');
  if (handler === undefined) throw orderError(machine, left, right);
  return isTruthy(callHandler(machine, handler, [left, right]));
}

export function lessOrEqual(machine: Machine, left: LuaValue, right: LuaValue): boolean {
  if (typeof left === 'number' && typeof right === 'number') return left <= right;
  if (typeof left === 'string' && typeof right === 'string') {
    machine.stepBytes(Math.min(left.length, right.length));
    return left <= right;
  }
  const handler = orderHandler(left, right, '__le');
  if (handler !== undefined) return isTruthy(callHandler(machine, handler, [left, right]));
  const reverse = orderHandler(left, right, '__lt');
  if (reverse === undefined) throw orderError(machine, left, right);
  return !isTruthy(callHandler(machine, reverse, [right, left]));
}

export function length(machine: Machine, value: LuaValue, name: ValueName | undefined): LuaValue {
  if (typeof value === 'string') return value.length;
  if (value instanceof LuaTable) return value.border();
  throw operandError(machine, 'get length of', value, name);
}

/** Two tables are compared with a metamethod only if both have the same one. */
function orderHandler(left: LuaValue, right: LuaValue, event: string): LuaValue {
  if (!(left instanceof LuaTable) || !(right instanceof LuaTable)) return undefined;
  return sharedHandler(left, right, event);
}

function sharedHandler(left: LuaTable, right: LuaTable, event: string): LuaValue {
  const handler = left.metatable?.getField(event);
  return handler === right.metatable?.getField(event) ? handler : undefined;
}

function orderError(machine: Machine, left: LuaValue, right: LuaValue): LuaError {
  const leftType = typeName(left);
  const rightType = typeName(right);
  return machine.errorHere(
    leftType === rightType
      ? `attempt to compare two ${leftType} values`
      : `attempt to compare ${leftType} with ${rightType}`,
  );
}
