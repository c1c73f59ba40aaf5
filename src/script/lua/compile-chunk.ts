import type { ByteString } from '../../base/byte-string.ts';
import { assertNever } from '../../base/errors.ts';
import type { Meter } from '../../base/meter.ts';
import {
  BREAK,
  type Chunk,
  type Code,
  type Evaluate,
  type Execute,
  type Frame,
  type Site,
} from './code.ts';
import {
  type CompileContext,
  cellAt,
  compileCall,
  compileExpression,
  compileExpressionList,
  compileTailCall,
  countNode,
  siteOf,
} from './compile-expression.ts';
import { parseChunk } from './grammar.ts';
import { IPAIRS_STEP, NEXT } from './iterators.ts';
import { LuaSyntaxError } from './lexer.ts';
import type { Globals } from './machine.ts';
import { coerceToNumber, READONLY_TABLE, resolveCallable, setIndex } from './operations.ts';
import {
  type Assignable,
  type Expression,
  type FunctionBody,
  findValueName,
  hasManyValues,
  type LocalVariable,
  type Statement,
} from './syntax-tree.ts';
import { LuaTable } from './table.ts';
import { Cell, isTruthy, LuaFunction, type LuaValue, NO_VALUES } from './value.ts';

interface CompileOptions {
  readonly chunk: Chunk;
  readonly globals: Globals;
  readonly meter: Meter;
}

/** Compiles a chunk of Lua. Returns its code, or the error if the syntax is invalid. */
export function compileChunk(
  source: ByteString,
  options: CompileOptions,
): Code | Pick<LuaSyntaxError, 'message'> {
  const { chunk, meter } = options;
  try {
    return compileFunctionBody(createContext(options), parseChunk(source, chunk, meter));
  } catch (thrown) {
    if (thrown instanceof LuaSyntaxError) return thrown;
    // The parser limits nesting, but `loadstring` may be called when little stack space is left.
    if (thrown instanceof RangeError) {
      return { message: `${chunk.label}:1: chunk has too many syntax levels` };
    }
    throw thrown;
  }
}

function createContext(options: CompileOptions): CompileContext {
  return {
    ...options,
    nodeCount: 0,
    compileFunctionBody,
  };
}

/** The stack units that a call uses in addition to the closures of the function's body. */
const callStackUnits = 5;

function compileFunctionBody(context: CompileContext, body: FunctionBody): Code {
  const { parameters, arg } = body;
  const deepest = body.body.reduce((depth, statement) => Math.max(depth, statement.depth), 0);
  return {
    body: compileBlock(context, body.body),
    parameterCount: parameters.length,
    isVararg: body.isVararg,
    argSlot: arg?.slot,
    capturedParameters: [...parameters, ...(arg === undefined ? [] : [arg])]
      .filter(({ captured }) => captured)
      .map(({ slot }) => slot),
    stackUnits: deepest + callStackUnits,
    start: { chunk: context.chunk, line: body.line, callee: undefined },
  };
}

/** Compiles a block, which counts the steps of its own statements each time it runs. */
function compileBlock(context: CompileContext, statements: readonly Statement[]): Execute {
  const outerNodeCount = context.nodeCount;
  context.nodeCount = 0;
  const [first, second, ...others] = statements.map((statement) =>
    compileStatement(context, statement),
  );
  const steps = blockSteps(context.nodeCount);
  context.nodeCount = outerNodeCount;
  if (first === undefined) return () => undefined;
  if (second === undefined) {
    return (frame) => {
      frame.machine.step(steps);
      return first(frame);
    };
  }
  return (frame) => {
    frame.machine.step(steps);
    let result = first(frame) ?? second(frame);
    if (result !== undefined) return result;
    for (const other of others) {
      result = other(frame);
      if (result !== undefined) return result;
    }
    return undefined;
  };
}

/** Returns how many steps to count for running this many statements and expressions once. */
function blockSteps(nodeCount: number): number {
  return 1 + (nodeCount >>> 2);
}

function compileStatement(context: CompileContext, statement: Statement): Execute {
  countNode(context);
  switch (statement.kind) {
    case 'local-declaration':
      return compileDeclaration(context, statement);
    case 'local-function':
      return compileLocalFunction(context, statement);
    case 'assignment':
      return compileAssignment(context, statement);
    case 'call-statement': {
      const call = compileCall(context, statement.call);
      return (frame) => {
        frame.statementBytes = frame.machine.allocatedBytes;
        call(frame);
        return undefined;
      };
    }
    case 'do':
      return compileBlock(context, statement.body);
    case 'while':
      return compileWhile(context, statement);
    case 'repeat':
      return compileRepeat(context, statement);
    case 'if':
      return compileIf(context, statement);
    case 'numeric-for':
      return compileNumericFor(context, statement);
    case 'generic-for':
      return compileGenericFor(context, statement);
    case 'return':
      return compileReturn(context, statement);
    case 'break':
      return () => BREAK;
    default:
      return assertNever(statement);
  }
}

