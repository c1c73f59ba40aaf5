import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import type {
  ClusterGroup,
  ClusterNode,
  ClusterView,
} from '../../src/commands/server/cluster-view.ts';
import { Config, clusterSettings } from '../../src/config/config.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { checkMs, Discovery, strandedMs } from '../../src/server/discovery.ts';
import { switchDelayMs } from '../../src/workarounds/ioredis.ts';
import { configurationChannel } from '../../src/workarounds/stackexchange-redis.ts';
import { ClusterServer, groupsOf, nodeOf, viewOf } from '../commands/server/cluster-server.ts';
import { noDeliveries, StillClock, turnBy } from '../scheduler/turn-clock.ts';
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
  readonly discovery: Discovery;
  readonly #clients: TestClient[] = [];
  #nowMs = 0;

  constructor(deliveries = turnBy(new StillClock()).deliveries) {
    this.discovery = new Discovery({
      config: new Config(new Map()),
      log: { warn: () => undefined },
      view: () => this.view,
      monotonicMs: () => this.#nowMs,
      deliveries,
    });
    Object.assign(this.server.server, { discovery: this.discovery });
  }

  /** Sends the handshake of a library. Returns once the node has had the chance to reply. */
  async greet(library: string, peerAddress?: string): Promise<TestClient> {
    const [name, version] = library.split(' ');
    const client = this.server.connect();
    const connectedAtMs = this.#wallMs();
    Object.assign(client.session, { connectedAtMs }, peerAddress && { peerAddress });
    this.#clients.push(client);
    client.send(
      `HELLO 3\r\nCLIENT SETINFO LIB-VER ${version}\r\n`.concat(
        `CLIENT SETINFO LIB-NAME ${name}\r\nPING\r\n`,
      ),
    );
    await this.#finishTurn();
    return client;
  }

  /** Connects a library, and lets the node lose its peers until it closes that connection. */
  async strand(library: string, ...lines: readonly string[]): Promise<void> {
    for (const line of ['GET k', ...lines]) (await this.greet(library)).send(`${line}\r\n`);
    await this.#finishTurn();
    await this.passAlone(limits.leaderWaitMs);
  }

  /** Lets time pass without peers, and waits until the connections that it ends have closed. */
  async passAlone(ms: number): Promise<void> {
    this.pass(ms, [0, 0, 0], [2, 3]);
    await this.#finishTurn();
  }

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
    const nodes = [1, 2, 3].map((id) =>
      nodeOf(id, { state: unreachable.includes(id) ? 'down' : 'up' }),
    );
    for (const stepMs of [0, ms]) this.check(stepMs, viewOf(groupsOf(leaders), { nodes }));
  }

  /** Runs one check after this time. */
  check(ms: number, view: ClusterView): void {
    this.view = view;
    const { sessions } = this.server.server;
    const open = () => this.#clients.filter(({ session }) => sessions.find(session.id));
    const registry = { all: () => open().map(({ session }) => session) };
    const wallMs = () => this.#wallMs();
    this.#nowMs += ms;
    this.discovery.check([{ registry, commands, wallMs }]);
  }

  #wallMs(): number {
    return (this.#clients[0]?.session.connectedAtMs ?? 0) + this.#nowMs;
  }

  async #finishTurn(): Promise<void> {
    await this.server.connect().ask('PING');
    await this.server.connect().ask('PING');
  }
}

describe('a node without a leader', () => {
  test('disturbs no client during elections, however many there are', async () => {
    const node = new Observed();
    const client = await node.connect('GET k');
    for (let count = 0; count < 5; count += 1) {
      node.pass(strandedMs - 1, [0, 0, 0], [2]);
      expect(node.discovery.findRefusal()).toBeUndefined();
      node.pass(100, [3, 3, 3], [2]);
    }
    expect(client.session.connection.closing).toBe(false);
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
    const closing = () => clients.map(({ session }) => session.connection.closing);
    node.pass(strandedMs, [0, 0, 0], [2, 3]);
    expect(closing()).not.toContain(true);
    node.pass(60_000, [0, 0, 0], [2, 3]);
    expect(closing()).toEqual([true, true, true, false, false, false]);
  });

  test('for some partitions refuses to describe the cluster, but keeps connections', async () => {
    const node = new Observed();
    const client = await node.connect('GET k');
    node.pass(60_000, [1, 1, 0], [2]);
    expect(node.discovery.findRefusal()?.text).toMatch(/^CLUSTERDOWN .* every leader/);
    expect(client.session.connection.closing).toBe(false);
    node.pass(0, [1, 1, 2]);
    expect(node.discovery.findRefusal()).toBeUndefined();
  });
});

