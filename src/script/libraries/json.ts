import { byteStringOfText } from '../../base/byte-string.ts';
import { JsonSettings, type Machine, slowSteps } from '../lua/machine.ts';
import {
  argumentError,
  integerOr,
  type LibraryFunctions,
  readonlyTable,
  stringArgument,
  toLuaFunction,
  truncateToInt64,
} from '../lua/native-function.ts';
import { formatGeneral, formatNumber, parseNumber } from '../lua/number-text.ts';
import { coerceToNumber } from '../lua/operations.ts';
import { LuaTable, tableBytes } from '../lua/table.ts';
import {
  isTruthy,
  LightUserdata,
  type LuaError,
  type LuaValue,
  NULL_POINTER,
  typeName,
} from '../lua/value.ts';

/** `cjson` (kyne.au/~mark/software/lua-cjson-manual.html, 2.1). Each run has its own settings. */
const jsonFunctions: LibraryFunctions = {
  decode: (machine, args) => {
    if (args.length !== 1) throw argumentError(machine, 0, 'expected 1 argument');
    return [decodeJson(machine, stringArgument(machine, args, 0))];
  },
  decode_array_with_array_mt: (machine, args) => {
    const { json } = machine;
    json.marksDecodedArrays = flag(machine, args, json.marksDecodedArrays);
    return [json.marksDecodedArrays];
  },
  decode_invalid_numbers: (machine, args) => {
    const { json } = machine;
    json.decodeInvalidNumbers = flag(machine, args, json.decodeInvalidNumbers);
    return [json.decodeInvalidNumbers];
  },
  decode_max_depth: (machine, args) => {
    const { json } = machine;
    json.decodeDepthMax = setting(machine, args, 0, json.decodeDepthMax, [1, 2 ** 31 - 1]);
    return [json.decodeDepthMax];
  },
  encode: (machine, args) => {
    if (args.length !== 1) throw argumentError(machine, 0, 'expected 1 argument');
    return [encodeJson(machine, args[0])];
  },
  encode_invalid_numbers: (machine, args) => {
    const { json } = machine;
    if (args[0] === 'null') json.encodeInvalidNumbers = 'null';
    else if (args[0] !== undefined) json.encodeInvalidNumbers = flag(machine, args, false);
    return [json.encodeInvalidNumbers];
  },
  encode_keep_buffer: (machine, args) => {
    const { json } = machine;
    json.keepBuffer = flag(machine, args, json.keepBuffer);
    return [json.keepBuffer];
  },
  encode_max_depth: (machine, args) => {
    const { json } = machine;
    json.encodeDepthMax = setting(machine, args, 0, json.encodeDepthMax, [1, 2 ** 31 - 1]);
    return [json.encodeDepthMax];
  },
  encode_number_precision: (machine, args) => {
    const { json } = machine;
    json.numberPrecision = setting(machine, args, 0, json.numberPrecision, [1, 14]);
    return [json.numberPrecision];
  },
  encode_sparse_array: (machine, args) => {
    const { json } = machine;
    json.sparseConvert = flag(machine, args, json.sparseConvert);
    json.sparseRatio = setting(machine, args, 1, json.sparseRatio, [0, 2 ** 31 - 1]);
    json.sparseSafe = setting(machine, args, 2, json.sparseSafe, [0, 2 ** 31 - 1]);
    return [json.sparseConvert, json.sparseRatio, json.sparseSafe];
  },
  /** Returns a copy of `cjson` that scripts can change. It shares the run's settings. */
  new: (machine) => {
    Object.assign(machine.json, new JsonSettings());
    const table = new LuaTable();
    for (const [name, native] of Object.entries(jsonFunctions)) {
      table.set(name, toLuaFunction(native));
    }
    for (const [name, value] of Object.entries(jsonConstants)) table.set(name, value);
    machine.allocate(2_000);
    machine.step(slowSteps);
    return [table];
  },
};

const jsonConstants = { null: NULL_POINTER, _NAME: 'cjson', _VERSION: '2.1.0' };

export const JSON_LIBRARY = readonlyTable(jsonFunctions, jsonConstants);

/** As in Redis 8, a table with this field in its metatable is an array, even if it is empty. */
const ARRAY_MARK = '__is_cjson_array';

