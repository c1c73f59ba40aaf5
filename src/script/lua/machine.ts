import { type ByteString, bytesOf } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import { ownError, type RefusalReason } from '../../resp/reply.ts';
import { type Code, createChunk, Frame, type Site, TAIL_CALL } from './code.ts';
import type { ScriptHost, ScriptLimits } from './host.ts';
import type { RandomGenerator } from './random-generator.ts';
import { arraySlotBytes, LuaTable, tableBytes } from './table.ts';
import {
  Cell,
  LuaError,
  LuaFunction,
  type LuaValue,
  NO_VALUES,
  ScriptLimitExceeded,
} from './value.ts';

interface MachineOptions {
  readonly host: ScriptHost;
  readonly limits: ScriptLimits;
  readonly meter: Meter;
  readonly protocol: 2 | 3;
  readonly keys: readonly ByteString[];
  readonly argv: readonly ByteString[];
  readonly environment: Environment;
}

/** The libraries, which are read-only and shared by all scripts. */
export interface Environment {
  readonly globals: Globals;
  /** The metatable of all strings. */
  readonly stringMetatable: LuaTable;
  /**
   * Returns a global that the compiler can't inline, because it depends on the run or the server.
   *
   * @throws LuaError if the global doesn't exist
   */
  readonly readGlobal: (machine: Machine, name: string) => LuaValue;
  /** Creates `_G` for one run. */
  readonly makeGlobalTable: (machine: Machine) => LuaTable;
}

/** The globals whose values the compiler inlines. */
export interface Globals {
  find(name: string): LuaValue;
  /** Returns a field of a library table such as `redis`. */
  findField(tableName: string, fieldName: string): LuaValue;
}

/** A stack position that `pcall` returns to after an error. */
interface StackMark {
  readonly frame: Frame | undefined;
  readonly depth: number;
  readonly stackUnits: number;
}

/**
 * Limits how deeply closures nest on the JavaScript stack. The stack has 984 KiB by default, and a
 * closure takes up to 200 bytes. The deep nesting tests in limits.commit.test.ts check this.
 */
const stackUnitsMax = 2_600;

/** The stack that a native function uses when it calls back into Lua, measured in closures. */
const nativeStackUnits = 8;

/** The call site that error messages show for native functions that call back into Lua. */
const nativeSite: Site = { chunk: createChunk('=[C]'), line: -1, callee: undefined };

/**
 * The steps to count for an operation that takes a few microseconds, such as catching an error or
 * formatting a float.
 */
export const slowSteps = 20;

/**
 * From this length on, V8 lets a substring share the memory of its string
 * (`SlicedString::kMinLength`).
 */
const sharedPartBytesMin = 13;

/** Copying more arguments than this counts additional steps. */
export const freeArgumentCount = 16;

/** Estimated memory use in V8. */
export const stringBytes = 24;

export const functionBytes = 64;

const addressBytes = 64;

/**
 * One run of a script: its counters, its stack and the state of the libraries that a script can
 * change.
 */
export class Machine {
  readonly host: ScriptHost;
  readonly limits: ScriptLimits;
  readonly keys: ArgumentTable;
  readonly argv: ArgumentTable;
  readonly environment: Environment;
  #json: JsonSettings | undefined = undefined;
  /** Created by the first `math.random`. */
  random: RandomGenerator | undefined = undefined;
  protocol: 2 | 3;
  readonly #meter: Meter;
  /** Bytes allocated since the start, including garbage; see `liveBytes`. */
  allocatedBytes = 0;
  /**
   * Bytes that stay allocated until the end but aren't reachable from any value of the script, such
   * as the reply.
   */
  retainedBytes = 0;
  frame: Frame | undefined = undefined;
  /** The function and arguments of a pending tail call. */
  tailFunction: LuaFunction | undefined = undefined;
  tailArguments: LuaValue[] = NO_VALUES;
  #globalTable: LuaTable | undefined = undefined;
  #addresses: Map<object, number> | undefined = undefined;
  #collectAtBytes: number;
  #depth = 0;
  #stackUnits = 0;

  constructor(options: MachineOptions) {
    this.host = options.host;
    this.limits = options.limits;
    this.protocol = options.protocol;
    this.#meter = options.meter;
    this.#collectAtBytes = options.limits.bytesMax;
    this.keys = new ArgumentTable(options.keys);
    this.argv = new ArgumentTable(options.argv);
    this.environment = options.environment;
  }

