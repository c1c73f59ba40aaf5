import { assertNever } from '../../base/errors.ts';
import type { Meter } from '../../base/meter.ts';
import {
  type Chunk,
  type Code,
  type Evaluate,
  type EvaluateAll,
  type Execute,
  type Frame,
  type Site,
  TAIL_CALL,
  type ValueName,
} from './code.ts';
import { freeArgumentCount, functionBytes, type Globals } from './machine.ts';
import {
  type Arithmetic,
  arithmetic,
  concatenate,
  equals,
  index,
  length,
  lessOrEqual,
  lessThan,
  pow,
  rawSet,
  resolveCallable,
} from './operations.ts';
import {
  type CallExpression,
  type Capture,
  type Expression,
  type FunctionBody,
  findValueName,
  hasManyValues,
  type TableField,
} from './syntax-tree.ts';
import { arraySlotBytes, hashSlotBytes, LuaTable, tableBytes } from './table.ts';
import { type Cell, isTruthy, LuaFunction, type LuaValue, type NativeFunction } from './value.ts';

/** The state of compiling one chunk. */
export interface CompileContext {
  readonly chunk: Chunk;
  /** Globals that have the same value in every script. The compiler inlines these values. */
  readonly globals: Globals;
  readonly meter: Meter;
  /**
   * The number of statements and expressions compiled so far in the current block, excluding inner
   * blocks. The block counts them as steps each time it runs.
   */
  nodeCount: number;
  /**
   * Compiles a function expression. This is a callback, because functions contain statements, which
   * contain expressions: a direct call would need a cyclic import.
   */
  readonly compileFunctionBody: (context: CompileContext, body: FunctionBody) => Code;
}

export function siteOf(context: CompileContext, line: number, callee?: ValueName): Site {
  return { chunk: context.chunk, line, callee };
}

/** Counts a statement or an expression that is about to be compiled. */
export function countNode(context: CompileContext): void {
  context.nodeCount += 1;
  context.meter.step(nodeSteps);
}

const nodeSteps = 4;

/** Compiles an expression to a closure that returns its first value. */
export function compileExpression(context: CompileContext, expression: Expression): Evaluate {
  countNode(context);
  switch (expression.kind) {
    case 'constant':
      return compileConstant(expression.value);
    case 'vararg':
      return (frame) => frame.varargs[0];
    case 'local':
      return compileLocal(expression);
    case 'upvalue': {
      const at = expression.index;
      return (frame) => cellAt(frame.upvalues, at).value;
    }
    case 'global':
      return compileGlobal(context, expression);
    case 'index':
      return withArgumentShortcut(expression, compileIndex(context, expression));
    case 'call':
    case 'method': {
      const call = compileCall(context, expression);
      return (frame) => call(frame)[0];
    }
    case 'function':
      return compileFunction(context, expression.body);
    case 'binary':
      return compileBinary(context, expression);
    case 'and':
    case 'or':
      return compileLogical(context, expression);
    case 'concat':
      return compileConcat(context, expression);
    case 'unary':
      return compileUnary(context, expression);
    case 'single':
      return compileExpression(context, expression.inner);
    case 'table':
      return compileTable(context, expression);
    default:
      return assertNever(expression);
  }
}

/**
 * Compiles an expression to a closure that returns all its values. The caller must not change the
 * returned array.
 */
export function compileAllValues(context: CompileContext, expression: Expression): EvaluateAll {
  if (expression.kind === 'vararg') return (frame) => frame.varargs;
  if (expression.kind === 'call' || expression.kind === 'method') {
    return compileCall(context, expression);
  }
  const one = compileExpression(context, expression);
  return (frame) => [one(frame)];
}

/** Compiles a list of expressions to a closure that returns all values in a new array. */
export function compileExpressionList(
  context: CompileContext,
  expressions: readonly Expression[],
): EvaluateAll {
  const last = expressions.at(-1);
  if (last === undefined) return () => [];
  if (hasManyValues(last)) return compileOpenList(context, expressions.slice(0, -1), last);
  const [first, second, third, fourth, ...others] = expressions.map((part) =>
    compileExpression(context, part),
  );
  if (first === undefined) return () => [];
  if (second === undefined) return (frame) => [first(frame)];
  if (third === undefined) return (frame) => [first(frame), second(frame)];
  if (fourth === undefined) return (frame) => [first(frame), second(frame), third(frame)];
  return (frame) => {
    const values = [first(frame), second(frame), third(frame), fourth(frame)];
    for (const other of others) values.push(other(frame));
    return values;
  };
}

