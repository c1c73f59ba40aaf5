import type { ByteString } from '../../base/byte-string.ts';
import { type Machine, slowSteps } from '../lua/machine.ts';
import { type LibraryFunctions, readonlyTable, truncateToInt64 } from '../lua/native-function.ts';
import { formatGeneral } from '../lua/number-text.ts';
import { coerceToNumber, coerceToString } from '../lua/operations.ts';
import { hashSlotBytes, LuaTable, tableBytes } from '../lua/table.ts';
import { LuaError, type LuaValue, NO_VALUES, upToNul } from '../lua/value.ts';
import { errorTable, fromReply, replaceLineEnds } from './reply-conversion.ts';

/** The `redis` library (redis.io/docs/interact/programmability/lua-api). */
const redisFunctions: LibraryFunctions = {
  call: (machine, args) => [callCommand(machine, args, true)],
  pcall: (machine, args) => [callCommand(machine, args, false)],
  acl_check_cmd: (machine, args) => {
    machine.step(slowSteps);
    const words = commandWords(machine, args);
    if (words instanceof LuaTable) throw new LuaError(words);
    const isAllowed = machine.host.mayRun(words);
    if (isAllowed !== undefined) return [isAllowed];
    throw new LuaError(plainError(machine, 'ERR Invalid command passed to redis.acl_check_cmd()'));
  },
  breakpoint: () => [false],
  debug: () => NO_VALUES,
  error_reply: (machine, args) => [errorReply(machine, args)],
  log: (machine, args) => {
    machine.step(args.length);
    if (args.length < 2) throw raised(machine, 'redis.log() requires two arguments or more.');
    const level = coerceToNumber(machine, args[0]);
    if (level === undefined) {
      throw raised(machine, 'First argument must be a number (log level).');
    }
    const wanted = truncateToInt64(level);
    if (wanted < 0 || wanted > 3) throw raised(machine, 'Invalid debug level.');
    const parts = args.slice(1).map((value) => coerceToString(machine, value));
    const message = parts.filter((part) => part !== undefined).join(' ');
    machine.step(slowSteps + message.length);
    machine.host.log(wanted, message.slice(0, logBytesMax));
    return NO_VALUES;
  },
  replicate_commands: () => [true],
  set_repl: (machine, args) => {
    if (args.length !== 1) throw raised(machine, 'redis.set_repl() requires two arguments.');
    const flags = truncateToInt64(coerceToNumber(machine, args[0]) ?? 0);
    if (flags < 0 || flags > 3) {
      throw raised(
        machine,
        'Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.',
      );
    }
    return NO_VALUES;
  },
  setresp: (machine, args) => {
    if (args.length !== 1) throw raised(machine, 'redis.setresp() requires one argument.');
    const protocol = truncateToInt64(coerceToNumber(machine, args[0]) ?? 0);
    if (protocol !== 2 && protocol !== 3) throw raised(machine, 'RESP version must be 2 or 3.');
    machine.protocol = protocol;
    machine.host.setProtocol(protocol);
    return NO_VALUES;
  },
  sha1hex: (machine, args) => {
    if (args.length !== 1) throw raised(machine, 'wrong number of arguments');
    const text = coerceToString(machine, args[0]) ?? '';
    machine.step(slowSteps + (text.length >>> 4));
    return [machine.newString(machine.host.sha1Hex(text))];
  },
  status_reply: (machine, args) => {
    const [text] = args;
    if (args.length !== 1 || typeof text !== 'string') {
      return [plainError(machine, 'ERR wrong number or type of arguments')];
    }
    machine.stepBytes(text.length);
    return [tableOf(machine, 'ok', upToNul(text))];
  },
};

/** Longer log lines are truncated, as in Redis (server.h, LOG_MAX_LEN). */
const logBytesMax = 1024;

/** Valkey 9.0 added `DELIFEQ`, which a lock script may choose by this version. */
const valkeyVersion = '9.0.0';

const redisConstants = {
  SERVER_NAME: 'valkey',
  VALKEY_VERSION: valkeyVersion,
  VALKEY_VERSION_NUM: versionNumberOf(valkeyVersion),
  LOG_DEBUG: 0,
  LOG_VERBOSE: 1,
  LOG_NOTICE: 2,
  LOG_WARNING: 3,
  REPL_NONE: 0,
  REPL_AOF: 1,
  REPL_SLAVE: 2,
  REPL_REPLICA: 2,
  REPL_ALL: 3,
};

