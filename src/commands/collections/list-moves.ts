import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import { array, bulk, bulks, NULL, NULL_ARRAY, type Reply, WRONG_TYPE } from '../../resp/reply.ts';
import { SYNTAX_ERROR } from '../arguments.ts';
import {
  type ArgumentDoc,
  COUNTED_KEYS,
  COUNTED_KEYS_AFTER_TIMEOUT,
  type Command,
  DESTINATION,
  KEYS,
  NUMKEYS,
  SOURCE,
  word,
} from '../command.ts';
import type { KeyContext } from '../context.ts';
import { POP_COUNT, parseMultiPop, popFirst, refuseTimeout, TIMEOUT, waitFor } from './blocking.ts';
import { changeCollection } from './collections.ts';
import { type End, popFrom, pushTo } from './lists.ts';

/* Commands that pop from the first of several lists, or move an element to another list. */

const ends: readonly End[] = ['LEFT', 'RIGHT'];

function endArgument(name: string): ArgumentDoc {
  return { name, type: 'oneof', arguments: ends.map(word) };
}

/** redis.io/commands/blpop */
const blpop: Command = {
  name: 'blpop',
  arity: -3,
  flags: ['write', 'blocking'],
  keys: { first: 1, last: -2, step: 1 },
  keyUse: 'RW access delete',
  group: 'list',
  since: '2.0.0',
  summary: 'Removes and returns the first element of a list. Waits if all lists are empty.',
  complexity: 'O(K + log N), where K is the number of keys and N the length of the list',
  arguments: [KEYS, TIMEOUT],
  wait: waitFor('list', -1),
  runs: 'keys',
  execute: (context, args) => popOne(context, args, 'LEFT'),
};

/** redis.io/commands/brpop */
const brpop: Command = {
  ...blpop,
  name: 'brpop',
  summary: 'Removes and returns the last element of a list. Waits if all lists are empty.',
  runs: 'keys',
  execute: (context, args) => popOne(context, args, 'RIGHT'),
};

function popOne(context: KeyContext, args: readonly ByteString[], end: End): Reply {
  return (
    refuseTimeout(args.at(-1) ?? '') ??
    popFirst(context, args.slice(1, -1), 'list', (key) =>
      changeCollection(context, key, 'list', (list) => bulks([key, ...popFrom(list, end, 1)])),
    )
  );
}

/** redis.io/commands/lmpop */
const lmpop: Command = {
  name: 'lmpop',
  arity: -4,
  flags: ['write', 'movablekeys'],
  keys: COUNTED_KEYS,
  keyUse: 'RW access delete',
  group: 'list',
  since: '7.0.0',
  summary: "Removes and returns elements from the first list that isn't empty.",
  complexity: 'O(K + log N + M) for K keys, a list of length N and a count of M',
  arguments: [NUMKEYS, KEYS, endArgument('where'), POP_COUNT],
  runs: 'keys',
  execute: (context, args) => popSeveral(context, args, { hasTimeout: false }),
};

/** redis.io/commands/blmpop */
const blmpop: Command = {
  ...lmpop,
  name: 'blmpop',
  arity: -5,
  flags: ['write', 'blocking', 'movablekeys'],
  keys: COUNTED_KEYS_AFTER_TIMEOUT,
  summary: 'Same as LMPOP, but waits if all lists are empty.',
  arguments: [TIMEOUT, ...lmpop.arguments],
  wait: waitFor('list', 1),
  runs: 'keys',
  execute: (context, args) => popSeveral(context, args, { hasTimeout: true }),
};

function popSeveral(
  context: KeyContext,
  args: readonly ByteString[],
  { hasTimeout }: { readonly hasTimeout: boolean },
): Reply {
  const pop = parseMultiPop(args, { ends, hasTimeout });
  if ('kind' in pop) return pop;
  return popFirst(context, pop.keys, 'list', (key) =>
    changeCollection(context, key, 'list', (list) =>
      array([bulk(key), bulks(popFrom(list, pop.end, pop.count))]),
    ),
  );
}

