import { asciiUpper, type ByteString, copyPrefix } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { stepsPerKey } from '../../base/meter.ts';
import { isAcquired } from '../../keyspace/grant.ts';
import { isCollection, NEVER } from '../../keyspace/lease.ts';
import {
  array,
  bulk,
  bulkOrNull,
  type ErrorReply,
  error,
  integer,
  NULL,
  OK,
  ONE,
  type Reply,
  WRONG_TYPE,
  ZERO,
} from '../../resp/reply.ts';
import { addIntegers, NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import {
  ALL_KEYS,
  type Command,
  EXPIRY_CHOICES,
  KEY,
  KEYS,
  KEYS_AND_VALUES,
  type KeyCommand,
  ONE_KEY,
  optionalChoice,
  VALUE,
  word,
  wrongArity,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { hasEnded, OWNER_ENDED } from '../locks/locks.ts';
import { VALUE_TOO_LONG } from '../size-limits.ts';
import { type ExpiryFormat, isPast, MILLISECONDS, parseExpiry, SECONDS } from './expiry.ts';
import { addLongDoubles, NOT_A_FLOAT, parseLongDouble } from './long-double.ts';
import {
  COMPARISONS,
  compare,
  digestOf,
  isComparison,
  isMet,
  parseSetOptions,
  type SetOptions,
} from './set-options.ts';

/*
 * Every key is a lock, and its value is the owner. Writing a different value creates a new fencing
 * token. Writing the same value keeps the token.
 */

/**
 * redis.io/commands/set, including the conditions from Redis 8.4. If the key doesn't exist, IFNE
 * and IFDNE create it, but IFEQ and IFDEQ don't.
 */
export const set: KeyCommand = {
  name: 'set',
  arity: -3,
  flags: ['write', 'denyoom'],
  namesOwner: ['NX', 'IFEQ'],
  keys: ONE_KEY,
  keyUseIn: (args) =>
    args.slice(3).some((option) => asciiUpper(option) === 'GET') ? 'RW access update' : 'OW update',
  purpose: 'store',
  group: 'string',
  since: '1.0.0',
  summary: 'Sets the value of a key. With NX and PX, the command acquires a lock.',
  complexity: 'O(1)',
  arguments: [
    KEY,
    VALUE,
    optionalChoice('condition', [word('NX'), word('XX'), ...COMPARISONS]),
    { ...word('GET'), optional: true },
    optionalChoice('expiration', [...EXPIRY_CHOICES, word('KEEPTTL')]),
  ],
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db, meter } = context;
    const [, key = '', value = ''] = args;
    if (args.length === 3) {
      keyspace.put(db, key, value, NEVER);
      return OK;
    }
    const options = parseSetOptions(args, 3, 'set');
    if ('kind' in options) return options;
    const { get } = options;
    const expiresAtMs = parseExpiryOf(context, options, 'set');
    if (typeof expiresAtMs !== 'number') return expiresAtMs;
    const lease = get ? keyspace.read(db, key) : keyspace.find(db, key);
    if (get && isCollection(lease)) return WRONG_TYPE;
    const met = isMet(options, lease, meter);
    if (typeof met !== 'boolean') return met;
    if (!met) {
      // If the same SET NX has already acquired the lock, it must succeed when it is sent again.
      const isRepeated =
        options.condition === 'NX' && lease !== undefined && keyspace.isOwnGrant(lease);
      if (isRepeated) return get ? NULL : OK;
      if (options.condition === 'NX' && lease !== undefined) keyspace.countRefusal(lease);
      return get ? bulkOrNull(lease?.value) : NULL;
    }
    // A handover acquires its lease this way, and a copy of it may arrive after the release.
    if (options.condition === 'IFEQ' && hasEnded(context, key, value)) return OWNER_ENDED;
    store(context, [key, value], expiresAtMs, options);
    return get ? bulkOrNull(lease?.value) : OK;
  },
};

