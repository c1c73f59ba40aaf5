import { asciiUpper, type ByteString } from '../base/byte-string.ts';
import type { Collection, Draft } from '../keyspace/collection.ts';
import {
  array,
  bulk,
  bulks,
  double,
  type ErrorReply,
  error,
  integer,
  NULL,
  type Reply,
} from '../resp/reply.ts';
import { SYNTAX_ERROR } from './arguments.ts';
import { changeCollection, readCollection } from './collections.ts';
import { type ArgumentDoc, type Command, KEY, ONE_KEY, optionalChoice, word } from './command.ts';
import type { KeyContext } from './context.ts';
import {
  type ImpliedOptions,
  parseRangeQuery,
  parseRankRange,
  parseScore,
  parseScoreRange,
  type Range,
} from './score-ranges.ts';

const MEMBER: ArgumentDoc = { name: 'member', type: 'string' };

const MEMBERS: ArgumentDoc = { ...MEMBER, multiple: true };

const SCORE_RANGE: readonly ArgumentDoc[] = [
  { name: 'min', type: 'double' },
  { name: 'max', type: 'double' },
];

const RANK_RANGE: readonly ArgumentDoc[] = [
  { name: 'start', type: 'integer' },
  { name: 'stop', type: 'integer' },
];

const WITH_SCORES: ArgumentDoc = { ...word('WITHSCORES'), optional: true };

const LIMIT: ArgumentDoc = {
  name: 'offset_count',
  type: 'block',
  token: 'LIMIT',
  optional: true,
  arguments: [
    { name: 'offset', type: 'integer' },
    { name: 'count', type: 'integer' },
  ],
};

/** redis.io/commands/zadd */
const zadd: Command = {
  name: 'zadd',
  arity: -4,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW update',
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Adds members to a sorted set, or updates their scores.',
  complexity: 'O(N*log(N)), where N is the size of the sorted set',
  arguments: [
    KEY,
    optionalChoice('condition', ['NX', 'XX'].map(word)),
    optionalChoice('comparison', ['GT', 'LT'].map(word)),
    { name: 'change', type: 'pure-token', token: 'CH', optional: true },
    { name: 'increment', type: 'pure-token', token: 'INCR', optional: true },
    {
      name: 'score_member',
      type: 'block',
      multiple: true,
      arguments: [{ name: 'score', type: 'double' }, MEMBER],
    },
  ],
  runs: 'keys',
  execute: (context, args) => addMembers(context, args, new Set()),
};

/** redis.io/commands/zincrby */
const zincrby: Command = {
  name: 'zincrby',
  arity: 4,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Increments the score of a member of a sorted set.',
  complexity: 'O(N*log(N)), where N is the size of the sorted set',
  arguments: [KEY, { name: 'increment', type: 'integer' }, MEMBER],
  runs: 'keys',
  execute: (context, args) => addMembers(context, args, new Set(['INCR'])),
};

const addOptions = ['NX', 'XX', 'GT', 'LT', 'CH', 'INCR'] as const;

type AddOption = (typeof addOptions)[number];

/**
 * Runs ZADD or ZINCRBY.
 *
 * @param options the options that the command implies; those among the arguments are added
 */
function addMembers(
  context: KeyContext,
  args: readonly ByteString[],
  options: Set<AddOption>,
): Reply {
  let at = 2;
  for (; at < args.length; at += 1) {
    const name = asciiUpper(args[at] ?? '');
    const option = addOptions.find((each) => each === name);
    if (option === undefined) break;
    options.add(option);
  }
  const pairCount = (args.length - at) / 2;
  if (pairCount === 0 || !Number.isInteger(pairCount)) return SYNTAX_ERROR;
  if (options.has('NX') && options.has('XX')) return NX_AND_XX;
  const exclusive = (['GT', 'LT', 'NX'] as const).filter((option) => options.has(option));
  if (exclusive.length > 1) return GT_LT_AND_NX;
  if (options.has('INCR') && pairCount > 1) return SEVERAL_INCREMENTS;
  const added: [ByteString, number][] = [];
  for (; at < args.length; at += 2) {
    context.meter.step();
    const score = parseScore(args[at] ?? '');
    if (score === undefined) return NOT_A_FLOAT;
    added.push([args[at + 1] ?? '', score]);
  }
  return changeCollection(context, args[1] ?? '', 'zset', (set) =>
    options.has('INCR') ? incrementScore(set, added, options) : setScores(set, added, options),
  );
}

