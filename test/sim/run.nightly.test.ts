import { describe, expect, test } from 'vitest';
import { Transport } from '../../src/transport/transport.ts';
import type { TransportOptions } from '../../src/transport/types.ts';
import { seedOf } from '../seed.ts';
import { parseOptions } from './options.ts';
import { gapsOf, type RunCounts, runSeed } from './run.ts';
import { hostOf } from './world/sim-transport.ts';

/** Short runs with fixed seeds. For long ones, use `npm run sim`. */
const seed = seedOf(8);
const runsMsMax = 300_000;

describe('runSeed', () => {
  test('returns the same hash for the same seed', { timeout: runsMsMax }, async () => {
    const options = { seed: seed + 4, nodeCount: 3 };
    const first = await runSeed({ ...options, trace: undefined });
    const other = await runSeed({ seed: seed + 1, nodeCount: 1, trace: undefined });
    const lines: string[] = [];
    const second = await runSeed({ ...options, trace: (line) => void lines.push(line) });
    expect(first.violation).toBeUndefined();
    expect(second).toEqual(first);
    expect(other.hash).not.toBe(first.hash);
    expect(lines.length).toBeGreaterThan(100);
  });
});

test('a finished run leaves no transport that would keep its world in memory', async () => {
  const options = { seed, nodeCount: 1, trace: undefined };
  await runSeed({ ...options, fields: { safetyMs: 1 } });
  // The cast is safe: the host is looked up before any other option is used.
  const events = { listen: { host: hostOf(1) } } as TransportOptions;
  expect(() => Transport.open(events)).toThrow('no simulated node listens');
});

test('a run ends at untilMs, with the events of a whole run up to then', async () => {
  const traceUntil = async (untilMs: number): Promise<readonly string[]> => {
    const lines: string[] = [];
    const trace = (line: string): void => void lines.push(line);
    const { counts } = await runSeed({ seed, nodeCount: 1, trace }, untilMs);
    expect(counts.simulatedMs).toBeLessThanOrEqual(untilMs);
    return lines;
  };
  const [short, long] = [await traceUntil(5_000), await traceUntil(10_000)];
  expect(short).not.toEqual([]);
  expect(long.slice(0, short.length)).toEqual(short);
});

test('careless clients cause findings, and a seed with scripts repeats within one process', {
  timeout: runsMsMax,
}, async () => {
  const options = { seed, nodeCount: 1, focus: 'careless', trace: undefined } as const;
  const fields = { knobs: { stepsPerClockRead: 1 }, isGuarded: true, safetyMs: 150_000 };
  const first = await runSeed({ ...options, fields });
  expect(first.violation).toBeUndefined();
  expect(first.counts.findings).toBeGreaterThan(0);
  expect(first.counts.withheld).toBeGreaterThan(0);
  expect((await runSeed({ ...options, fields })).hash).toBe(first.hash);
});

test('tokens follow clocks that jump, also to 1970 and 2099', async () => {
  const options = { seed, nodeCount: 1, trace: undefined };
  const faults = ['wall-jump', 'absurd-clock', 'lost-token', 'crash'] as const;
  const pace = { safetyMs: 20_000, faultEveryMs: 1_000, thinkMs: 2_000 };
  const fields = { ...pace, faults, hasClockTokens: true };
  const { violation, counts } = await runSeed({ ...options, fields });
  expect(violation).toBeUndefined();
  expect(counts.clockTokens).toBeGreaterThan(0);
  expect(counts.clockTokens + counts.absurdClockTokens).toBeLessThanOrEqual(counts.grants);
});

test('late unlocks apply while nodes pause', async () => {
  // Not every seed has a late unlock in so short a run.
  const options = { seed: 1, nodeCount: 3, focus: 'late-locks', trace: undefined } as const;
  const pace = {
    safetyMs: 60_000,
    thinkMs: 5_000,
    hasUniqueOwners: false,
    faults: ['pause'],
  } as const;
  const { violation, counts } = await runSeed({ ...options, fields: pace }, pace.safetyMs - 1);
  expect(violation).toBeUndefined();
  expect(counts.lateUnlocks).toBeGreaterThan(0);
});

test('the simulator starts with a random seed, unless one is given', () => {
  const seeds = Array.from({ length: 10 }, () => parseOptions(['--seconds', '1']).seed);
  expect(new Set(seeds).size).toBeGreaterThan(1);
  expect(parseOptions(['--seconds', '1', '--seed', '7']).seed).toBe(7);
});

describe('gapsOf', () => {
  const counts: RunCounts = {
    events: 1_000,
    simulatedMs: 1_000,
    faults: 3,
    leaders: 3,
    committed: 10,
    cuts: 0,
    checkpoints: 1,
    installs: 0,
    handovers: 0,
    crashReports: 0,
    starts: 3,
    requests: 10,
    done: 5,
    reads: 5,
    unknown: 0,
    down: 0,
    grants: 2,
    expiries: 1,
    memberChanges: 0,
    operations: 0,
    replaced: 0,
    executed: 0,
    aborted: 0,
    published: 0,
    heard: 0,
    collectionReplies: 0,
    delivered: 0,
    served: 0,
    left: 0,
    ephemeral: 0,
    pipelined: 0,
    batches: 0,
    quorums: 0,
    findings: 0,
    delayedByNetwork: 0,
    delayedInCluster: 0,
    withheld: 0,
    taken: 0,
    unguarded: 0,
    lateApplied: 0,
    lateDropped: 0,
    lateUnlocks: 0,
    lateLocksLeft: 0,
    clockTokens: 0,
    queueServed: 0,
    queueOffers: 0,
    queueStops: 0,
    finalReleases: 0,
    finalRefusals: 0,
    finalForgotten: 0,
    finalLocksLeft: 0,
    asyncServed: 0,
    asyncCancelled: 0,
    asyncCancelledGrants: 0,
    asyncRevoked: 0,
    asyncPassedOver: 0,
    asyncLocksLeft: 0,
    absurdClockTokens: 0,
  };

  test('returns nothing if all kinds of events occurred', () => {
    expect(gapsOf(counts, 2)).toEqual([]);
  });

  test.each([
    [{ leaders: 2 }, 'leadership never moved'],
    [{ checkpoints: 0 }, 'nothing was compacted'],
    [{ reads: 0 }, 'nothing was read'],
    [{ grants: 0 }, 'nothing was granted'],
  ])('names the missing kind of event: %j', (missing, gap) => {
    expect(gapsOf({ ...counts, ...missing }, 2)).toEqual([gap]);
  });
});
