import type { Meter } from '../../base/meter.ts';
import type { Chunk } from './code.ts';
import { Lexer } from './lexer.ts';
import { FunctionScope, Parser } from './parser.ts';
import type {
  Assignable,
  BinaryOperator,
  Expression,
  FunctionBody,
  IfClause,
  LocalVariable,
  Statement,
  TableField,
} from './syntax-tree.ts';

/** Limits of Lua 5.1 (luaconf.h: LUAI_MAXVARS, LUAI_MAXUPVALUES). */
const localCountMax = 200;
const upvalueCountMax = 60;

/**
 * Parses a chunk of Lua 5.1 (manual 8) and resolves its names.
 *
 * @throws LuaSyntaxError
 */
export function parseChunk(source: string, chunk: Chunk, meter: Meter): FunctionBody {
  const parser = new Parser(new Lexer(source, chunk, meter), chunk, meter);
  const body = parseBlock(parser);
  if (!parser.is('<eof>')) throw parser.errorNear("'<eof>' expected");
  return { parameters: [], isVararg: true, arg: undefined, captures: [], body, line: 0 };
}

/** Parses a block and ends the scope of its local variables. */
function parseBlock(parser: Parser): readonly Statement[] {
  const localCount = parser.scope.localCount;
  const statements = parseStatements(parser);
  parser.scope.endBlock(localCount);
  return statements;
}

function parseStatements(parser: Parser): readonly Statement[] {
  return parser.nested(() => {
    const statements: Statement[] = [];
    while (!endsBlock(parser.token.kind)) {
      const statement = parseStatement(parser);
      statements.push(statement);
      parser.accept(';');
      if (statement.kind === 'return' || statement.kind === 'break') break;
    }
    return statements;
  });
}

function endsBlock(kind: string): boolean {
  return (
    kind === '<eof>' || kind === 'end' || kind === 'else' || kind === 'elseif' || kind === 'until'
  );
}

function parseStatement(parser: Parser): Statement {
  const { line } = parser.token;
  switch (parser.token.kind) {
    case 'if':
      return parseIf(parser, line);
    case 'while':
      return parseWhile(parser, line);
    case 'do': {
      parser.next();
      const body = parseBlock(parser);
      parser.expectClosing('end', 'do', line);
      return { kind: 'do', body, line, depth: parser.depthOver(body) };
    }
    case 'for':
      return parseFor(parser, line);
    case 'repeat':
      return parseRepeat(parser, line);
    case 'function':
      return parseFunction(parser, line);
    case 'local':
      parser.next();
      return parser.accept('function')
        ? parseLocalFunction(parser, line)
        : parseLocal(parser, line);
    case 'return':
      return parseReturn(parser, line);
    case 'break':
      parser.next();
      if (parser.scope.loopDepth === 0) throw parser.errorNear('no loop to break');
      return { kind: 'break', line, depth: 1 };
    default:
      return parseAssignmentOrCall(parser, line);
  }
}

function parseIf(parser: Parser, line: number): Statement {
  const clauses: IfClause[] = [];
  let otherwise: readonly Statement[] = [];
  do {
    parser.next();
    const condition = parseExpression(parser);
    parser.expect('then');
    clauses.push({ condition, body: parseBlock(parser) });
  } while (parser.is('elseif'));
  if (parser.accept('else')) otherwise = parseBlock(parser);
  parser.expectClosing('end', 'if', line);
  const parts = clauses.flatMap(({ condition, body }) => [condition, ...body]);
  return {
    kind: 'if',
    clauses,
    otherwise,
    line,
    depth: parser.depthOver([...parts, ...otherwise], 2),
  };
}

function parseWhile(parser: Parser, line: number): Statement {
  parser.next();
  const condition = parseExpression(parser);
  parser.expect('do');
  const body = parseLoopBody(parser);
  parser.expectClosing('end', 'while', line);
  return { kind: 'while', condition, body, line, depth: parser.depthOver([condition, ...body], 2) };
}

