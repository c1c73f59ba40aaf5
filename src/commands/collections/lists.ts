import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import type { Collection, Draft } from '../../keyspace/collections/collection.ts';
import {
  array,
  bulkOrNull,
  bulks,
  type ErrorReply,
  error,
  integer,
  NULL,
  NULL_ARRAY,
  OK,
  type Reply,
  ZERO,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { type ArgumentDoc, type Command, KEY, ONE_KEY, word, wrongArity } from '../command.ts';
import type { KeyContext } from '../context.ts';
import { changeCollection, readCollection } from './collections.ts';

/* Commands for one list. Those that take several keys or wait are in `list-moves.ts`. */

/** The head or the tail of a list. */
export type End = 'LEFT' | 'RIGHT';

export function pushTo(list: Draft, end: End, value: ByteString): void {
  list.insert(end === 'LEFT' ? 0 : list.size, value);
}

/** Removes up to `count` elements, and returns them, the outermost first. */
export function popFrom(list: Draft, end: End, count: number): readonly ByteString[] {
  const length = Math.min(count, list.size);
  const start = end === 'LEFT' ? 0 : list.size - length;
  const values = list.slice(start, start + length).map(({ value }) => value);
  list.deleteRange(start, start + length);
  return end === 'LEFT' ? values : values.reverse();
}

const ELEMENT: ArgumentDoc = { name: 'element', type: 'string' };

const INDEX: ArgumentDoc = { name: 'index', type: 'integer' };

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
  complexity: 'O(log N) for each element, where N is the length of the list',
  arguments: [KEY, { ...ELEMENT, multiple: true }],
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'RIGHT', creates: true }),
};

/** redis.io/commands/lpush */
const lpush: Command = {
  ...rpush,
  name: 'lpush',
  summary: 'Prepends elements to a list one after the other, and returns its new length.',
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'LEFT', creates: true }),
};

/** redis.io/commands/rpushx */
const rpushx: Command = {
  ...rpush,
  name: 'rpushx',
  since: '2.2.0',
  summary: 'Appends elements to a list only if it exists, and returns its new length.',
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'RIGHT', creates: false }),
};

/** redis.io/commands/lpushx */
const lpushx: Command = {
  ...rpushx,
  name: 'lpushx',
  summary: 'Prepends elements to a list only if it exists, and returns its new length.',
  runs: 'keys',
  execute: (context, args) => push(context, args, { end: 'LEFT', creates: false }),
};

interface PushOptions {
  readonly end: End;
  /** Whether the command creates a missing list. */
  readonly creates: boolean;
}

function push(
  context: KeyContext,
  [, key = '', ...elements]: readonly ByteString[],
  { end, creates }: PushOptions,
): Reply {
  return changeCollection(context, key, 'list', (list) => {
    if (list.size === 0 && !creates) return ZERO;
    for (const element of elements) pushTo(list, end, element);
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
  complexity: 'O(log N + M), where N is the length of the list and M the count',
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
    const removed = popFrom(list, command === 'lpop' ? 'LEFT' : 'RIGHT', Number(countMax));
    return hasCount ? bulks(removed) : bulkOrNull(removed[0]);
  });
}

const NOT_POSITIVE = error('ERR value is out of range, must be positive');

/** redis.io/commands/lindex */
const lindex: Command = {
  name: 'lindex',
  arity: 3,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'list',
  since: '1.0.0',
  summary: 'Returns the element at an index of a list. Negative indexes count from the end.',
  complexity: 'O(log N), where N is the length of the list',
  arguments: [KEY, INDEX],
  runs: 'keys',
  execute: (context, [, key = '', indexText = '']) =>
    readCollection(context, key, 'list', (list) => {
      // Unlike most commands, LINDEX and LSET look up the key before they parse their arguments.
      if (list.size === 0) return NULL;
      const index = parseInteger(indexText);
      if (index === undefined) return NOT_AN_INTEGER;
      const rank = findRank(list, index);
      return rank === undefined ? NULL : bulkOrNull(list.at(rank)?.value);
    }),
};

