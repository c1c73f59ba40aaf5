import { join } from 'node:path';
import { Connection } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { median } from '../harness/statistics.ts';
import { groupOf, portsOf, startFencepostGroup, type TargetGroup } from './cluster-target.ts';
import { measureCpu } from './idle.ts';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import { startTarget } from './target.ts';

/** CPU use of all nodes in cores, while clients wait for a held lock. */
export interface WaitingCost {
  readonly name: string;
  readonly cpu: number;
}

/** How clients wait: the options of their KLOCK, which they repeat after each refusal. */
const methods = [
  { name: 'KLOCK … WAIT', options: ['WAIT', '600000'] },
  { name: 'KLOCK every 10 ms', options: [] },
];
const pollMs = 10;
/** Gives the servers time to queue all clients before their CPU time is measured. */
const settleMs = 200;
const waitingCount = 50;
const key = 'bench:waiting';
const ttlMs = '600000';

interface Servers extends Pick<TargetGroup, 'members'> {
  readonly name: string;
  readonly stop: () => Promise<unknown>;
}

/** Measures clients that wait for a lock on one node, and on three nodes. */
export async function measureWaiting(
  { rounds, seconds }: BenchOptions,
  folder: string,
  progress: (line: string) => void,
): Promise<readonly WaitingCost[]> {
  const node = await startTarget({ kind: 'fencepost', folder: join(folder, 'node') });
  const nodes = groupOf(await startFencepostGroup(folder, 1));
  const servers: readonly Servers[] = [
    { name: 'one node', members: [node], stop: () => node.end('SIGTERM') },
    { name: 'three nodes', ...nodes },
  ];
  try {
    const loads = servers.flatMap((server) =>
      [{ name: 'no clients', options: undefined }, ...methods].map(({ name, options }) => ({
        name: `${server.name}, ${name}`,
        server,
        options,
      })),
    );
    progress(`CPU time: ${rounds} rounds of ${loads.length} loads`);
    const cpu = await measureInRotation(loads, rounds, (load) => measureCost(load, seconds));
    return loads.map(({ name }, at) => ({ name, cpu: median(cpu[at] ?? []) }));
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
  }
}

/** Returns the CPU use of the servers while 50 clients wait, or none if `options` is undefined. */
async function measureCost(
  {
    server,
    options,
  }: { readonly server: Servers; readonly options?: readonly string[] | undefined },
  seconds: number,
): Promise<number> {
  const ports = portsOf(server);
  const holder = await openClient(ports[0] ?? 0, 'holder');
  await acquire(holder, []);
  const clients = await Promise.all(
    Array.from({ length: options === undefined ? 0 : waitingCount }, (_, number) =>
      openClient(ports[number % ports.length] ?? 0, `client-${number}`),
    ),
  );
  const waits = clients.map((client) => acquire(client, options ?? []));
  await elapse(settleMs);
  const shares = await measureCpu(server.members, seconds);
  for (const { connection } of clients) connection.close();
  await Promise.allSettled(waits);
  await release(holder);
  holder.connection.close();
  return shares.reduce<number>((sum, share) => sum + (share ?? Number.NaN), 0);
}

interface Client {
  readonly connection: Connection;
  readonly owner: string;
}

async function openClient(port: number, owner: string): Promise<Client> {
  return { connection: await Connection.open(port), owner };
}

async function acquire({ connection, owner }: Client, options: readonly string[]): Promise<void> {
  for (;;) {
    const reply = await connection.send('KLOCK', key, owner, ttlMs, ...options);
    if (typeof reply === 'number') return;
    if (reply !== null) throw new Error(`KLOCK replied ${reply}`);
    await elapse(pollMs);
  }
}

async function release({ connection, owner }: Client): Promise<void> {
  const reply = await connection.send('KUNLOCK', key, owner);
  if (reply !== 1) throw new Error(`KUNLOCK replied ${reply}`);
}
