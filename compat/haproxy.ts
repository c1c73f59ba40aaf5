import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { Connection } from '../test/harness/connection.ts';
import { eventually } from '../test/harness/eventually.ts';
import { findFreePort } from '../test/harness/free-port.ts';
import type { NodeGroup } from '../test/harness/node-group.ts';
import { RunningProcess } from '../test/harness/running-process.ts';

export interface Balancer {
  readonly port: number;
  readonly process: RunningProcess;
}

export interface BalancerOptions {
  /** The file has `leastconn`. `first` sends all connections to the first healthy node. */
  readonly balance: 'leastconn' | 'roundrobin' | 'first';
  /** The limit for idle clients. */
  readonly idleTime?: string;
}

/** Starts HAProxy with the documented file. The nodes must serve HTTP on their spare ports. */
export async function startHaproxy(
  group: NodeGroup,
  { balance, idleTime = '24d' }: BalancerOptions,
): Promise<Balancer> {
  const port = await findFreePort();
  const text = readFileSync(new URL('../deploy/haproxy.cfg', import.meta.url), 'utf8')
    .replace('bind :7379', `bind 127.0.0.1:${port}`)
    .replace('leastconn', balance)
    .replace('timeout client 24d', `timeout client ${idleTime}`)
    .replace(/10\.0\.0\.(\d):7379 port 8379/g, (_all, id) => {
      return `127.0.0.1:${group.portOf(Number(id))} port ${group.sparePortOf(Number(id))}`;
    });
  expect(text).not.toMatch(/10\.0\.0\.|bind :/);
  const file = join(group.folder, `haproxy-${port}.cfg`);
  // With one thread, a reply shows that HAProxy has handled the earlier events of all connections.
  writeFileSync(file, `global\n    nbthread 1\n${text}`);
  const process = new RunningProcess({ command: ['haproxy', '-db', '-n', '400', '-f', file] });
  const connection = await eventually('HAProxy listens', 30_000, () =>
    Connection.open(port).catch(() => undefined),
  );
  connection.close();
  return { port, process };
}

/** Returns whether every node that has failed HAProxy's check has passed it again. */
export function usesAllNodes({ process }: Balancer): boolean {
  const count = (state: string) => process.output.split(` is ${state}`).length;
  return count('DOWN') === count('UP');
}