/** The condition of `repeat` can use the local variables of the body. */
function parseRepeat(parser: Parser, line: number): Statement {
  parser.next();
  const localCount = parser.scope.localCount;
  parser.scope.loopDepth += 1;
  const body = parseStatements(parser);
  parser.scope.loopDepth -= 1;
  parser.expectClosing('until', 'repeat', line);
  const condition = parseExpression(parser);
  parser.scope.endBlock(localCount);
  return {
    kind: 'repeat',
    body,
    condition,
    line,
    depth: parser.depthOver([condition, ...body], 2),
  };
}

function parseLoopBody(parser: Parser): readonly Statement[] {
  parser.scope.loopDepth += 1;
  const body = parseBlock(parser);
  parser.scope.loopDepth -= 1;
  return body;
}

function parseFor(parser: Parser, line: number): Statement {
  parser.next();
  const first = parser.expectName();
  if (parser.is('=')) return parseNumericFor(parser, first, line);
  if (parser.is(',') || parser.is('in')) return parseGenericFor(parser, first, line);
  throw parser.errorNear("'=' or 'in' expected");
}

function parseNumericFor(parser: Parser, name: string, line: number): Statement {
  parser.next();
  const start = parseExpression(parser);
  parser.expect(',');
  const limit = parseExpression(parser);
  const step = parser.accept(',') ? parseExpression(parser) : undefined;
  parser.expect('do');
  const { scope } = parser;
  const localCount = scope.localCount;
  const variable = scope.createLocal(name);
  declare(parser, [variable]);
  const body = parseLoopBody(parser);
  scope.endBlock(localCount);
  parser.expectClosing('end', 'for', line);
  const parts = [start, limit, ...(step === undefined ? [] : [step]), ...body];
  const depth = parser.depthOver(parts, 3);
  return { kind: 'numeric-for', variable, start, limit, step, body, line, depth };
}

function parseGenericFor(parser: Parser, firstName: string, line: number): Statement {
  const names = [firstName];
  while (parser.accept(',')) names.push(parser.expectName());
  parser.expect('in');
  const valuesLine = parser.token.line;
  const values = parseExpressionList(parser);
  parser.expect('do');
  const { scope } = parser;
  const localCount = scope.localCount;
  const hidden = ['(for generator)', '(for state)', '(for control)'];
  declare(
    parser,
    hidden.map((name, offset) => scope.createLocal(name, offset)),
  );
  const variables = names.map((name, offset) => scope.createLocal(name, offset));
  declare(parser, variables);
  const body = parseLoopBody(parser);
  scope.endBlock(localCount);
  parser.expectClosing('end', 'for', line);
  const depth = parser.depthOver([...values, ...body], 5);
  const stateSlot = localCount;
  return { kind: 'generic-for', variables, stateSlot, values, body, line: valuesLine, depth };
}

/** `function a.b:c() ... end` assigns a function to `a.b.c`. */
function parseFunction(parser: Parser, line: number): Statement {
  parser.next();
  let target: Assignable = resolveName(parser, parser.expectName(), line);
  let isMethod = false;
  while (!isMethod && (parser.is('.') || parser.is(':'))) {
    isMethod = parser.next().kind === ':';
    const key: Expression = { kind: 'constant', value: parser.expectName(), line, depth: 1 };
    const depth = parser.depthOver([target]);
    target = { kind: 'index', object: target, key, line, depth };
  }
  const value = parseFunctionBody(parser, { line, isMethod });
  const depth = parser.depthOver([target, value]);
  return { kind: 'assignment', targets: [target], values: [value], line, depth };
}

/** Declares the name before the body, so that the function can call itself. */
function parseLocalFunction(parser: Parser, line: number): Statement {
  const variable = parser.scope.createLocal(parser.expectName());
  declare(parser, [variable]);
  const value = parseFunctionBody(parser, { line, isMethod: false });
  return { kind: 'local-function', variable, value, line, depth: parser.depthOver([value]) };
}