/** redis.io/commands/lset */
const lset: Command = {
  name: 'lset',
  arity: 4,
  flags: ['write', 'denyoom'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  group: 'list',
  since: '1.0.0',
  summary: 'Replaces the element at an index of a list. Negative indexes count from the end.',
  complexity: 'O(log N), where N is the length of the list',
  arguments: [KEY, INDEX, ELEMENT],
  runs: 'keys',
  execute: (context, [, key = '', indexText = '', element = '']) =>
    changeCollection(context, key, 'list', (list) => {
      if (list.size === 0) return error('ERR no such key');
      const index = parseInteger(indexText);
      if (index === undefined) return NOT_AN_INTEGER;
      const rank = findRank(list, index);
      if (rank === undefined) return error('ERR index out of range');
      list.replace(rank, element);
      return OK;
    }),
};

/** Converts an index, which may count from the end. Returns undefined if it is out of range. */
function findRank({ size }: Collection, index: number | bigint): number | undefined {
  const rank = Number(index) + (index < 0 ? size : 0);
  return rank >= 0 && rank < size ? rank : undefined;
}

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
  complexity: 'O(log N + M), where N is the length of the list and M that of the range',
  arguments: [KEY, { name: 'start', type: 'integer' }, { name: 'stop', type: 'integer' }],
  runs: 'keys',
  execute(context, [, key = '', startText = '', stopText = '']) {
    const start = parseInteger(startText);
    const stop = parseInteger(stopText);
    if (start === undefined || stop === undefined) return NOT_AN_INTEGER;
    return readCollection(context, key, 'list', (list) => {
      const [first, end] = ranksBetween(list, start, stop);
      context.meter.step(end - first);
      return bulks(list.slice(first, end).map(({ value }) => value));
    });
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
  complexity: 'O(log N + M), where N is the length of the list and M the number removed',
  arguments: [KEY, { name: 'start', type: 'integer' }, { name: 'stop', type: 'integer' }],
  runs: 'keys',
  execute(context, [, key = '', startText = '', stopText = '']) {
    const start = parseInteger(startText);
    const stop = parseInteger(stopText);
    if (start === undefined || stop === undefined) return NOT_AN_INTEGER;
    return changeCollection(context, key, 'list', (list) => {
      if (list.size === 0) return OK;
      const [first, end] = ranksBetween(list, start, stop);
      list.deleteRange(end, list.size);
      list.deleteRange(0, first);
      list.touch();
      return OK;
    });
  },
};

/** Converts the indexes of LRANGE and LTRIM to ranks within the list. The end is exclusive. */
function ranksBetween(
  { size }: Collection,
  start: number | bigint,
  stop: number | bigint,
): readonly [first: number, end: number] {
  const first = Math.max(0, Number(start) + (start < 0 ? size : 0));
  const end = Math.min(size, Number(stop) + (stop < 0 ? size : 0) + 1);
  return first < end ? [first, end] : [0, 0];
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
  complexity: 'O(N), where N is the number of elements up to the last one removed',
  arguments: [KEY, COUNT, ELEMENT],
  runs: 'keys',
  execute(context, [, key = '', countText = '', element = '']) {
    const count = parseInteger(countText);
    if (count === undefined) return NOT_AN_INTEGER;
    return changeCollection(context, key, 'list', (list) => {
      const search = { rank: count < 0 ? -1 : 1, count: Math.abs(Number(count)), lengthMax: 0 };
      const ranks = findMatches(list, element, search, context.meter);
      deleteRanks(list, count < 0 ? ranks : ranks.toReversed());
      return integer(ranks.length);
    });
  },
};

/** Deletes adjacent elements in one step. The ranks are in descending order. */
function deleteRanks(list: Draft, ranks: readonly number[]): void {
  let end: number | undefined;
  for (const [at, rank] of ranks.entries()) {
    end ??= rank + 1;
    if (ranks[at + 1] === rank - 1) continue;
    list.deleteRange(rank, end);
    end = undefined;
  }
}

/** redis.io/commands/linsert */
const linsert: Command = {
  name: 'linsert',
  arity: 5,
  flags: ['write', 'denyoom'],
  keys: ONE_KEY,
  keyUse: 'RW insert',
  group: 'list',
  since: '2.2.0',
  summary:
    'Inserts an element before or after another one, and returns the new length of the list.',
  complexity: 'O(N), where N is the number of elements before the pivot',
  arguments: [
    KEY,
    { name: 'where', type: 'oneof', arguments: ['BEFORE', 'AFTER'].map(word) },
    { name: 'pivot', type: 'string' },
    ELEMENT,
  ],
  runs: 'keys',
  execute(context, [, key = '', whereText = '', pivot = '', element = '']) {
    const where = asciiUpper(whereText);
    if (where !== 'BEFORE' && where !== 'AFTER') return SYNTAX_ERROR;
    return changeCollection(context, key, 'list', (list) => {
      if (list.size === 0) return ZERO;
      const [rank] = findMatches(list, pivot, FIRST_MATCH, context.meter);
      if (rank === undefined) return integer(-1);
      list.insert(where === 'BEFORE' ? rank : rank + 1, element);
      return integer(list.size);
    });
  },
};

/** redis.io/commands/lpos */
const lpos: Command = {
  name: 'lpos',
  arity: -3,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'list',
  since: '6.0.6',
  summary: 'Returns the indexes of the elements with a given value in a list.',
  complexity: 'O(N), where N is the number of elements up to the last match',
  arguments: [
    KEY,
    ELEMENT,
    { name: 'rank', type: 'integer', token: 'RANK', optional: true },
    { name: 'num-matches', type: 'integer', token: 'COUNT', optional: true },
    { name: 'len', type: 'integer', token: 'MAXLEN', optional: true },
  ],
  runs: 'keys',
  execute(context, [, key = '', element = '', ...options]) {
    context.meter.step(options.length);
    const given = parseSearch(options);
    if ('kind' in given) return given;
    return readCollection(context, key, 'list', (list) => {
      const ranks = findMatches(list, element, { ...FIRST_MATCH, ...given }, context.meter);
      const replies = ranks.map(integer);
      return given.count === undefined ? (replies[0] ?? NULL) : array(replies);
    });
  },
};

/** The options of LPOS. */
interface Search {
  /** The first match to return, from 1. A negative rank searches from the tail. */
  rank: number;
  /** The number of matches to return; 0 for all. */
  count: number;
  /** The number of elements to compare; 0 for all. */
  lengthMax: number;
}

const FIRST_MATCH: Readonly<Search> = { rank: 1, count: 1, lengthMax: 0 };

function parseSearch(args: readonly ByteString[]): Partial<Search> | ErrorReply {
  const search: Partial<Search> = {};
  for (let at = 0; at < args.length; at += 2) {
    const option = asciiUpper(args[at] ?? '');
    const text = args[at + 1];
    if (text === undefined) return SYNTAX_ERROR;
    if (option === 'RANK') {
      const rank = parseInteger(text);
      if (rank === undefined) return NOT_AN_INTEGER;
      if (rank === 0) return ZERO_RANK;
      search.rank = Number(rank);
    } else if (option === 'COUNT' || option === 'MAXLEN') {
      const value = parseInteger(text);
      if (value === undefined || value < 0) return error(`ERR ${option} can't be negative`);
      search[option === 'COUNT' ? 'count' : 'lengthMax'] = Number(value);
    } else {
      return SYNTAX_ERROR;
    }
  }
  return search;
}

const ZERO_RANK = error(
  "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use " +
    'negative to start from the end of the list',
);

/** Returns the ranks of elements with a value, in the order of the search. Stops at the last. */
function findMatches(
  list: Collection,
  value: ByteString,
  { rank, count, lengthMax }: Readonly<Search>,
  meter: Meter,
): readonly number[] {
  const { size } = list;
  const length = Math.min(size, lengthMax || size);
  const ranks: number[] = [];
  let skipCount = Math.abs(rank) - 1;
  for (let passed = 0; passed < length; passed += chunkLength) {
    const end = Math.min(length, passed + chunkLength);
    // Comparing long values of the same length takes up to a step per kilobyte.
    meter.step((end - passed) * (1 + (value.length >> 10)));
    const chunk =
      rank > 0 ? list.slice(passed, end) : list.slice(size - end, size - passed).reverse();
    for (const [at, element] of chunk.entries()) {
      if (element.value !== value) continue;
      skipCount -= 1;
      if (skipCount >= 0) continue;
      ranks.push(rank > 0 ? passed + at : size - 1 - passed - at);
      if (ranks.length === count) return ranks;
    }
  }
  return ranks;
}

/** The number of elements that a search reads at once. */
const chunkLength = 64;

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
  complexity: 'O(1)',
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
  lindex,
  lset,
  lrange,
  ltrim,
  lrem,
  linsert,
  lpos,
  llen,
];
