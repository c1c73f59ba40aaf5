import type { ByteString } from '../base/byte-string.ts';
import type { Collection } from '../keyspace/collection.ts';
import {
  array,
  bulk,
  bulkOrNull,
  bulks,
  type ErrorReply,
  error,
  integer,
  NULL,
  NULL_ARRAY,
  OK,
  type Reply,
} from '../resp/reply.ts';
import { int64Max, NOT_AN_INTEGER, parseInteger } from './arguments.ts';
import { changeCollection, readCollection } from './collections.ts';
import { type ArgumentDoc, type Command, KEY, KEYS, ONE_KEY, wrongArity } from './command.ts';
import type { KeyContext } from './context.ts';
import { parseScore } from './score-ranges.ts';

const ELEMENT: ArgumentDoc = { name: 'element', type: 'string' };

const COUNT: ArgumentDoc = { name: 'count', type: 'integer' };

/** redis.io/commands/rpush */
const rpush: Command = {
  name: 'rpush',
  arity: -3,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW insert',
  group: 'list',
  since: '1.0.0',
  summary: 'Appends elements to a list, and returns its new length.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY, { ...ELEMENT, multiple: true }],
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'tail', creates: true }),
};

/** redis.io/commands/lpush */
const lpush: Command = {
  ...rpush,
  name: 'lpush',
  summary: 'Prepends elements to a list one after the other, and returns its new length.',
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'head', creates: true }),
};

/** redis.io/commands/rpushx */
const rpushx: Command = {
  ...rpush,
  name: 'rpushx',
  since: '2.2.0',
  summary: 'Appends elements to a list only if it exists, and returns its new length.',
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'tail', creates: false }),
};

/** redis.io/commands/lpushx */
const lpushx: Command = {
  ...rpushx,
  name: 'lpushx',
  summary: 'Prepends elements to a list only if it exists, and returns its new length.',
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'head', creates: false }),
};

interface PushOptions {
  readonly end: 'head' | 'tail';
  /** Whether the command creates a missing list. */
  readonly creates: boolean;
}

function push(
  context: KeyContext,
  [, key = '', ...elements]: readonly ByteString[],
  { end, creates }: PushOptions,
): Reply {
  return changeCollection(context, key, 'list', (list) => {
    if (list.size === 0 && !creates) return integer(0);
    for (const element of elements) list.insert(end === 'head' ? 0 : list.size, element);
    return integer(list.size);
  });
}

/** redis.io/commands/lpop */
const lpop: Command = {
  name: 'lpop',
  arity: -2,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW access delete',
  group: 'list',
  since: '1.0.0',
  summary: 'Removes and returns the first elements of a list. Emptying the list releases the lock.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY, { ...COUNT, optional: true }],
  runs: 'keys',
  execute: (context, args) => pop(context, args, 'lpop'),
};

/** redis.io/commands/rpop */
const rpop: Command = {
  ...lpop,
  name: 'rpop',
  summary: 'Removes and returns the last elements of a list. Emptying the list releases the lock.',
  runs: 'keys',
  execute: (context, args) => pop(context, args, 'rpop'),
};

function pop(context: KeyContext, args: readonly ByteString[], command: 'lpop' | 'rpop'): Reply {
  const [, key = '', countText] = args;
  if (args.length > 3) return wrongArity(command);
  const hasCount = countText !== undefined;
  const countMax = hasCount ? parseInteger(countText) : 1;
  if (countMax === undefined || countMax < 0) return NOT_POSITIVE;
  return changeCollection(context, key, 'list', (list) => {
    if (list.size === 0) return hasCount ? NULL_ARRAY : NULL;
    const count = Math.min(Number(countMax), list.size);
    const start = command === 'lpop' ? 0 : list.size - count;
    const removed = list.slice(start, start + count).map(({ value }) => value);
    if (command === 'rpop') removed.reverse();
    list.deleteRange(start, start + count);
    return hasCount ? bulks(removed) : bulkOrNull(removed[0]);
  });
}

const NOT_POSITIVE = error('ERR value is out of range, must be positive');

/** redis.io/commands/blpop */
const blpop: Command = {
  name: 'blpop',
  arity: -3,
  flags: ['write', 'noscript', 'blocking'],
  keys: { first: 1, last: -2, step: 1 },
  keyUse: 'RW access delete',
  group: 'list',
  since: '2.0.0',
  summary: 'Removes and returns the first element of a list. Waits if all lists are empty.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEYS, { name: 'timeout', type: 'double' }],
  wait: { msMaxOf: findTimeoutMs, canRun: (lease) => lease?.type === 'list' },
  runs: 'keys',
  execute: (context, args) => popFirst(context, args, 'lpop'),
};

/** redis.io/commands/brpop */
const brpop: Command = {
  ...blpop,
  name: 'brpop',
  summary: 'Removes and returns the last element of a list. Waits if all lists are empty.',
  runs: 'keys',
  execute: (context, args) => popFirst(context, args, 'rpop'),
};

/**
 * Removes an element from the first list that isn't empty. While the client waits, its keys may get
 * values of other types, which it ignores.
 */