function compileLocalFunction(
  context: CompileContext,
  { variable, value }: Extract<Statement, { kind: 'local-function' }>,
): Execute {
  const make = compileExpression(context, value);
  const { slot, captured } = variable;
  if (!captured) {
    return (frame) => {
      frame.locals[slot] = make(frame);
      return undefined;
    };
  }
  return (frame) => {
    const cell = new Cell(undefined);
    frame.cells[slot] = cell;
    cell.value = make(frame);
    return undefined;
  };
}

function compileWhile(
  context: CompileContext,
  statement: Extract<Statement, { kind: 'while' }>,
): Execute {
  const { condition, steps } = compileCondition(context, statement.condition);
  const body = compileBlock(context, statement.body);
  return (frame) => {
    const { machine } = frame;
    while (isTruthy(condition(frame))) {
      machine.step(steps);
      const result = body(frame);
      if (result !== undefined) return result === BREAK ? undefined : result;
    }
    return undefined;
  };
}

function compileRepeat(
  context: CompileContext,
  statement: Extract<Statement, { kind: 'repeat' }>,
): Execute {
  const { condition, steps } = compileCondition(context, statement.condition);
  const body = compileBlock(context, statement.body);
  return (frame) => {
    const { machine } = frame;
    do {
      machine.step(steps);
      const result = body(frame);
      if (result !== undefined) return result === BREAK ? undefined : result;
    } while (!isTruthy(condition(frame)));
    return undefined;
  };
}

/** Compiles a loop condition. Returns it with the steps to count in every iteration. */
function compileCondition(
  context: CompileContext,
  expression: Expression,
): { readonly condition: Evaluate; readonly steps: number } {
  const countBefore = context.nodeCount;
  const condition = compileExpression(context, expression);
  return { condition, steps: blockSteps(context.nodeCount - countBefore) };
}

function compileIf(
  context: CompileContext,
  statement: Extract<Statement, { kind: 'if' }>,
): Execute {
  const otherwise = compileBlock(context, statement.otherwise);
  const clauses = statement.clauses.map(({ condition, body }) => ({
    condition: compileExpression(context, condition),
    body: compileBlock(context, body),
  }));
  const [first, ...others] = clauses;
  if (first !== undefined && others.length === 0) {
    return compileIfElse(first.condition, first.body, otherwise);
  }
  return (frame) => {
    for (const { condition, body } of clauses) {
      if (isTruthy(condition(frame))) return body(frame);
    }
    return otherwise(frame);
  };
}

function compileIfElse(condition: Evaluate, body: Execute, otherwise: Execute): Execute {
  return (frame) => (isTruthy(condition(frame)) ? body(frame) : otherwise(frame));
}

function compileReturn(
  context: CompileContext,
  { values }: Extract<Statement, { kind: 'return' }>,
): Execute {
  const [first, ...others] = values;
  if (first === undefined) return () => NO_VALUES;
  if (others.length === 0 && (first.kind === 'call' || first.kind === 'method')) {
    return compileTailCall(context, first);
  }
  if (others.length === 0 && !hasManyValues(first)) {
    const one = compileExpression(context, first);
    return (frame) => {
      frame.statementBytes = frame.machine.allocatedBytes;
      return [one(frame)];
    };
  }
  return compileExpressionList(context, values);
}

type Store = (frame: Frame, value: LuaValue) => void;

/** Compiles `local a, b = ...`, which creates new variables each time it runs. */
function compileDeclaration(
  context: CompileContext,
  { variables, values }: Extract<Statement, { kind: 'local-declaration' }>,
): Execute {
  const stores = variables.map(compileNewLocal);
  const [store, ...others] = stores;
  const [value, ...otherValues] = values;
  if (store !== undefined && others.length === 0 && otherValues.length === 0) {
    const one: Evaluate = value === undefined ? () => undefined : compileExpression(context, value);
    return (frame) => {
      frame.statementBytes = frame.machine.allocatedBytes;
      store(frame, one(frame));
      return undefined;
    };
  }
  const list = compileExpressionList(context, values);
  return (frame) => {
    frame.statementBytes = frame.machine.allocatedBytes;
    const results = list(frame);
    for (let at = 0; at < stores.length; at += 1) stores[at]?.(frame, results[at]);
    return undefined;
  };
}

