import { limits } from '../../base/limits.ts';
import {
  type Command,
  createCommandTable,
  findByFullName,
  hasKeys,
} from '../../commands/command.ts';
import { probes, type RedisFamily, redisCommands } from '../../commands/redis-names.ts';
import { allCommands } from '../../policies/hooks.ts';
import type { Info } from './redis-servers.ts';

/** A line of `INFO commandstats`. */
export interface Usage {
  /** In lower case, such as `client|list`. Before Redis 7, only `client`. */
  readonly command: string;
  readonly calls: number;
  /** Calls that Redis refused or redirected. They still show what a client needs. */
  readonly rejectedCalls: number;
}

export interface Finding extends Usage {
  readonly difference: string;
}

/** The commands in use, by what a switch to Fencepost means for them. The most used come first. */
export interface Assessment {
  /** `unknown` if the statistics show no work of an application. */
  readonly verdict: 'can-switch' | 'blocked' | 'unknown';
  /** Commands of applications that Fencepost lacks. */
  readonly missing: readonly Finding[];
  /** Commands on which some libraries build locks that are unsafe in a cluster. */
  readonly unsafe: readonly Finding[];
  /** Commands whose callers get no lock from a single node. */
  readonly needsCluster: readonly Finding[];
  /** Commands that suggest state which outlives a lock. They also appear in another list. */
  readonly lasting: readonly Finding[];
  readonly different: readonly Finding[];
  /** Missing or different, but sent by operators, monitoring tools or Redis itself. */
  readonly administrative: readonly Finding[];
  readonly supported: readonly Usage[];
}

/** Returns the commands that were called on any of these servers. */
export function usagesOf(infos: readonly Info[]): readonly Usage[] {
  const usages = new Map<string, Usage>();
  for (const [name, fields] of infos.flatMap((info) => [...info])) {
    if (!name.startsWith('cmdstat_')) continue;
    const count = (field: string): number =>
      Number(new RegExp(`(?:^|,)${field}=([0-9]+)`).exec(fields)?.[1] ?? 0);
    // Some versions replace the colon in the name of the pseudo-command `host:`.
    const command = name
      .slice('cmdstat_'.length)
      .toLowerCase()
      .replace(/^host_$/, 'host:');
    const { calls = 0, rejectedCalls = 0 } = usages.get(command) ?? {};
    usages.set(command, {
      command,
      calls: calls + count('calls'),
      rejectedCalls: rejectedCalls + count('rejected_calls'),
    });
  }
  return [...usages.values()]
    .filter((usage) => totalOf(usage) > 0)
    .sort((a, b) => totalOf(b) - totalOf(a) || (a.command < b.command ? -1 : 1));
}

/** Compares the commands in use with Fencepost's command table. */
export function assess(usages: readonly Usage[]): Assessment {
  const groups: Record<Group, Finding[]> = {
    missing: [],
    unsafe: [],
    needsCluster: [],
    different: [],
    administrative: [],
  };
  const supported: Usage[] = [];
  for (const usage of usages) {
    const [group, difference] = findDifference(usage.command) ?? [];
    if (group === undefined || difference === undefined) supported.push(usage);
    else groups[group].push({ ...usage, difference });
  }
  const hasWork = groups.unsafe.length > 0 || usages.some(isApplicationWork);
  const verdict = groups.missing.length > 0 ? 'blocked' : hasWork ? 'can-switch' : 'unknown';
  const lasting = usages.flatMap((usage) => {
    const difference = lastingState.get(usage.command);
    return difference === undefined ? [] : { ...usage, difference };
  });
  return { verdict, ...groups, lasting, supported };
}

/** Returns a name as it is typed: `CLIENT LIST` for `client|list`. */
export function typedName(command: string): string {
  return command.toUpperCase().replace('|', ' ');
}

type Group = 'missing' | 'unsafe' | 'needsCluster' | 'different' | 'administrative';

const commands = createCommandTable(allCommands);

function totalOf({ calls, rejectedCalls }: Usage): number {
  return calls + rejectedCalls;
}

/** An idle Redis still gets PING and INFO from monitoring tools, and PUBLISH from Sentinels. */
function isApplicationWork({ command: name, calls }: Usage): boolean {
  const command = findByFullName(commands, name);
  return calls > 0 && command !== undefined && hasKeys(command) && !isAdministrative(name);
}

function isAdministrative(name: string): boolean {
  // Later versions of Redis may add subcommands.
  const family = redisCommands.get(name) ?? redisCommands.get(name.replace(/\|.*/, ''));
  return family === 'administration';
}

