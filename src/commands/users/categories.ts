import type { Command, CommandFlag, CommandGroup, CommandTable } from '../command.ts';

/** Redis' ACL categories in their original order, and `lock`, which only Fencepost has. */
export const categories = [
  'keyspace',
  'read',
  'write',
  'set',
  'sortedset',
  'list',
  'hash',
  'string',
  'bitmap',
  'hyperloglog',
  'geo',
  'stream',
  'pubsub',
  'admin',
  'fast',
  'slow',
  'blocking',
  'dangerous',
  'connection',
  'transaction',
  'scripting',
  'lock',
] as const;

export type Category = (typeof categories)[number];

const categoryByGroup: Readonly<Partial<Record<CommandGroup, Category>>> = {
  string: 'string',
  hash: 'hash',
  list: 'list',
  set: 'set',
  'sorted-set': 'sortedset',
  generic: 'keyspace',
  scripting: 'scripting',
  transactions: 'transaction',
  connection: 'connection',
};

/** Commands that Redis puts in a different category than the rest of their group. */
const categoryByName: Readonly<Record<string, Category>> = {
  asking: 'connection',
  command: 'connection',
  dbsize: 'keyspace',
  flushall: 'keyspace',
  flushdb: 'keyspace',
  readonly: 'connection',
  readwrite: 'connection',
  wait: 'connection',
};

const categoriesByFlag: Readonly<Partial<Record<CommandFlag, readonly Category[]>>> = {
  readonly: ['read'],
  write: ['write'],
  pubsub: ['pubsub'],
  admin: ['admin', 'dangerous'],
  blocking: ['blocking'],
};

/** Categories that can't be derived from a flag. */
const extraCategories: Readonly<Record<string, readonly Category[]>> = {
  flushall: ['dangerous'],
  flushdb: ['dangerous'],
  info: ['dangerous'],
  kforce: ['admin', 'dangerous'],
  keys: ['dangerous'],
  role: ['admin', 'dangerous'],
};

/** Returns the ACL categories of a command, in the order of `categories`. */
export function categoriesOf(command: Command): readonly Category[] {
  const { name, flags, group, runs } = command;
  const found = new Set<Category>(flags.flatMap((flag) => categoriesByFlag[flag] ?? []));
  // As in Redis, no scripting command is in @read, not even EVAL_RO.
  if (group === 'scripting') found.delete('read');
  found.add(flags.includes('fast') ? 'fast' : 'slow');
  for (const category of extraCategories[name] ?? []) found.add(category);
  const [container = ''] = name.split('|');
  const category = categoryByName[container] ?? categoryByGroup[group];
  // Containers have no such category, only their subcommands do.
  if (category !== undefined && runs !== 'container') found.add(category);
  if (isForLocks(command, found)) found.add('lock');
  return categories.filter((each) => found.has(each));
}

/**
 * Whether clients of locks need the command. Lock libraries use every data type that Fencepost has,
 * and scripts, transactions and messages. A user's key patterns limit all of these commands to the
 * user's own locks, so the category excludes those that ignore the patterns.
 */
function isForLocks({ name, group, runs }: Command, found: ReadonlySet<Category>): boolean {
  if (runs === 'container') return false;
  if (neededAtConnect.has(name) || name.startsWith('sentinel|')) return true;
  if (found.has('dangerous') || ignoresKeyPatterns.has(name)) return false;
  return group !== 'server' && group !== 'cluster';
}

/** Commands that client libraries send when they connect. */
const neededAtConnect: ReadonlySet<string> = new Set([
  ...['command', 'command|count', 'command|docs', 'command|info', 'info', 'role', 'time'],
  ...['cluster|info', 'cluster|nodes', 'cluster|shards', 'cluster|slots', 'readonly'],
]);

const ignoresKeyPatterns: ReadonlySet<string> = new Set([
  ...['dbsize', 'pubsub|channels', 'pubsub|shardchannels', 'randomkey', 'scan', 'script|flush'],
]);

export function commandsAndSubcommands(commands: CommandTable): readonly Command[] {
  return commands.all.flatMap((command) => [command, ...(command.subcommands ?? [])]);
}