function compileOpenList(
  context: CompileContext,
  expressions: readonly Expression[],
  last: Expression,
): EvaluateAll {
  const parts = expressions.map((part) => compileExpression(context, part));
  const rest = compileAllValues(context, last);
  if (parts.length === 0) return (frame) => rest(frame).slice();
  return (frame) => {
    const values: LuaValue[] = [];
    for (const part of parts) values.push(part(frame));
    for (const value of rest(frame)) values.push(value);
    return values;
  };
}

/** The cast is safe: the parser has assigned an index to each captured variable. */
export function cellAt(cells: readonly Cell[], at: number): Cell {
  return cells[at] as Cell;
}

function compileConstant(value: LuaValue): Evaluate {
  return () => value;
}

function compileLocal({ variable }: Extract<Expression, { kind: 'local' }>): Evaluate {
  const { slot, captured } = variable;
  if (captured) return (frame) => cellAt(frame.cells, slot).value;
  return (frame) => frame.locals[slot];
}

function compileGlobal(
  context: CompileContext,
  { name, line }: Extract<Expression, { kind: 'global' }>,
): Evaluate {
  if (name === 'KEYS') return (frame) => frame.machine.keys.table;
  if (name === 'ARGV') return (frame) => frame.machine.argv.table;
  const value = context.globals.find(name);
  if (value !== undefined) return compileConstant(value);
  const site = siteOf(context, line);
  return ({ machine }) => {
    if (machine.frame !== undefined) machine.frame.site = site;
    return machine.environment.readGlobal(machine, name);
  };
}

/** Reads `KEYS[1]` and the like without creating their table. */
function withArgumentShortcut(
  { object, key }: Extract<Expression, { kind: 'index' }>,
  fromTable: Evaluate,
): Evaluate {
  const at = key.kind === 'constant' ? key.value : undefined;
  if (object.kind !== 'global' || typeof at !== 'number') return fromTable;
  if (object.name === 'KEYS')
    return (frame) => frame.machine.keys.findUnchanged(at) ?? fromTable(frame);
  if (object.name === 'ARGV')
    return (frame) => frame.machine.argv.findUnchanged(at) ?? fromTable(frame);
  return fromTable;
}

function compileIndex(
  context: CompileContext,
  expression: Extract<Expression, { kind: 'index' }>,
): Evaluate {
  const { object, key, line } = expression;
  const text = key.kind === 'constant' && typeof key.value === 'string' ? key.value : undefined;
  if (object.kind === 'global' && text !== undefined) {
    const known = context.globals.findField(object.name, text);
    if (known !== undefined) return compileConstant(known);
  }
  const evaluateObject = compileExpression(context, object);
  const site = siteOf(context, line);
  const name = findValueName(object);
  if (text !== undefined) {
    return (frame) => {
      const table = evaluateObject(frame);
      if (table instanceof LuaTable) {
        const value = table.getField(text);
        if (value !== undefined || table.metatable === undefined) return value;
      }
      frame.site = site;
      return index(frame.machine, table, text, name);
    };
  }
  const evaluateKey = compileExpression(context, key);
  return (frame) => {
    const table = evaluateObject(frame);
    const keyValue = evaluateKey(frame);
    if (typeof keyValue === 'number' && table instanceof LuaTable) {
      const value = table.get(keyValue);
      if (value !== undefined || table.metatable === undefined) return value;
    }
    frame.site = site;
    return index(frame.machine, table, keyValue, name);
  };
}

function compileLogical(
  context: CompileContext,
  { kind, left, right }: Extract<Expression, { kind: 'and' | 'or' }>,
): Evaluate {
  const first = compileExpression(context, left);
  const second = compileExpression(context, right);
  if (kind === 'and') {
    return (frame) => {
      const value = first(frame);
      return isTruthy(value) ? second(frame) : value;
    };
  }
  return (frame) => {
    const value = first(frame);
    return isTruthy(value) ? value : second(frame);
  };
}

function compileFunction(context: CompileContext, body: FunctionBody): Evaluate {
  const code = context.compileFunctionBody(context, body);
  const { captures } = body;
  return (frame) => {
    frame.machine.allocate(functionBytes);
    if (captures.length === 0) return new LuaFunction(undefined, code);
    return new LuaFunction(undefined, code, captureCells(frame, captures));
  };
}