function findDifference(name: string): readonly [Group, string] | undefined {
  if (name === 'pubsub|numsub') return ['unsafe', COUNTS_SUBSCRIBERS];
  if (name === 'pubsub') return ['unsafe', `may be PUBSUB NUMSUB, which ${COUNTS_SUBSCRIBERS}`];
  if (name === 'wait') return ['needsCluster', COUNTS_VOTERS];
  const groupOr = (group: Group): Group => (isAdministrative(name) ? 'administrative' : group);
  const known = differences.get(name);
  if (known !== undefined) return [groupOr('different'), known];
  const command = findByFullName(commands, name);
  if (command === undefined) {
    if (probes.has(name)) return ['administrative', 'not supported; clients only probe for it'];
    return [groupOr('missing'), describeMissing(name)];
  }
  if (command.isUnsupported) return [groupOr('missing'), 'not supported'];
  return findMissingSubcommands(command);
}

function describeMissing(name: string): string {
  const family = redisCommands.get(name);
  if (family === undefined) return 'not supported: a command of a module, or of a newer Redis';
  const feature = omittedFeatures[family];
  return feature === undefined ? 'not supported' : `Fencepost has no ${feature}`;
}

/** Redis 5 and 6 count all subcommands under the name of their container. */
function findMissingSubcommands({ name }: Command): readonly [Group, string] | undefined {
  const lacking = [...redisCommands.keys()].filter(
    (each) => each.startsWith(`${name}|`) && findByFullName(commands, each) === undefined,
  );
  if (lacking.length === 0) return undefined;
  const isHarmless = lacking.every((each) => isAdministrative(each) || probes.has(each));
  const list = lacking.map((each) => typedName(each.slice(name.length + 1))).join(', ');
  const difference = `Redis doesn't name the subcommands in use; Fencepost lacks ${list}`;
  return [isHarmless ? 'administrative' : 'different', difference];
}

const omittedFeatures: Partial<Record<RedisFamily, string>> = {
  stream: 'streams',
  geo: 'geospatial indexes',
  bitmap: 'bitmaps',
  hyperloglog: 'HyperLogLog',
  sort: 'SORT',
  function: 'functions; use EVAL',
  array: 'arrays',
  'vector-set': 'vector sets',
};

const COUNTS_SUBSCRIBERS =
  'counts only one node with --cluster-enabled yes, so a lock that relies on it, such as that ' +
  'of portalocker, then gets one holder per node';

const COUNTS_VOTERS =
  'counts the other nodes: a program that confirms its lock with it gets none from a single node';

const replyMebibytesMax = limits.replyBytesMax / 2 ** 20;

/** Commands that don't behave as in a single Redis server, with the difference. */
export const differences: ReadonlyMap<string, string> = byCommand({
  'eval evalsha eval_ro evalsha_ro':
    'a script that exceeds --command-time-limit is rolled back; ' +
    'Lua has no coroutines or string.dump',
  exec: 'a transaction that exceeds --command-time-limit is rolled back',
  'script|kill': 'always returns an error, because the time limit stops slow scripts',
  'script|debug': 'there is no script debugger',
  'publish spublish': 'reaches the subscribers of all nodes, but counts only those of one',
  'pubsub|channels pubsub|numpat pubsub|shardchannels': 'covers the subscribers of one node',
  'pubsub|shardnumsub': 'returns an error in a cluster',
  waitaof: 'not supported, and not needed; Redisson only probes for it',
  select: `there are ${limits.databaseCount} databases`,
  keys: `fails if the reply exceeds ${replyMebibytesMax} MiB; use SCAN`,
  'object|freq': 'returns an error, because keys are never evicted',
  'client|list client|kill client|unblock monitor': 'covers the clients of one node',
  'config config|get config|set': "has Fencepost's settings; only some apply to all nodes",
  'latency|history latency|latest': 'returns an empty list',
  role: 'every node reports the role master',
});

/** Commands that libraries use for state which a switch would reset, with the consequence. */
export const lastingState: ReadonlyMap<string, string> = byCommand({
  'incr increx': "a fencing counter, such as that of Redisson's RFencedLock, would restart at 1",
  incrby:
    "a fencing counter would restart, and a semaphore (Redisson's RSemaphore) lose its permits",
  'decr decrby': 'a semaphore, latch or rate limiter would lose its count',
  hincrby: 'a counter in a hash would restart; reentrant locks also use this, and need no import',
  'incrbyfloat hincrbyfloat zincrby': 'a counter would restart',
  hsetnx: "settings that are stored once, such as those of Redisson's RRateLimiter, would be lost",
});

/** @param texts by the names of one or more commands */
function byCommand(texts: Readonly<Record<string, string>>): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(texts).flatMap(([names, text]) =>
      names.split(' ').map((name) => [name, text] as const),
    ),
  );
}
