import { spawnSync } from 'node:child_process';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import { measureRebuilds, rebuildShareMax } from './rebuilds.ts';
import { reconnectTrial } from './reconnects.ts';
import { buildSlowDisk } from './slow-disk.ts';
import { type PairLoad, type Placement, pairTrial } from './target-pairs.ts';
import {
  findVerdict,
  type RowName,
  type RowResult,
  rowTable,
  type TargetResults,
} from './target-results.ts';
import {
  type Entrant,
  pipelinedTrial,
  renewalsPerSecond,
  renewalTrial,
  type Trial,
  type TrialSetting,
} from './target-trials.ts';
import { type WarmupSide, warmUp } from './warm-up.ts';

/* `--targets` compares Fencepost with durable Redis under loads that keep the server busy. */

interface RowPlan {
  readonly open: (setting: TrialSetting) => Promise<Trial>;
  /** The length of a measurement, as a share of `--seconds`. */
  readonly share: number;
  /** The length of the warm-up, as a multiple of `--warmup`. By default, 1. */
  readonly warmupFactor?: number;
  /** Limits `--rounds` for a row whose rounds are long. */
  readonly roundsMax?: number;
  readonly hasSlowDisk?: true;
  /** The target for the rate, as a share of Redis'. Rates are too noisy to fail a run. */
  readonly ratioMin?: number;
}

/** The warm-up needs more pairs, because the code for each batch runs so seldom. */
const sharedPlan: RowPlan = { ...pairPlan('set', 'shared'), share: 1, warmupFactor: 4 };

const plans: Readonly<Record<RowName, RowPlan>> = {
  release: pairPlan('set', 'single'),
  klock: pairPlan('klock', 'single'),
  redlock: pairPlan('redlock', 'single'),
  redisson: pairPlan('redisson', 'single'),
  http: pairPlan('http', 'single'),
  leader: pairPlan('set', 'leader'),
  cluster: pairPlan('set', 'all'),
  'redlock-leader': pairPlan('redlock', 'leader'),
  address: pairPlan('redlock', 'all'),
  databases: { ...pairPlan('redlock', 'databases'), ratioMin: 0.4 },
  list: pairPlan('redlock', 'list'),
  shared: sharedPlan,
  'slow-leader': { ...pairPlan('set', 'leader'), hasSlowDisk: true },
  'slow-shared': { ...sharedPlan, hasSlowDisk: true },
  pipelined: { open: pipelinedTrial, share: 1 / 2 },
  'ordinary-renewals': renewalPlan(renewalsPerSecond.ordinary),
  // A short round can miss the major garbage collections, which decide the 99th percentile.
  renewals: { ...renewalPlan(renewalsPerSecond.peak), share: 5, roundsMax: 3 },
  reconnects: reconnectPlan(false),
  'reconnects-tls': reconnectPlan(true),
};

function pairPlan(pair: PairLoad, placement: Placement): RowPlan {
  return { open: (setting) => pairTrial(setting, pair, placement), share: 2 / 5 };
}

function renewalPlan(perSecond: number): RowPlan {
  return { open: (setting) => renewalTrial(setting, perSecond), share: 2 / 3 };
}

/** The load that precedes each round warms the server up. Real reconnects meet cold code too. */
function reconnectPlan(usesTls: boolean): RowPlan {
  const open: RowPlan['open'] = (setting) => reconnectTrial(setting, usesTls);
  return { open, share: 1, warmupFactor: 0, roundsMax: 3 };
}

const warmupStepMsMax = 2_000;

export function findValkeyVersion(): string | undefined {
  const { stdout } = spawnSync('valkey-server', ['--version'], { encoding: 'utf8' });
  return /v=(\S+)/.exec(stdout ?? '')?.[1];
}

/**
 * Measures the selected rows, each on new servers. Calls `save` after every row.
 *
 * @returns false if a row has failed, or V8 rebuilds objects under the pipelined loads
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
  const { compared } = options;
  const entrants: Entrant[] = [
    { name: 'Fencepost', kind: 'fencepost', ...(compared && { build: compared[1] }) },
  ];
  if (compared) entrants.push({ name: 'before', kind: 'fencepost', build: compared[0] });
  if (context.hasRedis) entrants.push({ name: 'Redis', kind: 'redis-always' });
  if (findValkeyVersion()) entrants.push({ name: 'Valkey', kind: 'valkey-always' });
  context.print('medians; ratios to Redis with appendfsync always in the same round\n');
  const rows: Partial<Record<RowName, RowResult>> = {};
  let isComplete = true;
  for (const name of options.rows) {
    try {
      const row = await measureRow(plans[name], entrants, options, join(context.folder, name));
      rows[name] = row;
      context.print(`${rowTable(name, row)}\n`);
      const { ratioMin } = plans[name];
      const verdict = ratioMin === undefined ? undefined : findVerdict(row, ratioMin);
      if (verdict !== undefined) context.print(`${verdict}\n`);
    } catch (failure) {
      isComplete = false;
      context.print(`the row ${name} failed: ${messageOf(failure)}\n`);
    }
    await context.save({ rows });
  }
  if (options.parts === 'docs' || !options.rows.includes('pipelined')) return isComplete;
  const share = await measureRebuilds(join(context.folder, 'rebuilds'), compared?.[1]);
  const verdict = share > rebuildShareMax ? '; find them with node --trace-migration' : '';
  context.print(`objects that V8 rebuilds per command: ${share.toFixed(3)}${verdict}\n`);
  return isComplete && share <= rebuildShareMax;
}

async function measureRow(
  plan: RowPlan,
  entrants: readonly Entrant[],
  { rounds, seconds, warmupCount, scale }: BenchOptions,
  root: string,
): Promise<RowResult> {
  const measureMs = seconds * plan.share * 1_000;
  const { warmupFactor = 1, roundsMax = rounds } = plan;
  const trials: Trial[] = [];
  const sides: WarmupSide[] = [];
  try {
    for (const entrant of entrants) {
      const folder = join(root, entrant.name);
      await mkdir(folder, { recursive: true });
      const disk = plan.hasSlowDisk && { env: buildSlowDisk(folder) };
      const trial = await plan.open({ entrant: { ...entrant, ...disk }, folder, scale });
      trials.push(trial);
      // Redis compiles nothing, so only its clients need a warm-up.
      const count = (entrant.kind === 'fencepost' ? warmupCount : 1) * warmupFactor;
      sides.push({ measure: trial.measure, count });
    }
    await warmUp(sides, Math.min(measureMs, warmupStepMsMax));
    const samples = await measureInRotation(trials, Math.min(rounds, roundsMax), (each) =>
      each.measure(measureMs),
    );
    return Object.fromEntries(entrants.map(({ name }, place) => [name, samples[place]]));
  } finally {
    for (const trial of trials) await trial.close();
    await rm(root, { recursive: true, force: true });
  }
}
