import type { ByteString } from '../../base/byte-string.ts';
import { SLOT_COUNT, slotOf } from '../../keyspace/slot.ts';
import {
  array,
  bulk,
  bulks,
  error,
  integer,
  map,
  OK,
  ownError,
  type Reply,
  ZERO,
} from '../../resp/reply.ts';
import { NOT_AN_INTEGER, parseInteger } from '../arguments.ts';
import {
  type ArgumentDoc,
  type Command,
  type CommandInfo,
  containerOf,
  helpText,
  mergeArrays,
  mergeSum,
  NO_KEYS,
} from '../command.ts';
import type { CommandContext, KeyContext, ServerPort } from '../context.ts';
import {
  type ClusterGroup,
  type ClusterNode,
  type ClusterView,
  clusterOf,
} from './cluster-view.ts';
import { discoveryOf } from './discovery.ts';
import { isReachable, isUsable } from './node-state.ts';
import { modeOf } from './presentation.ts';

/*
 * Redis Cluster clients request the slot map and send each command to the node that serves its
 * slot. Here, this only saves a hop: every node accepts every command and forwards it to the leader
 * of the partition. So an outdated map still works, and no node ever replies with MOVED.
 *
 * Where `modeOf` says otherwise, a node replies like a Redis server without cluster mode.
 */

/** Adjacent slots that are served by the same nodes. */
interface SlotRange {
  readonly first: number;
  readonly last: number;
  readonly owner: ClusterNode;
  readonly replicas: readonly ClusterNode[];
}

/**
 * Returns the slot map for clients. If the owner of a slot isn't reachable, this node is returned
 * as the owner: clients give up if a slot has no owner, but this node can forward their commands as
 * soon as there is a leader.
 *
 * In Redis Cluster, a node is either a master or the replica of one master. So only nodes that own
 * no slots are replicas, each of the first owner whose partition it stores.
 */
export function slotMapOf(view: ClusterView): readonly SlotRange[] {
  const nodes = new Map(view.nodes().map((node) => [node.nodeId, node]));
  // A node that was removed from the cluster refers clients to another node.
  const fallback = nodes.get(view.self) ?? [...nodes.values()].find(mayOwn);
  if (fallback === undefined) return [];
  const all = view
    .groups()
    .filter(({ firstSlot }) => firstSlot !== -1)
    .map((group) => slotRangeOfGroup(group, nodes, fallback));
  const masters = new Map(all.map(({ owner }) => [owner, owner]));
  for (const { owner, replicas } of all) {
    for (const node of replicas) if (!masters.has(node)) masters.set(node, owner);
  }
  const ranges: SlotRange[] = [];
  for (const range of all) {
    const { owner } = range;
    const replicas = [...masters.keys()].filter(
      (node) => node !== owner && masters.get(node) === owner,
    );
    const next = { ...range, replicas };
    const previous = ranges.at(-1);
    if (previous?.owner === owner && previous.last + 1 === next.first) {
      ranges[ranges.length - 1] = { ...next, first: previous.first };
    } else {
      ranges.push(next);
    }
  }
  return ranges;
}

function slotRangeOfGroup(
  group: ClusterGroup,
  nodes: ReadonlyMap<number, ClusterNode>,
  fallback: ClusterNode,
): SlotRange {
  const expected = nodes.get(group.owner);
  const owner = expected !== undefined && mayOwn(expected) ? expected : fallback;
  const voters = group.voters.flatMap((nodeId) => nodes.get(nodeId) ?? []);
  const replicas = voters.filter((node) => mayOwn(node) && isUsable(node.state));
  return { first: group.firstSlot, last: group.lastSlot, owner, replicas };
}

/** A leader keeps its slots even if its disk is slow, because its commands still get through. */
function mayOwn({ state, clientPort }: ClusterNode): boolean {
  return isReachable(state) && clientPort !== 0;
}

/** A master with its slots and replicas. A node that is neither has a shard without slots. */
interface Shard {
  readonly master: ClusterNode;
  readonly ranges: readonly SlotRange[];
  readonly replicas: readonly ClusterNode[];
}

