import { asciiLower, asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { Glob } from '../../base/glob.ts';
import { limits } from '../../base/limits.ts';
import { type Meter, stepsPerKey } from '../../base/meter.ts';
import { Prng } from '../../base/prng.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import type { Lease } from '../../keyspace/lease.ts';
import type { ScanStep } from '../../keyspace/overlay.ts';
import {
  array,
  bulk,
  bulks,
  type ErrorReply,
  error,
  integer,
  NULL,
  OK,
  ONE,
  ownError,
  type Reply,
  simple,
  WRONG_TYPE,
  ZERO,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { collectionEncoding } from '../collections/collections.ts';
import {
  ALL_KEYS,
  type Command,
  containerOf,
  FLUSH_MODE,
  KEY,
  KEYS,
  mergeArrays,
  mergeSum,
  NEW_KEY,
  NO_KEYS,
  ONE_KEY,
  SUBCOMMAND_KEY,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { fenceEarlierTokens } from '../locks/fence.ts';

/** redis.io/commands/del */
const del: Command = {
  name: 'del',
  arity: -2,
  flags: ['write'],
  keys: ALL_KEYS,
  keyUse: 'RM delete',
  tips: ['request_policy:multi_shard', 'response_policy:agg_sum'],
  purpose: 'delete',
  group: 'generic',
  since: '1.0.0',
  summary: 'Deletes one or more keys. Releases locks without checking their owners.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [KEYS],
  runs: 'keys',
  execute({ keyspace, db, meter }, args) {
    let count = 0;
    for (let at = 1; at < args.length; at += 1) {
      meter.step(stepsPerKey);
      if (keyspace.delete(db, args[at] ?? '')) count += 1;
    }
    return integer(count);
  },
};

/** redis.io/commands/unlink */
const unlink: Command = {
  ...del,
  name: 'unlink',
  flags: ['write', 'fast'],
  since: '4.0.0',
  summary: 'Deletes one or more keys. Same as DEL.',
};

/** redis.io/commands/exists */
const exists: Command = {
  name: 'exists',
  arity: -2,
  flags: ['readonly', 'fast'],
  keys: ALL_KEYS,
  keyUse: 'RO',
  tips: ['request_policy:multi_shard', 'response_policy:agg_sum'],
  purpose: 'probe',
  group: 'generic',
  since: '1.0.0',
  summary: 'Returns how many of the given keys exist.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [KEYS],
  runs: 'keys',
  execute: (context, args) => countKeys(context, args, 'inspect'),
};

/** redis.io/commands/touch */
const touch: Command = {
  name: 'touch',
  arity: -2,
  flags: ['readonly', 'fast'],
  keys: ALL_KEYS,
  keyUse: 'RO',
  tips: ['request_policy:multi_shard', 'response_policy:agg_sum'],
  group: 'generic',
  since: '3.2.1',
  summary: 'Resets the idle time of keys and returns how many of them exist.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [KEYS],
  runs: 'keys',
  execute: (context, args) => countKeys(context, args, 'touch'),
};

/** Counts the keys that exist. As in Redis, a key that is given twice counts twice. */
function countKeys(
  { keyspace, db, meter }: KeyContext,
  args: readonly ByteString[],
  lookup: 'touch' | 'inspect',
): Reply {
  let count = 0;
  for (let at = 1; at < args.length; at += 1) {
    meter.step(stepsPerKey);
    const key = args[at] ?? '';
    if (keyspace[lookup](db, key) !== undefined) count += 1;
  }
  return integer(count);
}

/** redis.io/commands/type */
const type: Command = {
  name: 'type',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RO',
  group: 'generic',
  since: '1.0.0',
  summary: 'Returns the type of a key: string, hash, list, set, zset, holders, or none if missing.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: ({ keyspace, db }, [, key = '']) => simple(keyspace.inspect(db, key)?.type ?? 'none'),
};

const NO_SUCH_KEY = error('ERR no such key');

/** redis.io/commands/rename. The new key gets a new token. */
const rename: Command = {
  name: 'rename',
  arity: 3,
  flags: ['write'],
  keys: { first: 1, last: 2, step: 1 },
  keyUse: ['RW access delete', 'OW update'],
  purpose: 'edit',
  group: 'generic',
  since: '1.0.0',
  summary: 'Renames a key and overwrites the destination.',
  complexity: 'O(1)',
  arguments: [KEY, NEW_KEY],
  runs: 'keys',
  execute({ keyspace, db }, [, key = '', newKey = '']) {
    const lease = keyspace.find(db, key);
    if (lease === undefined) return NO_SUCH_KEY;
    // The tokens of its holders may be smaller than one that the new key has already had.
    if (lease.type === 'holders') return WRONG_TYPE;
    if (newKey === key) return OK;
    keyspace.rename(lease, newKey);
    return OK;
  },
};

/** redis.io/commands/renamenx */
const renamenx: Command = {
  ...rename,
  name: 'renamenx',
  flags: ['write', 'fast'],
  keyUse: ['RW access delete', 'OW insert'],
  since: '1.0.0',
  summary: "Renames a key if the destination doesn't exist.",
  runs: 'keys',
  execute({ keyspace, db }, [, key = '', newKey = '']) {
    const lease = keyspace.find(db, key);
    if (lease === undefined) return NO_SUCH_KEY;
    // The tokens of its holders may be smaller than one that the new key has already had.
    if (lease.type === 'holders') return WRONG_TYPE;
    if (keyspace.find(db, newKey) !== undefined) return ZERO;
    keyspace.rename(lease, newKey);
    return ONE;
  },
};

/** redis.io/commands/randomkey */
export const randomkey: Command = {
  name: 'randomkey',
  arity: 1,
  flags: ['readonly'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output'],
  group: 'generic',
  since: '1.0.0',
  summary: 'Returns a random key from the database.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'every',
  execute({ keyspace, db, server, meter }) {
    const size = keyspace.size(db);
    if (size === 0) return NULL;
    const position = 1 + new Prng(server.randomSeed()).below(size);
    const [lease] = keyspace.scan(db, { position, count: 1, meter }).leases;
    if (lease !== undefined) return bulk(lease.key);
    // `scan` only finds committed keys, and the key at this position may have been deleted since.
    for (const { key } of keyspace.leases(db, meter)) return bulk(key);
    return NULL;
  },
  // `merge` has no random number generator. But the keys were chosen at random, so the sum of their
  // bytes can select one of them.
  merge(replies) {
    const found = replies.filter((reply) => reply.kind === 'bulk');
    let sum = 0;
    for (const { value } of found) {
      for (let at = 0; at < value.length; at += 1) sum += value.charCodeAt(at);
    }
    return found[sum % found.length] ?? NULL;
  },
};

/** redis.io/commands/keys */
export const keys: Command = {
  name: 'keys',
  arity: 2,
  flags: ['readonly'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output_order'],
  group: 'generic',
  since: '1.0.0',
  summary: 'Returns all keys that match a pattern.',
  complexity: 'O(N), where N is the number of keys in the database',
  arguments: [{ name: 'pattern', type: 'pattern' }],
  runs: 'every',
  execute({ keyspace, db, meter }, [, pattern = '']) {
    const matching = filterByPattern(keyspace.leases(db, meter), ({ key }) => key, pattern, meter);
    return 'kind' in matching ? matching : bulks(matching.map(({ key }) => key));
  },
  merge: mergeArrays,
};

/** Returns the keys or elements whose names match a pattern. */
export function filterByPattern<Item>(
  items: Iterable<Item>,
  nameOf: (item: Item) => ByteString,
  pattern: ByteString,
  meter: Meter,
): readonly Item[] | ErrorReply {
  const glob = new Glob(pattern, { meter });
  const matching: Item[] = [];
  for (const item of items) {
    // As in Redis, `*` also matches the empty key.
    if (pattern === '*' || glob.matches(nameOf(item), meter)) matching.push(item);
    if (glob.gaveUp)
      return ownError('time', 'ERR matching a long key against this pattern takes too long');
  }
  return matching;
}

/**
 * redis.io/commands/scan. The command only knows the position in one partition. `cursorPartition`
 * and `cursorReply` convert between this position and the client's cursor.
 */
const scan: Command = {
  name: 'scan',
  arity: -2,
  flags: ['readonly'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output', 'request_policy:special'],
  group: 'generic',
  since: '2.8.0',
  summary: 'Iterates over the keys in the database.',
  complexity: 'O(N), where N is the number of keys examined',
  arguments: [
    { name: 'cursor', type: 'integer' },
    { name: 'pattern', type: 'pattern', token: 'MATCH', optional: true },
    { name: 'count', type: 'integer', token: 'COUNT', optional: true },
    { name: 'type', type: 'string', token: 'TYPE', optional: true },
  ],
  runs: 'cursor',
  execute(context, [, cursor = '', ...options]) {
    const step = scanLeases(context, cursor, options);
    if ('kind' in step) return step;
    return array([bulk(String(step.position)), bulks(step.leases.map(({ key }) => key))]);
  },
};

/**
 * Finds the next leases for SCAN or KLOCKS.
 *
 * @param source if given, returns the first matching leases from it, and nothing more
 */
export function scanLeases(
  { keyspace, db, meter }: KeyContext,
  cursor: ByteString,
  options: readonly ByteString[],
  source?: Iterable<Lease>,
): ScanStep | ErrorReply {
  const position = parseCursor(cursor);
  if (position === undefined) return INVALID_CURSOR;
  const parsed = parseScanOptions(options, { allowsType: true });
  if ('kind' in parsed) return parsed;
  const count = Math.min(parsed.count, limits.scanCountMax);
  const step = source
    ? { position: 0, leases: source }
    : keyspace.scan(db, { position, count, meter });
  const matching = filterByPattern(step.leases, ({ key }) => key, parsed.pattern, meter);
  if ('kind' in matching) return matching;
  // For TYPE, Redis looks up each key, and INFO counts these lookups as hits.
  if (parsed.type !== undefined) keyspace.counts.hitCount += matching.length;
  const leases = matching.filter(({ type }) => type === (parsed.type ?? type));
  return { position: step.position, leases: source ? leases.slice(0, count) : leases };
}

export const INVALID_CURSOR = error('ERR invalid cursor');

const cursorMax = 2n ** 64n - 1n;

/** Parses an unsigned 64-bit integer like `strtoul`: '' is 0, and signs are allowed. */
export function parseCursor(text: ByteString): number | undefined {
  if (text === '') return 0;
  if (!/^[+-]?[0-9]+$/.test(text)) return undefined;
  const value = BigInt(text.replace(/^[+-]/, ''));
  if (value > cursorMax) return undefined;
  const position = text.startsWith('-') && value > 0n ? cursorMax : value;
  return Math.min(Number(position), Number.MAX_SAFE_INTEGER);
}

interface ScanOptions {
  count: number;
  pattern: ByteString;
  /** In lower case. */
  type: ByteString | undefined;
}

export function parseScanOptions(
  args: readonly ByteString[],
  { allowsType }: { readonly allowsType: boolean },
): ScanOptions | ErrorReply {
  const options: ScanOptions = { count: 10, pattern: '*', type: undefined };
  for (let at = 0; at < args.length; at += 2) {
    const value = args[at + 1];
    if (value === undefined) return SYNTAX_ERROR;
    switch (asciiUpper(args[at] ?? '')) {
      case 'COUNT': {
        const count = parseInteger(value);
        if (count === undefined) return NOT_AN_INTEGER;
        if (count < 1) return SYNTAX_ERROR;
        options.count = Number(count);
        break;
      }
      case 'MATCH':
        options.pattern = value;
        break;
      case 'TYPE':
        if (!allowsType) return SYNTAX_ERROR;
        options.type = asciiLower(value);
        break;
      default:
        return SYNTAX_ERROR;
    }
  }
  return options;
}

/*
 * SCAN visits the partitions one after another. The client's cursor is
 * `position * partitionCount + partition`. It is 0 at the start and at the end.
 */

interface CursorPlace {
  /** Counts from 0. */
  readonly partition: number;
  /** The arguments for the partition: its position replaces the client's cursor. */
  readonly args: readonly ByteString[];
}

/** Finds the partition where a SCAN continues. The command itself rejects invalid cursors. */
export function cursorPartition(args: readonly ByteString[], partitionCount: number): CursorPlace {
  const [name = '', cursor = '', ...rest] = args;
  if (partitionCount === 1 || !/^[0-9]{1,15}$/.test(cursor)) return { partition: 0, args };
  const value = Number(cursor);
  const partition = value % partitionCount;
  const position = Math.floor(value / partitionCount);
  return { partition, args: [name, String(position), ...rest] };
}

/** Replaces the position in a partition's reply with the client's cursor. */
export function cursorReply(reply: Reply, partition: number, partitionCount: number): Reply {
  if (partitionCount === 1 || reply.kind !== 'array') return reply;
  const [cursor, ...rest] = reply.items;
  if (cursor?.kind !== 'bulk') return reply;
  const position = Number(cursor.value);
  const isLast = partition === partitionCount - 1;
  let next = position * partitionCount + partition;
  // The partition is finished: continue at the start of the next one.
  if (position === 0) next = isLast ? 0 : partition + 1;
  return array([bulk(String(next)), ...rest]);
}

/** redis.io/commands/dbsize */
export const dbsize: Command = {
  name: 'dbsize',
  arity: 1,
  flags: ['readonly', 'fast'],
  keys: NO_KEYS,
  group: 'server',
  since: '1.0.0',
  summary: 'Returns the number of keys in the database.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'every',
  execute: ({ keyspace, db }) => integer(keyspace.size(db)),
  merge: mergeSum,
};

/** redis.io/commands/flushall */
const flushall: Command = {
  name: 'flushall',
  arity: -1,
  flags: ['write'],
  keys: NO_KEYS,
  group: 'server',
  since: '1.0.0',
  summary: 'Deletes all keys in all databases.',
  complexity: 'O(N), where N is the number of keys',
  arguments: [FLUSH_MODE],
  runs: 'every',
  execute(context, args) {
    const { databaseCount } = context.keyspace.committed;
    return flush(
      context,
      args,
      Array.from({ length: databaseCount }, (_, db) => db),
    );
  },
  merge: ([reply = OK]) => reply,
};

/** redis.io/commands/flushdb */
const flushdb: Command = {
  ...flushall,
  name: 'flushdb',
  since: '1.0.0',
  summary: 'Deletes all keys in the database.',
  runs: 'every',
  execute: (context, args) => flush(context, args, [context.db]),
};

/** ASYNC and SYNC behave identically: the server replies once the keys are deleted. */
function flush(
  context: KeyContext,
  [, mode = 'SYNC', ...more]: readonly ByteString[],
  databases: readonly number[],
): Reply {
  if (more.length > 0 || !['ASYNC', 'SYNC'].includes(asciiUpper(mode))) return SYNTAX_ERROR;
  const { keyspace, meter } = context;
  for (const each of databases) {
    for (const db of [each, keyspace.committed.hiddenDatabaseOf(each)]) {
      if (keyspace.size(db) > 0) keyspace.flush(db, meter);
    }
  }
  fenceEarlierTokens(context, databases);
  return OK;
}

/**
 * redis.io/commands/object-encoding. Returns the encoding that Redis would choose for a new key
 * with this value.
 */
const objectEncoding: Command = {
  name: 'object|encoding',
  arity: 3,
  flags: ['readonly'],
  keys: SUBCOMMAND_KEY,
  keyUse: 'RO',
  tips: ['nondeterministic_output'],
  group: 'generic',
  since: '2.2.3',
  summary: 'Returns the encoding that Redis would use for a value, such as embstr or listpack.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute({ keyspace, db, meter }, [, , key = '']) {
    const lease = keyspace.inspect(db, key);
    if (lease === undefined) return NULL;
    if (lease.type === 'holders') return bulk('raw');
    if (lease.type !== 'string')
      return bulk(collectionEncoding(lease.type, collectionOf(lease, meter)));
    if (parseInteger(lease.value) !== undefined) return bulk('int');
    return bulk(lease.value.length <= embstrBytesMax ? 'embstr' : 'raw');
  },
};

/** `OBJ_ENCODING_EMBSTR_SIZE_LIMIT` in Redis. */
const embstrBytesMax = 44;

/** redis.io/commands/object-freq */
const objectFreq: Command = {
  ...objectEncoding,
  name: 'object|freq',
  since: '4.0.0',
  summary: 'Returns an error: Fencepost does not track how often keys are used.',
  runs: 'keys',
  execute: ({ keyspace, db }, [, , key = '']) =>
    keyspace.inspect(db, key) === undefined ? NULL : FREQUENCY_NOT_TRACKED,
};

const FREQUENCY_NOT_TRACKED = error(
  'ERR An LFU maxmemory policy is not selected, access frequency not tracked. ' +
    'Please note that when switching between policies at runtime LRU and LFU data will take ' +
    'some time to adjust.',
);

/** redis.io/commands/object-idletime */
const objectIdletime: Command = {
  ...objectEncoding,
  name: 'object|idletime',
  since: '2.2.3',
  summary: 'Returns the number of seconds since a key was last read or written.',
  runs: 'keys',
  execute({ keyspace, db }, [, , key = '']) {
    const lease = keyspace.inspect(db, key);
    return lease === undefined ? NULL : integer(keyspace.idleSeconds(db, key));
  },
};

/** redis.io/commands/object-refcount */
const objectRefcount: Command = {
  ...objectEncoding,
  name: 'object|refcount',
  since: '2.2.3',
  summary: 'Returns 1, because values are never shared between keys.',
  runs: 'keys',
  execute: ({ keyspace, db }, [, , key = '']) =>
    keyspace.inspect(db, key) === undefined ? NULL : ONE,
};

/** redis.io/commands/object */
const object = containerOf(
  {
    name: 'object',
    group: 'generic',
    since: '2.2.3',
    summary: 'Returns details about the value of a key.',
  },
  [objectEncoding, objectFreq, objectIdletime, objectRefcount],
);

export const keyCommands: readonly Command[] = [
  del,
  unlink,
  exists,
  touch,
  type,
  rename,
  renamenx,
  randomkey,
  keys,
  scan,
  dbsize,
  flushall,
  flushdb,
  object,
];
