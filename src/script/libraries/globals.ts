import { ownError } from '../../resp/reply.ts';
import { createChunk } from '../lua/code.ts';
import { compileChunk } from '../lua/compile-chunk.ts';
import { IPAIRS, NEXT, PAIRS } from '../lua/iterators.ts';
import { ChunkTooLong } from '../lua/lexer.ts';
import type { Environment, Globals, Machine } from '../lua/machine.ts';
import {
  anyArgument,
  argumentError,
  functionArgument,
  int32Argument,
  int32Or,
  type LibraryFunctions,
  readonlyTable,
  stackValuesMax,
  stringArgument,
  stringOr,
  tableArgument,
  toLuaFunction,
} from '../lua/native-function.ts';
import { parseUnsigned } from '../lua/number-text.ts';
import {
  coerceToNumber,
  coerceToString,
  metamethod,
  metatableOf,
  READONLY_TABLE,
  rawSet,
  resolveCallable,
} from '../lua/operations.ts';
import { LuaTable } from '../lua/table.ts';
import {
  isTruthy,
  LuaError,
  LuaFunction,
  type LuaValue,
  NO_VALUES,
  typeName,
  upToNul,
} from '../lua/value.ts';
import { JSON_LIBRARY } from './json.ts';
import { BIT_LIBRARY, MATH_LIBRARY } from './math.ts';
import { MESSAGE_PACK_LIBRARY } from './message-pack.ts';
import { REDIS_LIBRARY, redisTable } from './redis.ts';
import { STRING_LIBRARY, STRING_METATABLE } from './string.ts';
import { STRUCT_LIBRARY } from './struct.ts';
import { TABLE_LIBRARY } from './table.ts';

/** Valkey calls the `redis` table `server`, and keeps the old name too. */
const redisTableNames: readonly string[] = ['redis', 'server'];

/** The globals that the compiler resolves. */
export const sharedGlobals: Globals = {
  find: (name) => globals.get(name),
  findField: (tableName, fieldName) => {
    const table = redisTableNames.includes(tableName) ? REDIS_LIBRARY : globals.get(tableName);
    return table instanceof LuaTable ? table.getField(fieldName) : undefined;
  },
};

export const environment: Environment = {
  globals: sharedGlobals,
  stringMetatable: STRING_METATABLE,
  readGlobal: (machine, name) => {
    if (redisTableNames.includes(name)) return redisTable(machine.host.redisVersion);
    if (name === '_G') return machine.globalTable;
    throw missingGlobalError(machine, name);
  },
  makeGlobalTable: (machine: Machine) => {
    const table = new LuaTable();
    for (const [name, value] of globals) table.set(name, value);
    for (const name of redisTableNames) table.set(name, redisTable(machine.host.redisVersion));
    table.set('KEYS', machine.keys.table);
    table.set('ARGV', machine.argv.table);
    table.set('_G', table);
    table.metatable = globalMetatable;
    table.readonly = true;
    return table;
  },
};

/** The basic functions (Lua 5.1 manual 5.1) that Redis makes available to scripts. */
const baseFunctions: LibraryFunctions = {
  assert: (machine, args) => {
    if (isTruthy(anyArgument(machine, args, 0))) return args;
    throw machine.errorHere(upToNul(stringOr(machine, args, 1, 'assertion failed!')));
  },
  collectgarbage,
  error: (machine, [value, level]) => {
    const levels = level === undefined ? 1 : int32Argument(machine, [value, level], 1);
    const text = coerceToString(machine, value);
    if (text === undefined || levels <= 0) throw new LuaError(value);
    throw new LuaError(machine.newString(machine.positionPrefix(levels) + text));
  },
  gcinfo: (machine) => [Math.floor(usedKilobytes(machine))],
  getmetatable: (machine, args) => {
    const metatable = metatableOf(machine, anyArgument(machine, args, 0));
    return [metatable?.getField('__metatable') ?? metatable];
  },
  ipairs: IPAIRS.native ?? (() => NO_VALUES),
  next: NEXT,
  pairs: PAIRS,
  pcall,
  rawequal: (machine, args) => {
    const left = anyArgument(machine, args, 0);
    if (typeof left === 'string') machine.stepBytes(left.length);
    return [left === anyArgument(machine, args, 1)];
  },
  rawget: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    const key = anyArgument(machine, args, 1);
    if (typeof key === 'string') machine.stepBytes(key.length);
    return [table.get(key)];
  },
  rawset: (machine, args) => {
    const table = tableArgument(machine, args, 0);
    const key = anyArgument(machine, args, 1);
    const value = anyArgument(machine, args, 2);
    machine.runAsNative(() => {
      if (table.readonly) throw machine.errorHere(READONLY_TABLE);
      rawSet(machine, table, key, value);
    });
    return [table];
  },
  select: (machine, args) => {
    const count = args.length;
    const first = args[0];
    if (typeof first === 'string' && first.startsWith('#')) return [count - 1];
    const wanted = int32Argument(machine, args, 0);
    const at = wanted < 0 ? count + wanted : Math.min(wanted, count);
    if (at < 1) throw argumentError(machine, 0, 'index out of range');
    machine.step(count >>> 1);
    return args.slice(at);
  },
  setmetatable,
  tonumber,
  tostring: (machine, args) => [toDisplay(machine, anyArgument(machine, args, 0))],
  type: (machine, args) => [typeName(anyArgument(machine, args, 0))],
  unpack,
  xpcall,
};