function captureCells(frame: Frame, captures: readonly Capture[]): readonly Cell[] {
  return captures.map(({ from, index: at }) =>
    from === 'local' ? cellAt(frame.cells, at) : cellAt(frame.upvalues, at),
  );
}

type Binary = Extract<Expression, { kind: 'binary' }>;

interface Operands {
  readonly left: Evaluate;
  readonly right: Evaluate;
  readonly site: Site;
}

function compileBinary(context: CompileContext, expression: Binary): Evaluate {
  const operands: Operands = {
    left: compileExpression(context, expression.left),
    right: compileExpression(context, expression.right),
    site: siteOf(context, expression.line),
  };
  switch (expression.operator) {
    case '==':
      return compileEquality(operands, true);
    case '~=':
      return compileEquality(operands, false);
    case '<':
      return compileOrder(operands, lessThan);
    case '<=':
      return compileOrder(operands, lessOrEqual);
    case '>':
      return compileOrder(operands, (machine, left, right) => lessThan(machine, right, left));
    case '>=':
      return compileOrder(operands, (machine, left, right) => lessOrEqual(machine, right, left));
    default:
      return compileArithmetic(operands, expression);
  }
}

function compileEquality({ left, right, site }: Operands, expected: boolean): Evaluate {
  return (frame) => {
    const leftValue = left(frame);
    const rightValue = right(frame);
    if (typeof leftValue === 'number') return (leftValue === rightValue) === expected;
    frame.site = site;
    return equals(frame.machine, leftValue, rightValue) === expected;
  };
}

function compileOrder({ left, right, site }: Operands, compare: typeof lessThan): Evaluate {
  return (frame) => {
    const leftValue = left(frame);
    const rightValue = right(frame);
    frame.site = site;
    return compare(frame.machine, leftValue, rightValue);
  };
}

function compileArithmetic({ left, right, site }: Operands, expression: Binary): Evaluate {
  const operation: Arithmetic = {
    ...arithmeticOf(expression.operator),
    leftName: findValueName(expression.left),
    rightName: findValueName(expression.right),
  };
  const { compute } = operation;
  return (frame) => {
    const leftValue = left(frame);
    const rightValue = right(frame);
    if (typeof leftValue === 'number' && typeof rightValue === 'number') {
      return compute(leftValue, rightValue);
    }
    frame.site = site;
    return arithmetic(frame.machine, operation, leftValue, rightValue);
  };
}

function arithmeticOf(operator: Binary['operator']): Pick<Arithmetic, 'event' | 'compute'> {
  switch (operator) {
    case '+':
      return { event: '__add', compute: (left, right) => left + right };
    case '-':
      return { event: '__sub', compute: (left, right) => left - right };
    case '*':
      return { event: '__mul', compute: (left, right) => left * right };
    case '/':
      return { event: '__div', compute: (left, right) => left / right };
    case '%':
      return { event: '__mod', compute: (left, right) => left - Math.floor(left / right) * right };
    case '^':
      return { event: '__pow', compute: pow };
    default:
      throw new RangeError(`${operator} is no arithmetic`);
  }
}

function compileConcat(
  context: CompileContext,
  expression: Extract<Expression, { kind: 'concat' }>,
): Evaluate {
  const { operands } = expression;
  const parts = operands.map((operand) => compileExpression(context, operand));
  const names = operands.map(findValueName);
  const site = siteOf(context, expression.line);
  return (frame) => {
    const values: LuaValue[] = [];
    for (const part of parts) values.push(part(frame));
    frame.site = site;
    return concatenate(frame.machine, values, names);
  };
}

function compileUnary(
  context: CompileContext,
  { operator, operand, line }: Extract<Expression, { kind: 'unary' }>,
): Evaluate {
  const evaluate = compileExpression(context, operand);
  const site = siteOf(context, line);
  const name = findValueName(operand);
  switch (operator) {
    case 'not':
      return (frame) => !isTruthy(evaluate(frame));
    case '#':
      return (frame) => {
        const value = evaluate(frame);
        frame.site = site;
        return length(frame.machine, value, name);
      };
    case '-': {
      const compute = (value: number): number => -value;
      const operation: Arithmetic = { event: '__unm', compute, leftName: name, rightName: name };
      return (frame) => {
        const value = evaluate(frame);
        if (typeof value === 'number') return -value;
        frame.site = site;
        return arithmetic(frame.machine, operation, value, value);
      };
    }
    default:
      return assertNever(operator);
  }
}

