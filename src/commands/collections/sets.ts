import type { ByteString } from '../../base/byte-string.ts';
import type { Element } from '../../keyspace/collections/element.ts';
import { array, bulk, bulkOrNull, integer, ONE, type Reply, ZERO } from '../../resp/reply.ts';
import { parsePopCount, SYNTAX_ERROR } from '../arguments.ts';
import { type Command, DESTINATION, KEY, MEMBER, MEMBERS, ONE_KEY, SOURCE } from '../command.ts';
import type { KeyContext } from '../context.ts';
import { changeCollection, readCollection } from './collections.ts';
import { pickDistinct, randomElements, SCAN_ARGUMENTS, scanElements } from './element-sampling.ts';

/** redis.io/commands/sadd */
const sadd: Command = {
  name: 'sadd',
  arity: -3,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW insert',
  group: 'set',
  since: '1.0.0',
  summary: 'Adds members to a set, and returns the number of new members.',
  complexity: 'O(log(N)) for each member, where N is the size of the set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) => addMembers(context, key, members),
};

function addMembers(context: KeyContext, key: ByteString, members: readonly ByteString[]): Reply {
  return changeCollection(context, key, 'set', (set) => {
    const sizeBefore = set.size;
    for (const member of members) {
      context.meter.step();
      if (set.find(member) === undefined) set.set(member);
    }
    return integer(set.size - sizeBefore);
  });
}

/** redis.io/commands/srem */
const srem: Command = {
  ...sadd,
  name: 'srem',
  flags: ['write', 'fast'],
  keyUse: 'RW delete',
  since: '1.0.0',
  summary: 'Removes members from a set. Removing the last member releases the lock.',
  runs: 'keys',
  execute: (context, [, key = '', ...members]) => removeMembers(context, key, 'set', members),
};

/** Runs SREM or ZREM. */
export function removeMembers(
  context: KeyContext,
  key: ByteString,
  type: 'set' | 'zset',
  members: readonly ByteString[],
): Reply {
  return changeCollection(context, key, type, (set) => integer(set.deleteAll(members)));
}

/** redis.io/commands/smove */
const smove: Command = {
  name: 'smove',
  arity: 4,
  flags: ['write', 'fast'],
  keys: { first: 1, last: 2, step: 1 },
  keyUse: ['RW access delete', 'RW insert'],
  group: 'set',
  since: '1.0.0',
  summary: 'Moves a member from one set to another.',
  complexity: 'O(log(N)), where N is the size of the larger set',
  arguments: [SOURCE, DESTINATION, MEMBER],
  runs: 'keys',
  execute: (context, [, sourceKey = '', destinationKey = '', member = '']) =>
    changeCollection(context, sourceKey, 'set', (source) => {
      if (source.size === 0) return ZERO;
      if (sourceKey === destinationKey) return source.find(member) === undefined ? ZERO : ONE;
      const moved = source.delete(member) ? [member] : [];
      // If the destination is full or has another type, the error discards the removal.
      const added = addMembers(context, destinationKey, moved);
      return added.kind === 'error' ? added : integer(moved.length);
    }),
};

/** redis.io/commands/spop */
const spop: Command = {
  name: 'spop',
  arity: -2,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW access delete',
  tips: ['nondeterministic_output'],
  group: 'set',
  since: '1.0.0',
  summary: 'Removes and returns random members of a set.',
  complexity: 'O(log(N)) for each member, where N is the size of the set',
  arguments: [KEY, { name: 'count', type: 'integer', optional: true }],
  runs: 'keys',
  execute(context, [, key = '', countText, extra]) {
    if (extra !== undefined) return SYNTAX_ERROR;
    const count = countText === undefined ? 1 : parsePopCount(countText);
    if (typeof count !== 'number') return count;
    return changeCollection(context, key, 'set', (set) => {
      const members = pickDistinct(context, set, count);
      if (members.length === set.size) set.deleteRange(0, set.size);
      else set.deleteAll(members.map(({ name }) => name));
      return countText === undefined ? bulkOrNull(members[0]?.name) : setReply(members);
    });
  },
};

/** redis.io/commands/sismember */
const sismember: Command = {
  name: 'sismember',
  arity: 3,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RO',
  group: 'set',
  since: '1.0.0',
  summary: 'Returns 1 if a value is a member of a set, and 0 otherwise.',
  complexity: 'O(log(N)), where N is the size of the set',
  arguments: [KEY, MEMBER],
  runs: 'keys',
  execute: (context, [, key = '', member = '']) =>
    readCollection(context, key, 'set', (set) => (set.find(member) === undefined ? ZERO : ONE)),
};

/** redis.io/commands/smismember */
const smismember: Command = {
  name: 'smismember',
  arity: -3,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  group: 'set',
  since: '6.2.0',
  summary: 'Returns 1 for each given member that a set has, and 0 for each of the others.',
  complexity: 'O(log(N)) for each member, where N is the size of the set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) =>
    readCollection(context, key, 'set', (set) =>
      array(
        members.map((member) => {
          context.meter.step();
          return set.find(member) === undefined ? ZERO : ONE;
        }),
      ),
    ),
};

/** redis.io/commands/scard */
const scard: Command = {
  name: 'scard',
  arity: 2,
  flags: ['readonly', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RO',
  group: 'set',
  since: '1.0.0',
  summary: 'Returns the number of members in a set.',
  complexity: 'O(1)',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readCollection(context, key, 'set', (set) => integer(set.size)),
};

/** redis.io/commands/smembers */
const smembers: Command = {
  name: 'smembers',
  arity: 2,
  flags: ['readonly'],
  keys: ONE_KEY,
  tips: ['nondeterministic_output_order'],
  group: 'set',
  since: '1.0.0',
  summary: 'Returns all members of a set.',
  complexity: 'O(N), where N is the size of the set',
  arguments: [KEY],
  runs: 'keys',
  execute: (context, [, key = '']) =>
    readCollection(context, key, 'set', (set) => {
      context.meter.step(set.size);
      return setReply(set.slice());
    }),
};

export function setReply(members: readonly Pick<Element, 'name'>[]): Reply {
  return { kind: 'set', items: members.map(({ name }) => bulk(name)) };
}

/** redis.io/commands/srandmember */
const srandmember: Command = {
  name: 'srandmember',
  arity: -2,
  flags: ['readonly'],
  keys: ONE_KEY,
  tips: ['nondeterministic_output'],
  group: 'set',
  since: '1.0.0',
  summary: 'Returns random members of a set. With a negative count, they may repeat.',
  complexity: 'O(log(N)) for each returned member, where N is the size of the set',
  arguments: [KEY, { name: 'count', type: 'integer', optional: true }],
  runs: 'keys',
  execute: (context, args) => randomElements(context, args, 'set'),
};

/** redis.io/commands/sscan */
const sscan: Command = {
  ...srandmember,
  name: 'sscan',
  arity: -3,
  since: '2.8.0',
  summary: 'Iterates over the members of a set.',
  complexity: 'O(log(N)+M) for each call, where N is the size of the set and M the count',
  arguments: SCAN_ARGUMENTS,
  runs: 'keys',
  execute: (context, args) => scanElements(context, args, 'set'),
};

export const setCommands: readonly Command[] = [
  sadd,
  srem,
  smove,
  spop,
  sismember,
  smismember,
  scard,
  smembers,
  srandmember,
  sscan,
];
