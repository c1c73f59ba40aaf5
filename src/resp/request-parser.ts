import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';

/** Size limits for requests. They are lower before authentication. */
export interface ParserLimits {
  readonly argumentCountMax: number;
  readonly argumentBytesMax: number;
  /** The total size of all arguments. */
  readonly requestBytesMax: number;
  /** The size of an inline request, and of a line with a count or a length. */
  readonly inlineBytesMax: number;
  /** Determines whether errors say `invalid` or `unauthenticated`, as in Redis. */
  readonly authenticated: boolean;
}

/**
 * Why the parser has stopped. After a `protocol` error, the client gets an error and the connection
 * is closed. If the client speaks a `foreign` protocol, the connection is closed without a reply,
 * to protect against requests that a browser was tricked into sending.
 */
export type Violation =
  | { readonly kind: 'protocol'; readonly text: ByteString }
  | { readonly kind: 'foreign'; readonly protocol: 'HTTP' | 'TLS' };

/** The limit that a request has exceeded. */
export type Excess = 'argument count' | 'argument bytes' | 'request bytes';

/** Includes the first key of EVAL. */
const headCountMax = 4;

const LF = 0x0a;

const CR = 0x0d;

const DOLLAR = 0x24;

const ASTERISK = 0x2a;

const ZERO = 0x30;

const NINE = 0x39;

const TLS_HANDSHAKE = 0x16;

const TLS_MAJOR_VERSION = 0x03;

/**
 * The estimated memory use of an argument in addition to its bytes: array element and string
 * header.
 */
export const argumentOverheadBytes = 24;

/** Returns the memory use of a parsed request. */
export function requestBytesOf(args: readonly ByteString[]): number {
  return args.reduce((sum, { length }) => sum + length + argumentOverheadBytes, 0);
}

/** Returned if no length could be read. */
const NO_LENGTH = Number.MIN_SAFE_INTEGER;

/** Arrays of arguments are preallocated up to this length. Most requests are shorter. */
const preallocatedCountMax = 16;

const lengthDigitsMax = 10;

const nothing = Buffer.alloc(0);

/** Used between requests, and never modified. */
const noArgs: ByteString[] = [];

/**
 * Parses the requests of a connection: arrays of bulk strings and inline commands
 * (redis.io/docs/reference/protocol-spec).
 *
 * Data can arrive in chunks of any size. The parser never scans a byte twice, and never allocates
 * memory for a count or length before the data has arrived. Unlike Redis, it checks the CR LF after
 * each argument: otherwise, a wrong length could silently truncate the owner of a lock.
 *
 * If the server closed the connection while a client is still sending a large request, the client
 * would never see the error. So the parser skips requests that exceed a limit instead, if the
 * client is authenticated and Redis would accept a request of that size.
 */
export class RequestParser {
  limits: ParserLimits;
  #violation: Violation | undefined;
  #buffer: Buffer = nothing;
  #position = 0;
  #end = 0;
  /** Whether the caller owns `#buffer` and may overwrite it. */
  #borrowed = false;
  /** Whether this parser has allocated `#buffer`, with free space after `#end`. */
  #growable = false;
  /** The number of bytes after `#position` that have been searched for the end of a line. */
  #searchedCount = 0;
  /** The number of arguments that the current request still needs; 0 between requests. */
  #missingCount = 0;
  /** The length of the next argument, or -1 until it has been read. */
  #bulkLength = -1;
  #args: ByteString[] = noArgs;
  #argCount = 0;
  #argsBytes = 0;
  /** The requests of `add`. */
  #added: ByteString[][] | undefined;
  /** Set while the parser skips a request. */
  #excess: Excess | undefined;
  #skippedBytes = 0;
  #head: readonly ByteString[] = noArgs;
  /** Whether the violation is only the size of a request. */
  isTooLongToSkip = false;

  constructor(limits: ParserLimits) {
    this.limits = limits;
  }

  /** Set after an invalid request. Everything after it is ignored. */
  get violation(): Violation | undefined {
    return this.#violation;
  }

  /** The size of all requests that `next` hasn't returned yet. */
  get pendingBytes(): number {
    return this.#end - this.#position + this.#argsBytes;
  }

  /** The number of bytes in the buffer, including requests that `next` has returned. */
  get bufferedBytes(): number {
    return this.#end;
  }

  /** The free space in the buffer, if this parser owns it. */
  get freeBytes(): number {
    return this.#growable ? this.#buffer.length - this.#end : 0;
  }

  /** The estimated memory use of an incomplete request's arguments. */
  get argumentBytes(): number {
    return this.#argsBytes + argumentOverheadBytes * this.#argCount;
  }

