import { messageOf } from '../../src/base/errors.ts';
import { Checker, type Violation } from './checker.ts';
import { compareDelays, comparePools, compareStaleReleases } from './delays.ts';
import { Job, type Library, libraries } from './libraries.ts';
import { type Group, Owner } from './model.ts';
import { type Address, Network, Pipeline, Pool } from './network.ts';
import { drawRandomCommand } from './scripts.ts';
import { ClusterServers, type Servers } from './servers.ts';
import { Timeline } from './timeline.ts';

export interface RunOptions {
  readonly seed: number;
  /** By default, the seed chooses 3 or 5. */
  readonly nodeCount?: number | undefined;
  /** Runs only the clients whose name contains this text. */
  readonly client?: string | undefined;
  /** Spreads each pool over the nodes, as a balancer without affinity does, for a control. */
  readonly splitsPools?: boolean | undefined;
  /** Replaces the cluster, for a control. */
  readonly createServers?: (timeline: Timeline) => Servers;
}

export interface RunResult {
  readonly violations: readonly Violation[];
  readonly counts: ReadonlyMap<string, number>;
  readonly simulatedMs: number;
  readonly trace: Timeline['trace'];
}

/** Jobs and faults start during this time. */
const busyMs = 30_000;
/** The clients move to a new key at this interval, so that one long lease doesn't end the test. */
const keyMs = 5_000;
const groupCount = 6;

/** Runs one seed: the libraries, and each family of `delays.ts`, on their own servers. */
export async function compare(options: RunOptions): Promise<RunResult> {
  const parts = [
    await compareLibraries(options),
    await compareDelays(options),
    await comparePools(options),
    await compareStaleReleases(options),
  ];
  const results = parts.filter((part) => part !== undefined);
  if (results.length === 0) throw new RangeError(`no client's name contains ${options.client}`);
  const counts = new Map<string, number>();
  for (const [name, count] of results.flatMap((result) => [...result.counts])) {
    counts.set(name, (counts.get(name) ?? 0) + count);
  }
  return {
    violations: results.flatMap(({ violations }) => violations),
    counts,
    simulatedMs: results.reduce((sum, { simulatedMs }) => sum + simulatedMs, 0),
    trace: results.flatMap(({ trace }) => trace),
  };
}

/** Returns undefined if `options.client` excludes all libraries. */
async function compareLibraries(options: RunOptions): Promise<RunResult | undefined> {
  const chosen = libraries.filter(({ name }) => name.includes(options.client ?? ''));
  if (chosen.length === 0) return undefined;
  const timeline = new Timeline(options.seed);
  const { prng } = timeline;
  const drawnCount = prng.pick([3, 3, 5]);
  const nodeCount = options.nodeCount ?? drawnCount;
  const hasSetting = !prng.oneIn(5);
  const hasPort = options.seed % 3 !== 0;
  const hopMs = prng.pick([0, 0, 1, 4]);
  const odds = {
    stallOdds: prng.pick([15, 60, 1_000]),
    resetOdds: prng.pick([8, 40, 1e6, 1e6]),
    balancedResetOdds: prng.pick([3, 8, 1e6]),
    slowNodeId: prng.oneIn(3) ? 1 : undefined,
  };
  timeline.note(JSON.stringify({ nodeCount, hasSetting, hasPort, hopMs, ...odds }));
  const servers =
    options.createServers?.(timeline) ??
    new ClusterServers(timeline, { nodeCount, hasSetting, hasPort, hopMs });
  const network = new Network(timeline, servers, { nodeCount, ...odds });
  const checker = new Checker(network);
  const programs: Promise<void>[] = [];
  for (let number = 1; number <= groupCount; number += 1) {
    const library = prng.pick(chosen);
    const isUnique = hasSetting && !library.isRecognized && !prng.oneIn(10);
    const hasVotes = isUnique || library.isRecognized === true;
    const group: Group = {
      name: library.name,
      type: library.type ?? 'string',
      capacity: library.capacity ?? 1,
      isBalanced: library.hasOneAddress === true || !hasVotes || prng.oneIn(3),
      hasVotes,
      hasOneHold: library.neverAcquiresAfterRelease === true,
    };
    const needsPattern = isUnique && (group.isBalanced || !hasPort);
    const prefix = `${needsPattern ? 'unique' : 'plain'}:${number}:`;
    for (const name of ['a', 'b', 'c'].slice(prng.below(3))) {
      programs.push(runProgram({ network, checker, library, group, prefix, name }));
    }
  }
  if (prng.oneIn(4)) programs.push(sendRandomCommands(network));
  const simulatedMs = planFaults(network) + 10_000;
  try {
    // A program may wait for longer than the run, so only its failure counts.
    await Promise.race([timeline.runUntil(simulatedMs), Promise.all(programs).then(never)]);
  } catch (error) {
    const message = (error instanceof Error && error.stack) || messageOf(error);
    checker.violations.push({ kind: 'crash', client: messageOf(error), key: 'random', message });
  }
  const { violations, counts } = checker;
  return { violations, counts, simulatedMs, trace: timeline.trace };
}

