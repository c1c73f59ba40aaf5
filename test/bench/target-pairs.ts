import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { findFreePort } from '../harness/free-port.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { commandIn } from '../harness/product.ts';
import type { ServerProcess } from '../harness/server-process.ts';
import { LoadClient } from './load-client.ts';
import { type PairName, pairOf } from './pairs.ts';
import { getCpuMs, getResidentMib, loadScripts, startTarget, type Target } from './target.ts';
import type { Sample } from './target-results.ts';
import type { Trial, TrialSetting } from './target-trials.ts';
import { startZooKeeperGroup, type ZooKeeperOptions } from './zookeeper-target.ts';

/**
 * `single` is one server. The others are three: a client of Fencepost uses any one node (`all`),
 * the leader, a follower, or all nodes: as a `list` of Redlock ports, or as one of client ports
 * with different `databases`. A client of Redis always uses a list.
 */
export type Placement = 'single' | 'all' | 'leader' | 'follower' | 'list' | 'databases';

/** The requests of a library, or locks over HTTP. */
export type PairLoad = PairName | 'http';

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
const clientsPerProcess = 25;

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
  const loads = Array.from({ length: loadProcessCount }, () => new LoadClient());
  return {
    measure: async (ms) => {
      const hasDatabases = placement === 'databases';
      if (nodes === undefined || hasDatabases || placement === 'single' || placement === 'list') {
        return (await measure(members, loads, { ms, pair, hasDatabases })).sample;
      }
      // Partition 0 is the meta group, whose leader can be another node.
      const leaderAt = ((await nodes.leaders())[1] ?? 1) - 1;
      const ordered = [...members.slice(leaderAt), ...members.slice(0, leaderAt)];
      const used = { all: ordered, leader: ordered.slice(0, 1), follower: ordered.slice(1, 2) };
      const { sample, micros } = await measure(ordered, loads, {
        ms,
        pair,
        nodes: used[placement],
      });
      const [leaderMicros = 0, second = 0, third = 0] = micros;
      const followers = {
        all: { forwarderMicros: (second + third) / 2 },
        leader: { followerMicros: (second + third) / 2 },
        follower: { forwarderMicros: second, followerMicros: third },
      };
      return { ...sample, leaderMicros, ...followers[placement] };
    },
    close: async () => {
      for (const load of loads) load.close();
      await Promise.all(members.map(({ server }) => server.end('SIGKILL')));
    },
  };
}

/** Acquires and releases locks on ZooKeeper. Each client uses one node. */
export async function zooKeeperTrial(options: ZooKeeperOptions): Promise<Trial> {
  const group = await startZooKeeperGroup(options);
  const members = group.members.map((server) => ({ server, port: server.port }));
  const loads = Array.from({ length: loadProcessCount }, () => new LoadClient());
  return {
    measure: async (ms) => (await measure(members, loads, { ms, pair: 'zookeeper' })).sample,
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
  const { kind, build } = entrant;
  if (kind === 'fencepost' && placement !== 'single') {
    const flag = findPortFlag(pair, placement, build);
    const flagsOf = (port: number) => (flag === undefined ? [] : [flag, `${port}`]);
    const nodes = await NodeGroup.start({ partitionCount: 1, folder, build, flagsOf });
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
function findPortFlag(pair: PairLoad, placement: Placement, build?: string): string | undefined {
  if (pair === 'http') return '--http-port';
  if (placement !== 'list') return undefined;
  if (build === undefined) return '--redlock-port';
  // `--compare` may name a build without that port, which recognises node-redlock by its scripts.
  const help = spawnSync(process.execPath, [commandIn(build), 'serve', '--help']).stdout;
  return help.includes('--redlock-port') ? '--redlock-port' : undefined;
}

interface MeasureOptions {
  readonly ms: number;
  readonly pair: PairLoad | 'zookeeper';
  readonly nodes?: readonly Member[];
  readonly hasDatabases?: boolean;
}

/** Without `nodes`, Redis clients run Redlock on all servers. Also returns each one's CPU time. */
async function measure(
  members: readonly Member<Target>[],
  loads: readonly LoadClient[],
  { ms, pair, nodes, hasDatabases = false }: MeasureOptions,
): Promise<{ readonly sample: Sample; readonly micros: readonly number[] }> {
  const servers = members.map(({ server }) => server);
  const ports = (nodes ?? members).map(({ port }) => port);
  const usesOneAddress = nodes !== undefined;
  const before = await Promise.all(servers.map(getCpuMs));
  const results = await Promise.all(
    loads.map((load, at) => {
      const firstClient = at * clientsPerProcess;
      const job = { ports, clients: clientsPerProcess, firstClient, warmupMs: 0, measureMs: ms };
      if (pair === 'http' || pair === 'zookeeper') return load.measure({ kind: pair, job });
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
