import type { ByteString } from '../base/byte-string.ts';
import type { Meter } from '../base/meter.ts';
import { type ErrorReply, error, ownError, type Reply } from '../resp/reply.ts';
import { environment, sharedGlobals } from './libraries/globals.ts';
import { replaceLineEnds, toReply } from './libraries/reply-conversion.ts';
import { type Code, createChunk } from './lua/code.ts';
import { compileChunk } from './lua/compile-chunk.ts';
import type { ScriptHost, ScriptLimits } from './lua/host.ts';
import { ChunkTooLong } from './lua/lexer.ts';
import { Machine } from './lua/machine.ts';
import { formatNumber } from './lua/number-text.ts';
import { coerceToString } from './lua/operations.ts';
import { LuaTable } from './lua/table.ts';
import { LuaError, LuaFunction, type LuaValue, ScriptLimitExceeded, upToNul } from './lua/value.ts';

/** A compiled script. It is stateless and can run any number of times. */
export interface CompiledScript {
  readonly kind: 'script';
  readonly code: Code;
  /** The flags from the `#!lua flags=...` line. */
  readonly flags: readonly ScriptFlag[];
  /**
   * Whether the script has a `#!lua` line. Redis assumes that a script without one may do anything.
   */
  readonly hasShebang: boolean;
}

/** The flags of a script (redis.io/docs/interact/programmability). */
type ScriptFlag =
  'no-writes' | 'allow-oom' | 'allow-stale' | 'no-cluster' | 'allow-cross-slot-keys';

/** Compiles a script. Returns Redis' error if the source isn't valid Lua 5.1. */
export function compileScript(source: ByteString, meter: Meter): CompiledScript | ErrorReply {
  const shebang = readShebang(source);
  if (shebang.kind === 'error') return shebang;
  const chunk = createChunk('@user_script');
  const code = compileChunk(shebang.body, { chunk, globals: sharedGlobals, meter });
  if ('message' in code) {
    const text = `ERR Error compiling script (new function): ${replaceLineEnds(code.message)}`;
    return code instanceof ChunkTooLong ? ownError('size', text) : error(text);
  }
  return { kind: 'script', code, flags: shebang.flags, hasShebang: shebang.isPresent };
}

/**
 * The result of a run. If `limited` is set, the script exceeded a limit, and the caller must roll
 * back its effects.
 */
export interface ScriptOutcome {
  readonly reply: Reply;
  readonly limited: boolean;
}

interface RunOptions {
  readonly keys: readonly ByteString[];
  readonly argv: readonly ByteString[];
  /** The SHA-1 of the script, for error messages. */
  readonly sha1: ByteString;
  readonly host: ScriptHost;
  readonly limits: ScriptLimits;
  readonly meter: Meter;
  /**
   * The RESP version that determines the types of replies until the script calls `redis.setresp`; 2
   * by default.
   */
  readonly protocol?: 2 | 3;
}

/**
 * Runs a script. If the script raises an error, that error is the reply, and the script's effects
 * are kept, as in Redis.
 *
 * @throws TimeLimitExceeded, TrialOver or the exception of a bug, which the script can't catch
 */
export function runScript(script: CompiledScript, options: RunOptions): ScriptOutcome {
  const { host, limits, meter, keys, argv } = options;
  const protocol = options.protocol ?? 2;
  const machine = new Machine({ host, limits, meter, keys, argv, protocol, environment });
  try {
    const main = new LuaFunction(undefined, script.code);
    const reply = toReply(machine, machine.invoke(main, [])[0]);
    return { reply, limited: false };
  } catch (thrown) {
    return outcomeOf(machine, thrown, options.sha1);
  }
}

const knownFlags: readonly ScriptFlag[] = [
  'no-writes',
  'allow-oom',
  'allow-stale',
  'no-cluster',
  'allow-cross-slot-keys',
];

