import { asciiLower, asciiUpper } from '../../base/byte-string.ts';
import { valueBytesOf } from '../../keyspace/lease.ts';
import {
  array,
  bulk,
  bulks,
  EMPTY_ARRAY,
  error,
  integer,
  NONE,
  NULL,
  OK,
  type Reply,
  ZERO,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import {
  type Command,
  type CommandInfo,
  containerOf,
  KEY,
  NO_KEYS,
  SUBCOMMAND_KEY,
  word,
} from '../command.ts';
import type { SessionContext } from '../context.ts';
import { clusterOf, sharedSettingNames } from './cluster-view.ts';
import { discoveryOf } from './discovery.ts';
import { administer } from './fencepost.ts';
import { modeOf } from './presentation.ts';

/** redis.io/commands/info */
const info: Command = {
  name: 'info',
  arity: -1,
  flags: ['loading', 'stale'],
  inOutage: 'setup',
  keys: NO_KEYS,
  tips: ['nondeterministic_output', 'request_policy:all_shards', 'response_policy:special'],
  group: 'server',
  since: '1.0.0',
  summary: 'Returns information and statistics about the server.',
  complexity: 'O(1)',
  arguments: [{ name: 'section', type: 'string', optional: true, multiple: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute: (context, [, ...sections]) => {
    const { server } = context;
    const mode = modeOf(context);
    // Anyone may connect to the Sentinel port, so it reveals nothing else.
    const value =
      mode === 'sentinel'
        ? `# Server\r\nredis_version:${server.redisVersion}\r\nredis_mode:sentinel\r\n`
        : server.info(sections, mode);
    return { kind: 'verbatim', format: 'txt', value };
  },
};

/** redis.io/commands/time */
const time: Command = {
  name: 'time',
  arity: 1,
  flags: ['loading', 'stale', 'fast'],
  inOutage: 'setup',
  keys: NO_KEYS,
  tips: ['nondeterministic_output'],
  group: 'server',
  since: '2.6.0',
  summary: 'Returns the Unix time of the server in seconds and microseconds.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ server }) => {
    const micros = server.wallMicros() + 1_000 * (server.cluster?.clockCorrectionMs?.() ?? 0);
    const seconds = Math.floor(micros / 1_000_000);
    return bulks([String(seconds), String(micros - seconds * 1_000_000)]);
  },
};

/**
 * redis.io/commands/role. Every node accepts all commands, so every node reports itself as a
 * master.
 */
const role: Command = {
  name: 'role',
  arity: 1,
  flags: ['noscript', 'loading', 'stale', 'fast'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'server',
  since: '2.8.12',
  summary: 'Returns the replication role, which is always master.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: (context) =>
    modeOf(context) === 'sentinel'
      ? array([bulk('sentinel'), bulks(discoveryOf(context.server).masterNames)])
      : array([bulk('master'), ZERO, EMPTY_ARRAY]),
};

/**
 * redis.io/commands/wait. A client asks this to learn whether its write survives a failover. An
 * acknowledged write does, whichever voter leads next, so every other voter counts, even one that
 * is down. There is nothing to wait for, because this reply follows those of the earlier commands.
 */
const wait: Command = {
  name: 'wait',
  arity: 3,
  flags: [],
  inOutage: 'public',
  keys: NO_KEYS,
  group: 'generic',
  since: '3.0.0',
  summary:
    'Returns the number of other voters without waiting, as every write survives a failover.',
  complexity: 'O(1)',
  arguments: [
    { name: 'numreplicas', type: 'integer' },
    { name: 'timeout', type: 'integer' },
  ],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ server }, [, replicas = '', timeout = '']): Reply => {
    if (parseInteger(replicas) === undefined) return NOT_AN_INTEGER;
    const timeoutMs = parseInteger(timeout);
    if (timeoutMs === undefined) return error('ERR timeout is not an integer or out of range');
    if (timeoutMs < 0) return error('ERR timeout is negative');
    return integer(Math.max(0, clusterOf(server).voterCount - 1));
  },
};

/**
 * redis.io/commands/shutdown. Acknowledged writes are already on disk, so SAVE, NOSAVE, NOW and
 * FORCE make no difference.
 */
const shutdown: Command = {
  name: 'shutdown',
  arity: -1,
  flags: ['admin', 'noscript', 'loading', 'stale', 'no_multi', 'allow_busy'],
  inOutage: 'local',
  keys: NO_KEYS,
  group: 'server',
  since: '1.0.0',
  summary: 'Stops the server once it has replied to all running commands.',
  complexity: 'O(1)',
  arguments: [
    {
      name: 'nosave_save',
      type: 'oneof',
      optional: true,
      arguments: ['NOSAVE', 'SAVE'].map(word),
    },
    { ...word('NOW'), optional: true },
    { ...word('FORCE'), optional: true },
    { ...word('ABORT'), optional: true },
  ],
  runs: 'session',
  execute: ({ session, server }, [, ...args]): Reply => {
    const options = args.map(asciiUpper);
    if (options.length === 1 && options[0] === 'ABORT') {
      return error('ERR No shutdown in progress.');
    }
    const isKnown = options.every((each) => ['SAVE', 'NOSAVE', 'NOW', 'FORCE'].includes(each));
    if (!isKnown || (options.includes('SAVE') && options.includes('NOSAVE'))) return SYNTAX_ERROR;
    server.shutdown();
    session.connection.closeAfterReply();
    return NONE;
  },
};

const ADMIN_FLAGS: CommandInfo['flags'] = ['admin', 'noscript', 'loading', 'stale'];

/** redis.io/commands/config-get */
const configGet: Command = {
  name: 'config|get',
  arity: -3,
  flags: ADMIN_FLAGS,
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'server',
  since: '2.0.0',
  summary: 'Returns the settings whose names match a pattern.',
  complexity: 'O(N), where N is the number of settings',
  arguments: [{ name: 'parameter', type: 'string', multiple: true }],
  runs: 'session',
  execute: (context, [, , ...patterns]): Reply => {
    // Clients expect yes or no, and the same answer as from INFO.
    const enabled = modeOf(context) === 'cluster' ? 'yes' : 'no';
    const pairs = context.server.config.match(patterns, context.meter);
    return {
      kind: 'map',
      entries: pairs.map(([name, value]) => [
        bulk(name),
        bulk(asciiLower(name) === 'cluster-enabled' ? enabled : value),
      ]),
    };
  },
};

/** redis.io/commands/config-set */
const configSet: Command = {
  ...configGet,
  name: 'config|set',
  arity: -4,
  tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
  since: '2.0.0',
  summary: 'Changes settings until the server restarts. If one is invalid, none is changed.',
  arguments: [
    {
      name: 'data',
      type: 'block',
      multiple: true,
      arguments: [
        { name: 'parameter', type: 'string' },
        { name: 'value', type: 'string' },
      ],
    },
  ],
  runs: 'session',
  execute: (context, args): Reply => {
    if (args.length % 2 !== 0) return SYNTAX_ERROR;
    const pairs: (readonly [string, string])[] = [];
    for (let at = 2; at < args.length; at += 2) pairs.push([args[at] ?? '', args[at + 1] ?? '']);
    return context.server.config.set(pairs) ?? spreadSettings(context, pairs);
  },
};

/** CONFIG SET accepts the present value of the others, which changes nothing. */
const liveSharedNames: readonly string[] = sharedSettingNames.filter(
  (name) => !['lease-guard', 'preferred-leaders', 'tokens-above'].includes(name),
);

/** Passes the changes of shared settings on to all nodes; see `cluster/setting-changes.ts`. */
function spreadSettings(
  context: SessionContext,
  pairs: readonly (readonly [string, string])[],
): Reply {
  const changes = new Map(
    pairs
      .map(([name, value]) => [asciiLower(name), value] as const)
      .filter(([name]) => liveSharedNames.includes(name)),
  );
  if (changes.size === 0 || !clusterOf(context.server).enabled) return OK;
  const mayWait = context.within !== 'transaction';
  return administer(context, { kind: 'configure', changes, mayWait });
}

/** redis.io/commands/config-resetstat */
const configResetstat: Command = {
  name: 'config|resetstat',
  arity: 2,
  flags: ADMIN_FLAGS,
  inOutage: 'local',
  keys: NO_KEYS,
  group: 'server',
  since: '2.0.0',
  summary: 'Resets the statistics reported by INFO.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: ({ server }) => {
    server.config.resetStatistics();
    return OK;
  },
};