/** The fields of `redis` that don't depend on the server's version. */
export const REDIS_LIBRARY = readonlyTable(redisFunctions, redisConstants);

/** Returns the `redis` table for a server of this version. */
export function redisTable(version: ByteString): LuaTable {
  const known = tables.get(version);
  if (known !== undefined) return known;
  const table = readonlyTable(redisFunctions, {
    ...redisConstants,
    REDIS_VERSION: version,
    REDIS_VERSION_NUM: versionNumberOf(version),
  });
  if (tables.size < versionCountMax) tables.set(version, table);
  return table;
}

const tables = new Map<ByteString, LuaTable>();
const versionCountMax = 16;

function versionNumberOf(version: ByteString): number {
  const [major = 0, minor = 0, patch = 0] = version
    .split('.')
    .map((part) => Number.parseInt(part, 10) || 0);
  return major * 0x10000 + minor * 0x100 + patch;
}

/**
 * Runs a command and converts its reply.
 *
 * @param raises whether to raise an error, or return it
 */
function callCommand(machine: Machine, args: LuaValue[], raises: boolean): LuaValue {
  const words = commandWords(machine, args);
  if (words instanceof LuaTable) return failWith(words, raises);
  const reply = machine.host.call(words);
  if (reply.kind === 'error') return failWith(errorTable(machine, reply.text), raises);
  return fromReply(machine, reply);
}

function failWith(error: LuaTable, raises: boolean): LuaTable {
  if (raises) throw new LuaError(error);
  return error;
}

/** Returns the arguments as strings, or an error table if one of them is invalid. */
function commandWords(machine: Machine, args: LuaValue[]): ByteString[] | LuaTable {
  if (args.length === 0) {
    return plainError(machine, 'ERR Please specify at least one argument for this redis lib call');
  }
  machine.step(args.length);
  // A native function owns its arguments.
  for (let at = 0; at < args.length; at += 1) {
    const value = args[at];
    if (typeof value === 'number') args[at] = numberWord(machine, value);
    else if (typeof value !== 'string') break;
  }
  if (args.every(isString)) return args;
  return plainError(machine, 'ERR Lua redis lib command arguments must be strings or integers');
}

function isString(value: LuaValue): value is ByteString {
  return typeof value === 'string';
}

function numberWord(machine: Machine, value: number): ByteString {
  if (!Number.isSafeInteger(value)) machine.step(slowSteps);
  return formatArgument(value);
}

/**
 * Formats a number as a command's argument. As in Redis 8 and Valkey 9, an integer up to 2^62 has
 * no exponent, which `INCRBY` would reject. Other numbers keep the `%.17g` of Redis 7.0, because a
 * stored member or field may be named after one.
 */
function formatArgument(value: number): ByteString {
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) return `${value}`;
  const isLongInteger = Math.abs(value) >= 2 ** 53 && Math.abs(value) <= 2 ** 62;
  return isLongInteger ? `${BigInt(value)}` : formatGeneral(value, 17, false);
}

function errorReply(machine: Machine, args: LuaValue[]): LuaTable {
  const [text] = args;
  if (args.length !== 1 || typeof text !== 'string') {
    return plainError(machine, 'ERR wrong number or type of arguments');
  }
  machine.stepBytes(text.length);
  const whole = upToNul(text);
  const message = whole.startsWith('-') ? whole.slice(1) : whole;
  const hasCode = message.includes(' ');
  return plainError(machine, hasCode ? message : `ERR ${message}`);
}

function plainError(machine: Machine, text: string): LuaTable {
  return tableOf(machine, 'err', text);
}

function tableOf(machine: Machine, name: string, value: LuaValue): LuaTable {
  machine.allocate(tableBytes + hashSlotBytes);
  const table = new LuaTable(0, 1);
  table.set(name, value);
  return table;
}

/** Creates an error that a `redis` function raises. Its value is a table. */
function raised(machine: Machine, message: string): LuaError {
  return new LuaError(plainError(machine, `ERR ${replaceLineEnds(message)}`));
}