describe('a node that has closed a connection for lack of a leader', () => {
  const nodeRedis = 'node-redis 6.3.1';
  const glide = 'GlideJS unknown';

  test.each([nodeRedis, 'node-redis(tag) 10.0.0'])(
    'fails one handshake of %s slowly',
    async (library) => {
      const node = new Observed();
      await node.strand(library);
      const client = await node.greet(library);
      await node.passAlone(limits.muteMs - 1);
      expect(client.session.connection.closing).toBe(false);
      await node.passAlone(1);
      expect(await client.readToEnd()).toBe('');
      expect((await node.greet(library)).received).toContain('PONG');
    },
  );

  test.each([glide, 'GlidePy 2.5.3'])('fails every handshake of %s at once', async (library) => {
    const node = new Observed();
    await node.strand(library);
    for (const ms of [0, 3_600_000]) {
      await node.passAlone(ms);
      const client = await node.greet(library);
      await node.passAlone(0);
      expect(client.session.connection.closing).toBe(true);
      expect(client.received).toBe('');
    }
  });

  test('completes a muted handshake as soon as it reaches a leader', async () => {
    const node = new Observed();
    await node.strand(nodeRedis);
    const client = await node.greet(nodeRedis);
    expect(client.received).toBe('');
    node.pass(0, [2, 2, 0]);
    expect(await client.readUntil((text) => text.includes('PONG'))).toMatch(/^%.*OK.*OK.*PONG/s);
  });

  test('forgets the client once it reaches a leader', async () => {
    const node = new Observed();
    await node.strand(glide);
    node.pass(0, [2, 2, 2]);
    await node.passAlone(strandedMs);
    expect((await node.greet(glide)).received).toContain('PONG');
  });

  test('answers other hosts and other libraries', async () => {
    const node = new Observed();
    await node.strand(glide);
    expect((await node.greet(glide, '192.0.2.1:50000')).received).toContain('PONG');
    expect((await node.greet(nodeRedis)).received).toContain('PONG');
  });

  test.each(['node-redis 5.12.1', 'ioredis 6.0.0'])('lets %s reconnect', async (library) => {
    const node = new Observed();
    await node.strand(library);
    expect((await node.greet(library)).received).toContain('PONG');
  });

  test('lets a Sentinel client reconnect, whichever connection it closes last', async () => {
    const node = new Observed();
    await node.strand(nodeRedis, 'PSUBSCRIBE switch-master', 'GET k');
    expect((await node.greet(nodeRedis)).received).toContain('PONG');
  });

  test('mutes a cluster client after a Sentinel client on its host has left', async () => {
    const node = new Observed();
    await node.strand(nodeRedis, 'PSUBSCRIBE switch-master');
    await node.passAlone(limits.muteMs);
    await node.strand(nodeRedis);
    expect((await node.greet(nodeRedis)).received).toBe('');
  });

  test('lets every client reconnect if it appears as a standalone server', async () => {
    const node = new Observed();
    Object.defineProperty(node.server.server, 'settings', { value: { text: () => 'no' } });
    await node.strand(glide);
    expect((await node.greet(glide)).received).toContain('PONG');
  });

  test('remembers only the most recent clients', async () => {
    const node = new Observed();
    const { session } = await node.connect('GET k');
    const hosts = Array.from({ length: limits.mutedClientCountMax + 1 }, (_, at) => `host-${at}`);
    session.clientLibraryName = 'GlideJS';
    for (const host of hosts) {
      Object.assign(session, { peerAddress: `${host}:50000` });
      node.pass(limits.leaderWaitMs, [0, 0, 0], [2, 3]);
    }
    const mutes = (host: string) =>
      node.discovery.mutes(Object.assign(session, { peerAddress: `${host}:50001` }));
    expect(hosts.filter((host) => !mutes(host))).toEqual(['host-0']);
  });
});

