import { join } from 'node:path';
import { NodeGroup } from '../harness/node-group.ts';
import type { ServerProcess } from '../harness/server-process.ts';
import { LoadClient } from './load-client.ts';
import { type PairName, pairOf } from './pairs.ts';
import { getCpuMs, loadScripts, startTarget } from './target.ts';
import type { Sample } from './target-results.ts';
import type { Trial, TrialSetting } from './target-trials.ts';

/**
 * `single` is one server. The others are three: a client of Fencepost uses any one node (`all`),
 * the leader, a follower, or all nodes as a Redlock `list`. A client of Redis always uses the list.
 */
export type Placement = 'single' | 'all' | 'leader' | 'follower' | 'list';

/**
 * A Redlock client writes to three servers, so it needs more CPU time than a client of a cluster.
 * Two load processes keep a single thread from limiting either side.
 */
const loadProcessCount = 2;
const clientsPerProcess = 25;

/** Acquires and releases locks. Both sides use the same client code. */
export async function pairTrial(
  setting: TrialSetting,
  wanted: PairName,
  placement: Placement,
): Promise<Trial> {
  const { entrant, folder } = setting;
  const { build } = entrant;
  const isFencepost = entrant.kind === 'fencepost';
  const pair = wanted === 'klock' && !isFencepost ? 'set' : wanted;
  const nodes =
    isFencepost && placement !== 'single'
      ? await NodeGroup.start({ partitionCount: 1, folder, build })
      : undefined;
  const servers: ServerProcess[] = [];
  for (const id of placement === 'single' ? [1] : [1, 2, 3]) {
    const server =
      nodes?.server(id) ?? (await startTarget({ ...entrant, folder: join(folder, `${id}`) }));
    await loadScripts(server, pairOf(pair).scripts);
    servers.push(server);
  }
  const loads = Array.from({ length: loadProcessCount }, () => new LoadClient());
  return {
    measure: async (ms) => {
      if (nodes === undefined || placement === 'single' || placement === 'list') {
        return (await measure(servers, loads, { ms, pair })).sample;
      }
      // Partition 0 is the meta group, whose leader can be another node.
      const leaderAt = ((await nodes.leaders())[1] ?? 1) - 1;
      const ordered = [...servers.slice(leaderAt), ...servers.slice(0, leaderAt)];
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
      await Promise.all(servers.map((server) => server.end('SIGKILL')));
    },
  };
}

/** Without `nodes`, the clients run Redlock on all servers. Also returns each server's CPU time. */
async function measure(
  servers: readonly ServerProcess[],
  loads: readonly LoadClient[],
  {
    ms,
    pair,
    nodes,
  }: { readonly ms: number; readonly pair: PairName; readonly nodes?: readonly ServerProcess[] },
): Promise<{ readonly sample: Sample; readonly micros: readonly number[] }> {
  const ports = (nodes ?? servers).map(({ port }) => port);
  const job = { ports, pair, usesOneAddress: nodes !== undefined, clients: clientsPerProcess };
  const before = await Promise.all(servers.map(getCpuMs));
  const results = await Promise.all(
    loads.map((load, at) => {
      const own = { firstClient: at * clientsPerProcess, warmupMs: 0, measureMs: ms };
      return load.measure({ kind: 'quorum', job: { ...job, ...own } });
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
  };
  return { sample, micros };
}

function sum(values: readonly number[]): number {
  return values.reduce((total, each) => total + each, 0);
}
