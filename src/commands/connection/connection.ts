import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { defaultUserName } from '../../keyspace/lease.ts';
import {
  bulk,
  bulks,
  EMPTY_ARRAY,
  type ErrorReply,
  error,
  integer,
  map,
  OK,
  ownError,
  type Reply,
  simple,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { type Command, NO_KEYS, wrongArity } from '../command.ts';
import { type CommandContext, type SessionContext, subscriptionCount } from '../context.ts';
import { helloModeOf } from '../server/presentation.ts';
import { describeClient, nameProblem } from './client.ts';

const WRONG_PASSWORD = error('WRONGPASS invalid username-password pair or user is disabled.');

const MAYBE_WRONG_PASSWORD = ownError(
  'unavailable',
  'CLUSTERDOWN this node has just started and may not know this user or password yet',
);

/**
 * Logs a session in.
 *
 * @param command the name of the command that contains the password, for ACL LOG
 * @returns an error if the user may not log in with this password
 */
function logIn(
  { session, server }: SessionContext,
  { user, password }: { readonly user: ByteString; readonly password: ByteString },
  command: ByteString,
): ErrorReply | undefined {
  const login = server.users.logIn(user, password);
  if (login === undefined) {
    session.connection.failLogin();
    server.users.denials.add({
      reason: 'auth',
      context: session.transaction === undefined ? 'toplevel' : 'multi',
      object: command,
      userName: user,
      clientInfo: describeClient(server, session),
      atMs: Math.floor(server.wallMicros() / 1000),
    });
    return server.users.isCurrent ? WRONG_PASSWORD : MAYBE_WRONG_PASSWORD;
  }
  session.account = login.account;
  session.passwordHash = login.passwordHash;
  session.authenticated = true;
  session.connection.followLogin();
  return undefined;
}

/** redis.io/commands/auth */
export const auth: Command = {
  name: 'auth',
  arity: -2,
  flags: ['noscript', 'loading', 'stale', 'fast', 'no_auth', 'allow_busy'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'connection',
  since: '1.0.0',
  summary: 'Authenticates the connection.',
  complexity: 'O(1)',
  arguments: [
    { name: 'username', type: 'string', optional: true },
    { name: 'password', type: 'string' },
  ],
  runs: 'session',
  execute: (context, args): Reply => {
    if (args.length > 3) return SYNTAX_ERROR;
    const hasUser = args.length === 3;
    const [user = '', password = ''] = hasUser
      ? args.slice(1)
      : [defaultUserName, ...args.slice(1)];
    if (!hasUser && context.server.users.default.user.noPassword) {
      if (!context.server.users.isCurrent) return MAYBE_WRONG_PASSWORD;
      return error(
        'ERR AUTH <password> called without any password configured for the default user. ' +
          'Are you sure your configuration is correct?',
      );
    }
    return logIn(context, { user, password }, args[0] ?? '') ?? OK;
  },
};

/** redis.io/commands/hello */
export const hello: Command = {
  name: 'hello',
  arity: -1,
  flags: ['noscript', 'loading', 'stale', 'fast', 'no_auth', 'allow_busy'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'connection',
  since: '6.0.0',
  summary: 'Selects the protocol version. Can also authenticate and name the connection.',
  complexity: 'O(1)',
  arguments: [
    {
      name: 'arguments',
      type: 'block',
      optional: true,
      arguments: [
        { name: 'protover', type: 'integer' },
        {
          name: 'username_password',
          type: 'block',
          token: 'AUTH',
          optional: true,
          arguments: [
            { name: 'username', type: 'string' },
            { name: 'password', type: 'string' },
          ],
        },
        { name: 'clientname', type: 'string', token: 'SETNAME', optional: true },
      ],
    },
  ],
  runs: 'session',
  execute: (context, [command = '', version, ...args]): Reply => {
    const { session, server } = context;
    if (version !== undefined) {
      if (parseInteger(version) === undefined) {
        return error('ERR Protocol version is not an integer or out of range');
      }
      if (version !== '2' && version !== '3') {
        return error('NOPROTO unsupported protocol version');
      }
    }
    const options = parseHelloOptions(args);
    if ('kind' in options) return options;
    const failure = applyHelloOptions(context, options, command);
    if (failure !== undefined) return failure;
    if (version !== undefined) session.protocol = version === '3' ? 3 : 2;
    const mode = helloModeOf(context);
    return map({
      server: bulk('redis'),
      version: bulk(server.redisVersion),
      proto: integer(session.protocol),
      id: integer(session.id),
      mode: bulk(mode),
      ...(mode === 'sentinel' ? {} : { role: bulk('master') }),
      modules: EMPTY_ARRAY,
    });
  },
};

interface HelloOptions {
  user: ByteString;
  password?: ByteString;
  clientName?: ByteString;
}

function parseHelloOptions(args: readonly ByteString[]): HelloOptions | ErrorReply {
  const options: HelloOptions = { user: '' };
  for (let at = 0; at < args.length;) {
    const name = args[at] ?? '';
    const [first, second] = args.slice(at + 1, at + 3);
    if (asciiUpper(name) === 'AUTH' && first !== undefined && second !== undefined) {
      options.user = first;
      options.password = second;
      at += 3;
    } else if (asciiUpper(name) === 'SETNAME' && first !== undefined) {
      const problem = nameProblem(first);
      if (problem !== undefined) return problem;
      options.clientName = first;
      at += 2;
    } else {
      return error(`ERR Syntax error in HELLO option '${name}'`);
    }
  }
  return options;
}

/** Applies all options, or none if authentication fails. */
function applyHelloOptions(
  context: SessionContext,
  { user, password, clientName }: HelloOptions,
  command: ByteString,
): ErrorReply | undefined {
  const { session } = context;
  if (password !== undefined) {
    const failure = logIn(context, { user, password }, command);
    if (failure !== undefined) return failure;
  }
  if (!session.authenticated) {
    return error(
      'NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO ' +
        'AUTH <user> <pass> option can be used to authenticate the client and select the RESP ' +
        'protocol version at the same time',
    );
  }
  if (clientName !== undefined) session.name = clientName;
  return undefined;
}

/** redis.io/commands/ping */
export const ping: Command = {
  name: 'ping',
  arity: -1,
  flags: ['fast'],
  inOutage: 'setup',
  keys: NO_KEYS,
  tips: ['request_policy:all_shards', 'response_policy:all_succeeded'],
  group: 'connection',
  since: '1.0.0',
  summary: 'Returns PONG, or the given message.',
  complexity: 'O(1)',
  arguments: [{ name: 'message', type: 'string', optional: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ session }: CommandContext & Partial<SessionContext>, args: readonly ByteString[]) => {
    if (args.length > 2) return wrongArity('ping');
    const [, message] = args;
    // In RESP2, subscribers expect every reply to be formatted like a pub/sub message.
    if (session?.protocol === 2 && subscriptionCount(session) > 0) {
      return bulks(['pong', message ?? '']);
    }
    return message === undefined ? simple('PONG') : bulk(message);
  },
};

/** redis.io/commands/echo */
export const echo: Command = {
  name: 'echo',
  arity: 2,
  flags: ['loading', 'stale', 'fast'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'connection',
  since: '1.0.0',
  summary: 'Returns the given message.',
  complexity: 'O(1)',
  arguments: [{ name: 'message', type: 'string' }],
  runs: 'session',
  needsOnlyCaller: true,
  execute: (_context, [, message = '']) => bulk(message),
};

/** redis.io/commands/select */
export const select: Command = {
  name: 'select',
  arity: 2,
  flags: ['loading', 'stale', 'fast'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'connection',
  since: '1.0.0',
  summary: 'Selects the database for the connection.',
  complexity: 'O(1)',
  arguments: [{ name: 'index', type: 'integer' }],
  runs: 'session',
  execute: ({ session }, [, index = '']) => selectDatabase(session, index),
};

const int32Max = 2_147_483_647;

const int32Min = -2_147_483_648;

/** Changes the database of a session or, if a script calls SELECT, of that script only. */
export function selectDatabase(selecting: { db: number }, index: ByteString): Reply {
  const db = parseInteger(index);
  if (db === undefined) return NOT_AN_INTEGER;
  if (db < int32Min || db > int32Max) {
    return error(`ERR value is out of range, value must between ${int32Min} and ${int32Max}`);
  }
  if (db < 0 || db >= limits.databaseCount) return error('ERR DB index is out of range');
  selecting.db = Number(db);
  return OK;
}

/** redis.io/commands/reset */
export const reset: Command = {
  name: 'reset',
  arity: 1,
  flags: ['noscript', 'loading', 'stale', 'fast', 'no_auth', 'allow_busy'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'connection',
  since: '6.2.0',
  summary: 'Resets the connection to its initial state.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: ({ session, server }) => {
    const { subscriptions } = server;
    for (const channel of [...session.channels]) subscriptions.unsubscribe(session, channel);
    for (const channel of [...session.shardChannels]) {
      subscriptions.unsubscribe(session, channel, 'shard');
    }
    for (const pattern of [...session.patterns]) subscriptions.unsubscribePattern(session, pattern);
    server.observer.monitors.remove(session);
    session.connection.unwatch();
    session.transaction = undefined;
    session.db = 0;
    session.protocol = 2;
    session.name = '';
    session.noEvict = false;
    session.noTouch = false;
    server.tracking.setMode(session, undefined);
    session.replyMode = 'on';
    session.account = server.users.default;
    session.passwordHash = '';
    session.authenticated = server.users.areOpen;
    session.connection.followLogin();
    return simple('RESET');
  },
};

/** redis.io/commands/quit */
export const quit: Command = {
  name: 'quit',
  arity: -1,
  flags: ['noscript', 'loading', 'stale', 'fast', 'no_auth', 'allow_busy'],
  inOutage: 'local',
  keys: NO_KEYS,
  group: 'connection',
  since: '1.0.0',
  summary: 'Closes the connection.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: ({ session }) => {
    session.hasQuit = true;
    session.connection.closeAfterReply();
    return OK;
  },
};

export const connectionCommands: readonly Command[] = [
  auth,
  hello,
  ping,
  echo,
  select,
  reset,
  quit,
];