  /**
   * Returns the limit that the last request exceeded, and resets it. `next` returns undefined at
   * the end of such a request; call it again for the requests that follow.
   */
  takeExcess(): Excess | undefined {
    if (this.#missingCount > 0) return undefined;
    const excess = this.#excess;
    this.#excess = undefined;
    return excess;
  }

  /** Returns the first arguments that preceded the last excess. Long ones are empty. */
  takeHead(): readonly ByteString[] {
    const head = this.#head;
    this.#head = noArgs;
    return head;
  }

  /** Adds received data. Call `keepRest` before you overwrite `chunk`. */
  feed(chunk: Buffer, length = chunk.length): void {
    if (this.#violation !== undefined) return;
    const restCount = this.#end - this.#position;
    if (restCount === 0) {
      this.#begin(chunk, length);
      this.#borrowed = true;
      return;
    }
    const more = chunk.subarray(0, length);
    if (restCount <= length) this.#begin(copyOf(this.#rest(), more), restCount + length);
    else this.#append(more);
  }

  /** Adds a request that needs no parsing. A parser gets either these or data, never both. */
  add(args: ByteString[]): void {
    this.#added ??= [];
    this.#added.push(args);
    this.#argsBytes += requestBytesOf(args);
  }

  /** Copies the data that hasn't been parsed yet, so that the caller can reuse its buffer. */
  keepRest(): void {
    if (!this.#borrowed) return;
    const rest = this.#rest();
    if (rest.length > 0) this.#begin(copyOf(rest), rest.length);
  }

  /** Returns the next request, or undefined if it is incomplete or invalid. */
  next(): ByteString[] | undefined {
    if (this.#added !== undefined) {
      const added = this.#added.shift();
      this.#argsBytes -= requestBytesOf(added ?? noArgs);
      return added;
    }
    const args = this.#readRequest();
    if (this.#position === this.#end) this.#begin(nothing, 0);
    return args;
  }

  #readRequest(): ByteString[] | undefined {
    if (this.#violation !== undefined) return undefined;
    while (this.#missingCount === 0) {
      if (this.#position === this.#end) return undefined;
      if (byteAt(this.#buffer, this.#position) !== ASTERISK) {
        const args = this.#readInline();
        if (args === undefined || args.length > 0) return args;
        continue;
      }
      const count = this.#readLength('mbulk count', 'multibulk length');
      if (count === NO_LENGTH) return undefined;
      if (count > this.limits.argumentCountMax) {
        const mayRefuse = this.limits.authenticated && count <= limits.refusedArgumentCountMax;
        this.isTooLongToSkip = !mayRefuse;
        if (!mayRefuse) return this.#fail(`${this.#errorWord()} multibulk length`);
        this.#exceed('argument count');
      }
      if (count > 0) this.#expect(count);
    }
    return this.#readBulks();
  }

  /** Preallocates short arrays, because an array that grows step by step takes twice the memory. */
  #expect(count: number): void {
    this.#missingCount = count;
    this.#args = count <= preallocatedCountMax ? new Array<ByteString>(count) : [];
  }

  #readBulks(): ByteString[] | undefined {
    const args = this.#args;
    while (this.#missingCount > 0) {
      if (this.#bulkLength === -1) {
        const length = this.#readBulkLength();
        if (length === NO_LENGTH) return undefined;
        if (length < 0) return this.#fail('invalid bulk length');
        if (!this.#admit(length)) return this.#fail(`${this.#errorWord()} bulk length`);
        this.#bulkLength = length;
      }
      if (this.#excess !== undefined) this.#skip();
      const buffer = this.#buffer;
      const start = this.#position;
      const end = start + this.#bulkLength;
      if (this.#end < end + 2) return undefined;
      if (byteAt(buffer, end) !== CR || byteAt(buffer, end + 1) !== LF) {
        return this.#fail('invalid bulk length');
      }
      if (this.#excess === undefined) {
        args[this.#argCount] = words.decode(buffer, start, end);
        this.#argCount += 1;
        this.#argsBytes += this.#bulkLength;
      }
      this.#position = end + 2;
      this.#bulkLength = -1;
      this.#missingCount -= 1;
    }
    this.#dropArguments();
    return this.#excess === undefined ? args : undefined;
  }

  /** Returns whether to read or skip an argument of this length. If not, the request is invalid. */
  #admit(length: number): boolean {
    const { argumentBytesMax, requestBytesMax, authenticated } = this.limits;
    if (length > argumentBytesMax) this.#exceed('argument bytes');
    else if (this.#argsBytes + length > requestBytesMax) this.#exceed('request bytes');
    if (this.#excess === undefined) return true;
    this.#skippedBytes += length;
    this.isTooLongToSkip = !authenticated || this.#skippedBytes > limits.refusedBytesMax;
    return !this.isTooLongToSkip;
  }

  /** Drops the arguments of a request that exceeds a limit, and skips the rest. */
  #exceed(excess: Excess): void {
    if (this.#excess !== undefined) return;
    this.#excess = excess;
    this.#head = this.#args
      .slice(0, Math.min(this.#argCount, headCountMax))
      .map((arg) => (arg.length > limits.keyBytesMax ? '' : arg));
    this.#skippedBytes = 0;
    this.#dropArguments();
  }

  /** Skips the part of the current argument that has arrived. */
  #skip(): void {
    const count = Math.min(this.#bulkLength, this.#end - this.#position);
    this.#position += count;
    this.#bulkLength -= count;
  }

  #dropArguments(): void {
    this.#args = noArgs;
    this.#argCount = 0;
    this.#argsBytes = 0;
  }

  #readBulkLength(): number {
    if (this.#position === this.#end) return NO_LENGTH;
    const first = byteAt(this.#buffer, this.#position);
    if (first === DOLLAR) return this.#readLength('bulk count', 'bulk length');
    if (this.#findLineEnd(CR, 'bulk count string') === -1) return NO_LENGTH;
    this.#fail(`expected '$', got '${String.fromCharCode(first)}'`);
    return NO_LENGTH;
  }

  /**
   * Reads a line that consists of `*` or `$` and a number.
   *
   * @returns `NO_LENGTH` if the line is incomplete or invalid
   */
  #readLength(lineName: string, lengthName: string): number {
    const buffer = this.#buffer;
    const start = this.#position + 1;
    const digitsEnd = Math.min(this.#end - 2, start + lengthDigitsMax);
    let at = start;
    let value = 0;
    while (at < digitsEnd) {
      const byte = byteAt(buffer, at);
      if (byte < ZERO || byte > NINE) break;
      value = value * 10 + byte - ZERO;
      at += 1;
    }
    const plain = at > start && (at === start + 1 || byteAt(buffer, start) !== ZERO);
    if (plain && byteAt(buffer, at) === CR && byteAt(buffer, at + 1) === LF) {
      this.#position = at + 2;
      this.#searchedCount = 0;
      return value;
    }
    return this.#readUnusualLength(lineName, lengthName);
  }

  /** Handles lines that are incomplete, invalid, negative or unusually long. */
  #readUnusualLength(lineName: string, lengthName: string): number {
    const lineEnd = this.#findLineEnd(CR, `${lineName} string`);
    if (lineEnd === -1 || lineEnd + 1 === this.#end) return NO_LENGTH;
    const value = parseInteger(this.#buffer.toString('latin1', this.#position + 1, lineEnd));
    if (value === undefined || byteAt(this.#buffer, lineEnd + 1) !== LF) {
      this.#fail(`invalid ${lengthName}`);
      return NO_LENGTH;
    }
    this.#position = lineEnd + 2;
    this.#searchedCount = 0;
    // All negative lengths mean the same, and none may be taken for `NO_LENGTH`.
    return Math.max(value, -1);
  }

  #readInline(): ByteString[] | undefined {
    const buffer = this.#buffer;
    const start = this.#position;
    if (byteAt(buffer, start) === TLS_HANDSHAKE) {
      if (start + 1 === this.#end) return undefined;
      if (byteAt(buffer, start + 1) === TLS_MAJOR_VERSION) return this.#failForeign('TLS');
    }
    const lineEnd = this.#findLineEnd(LF, 'inline request');
    if (lineEnd === -1) return undefined;
    const withCr = lineEnd > start && byteAt(buffer, lineEnd - 1) === CR;
    const args = splitInline(buffer, start, withCr ? lineEnd - 1 : lineEnd);
    if (args === undefined) return this.#fail('unbalanced quotes in request');
    this.#position = lineEnd + 1;
    this.#searchedCount = 0;
    const first = args[0];
    if (first !== undefined && httpWord.test(first)) return this.#failForeign('HTTP');
    return args;
  }

  /**
   * Returns the offset of the next `terminator`, or -1. As in Redis, the search stops at a NUL
   * byte, so a line with such a byte is rejected once it reaches the size limit.
   */
  #findLineEnd(terminator: number, lineName: string): number {
    const buffer = this.#buffer;
    const end = Math.min(this.#end, this.#position + this.limits.inlineBytesMax + 1);
    let at = this.#position + this.#searchedCount;
    while (at < end) {
      const byte = byteAt(buffer, at);
      if (byte === terminator) {
        this.#searchedCount = at - this.#position;
        return at;
      }
      if (byte === 0) break;
      at += 1;
    }
    this.#searchedCount = at - this.#position;
    if (this.#end - this.#position > this.limits.inlineBytesMax) this.#fail(`too big ${lineName}`);
    return -1;
  }

  #begin(buffer: Buffer, length: number): void {
    this.#buffer = buffer;
    this.#position = 0;
    this.#end = length;
    this.#borrowed = false;
    this.#growable = false;
  }

  /**
   * Appends data. The buffer grows geometrically, so appending many small chunks takes linear time.
   */
  #append(chunk: Buffer): void {
    const end = this.#end + chunk.length;
    if (!this.#growable || end > this.#buffer.length) {
      const rest = this.#rest();
      const grown = Buffer.allocUnsafeSlow(2 * (rest.length + chunk.length));
      rest.copy(grown);
      this.#begin(grown, rest.length);
      this.#growable = true;
    }
    chunk.copy(this.#buffer, this.#end);
    this.#end += chunk.length;
  }

  #rest(): Buffer {
    return this.#buffer.subarray(this.#position, this.#end);
  }

  #errorWord(): string {
    return this.limits.authenticated ? 'invalid' : 'unauthenticated';
  }

  #fail(reason: string): undefined {
    this.#violation = { kind: 'protocol', text: `ERR Protocol error: ${reason}` };
    this.#forget();
  }

  #failForeign(protocol: 'HTTP' | 'TLS'): undefined {
    this.#violation = { kind: 'foreign', protocol };
    this.#forget();
  }

  #forget(): void {
    this.#begin(nothing, 0);
    this.#dropArguments();
  }
}

const wordCount = 512;

/** Long enough for command names, options and most numbers. */
const wordBytesMax = 12;

const sha1Bytes = 40;

/**
 * Caches the words that clients send repeatedly: command names, options, times and script hashes.
 * Finding a word by its bytes is faster than decoding it again. It also returns the same string
 * each time, so that its hash, which map lookups need, is computed only once.
 *
 * Each word can be stored at only one index, where it replaces the previous word. So the cache has
 * a fixed size, and a miss costs little more than decoding the word.
 */
export class WordCache {
  readonly #words: ByteString[] = Array.from({ length: wordCount }, () => '');

  decode(buffer: Buffer, start: number, end: number): ByteString {
    const length = end - start;
    if (length > wordBytesMax && length !== sha1Bytes) return buffer.toString('latin1', start, end);
    if (length === 0) return '';
    const index = indexOf(buffer, start, length);
    const known = this.#words[index];
    if (known !== undefined && matchesBytes(known, buffer, start, length)) return known;
    const word = buffer.toString('latin1', start, end);
    this.#words[index] = word;
    return word;
  }
}

/** Shared by all connections, because all clients send the same words. */
const words = new WordCache();

/** A hash of the length and three bytes distinguishes most words. */
function indexOf(buffer: Buffer, start: number, length: number): number {
  const first = byteAt(buffer, start);
  const middle = byteAt(buffer, start + (length >> 1));
  const last = byteAt(buffer, start + length - 1);
  return (((length * 31 + first) * 31 + middle) * 31 + last) % wordCount;
}

function matchesBytes(word: ByteString, buffer: Buffer, start: number, length: number): boolean {
  if (word.length !== length) return false;
  for (let at = 0; at < length; at += 1) {
    if (word.charCodeAt(at) !== byteAt(buffer, start + at)) return false;
  }
  return true;
}

/** The first words of HTTP requests, which web pages could use to attack a local server. */
const httpWord = /^(?:post|host:)$/i;

const integerText = /^(?:0|-?[1-9][0-9]{0,18})$/;

const int64Min = -(2n ** 63n);

const int64Max = 2n ** 63n - 1n;

/** Parses a signed 64-bit integer. As in Redis, `+` and leading zeros are invalid. */
function parseInteger(text: ByteString): number | undefined {
  if (!integerText.test(text)) return undefined;
  const value = BigInt(text);
  return value < int64Min || value > int64Max ? undefined : Number(value);
}

/** Callers ensure that `at` is within the received data, so the result is never undefined. */
function byteAt(buffer: Buffer, at: number): number {
  return buffer[at] as number;
}

const TAB = 0x09;

const SPACE = 0x20;

const DOUBLE_QUOTE = 0x22;

const SINGLE_QUOTE = 0x27;

const BACKSLASH = 0x5c;

const LOWER_X = 0x78;

/** The bytes for `\n`, `\r`, `\t`, `\b` and `\a`. */
const escapes = new Map([
  [0x6e, LF],
  [0x72, CR],
  [0x74, TAB],
  [0x62, 0x08],
  [0x61, 0x07],
]);

/**
 * Splits an inline command into words, following the rules of redis-cli. Double quotes support the
 * escape sequences `\n`, `\r`, `\t`, `\b`, `\a` and `\xHH`, single quotes only `\'`.
 *
 * @returns undefined if a closing quote is missing or not followed by a space
 */
function splitInline(line: Buffer, start: number, end: number): ByteString[] | undefined {
  const args: ByteString[] = [];
  let at = start;
  for (;;) {
    while (at < end && isSpace(line[at])) at += 1;
    if (at >= end) return args;
    const wordEnd = endOfPlainWord(line, at, end);
    if (wordEnd !== -1) {
      args.push(line.toString('latin1', at, wordEnd));
      at = wordEnd;
      continue;
    }
    const word = readQuotedWord(line, at, end);
    if (word === undefined) return undefined;
    args.push(Buffer.from(word.bytes).toString('latin1'));
    at = word.end;
  }
}

/** Returns the end of the word, or -1 if it contains quotes. */
function endOfPlainWord(line: Buffer, start: number, end: number): number {
  for (let at = start; at < end; at += 1) {
    const byte = line[at];
    if (byte === DOUBLE_QUOTE || byte === SINGLE_QUOTE) return -1;
    if (endsWord(byte)) return at;
  }
  return end;
}

interface QuotedWord {
  readonly bytes: number[];
  readonly end: number;
}

function readQuotedWord(line: Buffer, start: number, end: number): QuotedWord | undefined {
  const bytes: number[] = [];
  let at = start;
  while (at < end) {
    const byte = line[at];
    if (byte === undefined || endsWord(byte)) break;
    if (byte === DOUBLE_QUOTE || byte === SINGLE_QUOTE) {
      const close =
        byte === DOUBLE_QUOTE
          ? readDoubleQuoted(line, at + 1, end, bytes)
          : readSingleQuoted(line, at + 1, end, bytes);
      const endsThere = close !== -1 && (close === end || isSpace(line[close]));
      return endsThere ? { bytes, end: close } : undefined;
    }
    bytes.push(byte);
    at += 1;
  }
  return { bytes, end: at };
}

/**
 * Appends the contents of a double-quoted string to `bytes`. Returns the offset after it, or -1.
 */
function readDoubleQuoted(line: Buffer, start: number, end: number, bytes: number[]): number {
  let at = start;
  while (at < end) {
    const byte = line[at] ?? 0;
    if (byte === DOUBLE_QUOTE) return at + 1;
    const escaped = line[at + 1];
    if (byte !== BACKSLASH || escaped === undefined || at + 1 >= end) {
      bytes.push(byte);
      at += 1;
      continue;
    }
    const hex = escaped === LOWER_X && at + 3 < end ? line.toString('latin1', at + 2, at + 4) : '';
    if (/^[0-9a-f]{2}$/i.test(hex)) {
      bytes.push(Number.parseInt(hex, 16));
      at += 4;
    } else {
      bytes.push(escapes.get(escaped) ?? escaped);
      at += 2;
    }
  }
  return -1;
}

/**
 * Appends the contents of a single-quoted string to `bytes`. Returns the offset after it, or -1.
 */
function readSingleQuoted(line: Buffer, start: number, end: number, bytes: number[]): number {
  let at = start;
  while (at < end) {
    const byte = line[at] ?? 0;
    if (byte === SINGLE_QUOTE) return at + 1;
    const escaped = byte === BACKSLASH && at + 1 < end && line[at + 1] === SINGLE_QUOTE;
    bytes.push(escaped ? SINGLE_QUOTE : byte);
    at += escaped ? 2 : 1;
  }
  return -1;
}

/** Equivalent to `isspace` in C. */
function isSpace(byte: number | undefined): boolean {
  return byte === SPACE || (byte !== undefined && byte >= TAB && byte <= CR);
}

/** As in Redis, vertical tabs and form feeds separate words but don't end them. */
function endsWord(byte: number | undefined): boolean {
  return byte === SPACE || byte === LF || byte === CR || byte === TAB;
}

/** A buffer from Node's pool would keep 64 KiB alive for as long as the client waits. */
function copyOf(first: Buffer, second?: Buffer): Buffer {
  const copy = Buffer.allocUnsafeSlow(first.length + (second?.length ?? 0));
  first.copy(copy);
  second?.copy(copy, first.length);
  return copy;
}