/** Parses the expiry option of SET or MSETEX. Without one, the keys never expire. */
function parseExpiryOf(
  context: KeyContext,
  { unit, expiry }: SetOptions,
  commandName: 'set' | 'msetex',
): number | ErrorReply {
  return unit === undefined ? NEVER : parseExpiry(context, expiry, { unit, commandName });
}

function store(
  context: KeyContext,
  [key, value]: readonly [ByteString, ByteString],
  expiresAtMs: number,
  options: SetOptions,
): void {
  const { keyspace, db } = context;
  const { unit, keepTtl, condition } = options;
  if (keepTtl) keyspace.putKeepingExpiry(db, key, value);
  else if (unit !== undefined && isPast(context, expiresAtMs)) keyspace.delete(db, key);
  else if (condition === 'NX' || continuesLock(context, key, options)) {
    keyspace.acquire(db, key, value, expiresAtMs);
  } else keyspace.put(db, key, value, expiresAtMs);
}

/** SET XX with a new value and an expiry continues a lock. ShedLock extends its leases so. */
function continuesLock(
  { keyspace, db }: KeyContext,
  key: ByteString,
  options: SetOptions,
): boolean {
  if (options.condition !== 'XX' || options.unit === undefined) return false;
  const lease = keyspace.peek(db, key);
  return lease !== undefined && lease.expiresAtMs !== NEVER && isAcquired(lease);
}

/** redis.io/commands/setnx */
const setnx: KeyCommand = {
  name: 'setnx',
  arity: 3,
  flags: ['write', 'denyoom', 'fast'],
  namesOwner: 'always',
  keys: ONE_KEY,
  keyUse: 'OW insert',
  purpose: 'store',
  group: 'string',
  since: '1.0.0',
  summary: "Sets the value of a key if the key doesn't exist.",
  complexity: 'O(1)',
  arguments: [KEY, VALUE],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const [, key = '', value = ''] = args;
    const lease = keyspace.find(db, key);
    if (lease !== undefined) {
      if (keyspace.isOwnGrant(lease)) return ONE;
      keyspace.countRefusal(lease);
      return ZERO;
    }
    keyspace.acquire(db, key, value, NEVER);
    return ONE;
  },
};

/** redis.io/commands/setex */
const setex: Command = {
  name: 'setex',
  arity: 4,
  flags: ['write', 'denyoom'],
  keys: ONE_KEY,
  keyUse: 'OW update',
  purpose: 'store',
  group: 'string',
  since: '2.0.0',
  summary: 'Sets the value of a key, and its time to live in seconds.',
  complexity: 'O(1)',
  arguments: [KEY, { name: 'seconds', type: 'integer' }, VALUE],
  runs: 'keys',
  execute: (context, args) => setWithExpiry(context, args, { unit: SECONDS, commandName: 'setex' }),
};

/** redis.io/commands/psetex */
const psetex: Command = {
  ...setex,
  name: 'psetex',
  since: '2.6.0',
  summary: 'Sets the value of a key, and its time to live in milliseconds.',
  arguments: [KEY, { name: 'milliseconds', type: 'integer' }, VALUE],
  runs: 'keys',
  execute: (context, args) =>
    setWithExpiry(context, args, { unit: MILLISECONDS, commandName: 'psetex' }),
};

function setWithExpiry(
  context: KeyContext,
  [, key = '', time = '', value = '']: readonly ByteString[],
  format: ExpiryFormat,
): Reply {
  const expiresAtMs = parseExpiry(context, time, format);
  if (typeof expiresAtMs !== 'number') return expiresAtMs;
  context.keyspace.put(context.db, key, value, expiresAtMs);
  return OK;
}

/** redis.io/commands/get */
export const get: Command = {
  name: 'get',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  purpose: 'read',
  group: 'string',
  since: '1.0.0',
  summary: 'Returns the value of a key.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db }, [, key = '']) {
    const lease = keyspace.read(db, key);
    if (isCollection(lease)) return WRONG_TYPE;
    return lease === undefined ? NULL : bulk(lease.value);
  },
};

