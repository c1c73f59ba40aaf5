import { asciiLower, asciiUpper, type ByteString, bytesOf } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import { xxh3 } from '../../base/xxh3.ts';
import { isCollection, type Lease } from '../../keyspace/lease.ts';
import { type ErrorReply, error, WRONG_TYPE } from '../../resp/reply.ts';
import { SYNTAX_ERROR } from '../arguments.ts';
import type { ArgumentDoc } from '../command.ts';
import {
  type ExpiryUnit,
  MILLISECONDS,
  SECONDS,
  UNIX_MILLISECONDS,
  UNIX_SECONDS,
} from './expiry.ts';

/* The options of SET, MSETEX and GETEX, and the conditions that SET and DELEX share. */

/** Conditions that compare the current value, or its digest, with an argument. */
type ComparisonWord = 'IFEQ' | 'IFNE' | 'IFDEQ' | 'IFDNE';

export interface Comparison {
  readonly condition: ComparisonWord;
  /** The value or digest that follows the condition. */
  readonly compared: ByteString;
}

export const COMPARISONS: readonly ArgumentDoc[] = [
  { name: 'ifeq-value', type: 'string', token: 'IFEQ' },
  { name: 'ifne-value', type: 'string', token: 'IFNE' },
  { name: 'ifdeq-digest', type: 'integer', token: 'IFDEQ' },
  { name: 'ifdne-digest', type: 'integer', token: 'IFDNE' },
];

export function isComparison(word: ByteString): word is ComparisonWord {
  return comparisonWords.has(word);
}

const comparisonWords: ReadonlySet<ByteString> = new Set(['IFEQ', 'IFNE', 'IFDEQ', 'IFDNE']);

/**
 * Returns whether a value meets a condition, or an error if the given digest has the wrong length.
 */
export function compare(
  value: ByteString,
  { condition, compared }: Comparison,
  meter: Meter,
): boolean | ErrorReply {
  if (condition === 'IFEQ') return value === compared;
  if (condition === 'IFNE') return value !== compared;
  if (compared.length !== digestLength) return INVALID_DIGEST;
  const isEqual = digestOf(value, meter) === asciiLower(compared);
  return isEqual === (condition === 'IFDEQ');
}

const digestLength = 16;

const INVALID_DIGEST = error(`ERR must be exactly ${digestLength} hexadecimal characters`);

/** Returns the digest of a value as 16 hexadecimal digits (DIGEST). */
export function digestOf(value: ByteString, meter: Meter): ByteString {
  meter.step(Math.ceil(value.length / digestBytesPerStep));
  return xxh3(bytesOf(value));
}

const digestBytesPerStep = 64;

export interface SetOptions {
  condition: 'none' | 'NX' | 'XX' | ComparisonWord;
  /** The argument of the condition, see `Comparison`. */
  compared: ByteString;
  get: boolean;
  keepTtl: boolean;
  persist: boolean;
  unit: ExpiryUnit | undefined;
  /** The time that follows EX, PX, EXAT or PXAT. */
  expiry: ByteString;
}

/**
 * Returns whether the condition of SET is met, or an error if it can't be checked. A missing key
 * meets IFNE and IFDNE, whatever their argument.
 */
export function isMet(
  { condition, compared }: SetOptions,
  lease: Lease | undefined,
  meter: Meter,
): boolean | ErrorReply {
  switch (condition) {
    case 'none':
      return true;
    case 'NX':
      return lease === undefined;
    case 'XX':
      return lease !== undefined;
    default:
      if (lease === undefined) return condition === 'IFNE' || condition === 'IFDNE';
      if (isCollection(lease)) return WRONG_TYPE;
      return compare(lease.value, { condition, compared }, meter);
  }
}

const expiryUnits: ReadonlyMap<ByteString, ExpiryUnit> = new Map([
  ['EX', SECONDS],
  ['PX', MILLISECONDS],
  ['EXAT', UNIX_SECONDS],
  ['PXAT', UNIX_MILLISECONDS],
]);

/**
 * Parses the options from position `start` on. As in Redis, an option may be repeated, and the last
 * one wins.
 *
 * @returns an error if an option is unknown or conflicts with another one
 */
export function parseSetOptions(
  args: readonly ByteString[],
  start: number,
  command: 'set' | 'msetex' | 'getex',
): SetOptions | ErrorReply {
  const options: SetOptions = {
    condition: 'none',
    compared: '',
    get: false,
    keepTtl: false,
    persist: false,
    unit: undefined,
    expiry: '',
  };
  for (let at = start; at < args.length;) {
    const name = asciiUpper(args[at] ?? '');
    const value = args[at + 1];
    const unit = expiryUnits.get(name);
    let length = 0;
    if (unit !== undefined) length = parseExpiryOption(options, unit, value);
    else if (command === 'getex') length = parsePersist(options, name);
    else if (command === 'set' || msetexWords.has(name)) {
      length = parseSetOption(options, name, value);
    }
    if (length === 0) return SYNTAX_ERROR;
    at += length;
  }
  return options;
}

/** The options that MSETEX has in addition to the expiry options. */
const msetexWords: ReadonlySet<ByteString> = new Set(['NX', 'XX', 'KEEPTTL']);

/*
 * The functions below return the number of arguments that they parsed, or 0 if the option is
 * invalid.
 */

function parseExpiryOption(options: SetOptions, unit: ExpiryUnit, value?: ByteString): 0 | 2 {
  if (value === undefined || options.keepTtl || options.persist) return 0;
  if (options.unit !== undefined && options.unit !== unit) return 0;
  options.unit = unit;
  options.expiry = value;
  return 2;
}

function parseSetOption(options: SetOptions, name: ByteString, value?: ByteString): 0 | 1 | 2 {
  switch (name) {
    case 'NX':
    case 'XX':
      if (options.condition !== 'none' && options.condition !== name) return 0;
      options.condition = name;
      return 1;
    case 'IFEQ':
    case 'IFNE':
    case 'IFDEQ':
    case 'IFDNE':
      if (value === undefined) return 0;
      if (options.condition !== 'none' && options.condition !== name) return 0;
      options.condition = name;
      options.compared = value;
      return 2;
    case 'GET':
      options.get = true;
      return 1;
    case 'KEEPTTL':
      if (options.unit !== undefined) return 0;
      options.keepTtl = true;
      return 1;
    default:
      return 0;
  }
}

function parsePersist(options: SetOptions, name: ByteString): 0 | 1 {
  if (name !== 'PERSIST' || options.unit !== undefined) return 0;
  options.persist = true;
  return 1;
}