function never(): Promise<never> {
  return new Promise(() => undefined);
}

interface Program {
  readonly network: Network;
  readonly checker: Checker;
  readonly library: Library;
  readonly group: Group;
  readonly prefix: string;
  readonly name: string;
}

/** Runs jobs one after the other. Some outlast their lease, and some never release it. */
async function runProgram(program: Program): Promise<void> {
  const { network, checker, library, group, prefix, name } = program;
  const { timeline } = network;
  const { prng } = timeline;
  const pool = library.drawPool?.(prng);
  const addresses = (group.isBalanced ? [undefined] : network.ids).map(
    (id): Address => (pool ? new Pool(network, id, pool) : new Pipeline(network, id)),
  );
  const work = (): Promise<void> => {
    const pausedMs = prng.oneIn(4) ? Math.max(0, network.resumeMs - timeline.nowMs) : 0;
    const msMax = prng.oneIn(60) ? 45_000 : prng.pick([5, 300, pausedMs > 0 ? 12_000 : 3_000]);
    return timeline.sleep(pausedMs + prng.below(msMax));
  };
  for (let number = 1; timeline.nowMs < busyMs; number += 1) {
    await timeline.sleep(prng.below(prng.pick([50, 3_000])));
    const keyNumber = Math.floor(timeline.nowMs / keyMs);
    const key = prefix + (prng.oneIn(6) ? prng.between(0, keyNumber) : keyNumber);
    const owner = new Owner(group, key, `${name}${number}`.padEnd(16, '_'));
    const job = new Job({ timeline, checker, addresses, owner });
    const call = async <Result>(step: (job: Job) => Promise<Result>): Promise<Result> => {
      owner.isInCall = true;
      const result = await step(job);
      owner.isInCall = false;
      return result;
    };
    checker.add(owner);
    if (!(await call(library.acquire))) continue;
    await work();
    for (let left = prng.below(4); left > 0 && job.isValid; left -= 1) {
      if (await call(library.change)) await work();
    }
    if (!prng.oneIn(10)) await call(library.release);
    if (prng.oneIn(2)) for (const each of addresses) if (each instanceof Pool) each.exit();
  }
}

/** Sends each command through one node or several. No reply is wrong, but no node may fail. */
async function sendRandomCommands(network: Network): Promise<void> {
  const { timeline, ids } = network;
  const { prng } = timeline;
  const options = { size: 1, timeoutMs: 200, retryCount: 0, hasHandshake: false };
  const pools = ids.map((id) => new Pool(network, id, options));
  for (let number = 0; timeline.nowMs < busyMs; number += 1) {
    await timeline.sleep(prng.below(100));
    const step = number % 5;
    const args = drawRandomCommand(prng, `unique:random:${number - step}`, step);
    const nodeIds = prng.oneIn(step === 1 ? 4 : 2) ? [prng.pick(ids)] : ids;
    timeline.note(`via ${nodeIds}: ${args.join(' ')}`, 'random');
    await Promise.all(nodeIds.map((id) => pools[id - 1]?.send({ args })));
  }
}

/** Returns the time at which the last fault has ended. Usually, a majority keeps running. */
function planFaults(network: Network): number {
  const { timeline, ids, down, servers } = network;
  const { prng } = timeline;
  const minority = (ids.length - 1) / 2;
  let endMs = busyMs;
  for (let left = prng.below(8); left > 0; left -= 1) {
    const atMs = prng.between(1_000, busyMs);
    const nodeId = prng.pick(ids);
    const kind = prng.pick(['pause', 'pause', 'pause', 'pause', 'pause', 'transfer', 'kill']);
    const pauseMs =
      prng.pick([300, 1_200, 1_200, 3_000, 6_000, 16_000, 35_000, 65_000]) + prng.below(700);
    if (kind === 'pause') endMs = Math.max(endMs, atMs + pauseMs);
    timeline.after(atMs, () => {
      const mayStopMajority = kind === 'pause' && pauseMs < 7_000 && prng.oneIn(4);
      if (down.has(nodeId) || (down.size >= minority && !mayStopMajority)) return;
      if (kind === 'pause') return network.pause(nodeId, pauseMs);
      if (kind === 'kill') return network.kill(nodeId);
      timeline.note(`node ${nodeId} is asked to lead`);
      servers.transferLeadership?.(nodeId);
    });
  }
  return endMs;
}