describe('a node that applies no entries', () => {
  const lines = ['GET k', 'SUBSCRIBE c', 'PSUBSCRIBE *', 'CLIENT TRACKING ON'];

  async function closingAfter(changes: (count: number) => Partial<ClusterGroup>) {
    const node = new Observed();
    const all = [...lines, `SUBSCRIBE ${configurationChannel}`];
    const clients = await Promise.all(all.map((line) => node.connect('HELLO 3', line)));
    for (let count = 0; count < (2 * limits.leaderWaitMs) / checkMs; count += 1) {
      node.check(checkMs, viewOf(groupsOf([2, 2], changes(count))));
    }
    return clients.map(({ session }) => session.connection.closing);
  }

  test.each([
    ['its disk hangs', { applied: 5, commit: 6 }],
    ['no entries reach it', { applied: 5, commit: 5, unreachable: [1] }],
  ])('closes only the connections that wait for messages, if %s', async (_, changes) => {
    expect(await closingAfter(() => changes)).toEqual([false, true, true, true, false]);
  });

  test('also closes them if its link works for a moment after each new connection', async () => {
    const changes = (count: number) => ({ applied: 5, commit: 5, isServed: count % 20 !== 19 });
    const flapping = (count: number) => ({ ...changes(count), isServed: count % 20 === 19 });
    expect(await closingAfter(changes)).not.toContain(true);
    expect(await closingAfter(flapping)).toEqual([false, true, true, true, false]);
  });

  test('keeps subscribers that have outlasted an ordinary outage', async () => {
    const node = new Observed();
    const { session } = await node.connect('SUBSCRIBE c');
    const viewWith = (leaders: readonly number[]) =>
      viewOf(groupsOf(leaders, { applied: 5, commit: 5 }));
    for (let count = 0; count < 100; count += 1) node.check(checkMs, viewWith([2, 2, 0]));
    node.check(checkMs, viewWith([2, 2, 2]));
    expect(session.connection.closing).toBe(false);
  });

  test.each([
    ['there are none', () => ({ applied: 5, commit: 5 })],
    ['it is only slow', (count: number) => ({ applied: Math.floor(count / 20), commit: 99 })],
  ])('closes nothing if %s', async (_, changes) => {
    expect(await closingAfter(changes)).not.toContain(true);
  });
});