/** redis.io/commands/lmove */
const lmove: Command = {
  name: 'lmove',
  arity: 5,
  flags: ['write', 'denyoom'],
  keys: { first: 1, last: 2, step: 1 },
  keyUse: ['RW access delete', 'RW insert'],
  group: 'list',
  since: '6.2.0',
  summary: 'Moves an element from one end of a list to one end of another, and returns it.',
  complexity: 'O(log N), where N is the length of the longer list',
  arguments: [SOURCE, DESTINATION, endArgument('wherefrom'), endArgument('whereto')],
  runs: 'keys',
  execute(context, args) {
    const route = parseRoute(args);
    return route === undefined ? SYNTAX_ERROR : move(context, args, route);
  },
};

/** redis.io/commands/rpoplpush */
const rpoplpush: Command = {
  ...lmove,
  name: 'rpoplpush',
  arity: 3,
  since: '1.2.0',
  summary: 'Moves the last element of a list to the start of another, and returns it.',
  arguments: [SOURCE, DESTINATION],
  runs: 'keys',
  execute: (context, args) => move(context, args, TAIL_TO_HEAD),
};

/** redis.io/commands/blmove */
const blmove: Command = {
  ...lmove,
  name: 'blmove',
  arity: 6,
  flags: ['write', 'denyoom', 'blocking'],
  summary: 'Same as LMOVE, but waits if the source is empty.',
  arguments: [...lmove.arguments, TIMEOUT],
  wait: { ...waitFor('list', -1), keysOf: (args) => args.slice(1, 2), endReply: () => NULL_ARRAY },
  runs: 'keys',
  execute(context, args) {
    const route = parseRoute(args);
    if (route === undefined) return SYNTAX_ERROR;
    return refuseTimeout(args[5] ?? '') ?? move(context, args, route);
  },
};

/** redis.io/commands/brpoplpush */
const brpoplpush: Command = {
  ...blmove,
  name: 'brpoplpush',
  arity: 4,
  since: '2.2.0',
  summary: 'Same as RPOPLPUSH, but waits if the source is empty.',
  arguments: [SOURCE, DESTINATION, TIMEOUT],
  runs: 'keys',
  execute: (context, args) => refuseTimeout(args[3] ?? '') ?? move(context, args, TAIL_TO_HEAD),
};

interface Route {
  readonly from: End;
  readonly to: End;
}

const TAIL_TO_HEAD: Route = { from: 'RIGHT', to: 'LEFT' };

function parseRoute(args: readonly ByteString[]): Route | undefined {
  const [from, to] = [3, 4].map((at) => ends.find((end) => end === asciiUpper(args[at] ?? '')));
  return from && to && { from, to };
}

function move(
  context: KeyContext,
  [, source = '', destination = '']: readonly ByteString[],
  { from, to }: Route,
): Reply {
  const lease = context.keyspace.find(context.db, source);
  if (lease === undefined) return NULL;
  if (lease.type !== 'list') return WRONG_TYPE;
  const found = collectionOf(lease, context.meter);
  const value = found.at(from === 'LEFT' ? 0 : found.size - 1)?.value ?? '';
  // Only the destination can refuse the element, so it changes first. A list that is rotated
  // changes in one step: it keeps its expiry and token, and may be at its limit.
  const pushed = changeCollection(context, destination, 'list', (list) => {
    if (source === destination) popFrom(list, from, 1);
    pushTo(list, to, value);
    return bulk(value);
  });
  if (pushed.kind === 'error' || source === destination) return pushed;
  return changeCollection(context, source, 'list', (list) => {
    popFrom(list, from, 1);
    return pushed;
  });
}

export const listMoveCommands: readonly Command[] = [
  blpop,
  brpop,
  lmpop,
  blmpop,
  lmove,
  rpoplpush,
  blmove,
  brpoplpush,
];
