import type { Code } from './code.ts';
import type { Machine } from './machine.ts';
import type { LuaTable } from './table.ts';

/**
 * A Lua value: nil is `undefined`, numbers are doubles, strings are byte strings. A script never
 * sees any other JavaScript value.
 */
export type LuaValue =
  undefined | boolean | number | string | LuaTable | LuaFunction | LightUserdata;

/**
 * A function that is implemented in TypeScript. It may change `args`, and its caller may change the
 * result.
 */
export type NativeFunction = (machine: Machine, args: LuaValue[]) => LuaValue[];

/** A captured variable, shared by all closures that captured it. */
export class Cell {
  value: LuaValue;

  constructor(value: LuaValue) {
    this.value = value;
  }
}

/** A native function, or a compiled Lua function with its captured variables. */
export class LuaFunction {
  readonly native: NativeFunction | undefined;
  readonly code: Code | undefined;
  readonly upvalues: readonly Cell[];

  constructor(native: NativeFunction | undefined, code?: Code, upvalues: readonly Cell[] = []) {
    this.native = native;
    this.code = code;
    this.upvalues = upvalues;
  }
}

/** An opaque pointer. `cjson.null` is the only one. */
export class LightUserdata {
  readonly kind = 'userdata';
}

/** `cjson.null` */
export const NULL_POINTER = new LightUserdata();

/** The result of a function that returns nothing. Never change it. */
export const NO_VALUES: LuaValue[] = [];

type LuaTypeName = 'nil' | 'boolean' | 'number' | 'string' | 'table' | 'function' | 'userdata';

/** Returns the name of the value's type, like Lua's `type`. */
export function typeName(value: LuaValue): LuaTypeName {
  switch (typeof value) {
    case 'undefined':
      return 'nil';
    case 'boolean':
      return 'boolean';
    case 'number':
      return 'number';
    case 'string':
      return 'string';
    default:
      if (value instanceof LuaFunction) return 'function';
      return value instanceof LightUserdata ? 'userdata' : 'table';
  }
}

/** In Lua, only nil and false are falsy. */
export function isTruthy(value: LuaValue): boolean {
  return value !== undefined && value !== false;
}

/**
 * An error that a script can catch. Its value can be any Lua value. It isn't an `Error`, because
 * capturing a stack trace would take longer than running most scripts.
 */
export class LuaError {
  readonly value: LuaValue;

  constructor(value: LuaValue) {
    this.value = value;
  }
}

/** Thrown when a script exceeds a limit. `pcall` doesn't catch it. */
export class ScriptLimitExceeded {
  /** The text of the error reply, without `ERR `. */
  readonly message: string;

  constructor(message: string) {
    this.message = message;
  }
}

/**
 * Returns the part before the first NUL. Redis and Lua pass many strings to C functions, which
 * ignore the rest.
 */
export function upToNul(text: string): string {
  const end = text.indexOf('\0');
  return end < 0 ? text : text.slice(0, end);
}