/** redis.io/commands/getex */
const getex: Command = {
  name: 'getex',
  arity: -2,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  purpose: (args) => (args.length === 2 ? 'read' : 'refresh'),
  group: 'string',
  since: '6.2.0',
  summary: 'Returns the value of a key and sets or removes its expiry.',
  complexity: 'O(1)',
  arguments: [KEY, optionalChoice('expiration', [...EXPIRY_CHOICES, word('PERSIST')])],
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db } = context;
    const options = parseSetOptions(args, 2, 'getex');
    if ('kind' in options) return options;
    const key = args[1] ?? '';
    const lease = keyspace.read(db, key);
    if (lease === undefined) return NULL;
    if (isCollection(lease)) return WRONG_TYPE;
    const { unit } = options;
    if (unit !== undefined) {
      const expiresAtMs = parseExpiry(context, options.expiry, { unit, commandName: 'getex' });
      if (typeof expiresAtMs !== 'number') return expiresAtMs;
      if (isPast(context, expiresAtMs)) keyspace.delete(db, lease.key);
      else keyspace.setExpiry(lease, expiresAtMs);
    } else if (options.persist && lease.expiresAtMs !== NEVER) {
      keyspace.setExpiry(lease, NEVER);
    }
    return bulk(lease.value);
  },
};

/** redis.io/commands/getdel */
const getdel: Command = {
  name: 'getdel',
  arity: 2,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW access delete',
  purpose: 'delete',
  group: 'string',
  since: '6.2.0',
  summary: 'Returns the value of a key and deletes the key.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const key = args[1] ?? '';
    const lease = keyspace.read(db, key);
    if (isCollection(lease)) return WRONG_TYPE;
    keyspace.delete(db, key);
    return bulkOrNull(lease?.value);
  },
};

/** redis.io/commands/getset */
const getset: Command = {
  name: 'getset',
  arity: 3,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  purpose: 'store',
  group: 'string',
  since: '1.0.0',
  summary: 'Sets the value of a key and returns its previous value.',
  complexity: 'O(1)',
  arguments: [KEY, VALUE],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const [, key = '', value = ''] = args;
    const previous = keyspace.read(db, key);
    if (isCollection(previous)) return WRONG_TYPE;
    keyspace.put(db, key, value, NEVER);
    return bulkOrNull(previous?.value);
  },
};

/** redis.io/commands/mget */
export const mget: Command = {
  name: 'mget',
  arity: -2,
  flags: ['readonly', 'fast'],
  keys: ALL_KEYS,
  tips: ['request_policy:multi_shard'],
  purpose: 'read',
  group: 'string',
  since: '1.0.0',
  summary: 'Returns the values of one or more keys.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [KEYS],
  runs: 'keys',
  execute(context, args) {
    const replies: Reply[] = [];
    for (let at = 1; at < args.length; at += 1) {
      context.meter.step(stepsPerKey);
      const lease = context.keyspace.read(context.db, args[at] ?? '');
      replies.push(isCollection(lease) ? NULL : bulkOrNull(lease?.value));
    }
    return array(replies);
  },
};

/** redis.io/commands/mset */
const mset: Command = {
  name: 'mset',
  arity: -3,
  flags: ['write', 'denyoom'],
  keys: { first: 1, last: -1, step: 2 },
  keyUse: 'OW update',
  tips: ['request_policy:multi_shard', 'response_policy:all_succeeded'],
  purpose: 'store',
  group: 'string',
  since: '1.0.1',
  summary: 'Sets the values of one or more keys.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [KEYS_AND_VALUES],
  runs: 'keys',
  execute(context, args) {
    if (args.length % 2 === 0) return wrongArity('mset');
    setAll(context, args, 'put');
    return OK;
  },
};