function popFirst(
  context: KeyContext,
  args: readonly ByteString[],
  command: 'lpop' | 'rpop',
): Reply {
  const refusal = refuseTimeout(args.at(-1) ?? '');
  if (refusal !== undefined) return refusal;
  for (const key of args.slice(1, -1)) {
    const reply = pop(context, [command, key], command);
    if (reply.kind === 'bulk') return array([bulk(key), reply]);
    if (reply.kind === 'error' && !context.session.isWaiting) return reply;
  }
  return NULL_ARRAY;
}

/** Returns the timeout in ms. A timeout of 0 never ends. */
function findTimeoutMs(args: readonly ByteString[]): number | undefined {
  const text = args.at(-1) ?? '';
  if (refuseTimeout(text) !== undefined) return undefined;
  return Math.ceil((parseScore(text) ?? 0) * 1000) || Number.POSITIVE_INFINITY;
}

function refuseTimeout(text: ByteString): ErrorReply | undefined {
  const seconds = parseScore(text);
  if (seconds === undefined) return error('ERR timeout is not a float or out of range');
  if (seconds < 0) return error('ERR timeout is negative');
  return seconds * 1000 > int64Max ? error('ERR timeout is out of range') : undefined;
}

/** redis.io/commands/lindex */
const lindex: Command = {
  name: 'lindex',
  arity: 3,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'list',
  since: '1.0.0',
  summary: 'Returns the element at an index of a list. Negative indexes count from the end.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY, { name: 'index', type: 'integer' }],
  runs: 'keys',
  execute: (context, [, key = '', indexText = '']) =>
    readCollection(context, key, 'list', (list) => {
      // Unlike other commands, LINDEX looks up the key before it parses its arguments.
      if (list.size === 0) return NULL;
      const index = parseInteger(indexText);
      return index === undefined
        ? NOT_AN_INTEGER
        : bulkOrNull(list.at(Number(index) + (index < 0 ? list.size : 0))?.value);
    }),
};

/** redis.io/commands/lrange */
const lrange: Command = {
  name: 'lrange',
  arity: 4,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'list',
  since: '1.0.0',
  summary:
    'Returns the elements between two indexes of a list. Negative indexes count from the end.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY, { name: 'start', type: 'integer' }, { name: 'stop', type: 'integer' }],
  runs: 'keys',
  execute(context, [, key = '', startText = '', stopText = '']) {
    const start = parseInteger(startText);
    const stop = parseInteger(stopText);
    if (start === undefined || stop === undefined) return NOT_AN_INTEGER;
    return readCollection(context, key, 'list', (list) =>
      bulks(list.slice(...ranksOf(list, start, stop)).map(({ value }) => value)),
    );
  },
};

/** redis.io/commands/ltrim */
const ltrim: Command = {
  name: 'ltrim',
  arity: 4,
  flags: ['write'],
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'list',
  since: '1.0.0',
  summary: 'Removes all elements outside a range from a list. Emptying the list releases the lock.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY, { name: 'start', type: 'integer' }, { name: 'stop', type: 'integer' }],
  runs: 'keys',
  execute(context, [, key = '', startText = '', stopText = '']) {
    const start = parseInteger(startText);
    const stop = parseInteger(stopText);
    if (start === undefined || stop === undefined) return NOT_AN_INTEGER;
    return changeCollection(context, key, 'list', (list) => {
      const [first, end] = ranksOf(list, start, stop);
      if (list.size > 0) list.touch();
      list.deleteRange(end, list.size);
      list.deleteRange(0, first);
      return OK;
    });
  },
};

/** Returns the ranks between two indexes, as LRANGE does. The end is exclusive. */
function ranksOf(
  { size }: Collection,
  start: number | bigint,
  stop: number | bigint,
): [number, number] {
  const first = Number(start) + (start < 0 ? size : 0);
  const end = Number(stop) + (stop < 0 ? size : 0) + 1;
  return [Math.max(0, first), Math.max(0, end)];
}

/** redis.io/commands/lrem */
const lrem: Command = {
  name: 'lrem',
  arity: 4,
  flags: ['write'],
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'list',
  since: '1.0.0',
  summary: 'Removes elements with a given value from a list. Emptying the list releases the lock.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY, COUNT, ELEMENT],
  runs: 'keys',
  execute(context, [, key = '', countText = '', element = '']) {
    const count = parseInteger(countText);
    if (count === undefined) return NOT_AN_INTEGER;
    return changeCollection(context, key, 'list', (list) => {
      context.meter.step(list.size >>> 4);
      const ranks = list.slice().flatMap(({ value }, rank) => (value === element ? rank : []));
      const removed =
        count < 0 ? ranks.slice(Number(count)) : ranks.slice(0, Number(count) || ranks.length);
      for (const rank of removed.toReversed()) list.deleteRange(rank, rank + 1);
      return integer(removed.length);
    });
  },
};

/** redis.io/commands/llen */
const llen: Command = {
  name: 'llen',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RO',
  group: 'list',
  since: '1.0.0',
  summary: 'Returns the length of a list.',
  complexity: 'O(N), where N is the length of the list',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readCollection(context, key, 'list', (list) => integer(list.size)),
};

export const listCommands: readonly Command[] = [
  rpush,
  lpush,
  rpushx,
  lpushx,
  lpop,
  rpop,
  blpop,
  brpop,
  lindex,
  lrange,
  ltrim,
  lrem,
  llen,
];