function parseLocal(parser: Parser, line: number): Statement {
  const names = [parser.expectName()];
  while (parser.accept(',')) names.push(parser.expectName());
  const values = parser.accept('=') ? parseExpressionList(parser) : [];
  const variables = names.map((name, offset) => parser.scope.createLocal(name, offset));
  declare(parser, variables);
  const depth = parser.depthOver(values);
  return { kind: 'local-declaration', variables, values, line, depth };
}

function parseReturn(parser: Parser, line: number): Statement {
  parser.next();
  const isEmpty = endsBlock(parser.token.kind) || parser.is(';');
  const values = isEmpty ? [] : parseExpressionList(parser);
  return { kind: 'return', values, line, depth: parser.depthOver(values) };
}

function parseAssignmentOrCall(parser: Parser, line: number): Statement {
  const first = parseSuffixed(parser);
  if (first.kind === 'call' || first.kind === 'method') {
    return { kind: 'call-statement', call: first, line, depth: parser.depthOver([first]) };
  }
  const targets = [assignable(parser, first)];
  while (parser.accept(',')) targets.push(assignable(parser, parseSuffixed(parser)));
  parser.expect('=');
  const values = parseExpressionList(parser);
  const depth = parser.depthOver([...targets, ...values]);
  return { kind: 'assignment', targets, values, line: parser.lineBefore, depth };
}

function assignable(parser: Parser, expression: Expression): Assignable {
  switch (expression.kind) {
    case 'local':
    case 'upvalue':
    case 'global':
    case 'index':
      return expression;
    default:
      throw parser.errorNear('syntax error');
  }
}

/** The left and right precedence of binary operators (Lua 5.1 manual 2.5.6). */
const ranks: ReadonlyMap<string, readonly [left: number, right: number]> = new Map([
  ['or', [1, 1]],
  ['and', [2, 2]],
  ['<', [3, 3]],
  ['>', [3, 3]],
  ['<=', [3, 3]],
  ['>=', [3, 3]],
  ['~=', [3, 3]],
  ['==', [3, 3]],
  ['..', [5, 4]],
  ['+', [6, 6]],
  ['-', [6, 6]],
  ['*', [7, 7]],
  ['/', [7, 7]],
  ['%', [7, 7]],
  ['^', [10, 9]],
]);

const unaryRank = 8;

function parseExpression(parser: Parser): Expression {
  return parseOperators(parser, 0);
}

/** Parses one or more expressions separated by commas. */
function parseExpressionList(parser: Parser): Expression[] {
  const list = [parseExpression(parser)];
  while (parser.accept(',')) list.push(parseExpression(parser));
  return list;
}

/** Parses an expression up to the first operator whose left precedence is at most `rank`. */
function parseOperators(parser: Parser, rank: number): Expression {
  return parser.nested(() => {
    let left = parseUnary(parser);
    for (;;) {
      const operator = parser.token.kind;
      const ranksOf = ranks.get(operator);
      if (ranksOf === undefined || ranksOf[0] <= rank) return left;
      parser.next();
      const right = parseOperators(parser, ranksOf[1]);
      left = combine(parser, operator, left, right);
    }
  });
}

function combine(
  parser: Parser,
  operator: string,
  left: Expression,
  right: Expression,
): Expression {
  const node = { line: parser.lineBefore, depth: parser.depthOver([left, right]) };
  if (operator === 'and' || operator === 'or') return { ...node, kind: operator, left, right };
  if (operator === '..') {
    const rest = right.kind === 'concat' ? right.operands : [right];
    return { ...node, kind: 'concat', operands: [left, ...rest] };
  }
  // The cast is safe: only binary operators are left.
  return { ...node, kind: 'binary', operator: operator as BinaryOperator, left, right };
}

