import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import type { ClusterNode, ClusterView } from '../../src/commands/server/cluster-view.ts';
import { allCommands } from '../../src/commands/table.ts';
import { Config, clusterSettings } from '../../src/config/config.ts';
import { Discovery, switchDelayMs } from '../../src/server/discovery.ts';
import { ClusterServer, groupsOf, nodeOf, viewOf } from '../commands/server/cluster-server.ts';
import type { TestClient } from './test-server.ts';

const commands = createCommandTable(allCommands);

/** Node 1 of a cluster whose leaders the test sets, in virtual time. */
class Observed {
  view = viewOf(groupsOf([2, 2, 2]));
  readonly server = new ClusterServer({
    ...this.view,
    nodes: () => this.view.nodes(),
    groups: () => this.view.groups(),
  });
  readonly discovery = new Discovery({
    config: new Config(new Map()),
    log: { warn: () => undefined },
    view: () => this.view,
    monotonicMs: () => this.#nowMs,
  });
  readonly #clients: TestClient[] = [];
  #nowMs = 0;

  async connect(...lines: readonly string[]): Promise<TestClient> {
    const client = this.server.connect();
    this.#clients.push(client);
    for (const line of lines) {
      // Not `ask`, whose ECHO would become the connection's last command.
      client.send(`${line}\r\n`);
      await client.readUntil((text) => text !== '');
    }
    return client;
  }

