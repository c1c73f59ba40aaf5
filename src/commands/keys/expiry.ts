import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import {
  type ErrorReply,
  error,
  integer,
  ONE,
  ownError,
  type Reply,
  WRONG_TYPE,
  ZERO,
} from '../../resp/reply.ts';
import * as rueidis from '../../workarounds/rueidis.ts';
import { int64Max, int64Min, NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import { type Command, EXPIRE_CONDITION, KEY, ONE_KEY } from '../command.ts';
import type { KeyContext } from '../context.ts';

/*
 * Clients specify expiry times relative to now or as Unix times. Leases expire in log time, which
 * doesn't depend on the wall clock (design/time.md), so times are converted in both directions.
 *
 * Log time starts near 0, and an `expiresAtMs` of 0 means `NEVER`. A time in the past must
 * therefore not be stored: callers check `isPast` first and delete the key instead.
 */

/** The unit of a time in a request. */
export interface ExpiryUnit {
  readonly msPerUnit: 1 | 1000;
  /** Whether the time is a Unix time. Otherwise, it is relative to now. */
  readonly absolute: boolean;
}

export const SECONDS: ExpiryUnit = { msPerUnit: 1000, absolute: false };

export const MILLISECONDS: ExpiryUnit = { msPerUnit: 1, absolute: false };

export const UNIX_SECONDS: ExpiryUnit = { msPerUnit: 1000, absolute: true };

export const UNIX_MILLISECONDS: ExpiryUnit = { msPerUnit: 1, absolute: true };

/** The unit of a time, and the command name for error replies. */
export interface ExpiryFormat {
  readonly unit: ExpiryUnit;
  readonly commandName: ByteString;
}

/**
 * Parses an expiry time for SET, SETEX or GETEX. It must be positive.
 *
 * @returns the log time in ms, or an error reply. An absolute time can be in the past
 */
export function parseExpiry(
  context: KeyContext,
  text: ByteString,
  format: ExpiryFormat,
): number | ErrorReply {
  const value = parseInteger(text);
  if (value !== undefined && value <= 0) return invalidExpireTime(format);
  return toLogTime(context, value, format);
}

/** Rounds up, so that a fraction of a millisecond never shortens a lease. */
function toLogTime(
  context: KeyContext,
  value: number | bigint | undefined,
  format: ExpiryFormat,
): number | ErrorReply {
  if (value === undefined) return NOT_AN_INTEGER;
  const { nowMs } = context.keyspace;
  const ms = Number(value) * format.unit.msPerUnit;
  if (!Number.isSafeInteger(ms) && !fitsRedis(value, format.unit, context.wallMs)) {
    return invalidExpireTime(format);
  }
  const ttlMs = format.unit.absolute ? ms - context.wallMs : ms;
  const { ttlMsMax } = context.keyspace;
  return ttlMs > ttlMsMax ? ttlTooLong(ttlMsMax) : Math.ceil(nowMs + ttlMs);
}

/** Redis stores expiry times as Unix times in ms, in a signed 64-bit integer. */
function fitsRedis(
  value: number | bigint,
  { msPerUnit, absolute }: ExpiryUnit,
  wallMs: number,
): boolean {
  const ms = BigInt(value) * BigInt(msPerUnit);
  return ms >= int64Min && ms <= int64Max - (absolute ? 0n : BigInt(Math.floor(wallMs)));
}

function ttlTooLong(ttlMsMax: number): ErrorReply {
  return ownError(
    'max_ttl',
    `ERR the time to live is longer than 'max-ttl' (${ttlMsMax / 1_000} s)`,
  );
}

function invalidExpireTime({ commandName }: ExpiryFormat): ErrorReply {
  return error(`ERR invalid expire time in '${commandName}' command`);
}

/** Returns whether a command that sets this expiry deletes the key instead. */
export function isPast(context: KeyContext, expiresAtMs: number): boolean {
  return expiresAtMs <= context.keyspace.nowMs;
}

/** redis.io/commands/expire */
const expire: Command = {
  name: 'expire',
  arity: -3,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  purpose: 'expire',
  group: 'generic',
  since: '1.0.0',
  summary: 'Sets the time to live of a key in seconds.',
  complexity: 'O(1)',
  arguments: [KEY, { name: 'seconds', type: 'integer' }, EXPIRE_CONDITION],
  runs: 'keys',
  execute: (context, args) => setExpiry(context, args, { unit: SECONDS, commandName: 'expire' }),
};

/** redis.io/commands/pexpire */
const pexpire: Command = {
  ...expire,
  name: 'pexpire',
  since: '2.6.0',
  summary: 'Sets the time to live of a key in milliseconds.',
  arguments: [KEY, { name: 'milliseconds', type: 'integer' }, EXPIRE_CONDITION],
  runs: 'keys',
  execute: (context, args) =>
    setExpiry(context, args, { unit: MILLISECONDS, commandName: 'pexpire' }),
};

/** redis.io/commands/expireat */
const expireat: Command = {
  ...expire,
  name: 'expireat',
  since: '1.2.0',
  summary: 'Sets the expiry of a key to a Unix time in seconds.',
  arguments: [KEY, { name: 'unix-time-seconds', type: 'unix-time' }, EXPIRE_CONDITION],
  runs: 'keys',
  execute: (context, args) =>
    setExpiry(context, args, { unit: UNIX_SECONDS, commandName: 'expireat' }),
};

/** redis.io/commands/pexpireat */
const pexpireat: Command = {
  ...expire,
  name: 'pexpireat',
  since: '2.6.0',
  summary: 'Sets the expiry of a key to a Unix time in milliseconds.',
  arguments: [KEY, { name: 'unix-time-milliseconds', type: 'unix-time' }, EXPIRE_CONDITION],
  runs: 'keys',
  execute: (context, args) =>
    setExpiry(context, args, { unit: UNIX_MILLISECONDS, commandName: 'pexpireat' }),
};

/**
 * Changes the expiry of a key, and keeps its token. If the new expiry is in the past, deletes the
 * key.
 */
function setExpiry(context: KeyContext, args: readonly ByteString[], format: ExpiryFormat): Reply {
  const { keyspace, db } = context;
  const key = args[1] ?? '';
  const time = args[2] ?? '';
  const conditions = args.length > 3 ? parseConditions(args.slice(3)) : NO_CONDITIONS;
  if ('kind' in conditions) return conditions;
  const expiresAtMs = toLogTime(context, parseInteger(time), format);
  if (typeof expiresAtMs !== 'number') return expiresAtMs;
  const lease = keyspace.find(db, key);
  if (lease?.type === 'holders') return WRONG_TYPE;
  if (lease === undefined || !areMet(conditions, lease, expiresAtMs)) return ZERO;
  if (isPast(context, expiresAtMs)) keyspace.delete(db, key);
  else if (format.unit.absolute && rueidis.repeatsExpiry(lease, expiresAtMs))
    keyspace.repeatExpiry(lease);
  else keyspace.setExpiry(lease, expiresAtMs);
  return ONE;
}

interface Conditions {
  nx: boolean;
  xx: boolean;
  gt: boolean;
  lt: boolean;
}

const NO_CONDITIONS: Readonly<Conditions> = { nx: false, xx: false, gt: false, lt: false };

function parseConditions(options: readonly ByteString[]): Readonly<Conditions> | ErrorReply {
  const conditions = { ...NO_CONDITIONS };
  for (const option of options) {
    const word = asciiUpper(option);
    if (word === 'NX') conditions.nx = true;
    else if (word === 'XX') conditions.xx = true;
    else if (word === 'GT') conditions.gt = true;
    else if (word === 'LT') conditions.lt = true;
    else return error(`ERR Unsupported option ${option.replace(/[\r\n]/g, ' ')}`);
  }
  const { nx, xx, gt, lt } = conditions;
  if (nx && (xx || gt || lt)) {
    return error('ERR NX and XX, GT or LT options at the same time are not compatible');
  }
  if (gt && lt) return error('ERR GT and LT options at the same time are not compatible');
  return conditions;
}

/** For GT and LT, a missing expiry counts as infinite. */
function areMet({ nx, xx, gt, lt }: Conditions, lease: Lease, expiresAtMs: number): boolean {
  const current = lease.expiresAtMs === NEVER ? Number.POSITIVE_INFINITY : lease.expiresAtMs;
  if (nx && lease.expiresAtMs !== NEVER) return false;
  if (xx && lease.expiresAtMs === NEVER) return false;
  if (gt && expiresAtMs <= current) return false;
  return !(lt && expiresAtMs >= current);
}

/** redis.io/commands/persist */
const persist: Command = {
  name: 'persist',
  arity: 2,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  purpose: 'expire',
  group: 'generic',
  since: '2.2.0',
  summary: 'Removes the expiry of a key.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const lease = keyspace.find(db, args[1] ?? '');
    if (lease?.type === 'holders') return WRONG_TYPE;
    if (lease === undefined || lease.expiresAtMs === NEVER) return ZERO;
    keyspace.setExpiry(lease, NEVER);
    return ONE;
  },
};