function parseUnary(parser: Parser): Expression {
  const { kind } = parser.token;
  if (kind !== '-' && kind !== 'not' && kind !== '#') return parseSimple(parser);
  parser.next();
  const operand = parseOperators(parser, unaryRank);
  const line = parser.lineBefore;
  if (kind === '-' && operand.kind === 'constant' && typeof operand.value === 'number') {
    return { kind: 'constant', value: -operand.value, line, depth: 1 };
  }
  return { kind: 'unary', operator: kind, operand, line, depth: parser.depthOver([operand]) };
}

function parseSimple(parser: Parser): Expression {
  const { token } = parser;
  const node = { line: token.line, depth: 1 };
  const constant = (value: undefined | boolean | number | string): Expression => {
    parser.next();
    return { ...node, kind: 'constant', value };
  };
  switch (token.kind) {
    case '<number>':
      return constant(token.value);
    case '<string>':
      return constant(token.text);
    case 'nil':
      return constant(undefined);
    case 'true':
      return constant(true);
    case 'false':
      return constant(false);
    case '...':
      if (!parser.scope.isVararg) {
        throw parser.errorNear("cannot use '...' outside a vararg function");
      }
      parser.scope.usesVararg = true;
      parser.next();
      return { ...node, kind: 'vararg' };
    case '{':
      return parseTable(parser);
    case 'function':
      parser.next();
      return parseFunctionBody(parser, { line: node.line, isMethod: false });
    default:
      return parseSuffixed(parser);
  }
}

/** Parses a name or an expression in parentheses, and the indexes and calls that follow it. */
function parseSuffixed(parser: Parser): Expression {
  let expression = parsePrimary(parser);
  for (;;) {
    switch (parser.token.kind) {
      case '.': {
        parser.next();
        const { line } = parser.token;
        const name = parser.expectName();
        expression = indexOf(parser, expression, { kind: 'constant', value: name, line, depth: 1 });
        break;
      }
      case '[': {
        parser.next();
        const key = parseExpression(parser);
        parser.expect(']');
        expression = indexOf(parser, expression, key);
        break;
      }
      case ':': {
        parser.next();
        const name = parser.expectName();
        const { args, line } = parseArguments(parser);
        const depth = parser.depthOver([expression, ...args], 2);
        expression = { kind: 'method', object: expression, name, args, line, depth };
        break;
      }
      case '(':
      case '{':
      case '<string>': {
        const { args, line } = parseArguments(parser);
        const depth = parser.depthOver([expression, ...args], 2);
        expression = { kind: 'call', callee: expression, args, line, depth };
        break;
      }
      default:
        return expression;
    }
  }
}

function indexOf(parser: Parser, object: Expression, key: Expression): Expression {
  const depth = parser.depthOver([object, key]);
  return { kind: 'index', object, key, line: parser.lineBefore, depth };
}

function parsePrimary(parser: Parser): Expression {
  const { line } = parser.token;
  if (parser.is('<name>')) return resolveName(parser, parser.next().text, line);
  if (!parser.accept('(')) throw parser.errorNear('unexpected symbol');
  const inner = parseExpression(parser);
  parser.expectClosing(')', '(', line);
  if (inner.kind === 'constant') return inner;
  return { kind: 'single', inner, line, depth: parser.depthOver([inner]) };
}

/** Returns the variable that a name refers to. */
function resolveName(
  parser: Parser,
  name: string,
  line: number,
): Extract<Expression, { kind: 'local' | 'upvalue' | 'global' }> {
  const resolved = parser.scope.resolve(name);
  switch (resolved.kind) {
    case 'local':
      return { kind: 'local', variable: resolved.variable, line, depth: 1 };
    case 'upvalue':
      return { kind: 'upvalue', index: resolved.index, name, line, depth: 1 };
    case 'global':
      return { kind: 'global', name, line, depth: 1 };
  }
}