/** `load` and `loadstring`. They accept only source code, not bytecode. */
const loadFunctions: LibraryFunctions = {
  loadstring: (machine, args) => {
    const source = stringArgument(machine, args, 0);
    return compiled(machine, source, stringOr(machine, args, 1, source));
  },
  load: (machine, args) => {
    const reader = functionArgument(machine, args, 0);
    const chunkName = stringOr(machine, args, 1, '=(load)');
    const mark = machine.markStack();
    let source = '';
    try {
      for (;;) {
        const [piece] = machine.callFromNative(reader, []);
        const text = coerceToString(machine, piece);
        if (text === '' || piece === undefined) break;
        if (text === undefined) throw machine.errorHere('reader function must return a string');
        machine.allocate(text.length);
        source += text;
      }
    } catch (thrown) {
      if (!(thrown instanceof LuaError)) throw thrown;
      const value = handledError(machine, thrown.value);
      machine.unwindTo(mark);
      return [undefined, value];
    }
    return compiled(machine, source, chunkName);
  },
};

/** The sandbox of Redis and Valkey leaves only this function of `os`. */
const OS_LIBRARY = readonlyTable({ clock: (machine) => [machine.host.micros() / 1_000_000] });

/** The globals of Redis 8 and Valkey 9 that have the same value in every run. */
const globals: ReadonlyMap<string, LuaValue> = new Map<string, LuaValue>([
  ...Object.entries({ ...baseFunctions, ...loadFunctions }).map(
    ([name, native]): [string, LuaValue] => [name, toLuaFunction(native)],
  ),
  ['_VERSION', 'Lua 5.1'],
  ['bit', BIT_LIBRARY],
  ['cjson', JSON_LIBRARY],
  ['cmsgpack', MESSAGE_PACK_LIBRARY],
  ['math', MATH_LIBRARY],
  ['os', OS_LIBRARY],
  ['string', STRING_LIBRARY],
  ['struct', STRUCT_LIBRARY],
  ['table', TABLE_LIBRARY],
]);

/**
 * The globals of Redis 8 and Valkey 9 that scripts don't have here. A coroutine would have to
 * suspend the JavaScript stack, on which the interpreter runs. The error handlers are internals of
 * those servers.
 */
const unsupportedGlobals: readonly string[] = [
  'coroutine',
  '__redis__err__handler',
  '__server__err__handler',
];

const globalMetatable = readonlyTable({
  __index: (machine, args) => {
    throw missingGlobalError(machine, upToNul(String(args[1])));
  },
});

/** A mistyped name gets Redis' error (script_lua.c, `luaSetErrorMetatable`). */
function missingGlobalError(machine: Machine, name: string): LuaError {
  if (unsupportedGlobals.includes(name)) return machine.unsupported(name);
  return machine.errorHere(`Script attempted to access nonexistent global variable '${name}'`);
}

function collectgarbage(machine: Machine, args: LuaValue[]): LuaValue[] {
  const option = stringOr(machine, args, 0, 'collect');
  switch (option) {
    case 'count':
      return [usedKilobytes(machine)];
    case 'step':
      return [false];
    case 'collect':
    case 'stop':
    case 'restart':
      return [0];
    case 'setpause':
    case 'setstepmul':
      int32Or(machine, args, 1, 0);
      return [200];
    default:
      throw argumentError(machine, 0, `invalid option '${upToNul(option)}'`);
  }
}

/** Lua uses about 40 KiB in an idle Redis server. */
function usedKilobytes(machine: Machine): number {
  return 40 + machine.allocatedBytes / 1024;
}

function setmetatable(machine: Machine, args: LuaValue[]): LuaValue[] {
  const table = tableArgument(machine, args, 0);
  const metatable = args[1];
  if (!(metatable instanceof LuaTable) && (metatable !== undefined || args.length < 2)) {
    throw argumentError(machine, 1, 'nil or table expected');
  }
  if (table.metatable?.getField('__metatable') !== undefined) {
    throw machine.errorHere('cannot change a protected metatable');
  }
  if (table.readonly) throw machine.runAsNative(() => machine.errorHere(READONLY_TABLE));
  table.metatable = metatable;
  return [table];
}

function tonumber(machine: Machine, args: LuaValue[]): LuaValue[] {
  const base = int32Or(machine, args, 1, 10);
  if (base === 10) {
    const value = anyArgument(machine, args, 0);
    return [coerceToNumber(machine, value)];
  }
  const text = stringArgument(machine, args, 0);
  if (base < 2 || base > 36) throw argumentError(machine, 1, 'base out of range');
  machine.step(text.length);
  return [parseUnsigned(text, base)];
}

