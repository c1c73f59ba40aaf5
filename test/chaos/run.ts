import { Prng } from '../harness/prng.ts';
import { findFailure, lacks } from '../harness/requirements.ts';
import { type Capabilities, findAbilities } from './abilities.ts';
import { Campaign, type CampaignOptions } from './campaign.ts';
import { Cluster, type ClusterOptions } from './cluster.ts';
import { findHarm, runTrial, type Trial } from './isolation.ts';
import {
  type ChaosOptions,
  type ClusterChoice,
  type HostileOptions,
  permittedFaults,
  type SoakOptions,
} from './options.ts';
import { runPorcupineCampaign } from './porcupine/campaign.ts';
import { untilServed } from './recovery.ts';
import { type SoakResult, soak } from './soak.ts';
import type { Verdict } from './verdict.ts';

type Tell = (line: string) => void;

/**
 * Runs real processes under load and faults, and checks what their clients observed.
 *
 * @throws Error if the machine supports none of the faults, or the cluster can't be set up
 */
export async function runChaos(options: ChaosOptions, tell: Tell): Promise<Verdict> {
  return await withFaults(options, tell, (campaign) => new Campaign(campaign).run());
}

/** Like `runChaos`, but Porcupine checks the history. Returns whether it passed. */
export async function runPorcupineChaos(options: ChaosOptions, tell: Tell): Promise<boolean> {
  if (lacks('go', () => findFailure(['go', 'version'], 'install Go'))) return true;
  return await withFaults(options, tell, runPorcupineCampaign);
}

async function withFaults<Result>(
  options: ChaosOptions,
  tell: Tell,
  run: (campaign: CampaignOptions) => Promise<Result>,
): Promise<Result> {
  const abilities = abilitiesFor(options, tell);
  const { permitted, skipped } = permittedFaults(options.faults, abilities);
  for (const line of skipped) tell(line);
  if (permitted.length === 0) throw new Error('this machine supports none of the faults');
  const isWanted = (name: string): boolean => permitted.some((fault) => fault.name === name);
  const needs = {
    ownDisks:
      abilities.ownDisks === true &&
      permitted.some(({ needs, uses }) => needs === 'ownDisks' || uses === 'ownDisks'),
    wallClock: isWanted('clock'),
    slowLinks: isWanted('slow'),
    cutLinks: true,
    hostNames: isWanted('slow-dns'),
    fewFiles: isWanted('leak'),
  };
  return await withCluster({ choice: options, abilities, needs, tell }, async (cluster) => {
    return await run({
      cluster,
      partitionCount: options.partitions,
      faults: permitted,
      prng: new Prng(options.seed),
      minutes: options.minutes,
      rounds: options.rounds ?? Number.POSITIVE_INFINITY,
      lanes: options.lanes,
      tell,
    });
  });
}

/** Runs each attack on its own cluster, after a control run. */
export async function runHostile(options: HostileOptions, tell: Tell): Promise<readonly Trial[]> {
  const abilities = abilitiesFor(options, tell);
  const setup = { choice: options, abilities, needs: nothing, tell };
  const { partitions: partitionCount, seconds } = options;
  const trials: Trial[] = [];
  for (const attack of options.attacks) {
    const running = withCluster(setup, async (cluster) => {
      tell(`${attack.name}: ${attack.summary}`);
      await cluster.start(cluster.nodeIds);
      const trial = await runTrial({ cluster, partitionCount, attack, seconds });
      if (findHarm(trial).length > 0) tell(await cluster.describe());
      return trial;
    });
    trials.push(await running);
  }
  return trials;
}

/** Runs a load without faults, and samples the resources that the nodes use. */
export async function runSoak(options: SoakOptions, tell: Tell): Promise<SoakResult> {
  const abilities = abilitiesFor(options, tell);
  const setup = { choice: options, abilities, needs: nothing, tell, probesMemory: true };
  return await withCluster(setup, async (cluster) => {
    await cluster.start(cluster.nodeIds);
    await untilServed(cluster, options.partitions);
    return await soak(cluster, options.minutes, tell);
  });
}

const nothing = { ownDisks: false, wallClock: false, slowLinks: false, cutLinks: false };

function abilitiesFor({ loopback }: ClusterChoice, tell: Tell): Capabilities {
  const abilities = findAbilities({ loopback });
  if (abilities.namespaces !== true) tell(`no network namespaces: ${abilities.namespaces}`);
  return abilities;
}

/** Sets up a cluster for `use` and removes it afterwards, even if the run is interrupted. */
async function withCluster<Result>(
  {
    choice,
    abilities,
    needs,
    probesMemory = false,
    tell,
  }: Pick<ClusterOptions, 'abilities' | 'needs' | 'probesMemory'> & {
    readonly choice: ClusterChoice;
    readonly tell: Tell;
  },
  use: (cluster: Cluster) => Promise<Result>,
): Promise<Result> {
  const { nodes, partitions, seed, build } = choice;
  const cluster = await Cluster.open({
    nodeCount: nodes,
    partitionCount: partitions,
    seed,
    abilities,
    areIndependent: choice.areAlone === true || nodes === 1,
    needs,
    probesMemory,
    ...(build === undefined ? {} : { build }),
  });
  const end = (): void => {
    void cluster.close().finally(() => process.exit(130));
  };
  process.once('SIGINT', end);
  process.once('SIGTERM', end);
  try {
    tell(`${nodes} nodes, ${partitions} partitions, seed ${seed}, ${cluster.network.description}`);
    return await use(cluster);
  } finally {
    process.removeListener('SIGINT', end);
    process.removeListener('SIGTERM', end);
    await cluster.close();
  }
}