describe('Sentinel', () => {
  test('+switch-master is sent once per name when another node is elected', async () => {
    const node = new Observed();
    const client = await node.connect('SUBSCRIBE +switch-master');
    node.discovery.addMasterName('locks', 'client');
    node.discovery.addMasterName('secret', 'sentinel');
    for (const leader of [2, 0, 2, 0, 3, 3]) node.pass(switchDelayMs, [1, leader, 1]);
    const received = await client.readUntil((text) => text.includes('locks'));
    expect(received.match(/\w+ 10.*/g)).toEqual([
      'mymaster 10.0.0.2 7002 10.0.0.3 7003',
      'locks 10.0.0.2 7002 10.0.0.3 7003',
    ]);
  });

  test('+switch-master for many names is sent over several turns, in order', async () => {
    const turn = turnBy(new StillClock());
    const node = new Observed(turn.deliveries);
    const names = Array.from({ length: 60 }, (_, at) => `name${at}`);
    for (const name of names) node.discovery.addMasterName(name, 'client');
    const clients = [];
    while (clients.length < 100) clients.push(await node.connect('SUBSCRIBE +switch-master'));
    for (const leader of [2, 3, 3]) node.pass(switchDelayMs, [1, leader, 1]);
    expect(turn.deliveries.size).toBe(1);
    while (turn.deliveries.size > 0) turn.endWithoutCommands();
    const received = await clients[99]?.readUntil((text) => text.includes('name0 '));
    expect(received?.match(/name\d+/g)).toEqual(names.toReversed());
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

  test('node-redis learns of a new master although its pattern lacks the +', async () => {
    const node = new Observed();
    const client = await node.connect('PSUBSCRIBE switch-master');
    for (const leader of [2, 3]) node.pass(switchDelayMs, [1, leader, 1]);
    client.send('PING\r\n');
    const received = await client.readUntil((text) => text.includes('pong'));
    expect(received).toMatch(/pmessage.*mymaster 10.0.0.2 7002 10.0.0.3 7003/s);
  });

  test('a master is flagged as disconnected as soon as its link breaks', async () => {
    const node = new Observed();
    const client = await node.connect();
    expect(await client.ask('SENTINEL MASTER locks')).not.toContain('disconnected');
    const nodes = [1, 2, 3].map((id) => nodeOf(id, { state: id === 2 ? 'connecting' : 'up' }));
    node.view = viewOf(groupsOf([2, 2, 2]), { nodes });
    expect(await client.ask('SENTINEL MASTER locks')).toContain('\nmaster,disconnected\r');
  });

  test('a node remembers only the most recent names', async () => {
    const node = new Observed();
    const client = await node.connect('PSUBSCRIBE *');
    const count = 10 * limits.masterNameCountMax;
    for (let at = 1; at <= count; at += 1) node.discovery.addMasterName(`name${at}`, 'client');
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

describe.each(['go-redis(,go1.26.0)', 'node-redis'])('the only Sentinel of %s', (library) => {
  const greeting = `CLIENT SETINFO LIB-NAME ${library}`;
  const request = 'SENTINEL GET-MASTER-ADDR-BY-NAME mymaster';
  const down = { state: 'down' } as const;

  /** Returns a view with this leader, in which some nodes differ from a healthy voter. */
  function ledBy(leader: number, changes: Record<number, Partial<ClusterNode>> = {}): ClusterView {
    const nodes = [1, 2, 3].map((id) => nodeOf(id, changes[id]));
    return viewOf(groupsOf([leader, leader]), { nodes });
  }

  test.each([
    ['the leader', [ledBy(2), ledBy(3)], 3],
    ['a peer while it leads', [ledBy(1)], 2],
    ['the same peer after it takes over', [ledBy(3), ledBy(1)], 3],
    ['the same peer after another one returns', [ledBy(1, { 2: down }), ledBy(1)], 3],
    ['no leader that has just crashed', [ledBy(2), ledBy(2, { 2: { state: 'connecting' } })], 3],
    ['no peer with a stalled disk', [ledBy(1, { 2: { state: 'stalled-disk' } })], 3],
    ['no learner', [ledBy(1, { 2: { role: 'learner' } })], 3],
    ['no peer without an address', [ledBy(1, { 2: { clientPort: 0 } })], 3],
    ['itself if no peer is usable', [ledBy(1), ledBy(1, { 2: down, 3: { state: 'lagging' } })], 1],
  ])('names %s', async (_, views, masterId) => {
    const node = new Observed();
    for (const view of views) node.check(checkMs, view);
    expect(await (await node.connect(greeting)).ask(request)).toContain(`10.0.0.${masterId}`);
  });

  test.each([
    ['a new leader without a delay', ledBy(3), 0, ['mymaster 10.0.0.2 7002 10.0.0.3 7003']],
    ['a new leader only once', ledBy(3), switchDelayMs, ['mymaster 10.0.0.2 7002 10.0.0.3 7003']],
    ['the loss of a follower', ledBy(1, { 2: down }), 0, ['mymaster 10.0.0.2 7002 10.0.0.3 7003']],
    ['nothing while it is cut off', ledBy(1, { 2: down, 3: down }), 0, []],
  ])('announces %s', async (_, view, ms, messages) => {
    const node = new Observed();
    node.check(0, ledBy(1));
    const client = await node.connect(greeting, 'SUBSCRIBE +switch-master');
    for (const stepMs of [0, ms]) node.check(stepMs, view);
    client.send('PING\r\n');
    const received = await client.readUntil((text) => text.includes('pong'));
    expect(received.match(/mymaster.*/g) ?? []).toEqual(messages);
  });

  test('lists the other voters as replicas', async () => {
    const node = new Observed();
    node.check(0, ledBy(1));
    const reply = await (await node.connect(greeting)).ask('SENTINEL REPLICAS mymaster');
    expect(reply.match(/10.*:.*/g)).toEqual(['10.0.0.1:7001', '10.0.0.3:7003']);
  });

  test('keeps other libraries on the leader', async () => {
    const node = new Observed();
    const client = await node.connect('HELLO 3', 'SUBSCRIBE +switch-master');
    for (const view of [ledBy(1), ledBy(1, { 2: down })]) node.check(switchDelayMs, view);
    expect((await client.ask(request)).match(/10\.0\.0\.\d/g)).toEqual(['10.0.0.1']);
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
      deliveries: noDeliveries,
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
