import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Meter } from '../../base/meter.ts';
import type { Chunk } from './code.ts';
import { parseNumber } from './number-text.ts';
import { upToNul } from './value.ts';

/** A token of Lua 5.1 (manual 2.1). */
export interface Token {
  /** `<name>`, `<string>`, `<number>`, `<eof>`, or the text of a keyword or symbol. */
  readonly kind: string;
  /** The name, or the bytes of the string. */
  readonly text: ByteString;
  readonly value: number;
  /** The token as shown in error messages. */
  readonly shown: ByteString;
  /** The line on which the token ends. */
  readonly line: number;
}

/** The source is not valid Lua 5.1. The message starts with the position, as in Lua. */
export class LuaSyntaxError {
  readonly message: string;

  constructor(chunk: Chunk, line: number, message: string) {
    this.message = `${chunk.parserLabel}:${line}: ${message}`;
  }

  /** Creates an error whose message ends with the invalid text. */
  static near(chunk: Chunk, line: number, message: string, text: ByteString): LuaSyntaxError {
    return new LuaSyntaxError(chunk, line, `${message} near '${upToNul(text)}'`);
  }
}

/** The chunk exceeds a limit that Redis doesn't have. */
export class ChunkTooLong extends LuaSyntaxError {
  /** The message without the chunk's name, which may quote the source. */
  readonly limitText: string;

  constructor(chunk: Chunk, line: number, limitText: string) {
    super(chunk, line, limitText);
    this.limitText = limitText;
  }
}

const tokenSteps = 4;

/** Splits a script into tokens, like Lua's own lexer (llex.c). */
export class Lexer {
  readonly #source: ByteString;
  readonly #chunk: Chunk;
  readonly #meter: Meter;
  #position = 0;
  #line = 1;
  #tokenCount = 0;

  constructor(source: ByteString, chunk: Chunk, meter: Meter) {
    this.#source = source;
    this.#chunk = chunk;
    this.#meter = meter;
  }