function parseArguments(parser: Parser): {
  readonly args: readonly Expression[];
  readonly line: number;
} {
  const { line, kind, text } = parser.token;
  if (kind === '<string>') {
    parser.next();
    return { args: [{ kind: 'constant', value: text, line, depth: 1 }], line };
  }
  if (kind === '{') return { args: [parseTable(parser)], line };
  if (kind !== '(') throw parser.errorNear('function arguments expected');
  if (line !== parser.lineBefore) {
    throw parser.errorNear('ambiguous syntax (function call x new statement)');
  }
  parser.next();
  const args = parser.is(')') ? [] : parseExpressionList(parser);
  parser.expectClosing(')', '(', line);
  return { args, line };
}

function parseTable(parser: Parser): Expression {
  const { line } = parser.token;
  const fields: TableField[] = [];
  parser.expect('{');
  while (!parser.is('}')) {
    fields.push(parseField(parser));
    if (!parser.accept(',') && !parser.accept(';')) break;
  }
  parser.expectClosing('}', '{', line);
  const parts = fields.flatMap(({ key, value }) => (key === undefined ? [value] : [key, value]));
  return { kind: 'table', fields, line, depth: parser.depthOver(parts, 2) };
}

function parseField(parser: Parser): TableField {
  const { line } = parser.token;
  if (parser.is('<name>') && parser.peek().kind === '=') {
    const key: Expression = { kind: 'constant', value: parser.next().text, line, depth: 1 };
    parser.expect('=');
    return { key, value: parseExpression(parser) };
  }
  if (!parser.accept('[')) return { key: undefined, value: parseExpression(parser) };
  const key = parseExpression(parser);
  parser.expect(']');
  parser.expect('=');
  return { key, value: parseExpression(parser) };
}

/** Parses the parameters and the body of a function whose `function` keyword is on `line`. */
function parseFunctionBody(
  parser: Parser,
  { line, isMethod }: { readonly line: number; readonly isMethod: boolean },
): Expression {
  const { names, isVararg } = parseParameters(parser, isMethod);
  const outer = parser.scope;
  const scope = new FunctionScope(outer, line, isVararg);
  parser.scope = scope;
  const parameters = names.map((name, offset) => scope.createLocal(name, offset));
  declare(parser, parameters);
  const arg = isVararg ? scope.createLocal('arg') : undefined;
  if (arg !== undefined) declare(parser, [arg]);
  const statements = parseBlock(parser);
  parser.expectClosing('end', 'function', line);
  checkUpvalues(parser);
  parser.scope = outer;
  const body = {
    parameters,
    isVararg,
    arg: scope.usesVararg ? undefined : arg,
    captures: scope.captures,
    body: statements,
    line,
  };
  return { kind: 'function', body, line, depth: parser.depthOver(statements) };
}

/** Brings variables into scope. */
function declare(parser: Parser, variables: readonly LocalVariable[]): void {
  parser.scope.declare(variables);
  if (parser.scope.localCount > localCountMax) {
    throw tooMany(parser, localCountMax, 'local variables');
  }
}

function parseParameters(
  parser: Parser,
  isMethod: boolean,
): { readonly names: readonly string[]; readonly isVararg: boolean } {
  const names = isMethod ? ['self'] : [];
  let isVararg = false;
  parser.expect('(');
  if (!parser.is(')')) {
    do {
      if (parser.accept('...')) {
        isVararg = true;
        break;
      }
      if (!parser.is('<name>')) throw parser.errorNear("<name> or '...' expected");
      names.push(parser.next().text);
    } while (parser.accept(','));
  }
  parser.expect(')');
  return { names, isVararg };
}

function checkUpvalues(parser: Parser): void {
  if (parser.scope.captures.length <= upvalueCountMax) return;
  throw tooMany(parser, upvalueCountMax, 'upvalues');
}

function tooMany(parser: Parser, limit: number, what: string): unknown {
  const { line } = parser.scope;
  const where = line === 0 ? 'main function' : `function at line ${line}`;
  return parser.error(`${where} has more than ${limit} ${what}`);
}
