import { messageOf } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { DelayStory } from './delay-stories.ts';
import { lockStyles } from './lock-styles.ts';
import { Network } from './network.ts';
import { PoolStory } from './pool-stories.ts';
import { poolStyles } from './pool-styles.ts';
import type { RunOptions, RunResult } from './run.ts';
import { ClusterServers, type Link } from './servers.ts';
import { StaleStory, stalePlots } from './stale-stories.ts';
import type { Delay, Findings, Story, StoryOptions } from './story.ts';
import { Timeline } from './timeline.ts';

/*
 * Programs with one address whose commands a node delays. A run has a few rounds. In each round,
 * one fault delays one node, and each `Story` uses a key of its own. In a cluster, the last fault
 * is a slow failover. The clients' own network is quick, so one Redis would run all commands in the
 * order in which they were sent.
 */

interface Family<Style extends { readonly name: string }> {
  /** The names of its clients begin with this text. */
  readonly name: string;
  readonly styles: readonly Style[];
  createStory(options: StoryOptions<Style>): Story<Style>;
}

const roundCount = 3;
const storyCount = 16;
/** The programs acquire their first leases during this time. */
const preludeMs = 500;
/** After this time, the cluster has recovered from a fault, and no delayed command is left. */
const recoveryMs = limits.leaderWaitMs + 1_000;
const quickNetwork = { stallOdds: 1e9, resetOdds: 1e9, balancedResetOdds: 1e9 };

export function compareDelays(options: RunOptions): Promise<RunResult | undefined> {
  return compareFamily(options, {
    name: 'delayed',
    styles: lockStyles,
    createStory: (story) => new DelayStory(story),
  });
}

export function comparePools(options: RunOptions): Promise<RunResult | undefined> {
  return compareFamily(options, {
    name: 'pooled',
    styles: poolStyles,
    createStory: (story) => new PoolStory(story, options.splitsPools === true),
  });
}

export function compareStaleReleases(options: RunOptions): Promise<RunResult | undefined> {
  return compareFamily(options, {
    name: 'stale',
    styles: stalePlots,
    createStory: (story) => new StaleStory(story),
  });
}

/** Returns undefined if `options.client` excludes all clients of the family. */
async function compareFamily<Style extends { readonly name: string }>(
  options: RunOptions,
  family: Family<Style>,
): Promise<RunResult | undefined> {
  const styles = family.styles
    .map((style) => ({ ...style, name: `${family.name} ${style.name}` }))
    .filter(({ name }) => name.includes(options.client ?? ''));
  if (styles.length === 0) return undefined;
  const timeline = new Timeline(options.seed);
  const { prng } = timeline;
  const drawnCount = prng.pick([3, 3, 5]);
  const cluster = { nodeCount: options.nodeCount ?? drawnCount, hopMs: prng.pick([0, 1, 4]) };
  const servers =
    options.createServers?.(timeline) ??
    new ClusterServers(timeline, { ...cluster, hasSetting: true });
  // One address of separate servers is one server, and its pause delays every client.
  const nodeCount = servers.isSeparate ? 1 : cluster.nodeCount;
  timeline.note(JSON.stringify({ ...cluster, nodeCount }));
  const network = new Network(timeline, servers, { nodeCount, ...quickNetwork });
  const findings: Findings = { violations: [], counts: new Map() };
  const lastRound = servers.stall === undefined ? roundCount : roundCount + 1;
  const playRounds = async (): Promise<void> => {
    for (let round = 1; round <= lastRound; round += 1) {
      const delay = round > roundCount ? planSlowFailover(network) : planDelay(network);
      const stories = Array.from({ length: storyCount }, (_, at) => {
        const key = `${prng.pick(['plain', 'unique'])}:${family.name}:${round}:${at}`;
        return family.createStory({ network, findings, delay, key, style: prng.pick(styles) });
      });
      await Promise.all(stories.map((story) => story.play()));
    }
  };
  try {
    const isOver = await Promise.race([
      playRounds().then(() => true),
      timeline.runUntil(lastRound * 60_000).then(() => false),
    ]);
    if (!isOver) throw new Error('a program still waits for a reply');
  } catch (error) {
    const message = (error instanceof Error && error.stack) || messageOf(error);
    findings.violations.push({ kind: 'crash', client: messageOf(error), key: undefined, message });
  }
  timeline.stop();
  return { ...findings, simulatedMs: timeline.nowMs, trace: timeline.trace };
}

/** Schedules the fault of a round. */
function planDelay(network: Network): Delay {
  const { timeline, servers, ids } = network;
  const { prng } = timeline;
  const leaderId = servers.findLeader?.() ?? 1;
  const followerIds = ids.filter((id) => id !== leaderId);
  const kinds = ['frozen follower', 'frozen leader', 'stalled link'] as const;
  const kind = servers.stall === undefined ? 'frozen leader' : prng.pick(kinds);
  const nodeId = kind === 'frozen leader' ? leaderId : prng.pick(followerIds);
  const lengthsMs = kind === 'stalled link' ? [700, 1_300, 1_300, 2_500] : [700, 1_000, 2_500];
  const ms = prng.pick([...lengthsMs, 6_000]) + prng.below(600);
  timeline.after(preludeMs, () => {
    if (kind === 'stalled link') stall(network, [nodeId, leaderId], ms);
    else network.pause(nodeId, ms);
  });
  // The leader that judges a delayed command then isn't the one that ran the newer commands.
  if (ms > 2_000 && ids.length > 1 && prng.oneIn(2)) {
    timeline.after(preludeMs + ms - 300, () => {
      const nextId = prng.pick(ids.filter((id) => id !== nodeId && id !== servers.findLeader?.()));
      timeline.note(`node ${nextId} is asked to lead`);
      servers.transferLeadership?.(nextId);
    });
  }
  const startMs = timeline.nowMs + preludeMs;
  return { kind, nodeId, startMs, endMs: startMs + ms, recoveredMs: startMs + ms + recoveryMs };
}

/** The leader freezes, and the election takes longer than a timeout, as after a split vote. */
function planSlowFailover(network: Network): Delay {
  const { timeline, servers, ids } = network;
  const { prng } = timeline;
  const lostLeaderId = servers.findLeader?.() ?? 1;
  const followerIds = ids.filter((id) => id !== lostLeaderId);
  const links = followerIds.flatMap((from) =>
    followerIds.filter((to) => to !== from).map((to): Link => [from, to]),
  );
  const ms = prng.between(700, limits.peerTimeoutMs - 100);
  timeline.after(preludeMs, () => {
    timeline.note(`the followers can elect no leader for ${ms} ms`);
    network.pause(lostLeaderId, ms + 1_500);
    const end = servers.stall?.(links);
    timeline.after(ms, () => end?.('delivers'));
  });
  const startMs = timeline.nowMs + preludeMs;
  const times = { startMs, endMs: startMs + ms, recoveredMs: startMs + ms + recoveryMs };
  return { kind: 'slow failover', nodeId: prng.pick(followerIds), lostLeaderId, ...times };
}

function stall({ timeline, servers }: Network, [from, to]: Link, ms: number): void {
  const { prng } = timeline;
  const isMutual = prng.oneIn(2) || ms > limits.peerTimeoutMs;
  const ending = prng.oneIn(3) ? 'breaks' : 'delivers';
  timeline.note(`link ${from}${isMutual ? '<' : ''}>${to} stalls for ${ms} ms, and ${ending}`);
  const back: readonly Link[] = isMutual ? [[to, from]] : [];
  const end = servers.stall?.([[from, to], ...back]);
  timeline.after(ms, () => end?.(ending));
}