const ARRAY_METATABLE = readonlyTable({}, { [ARRAY_MARK]: true });

function flag(machine: Machine, args: LuaValue[], current: boolean): boolean {
  const [value] = args;
  if (value === undefined) return current;
  if (typeof value === 'boolean') return value;
  if (value === 'on') return true;
  if (value === 'off') return false;
  throw argumentError(machine, 0, `invalid option '${stringArgument(machine, args, 0)}'`);
}

function setting(
  machine: Machine,
  args: LuaValue[],
  at: number,
  current: number,
  [low, high]: readonly [number, number],
): number {
  if (args[at] === undefined) return current;
  const value = truncateToInt64(
    coerceToNumber(machine, args[at]) ?? integerOr(machine, args, at, current),
  );
  if (value < low || value > high) {
    throw argumentError(machine, at, `expected integer between ${low} and ${high}`);
  }
  return value;
}

/** A table that is being encoded. */
interface EncodedTable {
  readonly table: LuaTable;
  readonly depth: number;
  /** The index of the last array element; undefined for an object. */
  readonly lastIndex: number | undefined;
  at: number;
  isFirst: boolean;
}

/**
 * Encodes a value like `cjson.encode` of lua-cjson 2.1. A table whose keys are all positive
 * integers becomes an array, unless it is too sparse; any other becomes an object. Uses an explicit
 * stack instead of recursion.
 *
 * @throws LuaError
 */
function encodeJson(machine: Machine, value: LuaValue): string {
  const writer = new JsonWriter(machine);
  writer.write(value);
  return writer.text;
}

class JsonWriter {
  readonly #machine: Machine;
  readonly #parts: string[] = [];
  readonly #open: EncodedTable[] = [];

  constructor(machine: Machine) {
    this.#machine = machine;
  }

  get text(): string {
    return this.#parts.join('');
  }

  write(value: LuaValue): void {
    this.#writeValue(value);
    for (let open = this.#open.at(-1); open !== undefined; open = this.#open.at(-1)) {
      if (open.lastIndex === undefined) this.#writeField(open);
      else this.#writeElement(open, open.lastIndex);
    }
  }