/** Returns the shards of the slot map. Each node is in exactly one. */
function shardsOf(view: ClusterView): readonly Shard[] {
  const slotMap = slotMapOf(view);
  const replicaIds = new Set(slotMap.flatMap(({ replicas }) => replicas.map(idOf)));
  const masters = view.nodes().filter(({ nodeId }) => !replicaIds.has(nodeId));
  return masters.map((master) => {
    const ranges = slotMap.filter(({ owner }) => owner.nodeId === master.nodeId);
    return { master, ranges, replicas: ranges[0]?.replicas ?? [] };
  });
}

function findShard(shards: readonly Shard[], nodeId: number): Shard | undefined {
  return shards.find(({ master, replicas }) => [master, ...replicas].map(idOf).includes(nodeId));
}

function idOf({ nodeId }: ClusterNode): number {
  return nodeId;
}

/** Returns the node ID that clients see: 40 hexadecimal digits that are the same on every node. */
export function redisNodeId(server: ServerPort, view: ClusterView, nodeId: number): ByteString {
  return server.sha1Hex(`${view.clusterId}:${nodeId}`);
}

/** Returns the newest term in which the node leads a group, as its configuration epoch. */
function epochOf(view: ClusterView, nodeId: number): number {
  const led = view.groups().filter(({ leader }) => leader === nodeId);
  return led.reduce((newest, { term }) => Math.max(newest, term), 0);
}

type ClusterCommandInfo = Pick<
  CommandInfo,
  'name' | 'flags' | 'tips' | 'since' | 'summary' | 'isUnsupported' | 'inOutage'
> & {
  /** The arguments, separated by spaces: `slot+` can be repeated, and `options?` is optional. */
  readonly syntax?: string;
};

/** Derives the arity and the documentation of the arguments from the syntax. */
function clusterCommandInfo({ syntax = '', ...info }: ClusterCommandInfo): CommandInfo {
  const words = syntax.split(' ').filter((word) => word !== '');
  const documented = words.map((word): ArgumentDoc => {
    const name = word.replace(/[+?]$/, '');
    if (word.endsWith('+')) return { name, type: 'string', multiple: true };
    return word.endsWith('?') ? { name, type: 'string', optional: true } : { name, type: 'string' };
  });
  const required = words.filter((word) => !word.endsWith('?'));
  const count = info.name.split('|').length + required.length;
  return {
    ...info,
    arity: /[+?]/.test(syntax) ? -count : count,
    keys: NO_KEYS,
    group: 'cluster',
    complexity: 'O(N), where N is the number of partitions',
    arguments: documented,
  };
}

const DISABLED = error('ERR This instance has cluster support disabled');

/** Creates a command that returns an error unless the connection sees a cluster. */
function clusterCommand(
  info: ClusterCommandInfo,
  execute: (view: ClusterView, context: CommandContext, args: readonly ByteString[]) => Reply,
): Command {
  return {
    inOutage: 'public',
    ...clusterCommandInfo(info),
    runs: 'session',
    needsOnlyCaller: true,
    execute: (context, args) =>
      modeOf(context) === 'cluster' ? execute(clusterOf(context.server), context, args) : DISABLED,
  };
}

/** Creates a command from which clients learn the nodes. After an error, they ask another node. */
const topologyCommand: typeof clusterCommand = (info, execute) =>
  clusterCommand(
    info,
    (view, context, args) =>
      discoveryOf(context.server).findRefusal() ?? execute(view, context, args),
  );

/** redis.io/commands/cluster-slots */
const clusterSlots = topologyCommand(
  {
    name: 'cluster|slots',
    flags: ['stale'],
    tips: ['nondeterministic_output'],
    since: '3.0.0',
    summary: 'Returns the slot ranges and the nodes that serve them, owner first.',
  },
  (view, { server, caller }) => {
    const nodeReply = (node: ClusterNode): Reply => {
      const id = redisNodeId(server, view, node.nodeId);
      const { host, port } = discoveryOf(server).addressOf(node, caller);
      return array([bulk(host), integer(port), bulk(id), map({})]);
    };
    return array(
      slotMapOf(view).map(({ first, last, owner, replicas }) =>
        array([integer(first), integer(last), ...[owner, ...replicas].map(nodeReply)]),
      ),
    );
  },
);

