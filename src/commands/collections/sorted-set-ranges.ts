import type { ByteString } from '../../base/byte-string.ts';
import type { Meter } from '../../base/meter.ts';
import { Collection } from '../../keyspace/collections/collection.ts';
import type { Element } from '../../keyspace/collections/element.ts';
import { array, bulk, double, type ErrorReply, integer, type Reply } from '../../resp/reply.ts';
import { type ArgumentDoc, type Command, KEY, ONE_KEY, optionalChoice, word } from '../command.ts';
import type { KeyContext } from '../context.ts';
import {
  allowToFinish,
  changeCollection,
  findCollection,
  readCollection,
  storeCollection,
} from './collections.ts';
import {
  type ImpliedOptions,
  parseMemberRange,
  parseRangeQuery,
  parseRankRange,
  parseScoreRange,
  type Range,
  type Span,
} from './score-ranges.ts';

/* Commands that read, count, copy or remove a range of a sorted set. */

export const WITH_SCORES: ArgumentDoc = { ...word('WITHSCORES'), optional: true };

export type ScoredMember = Pick<Element, 'name' | 'score'>;

export function membersReply(members: readonly ScoredMember[], withScores: boolean): Reply {
  if (!withScores) return array(members.map(({ name }) => bulk(name)));
  return { kind: 'pairs', entries: members.map(({ name, score }) => [bulk(name), double(score)]) };
}

export function membersIn(set: Collection, { start, end }: Span, meter: Meter): readonly Element[] {
  meter.step(end - start);
  return set.slice(start, end);
}

const RANK_RANGE: readonly ArgumentDoc[] = [
  { name: 'start', type: 'integer' },
  { name: 'stop', type: 'integer' },
];

const SCORE_RANGE: readonly ArgumentDoc[] = [
  { name: 'min', type: 'double' },
  { name: 'max', type: 'double' },
];

const MEMBER_RANGE: readonly ArgumentDoc[] = [
  { name: 'min', type: 'string' },
  { name: 'max', type: 'string' },
];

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

const RANGE_OPTIONS: readonly ArgumentDoc[] = [
  optionalChoice('sortby', ['BYSCORE', 'BYLEX'].map(word)),
  { ...word('REV'), optional: true },
  LIMIT,
];