/** redis.io/commands/config-rewrite */
const configRewrite: Command = {
  ...configResetstat,
  name: 'config|rewrite',
  since: '2.8.0',
  summary: 'Writes the settings changed by CONFIG SET to the configuration file.',
  complexity: 'O(N), where N is the length of the file',
  runs: 'session',
  execute: ({ server }) => server.config.rewrite() ?? OK,
};

/** redis.io/commands/config */
const config = containerOf(
  {
    name: 'config',
    group: 'server',
    since: '2.0.0',
    summary: 'Reads and changes the settings of the server.',
  },
  [configGet, configResetstat, configRewrite, configSet],
);

const SLOWLOG_FLAGS: CommandInfo['flags'] = ['admin', 'loading', 'stale'];

/** redis.io/commands/slowlog-get */
const slowlogGet: Command = {
  name: 'slowlog|get',
  arity: -2,
  flags: SLOWLOG_FLAGS,
  keys: NO_KEYS,
  tips: ['request_policy:all_nodes', 'nondeterministic_output'],
  group: 'server',
  since: '2.2.12',
  summary: 'Returns the latest slow log entries, 10 by default. A count of -1 returns all.',
  complexity: 'O(N), where N is the number of entries',
  arguments: [{ name: 'count', type: 'integer', optional: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ server }, [, name = '', countText = '10', ...more]): Reply => {
    if (more.length > 0) {
      const text = `unknown subcommand or wrong number of arguments for '${name}'`;
      return error(`ERR ${text}. Try SLOWLOG HELP.`);
    }
    const count = parseInteger(countText);
    if (count === undefined || count < -1) {
      return error('ERR count should be greater than or equal to -1');
    }
    return array(
      server.slowlog
        .entries(Number(count))
        .map((entry) =>
          array([
            integer(entry.id),
            integer(entry.atSeconds),
            integer(entry.durationMicros),
            bulks(entry.args),
            bulk(entry.peerAddress),
            bulk(entry.clientName),
          ]),
        ),
    );
  },
};

