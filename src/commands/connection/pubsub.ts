import type { ByteString } from '../../base/byte-string.ts';
import { Glob } from '../../base/glob.ts';
import { limits } from '../../base/limits.ts';
import { noteChannel } from '../../keyspace/effect.ts';
import {
  array,
  bulk,
  bulks,
  error,
  integer,
  NULL,
  ownError,
  type Reply,
} from '../../resp/reply.ts';
import * as redisson from '../../workarounds/redisson.ts';
import {
  ALL_KEYS,
  type Command,
  type CommandInfo,
  containerOf,
  NO_KEYS,
  ONE_KEY,
} from '../command.ts';
import {
  type CommandContext,
  type SessionContext,
  type SessionPort,
  subscriptionCount,
} from '../context.ts';
import { clusterOf } from '../server/cluster-view.ts';
import { switchMasterChannel } from '../server/discovery.ts';
import { administer } from '../server/fencepost.ts';
import { modeOf } from '../server/presentation.ts';

/**
 * redis.io/commands/publish. The message goes through the log, and subscribers on all nodes receive
 * it once it is committed. As in Redis Cluster, the reply only counts subscribers on the client's
 * node. In a script, it counts those on the node that runs the script.
 */
export const publish: Command = {
  name: 'publish',
  arity: 3,
  flags: ['pubsub', 'loading', 'stale', 'fast'],
  keys: NO_KEYS,
  group: 'pubsub',
  since: '2.0.0',
  summary: 'Publishes a message to a channel. Returns the number of subscribers on this node.',
  complexity:
    'O(N+M), where N is the number of subscribers to the channel and M the number of patterns',
  arguments: [
    { name: 'channel', type: 'string' },
    { name: 'message', type: 'string' },
  ],
  runs: 'channel',
  execute(context, args) {
    const [, channel = '', message = ''] = args;
    if (channel === switchMasterChannel) return RESERVED_CHANNEL;
    context.keyspace.publish(channel, message);
    return countReceivers(context, args);
  },
  localReply: countReceivers,
};

/** A forged message would send Sentinel clients, and their passwords, to any address. */
const RESERVED_CHANNEL = ownError(
  'unsupported',
  `ERR only the server may publish on ${switchMasterChannel}`,
);

function countReceivers(
  { server, meter }: CommandContext,
  [, channel = '']: readonly ByteString[],
): Reply {
  return integer(server.subscriptions.receiverCount(channel, meter));
}

/**
 * redis.io/commands/spublish. Like PUBLISH, it reaches the subscribers on all nodes, so clients
 * don't have to subscribe on the node that owns the slot of the channel.
 */
export const spublish: Command = {
  name: 'spublish',
  arity: 3,
  flags: ['pubsub', 'loading', 'stale', 'fast'],
  keys: ONE_KEY,
  keyUse: 'not_key',
  group: 'pubsub',
  since: '7.0.0',
  summary:
    'Publishes a message to a shard channel. Returns the number of subscribers on this node.',
  complexity: 'O(N), where N is the number of subscribers to the channel',
  arguments: [
    { name: 'shardchannel', type: 'string' },
    { name: 'message', type: 'string' },
  ],
  runs: 'channel',
  execute(context, args) {
    const [, channel = '', message = ''] = args;
    if (channel === noteChannel)
      return ownError('unsupported', `ERR the channel ${noteChannel} is reserved`);
    context.keyspace.publish(channel, message, 'spublish');
    return countShardReceivers(context, args);
  },
  localReply: countShardReceivers,
};

function countShardReceivers(
  { server }: CommandContext,
  [, channel = '']: readonly ByteString[],
): Reply {
  return integer(server.subscriptions.subscriberCount(channel, 'shard'));
}

