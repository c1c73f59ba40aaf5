import { createHash } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { slotMapOf } from '../../../src/commands/server/cluster.ts';
import { type ClusterView, slotRangeOf } from '../../../src/commands/server/cluster-view.ts';
import { partitionOfSlot, SLOT_COUNT, slotOf } from '../../../src/keyspace/slot.ts';
import { seedOf } from '../../seed.ts';
import { ClusterServer, clusterId, groupsOf, nodeOf, viewOf } from './cluster-server.ts';

const seed = seedOf();

function idOf(nodeId: number): string {
  return createHash('sha1').update(`${clusterId}:${nodeId}`).digest('hex');
}

function ask(view: ClusterView | undefined, ...lines: readonly string[]): Promise<string[]> {
  const client = new ClusterServer(view).connect();
  return lines.reduce<Promise<string[]>>(
    async (before, line) => [...(await before), await client.ask(line)],
    Promise.resolve([]),
  );
}

async function askOne(view: ClusterView | undefined, line: string): Promise<string> {
  const [reply = ''] = await ask(view, line);
  return reply;
}

/** Returns the content of a bulk string. */
function textOf(reply: string): string {
  return reply.replace(/^\$\d+\r\n/, '').replace(/\r\n$/, '');
}

describe('the slot map', () => {
  test('lists each slot once, with the leader of its partition if that is reachable', async () => {
    const nodeIds = [1, 2, 3, 4, 5];
    const group = fc.record({ leader: fc.integer({ min: 0, max: 5 }) });
    const property = fc.property(
      fc.array(group, { minLength: 2, maxLength: 70 }),
      fc.subarray([2, 3, 4, 5]),
      fc.constantFrom(...nodeIds),
      (groups, dead, self) => {
        const unreachable = dead.filter((nodeId) => nodeId !== self);
        const nodes = nodeIds.map((id) =>
          nodeOf(id, { state: unreachable.includes(id) ? 'down' : 'up' }),
        );
        const leaders = groups.map(({ leader }) => leader);
        const map = slotMapOf(viewOf(groupsOf(leaders, { voters: nodeIds }), { self, nodes }));
        let slot = 0;
        for (const { first, last, owner } of map) {
          expect(first).toBe(slot);
          for (; slot <= last; slot += 1) {
            const leader = leaders[partitionOfSlot(slot, leaders.length - 1)] ?? 0;
            const reachable = leader !== 0 && !unreachable.includes(leader);
            if (owner.nodeId !== (reachable ? leader : self)) expect.fail(`slot ${slot}`);
          }
        }
        const shards = new Map(map.map(({ owner, replicas }) => [owner, [owner, ...replicas]]));
        const shown = [...shards.values()].flat().map(({ nodeId }) => nodeId);
        expect(shown.sort()).toEqual(nodeIds.filter((id) => !unreachable.includes(id)));
        expect(slot).toBe(SLOT_COUNT);
      },
    );
    await fc.assert(property, { seed, numRuns: 40 });
  });

  test('uses the same slot ranges as key routing', () => {
    for (const count of [1, 2, 3, 7, 64, 1000]) {
      for (let partition = 1; partition <= count; partition += 1) {
        const { firstSlot, lastSlot } = slotRangeOf(partition, count);
        expect(partitionOfSlot(firstSlot, count)).toBe(partition);
        expect(partitionOfSlot(lastSlot, count)).toBe(partition);
      }
    }
    expect(slotRangeOf(0, 3)).toEqual({ firstSlot: -1, lastSlot: -1 });
  });
});

