import { describe, expect, test } from 'vitest';
import { createCommandTable } from '../../../src/commands/command.ts';
import type { ClusterView } from '../../../src/commands/server/cluster-view.ts';
import { parseAclLines } from '../../../src/commands/users/users.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { type PlainReply, parseReply } from '../../harness/replies.ts';
import { ClusterServer, groupsOf, nodeOf, viewOf } from './cluster-server.ts';

type Ask = (line: string) => Promise<PlainReply>;

/** Opens a connection that begins with these requests. */
async function connect(server: ClusterServer, ...greeting: readonly string[]): Promise<Ask> {
  const client = server.connect();
  // In one write, because the ECHO of `ask` would interrupt the handshake.
  if (greeting.length > 0) await client.ask(greeting.join('\r\n'));
  return async (line) => parseReply(await client.ask(line));
}

function listOf(reply: PlainReply | undefined): readonly PlainReply[] {
  if (!Array.isArray(reply)) throw new Error(`expected an array, got ${reply}`);
  return reply;
}

function fieldOf(reply: PlainReply | undefined, name: string): PlainReply | undefined {
  const items = listOf(reply);
  const at = items.findIndex((item, index) => index % 2 === 0 && item === name);
  return at === -1 ? undefined : items[at + 1];
}

async function infoField(ask: Ask, name: string): Promise<string | undefined> {
  return new RegExp(`^${name}:(.*)$`, 'm').exec(String(await ask('INFO')))?.[1];
}

const stackExchange = ['CLIENT SETINFO lib-name SE.Redis'];
const toSentinel = ['SENTINEL MASTERS', 'INFO replication'];
const csredis = ['PING', 'cluster nodes'];
const member = viewOf(groupsOf([1, 2]));

describe('the mode of a node', () => {
  test.each([
    ['a single node', 'auto', [], 'standalone'],
    ['a single node', 'auto', stackExchange, 'standalone'],
    ['a member', 'auto', [], 'cluster'],
    ['a member', 'auto', stackExchange, 'standalone'],
    ['a member', 'auto', ['CLIENT SETNAME host(SE.Redis-v2.6.122.38350)'], 'standalone'],
    ['a member', 'auto', ['CLIENT SETNAME mine', 'CONFIG GET slave-read-only'], 'standalone'],
    ['a member', 'auto', ['CLIENT SETNAME mine', ...toSentinel], 'standalone'],
    // With `highIntegrity`, and with `setlib=false,name=mine,$CONFIG=,$SENTINEL=`.
    ['a member', 'auto', ['HELLO 3', 'ECHO 0001', ...stackExchange], 'standalone'],
    ['a member', 'auto', ['CLIENT SETNAME mine', 'CLIENT ID', 'INFO replication'], 'standalone'],
    ['a member', 'yes', stackExchange, 'cluster'],
    ['a member', 'no', [], 'standalone'],
    ['a member', 'no', toSentinel, 'standalone'],
    ['a member', 'yes', toSentinel, 'cluster'],
    ['a member', 'auto', [...toSentinel, 'CLUSTER NODES'], 'cluster'],
    ['a member', 'auto', [...stackExchange, 'RESET'], 'cluster'],
    // redis-py as a Sentinel client, and operators.
    ['a member', 'auto', ['SENTINEL MASTERS', 'INFO', 'CLUSTER NODES'], 'cluster'],
    ['a member', 'auto', ['CLIENT SETNAME mine', 'INFO replication'], 'cluster'],
    ['a member', 'auto', ['CLIENT SETINFO lib-name redis-py', 'SENTINEL MASTERS'], 'cluster'],
    ['a member', 'auto', ['PING', 'CONFIG GET replica-read-only', ...toSentinel], 'cluster'],
    ['a member', 'auto', [...stackExchange, 'CLIENT SETINFO lib-ver 2.8.58.30888'], 'standalone'],
    // After a reconnect to a node that the library last saw as a replica.
    ['a member', 'auto', ['HELLO 3', 'READONLY', ...stackExchange], 'standalone'],
    ['a member', 'auto', ['CLIENT ID', 'READWRITE', 'INFO replication'], 'standalone'],
    ['a member', 'auto', ['READONLY'], 'cluster'],
    ['a member', 'auto', csredis, 'standalone'],
    ['a member', 'yes', csredis, 'cluster'],
  ])('of %s with cluster-enabled %s after %j is %s', async (node, setting, greeting, mode) => {
    const view = node === 'a member' ? member : undefined;
    const ask = await connect(new ClusterServer(view, { 'cluster-enabled': setting }), ...greeting);
    const isCluster = mode === 'cluster';
    const hello = await ask('HELLO 2');
    expect({
      hello: fieldOf(hello, 'mode'),
      info: await infoField(ask, 'redis_mode'),
      section: await infoField(ask, 'cluster_enabled'),
      setting: fieldOf(await ask('CONFIG GET cluster-enabled'), 'cluster-enabled'),
      hasSlots: Array.isArray(await ask('CLUSTER SLOTS')),
      hasReadonly: (await ask('READONLY')) === 'OK',
      hasShardCounts: Array.isArray(await ask('PUBSUB SHARDNUMSUB')),
    }).toEqual({
      hello: mode,
      info: mode,
      section: isCluster ? '1' : '0',
      setting: isCluster ? 'yes' : 'no',
      hasSlots: isCluster,
      hasReadonly: isCluster,
      hasShardCounts: !isCluster,
    });
    const roles = [fieldOf(hello, 'role'), await infoField(ask, 'role')];
    expect([...roles, listOf(await ask('ROLE'))[0]]).toEqual(['master', 'master', 'master']);
  });

  test('lets a program ask a single node for its masters again after INFO', async () => {
    const ask = await connect(new ClusterServer(), 'SENTINEL MASTERS', 'INFO', 'PING');
    expect(listOf(await ask('SENTINEL MASTERS'))).toHaveLength(1);
  });

  test.each(['INFO replication', 'INFO'])('is sentinel after MASTERS and %s', async (info) => {
    const ask = await connect(new ClusterServer(member), 'SENTINEL MASTERS', info);
    const hello = await ask('HELLO 2');
    expect([fieldOf(hello, 'mode'), fieldOf(hello, 'role')]).toEqual(['sentinel', undefined]);
    expect(await infoField(ask, 'redis_mode')).toBe('sentinel');
    expect(await infoField(ask, 'role')).toBeUndefined();
    expect(await ask('ROLE')).toEqual(['sentinel', ['mymaster']]);
  });
});

