import { asciiLower, asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { Glob } from '../../base/glob.ts';
import { limits } from '../../base/limits.ts';
import {
  array,
  bulk,
  bulks,
  type ErrorReply,
  error,
  integer,
  map,
  NULL,
  ownError,
  type Reply,
  simple,
} from '../../resp/reply.ts';
import { SYNTAX_ERROR } from '../arguments.ts';
import {
  type ArgumentDoc,
  type Command,
  type CommandInfo,
  type CommandTable,
  findByFullName,
  hasArity,
  hasKeys,
  keysOf,
  keyUsesOf,
  NO_KEYS,
} from '../command.ts';
import { categoriesOf, commandsAndSubcommands } from '../users/categories.ts';

/* COMMAND generates its replies from the command records. */

/** Metadata shared by COMMAND and its subcommands. */
const common = {
  inOutage: 'setup',
  flags: ['loading', 'stale'],
  keys: NO_KEYS,
  group: 'server',
  complexity: 'O(N), where N is the number of commands',
} satisfies Partial<CommandInfo>;

const COMMAND_NAMES: readonly ArgumentDoc[] = [
  { name: 'command-name', type: 'string', optional: true, multiple: true },
];

/** A command with its arguments. */
const FULL_COMMAND: readonly ArgumentDoc[] = [
  { name: 'command', type: 'string' },
  { name: 'arg', type: 'string', multiple: true },
];

/** redis.io/commands/command-count */
const commandCount: Command = {
  ...common,
  name: 'command|count',
  arity: 2,
  since: '2.8.13',
  summary: 'Returns the number of commands.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }) => integer(commands.all.length),
};

/** redis.io/commands/command-docs */
const commandDocs: Command = {
  ...common,
  name: 'command|docs',
  arity: -2,
  tips: ['nondeterministic_output_order'],
  since: '7.0.0',
  summary: 'Returns the documentation of one, several or all commands.',
  arguments: COMMAND_NAMES,
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }, [, , ...names]) => {
    if (names.length === 0) return docsReply(commands.all);
    const found = names.flatMap((name) => findByFullName(commands, name) ?? []);
    return docsReply([...new Set(found)]);
  },
};

/** redis.io/commands/command-info */
const commandInfo: Command = {
  ...common,
  name: 'command|info',
  arity: -2,
  tips: ['nondeterministic_output_order'],
  since: '2.8.13',
  summary: 'Returns the arity, flags and key positions of one, several or all commands.',
  arguments: COMMAND_NAMES,
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }, [, , ...names]): Reply => {
    if (names.length === 0) return array(commands.all.map(infoReply));
    if (names.length > limits.commandInfoCountMax) {
      return ownError('count', `ERR more than ${limits.commandInfoCountMax} command names`);
    }
    const found = names.map((name) => findByFullName(commands, name));
    return array(found.map((command) => (command === undefined ? NULL : infoReply(command))));
  },
};

/** redis.io/commands/command-list */
const commandList: Command = {
  ...common,
  name: 'command|list',
  arity: -2,
  tips: ['nondeterministic_output_order'],
  since: '7.0.0',
  summary: 'Returns the names of all commands, or of those that match a filter.',
  arguments: [
    {
      name: 'filterby',
      type: 'oneof',
      token: 'FILTERBY',
      optional: true,
      arguments: [
        { name: 'module-name', type: 'string', token: 'MODULE' },
        { name: 'category', type: 'string', token: 'ACLCAT' },
        { name: 'pattern', type: 'pattern', token: 'PATTERN' },
      ],
    },
  ],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }, [, , ...options]): Reply => {
    const all = commandsAndSubcommands(commands);
    if (options.length === 0) return bulks(all.map(({ name }) => name));
    const [filterBy = '', kind = '', value = ''] = options;
    if (options.length !== 3 || asciiUpper(filterBy) !== 'FILTERBY') return SYNTAX_ERROR;
    const matches = filterOf(asciiUpper(kind), value);
    if (matches === undefined) return SYNTAX_ERROR;
    return bulks(all.filter(matches).map(({ name }) => name));
  },
};

function filterOf(kind: ByteString, value: ByteString): ((each: Command) => boolean) | undefined {
  switch (kind) {
    case 'MODULE':
      return () => false;
    case 'ACLCAT':
      return (each) => categoriesOf(each).some((category) => category === asciiLower(value));
    case 'PATTERN': {
      const glob = new Glob(value, { ignoreCase: true });
      return ({ name }) => glob.matches(name);
    }
    default:
      return undefined;
  }
}

/** redis.io/commands/command-getkeys */
const commandGetkeys: Command = {
  ...common,
  name: 'command|getkeys',
  arity: -4,
  since: '2.8.13',
  summary: 'Extracts the keys from a full command.',
  complexity: 'O(N), where N is the number of arguments',
  arguments: FULL_COMMAND,
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }, [, , ...request]): Reply => {
    const found = findKeys(commands, request);
    return 'kind' in found ? found : bulks(found.keys);
  },
};

/** redis.io/commands/command-getkeysandflags */
const commandGetkeysandflags: Command = {
  ...common,
  name: 'command|getkeysandflags',
  arity: -4,
  since: '7.0.0',
  summary: 'Extracts the keys and their flags from a full command.',
  complexity: 'O(N), where N is the number of arguments',
  arguments: FULL_COMMAND,
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }, [, , ...request]): Reply => {
    const found = findKeys(commands, request);
    if ('kind' in found) return found;
    const { command, keys } = found;
    const uses = keyUsesOf(command, request);
    return array(
      keys.map((key, at) => {
        const use = uses[Math.min(at, uses.length - 1)] ?? '';
        return array([bulk(key), simpleSet(use.split(' '))]);
      }),
    );
  },
};

