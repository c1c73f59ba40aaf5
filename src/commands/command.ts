import { asciiLower, type ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Lease } from '../keyspace/lease.ts';
import type { Purpose } from '../keyspace/lock-watcher.ts';
import { array, type ErrorReply, error, integer, type Reply, simple } from '../resp/reply.ts';
import { parseInteger } from './arguments.ts';
import {
  type CommandContext,
  type KeyContext,
  type SessionContext,
  timeLimitReply,
} from './context.ts';

/** Command flags, as COMMAND INFO reports them (redis.io/commands/command). */
export type CommandFlag =
  | 'write'
  | 'readonly'
  | 'denyoom'
  | 'admin'
  | 'pubsub'
  | 'noscript'
  | 'blocking'
  | 'loading'
  | 'stale'
  | 'fast'
  | 'no_auth'
  | 'no_multi'
  | 'movablekeys'
  | 'no_async_loading'
  | 'no_mandatory_keys'
  | 'skip_monitor'
  | 'skip_slowlog'
  | 'allow_busy';

/** An argument, as COMMAND DOCS describes it. */
export interface ArgumentDoc {
  readonly name: string;
  readonly type:
    | 'string'
    | 'integer'
    | 'double'
    | 'key'
    | 'pattern'
    | 'unix-time'
    | 'pure-token'
    | 'oneof'
    | 'block';
  readonly token?: string;
  readonly optional?: boolean;
  readonly multiple?: boolean;
  readonly arguments?: readonly ArgumentDoc[];
}

/**
 * The positions of a command's keys, as COMMAND INFO reports them. The command name is at position
 * 0, and a `last` of -1 is the last argument.
 */
export interface KeyPositions {
  readonly first: number;
  readonly last: number;
  readonly step: number;
  /**
   * The position of `numkeys`, if keys follow this argument (EVAL). The other fields then describe
   * the keys before it (ZUNIONSTORE), and are 0 if there are none.
   */
  readonly countAt?: number;
  /** The distance between two counted keys. The default is 1. */
  readonly countedStep?: number;
}

/**
 * Key specification flags (redis.io/docs/reference/key-specs). The first word describes the access
 * to the key: read-only, read-write, overwrite or remove. The others describe what happens to its
 * value.
 */
export type KeyUse =
  | 'RO'
  | 'RO access'
  | 'RW access update'
  | 'RW access delete'
  | 'RW delete'
  | 'RW insert'
  | 'RW update'
  | 'OW insert'
  | 'OW update'
  | 'RM delete'
  /** The arguments are channels. Clients of Redis Cluster choose a node by them, as for keys. */
  | 'not_key';

export const NO_KEYS: KeyPositions = { first: 0, last: 0, step: 0 };

export const ONE_KEY: KeyPositions = { first: 1, last: 1, step: 1 };

/** `numkeys` as the first argument, followed by that many keys. */
export const COUNTED_KEYS: KeyPositions = { first: 0, last: 0, step: 0, countAt: 1 };

/** A timeout, `numkeys`, and that many keys (BLMPOP). */
export const COUNTED_KEYS_AFTER_TIMEOUT: KeyPositions = { ...COUNTED_KEYS, countAt: 2 };

/** A destination key, `numkeys`, and that many source keys (ZUNIONSTORE). */
export const DESTINATION_AND_COUNTED_KEYS: KeyPositions = { ...ONE_KEY, countAt: 2 };

export const ALL_KEYS: KeyPositions = { first: 1, last: -1, step: 1 };

/** One key after the name of the subcommand (OBJECT ENCODING). */
export const SUBCOMMAND_KEY: KeyPositions = { first: 2, last: 2, step: 1 };

export type CommandGroup =
  | 'lease'
  | 'string'
  | 'hash'
  | 'list'
  | 'set'
  | 'sorted-set'
  | 'generic'
  | 'scripting'
  | 'transactions'
  | 'pubsub'
  | 'connection'
  | 'server'
  | 'cluster';