/** redis.io/commands/msetnx */
const msetnx: KeyCommand = {
  ...mset,
  name: 'msetnx',
  namesOwner: 'always',
  keyUse: 'OW insert',
  tips: ['request_policy:multi_shard', 'response_policy:agg_min'],
  since: '1.0.1',
  summary: 'Sets the values of one or more keys if none of the keys exists.',
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db, meter } = context;
    if (args.length % 2 === 0) return wrongArity('msetnx');
    for (let at = 1; at < args.length; at += 2) {
      meter.step(stepsPerKey);
      const lease = keyspace.find(db, args[at] ?? '');
      if (lease === undefined) continue;
      keyspace.countRefusal(lease);
      return ZERO;
    }
    setAll(context, args, 'acquire');
    return ONE;
  },
};

/** redis.io/commands/msetex */
const msetex: KeyCommand = {
  ...mset,
  name: 'msetex',
  arity: -4,
  flags: ['write', 'denyoom', 'movablekeys'],
  namesOwner: ['NX'],
  keys: { first: 0, last: 0, step: 0, countAt: 1, countedStep: 2 },
  since: '8.4.0',
  summary: 'Sets several keys and their expiry. With NX, it sets them only if none of them exists.',
  arguments: [
    { name: 'numkeys', type: 'integer' },
    KEYS_AND_VALUES,
    optionalChoice('condition', [word('NX'), word('XX')]),
    optionalChoice('expiration', [...EXPIRY_CHOICES, word('KEEPTTL')]),
  ],
  runs: 'keys',
  execute(context, args) {
    const { keyspace, db, meter } = context;
    const count = parseInteger(args[1] ?? '');
    if (count === undefined || count < 1 || count > int32Max) {
      return error('ERR invalid numkeys value');
    }
    const end = 2 + 2 * Number(count);
    if (end > args.length) return error('ERR wrong number of key-value pairs');
    const options = parseSetOptions(args, end, 'msetex');
    if ('kind' in options) return options;
    const expiresAtMs = parseExpiryOf(context, options, 'msetex');
    if (typeof expiresAtMs !== 'number') return expiresAtMs;
    for (let at = 2; at < end; at += 2) {
      meter.step(stepsPerKey);
      const lease = keyspace.find(db, args[at] ?? '');
      if (isMet(options, lease, meter) === true) continue;
      if (options.condition === 'NX' && lease !== undefined) keyspace.countRefusal(lease);
      return ZERO;
    }
    for (let at = 2; at < end; at += 2) {
      meter.step(stepsPerKey);
      store(context, [args[at] ?? '', args[at + 1] ?? ''], expiresAtMs, options);
    }
    return ONE;
  },
};

const int32Max = 2 ** 31 - 1;

function setAll(
  { keyspace, db, meter }: KeyContext,
  args: readonly ByteString[],
  method: 'put' | 'acquire',
): void {
  for (let at = 1; at < args.length; at += 2) {
    meter.step(stepsPerKey);
    keyspace[method](db, args[at] ?? '', args[at + 1] ?? '', NEVER);
  }
}

/** redis.io/commands/strlen */
const strlen: Command = {
  name: 'strlen',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RO',
  group: 'string',
  since: '2.2.0',
  summary: "Returns the length of a key's value in bytes.",
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const lease = keyspace.read(db, args[1] ?? '');
    if (isCollection(lease)) return WRONG_TYPE;
    return lease === undefined ? ZERO : integer(lease.value.length);
  },
};

/** redis.io/commands/append */
const append: Command = {
  name: 'append',
  arity: 3,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW insert',
  purpose: 'edit',
  group: 'string',
  since: '2.0.0',
  summary: 'Appends a string to the value of a key and returns the new length.',
  complexity: 'O(N), where N is the length of the value',
  arguments: [KEY, VALUE],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const [, key = '', added = ''] = args;
    const lease = keyspace.find(db, key);
    if (isCollection(lease)) return WRONG_TYPE;
    const previous = lease?.value ?? '';
    const length = previous.length + added.length;
    if (length > limits.valueBytesMax) return VALUE_TOO_LONG;
    keyspace.putKeepingExpiry(db, key, previous + added);
    return integer(length);
  },
};

