import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { elapse } from '../harness/elapse.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { Prng, shuffled } from '../harness/prng.ts';
import { groupOf, portsOf, type TargetGroup } from './cluster-target.ts';
import { measureCpu } from './idle.ts';
import type { BenchOptions } from './options.ts';
import { type PairClient, PairNames } from './pair-load.ts';
import { pairOf } from './pairs.ts';
import { Quorum } from './quorum-load.ts';
import { loadScripts, startTarget } from './target.ts';
import { ZooKeeperClient } from './zookeeper-load.ts';
import { findLeaderPort, startZooKeeperGroup, usualHeapMib } from './zookeeper-target.ts';

/* `--light` measures the time of one acquisition on three nodes that have little else to do. */

export interface LightRow {
  readonly name: string;
  readonly clientOn: 'the leader' | 'a follower' | 'all servers';
  readonly medianMs: number;
  readonly p90Ms: number;
  /** The mean CPU use of the servers without any request, in cores. */
  readonly idleCpu: number;
}

interface Entrant extends TargetGroup {
  readonly name: string;
  /** The JVM needs more calls than V8 before it has optimised a function, and Redis needs none. */
  readonly warmupFactor: number;
  findRoutes(): Promise<readonly Route[]>;
}

interface Route extends Pick<LightRow, 'clientOn'> {
  open(client: number): Promise<PairClient>;
}

interface Context {
  readonly folder: string;
  readonly progress: (line: string) => void;
}

/** The pause before each request. */
const pauseMs = 3;
const acquisitionsPerRound = 200;
const warmupClientCount = 4;

/** Fencepost's rows come first. With `--compare`, the old build's follow. */
export async function measureLightLoad(
  { compared, rounds, warmupCount, idleSeconds }: BenchOptions,
  { folder: parent, progress }: Context,
): Promise<readonly LightRow[]> {
  const starts = [
    (folder: string) => startFencepost('Fencepost', folder, compared?.[1]),
    ...(compared ? [(folder: string) => startFencepost('before', folder, compared[0])] : []),
    startZooKeeper,
    startRedis,
  ];
  const entrants: Entrant[] = [];
  const sides: { entrant: Entrant; route: Route; client: PairClient; times: number[] }[] = [];
  try {
    for (const start of starts) {
      const folder = join(parent, `light-${entrants.length}`);
      await mkdir(folder, { recursive: true });
      const entrant = await start(folder);
      entrants.push(entrant);
      progress(`light load: warming up ${entrant.name}`);
      await warmUp(await entrant.findRoutes(), warmupCount * entrant.warmupFactor);
    }
    for (const entrant of entrants) {
      for (const route of await entrant.findRoutes()) {
        const client = await route.open(warmupClientCount + sides.length);
        sides.push({ entrant, route, client, times: [] });
      }
    }
    // The requests alternate, so that all servers meet the same machine. Their order varies,
    // because a server may still use the disk after its reply.
    const prng = new Prng(1);
    for (let count = 0; count < rounds * acquisitionsPerRound; count += 1) {
      for (const { client, times } of shuffled(sides, prng)) {
        times.push(await timeAcquisition(client));
      }
    }
    for (const { client } of sides) await client.close();
    // The runtimes still compile and collect garbage for a while.
    await elapse(2_000 * idleSeconds);
    const idle = await Promise.all(entrants.map(({ members }) => measureCpu(members, idleSeconds)));
    return sides.map(({ entrant, route, times }) => {
      const cores = idle[entrants.indexOf(entrant)] ?? [];
      const idleCpu = cores.reduce<number>((sum, each) => sum + (each ?? 0), 0) / cores.length;
      const sorted = times.toSorted((one, other) => one - other);
      const at = (share: number): number => sorted[Math.floor(share * sorted.length)] ?? 0;
      const { name } = entrant;
      return { name, clientOn: route.clientOn, medianMs: at(0.5), p90Ms: at(0.9), idleCpu };
    });
  } finally {
    for (const { client } of sides) await client.close();
    for (const entrant of entrants) await entrant.stop();
  }
}