/** redis.io/commands/subscribe */
const subscribe: Command = {
  name: 'subscribe',
  arity: -2,
  flags: ['pubsub', 'noscript', 'loading', 'stale'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'pubsub',
  since: '2.0.0',
  summary: 'Subscribes the connection to one or more channels.',
  complexity: 'O(N), where N is the number of channels',
  arguments: [{ name: 'channel', type: 'string', multiple: true }],
  runs: 'session',
  execute(context, [, ...channels]) {
    const { session, server } = context;
    return (
      refuseSubscriptions(context, channels) ??
      confirmEach(session, 'subscribe', channels, (channel) =>
        server.subscriptions.subscribe(session, channel),
      )
    );
  },
};

/** redis.io/commands/ssubscribe. Redis rejects it in a transaction, but here it works there too. */
const ssubscribe: Command = {
  ...subscribe,
  name: 'ssubscribe',
  keys: ALL_KEYS,
  keyUse: 'not_key',
  since: '7.0.0',
  summary: 'Subscribes the connection to one or more shard channels.',
  arguments: [{ name: 'shardchannel', type: 'string', multiple: true }],
  runs: 'session',
  execute(context, [, ...channels]) {
    const { session, server } = context;
    return (
      refuseSubscriptions(context, channels) ??
      confirmEach(session, 'ssubscribe', channels, (channel) =>
        server.subscriptions.subscribe(session, channel, 'shard'),
      )
    );
  },
};

/** redis.io/commands/psubscribe */
const psubscribe: Command = {
  ...subscribe,
  name: 'psubscribe',
  since: '2.0.0',
  summary: 'Subscribes the connection to all channels that match one or more patterns.',
  complexity: 'O(N), where N is the number of patterns',
  arguments: [{ name: 'pattern', type: 'pattern', multiple: true }],
  runs: 'session',
  execute(context, [, ...patterns]) {
    const { session, server, meter } = context;
    const refusal = refuseSubscriptions(context, patterns);
    if (refusal !== undefined) return refusal;
    // Compile all patterns first. If that exceeds the time limit, nothing has been changed yet.
    const globs = new Map(patterns.map((pattern) => [pattern, new Glob(pattern, { meter })]));
    return confirmEach(session, 'psubscribe', patterns, (pattern) =>
      server.subscriptions.subscribePattern(session, pattern, globs.get(pattern)),
    );
  },
};

/**
 * Returns an error if the session would exceed the number or the total length of its subscriptions.
 */
function refuseSubscriptions(
  { session, server }: SessionContext,
  added: readonly ByteString[],
): Reply | undefined {
  if (subscriptionCount(session) + added.length > limits.subscriptionCountMax) {
    return ownError(
      'count',
      `ERR a connection can have at most ${limits.subscriptionCountMax} subscriptions`,
    );
  }
  let bytes = server.subscriptions.nameBytes(session);
  for (const name of added) {
    if (name.length > limits.keyBytesMax) {
      return ownError(
        'size',
        `ERR a channel or pattern can have at most ${limits.keyBytesMax} bytes`,
      );
    }
    bytes += name.length;
  }
  const bytesMax = limits.subscriptionBytesMax;
  if (bytes <= bytesMax) return undefined;
  return ownError(
    'size',
    `ERR the subscriptions of a connection can have at most ${bytesMax} bytes`,
  );
}

/** redis.io/commands/unsubscribe */
const unsubscribe: Command = {
  name: 'unsubscribe',
  arity: -1,
  flags: ['pubsub', 'noscript', 'loading', 'stale'],
  inOutage: 'setup',
  keys: NO_KEYS,
  group: 'pubsub',
  since: '2.0.0',
  summary: 'Unsubscribes the connection from the given channels, or from all channels.',
  complexity: 'O(N), where N is the number of channels',
  arguments: [{ name: 'channel', type: 'string', optional: true, multiple: true }],
  runs: 'session',
  execute({ session, server }, [, ...given]) {
    const channels = given.length > 0 ? given : [...session.channels];
    return confirmEach(session, 'unsubscribe', channels, (channel) =>
      server.subscriptions.unsubscribe(session, channel),
    );
  },
};

/** redis.io/commands/sunsubscribe */
const sunsubscribe: Command = {
  ...unsubscribe,
  name: 'sunsubscribe',
  keys: ALL_KEYS,
  keyUse: 'not_key',
  since: '7.0.0',
  summary: 'Unsubscribes the connection from the given shard channels, or from all of them.',
  arguments: [{ name: 'shardchannel', type: 'string', optional: true, multiple: true }],
  runs: 'session',
  execute({ session, server }, [, ...given]) {
    const channels = given.length > 0 ? given : [...session.shardChannels];
    return confirmEach(session, 'sunsubscribe', channels, (channel) =>
      server.subscriptions.unsubscribe(session, channel, 'shard'),
    );
  },
};

/** redis.io/commands/punsubscribe */
const punsubscribe: Command = {
  ...unsubscribe,
  name: 'punsubscribe',
  since: '2.0.0',
  summary: 'Unsubscribes the connection from the given patterns, or from all patterns.',
  complexity: 'O(N), where N is the number of patterns',
  arguments: [{ name: 'pattern', type: 'pattern', optional: true, multiple: true }],
  runs: 'session',
  execute({ session, server }, [, ...given]) {
    const patterns = given.length > 0 ? given : [...session.patterns];
    return confirmEach(session, 'punsubscribe', patterns, (pattern) =>
      server.subscriptions.unsubscribePattern(session, pattern),
    );
  },
};

type ShardAction = 'ssubscribe' | 'sunsubscribe';

type Action = 'subscribe' | 'unsubscribe' | 'psubscribe' | 'punsubscribe' | ShardAction;

/**
 * Runs `change` for each name and returns one confirmation per name. Without names, the client
 * still expects one confirmation.
 */
function confirmEach(
  session: SessionPort,
  action: Action,
  names: readonly ByteString[],
  change: (name: ByteString) => void,
): Reply {
  if (names.length === 0) return { kind: 'several', items: [confirmation(session, action, NULL)] };
  const items = names.map((name) => {
    change(name);
    return confirmation(session, action, bulk(name));
  });
  return { kind: 'several', items };
}

/**
 * Creates a confirmation. As in Redis, shard channels are counted separately from channels and
 * patterns.
 */
function confirmation(session: SessionPort, action: Action, name: Reply): Reply {
  const { channels, shardChannels, patterns } = session;
  const isSharded = action === 'ssubscribe' || action === 'sunsubscribe';
  const count = isSharded ? shardChannels.size : channels.size + patterns.size;
  return { kind: 'push', items: [bulk(action), name, integer(count)] };
}

/** Metadata shared by the PUBSUB subcommands. */
const common = {
  flags: ['pubsub', 'loading', 'stale'],
  keys: NO_KEYS,
  group: 'pubsub',
} satisfies Partial<CommandInfo>;

/** redis.io/commands/pubsub-channels */
const pubsubChannels: Command = {
  ...common,
  name: 'pubsub|channels',
  arity: -2,
  since: '2.8.0',
  summary: 'Lists the channels with subscribers on this node.',
  complexity: 'O(N), where N is the number of channels',
  arguments: [{ name: 'pattern', type: 'pattern', optional: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute({ server, meter }, args) {
    if (args.length > 3) return tooManyArguments(args);
    return bulks(server.subscriptions.channels(args[2], meter));
  },
};

/** redis.io/commands/pubsub-numsub */
const pubsubNumsub: Command = {
  ...common,
  name: 'pubsub|numsub',
  arity: -2,
  since: '2.8.0',
  summary: 'Returns the number of subscribers for each channel.',
  complexity: 'O(N), where N is the number of channels',
  arguments: [{ name: 'channel', type: 'string', optional: true, multiple: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute(context, [, , ...channels]) {
    if (channels.length > 0 && countsAllNodes(context)) {
      return administer(context, { kind: 'count-subscribers', channels });
    }
    const { subscriptions } = context.server;
    return array(
      channels.flatMap((channel) => [
        bulk(channel),
        integer(subscriptions.subscriberCount(channel)),
      ]),
    );
  },
};

/**
 * A client of one server expects all subscribers, and a client of Redis Cluster adds up the counts
 * of the nodes. With `cluster-enabled auto`, both look the same, and too high a count is the safe
 * error for a lock. Scripts and transactions can't wait for other nodes.
 */
function countsAllNodes(context: CommandContext): context is SessionContext {
  if (!clusterOf(context.server).enabled) return false;
  const { within = 'nothing' } = context;
  if (within !== 'nothing') return false;
  return (
    modeOf(context) !== 'cluster' || context.server.settings?.text('cluster-enabled') !== 'yes'
  );
}

/** redis.io/commands/pubsub-numpat */
const pubsubNumpat: Command = {
  ...common,
  name: 'pubsub|numpat',
  arity: 2,
  since: '2.8.0',
  summary: 'Returns the number of patterns with subscribers on this node.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  needsOnlyCaller: true,
  execute: ({ server }) => integer(server.subscriptions.patternCount()),
};

/** redis.io/commands/pubsub-shardchannels */
const pubsubShardchannels: Command = {
  ...common,
  name: 'pubsub|shardchannels',
  arity: -2,
  since: '7.0.0',
  summary: 'Lists the shard channels with subscribers on this node.',
  complexity: 'O(N), where N is the number of channels',
  arguments: [{ name: 'pattern', type: 'pattern', optional: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute({ server, meter }, args) {
    if (args.length > 3) return tooManyArguments(args);
    return bulks(server.subscriptions.channels(args[2], meter, 'shard'));
  },
};

/** redis.io/commands/pubsub-shardnumsub */
const pubsubShardnumsub: Command = {
  ...common,
  name: 'pubsub|shardnumsub',
  arity: -2,
  since: '7.0.0',
  summary: 'Returns the number of subscribers for each shard channel. Not supported in a cluster.',
  complexity: 'O(N), where N is the number of channels',
  arguments: [{ name: 'shardchannel', type: 'string', optional: true, multiple: true }],
  runs: 'session',
  needsOnlyCaller: true,
  execute(context, [, , ...channels]) {
    const { server } = context;
    if (modeOf(context) === 'cluster') return redisson.NO_SHARD_COUNTS;
    return array(
      channels.flatMap((channel) => [
        bulk(channel),
        integer(server.subscriptions.subscriberCount(channel, 'shard')),
      ]),
    );
  },
};

function tooManyArguments([, subcommand = '']: readonly ByteString[]): Reply {
  const text = `unknown subcommand or wrong number of arguments for '${subcommand}'`;
  return error(`ERR ${text}. Try PUBSUB HELP.`);
}

/** redis.io/commands/pubsub */
const pubsub = containerOf(
  {
    name: 'pubsub',
    group: 'pubsub',
    since: '2.8.0',
    summary: 'Returns details about channels and their subscribers.',
  },
  [pubsubChannels, pubsubNumpat, pubsubNumsub, pubsubShardchannels, pubsubShardnumsub],
);

export const pubsubCommands: readonly Command[] = [
  publish,
  subscribe,
  psubscribe,
  unsubscribe,
  punsubscribe,
  spublish,
  ssubscribe,
  sunsubscribe,
  pubsub,
];
