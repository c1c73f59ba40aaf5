import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import {
  type Balancer,
  reload,
  startHaproxy,
  usesAllNodes,
} from '../../../compat/harness/haproxy.ts';
import { Connection } from '../../harness/connection.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { lacks } from '../../harness/requirements.ts';

/*
 * Hosts keep adding connections to their pools while a node stops and returns, and after a reload.
 * The negative controls go through the same steps, each with one setting removed from the file.
 */

const hosts = Array.from({ length: 12 }, (_, at) => `127.0.1.${at + 1}`);

describe.skipIf(process.platform !== 'linux' || lacks('haproxy'))('deploy/haproxy.cfg', () => {
  let group: NodeGroup;
  const all: Pools[] = [];
  let shipped: Pools;
  let withoutTable: Pools;
  let withoutHandover: Pools;

  async function start(without: string | RegExp): Promise<Pools> {
    const pools = new Pools(await startHaproxy(group, { without, isReloadable: true }));
    all.push(pools);
    return pools;
  }

  const growAll = () => Promise.all(all.map((pools) => pools.grow()));

  beforeAll(async () => {
    const flagsOf = (port: number) => ['--http-port', String(port)];
    group = await NodeGroup.start({ partitionCount: 1, flagsOf });
    shipped = await start('');
    withoutTable = await start('stick on src');
    withoutHandover = await start(/(?<=stick-table.*) peers reload/);
  });

  afterAll(async () => {
    for (const { balancer } of all) await balancer.process.end('SIGTERM');
    await group?.stop();
  });

  test('spreads the hosts over all nodes, and gives each host one node', async () => {
    await growAll();
    expect(shipped.nodeCountOf(hosts)).toBe(3);
    expect(shipped.splitHosts()).toEqual([]);
  });

  test('moves whole pools when their node stops, and fails no connection', async () => {
    await group.end(1, 'SIGTERM');
    await growAll();
    for (const { balancer } of all) await expect.poll(() => usesAllNodes(balancer)).toBe(false);
    await growAll();
    expect(shipped.nodeCountOf(hosts)).toBe(2);
    expect(shipped.splitHosts()).toEqual([]);
  });

  test('keeps the pools together when the node returns, which needs the stick table', async () => {
    await group.start(1);
    await expect.poll(() => all.every(({ balancer }) => usesAllNodes(balancer))).toBe(true);
    await growAll();
    expect(shipped.splitHosts()).toEqual([]);
    expect(withoutTable.splitHosts()).not.toEqual([]);
  });

  test('keeps the pools open and together after a reload, which needs the local peer', async () => {
    expect(withoutHandover.splitHosts()).toEqual([]);
    const before = shipped.openMembers();
    await Promise.all([reload(shipped.balancer), reload(withoutHandover.balancer)]);
    await growAll();
    expect(before.filter(({ connection }) => !connection.isOpen)).toEqual([]);
    expect(shipped.splitHosts()).toEqual([]);
    expect(withoutHandover.splitHosts()).not.toEqual([]);
  });
});

interface Member {
  readonly host: string;
  readonly connection: Connection;
  readonly nodePort: number;
}

/** The connections of all hosts through one HAProxy. */
class Pools {
  readonly balancer: Balancer;
  readonly #members: Member[] = [];

  constructor(balancer: Balancer) {
    this.balancer = balancer;
  }

  /** Opens three connections from each host, all at once. */
  async grow(): Promise<void> {
    await Promise.all([...hosts, ...hosts, ...hosts].map((host) => this.#connect(host)));
  }

  openMembers(): readonly Member[] {
    return this.#members.filter(({ connection }) => connection.isOpen);
  }

  nodeCountOf(chosen: readonly string[]): number {
    const members = this.openMembers().filter(({ host }) => chosen.includes(host));
    return new Set(members.map(({ nodePort }) => nodePort)).size;
  }

  splitHosts(): readonly string[] {
    return hosts.filter((host) => this.nodeCountOf([host]) > 1);
  }

  async #connect(host: string): Promise<void> {
    const connection = await Connection.open({ port: this.balancer.port, localAddress: host });
    const info = String(await connection.send('INFO', 'server'));
    this.#members.push({ host, connection, nodePort: Number(/tcp_port:(\d+)/.exec(info)?.[1]) });
  }
}