/** redis.io/commands/cluster-shards */
const clusterShards = topologyCommand(
  {
    name: 'cluster|shards',
    flags: ['stale'],
    tips: ['nondeterministic_output'],
    since: '7.0.0',
    summary: 'Returns the slots that each node owns, and their replicas.',
  },
  (view, { server, caller }) => {
    const shards: Reply[] = [];
    for (const { master, ranges, replicas } of shardsOf(view)) {
      const offset = offsetOf(view, ranges);
      const nodeReply = (node: ClusterNode, role: ByteString): Reply => {
        const { host, port } = discoveryOf(server).addressOf(node, caller);
        return map({
          id: bulk(redisNodeId(server, view, node.nodeId)),
          port: integer(port),
          ip: bulk(host),
          endpoint: bulk(host),
          role: bulk(role),
          'replication-offset': integer(offset),
          health: bulk(healthOf(node)),
        });
      };
      shards.push(
        map({
          slots: array(ranges.flatMap(({ first, last }) => [integer(first), integer(last)])),
          nodes: array([
            nodeReply(master, 'master'),
            ...replicas.map((node) => nodeReply(node, 'replica')),
          ]),
        }),
      );
    }
    return array(shards);
  },
);

/** Counts committed entries of the shard's partitions. In Redis, the offset counts bytes. */
function offsetOf(view: ClusterView, ranges: readonly SlotRange[]): number {
  let offset = 0;
  for (const { firstSlot, commit } of view.groups()) {
    if (ranges.some(({ first, last }) => firstSlot >= first && firstSlot <= last)) offset += commit;
  }
  return offset;
}

function healthOf({ state, role }: ClusterNode): ByteString {
  if (!isReachable(state)) return 'fail';
  return role === 'learner' || !isUsable(state) ? 'loading' : 'online';
}

/**
 * redis.io/commands/cluster-nodes. As in CLUSTER SLOTS, a node without slots is a replica. Clients
 * such as Redisson ignore masters without slots, and would know no other node if the only leader
 * crashed.
 */
const clusterNodes = topologyCommand(
  {
    name: 'cluster|nodes',
    flags: ['stale'],
    tips: ['nondeterministic_output'],
    since: '3.0.0',
    summary: 'Lists the nodes of the cluster and the slots that each node owns.',
  },
  (view, context) => {
    const shards = shardsOf(view);
    const lines = view
      .nodes()
      .map((node) => `${nodeLine(node, findShard(shards, node.nodeId), view, context)}\n`);
    return { kind: 'verbatim', format: 'txt', value: lines.join('') };
  },
);

function nodeLine(
  node: ClusterNode,
  shard: Shard | undefined,
  view: ClusterView,
  { server, caller }: CommandContext,
): ByteString {
  const { nodeId, peerAddress, state } = node;
  const { host, port } = discoveryOf(server).addressOf(node, caller);
  const peerPort = peerAddress.slice(peerAddress.lastIndexOf(':') + 1) || 0;
  const masterId = shard?.master.nodeId ?? nodeId;
  const isMaster = masterId === nodeId;
  const ranges = isMaster ? (shard?.ranges ?? []) : [];
  const fields = [
    redisNodeId(server, view, nodeId),
    `${host}:${port}@${peerPort}`,
    flagsOf(view, node, isMaster ? 'master' : 'slave'),
    isMaster ? '-' : redisNodeId(server, view, masterId),
    0, // last ping
    0, // last pong
    epochOf(view, nodeId),
    isReachable(state) && state !== 'connecting' ? 'connected' : 'disconnected',
    ...ranges.map(({ first, last }) => (first === last ? first : `${first}-${last}`)),
  ];
  return fields.join(' ');
}

/**
 * In Redis, an unreachable node is `fail?` until a majority agrees that it has failed. Here, the
 * majority agrees by electing other leaders.
 */