/** Returns a closure that initializes a new local variable. A captured one gets a new cell. */
function compileNewLocal({ slot, captured }: LocalVariable): Store {
  if (!captured) {
    return (frame, value) => {
      frame.locals[slot] = value;
    };
  }
  return (frame, value) => {
    frame.cells[slot] = new Cell(value);
  };
}

function compileAssignment(
  context: CompileContext,
  statement: Extract<Statement, { kind: 'assignment' }>,
): Execute {
  const { targets, values, line } = statement;
  const [target, ...otherTargets] = targets;
  const [value, ...otherValues] = values;
  if (target !== undefined && value !== undefined) {
    if (otherTargets.length === 0 && otherValues.length === 0) {
      return compileSingleAssignment(context, target, value, line);
    }
  }
  return compileMultipleAssignment(context, statement);
}

function compileSingleAssignment(
  context: CompileContext,
  target: Assignable,
  value: Expression,
  line: number,
): Execute {
  const one = compileExpression(context, value);
  if (target.kind !== 'index') {
    const store = compileStore(context, target, line);
    return (frame) => {
      frame.statementBytes = frame.machine.allocatedBytes;
      store(frame, one(frame));
      return undefined;
    };
  }
  const object = compileExpression(context, target.object);
  const key = compileExpression(context, target.key);
  const name = findValueName(target.object);
  const site = siteOf(context, line);
  return (frame) => {
    frame.statementBytes = frame.machine.allocatedBytes;
    const objectValue = object(frame);
    const keyValue = key(frame);
    const newValue = one(frame);
    frame.site = site;
    setIndex(frame.machine, objectValue, keyValue, newValue, name);
    return undefined;
  };
}

/** Returns a closure that assigns to an existing variable. Scripts can't assign to globals. */
function compileStore(
  context: CompileContext,
  target: Exclude<Assignable, { kind: 'index' }>,
  line: number,
): Store {
  switch (target.kind) {
    case 'local': {
      const { slot, captured } = target.variable;
      if (!captured) {
        return (frame, value) => {
          frame.locals[slot] = value;
        };
      }
      return (frame, value) => {
        cellAt(frame.cells, slot).value = value;
      };
    }
    case 'upvalue': {
      const at = target.index;
      return (frame, value) => {
        cellAt(frame.upvalues, at).value = value;
      };
    }
    case 'global': {
      const site = siteOf(context, line);
      return (frame) => {
        frame.site = site;
        throw frame.machine.errorHere(READONLY_TABLE);
      };
    }
    default:
      return assertNever(target);
  }
}

/**
 * Compiles `a, t[i] = x, y`. Like Lua 5.1, it evaluates tables and keys first, then the values, and
 * then assigns from the last target to the first.
 */
function compileMultipleAssignment(
  context: CompileContext,
  { targets, values, line }: Extract<Statement, { kind: 'assignment' }>,
): Execute {
  const evaluateTargets = targets.map((target) => compileTarget(context, target, line));
  const list = compileExpressionList(context, values);
  return (frame) => {
    frame.statementBytes = frame.machine.allocatedBytes;
    const stores: Store[] = [];
    for (const evaluate of evaluateTargets) stores.push(evaluate(frame));
    const results = list(frame);
    for (let at = stores.length - 1; at >= 0; at -= 1) stores[at]?.(frame, results[at]);
    return undefined;
  };
}

function compileTarget(
  context: CompileContext,
  target: Assignable,
  line: number,
): (frame: Frame) => Store {
  if (target.kind !== 'index') {
    const store = compileStore(context, target, line);
    return () => store;
  }
  const object = compileExpression(context, target.object);
  const key = compileExpression(context, target.key);
  const name = findValueName(target.object);
  const site = siteOf(context, line);
  return (frame) => {
    const objectValue = object(frame);
    const keyValue = key(frame);
    return (storing, value) => {
      storing.site = site;
      setIndex(storing.machine, objectValue, keyValue, value, name);
    };
  };
}