  step(count = 1): void {
    this.#meter.step(count);
  }

  /** Counts the work of copying or scanning `bytes` bytes. */
  stepBytes(bytes: number): void {
    if (bytes >= 64) this.step(bytes >>> 6);
  }

  /**
   * Counts bytes that the script allocates, and the work of copying them. V8 copies a concatenated
   * string only when it is read, which can't be observed, so the copy is counted here.
   */
  allocate(bytes: number): void {
    this.allocatedBytes += bytes;
    if (this.allocatedBytes > this.#collectAtBytes) this.#collect();
    if (bytes >= 64) this.step(bytes >>> 6);
  }

  /** Counts bytes that stay allocated until the end of the run and that `liveBytes` can't find. */
  retain(bytes: number): void {
    this.retainedBytes += bytes;
    this.allocate(bytes);
  }

  /** Counts the memory of a new string and returns it. */
  newString(value: string): string {
    this.allocate(stringBytes + value.length);
    return value;
  }

  /**
   * Returns a part of a string as a copy. V8 would keep the whole string in memory for a part of
   * it, and a script could exceed its limit by keeping short parts of long strings.
   */
  substring(text: string, from: number, to: number): string {
    const part = this.newString(text.slice(from, to));
    if (part.length < sharedPartBytesMin || part.length === text.length) return part;
    this.step(1 + (part.length >>> 6));
    return bytesOf(part).toString('latin1');
  }

  /** Enters a call that uses the JavaScript stack space of `units` closures. */
  enterCall(units: number): void {
    this.#depth += 1;
    this.#stackUnits += units;
    if (this.#depth > this.limits.depthMax || this.#stackUnits > stackUnitsMax) {
      throw this.refuse('script_memory', 'stack overflow');
    }
  }

  /** Leaves the call that `enterCall` entered. */
  leaveCall(units: number): void {
    this.#depth -= 1;
    this.#stackUnits -= units;
  }

  markStack(): StackMark {
    return { frame: this.frame, depth: this.#depth, stackUnits: this.#stackUnits };
  }

  /**
   * Returns to a mark after an error was caught. Unwinding the JavaScript stack is slow, so it
   * counts as steps.
   */
  unwindTo(mark: StackMark): void {
    const unwoundUnits = Math.max(0, this.#stackUnits - mark.stackUnits);
    this.frame = mark.frame;
    this.#depth = mark.depth;
    this.#stackUnits = mark.stackUnits;
    this.step(slowSteps + unwoundUnits);
  }

  /** Calls a function from a script. The callee owns `args`. */
  invoke(callee: LuaFunction, args: LuaValue[]): LuaValue[] {
    if (callee.native !== undefined) {
      if (args.length > freeArgumentCount) this.step(args.length >>> 2);
      return callee.native(this, args);
    }
    const { code } = callee;
    return code === undefined ? NO_VALUES : this.#run(code, callee, args);
  }

  /** Calls a function from a native function, which error messages then name as the caller. */
  callFromNative(callee: LuaFunction, args: LuaValue[]): LuaValue[] {
    return this.#inNativeFrame(nativeSite, () => this.invoke(callee, args));
  }

  /**
   * Runs an operation for a native function. The messages of its errors have no position, and their
   * line is that of the script's call.
   */
  runAsNative<Result>(run: () => Result): Result {
    return this.#inNativeFrame(undefined, run);
  }

  /** Calls a metamethod from a script. */
  callMetamethod(callee: LuaFunction, args: LuaValue[]): LuaValue[] {
    this.step();
    this.enterCall(nativeStackUnits);
    const results = this.invoke(callee, args);
    this.leaveCall(nativeStackUnits);
    return results;
  }

  /**
   * Returns `chunk:line: ` for the function at `level` of the call stack; 1 is the innermost
   * (lauxlib.c, `luaL_where`).
   */
  positionPrefix(level: number): string {
    let frame = this.frame;
    for (let rest = level - 1; rest > 0 && frame !== undefined; rest -= 1) {
      if (frame.lostFrameCount >= rest) return '';
      rest -= frame.lostFrameCount;
      frame = frame.parent;
    }
    const site = frame?.site;
    if (site === undefined || site.line < 0) return '';
    return `${site.chunk.label}:${site.line}: `;
  }

  /** Creates an error that starts with the current position in the script. */
  errorHere(message: string): LuaError {
    const text = this.newString(this.positionPrefix(1) + message);
    if (this.frame !== undefined && this.frame.site === undefined) this.frame = this.frame.parent;
    return new LuaError(text);
  }

  /**
   * Creates an error that Redis and Valkey might not have raised. Reports it at once, because
   * `pcall` may hide it from the client. The message must not quote a value.
   */
  refuse(reason: RefusalReason, message: string): LuaError {
    this.host.noteRefusal(ownError(reason, `ERR ${message}`));
    return this.errorHere(message);
  }

  /** Creates the error for a name that the scripts of Redis or Valkey can use. */
  unsupported(name: string): LuaError {
    return this.refuse('unsupported', `Fencepost doesn't support '${name}' in scripts`);
  }

  /** The settings of `cjson`, which each run of a script starts with. */
  get json(): JsonSettings {
    this.#json ??= new JsonSettings();
    return this.#json;
  }

  /** `_G`, created on first use. */
  get globalTable(): LuaTable {
    this.#globalTable ??= this.environment.makeGlobalTable(this);
    return this.#globalTable;
  }

  /** Returns the position of a key from which a traversal continues. */
  positionOfKey(table: LuaTable, key: LuaValue): number {
    const position = table.positionOf(key);
    if (position === undefined)
      throw this.runAsNative(() => this.errorHere("invalid key to 'next'"));
    return position;
  }

  /** Returns the made-up address that `tostring` shows for an object. */
  pseudoAddressOf(object: object): string {
    this.#addresses ??= new Map();
    const known = this.#addresses.get(object);
    this.step();
    const number = known ?? this.#addresses.size + 1;
    if (known === undefined) {
      this.retain(addressBytes);
      this.#addresses.set(object, number);
    }
    return `0x${(0x5580_0000_0000 + number * 32).toString(16)}`;
  }

  #inNativeFrame<Result>(site: Site | undefined, run: () => Result): Result {
    this.step();
    this.enterCall(nativeStackUnits);
    const caller = this.frame;
    this.frame = new Frame(this, site, NO_VALUES, NO_VALUES, []);
    const result = run();
    this.frame = caller;
    this.leaveCall(nativeStackUnits);
    return result;
  }

  #run(code: Code, callee: LuaFunction, args: LuaValue[]): LuaValue[] {
    this.step();
    this.enterCall(code.stackUnits);
    const caller = this.frame;
    this.frame = this.#activate(code, callee, args);
    let running = code;
    let results = code.body(this.frame);
    while (results === TAIL_CALL && this.tailFunction?.code !== undefined) {
      const next = this.tailFunction;
      const lostFrameCount: number = this.frame.lostFrameCount + 1;
      this.frame = caller;
      this.leaveCall(running.stackUnits);
      running = this.tailFunction.code;
      this.enterCall(running.stackUnits);
      this.frame = this.#activate(running, next, this.tailArguments);
      this.frame.lostFrameCount = lostFrameCount;
      results = running.body(this.frame);
    }
    this.frame = caller;
    this.leaveCall(running.stackUnits);
    return results ?? NO_VALUES;
  }

  #activate(code: Code, callee: LuaFunction, args: LuaValue[]): Frame {
    const { parameterCount } = code;
    const varargs = code.isVararg ? args.slice(parameterCount) : NO_VALUES;
    if (args.length > freeArgumentCount) this.step(args.length >>> 2);
    if (args.length !== parameterCount) args.length = parameterCount;
    const frame = new Frame(this, code.start, args, varargs, callee.upvalues);
    if (code.argSlot !== undefined) frame.locals[code.argSlot] = this.#argTable(varargs);
    if (code.capturedParameters.length > 0) captureParameters(frame, code.capturedParameters);
    return frame;
  }

