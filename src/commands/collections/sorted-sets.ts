import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import type { Collection, Draft } from '../../keyspace/collections/collection.ts';
import { array, double, error, integer, NULL, type Reply } from '../../resp/reply.ts';
import { SYNTAX_ERROR } from '../arguments.ts';
import {
  type Command,
  KEY,
  type KeyCommand,
  MEMBER,
  MEMBERS,
  ONE_KEY,
  optionalChoice,
  word,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { changeCollection, readCollection } from './collections.ts';
import { randomElements, SCAN_ARGUMENTS, scanElements } from './element-sampling.ts';
import { parseScore, storedScore } from './score-ranges.ts';
import { removeMembers } from './sets.ts';
import { WITH_SCORES } from './sorted-set-ranges.ts';

/* Commands for single members of sorted sets. Ranges, pops and set algebra have their own files. */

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
  complexity: 'O(log(N)) for each member, where N is the size of the sorted set',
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
  execute: (context, args) => addMembers(context, args, false),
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
  complexity: 'O(log(N)), where N is the size of the sorted set',
  arguments: [KEY, { name: 'increment', type: 'integer' }, MEMBER],
  runs: 'keys',
  execute: (context, args) => addMembers(context, args, true),
};

type AddOptions = Record<'NX' | 'XX' | 'GT' | 'LT' | 'CH' | 'INCR', boolean>;

const addOptions: readonly (keyof AddOptions)[] = ['NX', 'XX', 'GT', 'LT', 'CH', 'INCR'];

/** Runs ZADD or ZINCRBY. */
function addMembers(context: KeyContext, args: readonly ByteString[], isIncrement: boolean): Reply {
  const options = { NX: false, XX: false, GT: false, LT: false, CH: false, INCR: isIncrement };
  let at = 2;
  // Most commands start with a score, and converting its case would only take time.
  for (; at < args.length && (args[at] ?? '').charCodeAt(0) >= firstLetterCode; at += 1) {
    const name = asciiUpper(args[at] ?? '');
    const option = addOptions.find((each) => each === name);
    if (option === undefined) break;
    options[option] = true;
  }
  const pairCount = (args.length - at) / 2;
  if (pairCount === 0 || !Number.isInteger(pairCount)) return SYNTAX_ERROR;
  if (options.NX && options.XX) return NX_AND_XX;
  if (Number(options.GT) + Number(options.LT) + Number(options.NX) > 1) return GT_LT_AND_NX;
  if (options.INCR && pairCount > 1) return SEVERAL_INCREMENTS;
  const added: [ByteString, number][] = [];
  for (; at < args.length; at += 2) {
    context.meter.step();
    const score = parseScore(args[at] ?? '');
    if (score === undefined) return NOT_A_FLOAT;
    added.push([args[at + 1] ?? '', score]);
  }
  return changeCollection(context, args[1] ?? '', 'zset', (set) =>
    options.INCR ? incrementScore(set, added, options) : setScores(set, added, options),
  );
}

const firstLetterCode = 'A'.charCodeAt(0);

const NX_AND_XX = error('ERR XX and NX options at the same time are not compatible');

const GT_LT_AND_NX = error('ERR GT, LT, and/or NX options at the same time are not compatible');

const SEVERAL_INCREMENTS = error('ERR INCR option supports a single increment-element pair');

const NOT_A_FLOAT = error('ERR value is not a valid float');

function setScores(
  set: Draft,
  added: readonly (readonly [ByteString, number])[],
  options: Readonly<AddOptions>,
): Reply {
  const sizeBefore = set.size;
  let updatedCount = 0;
  for (const [member, score] of added) {
    const current = set.find(member)?.score;
    if (score === current || !isAllowed(current, score, options)) continue;
    if (current !== undefined) updatedCount += 1;
    set.setScore(member, storedScore(score));
  }
  const addedCount = set.size - sizeBefore;
  return integer(options.CH ? addedCount + updatedCount : addedCount);
}

