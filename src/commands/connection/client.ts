import { asciiLower, asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import {
  bulk,
  type ErrorReply,
  error,
  integer,
  NONE,
  NULL,
  OK,
  ONE,
  ownError,
  type Reply,
  ZERO,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import {
  type ArgumentDoc,
  type Command,
  type CommandInfo,
  containerOf,
  NO_KEYS,
  optionalChoice,
  word,
} from '../command.ts';
import {
  type Caller,
  type ServerPort,
  type SessionContext,
  type SessionPort,
  subscriptionCount,
} from '../context.ts';
import { discoveryOf } from '../server/discovery.ts';
import {
  clientCaching,
  clientGetredir,
  clientTracking,
  clientTrackinginfo,
} from './client-tracking.ts';

/** Metadata shared by most CLIENT subcommands. */
const common = {
  inOutage: 'setup',
  flags: ['noscript', 'loading', 'stale'],
  keys: NO_KEYS,
  group: 'connection',
  complexity: 'O(1)',
} satisfies Partial<CommandInfo>;

const ON_OR_OFF: readonly ArgumentDoc[] = [
  { name: 'enabled', type: 'oneof', arguments: ['ON', 'OFF'].map(word) },
];

/** redis.io/commands/client-id */
const clientId: Command = {
  ...common,
  name: 'client|id',
  arity: 2,
  since: '5.0.0',
  summary: 'Returns the ID of the connection.',
  arguments: [],
  runs: 'session',
  execute: ({ session }) => integer(session.id),
};

/** redis.io/commands/client-getname */
const clientGetname: Command = {
  ...common,
  name: 'client|getname',
  arity: 2,
  since: '2.6.9',
  summary: 'Returns the name of the connection.',
  arguments: [],
  runs: 'session',
  execute: ({ session }) => (session.name === '' ? NULL : bulk(session.name)),
};

/** redis.io/commands/client-setname */
const clientSetname: Command = {
  ...common,
  name: 'client|setname',
  arity: 3,
  since: '2.6.9',
  summary: 'Sets the name of the connection.',
  arguments: [{ name: 'connection-name', type: 'string' }],
  runs: 'session',
  execute: ({ session }, [, , name = '']) => {
    const problem = nameProblem(name);
    if (problem !== undefined) return problem;
    session.name = name;
    return OK;
  },
};

/** redis.io/commands/client-setinfo */
const clientSetinfo: Command = {
  ...common,
  name: 'client|setinfo',
  arity: 4,
  since: '7.2.0',
  summary: 'Sets the client library name or version that CLIENT LIST shows.',
  arguments: [
    {
      name: 'attr',
      type: 'oneof',
      arguments: [
        { name: 'libname', type: 'string', token: 'LIB-NAME' },
        { name: 'libver', type: 'string', token: 'LIB-VER' },
      ],
    },
  ],
  runs: 'session',
  execute: ({ session, server }, [, , attribute = '', value = '']): Reply => {
    const name = asciiUpper(attribute);
    if (name !== 'LIB-NAME' && name !== 'LIB-VER') {
      return error(`ERR Unrecognized option '${attribute}'`);
    }
    if (!isPrintable(value)) {
      return error(`ERR ${attribute} cannot contain spaces, newlines or special characters.`);
    }
    if (value.length > limits.clientNameBytesMax) return tooLong(attribute);
    if (name === 'LIB-NAME') session.clientLibraryName = value;
    else session.clientLibraryVersion = value;
    if (discoveryOf(server).mutes(session)) session.connection.mute();
    return OK;
  },
};

/** Returns an error if the name of a connection is invalid. */
export function nameProblem(name: ByteString): ErrorReply | undefined {
  if (!isPrintable(name)) {
    return error('ERR Client names cannot contain spaces, newlines or special characters.');
  }
  return name.length > limits.clientNameBytesMax ? tooLong('Client names') : undefined;
}

/** CLIENT LIST separates its fields with spaces, so their values can't contain any. */
function isPrintable(text: ByteString): boolean {
  return /^[!-~]*$/.test(text);
}

function tooLong(subject: ByteString): ErrorReply {
  return ownError(
    'size',
    `ERR ${subject} cannot be longer than ${limits.clientNameBytesMax} bytes.`,
  );
}

/** redis.io/commands/client-reply */
const clientReply: Command = {
  ...common,
  name: 'client|reply',
  arity: 3,
  since: '3.2.0',
  summary: 'Turns replies to this connection on or off, or skips the next reply.',
  arguments: [{ name: 'action', type: 'oneof', arguments: ['ON', 'OFF', 'SKIP'].map(word) }],
  runs: 'session',
  execute: ({ session }, [, , action = '']): Reply => {
    switch (asciiUpper(action)) {
      case 'ON':
        session.replyMode = 'on';
        return OK;
      case 'OFF':
        session.replyMode = 'off';
        return NONE;
      case 'SKIP':
        if (session.replyMode !== 'off') session.replyMode = 'skip-next';
        return NONE;
      default:
        return SYNTAX_ERROR;
    }
  },
};

/** redis.io/commands/client-no-evict */
const clientNoEvict: Command = {
  ...common,
  name: 'client|no-evict',
  arity: 3,
  flags: ['admin', ...common.flags],
  since: '7.0.0',
  summary: 'Does nothing, and exists only for compatibility.',
  arguments: ON_OR_OFF,
  runs: 'session',
  execute: ({ session }, [, , enabled = '']) => setSwitch(session, 'noEvict', enabled),
};

/** redis.io/commands/client-no-touch */
const clientNoTouch: Command = {
  ...common,
  name: 'client|no-touch',
  arity: 3,
  since: '7.2.0',
  summary: 'Sets whether commands from this connection leave the idle time of keys unchanged.',
  arguments: ON_OR_OFF,
  runs: 'session',
  execute: ({ session }, [, , enabled = '']) => setSwitch(session, 'noTouch', enabled),
};

function setSwitch(session: SessionPort, name: 'noEvict' | 'noTouch', enabled: ByteString): Reply {
  const value = asciiUpper(enabled);
  if (value !== 'ON' && value !== 'OFF') return SYNTAX_ERROR;
  session[name] = value === 'ON';
  return OK;
}

/** redis.io/commands/client-info */
const clientInfo: Command = {
  ...common,
  name: 'client|info',
  arity: 2,
  tips: ['nondeterministic_output'],
  since: '6.2.0',
  summary: 'Returns information about the connection, in the format of CLIENT LIST.',
  arguments: [],
  runs: 'session',
  execute: (context, args) => listClients(context, args, [context.session]),
};

/** redis.io/commands/client-list */
export const clientList: Command = {
  ...common,
  name: 'client|list',
  arity: -2,
  flags: ['admin', ...common.flags],
  inOutage: 'local',
  tips: ['nondeterministic_output'],
  since: '2.4.0',
  summary: 'Lists the connections to this node.',
  complexity: 'O(N), where N is the number of connections',
  arguments: [
    {
      name: 'client-type',
      type: 'oneof',
      token: 'TYPE',
      optional: true,
      arguments: ['NORMAL', 'MASTER', 'REPLICA', 'PUBSUB'].map(word),
    },
    { name: 'client-id', type: 'integer', token: 'ID', optional: true, multiple: true },
    { name: 'sha256', type: 'string', token: 'PASSWORD-HASH', optional: true },
  ],
  runs: 'session',
  execute: (context, args): Reply => {
    const { sessions, timeLimit } = context.server;
    const [, , option, ...values] = args;
    const all = [...sessions.all()];
    // Operators need the list most at `maxclients`, which bounds its cost.
    if (context.within !== 'transaction') timeLimit.allow((all.length + 1) * lineSteps);
    if (option === undefined) return listClients(context, args, all);
    const [first] = values;
    if (asciiUpper(option) === 'TYPE' && first !== undefined && values.length === 1) {
      const hasType = typeFilter(first);
      if (typeof hasType !== 'function') return hasType;
      return listClients(context, args, all.filter(hasType));
    }
    if (asciiUpper(option) === 'PASSWORD-HASH' && first !== undefined && values.length === 1) {
      const hash = asciiLower(first);
      return listClients(
        context,
        args,
        all.filter(({ passwordHash }) => passwordHash === hash),
      );
    }
    if (asciiUpper(option) !== 'ID' || first === undefined) return SYNTAX_ERROR;
    const ids = values.map(parseInteger);
    if (ids.includes(undefined)) return error('ERR Invalid client ID');
    return listClients(
      context,
      args,
      ids.flatMap((id) => sessions.find(Number(id)) ?? []),
    );
  },
};

const lineSteps = 10;

function listClients(
  { server, session: own, meter }: SessionContext,
  args: readonly ByteString[],
  sessions: Iterable<SessionPort>,
): Reply {
  const bytesMax = limits.clientListBytesMax;
  const argumentBytes = args.reduce((bytes, arg) => bytes + arg.length, 0);
  let value = '';
  for (const session of sessions) {
    meter.step(lineSteps);
    const requestBytes = session === own ? argumentBytes : 0;
    value += `${describeClient(server, session, requestBytes)}\n`;
    if (value.length > bytesMax) {
      return ownError(
        'reply_size',
        `ERR the list exceeds ${bytesMax} bytes; list fewer clients by ID`,
      );
    }
  }
  return { kind: 'verbatim', format: 'txt', value };
}

/**
 * Returns the description of a client in CLIENT LIST.
 *
 * @param requestBytes the total size of the arguments of its running request
 */
export function describeClient(
  server: ServerPort,
  session: SessionPort,
  requestBytes = 0,
): ByteString {
  return formatClient(session, {
    nowMs: server.wallMicros() / 1000,
    requestBytes,
    totalBytes: idleBytes + heldBytesOf(session, server.subscriptions) + requestBytes,
    isMonitor: server.observer.monitors.has(session),
  });
}

/** Like `describeClient`. Libraries expect all fields, even for a client of another node. */
export function describeCaller(server: ServerPort, caller: Caller): ByteString {
  const session = server.sessions.find(caller.id ?? 0);
  if (session !== undefined) return describeClient(server, session);
  const { peerAddress, name, account, protocol } = caller;
  return (
    `id=0 addr=${peerAddress} laddr= fd=-1 name=${name} age=0 idle=0 flags=N db=0 sub=0 psub=0 ` +
    'ssub=0 multi=-1 watch=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 ' +
    `omem=0 tot-mem=0 events=r cmd=NULL user=${account.name} redir=-1 resp=${protocol} ` +
    'lib-name= lib-ver='
  );
}

/** Estimated memory use of a connection with empty buffers, including kernel memory. */
const idleBytes = 8 * 1024;

/** Returns the memory that a client's requests occupy: buffers, queued commands and names. */
export function heldBytesOf(
  session: SessionPort,
  subscriptions: ServerPort['subscriptions'],
): number {
  const { transaction } = session;
  const { buffers } = session.connection;
  let bytes = buffers.queryBytes + buffers.queryFreeBytes + buffers.argumentBytes;
  bytes += buffers.replyBytes + buffers.waitingReplyBytes + (transaction?.bytes ?? 0);
  bytes += buffers.watchedKeyBytes;
  for (const prefix of session.tracking?.prefixes ?? []) bytes += prefix.length + prefixBytes;
  return subscriptionCount(session) === 0 ? bytes : bytes + subscriptions.heldBytes(session);
}

/** Estimated memory use of a prefix that a client tracks, excluding its text. */
const prefixBytes = 200;

interface Measurements {
  readonly nowMs: number;
  /** The total size of the arguments of the running request. */
  readonly requestBytes: number;
  readonly totalBytes: number;
  readonly isMonitor: boolean;
}

/**
 * Formats a client with the same fields as Redis 7.2. `rbs` and `rbp` describe a buffer that only
 * Redis has.
 */
function formatClient(session: SessionPort, measurements: Measurements): ByteString {
  const { nowMs, requestBytes, totalBytes } = measurements;
  const { transaction } = session;
  const { buffers } = session.connection;
  const fields: Readonly<Record<string, ByteString | number>> = {
    id: session.id,
    addr: session.peerAddress,
    laddr: session.localAddress,
    fd: -1,
    name: session.name,
    age: secondsBetween(session.connectedAtMs, nowMs),
    idle: secondsBetween(session.lastActiveAtMs, nowMs),
    flags: flagsOf(session, measurements.isMonitor),
    db: session.db,
    sub: session.channels.size,
    psub: session.patterns.size,
    ssub: session.shardChannels.size,
    multi: transaction === undefined ? -1 : transaction.queue.length,
    watch: session.watchedKeys.length,
    qbuf: buffers.queryBytes,
    'qbuf-free': buffers.queryFreeBytes,
    'argv-mem': buffers.argumentBytes + requestBytes,
    'multi-mem': transaction?.bytes ?? 0,
    rbs: 0,
    rbp: 0,
    obl: buffers.replyBytes,
    oll: buffers.waitingReplyCount,
    omem: buffers.waitingReplyBytes,
    'tot-mem': totalBytes,
    events: 'r',
    cmd: session.lastCommandName === '' ? 'NULL' : session.lastCommandName,
    user: session.account.name,
    redir: session.tracking?.redirect ?? -1,
    resp: session.protocol,
    'lib-name': session.clientLibraryName,
    'lib-ver': session.clientLibraryVersion,
  };
  return Object.entries(fields)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');
}

function flagsOf(session: SessionPort, isMonitor: boolean): ByteString {
  const flags = [
    isMonitor ? 'O' : '',
    subscriptionCount(session) > 0 ? 'P' : '',
    session.transaction === undefined ? '' : 'x',
    session.connection.isWaiting ? 'b' : '',
    session.tracking === undefined ? '' : 't',
    session.tracking?.isRedirectBroken === true ? 'R' : '',
    session.tracking?.isBroadcast === true ? 'B' : '',
    session.noEvict ? 'e' : '',
    session.noTouch ? 'T' : '',
  ].join('');
  return flags === '' ? 'N' : flags;
}

function secondsBetween(fromMs: number, toMs: number): number {
  return Math.max(0, Math.floor((toMs - fromMs) / 1000));
}

/** The filters of CLIENT KILL, as documented by COMMAND DOCS. */
const FILTERS: readonly ArgumentDoc[] = [
  { name: 'client-id', type: 'integer', token: 'ID', optional: true },
  {
    name: 'client-type',
    type: 'oneof',
    token: 'TYPE',
    optional: true,
    arguments: ['NORMAL', 'MASTER', 'SLAVE', 'REPLICA', 'PUBSUB'].map(word),
  },
  { name: 'username', type: 'string', token: 'USER', optional: true },
  { name: 'addr', type: 'string', token: 'ADDR', optional: true },
  { name: 'laddr', type: 'string', token: 'LADDR', optional: true },
  {
    name: 'skipme',
    type: 'oneof',
    token: 'SKIPME',
    optional: true,
    arguments: ['YES', 'NO'].map(word),
  },
  { name: 'maxage', type: 'integer', token: 'MAXAGE', optional: true },
];

/** redis.io/commands/client-kill */
export const clientKill: Command = {
  ...common,
  name: 'client|kill',
  arity: -3,
  flags: ['admin', ...common.flags],
  inOutage: 'local',
  since: '2.4.0',
  summary: 'Closes the connections to this node that match all filters.',
  complexity: 'O(N), where N is the number of connections',
  arguments: [
    {
      name: 'filter',
      type: 'oneof',
      arguments: [
        { name: 'ip:port', type: 'string' },
        { name: 'new-format', type: 'oneof', multiple: true, arguments: FILTERS },
      ],
    },
  ],
  runs: 'session',
  execute: (context, [, , ...options]): Reply => {
    const { session: self, server, meter } = context;
    if (options.length === 1) return killByAddress(context, options[0] ?? '');
    const parsed = parseFilters(context, options);
    if ('kind' in parsed) return parsed;
    let count = 0;
    for (const session of server.sessions.all()) {
      meter.step(1 + parsed.filters.length);
      if (parsed.skipSelf && session === self) continue;
      if (!parsed.filters.every((matches) => matches(session))) continue;
      meter.step(subscriptionCount(session));
      kill(context, session);
      count += 1;
    }
    return integer(count);
  },
};

function killByAddress(context: SessionContext, address: ByteString): Reply {
  for (const session of context.server.sessions.all()) {
    if (session.peerAddress !== address) continue;
    kill(context, session);
    return OK;
  }
  return error('ERR No such client');
}

/** A client that kills its own connection still gets the reply. */
function kill({ session: self }: SessionContext, session: SessionPort): void {
  if (session === self) session.connection.closeAfterReply();
  else session.connection.close('closed by a command');
}

type Filter = (session: SessionPort) => boolean;

interface KillOptions {
  readonly filters: readonly Filter[];
  readonly skipSelf: boolean;
}

function parseFilters(
  context: SessionContext,
  options: readonly ByteString[],
): KillOptions | ErrorReply {
  const filters: Filter[] = [];
  let skipSelf = true;
  for (let at = 0; at < options.length; at += 2) {
    const value = options[at + 1];
    if (value === undefined) return SYNTAX_ERROR;
    const name = asciiUpper(options[at] ?? '');
    if (name === 'SKIPME') {
      const choice = asciiUpper(value);
      if (choice !== 'YES' && choice !== 'NO') return SYNTAX_ERROR;
      skipSelf = choice === 'YES';
      continue;
    }
    const filter = parseFilter(context, name, value);
    if (typeof filter !== 'function') return filter;
    filters.push(filter);
  }
  return { filters, skipSelf };
}

function parseFilter(
  { server }: SessionContext,
  name: ByteString,
  value: ByteString,
): Filter | ErrorReply {
  switch (name) {
    case 'ID': {
      const id = parseInteger(value);
      if (id === undefined || id < 1) return error('ERR client-id should be greater than 0');
      return (session) => session.id === id;
    }
    case 'TYPE':
      return typeFilter(value);
    case 'USER':
      if (server.users.find(value) === undefined) return error(`ERR No such user '${value}'`);
      return (session) => session.account.name === value;
    case 'ADDR':
      return (session) => session.peerAddress === value;
    case 'LADDR':
      return (session) => session.localAddress === value;
    case 'MAXAGE': {
      const seconds = parseInteger(value);
      if (seconds === undefined) return error('ERR maxage is not an integer or out of range');
      if (seconds < 1) return error('ERR maxage should be greater than 0');
      const connectedBeforeMs = server.wallMicros() / 1000 - Number(seconds) * 1000;
      return (session) => session.connectedAtMs <= connectedBeforeMs;
    }
    default:
      return SYNTAX_ERROR;
  }
}

/** Masters and replicas never connect to this port, but clients may filter by these types. */
function typeFilter(type: ByteString): Filter | ErrorReply {
  switch (asciiLower(type)) {
    case 'normal':
      return (session) => subscriptionCount(session) === 0;
    case 'pubsub':
      return (session) => subscriptionCount(session) > 0;
    case 'master':
    case 'replica':
    case 'slave':
      return () => false;
    default:
      return error(`ERR Unknown client type '${type}'`);
  }
}

/** redis.io/commands/client-unblock */
const clientUnblock: Command = {
  ...common,
  name: 'client|unblock',
  arity: -3,
  flags: ['admin', ...common.flags],
  inOutage: 'local',
  since: '5.0.0',
  summary: 'Ends the wait of a client that is blocked by KLOCK or BLPOP.',
  arguments: [
    { name: 'client-id', type: 'integer' },
    optionalChoice('unblock-type', ['TIMEOUT', 'ERROR'].map(word)),
  ],
  runs: 'session',
  execute: ({ server }, args): Reply => {
    const [, name = '', id = '', reason = 'TIMEOUT', ...more] = args;
    const kind = asciiUpper(reason);
    if (more.length > 0) {
      const text = `unknown subcommand or wrong number of arguments for '${name}'`;
      return error(`ERR ${text}. Try CLIENT HELP.`);
    }
    if (kind !== 'TIMEOUT' && kind !== 'ERROR') {
      return error('ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR');
    }
    const sessionId = parseInteger(id);
    if (sessionId === undefined) return NOT_AN_INTEGER;
    const session = server.sessions.find(Number(sessionId));
    const hasEnded = session?.connection.endWait(kind === 'ERROR' ? UNBLOCKED : undefined) === true;
    return hasEnded ? ONE : ZERO;
  },
};

const UNBLOCKED = error('UNBLOCKED client unblocked via CLIENT UNBLOCK');

/** redis.io/commands/client */
export const client = containerOf(
  {
    name: 'client',
    group: 'connection',
    since: '2.4.0',
    summary: 'Manages client connections.',
  },
  [
    clientCaching,
    clientGetname,
    clientGetredir,
    clientId,
    clientInfo,
    clientKill,
    clientList,
    clientNoEvict,
    clientNoTouch,
    clientReply,
    clientSetinfo,
    clientSetname,
    clientTracking,
    clientTrackinginfo,
    clientUnblock,
  ],
);