/** redis.io/commands/ttl */
const ttl: Command = {
  name: 'ttl',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  tips: ['nondeterministic_output'],
  group: 'generic',
  since: '1.0.0',
  summary: 'Returns the remaining time to live of a key in seconds.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, args) =>
    expiryReply(context, args, (lease) => toSeconds(remainingMs(context, lease))),
};

/** redis.io/commands/pttl */
const pttl: Command = {
  ...ttl,
  name: 'pttl',
  since: '2.6.0',
  summary: 'Returns the remaining time to live of a key in milliseconds.',
  runs: 'keys',
  execute: (context, args) => expiryReply(context, args, (lease) => remainingMs(context, lease)),
};

/** redis.io/commands/expiretime */
const expiretime: Command = {
  name: 'expiretime',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'generic',
  since: '7.0.0',
  summary: 'Returns the expiry of a key as a Unix time in seconds.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, args) =>
    expiryReply(context, args, (lease) => toSeconds(toUnixMs(context, lease.expiresAtMs))),
};

/** redis.io/commands/pexpiretime */
const pexpiretime: Command = {
  ...expiretime,
  name: 'pexpiretime',
  since: '7.0.0',
  summary: 'Returns the expiry of a key as a Unix time in milliseconds.',
  runs: 'keys',
  execute: (context, args) =>
    expiryReply(context, args, (lease) => toUnixMs(context, lease.expiresAtMs)),
};

