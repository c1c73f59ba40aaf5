import type { ByteString } from '../../base/byte-string.ts';
import type { ValueName } from './code.ts';

/** The syntax tree of a script, with resolved names. The parser creates it for the compiler. */

/** A local variable. No other variable in scope has the same slot. */
export interface LocalVariable {
  readonly name: string;
  readonly slot: number;
  /**
   * Whether a closure captures the variable. Known only at the end of the function that declares
   * it.
   */
  captured: boolean;
}

/** Where a new closure finds a captured variable. */
export interface Capture {
  readonly from: 'local' | 'upvalue';
  /** The slot of the local or the index of the upvalue in the enclosing function. */
  readonly index: number;
}

export interface FunctionBody {
  readonly parameters: readonly LocalVariable[];
  readonly isVararg: boolean;
  /** The hidden parameter `arg`, which a vararg function has if it doesn't use `...`. */
  readonly arg: LocalVariable | undefined;
  readonly captures: readonly Capture[];
  readonly body: readonly Statement[];
  readonly line: number;
}

export type BinaryOperator =
  '+' | '-' | '*' | '/' | '%' | '^' | '==' | '~=' | '<' | '<=' | '>' | '>=';

type UnaryOperator = '-' | 'not' | '#';

/** `depth` is the height of the node's subtree, counting the node itself. */
interface Node {
  readonly line: number;
  readonly depth: number;
}

export type Expression = Node &
  (
    | { readonly kind: 'constant'; readonly value: undefined | boolean | number | ByteString }
    | { readonly kind: 'vararg' }
    | { readonly kind: 'local'; readonly variable: LocalVariable }
    | { readonly kind: 'upvalue'; readonly index: number; readonly name: string }
    | { readonly kind: 'global'; readonly name: string }
    | { readonly kind: 'index'; readonly object: Expression; readonly key: Expression }
    | { readonly kind: 'call'; readonly callee: Expression; readonly args: readonly Expression[] }
    | {
        readonly kind: 'method';
        readonly object: Expression;
        readonly name: string;
        readonly args: readonly Expression[];
      }
    | { readonly kind: 'function'; readonly body: FunctionBody }
    | {
        readonly kind: 'binary';
        readonly operator: BinaryOperator;
        readonly left: Expression;
        readonly right: Expression;
      }
    | {
        readonly kind: 'and' | 'or';
        readonly left: Expression;
        readonly right: Expression;
      }
    | { readonly kind: 'concat'; readonly operands: readonly Expression[] }
    | { readonly kind: 'unary'; readonly operator: UnaryOperator; readonly operand: Expression }
    /** Parentheses around a call or `...`. They keep only the first value. */
    | { readonly kind: 'single'; readonly inner: Expression }
    | { readonly kind: 'table'; readonly fields: readonly TableField[] }
  );

/** A field in a table constructor. A field without a key gets the next index. */
export interface TableField {
  readonly key: Expression | undefined;
  readonly value: Expression;
}

export type Assignable = Extract<Expression, { kind: 'local' | 'upvalue' | 'global' | 'index' }>;

export type CallExpression = Extract<Expression, { kind: 'call' | 'method' }>;

export interface IfClause {
  readonly condition: Expression;
  readonly body: readonly Statement[];
}

export type Statement = Node &
  (
    | {
        readonly kind: 'local-declaration';
        readonly variables: readonly LocalVariable[];
        readonly values: readonly Expression[];
      }
    | {
        readonly kind: 'local-function';
        readonly variable: LocalVariable;
        readonly value: Expression;
      }
    | {
        readonly kind: 'assignment';
        readonly targets: readonly Assignable[];
        readonly values: readonly Expression[];
      }
    | { readonly kind: 'call-statement'; readonly call: CallExpression }
    | { readonly kind: 'do'; readonly body: readonly Statement[] }
    | {
        readonly kind: 'while';
        readonly condition: Expression;
        readonly body: readonly Statement[];
      }
    | {
        readonly kind: 'repeat';
        readonly body: readonly Statement[];
        readonly condition: Expression;
      }
    | {
        readonly kind: 'if';
        readonly clauses: readonly IfClause[];
        readonly otherwise: readonly Statement[];
      }
    | {
        readonly kind: 'numeric-for';
        readonly variable: LocalVariable;
        readonly start: Expression;
        readonly limit: Expression;
        readonly step: Expression | undefined;
        readonly body: readonly Statement[];
      }
    | {
        readonly kind: 'generic-for';
        readonly variables: readonly LocalVariable[];
        /**
         * The first of the three slots for the iterator function, the state and the control
         * variable.
         */
        readonly stateSlot: number;
        readonly values: readonly Expression[];
        readonly body: readonly Statement[];
      }
    | { readonly kind: 'return'; readonly values: readonly Expression[] }
    | { readonly kind: 'break' }
  );

/** Returns the name that error messages use for an expression's value (ldebug.c, `getobjname`). */
export function findValueName(expression: Expression): ValueName | undefined {
  switch (expression.kind) {
    case 'local':
      return { kind: 'local', name: expression.variable.name };
    case 'upvalue':
    case 'global':
      return { kind: expression.kind, name: expression.name };
    case 'index': {
      const { key } = expression;
      const isText = key.kind === 'constant' && typeof key.value === 'string';
      return { kind: 'field', name: isText ? `${key.value}` : '?' };
    }
    case 'single':
      return findValueName(expression.inner);
    case 'and':
      return constantTruth(expression.left) === true ? findValueName(expression.right) : undefined;
    case 'or':
      return constantTruth(expression.left) === false ? findValueName(expression.right) : undefined;
    default:
      return undefined;
  }
}

/** Returns whether an expression is truthy, or undefined if Lua 5.1 can't tell at compile time. */
function constantTruth(expression: Expression): boolean | undefined {
  switch (expression.kind) {
    case 'constant':
      return expression.value !== undefined && expression.value !== false;
    case 'single':
      return constantTruth(expression.inner);
    case 'and':
      return constantTruth(expression.left) === true
        ? constantTruth(expression.right)
        : constantTruth(expression.left);
    case 'or':
      return constantTruth(expression.left) === false
        ? constantTruth(expression.right)
        : constantTruth(expression.left);
    default:
      return undefined;
  }
}

/** Returns whether an expression can produce any number of values. */
export function hasManyValues(expression: Expression): boolean {
  return expression.kind === 'call' || expression.kind === 'method' || expression.kind === 'vararg';
}
