import type { Meter } from '../../base/meter.ts';
import type { Chunk } from './code.ts';
import { ChunkTooLong, type Lexer, LuaSyntaxError, type Token } from './lexer.ts';
import type { Capture, LocalVariable } from './syntax-tree.ts';

/**
 * How deeply blocks and expressions may nest. Lua 5.1 allows 200 levels (luaconf.h,
 * LUAI_MAXCCALLS), and Redis uses a few of them itself.
 */
const nestingMax = 190;

/**
 * Limits the depth of the syntax tree, because the compiler is recursive. The tree can be deeper
 * than the nesting of the source: each operator in `a + b + c` adds a level.
 */
const treeDepthMax = 600;

const parsedTokenSteps = 4;

/** The state of the parser: the current token, and the function that contains it. */
export class Parser {
  readonly chunk: Chunk;
  /** The function that is being parsed; at first, the chunk itself. */
  scope = new FunctionScope(undefined, 0, true);
  readonly #lexer: Lexer;
  readonly #meter: Meter;
  #token: Token;
  #following: Token | undefined;
  #lineBefore = 1;
  #nesting = 0;

  constructor(lexer: Lexer, chunk: Chunk, meter: Meter) {
    this.chunk = chunk;
    this.#lexer = lexer;
    this.#meter = meter;
    this.#token = lexer.next();
  }

  get token(): Token {
    return this.#token;
  }

  /** Returns the token after the current one. */
  peek(): Token {
    this.#following ??= this.#lexer.next();
    return this.#following;
  }

  /** The line on which the previous token ends. */
  get lineBefore(): number {
    return this.#lineBefore;
  }

  is(kind: string): boolean {
    return this.token.kind === kind;
  }

  next(): Token {
    const { token } = this;
    this.#advance();
    return token;
  }

  /** Skips the current token if it is of this kind. */
  accept(kind: string): boolean {
    if (!this.is(kind)) return false;
    this.#advance();
    return true;
  }

  expect(kind: string): Token {
    if (!this.is(kind)) throw this.errorNear(`'${kind}' expected`);
    return this.next();
  }

  /** Skips the token that closes `opening`, which is on `line`. */
  expectClosing(kind: string, opening: string, line: number): void {
    if (this.accept(kind)) return;
    if (line === this.token.line) throw this.errorNear(`'${kind}' expected`);
    throw this.errorNear(`'${kind}' expected (to close '${opening}' at line ${line})`);
  }

  expectName(): string {
    if (!this.is('<name>')) throw this.errorNear("'<name>' expected");
    return this.next().text;
  }

  error(message: string): LuaSyntaxError {
    return new LuaSyntaxError(this.chunk, this.token.line, message);
  }

  errorNear(message: string): LuaSyntaxError {
    return LuaSyntaxError.near(this.chunk, this.token.line, message, this.token.shown);
  }

  /** Runs `read` one nesting level deeper, for a block or expression that may contain others. */
  nested<Result>(read: () => Result): Result {
    this.#nesting += 1;
    if (this.#nesting > nestingMax) throw this.error('chunk has too many syntax levels');
    const result = read();
    this.#nesting -= 1;
    return result;
  }

  /**
   * Returns the depth of a node with these children. The node's own closures use `units` of the
   * stack.
   */
  depthOver(parts: readonly { readonly depth: number }[], units = 1): number {
    let deepest = 0;
    for (const part of parts) deepest = Math.max(deepest, part.depth);
    if (deepest >= treeDepthMax) {
      throw new ChunkTooLong(this.chunk, this.token.line, 'chunk has too many syntax levels');
    }
    return deepest + units;
  }

  #advance(): void {
    this.#meter.step(parsedTokenSteps);
    this.#lineBefore = this.#token.line;
    this.#token = this.#following ?? this.#lexer.next();
    this.#following = undefined;
  }
}

/** What a name refers to. */
type Resolved =
  | { readonly kind: 'local'; readonly variable: LocalVariable }
  | { readonly kind: 'upvalue'; readonly index: number }
  | { readonly kind: 'global' };

/** The variables that are visible in a function, at the parser's current position. */
export class FunctionScope {
  readonly parent: FunctionScope | undefined;
  readonly line: number;
  readonly isVararg: boolean;
  usesVararg = false;
  loopDepth = 0;
  readonly captures: Capture[] = [];
  readonly #captureNames: string[] = [];
  /** The local variables in scope, including shadowed ones, by slot. */
  #locals: LocalVariable[] = [];

  constructor(parent: FunctionScope | undefined, line: number, isVararg: boolean) {
    this.parent = parent;
    this.line = line;
    this.isVararg = isVararg;
  }

  get localCount(): number {
    return this.#locals.length;
  }

  /** Creates a local variable in the next free slot. It isn't visible until `declare`. */
  createLocal(name: string, offset = 0): LocalVariable {
    return { name, slot: this.#locals.length + offset, captured: false };
  }

  /** Makes variables visible. */
  declare(variables: readonly LocalVariable[]): void {
    this.#locals.push(...variables);
  }

  /** Ends a block: removes all but the first `count` variables from the scope. */
  endBlock(count: number): void {
    this.#locals = this.#locals.slice(0, count);
  }

  resolve(name: string): Resolved {
    const variable = this.#findLocal(name);
    if (variable !== undefined) return { kind: 'local', variable };
    const index = this.#findUpvalue(name);
    return index === undefined ? { kind: 'global' } : { kind: 'upvalue', index };
  }

  #findLocal(name: string): LocalVariable | undefined {
    for (let slot = this.#locals.length - 1; slot >= 0; slot -= 1) {
      const variable = this.#locals[slot];
      if (variable?.name === name) return variable;
    }
    return undefined;
  }

  /**
   * Returns the index of an upvalue. A variable of an outer function is captured by every function
   * in between. While a function is parsed, the scopes around it don't change, so a captured name
   * continues to refer to the same variable.
   */
  #findUpvalue(name: string): number | undefined {
    const known = this.#captureNames.indexOf(name);
    if (known >= 0) return known;
    if (this.parent === undefined) return undefined;
    const outer = this.parent.resolve(name);
    if (outer.kind === 'global') return undefined;
    if (outer.kind === 'local') outer.variable.captured = true;
    const capture: Capture =
      outer.kind === 'local'
        ? { from: 'local', index: outer.variable.slot }
        : { from: 'upvalue', index: outer.index };
    this.captures.push(capture);
    this.#captureNames.push(name);
    return this.captures.length - 1;
  }
}
