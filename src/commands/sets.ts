import type { ByteString } from '../base/byte-string.ts';
import type { Draft } from '../keyspace/collection.ts';
import { array, bulk, integer, ONE, type Reply, ZERO } from '../resp/reply.ts';
import { changeCollection, readCollection } from './collections.ts';
import { type ArgumentDoc, type Command, KEY, ONE_KEY } from './command.ts';
import type { KeyContext } from './context.ts';

const MEMBER: ArgumentDoc = { name: 'member', type: 'string' };

const MEMBERS: ArgumentDoc = { ...MEMBER, multiple: true };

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
  complexity: 'O(N), where N is the size of the set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) =>
    changeMembers(context, key, members, (set, member) => set.find(member) ?? set.set(member)),
};

/** redis.io/commands/srem */
const srem: Command = {
  name: 'srem',
  arity: -3,
  flags: ['write', 'fast'],
  keys: ONE_KEY,
  keyUse: 'RW delete',
  group: 'set',
  since: '1.0.0',
  summary: 'Removes members from a set. Removing the last member releases the lock.',
  complexity: 'O(N), where N is the size of the set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) =>
    changeMembers(context, key, members, (set, member) => set.delete(member)),
};

/** Adds or removes members, and returns how many of them changed the set. */
function changeMembers(
  context: KeyContext,
  key: ByteString,
  members: readonly ByteString[],
  change: (set: Draft, member: ByteString) => void,
): Reply {
  return changeCollection(context, key, 'set', (set) => {
    const sizeBefore = set.size;
    context.meter.step(members.length);
    for (const member of members) change(set, member);
    const count = Math.abs(set.size - sizeBefore);
    return integer(count);
  });
}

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
  complexity: 'O(N), where N is the size of the set',
  arguments: [KEY, MEMBER],
  runs: 'keys',
  execute: (context, [, key = '', member = '']) =>
    readCollection(context, key, 'set', (set) => (set.find(member) ? ONE : ZERO)),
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
  complexity: 'O(N), where N is the size of the set',
  arguments: [KEY, MEMBERS],
  runs: 'keys',
  execute: (context, [, key = '', ...members]) =>
    readCollection(context, key, 'set', (set) => {
      context.meter.step(members.length);
      return array(members.map((member) => (set.find(member) ? ONE : ZERO)));
    }),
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
  complexity: 'O(N), where N is the size of the set',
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
    readCollection(context, key, 'set', (set) => ({
      kind: 'set',
      items: set.slice().map(({ name }) => bulk(name)),
    })),
};

export const setCommands: readonly Command[] = [sadd, srem, sismember, smismember, scard, smembers];