  /** Lets time pass with these leaders. */
  pass(ms: number, leaders: readonly number[], unreachable: readonly number[] = []): void {
    const nodes = [1, 2, 3].map((id) => nodeOf(id, { alive: !unreachable.includes(id) }));
    this.view = viewOf(groupsOf(leaders), { nodes });
    const registry = { all: () => this.#clients.map(({ session }) => session) };
    const wallMs = () => (this.#clients[0]?.session.connectedAtMs ?? 0) + this.#nowMs;
    for (const stepMs of [0, ms]) {
      this.#nowMs += stepMs;
      this.discovery.check([{ registry, commands, wallMs }]);
    }
  }
}

describe('a node without a leader', () => {
  test('disturbs no client during elections, however many there are', async () => {
    const node = new Observed();
    const client = await node.connect('GET k');
    for (let count = 0; count < 5; count += 1) {
      node.pass(limits.strandedMs - 1, [0, 0, 0], [2]);
      expect(node.discovery.findRefusal()).toBeUndefined();
      node.pass(100, [3, 3, 3], [2]);
    }
    expect(client.session.closing).toBe(false);
  });

  test('refuses to describe the cluster as soon as it hears no majority', () => {
    const node = new Observed();
    node.pass(0, [1, 1, 1], [2, 3]);
    expect(node.discovery.findRefusal()?.text).toMatch(/^CLUSTERDOWN .* majority/);
  });

  test('closes only the connections that need a leader, and not those that are new', async () => {
    const node = new Observed();
    const lines = ['GET k', 'SUBSCRIBE c', 'CLIENT TRACKING ON', 'INFO', 'CLUSTER INFO', 'PING'];
    const clients = await Promise.all(lines.map((line) => node.connect('HELLO 3', line)));
    const closing = () => clients.map(({ session }) => session.closing);
    node.pass(limits.strandedMs, [0, 0, 0], [2, 3]);
    expect(closing()).not.toContain(true);
    node.pass(60_000, [0, 0, 0], [2, 3]);
    expect(closing()).toEqual([true, true, true, false, false, false]);
  });

  test('for some partitions refuses to describe the cluster, but keeps connections', async () => {
    const node = new Observed();
    const client = await node.connect('GET k');
    node.pass(60_000, [1, 1, 0], [2]);
    expect(node.discovery.findRefusal()?.text).toMatch(/^CLUSTERDOWN .* every leader/);
    expect(client.session.closing).toBe(false);
    node.pass(0, [1, 1, 2]);
    expect(node.discovery.findRefusal()).toBeUndefined();
  });
});

describe('Sentinel', () => {
  test('+switch-master is sent once per name when another node is elected', async () => {
    const node = new Observed();
    const client = await node.connect('SUBSCRIBE +switch-master');
    node.discovery.addMasterName('locks', client.session);
    node.discovery.addMasterName('secret', { localAddress: '10.0.0.1:26379' });
    for (const leader of [2, 0, 2, 0, 3, 3]) node.pass(switchDelayMs, [1, leader, 1]);
    const received = await client.readUntil((text) => text.includes('locks'));
    expect(received.match(/\w+ 10.*/g)).toEqual([
      'mymaster 10.0.0.2 7002 10.0.0.3 7003',
      'locks 10.0.0.2 7002 10.0.0.3 7003',
    ]);
  });

  test('+switch-master waits until clients of a crashed master have reconnected', async () => {
    const node = new Observed();
    const client = await node.connect('SUBSCRIBE +switch-master');
    for (const leader of [2, 3]) node.pass(switchDelayMs - 1, [1, leader, 1]);
    client.send('PING\r\n');
    expect(await client.readUntil((text) => text.includes('pong'))).not.toContain('mymaster');
    node.pass(1, [1, 3, 1]);
    expect(await client.readUntil((text) => text !== '')).toContain('mymaster');
  });

  test('Lettuce learns of a new master from a node that it has never asked', async () => {
    const node = new Observed();
    const client = await node.connect('CLIENT SETINFO LIB-NAME Lettuce', 'SUBSCRIBE failover-end');
    for (const leader of [2, 3]) node.pass(switchDelayMs, [1, leader, 1]);
    expect(await client.readUntil((text) => text !== '')).toMatch(/message.*failover-end/s);
  });

  test('a node remembers only the most recent names', async () => {
    const node = new Observed();
    const client = await node.connect('PSUBSCRIBE *');
    const count = 10 * limits.masterNameCountMax;
    for (let at = 1; at <= count; at += 1)
      node.discovery.addMasterName(`name${at}`, client.session);
    for (const leader of [2, 3]) node.pass(switchDelayMs, [1, leader, 1]);
    const received = await client.readUntil((text) => text.includes(`name${count} `));
    expect(received.match(/name\d+/g)).toHaveLength(limits.masterNameCountMax);
    const tooLong = 'x'.repeat(limits.masterNameBytesMax + 1);
    expect(await (await node.connect()).ask(`SENTINEL MASTER ${tooLong}`)).toMatch(
      /^-ERR the name/,
    );
  });

  test('a node without a majority names an unreachable node, but only to Lettuce', async () => {
    const node = new Observed();
    node.pass(0, [1, 1, 1], [2, 3]);
    const request = 'SENTINEL GET-MASTER-ADDR-BY-NAME locks';
    expect(await (await node.connect()).ask(request)).toMatch(/^-CLUSTERDOWN/);
    const lettuce = await node.connect('CLIENT SETINFO LIB-NAME Lettuce');
    expect(await lettuce.ask(request)).toMatch(/10\.0\.0\.[23]/);
  });
});

describe('announced addresses', () => {
  function hostFor(localAddress: string, node: Partial<ClusterNode>, announce = ''): string {
    const view: ClusterView = viewOf(groupsOf([1, 1]));
    const discovery = new Discovery({
      config: new Config(new Map([['announce', announce]])),
      log: { warn: () => undefined },
      view: () => view,
      monotonicMs: () => 0,
    });
    return discovery.addressOf(nodeOf(2, { clientHost: '127.0.0.1', ...node }), { localAddress })
      .host;
  }

  test('a remote client gets no loopback address, unless the operator announces it', () => {
    const local = { peerAddress: '127.0.0.1:17379' };
    expect(hostFor('192.0.2.1:7379', {})).toBe('10.0.0.2');
    expect(hostFor('192.0.2.1:7379', local)).toBe('192.0.2.1');
    expect(hostFor('[::ffff:192.0.2.1]:7379', local)).toBe('192.0.2.1');
    expect(hostFor('[2001:db8::1]:7379', { ...local, clientHost: '::1' })).toBe('2001:db8::1');
    expect(hostFor('127.0.0.1:7379', {})).toBe('127.0.0.1');
    expect(hostFor('172.17.0.2:7379', {}, '127.0.0.1:7001')).toBe('127.0.0.1');
  });

  test.each([
    ['127.0.0.1 192.0.2.1', '10.0.0.1:17379', '192.0.2.1:7379'],
    ['localhost -::1 2001:db8::1', '10.0.0.1:17379', '[2001:db8::1]:7379'],
    ['127.0.0.1 192.0.2.1', '127.0.0.1:17379', '127.0.0.1:7379'],
    ['-192.0.2.1', '10.0.0.1:17379', '192.0.2.1:7379'],
    ['*', '[2001:db8::1]:17379', '[2001:db8::1]:7379'],
    ['127.0.0.1', '10.0.0.1:17379', '127.0.0.1:7379'],
  ])('a node on "%s" with the stored peer address %s announces %s', (bind, peer, announced) => {
    const { clientAddress } = clusterSettings(new Config(new Map([['bind', bind]])), () => '');
    expect(clientAddress(peer)).toBe(announced);
  });
});
