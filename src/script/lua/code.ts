import type { Machine } from './machine.ts';
import type { Cell, LuaValue } from './value.ts';

/** A compiled expression that returns one value. */
export type Evaluate = (frame: Frame) => LuaValue;

/** A compiled expression, or list of expressions, that returns any number of values. */
export type EvaluateAll = (frame: Frame) => LuaValue[];

/**
 * A compiled statement. It returns undefined to continue with the next statement, `BREAK` to leave
 * the innermost loop, `TAIL_CALL` to call `machine.tailFunction`, and any other list to return its
 * values from the function.
 */
export type Execute = (frame: Frame) => LuaValue[] | undefined;

export const BREAK: LuaValue[] = [];

export const TAIL_CALL: LuaValue[] = [];

/** A compiled function. */
export interface Code {
  readonly body: Execute;
  readonly parameterCount: number;
  readonly isVararg: boolean;
  /** The slot of the table `arg` (Lua 5.0 style), if the function may use it. */
  readonly argSlot: number | undefined;
  /** The slots of parameters that closures capture. */
  readonly capturedParameters: readonly number[];
  /** How deeply its closures nest on the JavaScript stack, for `Machine.enterCall`. */
  readonly stackUnits: number;
  /** The line on which the function starts. */
  readonly start: Site;
}

/** The stack frame of a Lua function, or of a native function that calls back into Lua. */
export class Frame {
  readonly machine: Machine;
  readonly parent: Frame | undefined;
  readonly locals: LuaValue[];
  /** Captured locals, by slot. */
  readonly cells: Cell[] = [];
  readonly varargs: LuaValue[];
  readonly upvalues: readonly Cell[];
  /** The current position; undefined for an operation that a native function runs itself. */
  site: Site | undefined;
  /** The number of callers that tail calls removed from the stack. */
  lostFrameCount = 0;
  /** `machine.allocatedBytes` at the start of the current statement and of the function. */
  statementBytes: number;
  readonly entryBytes: number;

  constructor(
    machine: Machine,
    site: Site | undefined,
    locals: LuaValue[],
    varargs: LuaValue[],
    upvalues: readonly Cell[],
  ) {
    this.machine = machine;
    this.parent = machine.frame;
    this.site = site;
    this.locals = locals;
    this.varargs = varargs;
    this.upvalues = upvalues;
    this.statementBytes = machine.allocatedBytes;
    this.entryBytes = machine.allocatedBytes;
  }
}

/**
 * A piece of Lua source code: `source` as passed to `loadstring`, `label` as shown in error
 * messages.
 */
export interface Chunk {
  readonly source: string;
  readonly label: string;
  /** The label in syntax errors, which may be longer. */
  readonly parserLabel: string;
}

/** The expression that a value came from, for error messages: `local 'x'`, `field 'y'`. */
export interface ValueName {
  readonly kind: 'local' | 'upvalue' | 'global' | 'field' | 'method' | 'constant';
  readonly name: string;
}

/** A position in a script. */
export interface Site {
  readonly chunk: Chunk;
  readonly line: number;
  /** The function that is called here, if this is a call. */
  readonly callee: ValueName | undefined;
}

/** Creates a chunk with its labels (lobject.c, `luaO_chunkid`). */
export function createChunk(source: string): Chunk {
  return {
    source,
    label: labelOf(source, labelBytesMax),
    parserLabel: labelOf(source, parserLabelBytesMax),
  };
}

/**
 * Maximum label sizes, including the terminating NUL in C (luaconf.h, LUA_IDSIZE; llex.c, MAXSRC).
 */
const labelBytesMax = 60;
const parserLabelBytesMax = 80;

function labelOf(source: string, bytesMax: number): string {
  if (source.startsWith('=')) return source.slice(1, bytesMax);
  if (source.startsWith('@')) {
    const path = source.slice(1);
    const room = bytesMax - " '...' ".length - 1;
    return path.length > room ? `...${path.slice(path.length - room)}` : path;
  }
  const room = bytesMax - ' [string "..."] '.length - 1;
  const lineEnd = source.search(/[\r\n]/);
  const line = lineEnd < 0 ? source : source.slice(0, lineEnd);
  const text = line.slice(0, room);
  const cut = lineEnd >= 0 || line.length > room;
  return cut ? `[string "${text}..."]` : `[string "${text}"]`;
}
