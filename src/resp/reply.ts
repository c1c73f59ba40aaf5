import type { ByteString } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';

/**
 * The reply to a command, independent of the protocol version. `encodeReply` converts types that
 * RESP2 doesn't have (redis.io/docs/reference/protocol-spec).
 */
export type Reply =
  | { readonly kind: 'simple'; readonly text: ByteString }
  /** `text` starts with the error code: `ERR syntax error`. */
  | {
      readonly kind: 'error';
      readonly text: ByteString;
      /** Whether INFO has already counted the error, because a script only passes it on. */
      readonly isCounted?: boolean;
      /**
       * Set by `ownError`. It reaches neither another node nor a script, so an error that they pass
       * on isn't reported again.
       */
      readonly reason?: RefusalReason;
      /** Set for the log if the user's rules forbid a write or a script. As local as `reason`. */
      readonly denied?: { readonly key?: ByteString; readonly channel?: ByteString };
    }
  | { readonly kind: 'integer'; readonly value: number | bigint }
  | { readonly kind: 'bulk'; readonly value: ByteString }
  | { readonly kind: 'null' }
  /** The reply to EXEC if a watched key has changed. Same as `null` in RESP3. */
  | { readonly kind: 'null-array' }
  | { readonly kind: 'array'; readonly items: readonly Reply[] }
  | { readonly kind: 'map'; readonly entries: readonly (readonly [Reply, Reply])[] }
  /** Members with their scores. An array of two-element arrays, or a flat array in RESP2. */
  | { readonly kind: 'pairs'; readonly entries: readonly (readonly [Reply, Reply])[] }
  | { readonly kind: 'set'; readonly items: readonly Reply[] }
  /** An array in RESP2. */
  | { readonly kind: 'push'; readonly items: readonly Reply[] }
  /** Several replies to one command, such as SUBSCRIBE with several channels. */
  | { readonly kind: 'several'; readonly items: readonly Reply[] }
  /** An integer in RESP2. */
  | { readonly kind: 'boolean'; readonly value: boolean }
  /** A bulk string in RESP2. */
  | { readonly kind: 'double'; readonly value: number }
  /** Decimal digits; a bulk string in RESP2. */
  | { readonly kind: 'big-number'; readonly digits: ByteString }
  /** `format` is `txt` or `mkd`. A bulk string in RESP2. */
  | { readonly kind: 'verbatim'; readonly format: ByteString; readonly value: ByteString }
  /** No reply, for example after CLIENT REPLY OFF. */
  | { readonly kind: 'none' };

export type ErrorReply = Extract<Reply, { kind: 'error' }>;

/** The reasons for an error that Redis wouldn't have returned. They are the labels of a metric. */
export const refusalReasons = [
  'max_ttl',
  'size',
  'count',
  'time',
  'written_bytes',
  'reply_size',
  'script_memory',
  'maxmemory',
  'locked',
  'late',
  'partitions',
  'missing_command',
  'unsupported',
  'unavailable',
  'uncertain',
  'internal',
] as const;

export type RefusalReason = (typeof refusalReasons)[number];

export const OK: Reply = { kind: 'simple', text: 'OK' };
export const QUEUED: Reply = { kind: 'simple', text: 'QUEUED' };
export const NULL: Reply = { kind: 'null' };
export const NULL_ARRAY: Reply = { kind: 'null-array' };
export const ZERO: Reply = { kind: 'integer', value: 0 };
export const ONE: Reply = { kind: 'integer', value: 1 };
export const EMPTY_ARRAY: Reply = { kind: 'array', items: [] };
export const NONE: Reply = { kind: 'none' };

export const WRONG_TYPE: ErrorReply = {
  kind: 'error',
  text: 'WRONGTYPE Operation against a key holding the wrong kind of value',
};

export function integer(value: number | bigint): Reply {
  return { kind: 'integer', value };
}

export function double(value: number): Reply {
  return { kind: 'double', value };
}

export function bulk(value: ByteString): Reply {
  return { kind: 'bulk', value };
}

export function bulkOrNull(value: ByteString | undefined): Reply {
  return value === undefined ? NULL : { kind: 'bulk', value };
}

