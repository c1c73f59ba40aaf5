import { join } from 'node:path';
import { eventually } from '../harness/eventually.ts';
import { findFreePort } from '../harness/free-port.ts';
import { NodeGroup } from '../harness/node-group.ts';
import type { ServerProcess } from '../harness/server-process.ts';
import { readMetric, startEtcdGroup, type TargetGroup } from './cluster-target.ts';
import { LoadClient } from './load-client.ts';
import { type PairName, pairOf } from './pairs.ts';
import { checkSlowDisk } from './slow-disk.ts';
import { getCpuMs, getResidentMib, loadScripts, startTarget, type Target } from './target.ts';
import type { Sample } from './target-results.ts';
import { scaled, type Trial, type TrialSetting } from './target-trials.ts';
import { findMode, startZooKeeperGroup, type ZooKeeperOptions } from './zookeeper-target.ts';

/**
 * `single` is one server. The others are three: a client of Fencepost uses any one node (`all`),
 * the leader, or all nodes: as a `list` of Redlock ports, or as one of client ports
 * with different `databases`. A client of Redis always uses a list. `shared` is like `leader`, but
 * has the `sharedConnections`.
 */
export type Placement = 'single' | 'all' | 'leader' | 'shared' | 'list' | 'databases';

/** The requests of a library, or locks over HTTP. */
export type PairLoad = PairName | 'http';

/** Free locks with one of these placements, or a `busy` lock on the leader. */
export type Use = 'leader' | 'all' | 'shared' | 'busy';

/** Running servers that are measured under several loads. */
export interface UseTrial {
  readonly measure: (ms: number, use: Use) => Promise<Sample>;
  readonly close: () => Promise<void>;
}

export const busyLock = { callers: 12, locks: 1 };
export const sharedConnections = { callers: 1_000, connections: 4 };
const ownConnections = { callers: 50 };

interface Member<Server extends Target = ServerProcess> {
  readonly server: Server;
  /** The port that the load uses. */
  readonly port: number;
}

/**
 * A Redlock client writes to three servers, so it needs more CPU time than a client of a cluster.
 * Two load processes keep a single thread from limiting either side.
 */
const loadProcessCount = 2;
const electionMsMax = 60_000;

/** Acquires and releases locks. Redis runs `set` in place of the loads that it lacks. */
export async function pairTrial(
  setting: TrialSetting,
  wanted: PairLoad,
  placement: Placement,
): Promise<Trial> {
  const isFencepost = setting.entrant.kind === 'fencepost';
  const pair = (wanted === 'klock' || wanted === 'http') && !isFencepost ? 'set' : wanted;
  const { members, nodes } = await startMembers(setting, pair, placement);
  const scripts = pair === 'http' ? [] : pairOf(pair).scripts;
  for (const { server } of members) await loadScripts(server, scripts);
  if (setting.entrant.env) await checkSlowDisk(members.map(({ server }) => server));
  const usual = placement === 'shared' ? sharedConnections : ownConnections;
  const size = { ...usual, callers: scaled(usual.callers, setting) };
  const loads = Array.from({ length: loadProcessCount }, () => new LoadClient());
  return {
    measure: async (ms) => {
      const hasDatabases = placement === 'databases';
      if (nodes === undefined || hasDatabases || placement === 'single' || placement === 'list') {
        return (await measure(members, loads, { ms, pair, size, hasDatabases })).sample;
      }
      // Partition 0 is the meta group, whose leader can be another node.
      const leaderAt = ((await nodes.leaders())[1] ?? 1) - 1;
      const ordered = [...members.slice(leaderAt), ...members.slice(0, leaderAt)];
      const used = placement === 'all' ? ordered : ordered.slice(0, 1);
      const { sample, micros } = await measure(ordered, loads, { ms, pair, size, nodes: used });
      const [leaderMicros = 0, second = 0, third = 0] = micros;
      return { ...sample, leaderMicros, followerMicros: (second + third) / 2 };
    },
    close: async () => {
      for (const load of loads) load.close();
      await Promise.all(members.map(({ server }) => server.end('SIGKILL')));
    },
  };
}

export async function klockTrial(folder: string, nodeCount: number): Promise<UseTrial> {
  const setting = { entrant: { name: 'Fencepost', kind: 'fencepost' }, folder, scale: 1 } as const;
  const started = await startMembers(setting, 'klock', nodeCount === 1 ? 'single' : 'all');
  const { nodes } = started;
  const members = started.members.map(({ server }) => server);
  const stop = async (): Promise<void> => {
    await Promise.all(members.map((server) => server.end('SIGKILL')));
  };
  const leads = async (port: number) => !nodes || nodes.portOf(await nodes.leader()) === port;
  return useTrial({ members, stop }, leads, { free: 'klock', busy: 'busy-klock' });
}

export async function zooKeeperTrial(options: ZooKeeperOptions): Promise<UseTrial> {
  const leads = async (port: number) => /leader|standalone/.test((await findMode(port)) ?? '');
  const group = await startZooKeeperGroup(options);
  return useTrial(group, leads, { free: 'zookeeper', busy: 'busy-zookeeper' });
}

export async function etcdTrial(folder: string): Promise<UseTrial> {
  const leads = async (port: number) => (await readMetric(port, 'etcd_server_is_leader')) === 1;
  const group = await startEtcdGroup(folder);
  // A graceful stop would wait for a leadership transfer.
  const stop = async (): Promise<void> => {
    await Promise.all(group.members.map((_, node) => group.process(node).end('SIGKILL')));
  };
  return useTrial({ members: group.members, stop }, leads, { free: 'etcd' });
}

