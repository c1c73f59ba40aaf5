import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { assertNever } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type Meter, stepsPerKey } from '../../base/meter.ts';
import { Collection } from '../../keyspace/collections/collection.ts';
import { type ErrorReply, error, integer, type Reply } from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import {
  ALL_KEYS,
  type ArgumentDoc,
  COUNTED_KEYS,
  type Command,
  DESTINATION,
  DESTINATION_AND_COUNTED_KEYS,
  KEYS,
  NUMKEYS,
  optionalChoice,
  word,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { allowToFinish, findCollection, storeCollection } from './collections.ts';
import { parseScore, storedScore } from './score-ranges.ts';
import {
  type Aggregate,
  aggregates,
  difference,
  intersection,
  type Operand,
  type Operation,
  union,
} from './set-operations.ts';
import { setReply } from './sets.ts';
import { membersReply, type ScoredMember, WITH_SCORES } from './sorted-set-ranges.ts';

/* Commands that combine several sets or sorted sets. */

const LIMIT: ArgumentDoc = { name: 'limit', type: 'integer', token: 'LIMIT', optional: true };

const SCORE_OPTIONS: readonly ArgumentDoc[] = [
  { name: 'weight', type: 'integer', token: 'WEIGHTS', optional: true, multiple: true },
  { ...optionalChoice('aggregate', ['SUM', 'MIN', 'MAX'].map(word)), token: 'AGGREGATE' },
];

const ALL_MEMBERS = 'O(N*log(N)), where N is the total size of all inputs';

const SMALLEST_INPUT =
  'O(M*K*log(N)) for K inputs, where M is the size of the smallest and N that of the largest';

/** redis.io/commands/sunion */
const sunion: Command = {
  name: 'sunion',
  arity: -2,
  flags: ['readonly'],
  keys: ALL_KEYS,
  tips: ['nondeterministic_output_order'],
  group: 'set',
  since: '1.0.0',
  summary: 'Returns the union of sets.',
  complexity: ALL_MEMBERS,
  arguments: [KEYS],
  runs: 'keys',
  execute: (context, args) => readSets(context, args, union),
};

/** redis.io/commands/sinter */
const sinter: Command = {
  ...sunion,
  name: 'sinter',
  summary: 'Returns the intersection of sets.',
  complexity: SMALLEST_INPUT,
  runs: 'keys',
  execute: (context, args) => readSets(context, args, intersection),
};

/** redis.io/commands/sdiff */
const sdiff: Command = {
  ...sunion,
  name: 'sdiff',
  summary: 'Returns the members of the first set that are in none of the others.',
  runs: 'keys',
  execute: (context, args) => readSets(context, args, difference),
};

function readSets(context: KeyContext, args: readonly ByteString[], operation: Operation): Reply {
  const operands = findOperands(context, args.slice(1), 'set');
  return 'kind' in operands ? operands : setReply(operation(operands, { meter: context.meter }));
}

/** redis.io/commands/sunionstore */
const sunionstore: Command = {
  name: 'sunionstore',
  arity: -3,
  flags: ['write', 'denyoom'],
  keys: ALL_KEYS,
  keyUse: ['OW update', 'RO access'],
  group: 'set',
  since: '1.0.0',
  summary: 'Stores the union of sets in a key.',
  complexity: ALL_MEMBERS,
  arguments: [DESTINATION, KEYS],
  runs: 'keys',
  execute: (context, args) => storeSets(context, args, union),
};

/** redis.io/commands/sinterstore */
const sinterstore: Command = {
  ...sunionstore,
  name: 'sinterstore',
  // Redis 7.0 reports RW, although it overwrites the destination like the others.
  keyUse: ['RW update', 'RO access'],
  summary: 'Stores the intersection of sets in a key.',
  complexity: SMALLEST_INPUT,
  runs: 'keys',
  execute: (context, args) => storeSets(context, args, intersection),
};

/** redis.io/commands/sdiffstore */
const sdiffstore: Command = {
  ...sunionstore,
  name: 'sdiffstore',
  summary: 'Stores the difference of sets in a key.',
  runs: 'keys',
  execute: (context, args) => storeSets(context, args, difference),
};

function storeSets(context: KeyContext, args: readonly ByteString[], operation: Operation): Reply {
  const operands = findOperands(context, args.slice(2), 'set');
  if ('kind' in operands) return operands;
  return storeCollection(
    context,
    args[1] ?? '',
    'set',
    operation(operands, { meter: context.meter }),
  );
}

/** redis.io/commands/sintercard */
const sintercard: Command = {
  name: 'sintercard',
  arity: -3,
  flags: ['readonly', 'movablekeys'],
  keys: COUNTED_KEYS,
  group: 'set',
  since: '7.0.0',
  summary: 'Returns the size of the intersection of sets.',
  complexity: SMALLEST_INPUT,
  arguments: [NUMKEYS, KEYS, LIMIT],
  runs: 'keys',
  execute(context, [, numkeys = '', ...rest]) {
    const keyCount = Number(parseInteger(numkeys) ?? 0);
    if (keyCount < 1) return error('ERR numkeys should be greater than 0');
    if (keyCount > rest.length) return TOO_FEW_KEYS;
    const options = parseOptions(rest, keyCount, ['LIMIT'], context.meter);
    if ('kind' in options) return options;
    const operands = findOperands(context, rest.slice(0, keyCount), 'set');
    return 'kind' in operands ? operands : integer(intersection(operands, options).length);
  },
};

const TOO_FEW_KEYS = error("ERR Number of keys can't be greater than number of args");

/** redis.io/commands/zunion */
const zunion: Command = {
  name: 'zunion',
  arity: -3,
  flags: ['readonly', 'movablekeys'],
  keys: COUNTED_KEYS,
  group: 'sorted-set',
  since: '6.2.0',
  summary: 'Returns the union of sorted sets. The members of a set count as having the score 1.',
  complexity: ALL_MEMBERS,
  arguments: [NUMKEYS, KEYS, ...SCORE_OPTIONS, WITH_SCORES],
  runs: 'keys',
  execute: (context, args) => readSortedSets(context, args, union),
};

/** redis.io/commands/zinter */
const zinter: Command = {
  ...zunion,
  name: 'zinter',
  summary: 'Returns the intersection of sorted sets.',
  complexity: SMALLEST_INPUT,
  runs: 'keys',
  execute: (context, args) => readSortedSets(context, args, intersection),
};

/** redis.io/commands/zdiff */
const zdiff: Command = {
  ...zunion,
  name: 'zdiff',
  summary: 'Returns the members of the first sorted set that are in none of the others.',
  arguments: [NUMKEYS, KEYS, WITH_SCORES],
  runs: 'keys',
  execute: (context, args) => readSortedSets(context, args, difference),
};

function readSortedSets(
  context: KeyContext,
  args: readonly ByteString[],
  operation: Operation,
): Reply {
  const query = parseQuery(context, args, 1, [...scoreOptionsOf(operation), 'WITHSCORES']);
  if ('kind' in query) return query;
  let compareCount = 0;
  const members = operation(query.operands, query).sort((first, second) => {
    // A comparison takes a fraction of a step.
    if (compareCount++ % 8 === 0) context.meter.step();
    return compareMembers(first, second);
  });
  return membersReply(members, query.withScores);
}

function compareMembers(first: ScoredMember, second: ScoredMember): number {
  const isLess =
    first.score === second.score ? first.name < second.name : first.score < second.score;
  return isLess ? -1 : 1;
}

/** redis.io/commands/zunionstore */
const zunionstore: Command = {
  name: 'zunionstore',
  arity: -4,
  flags: ['write', 'denyoom', 'movablekeys'],
  keys: DESTINATION_AND_COUNTED_KEYS,
  keyUse: ['OW update', 'RO access'],
  group: 'sorted-set',
  since: '2.0.0',
  summary: 'Stores the union of sorted sets in a key.',
  complexity: ALL_MEMBERS,
  arguments: [DESTINATION, NUMKEYS, KEYS, ...SCORE_OPTIONS],
  runs: 'keys',
  execute: (context, args) => storeSortedSets(context, args, union),
};

/** redis.io/commands/zinterstore */
const zinterstore: Command = {
  ...zunionstore,
  name: 'zinterstore',
  summary: 'Stores the intersection of sorted sets in a key.',
  complexity: SMALLEST_INPUT,
  runs: 'keys',
  execute: (context, args) => storeSortedSets(context, args, intersection),
};

/** redis.io/commands/zdiffstore */
const zdiffstore: Command = {
  ...zunionstore,
  name: 'zdiffstore',
  since: '6.2.0',
  summary: 'Stores the difference of sorted sets in a key.',
  arguments: [DESTINATION, NUMKEYS, KEYS],
  runs: 'keys',
  execute: (context, args) => storeSortedSets(context, args, difference),
};

function storeSortedSets(
  context: KeyContext,
  args: readonly ByteString[],
  operation: Operation,
): Reply {
  const query = parseQuery(context, args, 2, scoreOptionsOf(operation));
  if ('kind' in query) return query;
  const members = operation(query.operands, query).map(({ name, score }) => ({
    name,
    score: storedScore(score),
  }));
  return storeCollection(context, args[1] ?? '', 'zset', members);
}

/** redis.io/commands/zintercard */
const zintercard: Command = {
  ...sintercard,
  name: 'zintercard',
  group: 'sorted-set',
  summary: 'Returns the size of the intersection of sorted sets.',
  runs: 'keys',
  execute(context, args) {
    const query = parseQuery(context, args, 1, ['LIMIT']);
    return 'kind' in query ? query : integer(intersection(query.operands, query).length);
  },
};

type OptionName = 'WEIGHTS' | 'AGGREGATE' | 'WITHSCORES' | 'LIMIT';

function scoreOptionsOf(operation: Operation): readonly OptionName[] {
  return operation === difference ? [] : ['WEIGHTS', 'AGGREGATE'];
}

interface Options {
  readonly meter: Meter;
  weights: readonly number[];
  aggregate?: Aggregate;
  withScores: boolean;
  countMax?: number;
}

/**
 * Parses the arguments of a command for sorted sets. As in Redis, a key of the wrong type takes
 * precedence over an invalid option.
 *
 * @param countAt the position of `numkeys`
 */
function parseQuery(
  context: KeyContext,
  args: readonly ByteString[],
  countAt: number,
  allowed: readonly OptionName[],
): (Options & { readonly operands: readonly Operand[] }) | ErrorReply {
  const numkeys = parseInteger(args[countAt] ?? '');
  if (numkeys === undefined) return NOT_AN_INTEGER;
  if (numkeys < 1) {
    return error(`ERR at least 1 input key is needed for '${args[0]?.toLowerCase()}' command`);
  }
  const rest = args.slice(countAt + 1);
  if (numkeys > rest.length) return SYNTAX_ERROR;
  const found = findOperands(context, rest.slice(0, Number(numkeys)), 'zset');
  if ('kind' in found) return found;
  const options = parseOptions(rest, found.length, allowed, context.meter);
  if ('kind' in options) return options;
  const operands = found.map((operand, at) => ({ ...operand, weight: options.weights[at] ?? 1 }));
  return { ...options, operands };
}

/** @param args the keys, followed by the options */
function parseOptions(
  args: readonly ByteString[],
  keyCount: number,
  allowed: readonly OptionName[],
  meter: Meter,
): Options | ErrorReply {
  const options: Options = { meter, weights: [], withScores: false };
  let at = keyCount;
  while (at < args.length) {
    const text = asciiUpper(args[at] ?? '');
    const name = allowed.find((each) => each === text);
    const valueCount = name === 'WEIGHTS' ? keyCount : name === 'WITHSCORES' ? 0 : 1;
    meter.step(1 + valueCount);
    const values = args.slice(at + 1, at + 1 + valueCount);
    if (name === undefined || values.length < valueCount) return SYNTAX_ERROR;
    const refusal = setOption(options, name, values);
    if (refusal !== undefined) return refusal;
    at += 1 + valueCount;
  }
  return options;
}

function setOption(
  options: Options,
  name: OptionName,
  values: readonly ByteString[],
): ErrorReply | undefined {
  switch (name) {
    case 'WEIGHTS':
      options.weights = values.map((value) => parseScore(value) ?? Number.NaN);
      return options.weights.some(Number.isNaN) ? NOT_A_WEIGHT : undefined;
    case 'AGGREGATE': {
      const aggregate = aggregates.get(asciiUpper(values[0] ?? ''));
      if (aggregate === undefined) return SYNTAX_ERROR;
      options.aggregate = aggregate;
      return undefined;
    }
    case 'WITHSCORES':
      options.withScores = true;
      return undefined;
    case 'LIMIT': {
      const limit = Number(parseInteger(values[0] ?? '') ?? -1);
      options.countMax = limit === 0 ? Number.POSITIVE_INFINITY : limit;
      return limit < 0 ? NEGATIVE_LIMIT : undefined;
    }
    default:
      return assertNever(name);
  }
}

const NOT_A_WEIGHT = error('ERR weight value is not a float');

const NEGATIVE_LIMIT = error("ERR LIMIT can't be negative");

/** Reads the inputs of a command. Commands for sorted sets also accept sets. */
function findOperands(
  context: KeyContext,
  keys: readonly ByteString[],
  type: 'set' | 'zset',
): readonly Operand[] | ErrorReply {
  const operands: Operand[] = [];
  for (const key of keys) {
    context.meter.step(stepsPerKey);
    const hasScores = type === 'zset' && context.keyspace.peek(context.db, key)?.type !== 'set';
    const members = findCollection(context, key, hasScores ? 'zset' : 'set');
    if (!(members instanceof Collection)) return members;
    operands.push({ members, hasScores, weight: 1 });
  }
  const memberCount = operands.reduce((count, { members }) => count + members.size, 0);
  if (memberCount <= 2 * limits.elementCountMax) allowToFinish(context);
  return operands;
}

export const setAlgebraCommands: readonly Command[] = [
  sunion,
  sinter,
  sdiff,
  sunionstore,
  sinterstore,
  sdiffstore,
  sintercard,
  zunion,
  zinter,
  zdiff,
  zunionstore,
  zinterstore,
  zdiffstore,
  zintercard,
];
