import type { ByteString } from '../../base/byte-string.ts';
import type { Element } from '../../keyspace/collections/element.ts';
import { array, bulk, double, type Reply } from '../../resp/reply.ts';
import { parsePopCount, SYNTAX_ERROR } from '../arguments.ts';
import {
  type ArgumentDoc,
  COUNTED_KEYS,
  COUNTED_KEYS_AFTER_TIMEOUT,
  type Command,
  KEY,
  KEYS,
  NUMKEYS,
  ONE_KEY,
  word,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { POP_COUNT, parseMultiPop, popFirst, refuseTimeout, TIMEOUT, waitFor } from './blocking.ts';
import { changeCollection } from './collections.ts';
import { membersIn, membersReply } from './sorted-set-ranges.ts';

/* Commands that remove the members with the lowest or highest scores, and their blocking forms. */

const ends = ['MIN', 'MAX'] as const;

type End = (typeof ends)[number];

const WHERE: ArgumentDoc = { name: 'where', type: 'oneof', arguments: ends.map(word) };

/** redis.io/commands/zpopmin */
const zpopmin: Command = {
  name: 'zpopmin',
  arity: -2,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW access delete',
  group: 'sorted-set',
  since: '5.0.0',
  summary: 'Removes and returns the members of a sorted set with the lowest scores.',
  complexity: 'O(log(N)) for each removed member, where N is the size of the sorted set',
  arguments: [KEY, { name: 'count', type: 'integer', optional: true }],
  runs: 'keys',
  execute: (context, args) => popFromKey(context, args, 'MIN'),
};

/** redis.io/commands/zpopmax */
const zpopmax: Command = {
  ...zpopmin,
  name: 'zpopmax',
  summary: 'Removes and returns the members of a sorted set with the highest scores.',
  runs: 'keys',
  execute: (context, args) => popFromKey(context, args, 'MAX'),
};

function popFromKey(
  context: KeyContext,
  [, key = '', countText, extra]: readonly ByteString[],
  end: End,
): Reply {
  if (extra !== undefined) return SYNTAX_ERROR;
  const count = countText === undefined ? 1 : parsePopCount(countText);
  if (typeof count !== 'number') return count;
  // Without a count, the reply is flat in RESP3 too.
  return pop(context, key, { end, count }, (members) =>
    countText === undefined ? array(members.flatMap(pairOf)) : membersReply(members, true),
  );
}

/** redis.io/commands/bzpopmin */
const bzpopmin: Command = {
  name: 'bzpopmin',
  arity: -3,
  flags: ['write', 'blocking', 'fast'],
  keys: { first: 1, last: -2, step: 1 },
  keyUse: 'RW access delete',
  group: 'sorted-set',
  since: '5.0.0',
  summary: 'Removes and returns the member with the lowest score. Waits if all keys are empty.',
  complexity: 'O(K+log(N)) for K keys, where N is the size of the sorted set',
  arguments: [KEYS, TIMEOUT],
  wait: waitFor('zset', -1),
  runs: 'keys',
  execute: (context, args) => popOne(context, args, 'MIN'),
};

/** redis.io/commands/bzpopmax */
const bzpopmax: Command = {
  ...bzpopmin,
  name: 'bzpopmax',
  summary: 'Removes and returns the member with the highest score. Waits if all keys are empty.',
  runs: 'keys',
  execute: (context, args) => popOne(context, args, 'MAX'),
};

function popOne(context: KeyContext, args: readonly ByteString[], end: End): Reply {
  const refusal = refuseTimeout(args.at(-1) ?? '');
  if (refusal !== undefined) return refusal;
  return popFirst(context, args.slice(1, -1), 'zset', (key) =>
    pop(context, key, { end, count: 1 }, (members) =>
      array([bulk(key), ...members.flatMap(pairOf)]),
    ),
  );
}

/** redis.io/commands/zmpop */
const zmpop: Command = {
  name: 'zmpop',
  arity: -4,
  flags: ['write', 'movablekeys'],
  keys: COUNTED_KEYS,
  keyUse: 'RW access delete',
  group: 'sorted-set',
  since: '7.0.0',
  summary: 'Removes and returns members from one end of the first sorted set that has any.',
  complexity: 'O(K+M*log(N)) for K keys and M members, where N is the size of the sorted set',
  arguments: [NUMKEYS, KEYS, WHERE, POP_COUNT],
  runs: 'keys',
  execute: (context, args) => popSeveral(context, args, false),
};

/** redis.io/commands/bzmpop */
const bzmpop: Command = {
  ...zmpop,
  name: 'bzmpop',
  arity: -5,
  flags: ['write', 'blocking', 'movablekeys'],
  keys: COUNTED_KEYS_AFTER_TIMEOUT,
  summary: 'Removes and returns members from one end of a sorted set. Waits if all keys are empty.',
  arguments: [TIMEOUT, ...zmpop.arguments],
  wait: waitFor('zset', 1),
  runs: 'keys',
  execute: (context, args) => popSeveral(context, args, true),
};

function popSeveral(context: KeyContext, args: readonly ByteString[], hasTimeout: boolean): Reply {
  const request = parseMultiPop(args, { ends, hasTimeout });
  if ('kind' in request) return request;
  return popFirst(context, request.keys, 'zset', (key) =>
    pop(context, key, request, (members) =>
      array([bulk(key), array(members.map((member) => array(pairOf(member))))]),
    ),
  );
}

/** @param toReply gets the removed members, the outermost one first */
function pop(
  context: KeyContext,
  key: ByteString,
  { end, count }: { readonly end: End; readonly count: number },
  toReply: (members: readonly Element[]) => Reply,
): Reply {
  return changeCollection(context, key, 'zset', (set) => {
    const length = Math.min(count, set.size);
    const start = end === 'MIN' ? 0 : set.size - length;
    const members = membersIn(set, { start, end: start + length }, context.meter);
    if (length > 0) set.deleteRange(start, start + length);
    return toReply(end === 'MIN' ? members : members.toReversed());
  });
}

function pairOf({ name, score }: Element): readonly Reply[] {
  return [bulk(name), double(score)];
}

export const sortedSetPopCommands: readonly Command[] = [
  zpopmin,
  zpopmax,
  bzpopmin,
  bzpopmax,
  zmpop,
  bzmpop,
];