/**
 * Returns the result of `timeOf`, or -1 if the key has no expiry, or -2 if the key doesn't exist.
 */
function expiryReply(
  { keyspace, db }: KeyContext,
  args: readonly ByteString[],
  timeOf: (lease: Lease) => number,
): Reply {
  const lease = keyspace.inspect(db, args[1] ?? '');
  if (lease === undefined) return integer(-2);
  return lease.expiresAtMs === NEVER ? integer(-1) : timeReply(timeOf(lease));
}

/**
 * Returns the remaining time to live. Once that is over, returns what is left of the lease guard,
 * because waiters sleep for this time and would otherwise retry without a pause.
 */
export function remainingMs(
  { keyspace: { nowMs } }: KeyContext,
  { expiresAtMs, serverExpiresAtMs }: Pick<Lease, 'expiresAtMs' | 'serverExpiresAtMs'>,
): number {
  return Math.max(0, (expiresAtMs > nowMs ? expiresAtMs : serverExpiresAtMs) - nowMs);
}

/** Converts log time to Unix time. */
export function toUnixMs({ keyspace, wallMs }: KeyContext, logMs: number): number {
  return Math.floor(wallMs + (logMs - keyspace.nowMs));
}

/** Rounds to the nearest second, as Redis does. */
function toSeconds(ms: number): number {
  return Math.floor((ms + 500) / 1000);
}

/**
 * Times above 2^53 ms are inexact, so converting them can exceed 64 bits. Such times are capped.
 */
export function timeReply(time: number): Reply {
  if (Number.isSafeInteger(time)) return integer(time);
  const exact = BigInt(time);
  return integer(exact > int64Max ? int64Max : exact);
}

export const expiryCommands: readonly Command[] = [
  expire,
  pexpire,
  expireat,
  pexpireat,
  persist,
  ttl,
  pttl,
  expiretime,
  pexpiretime,
];