describe('the map of the cluster', () => {
  async function getsMap(requests: readonly string[]): Promise<boolean> {
    const replies = await new ClusterServer(member).connect().ask(requests.join('\r\n'));
    return replies.includes('myself,');
  }

  test.each([
    csredis,
    ['AUTH default secret', ...csredis],
    ['SELECT 2', ...csredis],
    ['CLIENT SETNAME mine', ...csredis],
    ['AUTH secret', 'SELECT 2', 'CLIENT SETNAME mine', ...csredis],
  ])('is withheld from CSRedisCore, which begins with %s', async (...requests) => {
    expect(await getsMap(requests)).toBe(false);
  });

  test.each([
    // FreeRedis in cluster mode.
    'CLIENT ID, PING, PING, CLUSTER NODES',
    'cluster nodes',
    'PING, CLUSTER NODES',
    'PING, cluster NODES',
    'ping, cluster nodes',
    'PING hello, cluster nodes',
    'PING, PING, cluster nodes',
    'PING, INFO, cluster nodes',
    'HELLO 2, PING, cluster nodes',
    'select 2, PING, cluster nodes',
    'CLIENT ID, PING, cluster nodes',
    'CLIENT SETNAME mine, SELECT 2, PING, cluster nodes',
  ])('is the reply to %s', async (requests) => {
    expect(await getsMap(requests.split(', '))).toBe(true);
  });
});

const fiveNodes = [1, 2, 3, 4, 5].map((id) => nodeOf(id));