/** The metadata of a command. Dispatch, COMMAND, HELP and the reference documentation use it. */
export interface CommandInfo {
  /** In lower case. Subcommands include their container: `client|list`. */
  readonly name: string;
  /** The number of arguments including the name; `-n` means at least `n`. */
  readonly arity: number;
  readonly flags: readonly CommandFlag[];
  readonly keys: KeyPositions;
  /**
   * The flags of all keys, or a list with the flags of each key, whose last element also applies to
   * all further keys. The default is `RW access update` for commands with the `write` flag, and
   * `RO access` for all others.
   */
  readonly keyUse?: KeyUse | readonly KeyUse[];
  /** Returns the flags for a specific call, if they depend on the arguments (SET … GET). */
  readonly keyUseIn?: (args: readonly ByteString[]) => KeyUse;
  /**
   * Hints for clients and proxies (redis.io/docs/reference/command-tips). Commands that any node
   * answers for the whole cluster, such as DBSIZE, have no request policy: a client that asked
   * every node would count each key several times.
   */
  readonly tips?: readonly string[];
  /**
   * What a call means for a lock; `Purpose` explains each value. Every command that writes a key
   * states it, unless it edits a collection. Read it with `purposeOf`.
   */
  readonly purpose?: Purpose | ((args: readonly ByteString[]) => Purpose);
  /** Set if it acquires or releases a lock for an owner: always, or with one of these options. */
  readonly namesOwner?: 'always' | readonly string[];
  readonly group: CommandGroup;
  /** The Redis version that introduced the command, or `fencepost 0.1.0`. */
  readonly since: string;
  readonly summary: string;
  readonly complexity: string;
  readonly arguments: readonly ArgumentDoc[];
  readonly subcommands?: readonly Command[];
  /**
   * Its part in an outage (`connection/outage.ts`). By default, a command is refused on a node
   * without a cluster, and without a password on a node that doesn't know the users. With this
   * property, a `session` command needs the password only if it has the flag `admin`.
   *
   * - `setup`: libraries send it when they connect. It runs without a cluster if it can. Instead of
   *   a transient error, the connection closes.
   * - `local`: it runs without a cluster.
   * - `status`: like `local`, but it never needs the password.
   * - `public`: it needs a cluster, but reveals no data.
   */
  readonly inOutage?: 'setup' | 'local' | 'status' | 'public' | undefined;
  /** Set if the command exists only to explain in an error why it isn't supported. */
  readonly isUnsupported?: true | undefined;
  /** Set on the `session` commands that scripts may call: the session may be on another node. */
  readonly needsOnlyCaller?: true | undefined;
  /**
   * Set if the command can wait for its keys to change instead of returning nil. In a script or
   * transaction, it doesn't wait.
   */
  readonly wait?: {
    /** Returns the maximum time to wait, in ms. Undefined if this call doesn't wait. */
    readonly msMaxOf: (args: readonly ByteString[]) => number | undefined;
    /**
     * Returns whether a waiting call can succeed, now that one of its keys has this lease.
     *
     * @param isFirst whether this key blocks no earlier call of the same command. Otherwise, the
     *   call is only checked if `ownerOf` returns an owner that has acquired the lock
     */
    readonly canRun: (
      lease: Lease | undefined,
      args: readonly ByteString[],
      isFirst: boolean,
    ) => boolean;
    /** Returns the owner of the lock that the call requests. If it holds the lock, it can run. */
    readonly ownerOf?: (args: readonly ByteString[]) => ByteString | undefined;
    /** Returns the keys that the call waits for. By default, these are all of its keys. */
    readonly keysOf?: (args: readonly ByteString[]) => readonly ByteString[];
    /** Set if the call needs all of its keys at once. It then blocks no other calls. */
    readonly needsAllKeys?: true;
    /** Returns the reply if the time to wait is over. By default, it is nil. */
    readonly endReply?: (context: KeyContext, args: readonly ByteString[]) => Reply;
  };
}