/** redis.io/commands/slowlog-len */
const slowlogLen: Command = {
  name: 'slowlog|len',
  arity: 2,
  flags: SLOWLOG_FLAGS,
  keys: NO_KEYS,
  tips: ['request_policy:all_nodes', 'response_policy:agg_sum', 'nondeterministic_output'],
  group: 'server',
  since: '2.2.12',
  summary: 'Returns the number of entries in the slow log.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ server }) => integer(server.slowlog.length),
};

/** redis.io/commands/slowlog-reset */
const slowlogReset: Command = {
  ...slowlogLen,
  name: 'slowlog|reset',
  tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
  since: '2.2.12',
  summary: 'Clears the slow log.',
  complexity: 'O(N), where N is the number of entries',
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ server }) => {
    server.slowlog.reset();
    return OK;
  },
};

/** redis.io/commands/slowlog */
const slowlog = containerOf(
  {
    name: 'slowlog',
    group: 'server',
    since: '2.2.12',
    summary: 'Manages the log of slow commands.',
  },
  [slowlogGet, slowlogLen, slowlogReset],
);

/*
 * LATENCY returns the same replies as Redis with latency monitoring disabled, which is its default.
 */

/** redis.io/commands/latency-history */
const latencyHistory: Command = {
  name: 'latency|history',
  arity: 3,
  flags: ADMIN_FLAGS,
  keys: NO_KEYS,
  tips: ['nondeterministic_output', 'request_policy:all_nodes', 'response_policy:special'],
  group: 'server',
  since: '2.8.13',
  summary: 'Returns an empty list, because latency is not monitored.',
  complexity: 'O(1)',
  arguments: [{ name: 'event', type: 'string' }],
  runs: 'session',
  execute: () => EMPTY_ARRAY,
};