  /** Creates the table `arg` (Lua 5.0 style). Vararg functions have it unless they use `...`. */
  #argTable(varargs: readonly LuaValue[]): LuaTable {
    this.allocate(tableBytes + varargs.length * arraySlotBytes);
    const table = LuaTable.fromList(varargs);
    table.set('n', varargs.length);
    return table;
  }

  /** Computes how much memory the script still uses, and stops the script if that is too much. */
  #collect(): void {
    const { bytesMax } = this.limits;
    const held = liveBytes(this);
    if (held > bytesMax) {
      throw new ScriptLimitExceeded(
        `Script stopped: it used more than ${bytesMax} bytes of memory`,
      );
    }
    // Let the script allocate at least 1/16 of the limit before the next walk. Otherwise, a script
    // near the limit would cause one walk after another.
    this.#collectAtBytes = this.allocatedBytes + Math.max(bytesMax - held, bytesMax / 16);
  }
}

/** KEYS or ARGV. Most scripts only read `KEYS[1]` and the like, and never need the table. */
class ArgumentTable {
  readonly #values: readonly ByteString[];
  #table: LuaTable | undefined = undefined;

  constructor(values: readonly ByteString[]) {
    this.#values = values;
  }

  get table(): LuaTable {
    this.#table ??= LuaTable.fromList(this.#values);
    return this.#table;
  }