/**
 * A command consists of its metadata, the place where it runs, and the function that implements it.
 * `runs` is one of:
 *
 * - `session`: the node that the client is connected to, without access to keys
 * - `keys`: the leader of the partition that owns the keys
 * - `every`: the leaders of all partitions; `merge` combines their replies
 * - `cursor`: the partition that the cursor refers to (SCAN)
 * - `meta`: the leader of partition 0, which stores cluster-wide data, such as scripts
 * - `channel`: the partition that owns the slot of the first argument (PUBLISH)
 * - `container`: nowhere; only the subcommands can be called
 *
 * `execute` gets all arguments. `args[0]` is the name as the client wrote it, and `args[1]` the
 * name of the subcommand, if there is one. Errors are replies: `execute` throws only if an
 * invariant is broken or the time limit is exceeded.
 */
export type Command = CommandInfo &
  (
    | {
        readonly runs: 'session';
        readonly needsOnlyCaller?: undefined;
        readonly execute: (context: SessionContext, args: readonly ByteString[]) => Reply;
      }
    | {
        readonly runs: 'session';
        readonly needsOnlyCaller: true;
        readonly execute: (context: CommandContext, args: readonly ByteString[]) => Reply;
      }
    | {
        readonly runs: 'keys' | 'cursor';
        readonly execute: (context: KeyContext, args: readonly ByteString[]) => Reply;
      }
    | {
        readonly runs: 'meta';
        /** Runs on the client's node first. Returns the arguments for `execute`, or an error. */
        readonly prepare?: (
          context: CommandContext,
          args: readonly ByteString[],
        ) => readonly ByteString[] | ErrorReply;
        readonly execute: (context: KeyContext, args: readonly ByteString[]) => Reply;
      }
    | {
        readonly runs: 'channel';
        readonly execute: (context: KeyContext, args: readonly ByteString[]) => Reply;
        /** Computes the reply on the client's node if another node ran the command. */
        readonly localReply: (context: CommandContext, args: readonly ByteString[]) => Reply;
      }
    | {
        readonly runs: 'every';
        readonly execute: (context: KeyContext, args: readonly ByteString[]) => Reply;
        readonly merge: (replies: readonly Reply[]) => Reply;
      }
    | { readonly runs: 'container' }
  );

export type KeyCommand = Extract<Command, { readonly runs: 'keys' | 'cursor' }>;

/** Runs `prepare`, if the command has it. Returns the arguments for `execute`, or an error. */
export function prepareArguments(
  command: Command,
  context: CommandContext,
  args: readonly ByteString[],
): readonly ByteString[] | ErrorReply {
  if (command.runs !== 'meta' || command.prepare === undefined) return args;
  context.server.timeLimit.begin();
  try {
    return command.prepare(context, args);
  } catch (thrown) {
    return timeLimitReply(thrown);
  }
}

/** Metadata shared by all containers. They differ in name, group and subcommands. */
export function containerOf(
  info: Pick<CommandInfo, 'name' | 'group' | 'since' | 'summary'>,
  subcommands: readonly Command[],
): Command {
  return {
    ...info,
    arity: -2,
    flags: [],
    keys: NO_KEYS,
    complexity: 'Depends on the subcommand.',
    arguments: [],
    subcommands,
    runs: 'container',
  };
}

/** Returns the name without the container: `list` for `client|list`. */
export function ownNameOf({ name }: Pick<Command, 'name'>): ByteString {
  return name.slice(name.indexOf('|') + 1);
}

/** All commands by name. Lookups ignore case. */
export interface CommandTable {
  /** Finds the command or subcommand that a request calls. */
  find(args: readonly ByteString[]): Command | undefined;
  findByName(name: ByteString): Command | undefined;
  /** All top-level commands, sorted by name. Every container has a HELP subcommand. */
  readonly all: readonly Command[];
}