  /**
   * Reads the next token; at the end of the source, always `<eof>`.
   *
   * @throws LuaSyntaxError
   */
  next(): Token {
    this.#meter.step(tokenSteps);
    this.#skipSpaceAndComments();
    if (this.#position >= this.#source.length) return this.#token('<eof>');
    this.#tokenCount += 1;
    if (this.#tokenCount > limits.scriptTokenCountMax) {
      throw new ChunkTooLong(this.#chunk, this.#line, 'chunk has too many tokens');
    }
    const code = this.#codeAt(0);
    if (isDigit(code) || (code === DOT && isDigit(this.#codeAt(1)))) return this.#readNumber();
    if (isNamePart(code)) return this.#readName();
    if (code === DOUBLE_QUOTE || code === SINGLE_QUOTE) return this.#readString(code);
    if (code === OPEN_BRACKET) return this.#readBracket();
    return this.#readSymbol(code);
  }

  #skipSpaceAndComments(): void {
    for (;;) {
      const code = this.#codeAt(0);
      if (isLineEnd(code)) {
        this.#skipLineEnd(code);
      } else if (isSpace(code)) {
        this.#position += 1;
      } else if (code === MINUS && this.#codeAt(1) === MINUS) {
        this.#position += 2;
        this.#skipComment();
      } else {
        return;
      }
    }
  }

  #skipComment(): void {
    if (this.#codeAt(0) === OPEN_BRACKET) {
      const level = this.#countEqualsSigns(1);
      if (this.#codeAt(level + 1) === OPEN_BRACKET) {
        this.#readLongBracket(level, 'comment');
        return;
      }
    }
    while (this.#position < this.#source.length && !isLineEnd(this.#codeAt(0))) {
      this.#position += 1;
    }
  }

  #readName(): Token {
    const start = this.#position;
    this.#skipNameParts();
    const text = this.#source.slice(start, this.#position);
    return keywords.has(text) ? this.#token(text) : this.#token('<name>', { text, shown: text });
  }

  /** Treats all letters and dots that follow as part of the number, as Lua does. */
  #readNumber(): Token {
    const start = this.#position;
    while (isDigit(this.#codeAt(0)) || this.#codeAt(0) === DOT) this.#position += 1;
    if (this.#codeAt(0) === LOWER_E || this.#codeAt(0) === UPPER_E) {
      this.#position += 1;
      if (this.#codeAt(0) === PLUS || this.#codeAt(0) === MINUS) this.#position += 1;
    }
    this.#skipNameParts();
    const shown = this.#source.slice(start, this.#position);
    const value = parseNumber(shown);
    if (value === undefined) throw this.#errorNear('malformed number', shown);
    return this.#token('<number>', { value, shown });
  }

  #readString(quote: number): Token {
    const delimiter = String.fromCharCode(quote);
    const parts = [delimiter];
    const readSoFar = () => parts.join('');
    this.#position += 1;
    for (;;) {
      parts.push(this.#readPlainText(quote));
      const code = this.#codeAt(0);
      if (code === quote) break;
      if (Number.isNaN(code)) throw this.#errorNear('unfinished string', '<eof>');
      if (isLineEnd(code)) throw this.#errorNear('unfinished string', readSoFar());
      const escaped = this.#readEscape();
      if (escaped === undefined) throw this.#errorNear('escape sequence too large', readSoFar());
      parts.push(escaped);
    }
    this.#position += 1;
    parts.push(delimiter);
    const shown = readSoFar();
    return this.#token('<string>', { text: shown.slice(1, -1), shown });
  }

  /** Reads up to the closing quote, an escape sequence, or the end of the line or source. */
  #readPlainText(quote: number): string {
    const start = this.#position;
    for (;;) {
      const code = this.#codeAt(0);
      if (code === quote || code === BACKSLASH || isLineEnd(code) || Number.isNaN(code)) {
        return this.#source.slice(start, this.#position);
      }
      this.#position += 1;
    }
  }

  /** Reads an escape sequence. Returns undefined for a decimal escape above 255. */
  #readEscape(): string | undefined {
    const code = this.#codeAt(1);
    this.#position += 1;
    if (isLineEnd(code)) {
      this.#skipLineEnd(code);
      return '\n';
    }
    if (!isDigit(code)) {
      const letter = this.#source.charAt(this.#position);
      this.#position += letter.length;
      return controlEscapes.get(letter) ?? letter;
    }
    const start = this.#position;
    while (this.#position < start + 3 && isDigit(this.#codeAt(0))) this.#position += 1;
    const value = Number(this.#source.slice(start, this.#position));
    return value > 255 ? undefined : String.fromCharCode(value);
  }

  /** Reads `[`, or a long string, which starts with `[[`, `[=[`, `[==[` and so on. */
  #readBracket(): Token {
    const level = this.#countEqualsSigns(1);
    if (this.#codeAt(level + 1) === OPEN_BRACKET) {
      const text = this.#readLongBracket(level, 'string');
      const signs = '='.repeat(level);
      return this.#token('<string>', { text, shown: `[${signs}[${text}]${signs}]` });
    }
    if (level > 0) throw this.#errorNear('invalid long string delimiter', `[${'='.repeat(level)}`);
    return this.#readSymbol(OPEN_BRACKET);
  }

  /**
   * Reads a long string or comment. Its opening bracket, which has `level` equals signs, is next.
   */
  #readLongBracket(level: number, kind: 'string' | 'comment'): string {
    const start = this.#position + level + 2;
    const end = this.#findClosingBracket(level, start);
    const body = this.#source.slice(start, end);
    const text = this.#normalizeLineEnds(body);
    if (end === undefined) throw this.#errorNear(`unfinished long ${kind}`, '<eof>');
    this.#position = end + level + 2;
    return /^[\r\n]/.test(body) ? text.slice(1) : text;
  }

  /** Searches bracket by bracket, so that a long run of equals signs is read only once. */
  #findClosingBracket(level: number, start: number): number | undefined {
    for (let at = this.#source.indexOf(']', start); at >= 0;) {
      let next = at + 1;
      while (this.#source.charCodeAt(next) === EQUALS) next += 1;
      if (next === at + 1 + level && this.#source.charCodeAt(next) === CLOSE_BRACKET) return at;
      at = this.#source.indexOf(']', next);
    }
    return undefined;
  }

  /** Converts all line endings to `\n` and counts them. */
  #normalizeLineEnds(text: string): string {
    return text.replace(/\r\n?|\n\r?/g, () => {
      this.#line += 1;
      return '\n';
    });
  }

  #readSymbol(code: number): Token {
    const length = this.#symbolLength(code);
    const symbol = this.#source.slice(this.#position, this.#position + length);
    this.#position += length;
    return this.#token(symbol, { shown: isControl(code) ? `char(${code})` : symbol });
  }

  #symbolLength(code: number): number {
    const next = this.#codeAt(1);
    switch (code) {
      case EQUALS:
      case LESS:
      case GREATER:
      case TILDE:
        return next === EQUALS ? 2 : 1;
      case DOT:
        if (next !== DOT) return 1;
        return this.#codeAt(2) === DOT ? 3 : 2;
      default:
        return 1;
    }
  }