function flagsOf(
  view: ClusterView,
  { nodeId, state, clientPort }: ClusterNode,
  role: 'master' | 'slave',
): ByteString {
  const flags: string[] = [role];
  if (nodeId === view.self) flags.unshift('myself');
  const isLeader = view.groups().some(({ leader }) => leader === nodeId);
  if (!isReachable(state)) flags.push(isLeader ? 'fail?' : 'fail');
  else if (!isUsable(state) && role === 'slave') flags.push('fail');
  if (clientPort === 0) flags.push('noaddr');
  return flags.join(',');
}

/**
 * redis.io/commands/cluster-info. Slots are `fail` if their partition has no leader, and `pfail` if
 * its leader is unreachable or commits nothing.
 */
const clusterInfo = clusterCommand(
  {
    name: 'cluster|info',
    flags: ['stale'],
    tips: ['nondeterministic_output'],
    since: '3.0.0',
    summary: 'Returns the state of the cluster, and how many nodes and slots it has.',
  },
  (view) => {
    const nodes = view.nodes();
    const groups = view.groups();
    let leaderlessCount = 0;
    let unreachableCount = 0;
    for (const { leader, isServed, firstSlot, lastSlot } of groups) {
      if (firstSlot === -1) continue;
      if (leader === 0) leaderlessCount += lastSlot - firstSlot + 1;
      else if (!isServed) unreachableCount += lastSlot - firstSlot + 1;
    }
    const owners = shardsOf(view).filter(({ ranges }) => ranges.length > 0);
    const fields = {
      cluster_state: groups.every(({ isServed }) => isServed) ? 'ok' : 'fail',
      cluster_slots_assigned: SLOT_COUNT,
      cluster_slots_ok: SLOT_COUNT - leaderlessCount - unreachableCount,
      cluster_slots_pfail: unreachableCount,
      cluster_slots_fail: leaderlessCount,
      cluster_known_nodes: nodes.length,
      cluster_size: owners.length,
      cluster_current_epoch: groups.reduce((newest, { term }) => Math.max(newest, term), 0),
      cluster_my_epoch: epochOf(view, view.self),
      // These fields count gossip messages, which Fencepost doesn't send.
      cluster_stats_messages_sent: 0,
      cluster_stats_messages_received: 0,
      total_cluster_links_buffer_limit_exceeded: 0,
    };
    const lines = Object.entries(fields).map(([name, value]) => `${name}:${value}\r\n`);
    return { kind: 'verbatim', format: 'txt', value: lines.join('') };
  },
);

/**
 * redis.io/commands/cluster-links. Ages and buffer sizes are not measured, so they are always 0.
 */
const clusterLinks = clusterCommand(
  {
    name: 'cluster|links',
    flags: ['stale'],
    tips: ['nondeterministic_output'],
    since: '7.0.0',
    summary: 'Lists the connections between this node and the others.',
  },
  (view, { server }) => {
    const peers = view
      .nodes()
      .filter(({ nodeId, state }) => isReachable(state) && nodeId !== view.self);
    return array(
      peers.flatMap(({ nodeId }) =>
        ['to', 'from'].map((direction) =>
          map({
            direction: bulk(direction),
            node: bulk(redisNodeId(server, view, nodeId)),
            'create-time': ZERO,
            events: bulk('r'),
            'send-buffer-allocated': ZERO,
            'send-buffer-used': ZERO,
          }),
        ),
      ),
    );
  },
);

/** redis.io/commands/cluster-myid */
const clusterMyid = clusterCommand(
  {
    name: 'cluster|myid',
    flags: ['stale'],
    since: '3.0.0',
    summary: 'Returns the ID of this node, as shown by CLUSTER NODES.',
  },
  (view, { server }) => bulk(redisNodeId(server, view, view.self)),
);

/** redis.io/commands/cluster-myshardid */
const clusterMyshardid = clusterCommand(
  {
    name: 'cluster|myshardid',
    flags: ['stale'],
    since: '7.2.0',
    summary: 'Returns the ID of the shard that this node belongs to.',
  },
  (view, { server }) => {
    const masterId = findShard(shardsOf(view), view.self)?.master.nodeId ?? view.self;
    return bulk(server.sha1Hex(`shard:${view.clusterId}:${masterId}`));
  },
);