describe('CLUSTER in a cluster', () => {
  const view = viewOf(groupsOf([1, 2, 2, 1, 3]));

  const slotsNode = (id: number) =>
    `*4\r\n$8\r\n10.0.0.${id}\r\n:${7000 + id}\r\n$40\r\n${idOf(id)}\r\n*0\r\n`;

  test('SLOTS merges adjacent ranges with the same leader', async () => {
    expect(await askOne(view, 'CLUSTER SLOTS')).toBe(
      [
        `*3\r\n*3\r\n:0\r\n:8191\r\n${slotsNode(2)}`,
        `*3\r\n:8192\r\n:12287\r\n${slotsNode(1)}`,
        `*3\r\n:12288\r\n:16383\r\n${slotsNode(3)}`,
      ].join(''),
    );
  });

  test('SLOTS never lists a leader as a replica', async () => {
    const node = slotsNode;
    expect(await askOne(viewOf(groupsOf([3, 2, 1])), 'CLUSTER SLOTS')).toBe(
      [
        `*2\r\n*4\r\n:0\r\n:8191\r\n${node(2)}${node(3)}`,
        `*3\r\n:8192\r\n:16383\r\n${node(1)}`,
      ].join(''),
    );
    expect(await askOne(viewOf(groupsOf([1, 2])), 'CLUSTER SLOTS')).toBe(
      `*1\r\n*5\r\n:0\r\n:16383\r\n${node(2)}${node(1)}${node(3)}`,
    );
  });

  test('SLOTS lists the owner first, even if another node leads for the moment', async () => {
    const groups = groupsOf([1, 1]).map((group) => ({ ...group, owner: 2 }));
    expect(await askOne(viewOf(groups), 'CLUSTER SLOTS')).toBe(
      `*1\r\n*5\r\n:0\r\n:16383\r\n${slotsNode(2)}${slotsNode(1)}${slotsNode(3)}`,
    );
  });

  test('SLOTS separates ranges with different leaders, even without other voters', async () => {
    const groups = groupsOf([1, 1, 2]).map((group) => ({ ...group, voters: [group.leader] }));
    const reply = await askOne(viewOf(groups), 'CLUSTER SLOTS');
    expect(reply).toMatch(/^\*2\r\n\*3\r\n:0\r\n:8191\r\n/);
    expect(reply.indexOf(idOf(2))).toBeGreaterThan(reply.indexOf(idOf(1)));
  });

  test('SLOTS omits learners, unreachable nodes, and nodes with an unknown address', async () => {
    const unknown = nodeOf(3, { clientHost: '', clientPort: 0 });
    const nodes = [nodeOf(1), nodeOf(2, { state: 'down' }), unknown, nodeOf(4)];
    const groups = groupsOf([1, 1], { learners: [4] });
    const reply = await askOne(viewOf(groups, { nodes }), 'CLUSTER SLOTS');
    expect(reply).toContain(idOf(1));
    for (const id of [2, 3, 4]) expect(reply).not.toContain(idOf(id));
  });

  test('a removed node lists the remaining nodes, but not itself', async () => {
    const groups = groupsOf([2, 2, 0], { voters: [2, 3] });
    const removed = viewOf(groups, { self: 1, nodes: [nodeOf(2), nodeOf(3)] });
    const [slots = '', nodes = '', info, shards] = await ask(
      removed,
      ...['SLOTS', 'NODES', 'INFO', 'SHARDS', 'MYID'].map((each) => `CLUSTER ${each}`),
    );
    expect(slots).toMatch(/^\*1\r\n\*4\r\n:0\r\n:16383\r\n\*4\r\n\$8\r\n10\.0\.0\.2\r\n/);
    for (const reply of [slots, nodes, shards]) expect(reply).not.toContain(idOf(1));
    expect(nodes).toContain(idOf(3));
    expect(info).toContain('cluster_state:fail\r\n');
    const empty = viewOf(groups, { nodes: [] });
    const lines = ['SLOTS', 'NODES', 'INFO', 'SHARDS'].map((each) => `CLUSTER ${each}`);
    expect((await ask(empty, ...lines))[0]).toMatch(/^-CLUSTERDOWN /);
  });

  test('NODES lists every node with its slots, state and latest term as leader', async () => {
    const nodes = [
      nodeOf(1),
      nodeOf(2, { state: 'down' }),
      nodeOf(3),
      nodeOf(4, { clientHost: '', clientPort: 0, state: 'down' }),
    ];
    const seen = viewOf(groupsOf([1, 2, 1, 3]), { self: 3, nodes });
    expect(textOf(await askOne(seen, 'CLUSTER NODES'))).toBe(
      [
        `${idOf(1)} 10.0.0.1:7001@17379 master - 0 0 7 connected 5462-10922\n`,
        `${idOf(2)} 10.0.0.2:7002@17379 master,fail? - 0 0 6 disconnected\n`,
        `${idOf(3)} 10.0.0.3:7003@17379 myself,master - 0 0 8 connected 0-5461 10923-16383\n`,
        `${idOf(4)} :0@17379 master,fail,noaddr - 0 0 0 disconnected\n`,
      ].join(''),
    );
  });

  test('NODES lists nodes that lead no partition as replicas', async () => {
    const seen = viewOf(groupsOf([3, 3]), { self: 1, nodes: [nodeOf(1), nodeOf(2), nodeOf(3)] });
    expect(textOf(await askOne(seen, 'CLUSTER NODES'))).toBe(
      [
        `${idOf(1)} 10.0.0.1:7001@17379 myself,slave ${idOf(3)} 0 0 0 connected\n`,
        `${idOf(2)} 10.0.0.2:7002@17379 slave ${idOf(3)} 0 0 0 connected\n`,
        `${idOf(3)} 10.0.0.3:7003@17379 master - 0 0 6 connected 0-16383\n`,
      ].join(''),
    );
  });

  test('INFO counts slots by the state of their leaders', async () => {
    const nodes = [nodeOf(1), nodeOf(2), nodeOf(3, { state: 'down' })];
    const reply = textOf(
      await askOne(viewOf(groupsOf([1, 0, 1, 3, 2]), { nodes }), 'CLUSTER INFO'),
    );
    expect(reply.split('\r\n')).toEqual(
      expect.arrayContaining([
        'cluster_state:fail',
        'cluster_slots_assigned:16384',
        'cluster_slots_ok:8192',
        'cluster_slots_pfail:4096',
        'cluster_slots_fail:4096',
        'cluster_known_nodes:3',
        'cluster_current_epoch:9',
        'cluster_my_epoch:7',
      ]),
    );
    expect(await askOne(view, 'CLUSTER INFO')).toContain('cluster_state:ok\r\n');
  });

  test('INFO reports cluster_state:fail even if only partition 0 has no leader', async () => {
    const reply = await askOne(viewOf(groupsOf([0, 1])), 'CLUSTER INFO');
    expect(reply).toContain('cluster_state:fail\r\n');
    expect(reply).toContain('cluster_slots_ok:16384\r\n');
  });

  test('SHARDS returns one shard for each master', async () => {
    const reply = await askOne(viewOf(groupsOf([1, 1, 2])), 'CLUSTER SHARDS');
    expect(reply.match(/\$5\r\nslots/g)).toHaveLength(2);
    expect(reply).toContain('$5\r\nslots\r\n*2\r\n:0\r\n:8191\r\n');
    expect(reply).toContain(`${idOf(2)}\r\n$4\r\nport\r\n:7002\r\n$2\r\nip\r\n$8\r\n10.0.0.2`);
    expect(reply.match(/\$6\r\nmaster/g)).toHaveLength(2);
    // Two nodes report the offset of partition 1: its leader, and the node that leads no partition.
    expect(reply.match(/replication-offset\r\n:101\r\n/g)).toHaveLength(2);
    expect(reply.match(/\$7\r\nreplica/g)).toHaveLength(1);
  });

  test("all nodes report the same IDs, and MYID returns the node's own ID", async () => {
    for (const self of [1, 2, 3]) {
      const [myid, nodes = ''] = await ask(
        viewOf(groupsOf([1, 1]), { self }),
        'CLUSTER MYID',
        'CLUSTER NODES',
      );
      expect(myid).toBe(`$40\r\n${idOf(self)}\r\n`);
      expect(nodes).toContain(`${idOf(self)} 10.0.0.${self}:${7000 + self}@17379 myself,`);
      for (const id of [1, 2, 3]) expect(nodes).toContain(idOf(id));
    }
  });

  test('KEYSLOT, COUNTKEYSINSLOT and GETKEYSINSLOT use the same slots', async () => {
    const slot = slotOf('{tag}a');
    const lines = ['SET {tag}a 1', 'SET {tag}b 2', 'SET other 3', 'CLUSTER KEYSLOT {tag}x'];
    const counts = [`CLUSTER COUNTKEYSINSLOT ${slot}`, `CLUSTER GETKEYSINSLOT ${slot} 9`];
    const more = [`CLUSTER GETKEYSINSLOT ${slot} 1`, `CLUSTER GETKEYSINSLOT ${slot} 0`];
    const replies = await ask(view, ...lines, ...counts, ...more);
    expect(replies.slice(3)).toEqual([
      `:${slot}\r\n`,
      ':2\r\n',
      '*2\r\n$6\r\n{tag}a\r\n$6\r\n{tag}b\r\n',
      '*1\r\n$6\r\n{tag}a\r\n',
      '*0\r\n',
    ]);
  });

  test('READONLY, READWRITE and ASKING return OK', async () => {
    const replies = await ask(view, 'READONLY', 'READWRITE', 'ASKING', 'CLUSTER SAVECONFIG');
    expect(new Set(replies)).toEqual(new Set(['+OK\r\n']));
  });

  test('errors for unsupported Redis Cluster commands name the equivalent command', async () => {
    expect(await askOne(view, 'CLUSTER MEET 10.0.0.9 7000')).toBe(
      '-ERR CLUSTER MEET is not supported: ' +
        'use FENCEPOST ADD, PROMOTE and REMOVE to change the members\r\n',
    );
    expect(await askOne(view, 'CLUSTER FAILOVER')).toContain('FENCEPOST TRANSFER');
    expect(await askOne(view, `CLUSTER REPLICAS ${idOf(2)}`)).toBe('*0\r\n');
    expect(await askOne(view, 'CLUSTER REPLICAS x')).toBe('-ERR Unknown node x\r\n');
    expect(await askOne(view, 'CLUSTER HELP')).toContain('+SHARDS\r\n');
  });

  test('SELECT works in a cluster, unlike in Redis Cluster', async () => {
    expect(await ask(view, 'SELECT 3', 'SET k v', 'GET k')).toEqual([
      '+OK\r\n',
      '+OK\r\n',
      '$1\r\nv\r\n',
    ]);
  });

  test('HELLO, INFO and CONFIG GET report cluster mode', async () => {
    const [hello, server, section, setting] = await ask(
      view,
      'HELLO 2',
      'INFO server',
      'INFO cluster',
      'CONFIG GET cluster-enabled',
    );
    expect(hello).toContain('$4\r\nmode\r\n$7\r\ncluster\r\n');
    expect(server).toContain('redis_mode:cluster\r\n');
    expect(section).toContain('cluster_enabled:1\r\n');
    expect(setting).toContain('$3\r\nyes\r\n');
  });

  test('INFO raft has one line for each partition', async () => {
    const [reply = '', all = '', usual] = await ask(view, 'INFO raft', 'INFO all', 'INFO');
    expect(textOf(reply)).toBe(
      [
        '# Raft\r\n',
        'partition0:leader=1,role=leader,term=5,commit=100,applied=99\r\n',
        'partition1:leader=2,role=follower,term=6,commit=101,applied=100\r\n',
        'partition2:leader=2,role=follower,term=7,commit=102,applied=101\r\n',
        'partition3:leader=1,role=leader,term=8,commit=103,applied=102\r\n',
        'partition4:leader=3,role=follower,term=9,commit=104,applied=103\r\n',
      ].join(''),
    );
    expect(all).toContain('# Raft\r\n');
    expect(usual).not.toContain('# Raft\r\n');
  });
});

