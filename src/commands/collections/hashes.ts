import type { ByteString } from '../../base/byte-string.ts';
import type { Element } from '../../keyspace/collections/element.ts';
import { findField } from '../../keyspace/collections/packed-hash.ts';
import type { Lease } from '../../keyspace/lease.ts';
import {
  array,
  bulk,
  bulkOrNull,
  bulks,
  type ErrorReply,
  error,
  integer,
  OK,
  ONE,
  type Reply,
  WRONG_TYPE,
  ZERO,
} from '../../resp/reply.ts';
import { addIntegers, NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import {
  type Command,
  FIELD,
  FIELDS,
  FIELDS_AND_VALUES,
  KEY,
  type KeyCommand,
  ONE_KEY,
  word,
  wrongArity,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { addLongDoubles, NOT_A_FLOAT, parseLongDouble } from '../keys/long-double.ts';
import { allowToFinish, changeCollection, readCollection, storeField } from './collections.ts';
import { randomElements, SCAN_ARGUMENTS, scanElements } from './element-sampling.ts';

/** redis.io/commands/hset */
const hset: Command = {
  name: 'hset',
  arity: -4,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  group: 'hash',
  since: '2.0.0',
  summary: 'Sets the values of fields in a hash, and returns the number of new fields.',
  complexity: 'O(log N) for each field, where N is the size of the hash',
  arguments: [KEY, FIELDS_AND_VALUES],
  runs: 'keys',
  execute: (context, args) => setFields(context, args, 'hset') ?? wrongArity('hset'),
};

/** redis.io/commands/hmset */
const hmset: Command = {
  ...hset,
  name: 'hmset',
  summary: 'Sets the values of fields in a hash. Same as HSET, but returns OK.',
  runs: 'keys',
  execute: (context, args) => setFields(context, args, 'hmset') ?? wrongArity('hmset'),
};

/** Returns undefined if the last field has no value. */
function setFields(
  context: KeyContext,
  args: readonly ByteString[],
  command: 'hset' | 'hmset',
): Reply | undefined {
  if (args.length % 2 === 1) return undefined;
  return changeCollection(context, args[1] ?? '', 'hash', (hash) => {
    const sizeBefore = hash.size;
    for (let at = 2; at < args.length; at += 2) {
      hash.set(args[at] ?? '', args[at + 1] ?? '');
    }
    return command === 'hset' ? integer(hash.size - sizeBefore) : OK;
  });
}

/** redis.io/commands/hsetnx */
const hsetnx: Command = {
  ...hset,
  name: 'hsetnx',
  arity: 4,
  keyUse: 'RW insert',
  summary: "Sets the value of a field in a hash if the field doesn't exist.",
  arguments: [KEY, FIELD, { name: 'value', type: 'string' }],
  runs: 'keys',
  execute(context, [, key = '', name = '', value = '']) {
    const hash = context.keyspace.find(context.db, key);
    const stored = fieldOf(context, hash, name);
    if (typeof stored === 'object') return stored;
    if (stored !== undefined) return ZERO;
    return storeField(context, key, hash, { name, value, isCounter: false }) ?? ONE;
  },
};

/** redis.io/commands/hget */
const hget: Command = {
  name: 'hget',
  arity: 3,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'hash',
  since: '2.0.0',
  summary: 'Returns the value of a field in a hash.',
  complexity: 'O(log N), where N is the size of the hash',
  arguments: [KEY, FIELD],
  runs: 'keys',
  execute: readingField(bulkOrNull),
};

/** Returns the function of a command that reads one field. */
function readingField(replyOf: (value: ByteString | undefined) => Reply): KeyCommand['execute'] {
  return (context, args) => {
    const hash = context.keyspace.read(context.db, args[1] ?? '');
    const value = fieldOf(context, hash, args[2] ?? '');
    return typeof value === 'object' ? value : replyOf(value);
  };
}

function fieldOf(
  context: KeyContext,
  lease: Lease | undefined,
  name: ByteString,
): ByteString | ErrorReply | undefined {
  allowToFinish(context);
  if (lease === undefined) return undefined;
  return lease.type === 'hash' ? findField(lease, name, context.meter) : WRONG_TYPE;
}

/** redis.io/commands/hmget */
const hmget: Command = {
  name: 'hmget',
  arity: -3,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'hash',
  since: '2.0.0',
  summary: 'Returns the values of one or more fields in a hash.',
  complexity: 'O(log N) for each field, where N is the size of the hash',
  arguments: [KEY, FIELDS],
  runs: 'keys',
  execute: (context, [, key = '', ...fields]) =>
    readCollection(context, key, 'hash', (hash) => {
      context.meter.step(fields.length);
      return array(fields.map((field) => bulkOrNull(hash.find(field)?.value)));
    }),
};

/** redis.io/commands/hexists */
const hexists: Command = {
  ...hget,
  name: 'hexists',
  keyUse: 'RO',
  since: '2.0.0',
  summary: 'Returns 1 if a hash has a field, and otherwise 0.',
  runs: 'keys',
  execute: readingField((value) => (value === undefined ? ZERO : ONE)),
};

/** redis.io/commands/hstrlen */
const hstrlen: Command = {
  ...hexists,
  name: 'hstrlen',
  since: '3.2.0',
  summary: 'Returns the length of the value of a field in a hash.',
  runs: 'keys',
  execute: readingField((value) => integer(value?.length ?? 0)),
};

/** redis.io/commands/hincrby */
const hincrby: Command = {
  name: 'hincrby',
  arity: 4,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  group: 'hash',
  since: '2.0.0',
  summary: 'Increments the integer value of a field in a hash by a number.',
  complexity: 'O(log N), where N is the size of the hash',
  arguments: [KEY, FIELD, { name: 'increment', type: 'integer' }],
  runs: 'keys',
  execute(context, args) {
    const key = args[1] ?? '';
    const name = args[2] ?? '';
    const added = parseInteger(args[3] ?? '');
    if (added === undefined) return NOT_AN_INTEGER;
    const hash = context.keyspace.find(context.db, key);
    const stored = fieldOf(context, hash, name);
    if (typeof stored === 'object') return stored;
    const value = parseInteger(stored ?? '0');
    if (value === undefined) return NOT_A_HASH_INTEGER;
    const sum = addIntegers(value, added);
    if (sum === undefined) return OVERFLOW;
    if (added < 0) context.keyspace.noteDecrement(key);
    const change = { name, value: String(sum), isCounter: true };
    return storeField(context, key, hash, change) ?? integer(sum);
  },
};

const NOT_A_HASH_INTEGER = error('ERR hash value is not an integer');

const OVERFLOW = error('ERR increment or decrement would overflow');

/** redis.io/commands/hincrbyfloat */
const hincrbyfloat: Command = {
  ...hincrby,
  name: 'hincrbyfloat',
  since: '2.6.0',
  summary: 'Increments the floating-point value of a field in a hash by a number.',
  arguments: [KEY, FIELD, { name: 'increment', type: 'double' }],
  runs: 'keys',
  execute(context, [, key = '', field = '', amount = '']) {
    const added = parseLongDouble(amount, context.meter);
    if (added === undefined) return NOT_A_FLOAT;
    if (added === 'infinite') return error('ERR value is NaN or Infinity');
    return changeCollection(context, key, 'hash', (hash) => {
      const value = parseLongDouble(hash.find(field)?.value ?? '0', context.meter);
      if (value === undefined) return error('ERR hash value is not a float');
      const sum = addLongDoubles(value, added);
      if (typeof sum !== 'string') return sum;
      hash.set(field, sum);
      hash.isCounter = true;
      return bulk(sum);
    });
  },
};

/** redis.io/commands/hdel */
const hdel: Command = {
  name: 'hdel',
  arity: -3,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'hash',
  since: '2.0.0',
  summary: 'Deletes fields of a hash. Deleting the last field releases the lock.',
  complexity: 'O(log N) for each field, where N is the size of the hash',
  arguments: [KEY, FIELDS],
  runs: 'keys',
  execute: (context, [, key = '', ...fields]) =>
    changeCollection(context, key, 'hash', (hash) => integer(hash.deleteAll(fields))),
};

/** redis.io/commands/hlen */
const hlen: Command = {
  name: 'hlen',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RO',
  group: 'hash',
  since: '2.0.0',
  summary: 'Returns the number of fields in a hash.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readCollection(context, key, 'hash', (hash) => integer(hash.size)),
};

/** redis.io/commands/hkeys */
const hkeys: Command = {
  name: 'hkeys',
  arity: 2,
  flags: ['readonly'],
  keys: ONE_KEY,
  tips: ['nondeterministic_output_order'],
  group: 'hash',
  since: '2.0.0',
  summary: 'Returns all fields of a hash.',
  complexity: 'O(N), where N is the size of the hash',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readFields(context, key, (fields) => bulks(fields.map(({ name }) => name))),
};

/** redis.io/commands/hvals */
const hvals: Command = {
  ...hkeys,
  name: 'hvals',
  summary: 'Returns all values in a hash.',
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readFields(context, key, (fields) => bulks(fields.map(({ value }) => value))),
};

/** redis.io/commands/hgetall */
const hgetall: Command = {
  ...hkeys,
  name: 'hgetall',
  summary: 'Returns all fields of a hash and their values.',
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readFields(context, key, (fields) => ({
      kind: 'map',
      entries: fields.map(({ name, value }) => [bulk(name), bulk(value)] as const),
    })),
};

function readFields(
  context: KeyContext,
  key: ByteString,
  read: (fields: readonly Element[]) => Reply,
): Reply {
  return readCollection(context, key, 'hash', (hash) => {
    context.meter.step(hash.size);
    return read(hash.slice());
  });
}

/** redis.io/commands/hscan */
const hscan: Command = {
  name: 'hscan',
  arity: -3,
  flags: ['readonly'],
  keys: ONE_KEY,
  tips: ['nondeterministic_output'],
  group: 'hash',
  since: '2.8.0',
  summary: 'Iterates over the fields of a hash and their values.',
  complexity: 'O(log N + M), where N is the size of the hash and M the count',
  arguments: SCAN_ARGUMENTS,
  runs: 'keys',
  execute: (context, args) => scanElements(context, args, 'hash'),
};

/** redis.io/commands/hrandfield */
const hrandfield: Command = {
  ...hscan,
  name: 'hrandfield',
  arity: -2,
  since: '6.2.0',
  summary: 'Returns random fields of a hash. With a negative count, fields may repeat.',
  complexity: 'O(log N) for each field, where N is the size of the hash',
  arguments: [
    KEY,
    {
      name: 'options',
      type: 'block',
      optional: true,
      arguments: [
        { name: 'count', type: 'integer' },
        { ...word('WITHVALUES'), optional: true },
      ],
    },
  ],
  runs: 'keys',
  execute: (context, args) => randomElements(context, args, 'hash'),
};

export const hashCommands: readonly Command[] = [
  hset,
  hmset,
  hsetnx,
  hget,
  hmget,
  hexists,
  hstrlen,
  hincrby,
  hincrbyfloat,
  hdel,
  hlen,
  hkeys,
  hvals,
  hgetall,
  hscan,
  hrandfield,
];