/** redis.io/commands/cluster-keyslot */
const clusterKeyslot = clusterCommand(
  {
    name: 'cluster|keyslot',
    flags: ['stale'],
    since: '3.0.0',
    summary: 'Returns the slot of a key.',
    syntax: 'key',
  },
  (_view, _context, [, , key = '']) => integer(slotOf(key)),
);

/*
 * In Redis, the next two commands only search the keys of the node that receives them. Here, they
 * run on all partitions, although only one partition has keys in the slot.
 */

/** redis.io/commands/cluster-countkeysinslot */
const clusterCountkeysinslot: Command = {
  ...clusterCommandInfo({
    name: 'cluster|countkeysinslot',
    flags: ['stale'],
    since: '3.0.0',
    summary: 'Returns the number of keys in a slot.',
    syntax: 'slot',
  }),
  complexity: 'O(N), where N is the number of keys in the database',
  runs: 'every',
  execute: (context, [, , slotText = '']): Reply => {
    if (modeOf(context) !== 'cluster') return DISABLED;
    const slot = parseInteger(slotText);
    if (slot === undefined) return NOT_AN_INTEGER;
    if (!isSlot(slot)) return error('ERR Invalid slot');
    return integer([...keysInSlot(context, slot)].length);
  },
  merge: mergeSum,
};

/** redis.io/commands/cluster-getkeysinslot */
const clusterGetkeysinslot: Command = {
  ...clusterCommandInfo({
    name: 'cluster|getkeysinslot',
    flags: ['stale'],
    tips: ['nondeterministic_output'],
    since: '3.0.0',
    summary: 'Returns up to the given number of keys in a slot.',
    syntax: 'slot count',
  }),
  complexity: 'O(N), where N is the number of keys in the database',
  runs: 'every',
  execute: (context, [, , slotText = '', countText = '']): Reply => {
    if (modeOf(context) !== 'cluster') return DISABLED;
    const slot = parseInteger(slotText);
    const count = parseInteger(countText);
    if (slot === undefined || count === undefined) return NOT_AN_INTEGER;
    if (!isSlot(slot) || count < 0) return error('ERR Invalid slot or number of keys');
    const keys: Reply[] = [];
    for (const key of keysInSlot(context, slot)) {
      if (keys.length >= count) break;
      keys.push(bulk(key));
    }
    return array(keys);
  },
  merge: mergeArrays,
};

function isSlot(value: number | bigint): value is number {
  return typeof value === 'number' && value >= 0 && value < SLOT_COUNT;
}

function* keysInSlot({ keyspace, db, meter }: KeyContext, slot: number): Generator<ByteString> {
  for (const { key } of keyspace.leases(db, meter)) if (slotOf(key) === slot) yield key;
}

/*
 * The administration commands of Redis Cluster. Partitions own fixed slots, and FENCEPOST manages
 * the members, so most of these commands return an error that names the command to use instead.
 */

const SLOTS = 'slots are fixed; use FENCEPOST TRANSFER to change the leader of a partition';

const MEMBERS = 'use FENCEPOST ADD, PROMOTE and REMOVE to change the members';

const EPOCHS = 'epochs are Raft terms, which only change in elections';

/** The arguments of each unsupported command, and the explanation in its error. */
const unsupported: Readonly<Record<string, readonly [syntax: string, explanation: string]>> = {
  addslots: ['slot+', SLOTS],
  addslotsrange: ['start-slot end-slot+', SLOTS],
  bumpepoch: ['', EPOCHS],
  delslots: ['slot+', SLOTS],
  delslotsrange: ['start-slot end-slot+', SLOTS],
  failover: ['options?', 'use FENCEPOST TRANSFER to change leaders'],
  flushslots: ['', SLOTS],
  forget: ['node-id', MEMBERS],
  meet: ['ip port+', MEMBERS],
  replicate: ['node-id', MEMBERS],
  reset: ['hard-soft?', MEMBERS],
  'set-config-epoch': ['config-epoch', EPOCHS],
  setslot: ['slot subcommand+', SLOTS],
};