const NX_AND_XX = error('ERR XX and NX options at the same time are not compatible');

const GT_LT_AND_NX = error('ERR GT, LT, and/or NX options at the same time are not compatible');

const SEVERAL_INCREMENTS = error('ERR INCR option supports a single increment-element pair');

const NOT_A_FLOAT = error('ERR value is not a valid float');

function setScores(
  set: Draft,
  added: readonly (readonly [ByteString, number])[],
  options: ReadonlySet<AddOption>,
): Reply {
  const sizeBefore = set.size;
  let updatedCount = 0;
  for (const [member, score] of added) {
    const current = set.find(member)?.score;
    if (!isAllowed(current, score, options)) continue;
    if (current !== undefined && current !== score) updatedCount += 1;
    putScore(set, member, score);
  }
  const addedCount = set.size - sizeBefore;
  const changedCount = addedCount + updatedCount;
  return integer(options.has('CH') ? changedCount : addedCount);
}

function incrementScore(
  set: Draft,
  [[member, increment] = ['', 0]]: readonly (readonly [ByteString, number])[],
  options: ReadonlySet<AddOption>,
): Reply {
  const current = set.find(member)?.score;
  const score = current === undefined ? increment : current + increment;
  if (!isAllowed(current, score, options)) return NULL;
  if (Number.isNaN(score)) return NOT_A_NUMBER;
  putScore(set, member, score);
  return double(score);
}

const NOT_A_NUMBER = error('ERR resulting score is not a number (NaN)');

/** Returns whether the options allow a member to get a new score. */
function isAllowed(
  current: number | undefined,
  score: number,
  options: ReadonlySet<AddOption>,
): boolean {
  if (current === undefined) return !options.has('XX');
  if (options.has('NX')) return false;
  if (options.has('GT') && score <= current) return false;
  return !(options.has('LT') && score >= current);
}

/** Replaces -0 with 0, as Redis does in small sorted sets. */
function putScore(set: Draft, member: ByteString, score: number): void {
  if (set.find(member)?.score !== score) set.setScore(member, score === 0 ? 0 : score);
}

/** redis.io/commands/zrem */
const zrem: Command = {
  name: 'zrem',
  arity: -3,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Removes members from a sorted set. Removing the last member releases the lock.',
  complexity: 'O(N), where N is the size of the sorted set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) => removeMembers(context, key, () => members),
};

/** redis.io/commands/zremrangebyscore */
const zremrangebyscore: Command = {
  name: 'zremrangebyscore',
  arity: 4,
  flags: ['write'],
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Removes all members with scores in a range from a sorted set.',
  complexity: 'O(N), where N is the size of the sorted set',
  arguments: [KEY, ...SCORE_RANGE],
  runs: 'keys',
  execute: (context, [, key = '', min = '', max = '']) =>
    removeRange(context, key, parseScoreRange(min, max)),
};

/** redis.io/commands/zremrangebyrank */
const zremrangebyrank: Command = {
  ...zremrangebyscore,
  name: 'zremrangebyrank',
  since: '2.0.0',
  summary: 'Removes all members with ranks in a range from a sorted set.',
  arguments: [KEY, ...RANK_RANGE],
  runs: 'keys',
  execute: (context, [, key = '', start = '', stop = '']) =>
    removeRange(context, key, parseRankRange(start, stop)),
};

function removeRange(context: KeyContext, key: ByteString, range: Range | ErrorReply): Reply {
  if (typeof range !== 'function') return range;
  return removeMembers(context, key, (set) => range(entriesOf(set)).map(([member]) => member));
}

/** Removes the members that `select` returns, and replies with the number of removed members. */
function removeMembers(
  context: KeyContext,
  key: ByteString,
  select: (set: Draft) => readonly ByteString[],
): Reply {
  return changeCollection(context, key, 'zset', (set) => {
    const sizeBefore = set.size;
    const members = select(set);
    context.meter.step(members.length);
    for (const member of members) set.delete(member);
    const count = sizeBefore - set.size;
    return integer(count);
  });
}

/** redis.io/commands/zscore */
const zscore: Command = {
  name: 'zscore',
  arity: 3,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Returns the score of a member of a sorted set.',
  complexity: 'O(N), where N is the size of the sorted set',
  arguments: [KEY, MEMBER],
  runs: 'keys',
  execute: (context, [, key = '', member = '']) =>
    readCollection(context, key, 'zset', (set) => scoreReply(set, member)),
};

