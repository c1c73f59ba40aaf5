import { spawnSync } from 'node:child_process';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import type { PairName } from './pairs.ts';
import { measureRebuilds, rebuildShareMax } from './rebuilds.ts';
import { type Placement, pairTrial } from './target-pairs.ts';
import { type RowName, type RowResult, rowTable, type TargetResults } from './target-results.ts';
import {
  type Entrant,
  handoverTrial,
  renewalTrial,
  scriptTrial,
  setTrial,
  startTrial,
  type Trial,
  type TrialSetting,
} from './target-trials.ts';

/* `--targets` compares Fencepost with durable Redis under loads that keep the server busy. */

interface RowPlan {
  readonly open: (setting: TrialSetting) => Promise<Trial>;
  /** The length of a measurement, as a share of `--seconds`. */
  readonly share: number;
  /** The length of the warm-up, also as a share. By default, that of a measurement. */
  readonly warmupShare?: number;
  readonly roundsMax?: number;
  readonly isFencepostOnly?: true;
}

const plans: Readonly<Record<RowName, RowPlan>> = {
  release: pairPlan('set', 'single'),
  klock: pairPlan('klock', 'single'),
  redlock: pairPlan('redlock', 'single'),
  redisson: pairPlan('redisson', 'single'),
  cluster: pairPlan('set', 'all'),
  address: pairPlan('redlock', 'all'),
  list: pairPlan('redlock', 'list'),
  set: { open: (setting) => setTrial(setting, 1), share: 1 / 2, warmupShare: 2 / 3 },
  pipelined: { open: (setting) => setTrial(setting, 16), share: 1 / 2, warmupShare: 1 / 2 },
  script: { open: scriptTrial, share: 1 / 2, warmupShare: 2 / 3 },
  leader: { ...pairPlan('set', 'leader'), roundsMax: 3, isFencepostOnly: true },
  follower: { ...pairPlan('set', 'follower'), roundsMax: 3, isFencepostOnly: true },
  renewals: { open: renewalTrial, share: 2 / 3 },
  handovers: { open: handoverTrial, share: 1 / 4, warmupShare: 2 / 3 },
  start: { open: startTrial, share: 0, roundsMax: 3 },
};

/** Three nodes that share the cores take longest to compile their code, and warm up longest. */
function pairPlan(pair: PairName, placement: Placement): RowPlan {
  const warmupShare = placement === 'single' ? 1 : 2;
  return { open: (setting) => pairTrial(setting, pair, placement), share: 2 / 5, warmupShare };
}

export function findValkeyVersion(): string | undefined {
  const { stdout } = spawnSync('valkey-server', ['--version'], { encoding: 'utf8' });
  return /v=(\S+)/.exec(stdout ?? '')?.[1];
}

/**
 * Measures the selected rows, each on new servers. Calls `save` after every row.
 *
 * @returns false if V8 rebuilds objects under the pipelined loads
 */
export async function measureTargets(
  options: BenchOptions,
  context: {
    readonly folder: string;
    readonly hasRedis: boolean;
    readonly print: (text: string) => void;
    readonly save: (results: TargetResults) => Promise<void>;
  },
): Promise<boolean> {
  const { compared, leases } = options;
  const entrants: Entrant[] = [
    { name: 'Fencepost', kind: 'fencepost', ...(compared && { build: compared[1] }) },
  ];
  if (compared) entrants.push({ name: 'before', kind: 'fencepost', build: compared[0] });
  if (context.hasRedis) entrants.push({ name: 'Redis', kind: 'redis-always' });
  if (findValkeyVersion()) entrants.push({ name: 'Valkey', kind: 'valkey-always' });
  context.print('medians; ratios to Redis with appendfsync always in the same round\n');
  const rows: Partial<Record<RowName, RowResult>> = {};
  for (const name of options.rows) {
    if (name === 'start' && leases === 0) continue;
    const row = await measureRow(plans[name], entrants, options, join(context.folder, name));
    rows[name] = row;
    context.print(`${rowTable(name, row)}\n`);
    await context.save({ leases, rows });
  }
  if (!options.rows.includes('pipelined')) return true;
  const share = await measureRebuilds(join(context.folder, 'rebuilds'), compared?.[1]);
  const verdict = share > rebuildShareMax ? '; find them with node --trace-migration' : '';
  context.print(`objects that V8 rebuilds per command: ${share.toFixed(3)}${verdict}\n`);
  return share <= rebuildShareMax;
}

async function measureRow(
  plan: RowPlan,
  all: readonly Entrant[],
  { rounds, seconds, leases }: BenchOptions,
  root: string,
): Promise<RowResult> {
  const entrants = all.filter(({ name }) => name === 'Fencepost' || !plan.isFencepostOnly);
  const measureMs = seconds * plan.share * 1_000;
  const warmupMs = seconds * (plan.warmupShare ?? plan.share) * 1_000;
  const trials: Trial[] = [];
  try {
    for (const entrant of entrants) {
      const folder = join(root, entrant.name);
      await mkdir(folder, { recursive: true });
      const trial = await plan.open({ entrant, folder, leases });
      trials.push(trial);
      // Redis compiles nothing, so only its clients need a warm-up.
      if (warmupMs > 0) await trial.measure(entrant.kind === 'fencepost' ? warmupMs : measureMs);
    }
    const roundCount = Math.min(rounds, plan.roundsMax ?? rounds);
    const samples = await measureInRotation(trials, roundCount, (each) => each.measure(measureMs));
    return Object.fromEntries(entrants.map(({ name }, place) => [name, samples[place]]));
  } finally {
    for (const trial of trials) await trial.close();
    await rm(root, { recursive: true, force: true });
  }
}