const unsupportedCommands = Object.entries(unsupported).map(([name, [syntax, explanation]]) =>
  clusterCommand(
    {
      name: `cluster|${name}`,
      flags: ['admin', name === 'reset' ? 'noscript' : 'no_async_loading', 'stale'],
      since: '3.0.0',
      summary: `Not supported: ${explanation}.`,
      isUnsupported: true,
      syntax,
    },
    () =>
      ownError('unsupported', `ERR CLUSTER ${name.toUpperCase()} is not supported: ${explanation}`),
  ),
);

/** redis.io/commands/cluster-saveconfig */
const clusterSaveconfig = clusterCommand(
  {
    name: 'cluster|saveconfig',
    flags: ['admin', 'no_async_loading', 'stale'],
    since: '3.0.0',
    summary: 'Does nothing: membership changes are saved before they are acknowledged.',
  },
  () => OK,
);

/** Creates a command whose argument is the ID of a node. */
function nodeCommand(
  name: string,
  summary: string,
  reply: (node: ClusterNode, view: ClusterView, context: CommandContext) => Reply,
): Command {
  return clusterCommand(
    {
      name: `cluster|${name}`,
      flags: ['admin', 'stale'],
      tips: ['nondeterministic_output'],
      since: '3.0.0',
      summary,
      syntax: 'node-id',
    },
    (view, context, [, , id = '']) => {
      const node = view
        .nodes()
        .find(({ nodeId }) => redisNodeId(context.server, view, nodeId) === id);
      return node === undefined ? error(`ERR Unknown node ${id}`) : reply(node, view, context);
    },
  );
}

/** redis.io/commands/cluster-replicas */
function replicasReply({ nodeId }: ClusterNode, view: ClusterView, context: CommandContext): Reply {
  const shard = findShard(shardsOf(view), nodeId);
  if (shard?.master.nodeId !== nodeId) return error('ERR The specified node is not a master');
  return bulks(shard.replicas.map((node) => nodeLine(node, shard, view, context)));
}

const clusterSubcommands: readonly Command[] = [
  clusterCountkeysinslot,
  clusterGetkeysinslot,
  clusterInfo,
  clusterKeyslot,
  clusterLinks,
  clusterMyid,
  clusterMyshardid,
  clusterNodes,
  clusterSaveconfig,
  clusterShards,
  clusterSlots,
  nodeCommand('count-failure-reports', 'Returns 0, because there is no gossip.', () => ZERO),
  nodeCommand('replicas', 'Lists the replicas of a master, as CLUSTER NODES does.', replicasReply),
  nodeCommand('slaves', 'The same as CLUSTER REPLICAS.', replicasReply),
  ...unsupportedCommands,
];

/** redis.io/commands/cluster-help */
const clusterHelp = clusterCommand(
  {
    name: 'cluster|help',
    flags: ['loading', 'stale'],
    since: '5.0.0',
    summary: 'Returns help for the subcommands of CLUSTER.',
  },
  () => helpText('cluster', clusterSubcommands),
);

/** redis.io/commands/cluster */
const cluster = containerOf(
  {
    name: 'cluster',
    group: 'cluster',
    since: '3.0.0',
    summary: 'Returns details about the cluster, in the same format as Redis Cluster.',
  },
  [...clusterSubcommands, clusterHelp],
);

/** redis.io/commands/asking. No slot ever migrates to another node. */
const asking = clusterCommand(
  {
    name: 'asking',
    flags: ['fast'],
    since: '3.0.0',
    summary: 'Does nothing, and exists only for compatibility.',
  },
  () => OK,
);

/** redis.io/commands/readonly */
const readonly = clusterCommand(
  {
    name: 'readonly',
    flags: ['loading', 'stale', 'fast'],
    inOutage: 'setup',
    since: '3.0.0',
    summary: 'Does nothing, because a read returns current data on every node.',
  },
  () => OK,
);

/** redis.io/commands/readwrite */
const readwrite = clusterCommand(
  {
    name: 'readwrite',
    flags: ['loading', 'stale', 'fast'],
    inOutage: 'setup',
    since: '3.0.0',
    summary: 'Does nothing, and exists only for compatibility.',
  },
  () => OK,
);

export const clusterCommands: readonly Command[] = [cluster, asking, readonly, readwrite];