describe.each<[string, (self: number) => ClusterView]>([
  ['one partition', (self) => viewOf(groupsOf([1, 2]), { self })],
  ['fewer partitions than nodes', (self) => viewOf(groupsOf([1, 1, 2]), { self })],
  ['more partitions than nodes', (self) => viewOf(groupsOf([1, 1, 2, 3, 1]), { self })],
  [
    'five nodes',
    (self) =>
      viewOf(groupsOf([1, 4, 2, 4], { voters: [1, 2, 3, 4, 5] }), { self, nodes: fiveNodes }),
  ],
])('the replies of a cluster with %s', (_name, viewAt) => {
  const connectTo = (port: PlainReply | undefined, ...greeting: readonly string[]): Promise<Ask> =>
    connect(new ClusterServer(viewAt(Number(port) - 7000)), ...greeting);

  /** Returns the ID of each node with that of its master, or with its own. */
  async function mastersOfNodes(ask: Ask): Promise<readonly string[]> {
    const lines = String(await ask('CLUSTER NODES'))
      .trim()
      .split('\n');
    const rows = lines.map((line) => line.split(' '));
    return rows.map(([id, , , master]) => `${id} ${master === '-' ? id : master}`).sort();
  }

  test('CLUSTER NODES, SLOTS, SHARDS and REPLICAS give each node the same master', async () => {
    const ask = await connectTo(7001);
    const expected = await mastersOfNodes(ask);
    const pairsOf = (ids: readonly unknown[]): string[] => ids.map((id) => `${id} ${ids[0]}`);
    const slots = listOf(await ask('CLUSTER SLOTS')).map((range) => listOf(range).slice(2));
    const ofSlots = slots.flatMap((nodes) => pairsOf(nodes.map((node) => listOf(node)[2])));
    expect([...new Set(ofSlots)].sort()).toEqual(expected);
    const shards = listOf(await ask('CLUSTER SHARDS')).map((shard) =>
      listOf(fieldOf(shard, 'nodes')).map((node) => fieldOf(node, 'id')),
    );
    expect(shards.flatMap(pairsOf).sort()).toEqual(expected);
    for (const [master, ...replicas] of shards) {
      const lines = listOf(await ask(`CLUSTER REPLICAS ${master}`));
      expect(lines.map((line) => String(line).split(' ')[0])).toEqual(replicas);
    }
    expect(await ask('CLUSTER INFO')).toContain(`cluster_size:${shards.length}\r\n`);
  });

  test('the nodes of a shard, and only they, have the same CLUSTER MYSHARDID', async () => {
    const shards = listOf(await (await connectTo(7001))('CLUSTER SHARDS'));
    const shardIds: PlainReply[] = [];
    for (const shard of shards) {
      const ids = new Set<PlainReply>();
      for (const node of listOf(fieldOf(shard, 'nodes'))) {
        ids.add(await (await connectTo(fieldOf(node, 'port')))('CLUSTER MYSHARDID'));
      }
      shardIds.push(...ids);
    }
    expect([shardIds.length, new Set(shardIds).size]).toEqual([shards.length, shards.length]);
  });

  test('SENTINEL names a master that agrees with it about its role and replicas', async () => {
    const sentinel = await connectTo(7003);
    const described = await sentinel('SENTINEL MASTER any');
    const master = await connectTo(fieldOf(described, 'port'));
    const replicas = listOf(await sentinel('SENTINEL REPLICAS any'));
    expect(await master('ROLE')).toEqual(['master', 0, replicas]);
    expect(fieldOf(described, 'num-slaves')).toBe(await infoField(master, 'connected_slaves'));
    expect(await master('CLUSTER NODES')).toContain('myself,master');
    const others = listOf(await sentinel('SENTINEL SENTINELS any'));
    expect(fieldOf(described, 'num-other-sentinels')).toBe(String(others.length));
  });

  test.each([
    ['CLIENT SETINFO lib-name Lettuce'],
    ['CLIENT SETINFO lib-name node-redis'],
    toSentinel,
  ])('SENTINEL lists the other nodes as replicas after %s', async (...greeting) => {
    const sentinel = await connectTo(7003, ...greeting);
    const count = viewAt(1).nodes().length - 1;
    expect(await sentinel('SENTINEL REPLICAS any')).toHaveLength(count);
    expect(fieldOf(await sentinel('SENTINEL MASTER any'), 'num-slaves')).toBe(String(count));
  });
});

test('a single node counts itself as a Sentinel', async () => {
  const ask = await connect(new ClusterServer());
  expect(await ask('SENTINEL CKQUORUM any')).toMatch(/^OK 1 usable/);
});

test.each([
  ['CLIENT SETNAME mine', false],
  ['CLIENT SETINFO lib-name redis-py', true],
  ['PING', true],
])('a user without INFO gets SENTINEL MASTERS after %s: %s', async (first, isAnswered) => {
  const server = new ClusterServer(member);
  const { users } = server.server;
  const commands = createCommandTable(allCommands);
  const context = { commands, sha256Hex: users.sha256Hex, meter: { step: () => undefined } };
  const rules = 'user app on >secret +@all -@dangerous';
  users.setFirst(parseAclLines(rules, 'users.acl', context).users);
  const replies = await server.connect().ask(`AUTH app secret\r\n${first}\r\nSENTINEL MASTERS`);
  expect(replies).toMatch(/^\+OK/);
  expect(replies).toContain(isAnswered ? 'mymaster' : '-ERR this connection is for data');
});