interface Shebang {
  readonly kind: 'shebang';
  readonly isPresent: boolean;
  readonly flags: readonly ScriptFlag[];
  /**
   * The script without the shebang. It starts with the newline that ended the shebang, so that line
   * numbers don't change.
   */
  readonly body: ByteString;
}

/** Parses the shebang, such as `#!lua flags=no-writes`, if the script has one. */
function readShebang(source: ByteString): Shebang | ErrorReply {
  if (!source.startsWith('#!')) {
    return { kind: 'shebang', isPresent: false, flags: [], body: source };
  }
  const end = source.indexOf('\n');
  if (end < 0) return error('ERR Invalid script shebang');
  const [engine, ...parts] = source
    .slice(0, end)
    .trim()
    .split(/[ \t\r]+/);
  // Valkey ignores the case of the engine's name.
  if (engine?.toLowerCase() !== '#!lua') {
    return error(`ERR Unexpected engine in script shebang: ${engine ?? ''}`);
  }
  const flags: ScriptFlag[] = [];
  for (const part of parts) {
    if (!part.startsWith('flags=')) {
      return error(`ERR Unknown lua shebang option: ${part}`);
    }
    const names = part.slice('flags='.length);
    for (const name of names === '' ? [] : names.split(',')) {
      const flag = knownFlags.find((known) => known === name);
      if (flag === undefined) return error(`ERR Unexpected flag in script shebang: ${name}`);
      flags.push(flag);
    }
  }
  return { kind: 'shebang', isPresent: true, flags, body: source.slice(end) };
}

function outcomeOf(machine: Machine, thrown: unknown, sha1: ByteString): ScriptOutcome {
  if (!(thrown instanceof LuaError)) return stoppedBy(thrown);
  try {
    const reply = errorReply(machine, thrown.value, sha1);
    return { reply, limited: false };
  } catch (limit) {
    // Formatting the error exceeded the memory limit.
    return stoppedBy(limit);
  }
}

function stoppedBy(thrown: unknown): ScriptOutcome {
  if (thrown instanceof ScriptLimitExceeded) {
    return { reply: ownError('script_memory', `ERR ${thrown.message}`), limited: true };
  }
  // V8 has no code for a stack overflow. Any other `RangeError` is a bug, which must be reported.
  if (thrown instanceof RangeError && thrown.message.includes('call stack')) {
    // JavaScript's stack overflowed, although `depthMax` should prevent that.
    return {
      reply: ownError('script_memory', 'ERR Script stopped: stack overflow'),
      limited: true,
    };
  }
  throw thrown;
}

/**
 * Returns the reply for an uncaught error, with the script's SHA-1 and the line (script.c,
 * `luaCallFunction`; script_lua.c, `luaErrorFormatter`). A table with the field `err` is already an
 * error reply.
 */
function errorReply(machine: Machine, value: LuaValue, sha1: ByteString): Reply {
  const site = machine.frame?.site;
  const place = site === undefined ? '=[C]:-1' : `${site.chunk.source}:${site.line}`;
  const text =
    value instanceof LuaTable ? textOfTable(machine, value) : `ERR ${textOf(machine, value)}`;
  return error(replaceLineEnds(`${upToNul(text)} script: ${sha1}, on ${place}.`));
}

/** Redis 7.0 crashes if a script raises a table without `err`. Here, it is an ordinary error. */
function textOfTable(machine: Machine, table: LuaTable): string {
  return coerceToString(machine, table.getField('err')) ?? 'ERR unknown error';
}

function textOf(machine: Machine, value: LuaValue): string {
  if (typeof value === 'string') return value;
  if (typeof value === 'number') return formatNumber(value);
  if (value === undefined) return 'nil';
  if (typeof value === 'boolean') return value ? 'true' : 'false';
  return value instanceof LuaFunction
    ? `function: ${machine.pseudoAddressOf(value)}`
    : 'userdata: (nil)';
}