/** redis.io/commands/getrange */
const getrange: Command = {
  name: 'getrange',
  arity: 4,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'string',
  since: '2.4.0',
  summary: 'Returns a substring of the value of a key.',
  complexity: 'O(N), where N is the length of the substring',
  arguments: [KEY, { name: 'start', type: 'integer' }, { name: 'end', type: 'integer' }],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const [, key = '', startText = '', endText = ''] = args;
    const start = parseInteger(startText);
    const end = parseInteger(endText);
    if (start === undefined || end === undefined) return NOT_AN_INTEGER;
    const lease = keyspace.read(db, key);
    if (isCollection(lease)) return WRONG_TYPE;
    const value = lease?.value ?? '';
    if (start < 0 && end < 0 && start > end) return bulk('');
    const part = value.slice(offsetOf(start, value), offsetOf(end, value) + 1);
    // A script may store the part, which must not keep the whole value in memory.
    return bulk(copyPrefix(part, part.length));
  },
};

/** Negative indexes count from the end of the value. */
function offsetOf(index: number | bigint, { length }: ByteString): number {
  return index < 0 ? Math.max(0, length + Number(index)) : Number(index);
}

/** redis.io/commands/substr, the deprecated name of GETRANGE */
const substr: Command = {
  ...getrange,
  name: 'substr',
  since: '1.0.0',
  summary: 'Returns a substring of the value of a key. Same as GETRANGE.',
};

/** redis.io/commands/incr */
const incr: Command = {
  name: 'incr',
  arity: 2,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  purpose: 'count',
  group: 'string',
  since: '1.0.0',
  summary: 'Increments the integer value of a key by one.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) => increment(context, key, 1),
};

/** redis.io/commands/incrby */
const incrby: Command = {
  ...incr,
  name: 'incrby',
  arity: 3,
  since: '1.0.0',
  summary: 'Increments the integer value of a key by a number.',
  arguments: [KEY, { name: 'increment', type: 'integer' }],
  runs: 'keys',
  execute(context, [, key = '', amount = '']) {
    const added = parseInteger(amount);
    return added === undefined ? NOT_AN_INTEGER : increment(context, key, added);
  },
};

/** redis.io/commands/decr */
const decr: Command = {
  ...incr,
  name: 'decr',
  since: '1.0.0',
  summary: 'Decrements the integer value of a key by one.',
  runs: 'keys',
  execute: (context, [, key = '']) => increment(context, key, -1),
};

/** redis.io/commands/decrby */
const decrby: Command = {
  ...incrby,
  name: 'decrby',
  since: '1.0.0',
  summary: 'Decrements the integer value of a key by a number.',
  arguments: [KEY, { name: 'decrement', type: 'integer' }],
  runs: 'keys',
  execute(context, [, key = '', amount = '']) {
    const subtracted = parseInteger(amount);
    if (subtracted === undefined) return NOT_AN_INTEGER;
    // The smallest 64-bit integer can't be negated.
    const added = addIntegers(0, -subtracted);
    if (added === undefined) return error('ERR decrement would overflow');
    return increment(context, key, added);
  },
};

/** Increments the value of a key and keeps its expiry. A missing key counts as 0. */
function increment({ keyspace, db }: KeyContext, key: ByteString, added: number | bigint): Reply {
  const lease = keyspace.find(db, key);
  if (isCollection(lease)) return WRONG_TYPE;
  const value = parseInteger(lease?.value ?? '0');
  if (value === undefined) return NOT_AN_INTEGER;
  const sum = addIntegers(value, added);
  if (sum === undefined) return error('ERR increment or decrement would overflow');
  keyspace.putKeepingExpiry(db, key, String(sum), true);
  return integer(sum);
}