/** The ratio is Fencepost's time divided by that of the row, on the same kind of node. */
export function lightLoadLines(rows: readonly LightRow[]): readonly (readonly string[])[] {
  const lines = rows.map((row) => {
    const kind = row.clientOn === 'all servers' ? 'the leader' : row.clientOn;
    const reference = rows.find(({ clientOn }) => clientOn === kind);
    const ratio = reference === row ? '' : ((reference?.medianMs ?? 0) / row.medianMs).toFixed(2);
    const times = [row.medianMs, row.p90Ms].map((ms) => ms.toFixed(2));
    return [
      `3 × ${row.name}`,
      row.clientOn,
      ...times,
      ratio,
      `${(100 * row.idleCpu).toFixed(1)} %`,
    ];
  });
  const headings = ['median ms', 'p90 ms', "Fencepost's time ÷ this", 'idle CPU per node'];
  return [['servers', 'client on', ...headings], ...lines];
}

async function timeAcquisition(client: PairClient): Promise<number> {
  await elapse(pauseMs);
  const beganMs = performance.now();
  await client.acquire();
  const tookMs = performance.now() - beganMs;
  await elapse(pauseMs);
  await client.release();
  return tookMs;
}

/** Few clients share a commit, so the code that runs once for each commit is compiled too. */
async function warmUp(routes: readonly Route[], pairCount: number): Promise<void> {
  let leftCount = pairCount;
  const run = async (_: unknown, number: number): Promise<void> => {
    const client = await routes[number % routes.length]?.open(number);
    for (; leftCount > 0; leftCount -= 1) {
      await client?.acquire();
      await client?.release();
    }
    await client?.close();
  };
  await Promise.all(Array.from({ length: warmupClientCount }, run));
}

async function startFencepost(name: string, folder: string, build?: string): Promise<Entrant> {
  const nodes = await NodeGroup.start({ partitionCount: 1, folder, build });
  await loadScripts(nodes.place(1));
  const group = groupOf(nodes);
  const findRoutes = async (): Promise<readonly Route[]> =>
    routesOf(group, nodes.portOf(await nodes.leader()), (port, client) => openLock([port], client));
  return { ...group, name, warmupFactor: 1 / 3, findRoutes };
}

async function startZooKeeper(folder: string): Promise<Entrant> {
  const group = await startZooKeeperGroup({ folder, nodeCount: 3, heapMibMax: usualHeapMib });
  const findRoutes = async (): Promise<readonly Route[]> =>
    routesOf(group, await findLeaderPort(group), async (port, client) =>
      (await ZooKeeperClient.open(port)).clientOf(new PairNames(client)),
    );
  return { ...group, name: 'ZooKeeper', warmupFactor: 1, findRoutes };
}

async function startRedis(folder: string): Promise<Entrant> {
  const members = await Promise.all(
    [1, 2, 3].map((id) => startTarget({ kind: 'redis-always', folder: join(folder, `${id}`) })),
  );
  for (const server of members) await loadScripts(server);
  const open = (client: number): Promise<PairClient> => openLock(portsOf({ members }), client);
  return {
    name: 'Redis, with Redlock',
    members,
    warmupFactor: 1 / 100,
    findRoutes: async () => [{ clientOn: 'all servers', open }],
    stop: async () => void (await Promise.all(members.map((server) => server.end('SIGKILL')))),
  };
}

function routesOf(
  group: TargetGroup,
  leaderPort: number,
  open: (port: number, client: number) => Promise<PairClient>,
): readonly Route[] {
  const followerPort = portsOf(group).find((port) => port !== leaderPort) ?? 0;
  return [
    { clientOn: 'the leader', open: (client) => open(leaderPort, client) },
    { clientOn: 'a follower', open: (client) => open(followerPort, client) },
  ];
}

async function openLock(ports: readonly number[], client: number): Promise<PairClient> {
  return (await Quorum.open(ports)).clientOf(new PairNames(client), pairOf('set').steps);
}