/** redis.io/commands/latency-latest */
const latencyLatest: Command = {
  ...latencyHistory,
  name: 'latency|latest',
  arity: 2,
  arguments: [],
};

/** redis.io/commands/latency-reset */
const latencyReset: Command = {
  name: 'latency|reset',
  arity: -2,
  flags: ADMIN_FLAGS,
  keys: NO_KEYS,
  tips: ['request_policy:all_nodes', 'response_policy:all_succeeded'],
  group: 'server',
  since: '2.8.13',
  summary: 'Returns 0, because latency is not monitored.',
  complexity: 'O(1)',
  arguments: [{ name: 'event', type: 'string', optional: true, multiple: true }],
  runs: 'session',
  execute: () => ZERO,
};

/** redis.io/commands/latency */
const latency = containerOf(
  {
    name: 'latency',
    group: 'server',
    since: '2.8.13',
    summary: 'Accepted for compatibility: latency is not monitored.',
  },
  [latencyHistory, latencyLatest, latencyReset],
);

/** redis.io/commands/memory-usage */
const memoryUsage: Command = {
  name: 'memory|usage',
  arity: -3,
  flags: ['readonly'],
  keys: SUBCOMMAND_KEY,
  keyUse: 'RO',
  group: 'server',
  since: '4.0.0',
  summary: 'Returns an estimate of the memory that a key uses, in bytes.',
  complexity: 'O(1)',
  arguments: [KEY, { name: 'count', type: 'integer', token: 'SAMPLES', optional: true }],
  runs: 'keys',
  execute({ keyspace, db }, args) {
    for (let at = 3; at < args.length; at += 2) {
      const samples = args[at + 1];
      if (asciiUpper(args[at] ?? '') !== 'SAMPLES' || samples === undefined) return SYNTAX_ERROR;
      const count = parseInteger(samples);
      if (count === undefined) return NOT_AN_INTEGER;
      if (count < 0) return SYNTAX_ERROR;
    }
    const lease = keyspace.peek(db, args[2] ?? '');
    if (lease === undefined) return NULL;
    return integer(leaseOverheadBytes + lease.key.length + valueBytesOf(lease));
  },
};

/** Estimated memory use of a lease, excluding its key and value. */
const leaseOverheadBytes = 75;

/** redis.io/commands/memory */
const memory = containerOf(
  {
    name: 'memory',
    group: 'server',
    since: '4.0.0',
    summary: 'Returns details about memory usage.',
  },
  [memoryUsage],
);

/** redis.io/commands/module-list. Some clients call it when they connect. */
const moduleList: Command = {
  name: 'module|list',
  arity: 2,
  flags: ['admin', 'noscript'],
  keys: NO_KEYS,
  tips: ['nondeterministic_output_order'],
  group: 'server',
  since: '4.0.0',
  summary: 'Returns an empty list, because modules are not supported.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: () => EMPTY_ARRAY,
};

/** redis.io/commands/module */
const module = containerOf(
  {
    name: 'module',
    group: 'server',
    since: '4.0.0',
    summary: 'Accepted for compatibility: modules are not supported.',
  },
  [moduleList],
);

export const serverCommands: readonly Command[] = [
  info,
  time,
  role,
  wait,
  shutdown,
  config,
  slowlog,
  latency,
  memory,
  module,
];