/** redis.io/commands/incrbyfloat */
const incrbyfloat: Command = {
  ...incrby,
  name: 'incrbyfloat',
  since: '2.6.0',
  summary: 'Increments the floating-point value of a key by a number.',
  arguments: [KEY, { name: 'increment', type: 'double' }],
  runs: 'keys',
  execute({ keyspace, db, meter }, [, key = '', amount = '']) {
    const lease = keyspace.find(db, key);
    if (isCollection(lease)) return WRONG_TYPE;
    const value = parseLongDouble(lease?.value ?? '0', meter);
    const added = parseLongDouble(amount, meter);
    if (value === undefined || added === undefined) return NOT_A_FLOAT;
    const sum = addLongDoubles(value, added);
    if (typeof sum !== 'string') return sum;
    keyspace.putKeepingExpiry(db, key, sum, true);
    return bulk(sum);
  },
};

/** redis.io/commands/digest. The arguments of IFDEQ and IFDNE are such digests. */
const digest: Command = {
  name: 'digest',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'string',
  since: '8.4.0',
  summary: 'Returns the XXH3 hash of the value of a key as 16 hexadecimal digits.',
  complexity: 'O(N), where N is the length of the value',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db, meter }, args) {
    const lease = keyspace.read(db, args[1] ?? '');
    if (isCollection(lease)) return WRONG_TYPE;
    return lease === undefined ? NULL : bulk(digestOf(lease.value, meter));
  },
};

const NOT_A_STRING = error('ERR Key should be of string type if conditions are specified');

/** redis.io/commands/delex */
const delex: KeyCommand = {
  name: 'delex',
  arity: -2,
  flags: ['write', 'fast'],
  namesOwner: 'always',
  keys: ONE_KEY,
  keyUse: 'RM delete',
  purpose: (args) => (args.length === 2 ? 'delete' : 'edit'),
  group: 'string',
  since: '8.4.0',
  summary: 'Deletes a key if its value meets a condition. Use IFEQ to release a lock safely.',
  complexity: 'O(1), or O(N) for IFDEQ and IFDNE, where N is the length of the value',
  arguments: [KEY, optionalChoice('condition', COMPARISONS)],
  runs: 'keys',
  execute({ keyspace, db, meter }, args) {
    const [, key = '', option = '', compared = ''] = args;
    if (args.length === 2) return keyspace.delete(db, key) ? ONE : ZERO;
    if (args.length !== 4) return wrongArity('delex');
    const lease = keyspace.find(db, key);
    if (lease === undefined) return ZERO;
    if (isCollection(lease)) return NOT_A_STRING;
    const condition = asciiUpper(option);
    if (!isComparison(condition)) {
      return error('ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE');
    }
    const met = compare(lease.value, { condition, compared }, meter);
    if (typeof met !== 'boolean') return met;
    return met && keyspace.delete(db, key) ? ONE : ZERO;
  },
};

/** valkey.io/commands/delifeq */
const delifeq: KeyCommand = {
  name: 'delifeq',
  arity: 3,
  flags: ['write'],
  namesOwner: 'always',
  keys: ONE_KEY,
  keyUse: 'RM delete',
  purpose: 'edit',
  group: 'string',
  since: 'valkey 9.0.0',
  summary: 'Deletes a key if it has the given value. Use it to release a lock safely.',
  complexity: 'O(1)',
  arguments: [KEY, VALUE],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    const [, key = '', value = ''] = args;
    const lease = keyspace.find(db, key);
    if (isCollection(lease)) return WRONG_TYPE;
    return lease?.value === value && keyspace.delete(db, key) ? ONE : ZERO;
  },
};

export const stringCommands: readonly Command[] = [
  set,
  setnx,
  setex,
  psetex,
  get,
  getex,
  getdel,
  getset,
  mget,
  mset,
  msetnx,
  msetex,
  strlen,
  append,
  getrange,
  substr,
  incr,
  incrby,
  incrbyfloat,
  decr,
  decrby,
  digest,
  delex,
  delifeq,
];