function incrementScore(
  set: Draft,
  [[member, increment] = ['', 0]]: readonly (readonly [ByteString, number])[],
  options: Readonly<AddOptions>,
): Reply {
  set.isCounter = true;
  const current = set.find(member)?.score;
  const score = current === undefined ? increment : current + increment;
  if (!isAllowed(current, score, options)) return NULL;
  if (Number.isNaN(score)) return NOT_A_NUMBER;
  if (score !== current) set.setScore(member, storedScore(score));
  return double(score);
}

const NOT_A_NUMBER = error('ERR resulting score is not a number (NaN)');

/** Returns whether the options allow a member to get a new score. */
function isAllowed(
  current: number | undefined,
  score: number,
  options: Readonly<AddOptions>,
): boolean {
  if (current === undefined) return !options.XX;
  if (options.NX) return false;
  if (options.GT && score <= current) return false;
  return !(options.LT && score >= current);
}

/** redis.io/commands/zrem */
const zrem: KeyCommand = {
  name: 'zrem',
  arity: -3,
  flags: ['write', 'fast'],
  namesOwner: 'always',
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Removes members from a sorted set. Removing the last member releases the lock.',
  complexity: 'O(log(N)) for each member, where N is the size of the sorted set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) => removeMembers(context, key, 'zset', members),
};

/** redis.io/commands/zscore */
const zscore: Command = {
  name: 'zscore',
  arity: 3,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'sorted-set',
  since: '1.2.0',
  summary: 'Returns the score of a member of a sorted set.',
  complexity: 'O(log(N)), where N is the size of the sorted set',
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
  complexity: 'O(log(N)) for each member, where N is the size of the sorted set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) =>
    readCollection(context, key, 'zset', (set) =>
      array(
        members.map((member) => {
          context.meter.step();
          return scoreReply(set, member);
        }),
      ),
    ),
};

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
    readCollection(context, key, 'zset', (set) => {
      const found = set.find(member);
      return found === undefined ? NULL : integer(set.rankOf(found));
    }),
};

/** redis.io/commands/zrevrank */
const zrevrank: Command = {
  ...zrank,
  name: 'zrevrank',
  summary: 'Returns the rank of a member of a sorted set. The member with the highest score has 0.',
  runs: 'keys',
  execute: (context, [, key = '', member = '']) =>
    readCollection(context, key, 'zset', (set) => {
      const found = set.find(member);
      return found === undefined ? NULL : integer(set.size - 1 - set.rankOf(found));
    }),
};

/** redis.io/commands/zcard */
const zcard: Command = {
  ...zscore,
  name: 'zcard',
  arity: 2,
  keyUse: 'RO',
  summary: 'Returns the number of members of a sorted set.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readCollection(context, key, 'zset', (set) => integer(set.size)),
};

/** redis.io/commands/zrandmember */
const zrandmember: Command = {
  name: 'zrandmember',
  arity: -2,
  flags: ['readonly'],
  keys: ONE_KEY,
  tips: ['nondeterministic_output'],
  group: 'sorted-set',
  since: '6.2.0',
  summary: 'Returns random members of a sorted set. With a negative count, they may repeat.',
  complexity: 'O(log(N)) for each returned member, where N is the size of the sorted set',
  arguments: [
    KEY,
    {
      name: 'options',
      type: 'block',
      optional: true,
      arguments: [{ name: 'count', type: 'integer' }, WITH_SCORES],
    },
  ],
  runs: 'keys',
  execute: (context, args) => randomElements(context, args, 'zset'),
};

/** redis.io/commands/zscan */
const zscan: Command = {
  ...zrandmember,
  name: 'zscan',
  arity: -3,
  since: '2.8.0',
  summary: 'Iterates over the members of a sorted set.',
  complexity: 'O(log(N)+M) for each call, where N is the size of the sorted set and M the count',
  arguments: SCAN_ARGUMENTS,
  runs: 'keys',
  execute: (context, args) => scanElements(context, args, 'zset'),
};

export const sortedSetCommands: readonly Command[] = [
  zadd,
  zincrby,
  zrem,
  zscore,
  zmscore,
  zrank,
  zrevrank,
  zcard,
  zrandmember,
  zscan,
];