test('PUBSUB SHARDNUMSUB is refused in a cluster, because of Redisson', async () => {
  expect(await askOne(viewOf(groupsOf([1, 1])), 'PUBSUB SHARDNUMSUB 0')).toMatch(/^-ERR /);
  expect(await askOne(undefined, 'PUBSUB SHARDNUMSUB 0')).toBe('*2\r\n$1\r\n0\r\n:0\r\n');
});

describe('CLUSTER on a single node', () => {
  test('is disabled, as in Redis without cluster mode', async () => {
    const disabled = '-ERR This instance has cluster support disabled\r\n';
    const lines = ['SLOTS', 'SHARDS', 'NODES', 'INFO', 'MYID', 'LINKS', 'HELP', 'KEYSLOT k'];
    const more = ['COUNTKEYSINSLOT 1', 'GETKEYSINSLOT 1 1', 'MEET a 1', 'REPLICAS x'];
    const commands = [...lines, ...more].map((line) => `CLUSTER ${line}`);
    const replies = await ask(undefined, ...commands, 'READONLY', 'ASKING', 'READWRITE');
    expect(new Set(replies)).toEqual(new Set([disabled]));
  });

  test('INFO reports standalone mode, and that the node leads all partitions', async () => {
    const [server, section, raft = '', setting] = await ask(
      undefined,
      'INFO server',
      'INFO cluster',
      'INFO raft',
      'CONFIG GET cluster-enabled',
    );
    expect(server).toContain('redis_mode:standalone\r\n');
    expect(section).toContain('cluster_enabled:0\r\n');
    expect(setting).toContain('$2\r\nno\r\n');
    const lines = [0, 1, 2].map(
      (id) => `partition${id}:leader=1,role=leader,term=3,commit=8,applied=8\r\n`,
    );
    expect(textOf(raft)).toBe(`# Raft\r\n${lines.join('')}`);
  });
});

test.each([
  ['a single node', undefined, 0],
  ['a node without data', viewOf(groupsOf([1, 1], { voters: [] })), 0],
  ['three voters', viewOf(groupsOf([1, 1])), 2],
  ['three voters, of which one is down', viewOf(groupsOf([1, 1], { unreachable: [3] })), 2],
  ['two voters and a learner', viewOf(groupsOf([1, 1], { voters: [1, 2], learners: [3] })), 1],
])('WAIT returns the number of other voters at once: %s', async (_name, view, count) => {
  const reply = `:${count}\r\n`;
  expect(await ask(view, 'WAIT 1 0', 'WAIT 999 0')).toEqual([reply, reply]);
});