/** redis.io/commands/zmscore */
const zmscore: Command = {
  ...zscore,
  name: 'zmscore',
  arity: -3,
  since: '6.2.0',
  summary: 'Returns the scores of one or more members of a sorted set.',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) =>
    readCollection(context, key, 'zset', (set) => {
      context.meter.step(members.length);
      return array(members.map((member) => scoreReply(set, member)));
    }),
};

function rankReply(set: Collection, member: ByteString): Reply {
  const element = set.find(member);
  return element === undefined ? NULL : integer(set.rankOf(element));
}

function entriesOf(set: Collection): readonly (readonly [ByteString, number])[] {
  return set.slice().map(({ name, score }) => [name, score]);
}

function scoreReply(set: Collection, member: ByteString): Reply {
  const score = set.find(member)?.score;
  return score === undefined ? NULL : double(score);
}

/** redis.io/commands/zrank */
const zrank: Command = {
  ...zscore,
  name: 'zrank',
  since: '2.0.0',
  summary: 'Returns the rank of a member of a sorted set. The member with the lowest score has 0.',
  runs: 'keys',
  execute: (context, [, key = '', member = '']) =>
    readCollection(context, key, 'zset', (set) => rankReply(set, member)),
};

/** redis.io/commands/zcard */
const zcard: Command = {
  ...zscore,
  name: 'zcard',
  arity: 2,
  keyUse: 'RO',
  summary: 'Returns the number of members of a sorted set.',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readCollection(context, key, 'zset', (set) => integer(set.size)),
};

/** redis.io/commands/zcount */
const zcount: Command = {
  ...zscore,
  name: 'zcount',
  arity: 4,
  since: '2.0.0',
  summary: 'Returns the number of members with scores in a range.',
  arguments: [KEY, ...SCORE_RANGE],
  runs: 'keys',
  execute(context, [, key = '', min = '', max = '']) {
    const range = parseScoreRange(min, max);
    if (typeof range !== 'function') return range;
    return readCollection(context, key, 'zset', (set) => integer(range(entriesOf(set)).length));
  },
};

/** redis.io/commands/zrange */
const zrange: Command = {
  name: 'zrange',
  arity: -4,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Returns the members of a sorted set with ranks, scores or names in a range.',
  complexity: 'O(N), where N is the size of the sorted set',
  arguments: [
    KEY,
    { name: 'start', type: 'string' },
    { name: 'stop', type: 'string' },
    optionalChoice('sortby', ['BYSCORE', 'BYLEX'].map(word)),
    { ...word('REV'), optional: true },
    LIMIT,
    WITH_SCORES,
  ],
  runs: 'keys',
  execute: (context, args) => readRange(context, args, {}),
};

/** redis.io/commands/zrevrange */
const zrevrange: Command = {
  ...zrange,
  name: 'zrevrange',
  summary: 'Returns the members of a sorted set with ranks in a range, in descending order.',
  arguments: [KEY, ...RANK_RANGE, WITH_SCORES],
  runs: 'keys',
  execute: (context, args) => readRange(context, args, { by: 'rank', isReverse: true }),
};

/** redis.io/commands/zrangebyscore */
const zrangebyscore: Command = {
  ...zrange,
  name: 'zrangebyscore',
  since: '1.0.5',
  summary: 'Returns the members of a sorted set with scores in a range.',
  arguments: [KEY, ...SCORE_RANGE, WITH_SCORES, LIMIT],
  runs: 'keys',
  execute: (context, args) => readRange(context, args, { by: 'score', isReverse: false }),
};

/**
 * Runs ZRANGE, ZREVRANGE or ZRANGEBYSCORE.
 *
 * @param implied the options that the command implies
 */
function readRange(
  context: KeyContext,
  args: readonly ByteString[],
  implied: ImpliedOptions,
): Reply {
  const query = parseRangeQuery(args, implied);
  if ('kind' in query) return query;
  return readCollection(context, args[1] ?? '', 'zset', (set) => {
    const entries = query.select(entriesOf(set));
    context.meter.step(entries.length);
    if (!query.withScores) return bulks(entries.map(([member]) => member));
    return {
      kind: 'pairs',
      entries: entries.map(([member, score]) => [bulk(member), double(score)]),
    };
  });
}

export const sortedSetCommands: readonly Command[] = [
  zadd,
  zincrby,
  zrem,
  zremrangebyscore,
  zremrangebyrank,
  zscore,
  zmscore,
  zrank,
  zcard,
  zcount,
  zrange,
  zrevrange,
  zrangebyscore,
];