  #skipNameParts(): void {
    while (isNamePart(this.#codeAt(0))) this.#position += 1;
  }

  #countEqualsSigns(offset: number): number {
    let count = 0;
    while (this.#codeAt(offset + count) === EQUALS) count += 1;
    return count;
  }

  /** Skips a line ending of one or two bytes: `\r\n` and `\n\r` count as one. */
  #skipLineEnd(code: number): void {
    const next = this.#codeAt(1);
    this.#position += isLineEnd(next) && next !== code ? 2 : 1;
    this.#line += 1;
  }

  /** Returns the byte at `offset` from the current position, or NaN after the end. */
  #codeAt(offset: number): number {
    return this.#source.charCodeAt(this.#position + offset);
  }

  #token(
    kind: string,
    { text = '', value = 0, shown = kind }: Partial<Omit<Token, 'kind' | 'line'>> = {},
  ): Token {
    return { kind, text, value, shown, line: this.#line };
  }

  #errorNear(message: string, text: ByteString): LuaSyntaxError {
    return LuaSyntaxError.near(this.#chunk, this.#line, message, text);
  }
}

const keywords: ReadonlySet<string> = new Set([
  'and',
  'break',
  'do',
  'else',
  'elseif',
  'end',
  'false',
  'for',
  'function',
  'if',
  'in',
  'local',
  'nil',
  'not',
  'or',
  'repeat',
  'return',
  'then',
  'true',
  'until',
  'while',
]);

/** Escape sequences for control characters, by the letter after the backslash. */
const controlEscapes: ReadonlyMap<string, string> = new Map([
  ['a', '\x07'],
  ['b', '\b'],
  ['f', '\f'],
  ['n', '\n'],
  ['r', '\r'],
  ['t', '\t'],
  ['v', '\v'],
]);

const DOUBLE_QUOTE = 0x22;
const SINGLE_QUOTE = 0x27;
const PLUS = 0x2b;
const MINUS = 0x2d;
const DOT = 0x2e;
const LESS = 0x3c;
const EQUALS = 0x3d;
const GREATER = 0x3e;
const UPPER_E = 0x45;
const OPEN_BRACKET = 0x5b;
const BACKSLASH = 0x5c;
const CLOSE_BRACKET = 0x5d;
const UNDERSCORE = 0x5f;
const LOWER_E = 0x65;
const TILDE = 0x7e;
const isDigit = (code: number): boolean => code >= 0x30 && code <= 0x39;
const isLetter = (code: number): boolean => (code | 0x20) >= 0x61 && (code | 0x20) <= 0x7a;

const isNamePart = (code: number): boolean =>
  isLetter(code) || isDigit(code) || code === UNDERSCORE;

const isLineEnd = (code: number): boolean => code === 0x0a || code === 0x0d;
const isSpace = (code: number): boolean => code === 0x20 || (code >= 0x09 && code <= 0x0d);
const isControl = (code: number): boolean => code < 0x20 || code === 0x7f;