  /** Returns the value at a position from 1, unless the script may have changed the table. */
  findUnchanged(position: number): ByteString | undefined {
    return this.#table === undefined ? this.#values[position - 1] : undefined;
  }
}

/** Moves captured parameters into cells. */
function captureParameters(frame: Frame, slots: readonly number[]): void {
  for (const slot of slots) frame.cells[slot] = new Cell(frame.locals[slot]);
}

/** The settings of `cjson` that a script can change. The defaults are those of Redis. */
export class JsonSettings {
  sparseConvert = false;
  sparseRatio = 2;
  sparseSafe = 10;
  encodeDepthMax = 1000;
  decodeDepthMax = 1000;
  numberPrecision = 14;
  keepBuffer = true;
  encodeInvalidNumbers: boolean | 'null' = false;
  decodeInvalidNumbers = true;
  marksDecodedArrays = false;
}

/**
 * Returns an upper bound of the memory that a run uses: everything reachable from its frames, and
 * everything allocated while its unfinished statements were evaluated. Values of the latter kind
 * may exist only on the JavaScript stack, which can't be inspected. Allocations of a callee count
 * for the callee's frame, not for the caller's.
 *
 * Visiting a value counts as steps, so a script near its limit can't use this to stall the server.
 */
function liveBytes(machine: Machine): number {
  const walk = new Walk();
  walk.add(machine.keys.table);
  walk.add(machine.argv.table);
  let bytes = machine.retainedBytes;
  let endBytes = machine.allocatedBytes;
  for (let frame = machine.frame; frame !== undefined; frame = frame.parent) {
    bytes += endBytes - frame.statementBytes;
    endBytes = frame.entryBytes;
    walk.addFrame(frame);
  }
  bytes += walk.run();
  machine.step(walk.visitedCount * visitSteps);
  return bytes;
}

const visitSteps = 8;

class Walk {
  readonly #seen = new Set<object>();
  readonly #waiting: (LuaTable | LuaFunction | Cell)[] = [];
  #bytes = 0;
  visitedCount = 0;

  /**
   * Counts a string again for each reference, because JavaScript can't tell whether two strings
   * share memory. So a script may be stopped too early, but never too late.
   */
  add(value: LuaValue | Cell): void {
    this.visitedCount += 1;
    if (typeof value === 'string') {
      this.#bytes += stringBytes + value.length;
    } else if (typeof value === 'object' && !this.#seen.has(value)) {
      this.#seen.add(value);
      if (value instanceof LuaTable || value instanceof LuaFunction || value instanceof Cell) {
        this.#waiting.push(value);
      }
    }
  }

  addFrame(frame: Frame): void {
    for (const value of frame.locals) this.add(value);
    for (const value of frame.varargs) this.add(value);
    for (const cell of frame.cells) if (cell !== undefined) this.add(cell);
    for (const cell of frame.upvalues) this.add(cell);
  }

  run(): number {
    for (let object = this.#waiting.pop(); object !== undefined; object = this.#waiting.pop()) {
      if (object instanceof LuaTable) this.#addTable(object);
      else this.#bytes += functionBytes;
      if (object instanceof Cell) this.add(object.value);
      if (object instanceof LuaFunction) for (const cell of object.upvalues) this.add(cell);
    }
    return this.#bytes;
  }

  #addTable(table: LuaTable): void {
    this.#bytes += table.bytes;
    this.visitedCount += table.slotCount;
    this.add(table.metatable);
    for (let at = table.nextPosition(0); at !== 0; at = table.nextPosition(at)) {
      this.add(table.keyAt(at));
      this.add(table.valueAt(at));
    }
  }
}