/** Creates a lookup table, and adds a HELP subcommand to every container that has none. */
export function createCommandTable(commands: readonly Command[]): CommandTable {
  return new NamedCommands(commands.map(withHelp));
}

/** Finds a command by a name like `get` or `client|list`. */
export function findByFullName(commands: CommandTable, name: ByteString): Command | undefined {
  const found = commands.find(name.split('|'));
  return found?.name === asciiLower(name) ? found : undefined;
}

class NamedCommands implements CommandTable {
  readonly all: readonly Command[];
  readonly #byName: SpellingMap<Command>;
  readonly #subcommands = new Map<Command, SpellingMap<Command>>();

  constructor(commands: readonly Command[]) {
    this.all = commands.toSorted(byName);
    const named = new Map<ByteString, Command>();
    for (const command of commands) {
      assert(!named.has(command.name), `there is only one command named ${command.name}`);
      named.set(command.name, command);
      if (command.subcommands === undefined) continue;
      const own = command.subcommands.map((each) => [ownNameOf(each), each] as const);
      this.#subcommands.set(command, new SpellingMap(new Map(own)));
    }
    this.#byName = new SpellingMap(named);
  }

  find(args: readonly ByteString[]): Command | undefined {
    const command = this.findByName(args[0] ?? '');
    if (command?.subcommands === undefined || args.length === 1) return command;
    return this.#subcommands.get(command)?.find(args[1] ?? '');
  }

  findByName(name: ByteString): Command | undefined {
    return this.#byName.find(name);
  }
}

function withHelp(command: Command): Command {
  const { name, subcommands } = command;
  if (subcommands === undefined) return command;
  for (const each of subcommands) {
    assert(each.name.startsWith(`${name}|`), `${each.name} starts with the name of its container`);
  }
  if (subcommands.some((each) => ownNameOf(each) === 'help')) return command;
  return { ...command, subcommands: [...subcommands, helpOf(command)].sort(byName) };
}

function byName(first: Command, second: Command): number {
  return first.name < second.name ? -1 : 1;
}

/**
 * A map whose lookups ignore case. A client usually spells a command name the same way each time,
 * so the map caches spellings instead of converting every name. The number of cached spellings is
 * limited, because a client could send any mix of upper and lower case.
 */
export class SpellingMap<Value> {
  readonly #byName: ReadonlyMap<ByteString, Value>;
  readonly #bySpelling = new Map<ByteString, Value>();
  readonly #lengthMax: number;

  /** @param byName the values by lower-case name */
  constructor(byName: ReadonlyMap<ByteString, Value>) {
    this.#byName = byName;
    this.#lengthMax = Math.max(0, ...Array.from(byName.keys(), ({ length }) => length));
  }

