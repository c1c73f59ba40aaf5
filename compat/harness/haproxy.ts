import { readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { text as readText } from 'node:stream/consumers';
import { expect } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import type { NodeGroup } from '../../test/harness/node-group.ts';
import { RunningProcess } from '../../test/harness/running-process.ts';

export interface Balancer {
  readonly port: number;
  /** Each of these relays to `port` from its own address, and so stands for a host. Needs Linux. */
  readonly hostPorts: readonly number[];
  /** The port of HAProxy's runtime API. */
  readonly apiPort: number;
  readonly process: RunningProcess;
}

export interface BalancerOptions {
  /**
   * Replaces the file's balancing, which keeps each host on one node. `first` sends all
   * connections to the first healthy node.
   */
  readonly balance?: 'roundrobin' | 'first';
  /** The limit for idle clients. */
  readonly idleTime?: string;
  /** Leaves a frozen node after about 8 s instead of 4 s, as a slower load balancer does. */
  readonly isSlow?: boolean;
  /** Text to remove from the file, for a negative control. */
  readonly without?: string | RegExp;
  /** Runs a master and a worker, as Debian's unit does. `process` is then the master. */
  readonly isReloadable?: boolean;
  /** Relays to the nodes' TLS ports, and checks their health over TLS, as the guide says. */
  readonly tls?: { readonly portOf: (nodeId: number) => number; readonly ca: string };
}

/** Starts HAProxy with the documented file. The nodes must serve HTTP on their spare ports. */
export async function startHaproxy(
  group: NodeGroup,
  options: BalancerOptions = {},
): Promise<Balancer> {
  const { balance, isSlow, idleTime = '24d', without = '', isReloadable = false, tls } = options;
  const port = await reservePorts(6);
  const apiPort = port + 2;
  const hostPorts = [port + 3, port + 4, port + 5];
  const relays = hostPorts.flatMap((hostPort, at) => [
    `listen host${at + 1}`,
    `    bind 127.0.0.1:${hostPort}`,
    `    server balancer 127.0.0.1:${port} source 127.0.1.${at + 1}`,
  ]);
  const text = readFileSync(new URL('../../deploy/haproxy.cfg', import.meta.url), 'utf8')
    .replace('bind :7379', `bind 127.0.0.1:${port}`)
    .replace('127.0.0.1:7378', `127.0.0.1:${port + 1}`)
    .replace(/balance source.*stick on src/s, balance === undefined ? '$&' : `balance ${balance}`)
    .replace('timeout client 24d', `timeout client ${idleTime}`)
    .replace('fall 4', isSlow === true ? 'fall 8' : '$&')
    .replace('default-server', tls === undefined ? '$&' : `$& check-ssl ca-file ${tls.ca}`)
    .replace(without, '')
    .replace(/10\.0\.0\.(\d):7379 port 8379/g, (_all, id) => {
      const nodePort = tls?.portOf(Number(id)) ?? group.portOf(Number(id));
      return `127.0.0.1:${nodePort} port ${group.sparePortOf(Number(id))}`;
    });
  expect(text).not.toMatch(/10\.0\.0\.|bind :/);
  const file = join(group.folder, `haproxy-${port}.cfg`);
  // With one thread, a reply shows that HAProxy has handled the earlier events of all connections.
  const global = ['global', '    nbthread 1', `    stats socket 127.0.0.1:${apiPort} level admin`];
  writeFileSync(file, [...global, text, ...relays, ''].join('\n'));
  const command = ['haproxy', ...(isReloadable ? ['-W'] : []), '-db', '-n', '1000', '-f', file];
  const process = new RunningProcess({ command });
  const connection = await eventually('HAProxy listens', 30_000, () =>
    Connection.open(port).catch(() => undefined),
  );
  connection.close();
  const balancer = { port, hostPorts, apiPort, process };
  await untilChecked(balancer, group.running.length);
  return balancer;
}

/**
 * Closes all connections, and puts the hosts of `hostPorts` on these nodes, so that a test knows
 * which host a fault affects. It leaves the file's balancing to keep them there.
 */
export async function placeHosts(balancer: Balancer, nodeIds: readonly number[]): Promise<void> {
  const askForAll = (commandOf: (server: string) => string) =>
    ask(balancer, [1, 2, 3].map((id) => commandOf(`fencepost/node${id}`)).join(';'));
  for (const [at, id] of nodeIds.entries()) {
    await askForAll(
      (name) => `set server ${name} state ${name.endsWith(`${id}`) ? 'ready' : 'drain'}`,
    );
    await ask(balancer, `clear table fencepost key ::ffff:127.0.1.${at + 1}`);
    const connection = await Connection.open(balancer.hostPorts[at] ?? 0);
    await connection.send('PING');
    connection.close();
  }
  await askForAll((name) => `set server ${name} state ready;shutdown sessions server ${name}`);
}

/** Reloads HAProxy as `systemctl reload` does, and waits until a new worker has taken over. */
export async function reload(balancer: Balancer): Promise<void> {
  const workerPid = async () => /^Pid: \d+/m.exec(await ask(balancer, 'show info'))?.[0];
  await untilSynchronized(balancer);
  const oldPid = await workerPid();
  balancer.process.signal('SIGUSR2');
  await expect.poll(() => balancer.process.output).toContain('Proxy fencepost stopped');
  await expect.poll(async () => (await workerPid()) ?? oldPid).not.toBe(oldPid);
  await untilSynchronized(balancer);
}

/** Returns whether every node that has failed HAProxy's check has passed it again. */
export function usesAllNodes({ process }: Balancer): boolean {
  const count = (state: string) => process.output.split(` is ${state}`).length;
  return count('DOWN') === count('UP');
}

/** A new HAProxy takes a node out after one failed check, until the node has passed four. */
async function untilChecked(balancer: Balancer, nodeCount: number): Promise<void> {
  const passed = /^fencepost,node.*,UP,.*L7OK/gm;
  await eventually('the nodes have passed their checks', 30_000, async () =>
    (await ask(balancer, 'show stat')).match(passed)?.length === nodeCount ? true : undefined,
  );
}

/** A new worker waits a few seconds for a stick table, and hands over none during that time. */
async function untilSynchronized(balancer: Balancer): Promise<void> {
  const synchronized = 0b11;
  const flags = async () => Number(/flags=(\w+)/.exec(await ask(balancer, 'show peers'))?.[1]);
  await expect.poll(async () => (await flags()) & synchronized).toBe(synchronized);
}

async function ask({ apiPort }: Balancer, command: string): Promise<string> {
  const socket = connect({ host: '127.0.0.1', port: apiPort });
  socket.write(`${command}\n`);
  return await readText(socket);
}
