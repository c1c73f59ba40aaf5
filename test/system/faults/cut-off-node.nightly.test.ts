import { Cluster, Redis } from 'ioredis';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { type Balancer, startHaproxy, usesAllNodes } from '../../../compat/harness/haproxy.ts';
import { Connection } from '../../harness/connection.ts';
import { monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { canCutLinks } from '../../harness/loopback.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { checksRealTime, expectRealTimeBelow } from '../../harness/real-time.ts';
import { lacks } from '../../harness/requirements.ts';

const host = '127.0.0.1';
const hasHaproxy = canCutLinks && !lacks('haproxy');

/* Node 1 stores scripts and node 2 runs them, so a new script waits until one node hands over. */
test.skipIf(!canCutLinks)('scripts get replies while two leaders have no link', async () => {
  const group = await NodeGroup.start({ isCuttable: true, partitionCount: 1 });
  onTestFinished(() => group.stop());
  expect(await group.ask(3, 'FENCEPOST', 'TRANSFER', '0', '1')).toBe('OK');
  expect(await group.ask(3, 'FENCEPOST', 'TRANSFER', '1', '2')).toBe('OK');
  expect(await group.leaders()).toEqual([1, 2]);
  const client = await group.connect(3);
  onTestFinished(() => client.close());

  await group.cutBetween(1, 2);
  // On a busy machine, the handover can take longer than a command waits for a leader.
  const load = () => client.send('SCRIPT', 'LOAD', 'return 1');
  if (!checksRealTime) await expect.poll(load).toMatch(/^[0-9a-f]{40}$/);
  expect(await load()).toMatch(/^[0-9a-f]{40}$/);
  const acquire = "return redis.call('SET', KEYS[1], 'me', 'NX')";
  expect(await client.send('EVAL', acquire, '1', 'job')).toBe('OK');

  await expect.poll(async () => (await group.replicas(3)).map(({ leader }) => leader)).toContain(3);
});

/* The leader loses its peers once, while clients still reach it. The tests look at the result. */
describe.skipIf(!canCutLinks)('a leader that is cut off from its peers', () => {
  let group: NodeGroup;
  let cutId: number;
  let cutAtMs: number;
  let balancer: Balancer | undefined;
  const clients: (Redis | Cluster)[] = [];
  let clusterClients: readonly Cluster[];
  let operator: Connection;
  let subscriber: Connection;
  let waited: Promise<unknown>;

  beforeAll(async () => {
    const flagsOf = (port: number) => ['--http-port', String(port)];
    group = await NodeGroup.start({ isCuttable: true, partitionCount: 1, flagsOf });
    if (hasHaproxy) balancer = await startHaproxy(group);
    cutId = await group.leader();
    const seeds = group.ids.map((id) => ({ host, port: group.portOf(id) }));
    clusterClients = group.ids.map(() => new Cluster(seeds).on('error', () => {}));
    clients.push(...clusterClients);
    for (const client of clusterClients) await client.get('x');
    operator = await group.connect(cutId);
    subscriber = await group.connect(cutId);
    await subscriber.send('SUBSCRIBE', 'released');
    const waiter = await group.connect(cutId);
    await waiter.send('SET', 'held', 'other');
    waited = waiter.send('KLOCK', 'held', 'me', '1000', 'WAIT', '600000').catch(() => 'closed');
    await eventually('the client waits', 30_000, async () => {
      return String(await operator.send('INFO')).includes('blocked_clients:1') || undefined;
    });
    await group.inject('cut off', cutId);
    cutAtMs = monotonicMs();
  });

  afterAll(async () => {
    for (const client of clients) client.disconnect();
    await balancer?.process.end('SIGKILL');
    await group?.stop();
  });

  test('loses its cluster clients to the majority', async () => {
    const writes = clusterClients.map((client) =>
      expect.poll(() => client.set('x', 'y').catch(String)).toBe('OK'),
    );
    await Promise.all(writes);
    expectRealTimeBelow(monotonicMs() - cutAtMs, 10_000);
  });

  test('closes the connections of subscribers and waiting clients', async () => {
    await expect.poll(() => subscriber.isOpen).toBe(false);
    expect(await waited).toBe('closed');
  });

  test('describes the cluster only to operators, whose connections stay open', async () => {
    await expect.poll(() => subscriber.isOpen).toBe(false);
    for (const request of [
      'CLUSTER SLOTS',
      'CLUSTER SHARDS',
      'CLUSTER NODES',
      'SENTINEL MASTERS',
    ]) {
      const reply = await operator.send(...request.split(' '));
      expect(reply).toMatchObject({ message: expect.stringMatching(/^CLUSTERDOWN .* majority/) });
    }
    expect(await operator.send('PING')).toBe('PONG');
    expect(await operator.send('CLUSTER', 'INFO')).toContain('cluster_state:fail');
    const { stdout } = await group.runClusterCommand(cutId, 'status');
    expect(stdout).toContain(': no leader, as seen by');
    const response = await fetch(`http://${host}:${group.sparePortOf(cutId)}/v1/cluster`);
    expect(await response.json()).toMatchObject({
      partitions: [{ leader: null }, { leader: null }],
    });
    expect(operator.isOpen).toBe(true);
  });

  test.skipIf(!hasHaproxy)('gets no connections from deploy/haproxy.cfg', async () => {
    const portsBehind = async (subnet: string): Promise<readonly number[]> => {
      const ports = await connectedPorts(balancer?.port ?? 0, subnet).catch(() => []);
      return [...new Set(ports)].sort();
    };
    const healthy = group.ids.filter((id) => id !== cutId).map((id) => group.portOf(id));
    await expect.poll(() => portsBehind('127.0.1')).toEqual(healthy.sort());
    const client = new Redis({ host, port: balancer?.port ?? 0 });
    onTestFinished(() => client.disconnect());
    expect(await client.set('through-haproxy', 'me', 'PX', 1000, 'NX')).toBe('OK');
    await group.heal();
    await expect.poll(() => balancer && usesAllNodes(balancer)).toBe(true);
    // The earlier hosts stay where they are.
    expect(await portsBehind('127.0.2')).toHaveLength(3);
  });

  test('serves clients again once it reaches its peers', async () => {
    await group.heal();
    await expect.poll(() => operator.send('CLUSTER', 'SLOTS')).toHaveLength(1);
    expect(await operator.send('GET', 'x')).toBe('y');
  });
});

/** Connects from many hosts of a subnet, and returns the ports of the nodes that they reach. */
async function connectedPorts(port: number, subnet: string): Promise<readonly number[]> {
  const connections = await Promise.all(
    Array.from({ length: 30 }, (_, at) =>
      Connection.open({ port, localAddress: `${subnet}.${at + 1}` }),
    ),
  );
  try {
    const replies = await Promise.all(connections.map((each) => each.send('INFO', 'server')));
    return replies.map((reply) => Number(/tcp_port:(\d+)/.exec(String(reply))?.[1]));
  } finally {
    for (const connection of connections) connection.close();
  }
}