function findKeys(
  commands: CommandTable,
  request: readonly ByteString[],
): { readonly command: Command; readonly keys: readonly ByteString[] } | ErrorReply {
  const command = commands.find(request);
  if (command === undefined) return error('ERR Invalid command specified');
  if (!hasKeys(command)) return error('ERR The command has no key arguments');
  if (!hasArity(command, request.length)) {
    return error('ERR Invalid number of arguments specified for command');
  }
  const keys = keysOf(command, request) ?? [];
  if (keys.length > 0 || command.flags.includes('no_mandatory_keys')) return { command, keys };
  return error('ERR Invalid arguments specified for command');
}

/** redis.io/commands/command */
export const command: Command = {
  ...common,
  name: 'command',
  arity: -1,
  tips: ['nondeterministic_output_order'],
  since: '2.8.13',
  summary: 'Returns details about all commands.',
  arguments: [],
  subcommands: [
    commandCount,
    commandDocs,
    commandGetkeys,
    commandGetkeysandflags,
    commandInfo,
    commandList,
  ],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ commands }) => array(commands.all.map(infoReply)),
};

/**
 * The reply for each command is created only once, so a request that names a command thousands of
 * times takes little memory.
 */
const infoReplies = new WeakMap<Command, Reply>();

function infoReply(command: Command): Reply {
  let reply = infoReplies.get(command);
  if (reply === undefined) {
    reply = createInfoReply(command);
    infoReplies.set(command, reply);
  }
  return reply;
}

function createInfoReply(command: Command): Reply {
  const { name, arity, flags, keys, group } = command;
  // Redis' own commands are reported exactly as by Redis, so without the category `lock`.
  const shown = categoriesOf(command).filter((each) => each !== 'lock' || group === 'lease');
  return array([
    bulk(name),
    integer(arity),
    simpleSet(flags),
    integer(keys.first),
    integer(keys.last),
    integer(keys.step),
    simpleSet(shown.map((category) => `@${category}`)),
    setOf((command.tips ?? []).map(bulk)),
    setOf(keySpecifications(command)),
    setOf((command.subcommands ?? []).map(infoReply)),
  ]);
}

function keySpecifications(command: Command): readonly Reply[] {
  const { first, last, step, countAt, countedStep = 1 } = command.keys;
  if (first === 0 && countAt === undefined) return [];
  const uses = keyUsesOf(command);
  const variable = command.keyUseIn === undefined ? [] : ['variable_flags'];
  const counted = { keynumidx: integer(0), firstkey: integer(1), keystep: integer(countedStep) };
  // Each element of `uses` has its own specification. The last one covers all remaining keys.
  return uses.map((use, at) => {
    const isLast = at === uses.length - 1;
    const isCounted = isLast && countAt !== undefined;
    const index = isCounted ? countAt : first + at * step;
    const rangeEnd = !isLast ? 0 : last < 0 ? last : last - index;
    const range = { lastkey: integer(rangeEnd), keystep: integer(step), limit: integer(0) };
    return map({
      flags: simpleSet([...use.split(' '), ...variable]),
      begin_search: map({ type: bulk('index'), spec: map({ index: integer(index) }) }),
      find_keys: isCounted
        ? map({ type: bulk('keynum'), spec: map(counted) })
        : map({ type: bulk('range'), spec: map(range) }),
    });
  });
}

function setOf(items: readonly Reply[]): Reply {
  return { kind: 'set', items };
}

function simpleSet(words: readonly string[]): Reply {
  return setOf(words.map(simple));
}

type MapEntry = readonly [Reply, Reply];

/** Created once per command, like `infoReplies`. */
const docsEntries = new WeakMap<Command, MapEntry>();

function docsReply(commands: readonly Command[]): Reply {
  const entries = commands.map((command) => {
    let entry = docsEntries.get(command);
    if (entry === undefined) {
      entry = [bulk(command.name), createDocs(command)];
      docsEntries.set(command, entry);
    }
    return entry;
  });
  return { kind: 'map', entries };
}

function createDocs(command: Command): Reply {
  const { summary, since, group, complexity, subcommands = [] } = command;
  return map({
    summary: bulk(summary),
    since: bulk(since),
    group: bulk(group),
    complexity: bulk(complexity),
    ...(command.arguments.length > 0 && {
      arguments: array(command.arguments.map(argumentReply)),
    }),
    ...(subcommands.length > 0 && { subcommands: docsReply(subcommands) }),
  });
}

function argumentReply(argument: ArgumentDoc): Reply {
  const { name, type, token, optional, multiple } = argument;
  const flags = [...(optional ? ['optional'] : []), ...(multiple ? ['multiple'] : [])];
  return map({
    name: bulk(name),
    type: bulk(type),
    ...(type === 'key' && { key_spec_index: integer(0) }),
    ...(token !== undefined && { token: bulk(token) }),
    ...(flags.length > 0 && { flags: simpleSet(flags) }),
    ...(argument.arguments !== undefined && {
      arguments: array(argument.arguments.map(argumentReply)),
    }),
  });
}

export const introspectionCommands: readonly Command[] = [command];