  #writeElement(open: EncodedTable, lastIndex: number): void {
    if (open.at >= lastIndex) {
      this.#put(']');
      this.#open.pop();
      return;
    }
    if (open.at > 0) this.#put(',');
    open.at += 1;
    this.#writeValue(open.table.get(open.at));
  }

  #writeField(open: EncodedTable): void {
    open.at = open.table.nextPosition(open.at);
    if (open.at === 0) {
      this.#put('}');
      this.#open.pop();
      return;
    }
    if (!open.isFirst) this.#put(',');
    open.isFirst = false;
    const key = open.table.keyAt(open.at);
    if (typeof key === 'number') {
      this.#put(`"${this.#number(key)}":`);
    } else if (typeof key === 'string') {
      this.#put(`${this.#quoted(key)}:`);
    } else {
      throw this.#error(key, 'table key must be a number or string');
    }
    this.#writeValue(open.table.valueAt(open.at));
  }

  #writeValue(value: LuaValue): void {
    this.#machine.step();
    if (value === undefined || value instanceof LightUserdata) this.#put('null');
    else if (typeof value === 'boolean') this.#put(value ? 'true' : 'false');
    else if (typeof value === 'number') this.#put(this.#number(value));
    else if (typeof value === 'string') this.#put(this.#quoted(value));
    else if (value instanceof LuaTable) this.#openTable(value);
    else throw this.#error(value, 'type not supported');
  }

  #openTable(table: LuaTable): void {
    const depth = this.#open.length + 1;
    if (depth > this.#machine.json.encodeDepthMax) {
      throw this.#machine.errorHere(`Cannot serialise, excessive nesting (${depth})`);
    }
    const lastIndex = this.#arrayLength(table);
    this.#put(lastIndex === undefined ? '{' : '[');
    this.#open.push({ table, depth, lastIndex, at: 0, isFirst: true });
  }

  /**
   * Returns the length of the array that a table represents; undefined for objects, and for
   * empty tables that aren't marked as arrays.
   */
  #arrayLength(table: LuaTable): number | undefined {
    if (isTruthy(table.metatable?.getField(ARRAY_MARK))) return table.border();
    const { sparseRatio, sparseSafe, sparseConvert } = this.#machine.json;
    this.#machine.step(table.slotCount);
    let largest = 0;
    let count = 0;
    for (let at = table.nextPosition(0); at !== 0; at = table.nextPosition(at)) {
      const key = table.keyAt(at);
      if (typeof key !== 'number' || key < 1 || !Number.isInteger(key)) return undefined;
      if (key > largest) largest = key;
      count += 1;
    }
    if (sparseRatio > 0 && largest > count * sparseRatio && largest > sparseSafe) {
      if (sparseConvert) return undefined;
      throw this.#error(table, 'excessively sparse array');
    }
    return largest === 0 ? undefined : largest;
  }

  #number(value: number): string {
    if (!Number.isFinite(value)) {
      const allowed = this.#machine.json.encodeInvalidNumbers;
      if (allowed === false) throw this.#error(value, 'must not be NaN or Inf');
      if (allowed === 'null') return 'null';
    }
    this.#machine.step(Number.isSafeInteger(value) ? 1 : slowSteps);
    const { numberPrecision } = this.#machine.json;
    // Only a script that has lowered the precision wants a token rounded.
    if (numberPrecision === 14) return formatNumber(value);
    return formatGeneral(value, numberPrecision, false);
  }

  #quoted(value: string): string {
    this.#machine.stepBytes(value.length);
    return `"${value.replace(escaped, (symbol) => this.#escape(symbol))}"`;
  }

  #escape(symbol: string): string {
    this.#machine.step();
    return escapes.get(symbol) ?? unicode(symbol);
  }

  #put(text: string): void {
    this.#machine.allocate(text.length);
    this.#parts.push(text);
  }

  #error(value: LuaValue, reason: string): LuaError {
    return this.#machine.errorHere(`Cannot serialise ${typeName(value)}: ${reason}`);
  }
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: JSON escapes exactly these.
const escaped = /[\0-\x1f"\\/\x7f]/g;

const escapes: ReadonlyMap<string, string> = new Map([
  ['"', '\\"'],
  ['\\', '\\\\'],
  ['/', '\\/'],
  ['\b', '\\b'],
  ['\f', '\\f'],
  ['\n', '\\n'],
  ['\r', '\\r'],
  ['\t', '\\t'],
]);

function unicode(symbol: string): string {
  return `\\u${symbol.charCodeAt(0).toString(16).padStart(4, '0')}`;
}

type TokenKind =
  | 'T_OBJ_BEGIN'
  | 'T_OBJ_END'
  | 'T_ARR_BEGIN'
  | 'T_ARR_END'
  | 'T_STRING'
  | 'T_NUMBER'
  | 'T_BOOLEAN'
  | 'T_NULL'
  | 'T_COLON'
  | 'T_COMMA'
  | 'T_END'
  | 'T_ERROR';

interface JsonToken {
  readonly kind: TokenKind;
  readonly value: LuaValue;
  readonly start: number;
}

/** A table that is being decoded. */
interface DecodedTable {
  readonly table: LuaTable;
  readonly isArray: boolean;
  count: number;
  key: string;
}

/**
 * Decodes a value like `cjson.decode` of lua-cjson 2.1, with the same error messages. It accepts
 * more than JSON: hexadecimal numbers, `inf`, `nan` and raw control characters. Uses an explicit
 * stack instead of recursion.
 *
 * @throws LuaError
 */
function decodeJson(machine: Machine, text: string): LuaValue {
  if (text.length >= 2 && text.lastIndexOf('\0', 1) >= 0) {
    throw machine.errorHere('JSON parser does not support UTF-16 or UTF-32');
  }
  const reader = new JsonReader(machine, text);
  return reader.read();
}

class JsonReader {
  readonly #machine: Machine;
  readonly #text: string;
  readonly #open: DecodedTable[] = [];
  #at = 0;

  constructor(machine: Machine, text: string) {
    this.#machine = machine;
    this.#text = text;
  }

  read(): LuaValue {
    let token = this.#next();
    for (;;) {
      let value = this.#begin(token);
      const opened = this.#open.at(-1);
      if (value instanceof LuaTable && opened !== undefined) {
        const first = this.#next();
        if (first.kind !== closingKind(opened)) {
          token = opened.isArray ? first : this.#readKey(opened, first);
          continue;
        }
        this.#open.pop();
      }
      for (;;) {
        const open = this.#open.at(-1);
        if (open === undefined) return this.#readEnd(value);
        this.#attach(open, value);
        const following = this.#next();
        if (following.kind === 'T_COMMA') {
          token = open.isArray ? this.#next() : this.#readKey(open, this.#next());
          break;
        }
        if (following.kind !== closingKind(open)) {
          const what = open.isArray ? 'comma or array end' : 'comma or object end';
          throw this.#expected(what, following);
        }
        this.#open.pop();
        value = open.table;
      }
    }
  }

  /** Returns the value that starts with this token. The contents of a table are read later. */
  #begin(token: JsonToken): LuaValue {
    this.#machine.step();
    switch (token.kind) {
      case 'T_STRING':
      case 'T_NUMBER':
      case 'T_BOOLEAN':
        return token.value;
      case 'T_NULL':
        return NULL_POINTER;
      case 'T_OBJ_BEGIN':
      case 'T_ARR_BEGIN':
        return this.#openTable(token.kind === 'T_ARR_BEGIN');
      default:
        throw this.#expected('value', token);
    }
  }

  #openTable(isArray: boolean): LuaTable {
    const depth = this.#open.length + 1;
    if (depth > this.#machine.json.decodeDepthMax) {
      throw this.#machine.errorHere(
        `Found too many nested data structures (${depth}) at character ${this.#at}`,
      );
    }
    this.#machine.allocate(tableBytes);
    const table = new LuaTable();
    if (isArray && this.#machine.json.marksDecodedArrays) table.metatable = ARRAY_METATABLE;
    this.#open.push({ table, isArray, count: 0, key: '' });
    return table;
  }

  #attach(open: DecodedTable, value: LuaValue): void {
    if (open.isArray) open.count += 1;
    const key = open.isArray ? open.count : open.key;
    this.#machine.allocate(open.table.set(key, value));
  }

  #readEnd(value: LuaValue): LuaValue {
    const token = this.#next();
    if (token.kind !== 'T_END') throw this.#expected('the end', token);
    return value;
  }

  /** Reads `"key":` and returns the first token of the value. */
  #readKey(open: DecodedTable, token: JsonToken): JsonToken {
    if (token.kind !== 'T_STRING') throw this.#expected('object key string', token);
    open.key = `${token.value}`;
    const colon = this.#next();
    if (colon.kind !== 'T_COLON') throw this.#expected('colon', colon);
    return this.#next();
  }

  #next(): JsonToken {
    const before = this.#at;
    while (isSpace(this.#text.charCodeAt(this.#at))) this.#at += 1;
    const start = this.#at;
    this.#machine.step(1 + ((start - before) >>> 2));
    const symbol = this.#text.charAt(start);
    const punctuation = punctuationKinds.get(symbol);
    if (punctuation !== undefined) {
      this.#at += 1;
      return { kind: punctuation, value: undefined, start };
    }
    if (symbol === '' || symbol === '\0') return { kind: 'T_END', value: undefined, start };
    if (symbol === '"') return this.#readString(start);
    for (const [word, kind, value] of words) {
      if (this.#text.startsWith(word, start)) {
        this.#at += word.length;
        return { kind, value, start };
      }
    }
    const number = this.#readNumber();
    if (number === undefined) return errorToken('invalid token', start);
    if (number === 'invalid') return errorToken('invalid number', start);
    return { kind: 'T_NUMBER', value: number, start };
  }

  #readNumber(): number | 'invalid' | undefined {
    this.#machine.step();
    const rest = this.#text.slice(this.#at, this.#at + numberBytesMax);
    const match = numberShape.exec(rest);
    if (match === null) return /^[-+]/.test(rest) ? 'invalid' : undefined;
    const isLenient = this.#machine.json.decodeInvalidNumbers;
    if (!isLenient && lenientWord.test(match[0])) return undefined;
    if (!isLenient && lenientNumber.test(match[0])) {
      return 'invalid';
    }
    this.#at += match[0].length;
    return parseNumber(match[0]);
  }

  #readString(start: number): JsonToken {
    const parts: string[] = [];
    let from = start + 1;
    let at = from;
    for (;;) {
      const symbol = this.#text.charAt(at);
      if (((at - start) & 15) === 15) this.#machine.step();
      if (symbol === '') return errorToken('unexpected end of string', at);
      if (symbol === '"') break;
      if (symbol !== '\\') {
        at += 1;
        continue;
      }
      parts.push(this.#text.slice(from, at));
      this.#machine.step();
      const escaped = this.#readEscape(at);
      if (typeof escaped === 'string') return errorToken(escaped, at);
      parts.push(escaped.text);
      at += escaped.length;
      from = at;
    }
    this.#at = at + 1;
    if (parts.length === 0) {
      return { kind: 'T_STRING', value: this.#machine.substring(this.#text, from, at), start };
    }
    parts.push(this.#text.slice(from, at));
    return { kind: 'T_STRING', value: this.#machine.newString(parts.join('')), start };
  }

  /** Returns the bytes that an escape sequence stands for, or an error message. */
  #readEscape(at: number): { readonly text: string; readonly length: number } | string {
    const letter = this.#text.charAt(at + 1);
    const simple = simpleEscapes.get(letter);
    if (simple !== undefined) return { text: simple, length: 2 };
    if (letter !== 'u') return 'invalid escape code';
    const first = this.#codeUnit(at);
    if (first === undefined) return 'invalid unicode escape code';
    if ((first & 0xf800) !== 0xd800) {
      return { text: byteStringOfText(String.fromCharCode(first)), length: 6 };
    }
    const second = this.#codeUnit(at + 6);
    if ((first & 0x400) !== 0 || second === undefined || (second & 0xfc00) !== 0xdc00) {
      return 'invalid unicode escape code';
    }
    return { text: byteStringOfText(String.fromCharCode(first, second)), length: 12 };
  }

  #codeUnit(at: number): number | undefined {
    const match = /^\\u([\da-fA-F]{4})/.exec(this.#text.slice(at, at + 6));
    return match?.[1] === undefined ? undefined : Number.parseInt(match[1], 16);
  }

  #expected(what: string, token: JsonToken): LuaError {
    const found = token.kind === 'T_ERROR' ? token.value : token.kind;
    return this.#machine.errorHere(
      `Expected ${what} but found ${found} at character ${token.start + 1}`,
    );
  }
}

