import { limits } from '../../../src/base/limits.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { Prng } from '../../harness/prng.ts';
import { median } from '../../harness/statistics.ts';
import { table } from '../../harness/text-table.ts';
import { drawProfile, noClients, type Profile, reliableFrames } from '../profile.ts';
import { advance } from '../run.ts';
import type { SimNode } from '../world/sim-node.ts';
import { replaceTransport } from '../world/sim-transport.ts';
import { World } from '../world/world.ts';

/*
 * `--latency` measures in virtual time how the distance between nodes affects a lock command and a
 * failover. The nodes use the production timers. Their code takes no time, and a sync up to 1 ms.
 */

export interface LatencyOptions {
  readonly seed: number;
  readonly seeds: number;
  readonly nodes: number;
}

interface Sample {
  readonly leaderMs: number;
  readonly forwardedMs: number;
  /** From the fault to the first grant on a follower. */
  readonly crashMs: number;
  readonly powerLossMs: number;
  readonly errorCount: number;
  /** Elections while no node had failed. */
  readonly electionCount: number;
}

/** Each `World` changes the limits. */
const productionLimits = { ...limits };

const settleMs = 10_000;
const quietMs = 20_000;
const replyMsMax = 60_000;

/** Returns a table with one line for each round-trip time. */
export async function measureLatency(
  roundTripsMs: readonly number[],
  { seed, seeds, nodes }: LatencyOptions,
): Promise<string> {
  replaceTransport();
  const times = ['leader ms', 'forwarded ms', 'crash ms', 'max', 'power loss ms', 'max'];
  const lines = [['round trip ms', ...times, 'errors', 'needless elections']];
  for (const roundTripMs of roundTripsMs) {
    const samples: Sample[] = [];
    const profile = quietProfileOf(nodes, roundTripMs);
    for (let at = 0; at < seeds; at += 1) samples.push(await measureSeed(seed + at, profile));
    const all = (name: keyof Sample): readonly number[] => samples.map((each) => each[name]);
    const spread = (name: keyof Sample): readonly string[] =>
      [median(all(name)), Math.max(...all(name))].map((ms) => ms.toFixed(0));
    const total = (name: keyof Sample): string => `${all(name).reduce((a, b) => a + b, 0)}`;
    lines.push([
      `${roundTripMs}`,
      median(all('leaderMs')).toFixed(1),
      median(all('forwardedMs')).toFixed(1),
      ...spread('crashMs'),
      ...spread('powerLossMs'),
      total('errorCount'),
      total('electionCount'),
    ]);
  }
  return table(lines);
}

/** Returns a cluster without faults or clients of its own. */
export function quietProfileOf(nodeCount: number, roundTripMs: number): Profile {
  const drawn = drawProfile(new Prng(1), { nodeCount });
  return {
    ...drawn,
    ...noClients,
    partitionCount: 1,
    faults: [],
    clientCount: 0,
    hasClockTokens: false,
    isGuarded: false,
    hasUniqueOwners: false,
    network: { ...reliableFrames, delayMicrosMax: 8, delayMicrosMin: roundTripMs * 500 },
    connectionLimits: {},
    disk: { onLoop: false, syncMicrosMax: 1_000 },
    drift: 0,
    longTurnOneIn: 1_000_000,
    knobs: { ...drawn.knobs, ...productionLimits },
  };
}

async function measureSeed(seed: number, profile: Profile): Promise<Sample> {
  const world = new World({ seed, profile, nodeCount: profile.nodeCount, trace: undefined });
  const { scheduler } = world;
  const prng = new Prng(seed);
  const raftOf = (node: SimNode) => node.process?.partitions?.[1]?.raft;
  const getNode = (isLeader: boolean): SimNode => {
    const found = world.nodes.filter((node) => raftOf(node)?.isLeader === isLeader);
    if (found.length === 0) throw new Error(`seed ${seed}: the cluster has no leader`);
    return prng.pick(found);
  };
  let errorCount = 0;
  /** Returns the time until a grant. Repeats the command after an error. */
  const lock = async (node: SimNode): Promise<number> => {
    const startMs = scheduler.nowMs;
    let grantedAtMs: number | undefined;
    const onReply = (reply: Reply): void => {
      if (reply.kind === 'integer') grantedAtMs = scheduler.nowMs;
      else {
        errorCount += 1;
        scheduler.after(1_000, send);
      }
    };
    const send = (): void => {
      const args = ['KLOCK', `lock:${scheduler.nowMicros}`, 'owner', '3600000'];
      node.process?.ask(args, onReply);
    };
    scheduler.after(0, send);
    while (grantedAtMs === undefined) {
      if (scheduler.nowMs - startMs > replyMsMax) throw new Error(`seed ${seed}: no grant`);
      await advance(world, 1, []);
    }
    return grantedAtMs - startMs;
  };
  const failOver = async (losesPower: boolean): Promise<number> => {
    await advance(world, settleMs + prng.below(1_000), []);
    const [leader, follower] = [getNode(true), getNode(false)];
    leader.crash(losesPower);
    world.nodeDied(leader.nodeId);
    const ms = await lock(follower);
    leader.start();
    return ms;
  };
  world.start();
  await advance(world, settleMs, []);
  const term = raftOf(getNode(true))?.term ?? 0;
  await advance(world, quietMs + prng.below(1_000), []);
  const leaderMs = await lock(getNode(true));
  await advance(world, 1_000 + prng.below(1_000), []);
  const forwardedMs = await lock(getNode(false));
  const electionCount = (raftOf(getNode(true))?.term ?? 0) - term;
  const [crashMs, powerLossMs] = [await failOver(false), await failOver(true)];
  return { leaderMs, forwardedMs, crashMs, powerLossMs, errorCount, electionCount };
}