type SetField = (frame: Frame, table: LuaTable, pending: LuaValue[]) => void;

/** Lua 5.1 collects this many positional fields before it stores them (LFIELDS_PER_FLUSH). */
const pendingCountMax = 50;

/**
 * Compiles a table constructor. Fields are evaluated in order, but positional ones are stored in
 * groups, so that `{1, [1] = 2}` contains 1, as in Lua 5.1.
 */
function compileTable(
  context: CompileContext,
  expression: Extract<Expression, { kind: 'table' }>,
): Evaluate {
  const { fields, line } = expression;
  const last = fields.at(-1);
  const isOpen = last !== undefined && last.key === undefined && hasManyValues(last.value);
  const closed = isOpen ? fields.slice(0, -1) : fields;
  const rest = isOpen ? compileAllValues(context, last.value) : undefined;
  const keyedCount = fields.filter(({ key }) => key !== undefined).length;
  const listCount = closed.length - keyedCount;
  const setters = compileFields(context, closed, line);
  const arraySize = roundTableSize(listCount);
  const bytes = tableBytes + listCount * arraySlotBytes + keyedCount * hashSlotBytes;
  return (frame) => {
    const { machine } = frame;
    machine.allocate(bytes);
    machine.step(1 + setters.length);
    const table = new LuaTable(arraySize, roundTableSize(keyedCount));
    const pending: LuaValue[] = [];
    for (const set of setters) set(frame, table, pending);
    for (let at = 0; at < pending.length; at += 1) {
      table.set(listCount - pending.length + at + 1, pending[at]);
    }
    if (rest !== undefined) appendAll(frame, table, rest, listCount);
    return table;
  };
}

function compileFields(
  context: CompileContext,
  fields: readonly TableField[],
  line: number,
): SetField[] {
  let position = 0;
  return fields.map(({ key, value }) => {
    const evaluate = compileExpression(context, value);
    if (key === undefined) {
      position += 1;
      return compilePositional(evaluate, position);
    }
    const evaluateKey = compileExpression(context, key);
    const site = siteOf(context, line);
    return (frame, table) => {
      const keyValue = evaluateKey(frame);
      const fieldValue = evaluate(frame);
      frame.site = site;
      rawSet(frame.machine, table, keyValue, fieldValue);
    };
  });
}

function compilePositional(evaluate: Evaluate, position: number): SetField {
  const isGroupStart = position > 1 && (position - 1) % pendingCountMax === 0;
  if (!isGroupStart) return (frame, _, pending) => pending.push(evaluate(frame));
  return (frame, table, pending) => {
    const first = position - pending.length;
    for (let at = 0; at < pending.length; at += 1) table.set(first + at, pending[at]);
    pending.length = 0;
    pending.push(evaluate(frame));
  };
}

function appendAll(frame: Frame, table: LuaTable, rest: EvaluateAll, after: number): void {
  const values = rest(frame);
  frame.machine.step(values.length);
  frame.machine.allocate(values.length * arraySlotBytes);
  table.growArray(after + values.length);
  let position = after;
  for (const value of values) {
    position += 1;
    table.set(position, value);
  }
}

/**
 * Rounds the number of fields in a constructor up to the size that Lua 5.1 allocates: a number with
 * a mantissa of three bits (lobject.c, `luaO_int2fb`).
 */
function roundTableSize(count: number): number {
  let mantissa = count;
  let exponent = 0;
  while (mantissa >= 16) {
    mantissa = (mantissa + 1) >> 1;
    exponent += 1;
  }
  return mantissa * 2 ** exponent;
}

/** The compiled parts of a call. */
interface CallParts {
  readonly site: Site;
  /** The native function, if it is known at compile time, such as `redis.call`. */
  readonly native: NativeFunction | undefined;
  readonly args: EvaluateAll;
  readonly callee: (frame: Frame) => LuaValue;
}

/** Compiles a call to a closure that returns its results. */
export function compileCall(context: CompileContext, call: CallExpression): EvaluateAll {
  return call.kind === 'method'
    ? compileMethodCall(context, call)
    : compileFunctionCall(compileCallParts(context, call));
}