/** Compiles `for v = start, limit, step` (manual 2.4.5). */
function compileNumericFor(
  context: CompileContext,
  statement: Extract<Statement, { kind: 'numeric-for' }>,
): Execute {
  const start = compileExpression(context, statement.start);
  const limit = compileExpression(context, statement.limit);
  const step: Evaluate =
    statement.step === undefined ? () => 1 : compileExpression(context, statement.step);
  const store = compileNewLocal(statement.variable);
  const body = compileBlock(context, statement.body);
  const site = siteOf(context, statement.line);
  return (frame) => {
    const startValue = start(frame);
    const limitValue = limit(frame);
    const stepValue = step(frame);
    frame.site = site;
    const first = loopNumber(frame, startValue, 'initial value');
    const last = loopNumber(frame, limitValue, 'limit');
    const by = loopNumber(frame, stepValue, 'step');
    const { machine } = frame;
    // Lua subtracts the step before the first iteration and adds it again, which may round.
    for (let at = first - by + by; by > 0 ? at <= last : last <= at; at += by) {
      machine.step();
      store(frame, at);
      const result = body(frame);
      if (result !== undefined) return result === BREAK ? undefined : result;
    }
    return undefined;
  };
}

function loopNumber({ machine }: Frame, value: LuaValue, what: string): number {
  const number = coerceToNumber(machine, value);
  if (number === undefined) throw machine.errorHere(`'for' ${what} must be a number`);
  return number;
}

interface GenericLoop {
  readonly stateSlot: number;
  readonly store: (frame: Frame, values: readonly LuaValue[]) => void;
  readonly body: Execute;
  readonly site: Site;
}

/** Compiles `for a, b in iterator, state, control`. */
function compileGenericFor(
  context: CompileContext,
  statement: Extract<Statement, { kind: 'generic-for' }>,
): Execute {
  const list = compileExpressionList(context, statement.values);
  const stores = statement.variables.map(compileNewLocal);
  const { stateSlot } = statement;
  const loop: GenericLoop = {
    stateSlot,
    store: (frame, values) => {
      for (let at = 0; at < stores.length; at += 1) stores[at]?.(frame, values[at]);
    },
    body: compileBlock(context, statement.body),
    site: siteOf(context, statement.line, { kind: 'local', name: '(for generator)' }),
  };
  return (frame) => {
    const [iterator, state, control] = list(frame);
    frame.locals[stateSlot] = iterator;
    frame.locals[stateSlot + 1] = state;
    if (state instanceof LuaTable && control === undefined && iterator === NEXT) {
      return traverse(frame, loop, state);
    }
    if (state instanceof LuaTable && control === 0 && iterator === IPAIRS_STEP) {
      return traverseArray(frame, loop, state);
    }
    return iterate(frame, loop, control);
  };
}

function iterate(frame: Frame, loop: GenericLoop, firstControl: LuaValue): LuaValue[] | undefined {
  const { machine, locals } = frame;
  const { stateSlot } = loop;
  let control = firstControl;
  for (;;) {
    machine.step();
    frame.site = loop.site;
    const args = [locals[stateSlot + 1], control];
    const iterator = locals[stateSlot];
    const callee =
      iterator instanceof LuaFunction
        ? iterator
        : resolveCallable(machine, iterator, args, undefined);
    const results = machine.invoke(callee, args);
    control = results[0];
    if (control === undefined) return undefined;
    locals[stateSlot + 2] = control;
    loop.store(frame, results);
    const result = loop.body(frame);
    if (result !== undefined) return result === BREAK ? undefined : result;
  }
}

/** Runs a loop over `pairs(table)` without calling `next` and looking up the key each time. */
function traverse(frame: Frame, loop: GenericLoop, table: LuaTable): LuaValue[] | undefined {
  const { machine } = frame;
  let previous = 0;
  let key: LuaValue;
  for (;;) {
    // If the body added a key, the others may have moved.
    if (previous !== 0 && table.keyAt(previous) !== key)
      previous = machine.positionOfKey(table, key);
    const position = table.nextPosition(previous);
    machine.step(1 + Math.max(0, position - previous));
    if (position === 0) {
      machine.step(table.slotCount - previous);
      return undefined;
    }
    key = table.keyAt(position);
    loop.store(frame, [key, table.valueAt(position)]);
    previous = position;
    const result = loop.body(frame);
    if (result !== undefined) return result === BREAK ? undefined : result;
  }
}

/** Runs a loop over `ipairs(table)`, which reads the table without metamethods. */
function traverseArray(frame: Frame, loop: GenericLoop, table: LuaTable): LuaValue[] | undefined {
  const { machine } = frame;
  for (let position = 1; ; position += 1) {
    machine.step();
    const value = table.get(position);
    if (value === undefined) return undefined;
    loop.store(frame, [position, value]);
    const result = loop.body(frame);
    if (result !== undefined) return result === BREAK ? undefined : result;
  }
}