export function simple(text: ByteString): Reply {
  return { kind: 'simple', text };
}

/**
 * Creates an error that Redis wouldn't have returned. Libraries may hide it, so the server counts
 * and logs it (`telemetry/refusal-log.ts`). The text must not quote a value.
 */
export function ownError(reason: RefusalReason, text: ByteString): ErrorReply {
  return { kind: 'error', text, reason };
}

/**
 * Creates an error that isn't reported. Use it only if Redis returns the error too, if it answers a
 * probe or an operator, or if the arguments of one of Fencepost's own commands are invalid.
 */
export function error(text: ByteString): ErrorReply {
  return { kind: 'error', text };
}

export function array(items: readonly Reply[]): Reply {
  return { kind: 'array', items };
}

export function bulks(values: readonly ByteString[]): Reply {
  return { kind: 'array', items: values.map(bulk) };
}

/** Creates a map from field names to values. */
export function map(fields: Readonly<Record<string, Reply>>): Reply {
  return {
    kind: 'map',
    entries: Object.entries(fields).map(([name, value]) => [bulk(name), value] as const),
  };
}

/**
 * The maximum depth of a reply, because scripts can return tables of any depth. Deeper levels are
 * replaced with an error.
 */
const depthMax = 512;

const shortLengthMax = 1024;

const bulkHeads = Array.from({ length: shortLengthMax }, (_, length) => `$${length}\r\n`);

const smallIntegers = Array.from({ length: shortLengthMax }, (_, value) => `:${value}\r\n`);

const encodedOk = '+OK\r\n';

const encodedQueued = '+QUEUED\r\n';

const encodedTooDeep = '-ERR the reply is nested too deeply\r\n';

/**
 * Encodes a reply. As in Redis, RESP2 uses arrays for maps, sets and pushes, integers for booleans,
 * and bulk strings for doubles and big numbers. Line breaks in errors and simple strings are
 * replaced with spaces.
 */
export function encodeReply(reply: Reply, protocol: 2 | 3): ByteString {
  return encode(reply, protocol, 0);
}

/** Returns an estimate of the encoded size. */
export function replyBytes(reply: Reply): number {
  return bytesOf(reply, 0);
}

function encode(reply: Reply, protocol: 2 | 3, depth: number): ByteString {
  switch (reply.kind) {
    case 'simple':
      if (reply === OK) return encodedOk;
      if (reply === QUEUED) return encodedQueued;
      return `+${oneLine(reply.text)}\r\n`;
    case 'error':
      return `-${oneLine(reply.text)}\r\n`;
    case 'integer':
      return encodeInteger(reply.value);
    case 'bulk':
      return encodeBulk(reply.value);
    case 'null':
      return protocol === 3 ? '_\r\n' : '$-1\r\n';
    case 'null-array':
      return protocol === 3 ? '_\r\n' : '*-1\r\n';
    case 'array':
      return encodeItems('*', reply.items, protocol, depth);
    case 'map':
      return encodeMap(reply.entries, protocol, depth);
    case 'pairs': {
      const items = protocol === 3 ? reply.entries.map(array) : reply.entries.flat();
      return encodeItems('*', items, protocol, depth);
    }
    case 'set':
      return encodeItems(protocol === 3 ? '~' : '*', reply.items, protocol, depth);
    case 'push':
      return encodeItems(protocol === 3 ? '>' : '*', reply.items, protocol, depth);
    case 'several':
      return reply.items.reduce((text, item) => text + encode(item, protocol, depth), '');
    case 'none':
      return '';
    case 'boolean':
    case 'double':
    case 'big-number':
    case 'verbatim':
      return protocol === 3 ? encodeScalar3(reply) : encodeScalar2(reply);
    default:
      return assertNever(reply);
  }
}

type Scalar = Extract<Reply, { kind: 'boolean' | 'double' | 'big-number' | 'verbatim' }>;

function encodeScalar3(reply: Scalar): ByteString {
  switch (reply.kind) {
    case 'boolean':
      return reply.value ? '#t\r\n' : '#f\r\n';
    case 'double':
      return `,${doubleText(reply.value)}\r\n`;
    case 'big-number':
      return `(${oneLine(reply.digits)}\r\n`;
    case 'verbatim':
      return `=${reply.value.length + 4}\r\n${reply.format}:${reply.value}\r\n`;
    default:
      return assertNever(reply);
  }
}

