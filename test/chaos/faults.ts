import { allDirections, type Direction, directionsBetween } from '../harness/network.ts';
import { type Prng, shuffled } from '../harness/prng.ts';
import type { Capabilities } from './abilities.ts';
import type { Cluster } from './cluster.ts';
import { leak, slowDns } from './partial-faults.ts';

/** The objects and callbacks that a fault can use. */
export interface FaultContext {
  readonly cluster: Cluster;
  readonly prng: Prng;
  /** The node that leads the most partitions. */
  readonly busiestLeader: () => number;
  /** Keeps the fault active for `ms`. */
  readonly hold: (ms: number) => Promise<void>;
  /** Logs one line, for example when the fault starts or ends. */
  readonly tell: (line: string) => void;
}

/** A fault. `run` injects it, keeps it active for a while, and reverts it. */
export interface Fault {
  readonly name: string;
  readonly summary: string;
  /** A feature that the fault requires. Without it, the fault is skipped. */
  readonly needs?: keyof Capabilities;
  /** A feature that makes the fault more severe if the machine supports it. */
  readonly uses?: keyof Capabilities;
  /** Whether a majority stays alive and connected, and must therefore continue to grant locks. */
  readonly keepsMajority: boolean;
  /**
   * Whether another fault can be active at the same time, because this one neither stops processes
   * nor cuts links.
   */
  readonly isCompanion?: boolean;
  readonly run: (context: FaultContext) => Promise<void>;
}

const hourSeconds = 3_600;

export const faults: readonly Fault[] = [
  {
    name: 'kill',
    summary: 'kill -9 a minority, usually including the busiest leader, and restart it',
    keepsMajority: true,
    run: async ({ cluster, prng, busiestLeader, hold, tell }) => {
      const victims = minorityOf(cluster, prng, busiestLeader());
      tell(`kill -9 node ${victims.join()}`);
      await cluster.end(victims, 'SIGKILL');
      await hold(prng.between(1_500, 3_500));
      tell(`start node ${victims.join()}`);
      await cluster.start(victims);
    },
  },
  {
    name: 'restart',
    summary: 'kill -9 one or two nodes and restart them, sometimes slowly',
    uses: 'ownDisks',
    keepsMajority: false,
    run: async (context) => {
      const { cluster, prng, hold, tell } = context;
      const victims = shuffled(cluster.nodeIds, prng).slice(0, prng.between(1, 2));
      tell(`kill -9 node ${victims.join()}`);
      await cluster.end(victims, 'SIGKILL');
      await hold(prng.between(0, 500));
      tell(`start node ${victims.join()}`);
      cluster.launch(victims);
      if (prng.oneIn(2)) await slowDown(prng.pick(victims), context);
    },
  },
  {
    name: 'stall',
    summary: 'block writes to the disk of the busiest leader for some seconds',
    needs: 'ownDisks',
    keepsMajority: true,
    run: async (context) => {
      await stallDisk(context.busiestLeader(), context);
    },
  },
  {
    name: 'stop',
    summary: 'stop the busiest leader with SIGTERM, and restart it',
    keepsMajority: true,
    run: async ({ cluster, busiestLeader, prng, hold, tell }) => {
      const victim = busiestLeader();
      tell(`SIGTERM to node ${victim}`);
      await cluster.end([victim], 'SIGTERM');
      await hold(prng.between(500, 2_000));
      tell(`start node ${victim}`);
      await cluster.start([victim]);
    },
  },
  {
    name: 'pause',
    summary: 'pause a minority with SIGSTOP, usually including the busiest leader',
    keepsMajority: true,
    run: async ({ cluster, prng, busiestLeader, hold, tell }) => {
      const victims = minorityOf(cluster, prng, busiestLeader());
      tell(`SIGSTOP to node ${victims.join()}`);
      for (const victim of victims) cluster.pause(victim);
      await hold(prng.between(500, 4_000));
      tell(`SIGCONT to node ${victims.join()}`);
      for (const victim of victims) cluster.resume(victim);
    },
  },
  partitionFault('halves', 'two random halves', ({ cluster, prng }) => {
    const ids = shuffled(cluster.nodeIds, prng);
    const border = Math.floor(ids.length / 2);
    return directionsBetween(ids.slice(0, border), ids.slice(border));
  }),
  partitionFault('isolate', 'the busiest leader is isolated', ({ cluster, busiestLeader }) => {
    const leader = busiestLeader();
    const others = cluster.nodeIds.filter((nodeId) => nodeId !== leader);
    return directionsBetween([leader], others);
  }),
  partitionFault('one-way', "the busiest leader can't send, or can't receive", (context) => {
    const leader = context.busiestLeader();
    const others = context.cluster.nodeIds.filter((nodeId) => nodeId !== leader);
    const isDeaf = context.prng.oneIn(2);
    return others.map((other) =>
      isDeaf ? { from: other, to: leader } : { from: leader, to: other },
    );
  }),
  partitionFault('ring', 'a ring, in which each node reaches only its neighbours', (c) =>
    ringOf(shuffled(c.cluster.nodeIds, c.prng)),
  ),
  {
    name: 'kill-all',
    summary: 'kill -9 all nodes at once, and restart them',
    keepsMajority: false,
    run: async ({ cluster, prng, hold, tell }) => {
      tell('kill -9 all nodes');
      await cluster.end(cluster.nodeIds, 'SIGKILL');
      await hold(prng.between(100, 1_000));
      tell('start all nodes');
      await cluster.start(cluster.nodeIds);
    },
  },
  {
    name: 'power-loss',
    summary: 'all nodes lose power, and with it all writes that were not synced',
    needs: 'ownDisks',
    keepsMajority: false,
    run: async ({ cluster, prng, hold, tell }) => {
      tell('power loss of all nodes');
      const nodes = [...cluster.nodes.values()];
      for (const { place } of nodes) cluster.pause(place.nodeId);
      for (const { volume } of nodes) volume.failPower();
      await cluster.end(cluster.nodeIds, 'SIGKILL');
      for (const { volume } of nodes) volume.restore();
      await hold(prng.between(100, 1_000));
      tell('start all nodes');
      await cluster.start(cluster.nodeIds);
    },
  },
  {
    name: 'clock',
    summary: 'the wall clocks of some nodes jump by up to an hour, several times',
    needs: 'wallClock',
    keepsMajority: true,
    isCompanion: true,
    run: async ({ cluster, prng, hold, tell }) => {
      for (let jump = 0; jump < 5; jump += 1) {
        for (const nodeId of cluster.nodeIds) {
          if (!prng.oneIn(2)) continue;
          const seconds = prng.between(-hourSeconds, hourSeconds);
          tell(`move the wall clock of node ${nodeId} by ${seconds} s`);
          await cluster.setWallClock(nodeId, seconds);
        }
        await hold(500);
      }
      for (const nodeId of cluster.nodeIds) await cluster.setWallClock(nodeId, 0);
    },
  },
  {
    name: 'slow',
    summary: 'all links have random delays, so that messages overtake each other',
    keepsMajority: false,
    isCompanion: true,
    run: async ({ cluster, prng, hold, tell }) => {
      const slowness = { delayMs: prng.between(1, 50), jitterMs: prng.between(20, 200) };
      tell(`delay all links by ${slowness.delayMs} to ${slowness.delayMs + slowness.jitterMs} ms`);
      await cluster.network.slow(slowness);
      await hold(prng.between(2_000, 4_000));
      await cluster.network.slow(undefined);
    },
  },
  slowDns,
  leak,
];