const numberBytesMax = 400;
const hexadecimal = '0x[\\da-f]+(?:\\.[\\da-f]*)?(?:p[+-]?\\d+)?';
const decimal = '(?:\\d+\\.?\\d*|\\.\\d+)(?:e[+-]?\\d+)?';

const numberShape = new RegExp(
  `^(?=[-+\\din])[-+]?(?:${hexadecimal}|${decimal}|inf(?:inity)?|nan)`,
  'i',
);

/** Numbers that aren't valid JSON but that lua-cjson accepts. */
const lenientNumber = /^(?:\+|-?(?:0[\dxX]|[iInN]))/;
const lenientWord = /^[iInN]/;

const punctuationKinds: ReadonlyMap<string, TokenKind> = new Map([
  ['{', 'T_OBJ_BEGIN'],
  ['}', 'T_OBJ_END'],
  ['[', 'T_ARR_BEGIN'],
  [']', 'T_ARR_END'],
  [':', 'T_COLON'],
  [',', 'T_COMMA'],
]);

const words: readonly (readonly [word: string, kind: TokenKind, value: LuaValue])[] = [
  ['true', 'T_BOOLEAN', true],
  ['false', 'T_BOOLEAN', false],
  ['null', 'T_NULL', undefined],
];

const simpleEscapes: ReadonlyMap<string, string> = new Map([
  ['"', '"'],
  ['\\', '\\'],
  ['/', '/'],
  ['b', '\b'],
  ['f', '\f'],
  ['n', '\n'],
  ['r', '\r'],
  ['t', '\t'],
]);

/** Creates a token for invalid text. `reason` becomes part of the error message. */
function errorToken(reason: string, start: number): JsonToken {
  return { kind: 'T_ERROR', value: reason, start };
}

function closingKind({ isArray }: DecodedTable): TokenKind {
  return isArray ? 'T_ARR_END' : 'T_OBJ_END';
}

function isSpace(code: number): boolean {
  return code === 0x20 || code === 0x09 || code === 0x0a || code === 0x0d;
}