function encodeScalar2(reply: Scalar): ByteString {
  switch (reply.kind) {
    case 'boolean':
      return reply.value ? ':1\r\n' : ':0\r\n';
    case 'double':
      return encodeBulk(doubleText(reply.value));
    case 'big-number':
      return encodeBulk(reply.digits);
    case 'verbatim':
      return encodeBulk(reply.value);
    default:
      return assertNever(reply);
  }
}

function encodeInteger(value: number | bigint): ByteString {
  if (typeof value === 'bigint' || value < 0) return `:${value}\r\n`;
  // V8 would look up a token as the name of a property, and add that name to its string table.
  if (value < smallIntegers.length) return smallIntegers[value] ?? `:${value}\r\n`;
  if (value < 1e6 || !Number.isSafeInteger(value)) return `:${value}\r\n`;
  // V8 prints a token as slowly as a fraction. The millions rarely change, so it caches their text.
  const millions = Math.floor(value / 1e6);
  const rest = (value - millions * 1e6) | 0;
  return `:${millions}${threeDigits[(rest / 1000) | 0]}${threeDigits[rest % 1000]}\r\n`;
}

const threeDigits = Array.from({ length: 1000 }, (_, value) => `${value}`.padStart(3, '0'));

function encodeBulk(value: ByteString): ByteString {
  return `${bulkHeads[value.length] ?? `$${value.length}\r\n`}${value}\r\n`;
}

function encodeItems(
  mark: string,
  items: readonly Reply[],
  protocol: 2 | 3,
  depth: number,
): ByteString {
  if (depth === depthMax) return encodedTooDeep;
  let text = `${mark}${items.length}\r\n`;
  for (const item of items) text += encode(item, protocol, depth + 1);
  return text;
}

function encodeMap(
  entries: readonly (readonly [Reply, Reply])[],
  protocol: 2 | 3,
  depth: number,
): ByteString {
  if (depth === depthMax) return encodedTooDeep;
  let text = protocol === 3 ? `%${entries.length}\r\n` : `*${2 * entries.length}\r\n`;
  for (const [key, value] of entries) {
    text += encode(key, protocol, depth + 1);
    text += encode(value, protocol, depth + 1);
  }
  return text;
}

function oneLine(text: ByteString): ByteString {
  return /[\r\n]/.test(text) ? text.replace(/[\r\n]/g, ' ') : text;
}

/** The maximum size of a reply's type, length and line endings. */
const frameBytes = 16;

function bytesOf(reply: Reply, depth: number): number {
  if (depth > depthMax) return frameBytes;
  switch (reply.kind) {
    case 'bulk':
    case 'verbatim':
      return reply.value.length + frameBytes;
    case 'simple':
    case 'error':
      return reply.text.length + frameBytes;
    case 'big-number':
      return reply.digits.length + frameBytes;
    case 'array':
    case 'set':
    case 'push':
    case 'several': {
      let bytes = frameBytes;
      for (const item of reply.items) bytes += bytesOf(item, depth + 1);
      return bytes;
    }
    case 'map':
    case 'pairs': {
      let bytes = frameBytes;
      for (const [key, value] of reply.entries) {
        bytes += bytesOf(key, depth + 1) + bytesOf(value, depth + 1);
      }
      return bytes;
    }
    default:
      return frameBytes;
  }
}

/**
 * Formats a double like Redis: with as few digits as possible, in the notation of `%.17g`, which
 * uses exponents below 1e-4 and from 1e17 on.
 */
export function doubleText(value: number): ByteString {
  if (Number.isNaN(value)) return 'nan';
  if (value === Number.POSITIVE_INFINITY) return 'inf';
  if (value === Number.NEGATIVE_INFINITY) return '-inf';
  if (Object.is(value, -0)) return '-0';
  const magnitude = Math.abs(value);
  if (value === 0 || (magnitude >= 1e-4 && magnitude < 1e17)) return String(value);
  return value.toExponential().replace(/(?<=e[+-])\d$/, '0$&');
}