/** Looks up the leader before each measurement, because it can change. */
function useTrial(
  group: TargetGroup,
  leads: (port: number) => Promise<boolean>,
  pairs: { readonly free: MeasureOptions['pair']; readonly busy?: MeasureOptions['pair'] },
): UseTrial {
  const members = group.members.map((server) => ({ server, port: server.port }));
  const loads = Array.from({ length: loadProcessCount }, () => new LoadClient());
  return {
    measure: async (ms, use) => {
      const pair = use === 'busy' ? pairs.busy : pairs.free;
      if (pair === undefined) throw new Error('these servers have no load for a busy lock');
      const leader = await eventually('a node leads', electionMsMax, async () => {
        const answers = await Promise.all(members.map(({ port }) => leads(port)));
        return members[answers.indexOf(true)];
      });
      // Each of two processes would have a busy lock to itself for a moment, and count too much.
      const used = use === 'busy' ? loads.slice(0, 1) : loads;
      const nodes = use === 'all' ? members : [leader];
      const size = {
        leader: ownConnections,
        all: ownConnections,
        shared: sharedConnections,
        busy: busyLock,
      }[use];
      return (await measure(members, used, { ms, pair, size, nodes })).sample;
    },
    close: async () => {
      for (const load of loads) load.close();
      await group.stop();
    },
  };
}

async function startMembers(
  { entrant, folder }: TrialSetting,
  pair: PairLoad,
  placement: Placement,
): Promise<{ readonly members: readonly Member[]; readonly nodes?: NodeGroup }> {
  const { kind, build, env = {} } = entrant;
  if (kind === 'fencepost' && placement !== 'single') {
    const flag = findPortFlag(pair, placement);
    const flagsOf = (port: number) => (flag === undefined ? [] : [flag, `${port}`]);
    const nodes = await NodeGroup.start({ partitionCount: 1, folder, build, env, flagsOf });
    const portOf = (id: number) => (flag === undefined ? nodes.portOf(id) : nodes.sparePortOf(id));
    const members = nodes.ids.map((id) => ({ server: nodes.server(id), port: portOf(id) }));
    return { members, nodes };
  }
  const members: Member[] = [];
  for (const id of placement === 'single' ? [1] : [1, 2, 3]) {
    const httpPort = pair === 'http' ? await findFreePort() : undefined;
    const args = httpPort === undefined ? [] : ['--http-port', `${httpPort}`];
    const server = await startTarget({ ...entrant, args, folder: join(folder, `${id}`) });
    members.push({ server, port: httpPort ?? server.port });
  }
  return { members };
}

/** Returns the flag that opens the load's port, unless the load uses the client port. */
function findPortFlag(pair: PairLoad, placement: Placement): string | undefined {
  if (pair === 'http') return '--http-port';
  return placement === 'list' ? '--redlock-port' : undefined;
}

interface MeasureOptions {
  readonly ms: number;
  readonly pair: PairLoad | 'zookeeper' | 'etcd' | 'busy-klock' | 'busy-zookeeper';
  /** The totals of all load processes. By default, each caller has its own connection. */
  readonly size: { readonly callers: number; readonly connections?: number };
  readonly nodes?: readonly Member<Target>[];
  readonly hasDatabases?: boolean;
}

/** Without `nodes`, Redis clients run Redlock on all servers. Also returns each one's CPU time. */
async function measure(
  members: readonly Member<Target>[],
  loads: readonly LoadClient[],
  { ms, pair, size, nodes, hasDatabases = false }: MeasureOptions,
): Promise<{ readonly sample: Sample; readonly micros: readonly number[] }> {
  const servers = members.map(({ server }) => server);
  const ports = (nodes ?? members).map(({ port }) => port);
  const usesOneAddress = nodes !== undefined;
  const clients = Math.ceil(size.callers / loads.length);
  const connections = Math.ceil((size.connections ?? size.callers) / loads.length);
  const before = await Promise.all(servers.map(getCpuMs));
  const results = await Promise.all(
    loads.map((load, at) => {
      const firstClient = at * clients;
      const job = { ports, clients, connections, firstClient, warmupMs: 0, measureMs: ms };
      if (pair === 'busy-klock' || pair === 'busy-zookeeper') {
        return load.measure({ kind: pair, job: { ...job, port: ports[0] ?? 0 } });
      }
      if (pair === 'http' || pair === 'zookeeper' || pair === 'etcd') {
        return load.measure({ kind: pair, job });
      }
      return load.measure({ kind: 'quorum', job: { ...job, pair, usesOneAddress, hasDatabases } });
    }),
  );
  const after = await Promise.all(servers.map(getCpuMs));
  const perSecond = sum(results.map((each) => each.pairsPerSecond));
  const count = sum(results.map((each) => each.pairCount));
  const micros = after.map((cpuMs, at) => ((cpuMs - (before[at] ?? 0)) * 1_000) / count);
  const highest = (name: 'p50Ms' | 'p99Ms' | 'maxMs' | 'generatorCpu'): number =>
    Math.max(...results.map((each) => each[name]));
  const sample = {
    perSecond,
    cpuMicros: sum(micros),
    p50Ms: highest('p50Ms'),
    p99Ms: highest('p99Ms'),
    maxMs: highest('maxMs'),
    loadMicros: (sum(results.map((each) => each.generatorCpu)) * 1e6) / perSecond,
    loadCores: highest('generatorCpu'),
    residentMib: sum(await Promise.all(servers.map(getResidentMib))) / servers.length,
  };
  return { sample, micros };
}

function sum(values: readonly number[]): number {
  return values.reduce((total, each) => total + each, 0);
}