  find(spelling: ByteString): Value | undefined {
    if (spelling.length > this.#lengthMax) return undefined;
    const known = this.#bySpelling.get(spelling);
    if (known !== undefined) return known;
    const value = this.#byName.get(asciiLower(spelling));
    if (value !== undefined && this.#bySpelling.size < limits.spellingCountMax) {
      this.#bySpelling.set(spelling, value);
    }
    return value;
  }
}

/* Arguments shared by several commands. */

export const KEY: ArgumentDoc = { name: 'key', type: 'key' };

export const KEYS: ArgumentDoc = { name: 'key', type: 'key', multiple: true };

export const NUMKEYS: ArgumentDoc = { name: 'numkeys', type: 'integer' };

export const SOURCE: ArgumentDoc = { name: 'source', type: 'key' };

export const DESTINATION: ArgumentDoc = { name: 'destination', type: 'key' };

export const MEMBER: ArgumentDoc = { name: 'member', type: 'string' };

export const MEMBERS: ArgumentDoc = { ...MEMBER, multiple: true };

export const NEW_KEY: ArgumentDoc = { name: 'newkey', type: 'key' };

export const VALUE: ArgumentDoc = { name: 'value', type: 'string' };

export const FIELD: ArgumentDoc = { name: 'field', type: 'string' };

export const FIELDS: ArgumentDoc = { name: 'field', type: 'string', multiple: true };

export const OWNER: ArgumentDoc = { name: 'owner', type: 'string' };

export const TTL_MS: ArgumentDoc = { name: 'ttl-ms', type: 'integer' };

/** `key value [key value ...]` */
export const KEYS_AND_VALUES: ArgumentDoc = {
  name: 'data',
  type: 'block',
  multiple: true,
  arguments: [KEY, VALUE],
};

/** `field value [field value ...]` */
export const FIELDS_AND_VALUES: ArgumentDoc = {
  name: 'field_value',
  type: 'block',
  multiple: true,
  arguments: [FIELD, VALUE],
};

/** An option without a value, such as `NX`. */
export function word(token: string): ArgumentDoc {
  return { name: token.toLowerCase(), type: 'pure-token', token };
}

/** `[choice | choice ...]` */
export function optionalChoice(name: string, choices: readonly ArgumentDoc[]): ArgumentDoc {
  return { name, type: 'oneof', optional: true, arguments: choices };
}

/** The expiry options of SET and GETEX. */
export const EXPIRY_CHOICES: readonly ArgumentDoc[] = [
  { name: 'seconds', type: 'integer', token: 'EX' },
  { name: 'milliseconds', type: 'integer', token: 'PX' },
  { name: 'unix-time-seconds', type: 'unix-time', token: 'EXAT' },
  { name: 'unix-time-milliseconds', type: 'unix-time', token: 'PXAT' },
];

/** The condition of EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT. */
export const EXPIRE_CONDITION: ArgumentDoc = optionalChoice(
  'condition',
  ['NX', 'XX', 'GT', 'LT'].map(word),
);

/** The option of FLUSHALL, FLUSHDB and SCRIPT FLUSH. */
export const FLUSH_MODE: ArgumentDoc = optionalChoice('flush-type', ['ASYNC', 'SYNC'].map(word));

/** Returns whether the command accepts a request of `count` arguments, including the name. */
export function hasArity({ arity }: Pick<Command, 'arity'>, count: number): boolean {
  return arity >= 0 ? count === arity : count >= -arity;
}

export function wrongArity(name: ByteString): ErrorReply {
  return error(`ERR wrong number of arguments for '${name}' command`);
}

export function hasKeys({ keys, keyUse }: CommandInfo): boolean {
  return (keys.first > 0 && keyUse !== 'not_key') || keys.countAt !== undefined;
}

/**
 * Extracts the keys from the arguments of a command.
 *
 * @returns undefined if `numkeys` is invalid; the command itself then returns an error
 */
export function keysOf(
  command: CommandInfo,
  args: readonly ByteString[],
): readonly ByteString[] | undefined {
  const { first, countAt, countedStep = 1 } = command.keys;
  if (countAt === undefined) return hasKeys(command) ? fixedKeys(args, command.keys) : [];
  const counted = countedKeys(args, countAt, countedStep);
  if (counted === undefined || first === 0) return counted;
  return counted.length === 0 ? undefined : fixedKeys(args, command.keys).concat(counted);
}

function fixedKeys(
  args: readonly ByteString[],
  { first, last, step }: KeyPositions,
): readonly ByteString[] {
  const end = last < 0 ? args.length + last : Math.min(last, args.length - 1);
  if (step === 1) return args.slice(first, end + 1);
  const keys: ByteString[] = [];
  for (let at = first; at <= end; at += step) {
    const key = args[at];
    if (key !== undefined) keys.push(key);
  }
  return keys;
}

function countedKeys(
  args: readonly ByteString[],
  countAt: number,
  step: number,
): readonly ByteString[] | undefined {
  const count = parseInteger(args[countAt] ?? '');
  const first = countAt + 1;
  if (count === undefined || count < 0 || count > (args.length - first) / step) return undefined;
  const counted = args.slice(first, first + step * Number(count));
  return step === 1 ? counted : counted.filter((_, at) => at % step === 0);
}

/**
 * Returns the key flags of a call, one element per key. The last one applies to all further keys.
 *
 * @param args omitted to get the flags in general, which may depend on the arguments
 */
export function keyUsesOf(
  { keyUse, keyUseIn, flags }: CommandInfo,
  args?: readonly ByteString[],
): readonly KeyUse[] {
  if (args !== undefined && keyUseIn !== undefined) return [keyUseIn(args)];
  if (typeof keyUse === 'object') return keyUse;
  return [keyUse ?? (flags.includes('write') ? 'RW access update' : 'RO access')];
}

/** A command that runs in one partition, or in each of them. */
export type PartitionCommand = Exclude<Command, { readonly runs: 'container' | 'session' }>;

/** Returns what a call means for a lock. */
export function purposeOf(command: CommandInfo, args: readonly ByteString[]): Purpose {
  const { purpose, flags } = command;
  if (typeof purpose === 'string') return purpose;
  if (purpose !== undefined) return purpose(args);
  return flags.includes('write') && hasKeys(command) ? 'edit' : 'none';
}

/** Adds up the replies from all partitions, or returns the first error. */
export function mergeSum(replies: readonly Reply[]): Reply {
  let sum = 0;
  for (const reply of replies) {
    if (reply.kind === 'error') return reply;
    if (reply.kind === 'integer') sum += Number(reply.value);
  }
  return integer(sum);
}

/** Concatenates the arrays from all partitions, or returns the first error. */
export function mergeArrays(replies: readonly Reply[]): Reply {
  const failed = replies.find(({ kind }) => kind === 'error');
  return failed ?? array(replies.flatMap((reply) => (reply.kind === 'array' ? reply.items : [])));
}

/** Creates the HELP subcommand of a container. */
export function helpOf({ name, group, subcommands = [] }: Command): Command {
  return {
    name: `${name}|help`,
    arity: 2,
    flags: ['loading', 'stale'],
    inOutage: 'local',
    keys: NO_KEYS,
    group,
    since: '5.0.0',
    summary: `Returns help for the subcommands of ${name.toUpperCase()}.`,
    complexity: 'O(1)',
    arguments: [],
    runs: 'session',
    needsOnlyCaller: true,
    execute: () => helpText(name, subcommands),
  };
}

/** Generates the reply to HELP in the same format as Redis, with two lines for each subcommand. */
export function helpText(container: string, subcommands: readonly Command[]): Reply {
  const title = `${container.toUpperCase()} <subcommand> [<arg> [value] [opt] ...].`;
  const lines = [`${title} Subcommands are:`];
  for (const subcommand of subcommands) {
    const syntax = [ownNameOf(subcommand).toUpperCase(), ...subcommand.arguments.map(syntaxOf)];
    lines.push(syntax.join(' '), `    ${subcommand.summary}`);
  }
  lines.push('HELP', '    Prints this help.');
  return array(lines.map(simple));
}

/** Formats an argument for HELP: `<key>`, `[<channel> [channel ...]]` or `[(NX|XX)]`. */
function syntaxOf(argument: ArgumentDoc): string {
  const many = argument.multiple === true ? ` [${argument.name} ...]` : '';
  const text = `${bareSyntaxOf(argument)}${many}`;
  return argument.optional === true ? `[${text}]` : text;
}

function bareSyntaxOf(argument: ArgumentDoc): string {
  const token = argument.token === undefined ? '' : `${argument.token} `;
  const inner = argument.arguments ?? [];
  switch (argument.type) {
    case 'pure-token':
      return argument.token ?? argument.name.toUpperCase();
    case 'oneof':
      return `${token}(${inner.map(syntaxOf).join('|')})`;
    case 'block':
      return `${token}${inner.map(syntaxOf).join(' ')}`;
    default:
      return `${token}<${argument.name}>`;
  }
}