/** Converts a value for `tostring`. `__tostring` may return any value. */
function toDisplay(machine: Machine, value: LuaValue): LuaValue {
  const handler = metamethod(machine, value, '__tostring');
  if (handler !== undefined) {
    const args = [value];
    return machine.callFromNative(resolveCallable(machine, handler, args, undefined), args)[0];
  }
  switch (typeof value) {
    case 'string':
      return value;
    case 'number':
      return coerceToString(machine, value);
    case 'undefined':
      return 'nil';
    case 'boolean':
      return value ? 'true' : 'false';
    default: {
      const type = typeName(value);
      return type === 'userdata' ? 'userdata: (nil)' : `${type}: ${machine.pseudoAddressOf(value)}`;
    }
  }
}

function unpack(machine: Machine, args: LuaValue[]): LuaValue[] {
  const table = tableArgument(machine, args, 0);
  const first = int32Or(machine, args, 1, 1);
  const last = args[2] === undefined ? table.border() : int32Argument(machine, args, 2);
  if (first > last) return NO_VALUES;
  // The arguments take up stack space as well.
  if (last - first + 1 > stackValuesMax - args.length) {
    throw machine.errorHere('too many results to unpack');
  }
  machine.step(last - first);
  const values: LuaValue[] = [];
  for (let at = first; at <= last; at += 1) values.push(table.get(at));
  return values;
}

/**
 * Redis' own `pcall`. If the error is a table with the field `err`, it returns that field, because
 * scripts written before Redis 7 expect a string (script_lua.c, `luaRedisPcall`).
 */
function pcall(machine: Machine, args: LuaValue[]): LuaValue[] {
  const mark = machine.markStack();
  try {
    const results = machine.runAsNative(() => {
      const [callee, ...rest] = args;
      return machine.invoke(resolveCallable(machine, callee, rest, undefined), rest);
    });
    return [true, ...results];
  } catch (thrown) {
    if (!(thrown instanceof LuaError)) throw thrown;
    machine.unwindTo(mark);
    const { value } = thrown;
    if (!(value instanceof LuaTable)) return [false, value];
    const field = value.getField('err');
    // If the field isn't a string, Redis leaves it on the stack, where it becomes a third result.
    return coerceToString(machine, field) === undefined ? [false, value, field] : [false, field];
  }
}

function xpcall(machine: Machine, args: LuaValue[]): LuaValue[] {
  const handler = anyArgument(machine, args, 1);
  const mark = machine.markStack();
  try {
    const results = machine.runAsNative(() => {
      const rest: LuaValue[] = [];
      return machine.invoke(resolveCallable(machine, args[0], rest, undefined), rest);
    });
    return [true, ...results];
  } catch (thrown) {
    if (!(thrown instanceof LuaError)) throw thrown;
    machine.unwindTo(mark);
    return [false, handled(machine, handler, thrown.value)];
  }
}

function handled(machine: Machine, handler: LuaValue, value: LuaValue): LuaValue {
  const mark = machine.markStack();
  try {
    return machine.callFromNative(functionArgument(machine, [handler], 0), [value])[0];
  } catch (thrown) {
    if (!(thrown instanceof LuaError)) throw thrown;
    machine.unwindTo(mark);
    return 'error in error handling';
  }
}

/**
 * Redis' error handler is still active while `load` calls the reader (ldo.c,
 * `luaD_protectedparser`), so `load` returns an error in the form that the handler gives it.
 */
function handledError(machine: Machine, value: LuaValue): LuaValue {
  // All scripts share the libraries, so `error(math)` must not add fields to `math`.
  if (value instanceof LuaTable && value.readonly) return value;
  const site = machine.frame?.site;
  const text = coerceToString(machine, value);
  const table = value instanceof LuaTable ? value : new LuaTable();
  if (table !== value) table.set('err', machine.newString(`ERR ${text ?? typeName(value)}`));
  table.set('source', site?.chunk.source);
  table.set('line', site?.line);
  return table;
}

/**
 * The stack units that the parser and compiler need for the most deeply nested source they accept.
 */
const compilerStackUnits = 1_400;

/** The estimated size of the closures per byte of source code. */
const compiledBytesPerByte = 32;

function compiled(machine: Machine, source: string, chunkName: string): LuaValue[] {
  const chunk = createChunk(chunkName);
  if (source.startsWith('\x1b'))
    return [undefined, `${chunk.label}: bad header in precompiled chunk`];
  machine.stepBytes(chunkName.length);
  // `liveBytes` doesn't visit code, so all compiled code counts as allocated until the script ends.
  machine.retain(source.length * compiledBytesPerByte);
  const { globals } = machine.environment;
  machine.enterCall(compilerStackUnits);
  const code = compileChunk(source, { chunk, globals, meter: machine });
  machine.leaveCall(compilerStackUnits);
  if (code instanceof ChunkTooLong) {
    machine.host.noteRefusal(ownError('size', `ERR ${code.limitText}`));
  }
  if ('message' in code) return [undefined, machine.newString(code.message)];
  return [new LuaFunction(undefined, code)];
}