/** @throws Error if there is no such fault */
export function getFault(name: string): Fault {
  const fault = faults.find((one) => one.name === name);
  if (fault !== undefined) return fault;
  const known = faults.map((one) => one.name).join(', ');
  throw new Error(`unknown fault ${name}; known faults are ${known}`);
}

/** Defines a fault that cuts some links for a while and then restores them. */
function partitionFault(
  name: string,
  summary: string,
  choose: (context: FaultContext) => readonly Direction[],
): Fault {
  return {
    name,
    summary: `partition: ${summary}`,
    keepsMajority: true,
    run: async (context) => {
      const directions = choose(context);
      const links = directions.map(({ from, to }) => `${from}>${to}`).join(' ');
      context.tell(`cut ${links}`);
      await context.cluster.network.cut(directions);
      await context.hold(context.prng.between(1_500, 5_000));
      context.tell('restore links');
      await context.cluster.network.cut([]);
    },
  };
}

/** Pauses a node while it starts, or blocks its disk, for up to five seconds. */
async function slowDown(nodeId: number, context: FaultContext): Promise<void> {
  const { cluster, prng, hold, tell } = context;
  await hold(prng.between(0, 800));
  if (cluster.getNode(nodeId).volume.setStalled !== undefined && prng.oneIn(2)) {
    await stallDisk(nodeId, context);
    return;
  }
  tell(`SIGSTOP to node ${nodeId}`);
  cluster.pause(nodeId);
  await hold(prng.between(500, 5_000));
  tell(`SIGCONT to node ${nodeId}`);
  cluster.resume(nodeId);
}

async function stallDisk(
  nodeId: number,
  { cluster, prng, hold, tell }: FaultContext,
): Promise<void> {
  tell(`block writes to the disk of node ${nodeId}`);
  cluster.setDiskStalled(nodeId, true);
  await hold(prng.between(500, 5_000));
  tell(`unblock the disk of node ${nodeId}`);
  cluster.setDiskStalled(nodeId, false);
}

/** Chooses a minority of the nodes. It includes the leader in two out of three cases. */
function minorityOf(cluster: Cluster, prng: Prng, leader: number): readonly number[] {
  const most = Math.ceil(cluster.nodeIds.length / 2) - 1;
  const count = prng.between(1, Math.max(1, most));
  const others = shuffled(
    cluster.nodeIds.filter((nodeId) => nodeId !== leader),
    prng,
  );
  const first = prng.oneIn(3) ? [] : [leader];
  return [...first, ...others].slice(0, count);
}

/** Returns the links to cut so that the nodes form a ring, in the given order. */
export function ringOf(ids: readonly number[]): readonly Direction[] {
  const apart = (from: number, to: number): boolean => {
    const distance = Math.abs(ids.indexOf(from) - ids.indexOf(to));
    // With three nodes, all are neighbours. Cut the link between the first and the last one.
    if (ids.length <= 3) return distance === ids.length - 1;
    return distance !== 1 && distance !== ids.length - 1;
  };
  return allDirections(ids).filter(({ from, to }) => apart(from, to));
}