function compileFunctionCall({ site, native, args, callee }: CallParts): EvaluateAll {
  if (native !== undefined) {
    return (frame) => {
      const values = args(frame);
      const { machine } = frame;
      frame.site = site;
      machine.step(values.length > freeArgumentCount ? 1 + (values.length >>> 2) : 1);
      return native(machine, values);
    };
  }
  return (frame) => {
    const value = callee(frame);
    const values = args(frame);
    const { machine } = frame;
    frame.site = site;
    machine.step();
    if (value instanceof LuaFunction) return machine.invoke(value, values);
    return machine.invoke(resolveCallable(machine, value, values, site.callee), values);
  };
}

/**
 * Compiles `return f(...)`. The caller's frame is removed before the call, so tail calls can nest
 * without limit (Lua 5.1 manual 2.5.8).
 */
export function compileTailCall(context: CompileContext, call: CallExpression): Execute {
  if (call.kind === 'method') {
    return compileTail(
      evaluateMethodCall(context, call),
      siteOf(context, call.line, describeCallee(call)),
    );
  }
  const parts = compileCallParts(context, call);
  if (parts.native !== undefined) return compileFunctionCall(parts);
  return compileTail(evaluateFunctionCall(parts), parts.site);
}

function compileTail(evaluate: EvaluateCall, site: Site): Execute {
  return (frame) => {
    const { machine } = frame;
    const { value, values } = evaluate(frame);
    frame.site = site;
    machine.step();
    const callee = resolveCallable(machine, value, values, site.callee);
    if (callee.native !== undefined) return callee.native(machine, values);
    machine.tailFunction = callee;
    machine.tailArguments = values;
    return TAIL_CALL;
  };
}

/** Evaluates the function and the arguments of a call, without making the call. */
type EvaluateCall = (frame: Frame) => { readonly value: LuaValue; readonly values: LuaValue[] };

function evaluateFunctionCall({ callee, args }: CallParts): EvaluateCall {
  return (frame) => {
    const value = callee(frame);
    return { value, values: args(frame) };
  };
}

function compileCallParts(
  context: CompileContext,
  call: Extract<CallExpression, { kind: 'call' }>,
): CallParts {
  const known = findKnownFunction(context, call.callee);
  return {
    site: siteOf(context, call.line, describeCallee(call)),
    native: known?.native,
    args: compileExpressionList(context, call.args),
    callee: compileExpression(context, call.callee),
  };
}

/** Returns the function that a name such as `tonumber` or `redis.call` has in every script. */
function findKnownFunction(context: CompileContext, callee: Expression): LuaFunction | undefined {
  let known: LuaValue;
  if (callee.kind === 'global') known = context.globals.find(callee.name);
  if (callee.kind === 'index' && callee.object.kind === 'global') {
    const { key, object } = callee;
    if (key.kind === 'constant' && typeof key.value === 'string') {
      known = context.globals.findField(object.name, key.value);
    }
  }
  return known instanceof LuaFunction ? known : undefined;
}

function describeCallee(call: CallExpression): Site['callee'] {
  return call.kind === 'method' ? { kind: 'method', name: call.name } : findValueName(call.callee);
}

function compileMethodCall(
  context: CompileContext,
  call: Extract<CallExpression, { kind: 'method' }>,
): EvaluateAll {
  const evaluate = evaluateMethodCall(context, call);
  const site = siteOf(context, call.line, describeCallee(call));
  return (frame) => {
    const { machine } = frame;
    const { value, values } = evaluate(frame);
    frame.site = site;
    machine.step();
    return machine.invoke(resolveCallable(machine, value, values, site.callee), values);
  };
}

/**
 * Compiles the callee of `object:name(args)`; the object is evaluated once and becomes the first
 * argument.
 */
function evaluateMethodCall(
  context: CompileContext,
  call: Extract<CallExpression, { kind: 'method' }>,
): EvaluateCall {
  const object = compileExpression(context, call.object);
  const args = compileExpressionList(context, call.args);
  const { name } = call;
  const site = siteOf(context, call.line);
  const objectName = findValueName(call.object);
  return (frame) => {
    const self = object(frame);
    frame.site = site;
    const value = index(frame.machine, self, name, objectName);
    const values = args(frame);
    values.unshift(self);
    return { value, values };
  };
}
