import { asciiLower, asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { messageOf } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { defaultUserName } from '../../keyspace/lease.ts';
import {
  array,
  bulk,
  bulks,
  double,
  type ErrorReply,
  error,
  integer,
  map,
  NULL,
  OK,
  ownError,
  type Reply,
} from '../../resp/reply.ts';
import * as stackExchange from '../../workarounds/stackexchange-redis.ts';
import { NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import {
  type Command,
  type CommandInfo,
  containerOf,
  hasArity,
  NO_KEYS,
  optionalChoice,
  word,
  wrongArity,
} from '../command.ts';
import { describeCaller } from '../connection/client.ts';
import {
  type CommandContext,
  type KeyContext,
  type SessionContext,
  timeLimitReply,
} from '../context.ts';
import { categories, categoriesOf, commandsAndSubcommands } from './categories.ts';
import { type Denial, permissionsOf } from './permissions.ts';
import type { StartChange } from './start-changes.ts';
import {
  changeUser,
  describeChannels,
  describeKeyPattern,
  FIRST_USER,
  flagsOf,
  hasSpaces,
  isPasswordRule,
  joinSelectors,
  type RuleContext,
  type Selector,
  type User,
} from './user.ts';
import { describeUsers, parseAclFile, type UserMap } from './users.ts';

/*
 * The leader of partition 0 runs the commands that read or change users, so they always see the
 * latest rules. All other nodes follow the partition (`Users`).
 */

const common = {
  flags: ['admin', 'noscript', 'loading', 'stale'],
  keys: NO_KEYS,
  group: 'server',
  since: '6.0.0',
  complexity: 'O(N), where N is the number of users and rules',
} satisfies Partial<CommandInfo>;

/** For commands that don't require an administrator. */
const open = { ...common, flags: ['noscript', 'loading', 'stale'] } satisfies Partial<CommandInfo>;

const USER_NAME = { name: 'username', type: 'string' } as const;

/**
 * Checks whether the caller may run the command. If not, adds an entry to ACL LOG.
 *
 * @returns the error reply
 */
export function findDenial(
  context: CommandContext,
  command: Command,
  args: readonly ByteString[],
  within: 'toplevel' | 'multi' | 'lua',
): ErrorReply | undefined {
  const { caller, server, meter } = context;
  const { name, permissions } = caller.account;
  const denial = permissions?.findDenial(command, args, meter);
  if (denial === undefined) return undefined;
  const entry = {
    ...denial,
    context: within,
    userName: name,
    clientInfo: describeCaller(server, caller),
    atMs: Math.floor(server.wallMicros() / 1000),
  };
  if (!stackExchange.isProbe(command.name, args)) {
    server.timeLimit.whenCounted(() => server.users.denials.add(entry));
  }
  const isCommand = denial.reason === 'command';
  const reason = isCommand
    ? describeDenial(name, denial)
    : `No permissions to access a ${denial.reason}`;
  const reply =
    within === 'lua' ? error(`ERR ACL failure in script: ${reason}`) : error(`NOPERM ${reason}`);
  // Libraries try reads such as CONFIG GET whenever they connect, and work without them.
  const mayWrite = command.group === 'scripting' || command.flags.includes('write');
  const mayLock = within === 'lua' || mayWrite || command.name === 'watch';
  if (!mayLock) return reply;
  return { ...reply, denied: isCommand ? {} : { [denial.reason]: denial.object } };
}

/** Returns the error for a command that the rules of the user forbid, before it runs. */
export function refuseForbidden(
  context: SessionContext,
  command: Command,
  args: readonly ByteString[],
): ErrorReply | undefined {
  const { transaction } = context.session;
  context.server.timeLimit.begin();
  try {
    const within = transaction === undefined ? 'toplevel' : 'multi';
    let denial = findDenial(context, command, args, within);
    // The rules may have changed since the commands were queued.
    for (const queued of (command.name === 'exec' && transaction?.queue) || []) {
      denial ??= findDenial(context, queued.command, queued.args, within);
    }
    return denial;
  } catch (thrown) {
    return timeLimitReply(thrown);
  }
}

function describeDenial(userName: ByteString, { reason, object }: Denial): ByteString {
  const verb = reason === 'command' ? 'run' : 'access';
  return `User ${userName} has no permissions to ${verb} the '${object}' ${reason}`;
}

/** redis.io/commands/acl-cat */
const aclCat: Command = {
  ...open,
  name: 'acl|cat',
  arity: -2,
  inOutage: 'local',
  summary: 'Lists the ACL categories, or the commands in a category.',
  complexity: 'O(N), where N is the number of commands',
  arguments: [{ name: 'category', type: 'string', optional: true }],
  runs: 'session',
  execute: ({ commands }, [, subcommand = '', name, ...more]): Reply => {
    if (more.length > 0) return wrongSubcommand(subcommand);
    if (name === undefined) return bulks(categories);
    const category = categories.find((each) => each === asciiLower(name));
    if (category === undefined) return error(`ERR Unknown category '${name}'`);
    const found = commandsAndSubcommands(commands).filter((each) =>
      categoriesOf(each).includes(category),
    );
    return bulks(found.map((each) => each.name));
  },
};

/** redis.io/commands/acl-deluser */
const aclDeluser: Command = {
  ...common,
  name: 'acl|deluser',
  arity: -3,
  summary: 'Deletes users on all nodes, and closes their connections.',
  arguments: [{ ...USER_NAME, multiple: true }],
  runs: 'meta',
  execute: (context, [, , ...names]): Reply => {
    if (names.includes(defaultUserName)) return error("ERR The 'default' user cannot be removed");
    const { keyspace, server } = context;
    const known = names.filter((name) => server.users.findLatestStored(keyspace, name));
    const changes = new Map(known.map((name) => [name, undefined]));
    if (changes.size > 0) server.users.store(keyspace, changes);
    return integer(changes.size);
  },
};

/** redis.io/commands/acl-dryrun */
const aclDryrun: Command = {
  ...common,
  name: 'acl|dryrun',
  arity: -4,
  since: '7.0.0',
  summary: 'Returns whether a user may run a command, without running it.',
  arguments: [
    USER_NAME,
    { name: 'command', type: 'string' },
    { name: 'arg', type: 'string', optional: true, multiple: true },
  ],
  runs: 'meta',
  execute: ({ server, keyspace, commands, meter }, [, , name = '', ...request]): Reply => {
    const user = server.users.findLatest(keyspace, name);
    if (user === undefined) return error(`ERR User '${name}' not found`);
    const command = commands.find(request);
    if (command === undefined) return error(`ERR Command '${request[0]}' not found`);
    if (!hasArity(command, request.length)) return wrongArity(command.name);
    const denial = permissionsOf(user)?.findDenial(command, request, meter);
    return denial === undefined ? OK : bulk(describeDenial(name, denial));
  },
};

/** redis.io/commands/acl-genpass */
const aclGenpass: Command = {
  ...open,
  name: 'acl|genpass',
  arity: -2,
  inOutage: 'local',
  summary: 'Generates a random password.',
  complexity: 'O(1)',
  arguments: [{ name: 'bits', type: 'integer', optional: true }],
  runs: 'session',
  execute: ({ server }, [, subcommand = '', bits = '256', ...more]): Reply => {
    if (more.length > 0) return wrongSubcommand(subcommand);
    const bitCount = parseInteger(bits);
    if (bitCount === undefined) return NOT_AN_INTEGER;
    if (bitCount <= 0 || bitCount > passwordBitsMax) return INVALID_BITS;
    const digitCount = Math.ceil(Number(bitCount) / 4);
    let password = '';
    while (password.length < digitCount) {
      password += server.randomSeed().toString(16).padStart(12, '0');
    }
    return bulk(password.slice(0, digitCount));
  },
};

const passwordBitsMax = 4096;

const INVALID_BITS = error(
  'ERR ACL GENPASS argument must be the number of bits for the output password, a positive ' +
    `number up to ${passwordBitsMax}`,
);

/** redis.io/commands/acl-getuser */
const aclGetuser: Command = {
  ...common,
  name: 'acl|getuser',
  arity: 3,
  summary: 'Returns the rules of a user.',
  arguments: [USER_NAME],
  runs: 'meta',
  execute: ({ server, keyspace }, [, , name = '']): Reply => {
    const user = server.users.findLatest(keyspace, name);
    if (user === undefined) return NULL;
    return map({
      flags: { kind: 'set', items: flagsOf(user).map(bulk) },
      passwords: bulks(user.passwords),
      ...selectorFields(user),
      selectors: array(user.selectors.map((selector) => map(selectorFields(selector)))),
    });
  },
};

function selectorFields(selector: Selector): Readonly<Record<string, Reply>> {
  return {
    commands: bulk(selector.commands.join(' ')),
    keys: bulk(selector.keys.map(describeKeyPattern).join(' ')),
    channels: bulk(describeChannels(selector)),
  };
}

/** redis.io/commands/acl-list */
const aclList: Command = {
  ...common,
  name: 'acl|list',
  arity: 2,
  summary: 'Lists the users with their rules, in the format of ACL files.',
  arguments: [],
  runs: 'meta',
  execute: ({ server, keyspace }) => bulks(describeUsers(server.users.latest(keyspace))),
};

/** redis.io/commands/acl-load */
const aclLoad: Command = {
  ...common,
  name: 'acl|load',
  arity: 2,
  summary: 'Replaces the users on all nodes by those in the ACL file of this node.',
  arguments: [],
  runs: 'meta',
  prepare: (context) => {
    const { file } = context.server.users;
    if (file === undefined) return NO_FILE;
    let text: ByteString;
    try {
      text = file.read();
    } catch (failure) {
      const reason = messageOf(failure);
      return error(`ERR Error loading ACLs, opening file '${file.path}': ${reason}`);
    }
    context.server.users.onFileUsed();
    const users = parseFile(context, { text, path: file.path });
    return typeof users === 'string' ? invalidFile(users) : loadRequest(file.path, users);
  },
  execute: (context, [, , path = '', text = '', condition]): Reply => {
    const { server, keyspace } = context;
    if (condition === 'CHANGES') {
      const changed = server.users.latestWith(keyspace, JSON.parse(text));
      return storeUsers(context, changed, server.users.latestStored(keyspace)) ?? OK;
    }
    if (condition === 'NX' && server.users.areStoredIn(keyspace)) return OK;
    const users = parseFile(context, { text, path });
    if (typeof users === 'string') return invalidFile(users);
    const known = condition === 'NX' ? new Map() : server.users.latestStored(keyspace);
    return storeUsers(context, new Map([[defaultUserName, FIRST_USER], ...users]), known) ?? OK;
  },
};

/**
 * Returns the request with which a node sends the users of its ACL file to the leader of partition
 * 0. It contains only hashes of passwords, because connections between nodes may be unencrypted.
 *
 * @param condition `NX` to keep the users that partition 0 already has
 */
export function loadRequest(
  path: ByteString,
  users: UserMap,
  condition?: 'NX',
): readonly ByteString[] {
  const text = describeUsers(users).join('\n');
  return ['ACL', 'LOAD', path, text, ...(condition === undefined ? [] : [condition])];
}

/** Returns the request with the changes of a node's start. */
export function changesRequest(changes: readonly StartChange[]): readonly ByteString[] {
  return ['ACL', 'LOAD', '', JSON.stringify(changes), 'CHANGES'];
}

const NO_FILE = error(
  'ERR This Redis instance is not configured to use an ACL file. You may want to specify users ' +
    'via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis ' +
    'configuration file set) in order to store users in the Redis configuration.',
);

/** A long file may exceed the time limit, because it may revoke a password. */
function parseFile(
  context: CommandContext,
  { text, path }: { readonly text: ByteString; readonly path: ByteString },
): UserMap | ByteString {
  if (context.within === 'nothing') context.server.timeLimit.allow(stepsPerFileByte * text.length);
  return parseAclFile(text, path, ruleContext(context));
}

const stepsPerFileByte = 10;

function invalidFile(problems: ByteString): ErrorReply {
  const unchanged = 'no change to the previously active ACL rules was performed';
  return error(`ERR ${problems}WARNING: ACL errors detected, ${unchanged}`);
}

/** redis.io/commands/acl-log */
const aclLog: Command = {
  ...common,
  name: 'acl|log',
  arity: -2,
  summary: 'Lists the last failed logins and refused commands on this node.',
  complexity: 'O(N), where N is the number of entries',
  arguments: [optionalChoice('operation', [{ name: 'count', type: 'integer' }, word('RESET')])],
  runs: 'session',
  execute: ({ server }, [, subcommand = '', option = '10', ...more]): Reply => {
    if (more.length > 0) return wrongSubcommand(subcommand);
    const { denials } = server.users;
    if (asciiUpper(option) === 'RESET') {
      denials.reset();
      return OK;
    }
    const count = parseInteger(option);
    if (count === undefined) return NOT_AN_INTEGER;
    const nowMs = server.wallMicros() / 1000;
    return array(
      denials.entries.slice(0, Math.max(0, Number(count))).map((entry) =>
        map({
          count: integer(entry.count),
          reason: bulk(entry.reason),
          context: bulk(entry.context),
          object: bulk(entry.object),
          username: bulk(entry.userName),
          'age-seconds': double(Math.max(0, nowMs - entry.atMs) / 1000),
          'client-info': bulk(entry.clientInfo),
          'entry-id': integer(entry.id),
          'timestamp-created': integer(entry.firstAtMs),
          'timestamp-last-updated': integer(entry.atMs),
        }),
      ),
    );
  },
};

/** redis.io/commands/acl-save */
const aclSave: Command = {
  ...common,
  name: 'acl|save',
  arity: 2,
  summary: 'Writes the users to the ACL file of this node.',
  arguments: [],
  runs: 'session',
  execute: ({ server }): Reply => {
    const { file, all } = server.users;
    if (file === undefined) return NO_FILE;
    try {
      file.write(`${describeUsers(all).join('\n')}\n`);
      server.users.onFileUsed();
      return OK;
    } catch (failure) {
      server.log(3, `ACL SAVE failed: ${messageOf(failure)}`);
      return error(
        'ERR There was an error trying to save the ACLs. Please check the server logs for more ' +
          'information',
      );
    }
  },
};

/** redis.io/commands/acl-setuser */
const aclSetuser: Command = {
  ...common,
  name: 'acl|setuser',
  arity: -3,
  summary: 'Creates a user, or changes its rules, on all nodes.',
  arguments: [USER_NAME, { name: 'rule', type: 'string', optional: true, multiple: true }],
  runs: 'meta',
  // Connections between nodes may be unencrypted, so they only carry hashes of passwords.
  prepare: ({ server, meter }, args) =>
    args.map((arg, at) => {
      if (at < 3 || !/^[><]/.test(arg)) return arg;
      meter.step(arg.length);
      return (arg.startsWith('>') ? '#' : '!') + server.users.sha256Hex(arg.slice(1));
    }),
  execute: (context, [, , name = '', ...words]): Reply => {
    if (hasSpaces(name)) {
      return error("ERR Usernames can't contain spaces or null characters");
    }
    const rules = joinSelectors(words);
    if (typeof rules === 'string') {
      return error(`ERR Unmatched parenthesis in acl selector starting at '${rules}'.`);
    }
    const { keyspace, server } = context;
    const stored = server.users.findLatestStored(keyspace, name);
    // As in Redis, `default` keeps the password of `requirepass` when it gets another one.
    const known = rules.some(isPasswordRule) ? server.users.findLatest(keyspace, name) : stored;
    const user = changeUser(known, rules, ruleContext(context));
    if ('problem' in user) {
      return error(`ERR Error in ACL SETUSER modifier '${user.rule}': ${user.problem}`);
    }
    if (stored === undefined && server.users.countIn(keyspace) >= limits.userCountMax) {
      return ownError('count', `ERR there can be at most ${limits.userCountMax} users`);
    }
    const refusal = refuseGrowth(name, user, stored);
    if (refusal === undefined) server.users.store(keyspace, new Map([[name, user]]));
    return refusal ?? OK;
  },
};

/** redis.io/commands/acl-users */
const aclUsers: Command = {
  ...common,
  name: 'acl|users',
  arity: 2,
  summary: 'Lists the names of the users.',
  arguments: [],
  runs: 'meta',
  execute: ({ server, keyspace }) => bulks([...server.users.latest(keyspace).keys()].sort()),
};

/** redis.io/commands/acl-whoami */
const aclWhoami: Command = {
  ...open,
  name: 'acl|whoami',
  arity: 2,
  inOutage: 'setup',
  summary: 'Returns the user of the connection.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: ({ session }) => bulk(session.account.name),
};

/** redis.io/commands/acl */
export const acl = containerOf(
  {
    name: 'acl',
    group: 'server',
    since: '6.0.0',
    summary: 'Manages users and their permissions.',
  },
  [
    aclCat,
    aclDeluser,
    aclDryrun,
    aclGenpass,
    aclGetuser,
    aclList,
    aclLoad,
    aclLog,
    aclSave,
    aclSetuser,
    aclUsers,
    aclWhoami,
  ],
);

function wrongSubcommand(name: ByteString): ErrorReply {
  return error(`ERR unknown subcommand or wrong number of arguments for '${name}'. Try ACL HELP.`);
}

function ruleContext({ commands, server, meter }: CommandContext): RuleContext {
  return { commands, sha256Hex: server.users.sha256Hex, meter };
}

/** Replaces all users in partition 0, unless that exceeds a limit. */
function storeUsers(context: KeyContext, users: UserMap, known: UserMap): ErrorReply | undefined {
  const { keyspace, server } = context;
  for (const [name, user] of users) {
    const refusal = refuseGrowth(name, user, known.get(name));
    if (refusal !== undefined) return refusal;
  }
  const names = [...server.users.latestStored(keyspace).keys(), ...users.keys()];
  server.users.store(keyspace, new Map(names.map((name) => [name, users.get(name)])));
  return undefined;
}

/** The first ACL file may have larger users, which must not prevent a revocation. */
function refuseGrowth(name: ByteString, user: User, before?: User): ErrorReply | undefined {
  const wasTooLarge = before !== undefined && refuseSize(name, before) !== undefined;
  return wasTooLarge ? undefined : refuseSize(name, user);
}

function refuseSize(name: ByteString, user: User): ErrorReply | undefined {
  if (name.length > limits.clientNameBytesMax) {
    return ownError('size', `ERR a user name is longer than ${limits.clientNameBytesMax} bytes`);
  }
  // Disabling a user must not make it larger.
  if (JSON.stringify({ ...user, isOn: true }).length <= limits.userBytesMax) return undefined;
  return ownError('size', `ERR the rules of a user are longer than ${limits.userBytesMax} bytes`);
}