/** redis.io/commands/zrange */
const zrange: Command = {
  name: 'zrange',
  arity: -4,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Returns the members of a sorted set with ranks, scores or names in a range.',
  complexity: 'O(log(N)+M), where N is the size of the sorted set and M that of the result',
  arguments: [
    KEY,
    { name: 'start', type: 'string' },
    { name: 'stop', type: 'string' },
    ...RANGE_OPTIONS,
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

/** redis.io/commands/zrevrangebyscore */
const zrevrangebyscore: Command = {
  ...zrange,
  name: 'zrevrangebyscore',
  since: '2.2.0',
  summary: 'Returns the members of a sorted set with scores in a range, in descending order.',
  arguments: [KEY, ...SCORE_RANGE.toReversed(), WITH_SCORES, LIMIT],
  runs: 'keys',
  execute: (context, args) => readRange(context, args, { by: 'score', isReverse: true }),
};

/** redis.io/commands/zrangebylex */
const zrangebylex: Command = {
  ...zrange,
  name: 'zrangebylex',
  since: '2.8.9',
  summary: 'Returns the members of a sorted set with names in a range. All scores must be equal.',
  arguments: [KEY, ...MEMBER_RANGE, LIMIT],
  runs: 'keys',
  execute: (context, args) => readRange(context, args, { by: 'member', isReverse: false }),
};

/** redis.io/commands/zrevrangebylex */
const zrevrangebylex: Command = {
  ...zrangebylex,
  name: 'zrevrangebylex',
  summary: 'Returns the members of a sorted set with names in a range, in descending order.',
  arguments: [KEY, ...MEMBER_RANGE.toReversed(), LIMIT],
  runs: 'keys',
  execute: (context, args) => readRange(context, args, { by: 'member', isReverse: true }),
};

/** @param implied the options that the command implies */
function readRange(
  context: KeyContext,
  [, key = '', ...rest]: readonly ByteString[],
  implied: ImpliedOptions,
): Reply {
  const query = parseRangeQuery(rest, implied);
  if ('kind' in query) return query;
  return readCollection(context, key, 'zset', (set) => {
    const members = membersIn(set, query.select(set), context.meter);
    return membersReply(query.isReverse ? members.toReversed() : members, query.withScores);
  });
}

/** redis.io/commands/zrangestore */
const zrangestore: Command = {
  name: 'zrangestore',
  arity: -5,
  flags: ['write', 'denyoom'],
  keys: { first: 1, last: 2, step: 1 },
  keyUse: ['OW update', 'RO access'],
  group: 'sorted-set',
  since: '6.2.0',
  summary: 'Stores a range of a sorted set in a key.',
  complexity: 'O(log(N)+M*log(M)), where N is the size of the sorted set and M that of the result',
  arguments: [
    { name: 'dst', type: 'key' },
    { name: 'src', type: 'key' },
    ...MEMBER_RANGE,
    ...RANGE_OPTIONS,
  ],
  runs: 'keys',
  execute(context, [, destination = '', source = '', ...rest]) {
    const query = parseRangeQuery(rest, { withScores: false });
    if ('kind' in query) return query;
    allowToFinish(context);
    const set = findCollection(context, source, 'zset');
    if (!(set instanceof Collection)) return set;
    const members = membersIn(set, query.select(set), context.meter);
    return storeCollection(context, destination, 'zset', members);
  },
};

/** redis.io/commands/zcount */
const zcount: Command = {
  name: 'zcount',
  arity: 4,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'sorted-set',
  since: '2.0.0',
  summary: 'Returns the number of members with scores in a range.',
  complexity: 'O(log(N)), where N is the size of the sorted set',
  arguments: [KEY, ...SCORE_RANGE],
  runs: 'keys',
  execute: (context, [, key = '', min = '', max = '']) =>
    countRange(context, key, parseScoreRange(min, max)),
};

/** redis.io/commands/zlexcount */
const zlexcount: Command = {
  ...zcount,
  name: 'zlexcount',
  since: '2.8.9',
  summary: 'Returns the number of members with names in a range.',
  arguments: [KEY, ...MEMBER_RANGE],
  runs: 'keys',
  execute: (context, [, key = '', min = '', max = '']) =>
    countRange(context, key, parseMemberRange(min, max)),
};

function countRange(context: KeyContext, key: ByteString, range: Range | ErrorReply): Reply {
  if (typeof range !== 'function') return range;
  return readCollection(context, key, 'zset', (set) => {
    const { start, end } = range(set);
    return integer(end - start);
  });
}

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
  complexity: 'O(log(N)) for each removed member, where N is the size of the sorted set',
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

/** redis.io/commands/zremrangebylex */
const zremrangebylex: Command = {
  ...zremrangebyscore,
  name: 'zremrangebylex',
  since: '2.8.9',
  summary: 'Removes all members with names in a range from a sorted set.',
  arguments: [KEY, ...MEMBER_RANGE],
  runs: 'keys',
  execute: (context, [, key = '', min = '', max = '']) =>
    removeRange(context, key, parseMemberRange(min, max)),
};

function removeRange(context: KeyContext, key: ByteString, range: Range | ErrorReply): Reply {
  if (typeof range !== 'function') return range;
  return changeCollection(context, key, 'zset', (set) => {
    const { start, end } = range(set);
    if (start < end) set.deleteRange(start, end);
    return integer(end - start);
  });
}

export const sortedSetRangeCommands: readonly Command[] = [
  zrange,
  zrevrange,
  zrangebyscore,
  zrevrangebyscore,
  zrangebylex,
  zrevrangebylex,
  zrangestore,
  zcount,
  zlexcount,
  zremrangebyscore,
  zremrangebyrank,
  zremrangebylex,
];
