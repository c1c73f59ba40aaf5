import { Prng } from '../harness/prng.ts';
import {
  type Clients,
  clientKinds,
  drawProfile,
  type Profile,
  type ProfileOptions,
} from './profile.ts';
import type { RunCounts, RunResult } from './run.ts';
import { sicknessKinds } from './scenarios/sick-parts.ts';

/*
 * `npm run sim -- --cover` runs a few seeds in which every feature occurs. A feature is a
 * kind of fault, client or cluster. The seeds are derived from the profiles, so they stay complete
 * when `drawProfile` changes.
 *
 * A profile only makes its faults and requests likely. So the seeds run in rounds, and each round
 * is planned for the features that the results so far lack.
 */

const candidateCount = 400;
/**
 * Ends the search for a feature that never occurs, such as a client that no longer works. A round
 * may have one seed, and only about one in three seeds with late clients drops a command.
 */
const roundsMax = 30;

/** The count that shows that a kind of client got replies, if the run has one. */
const clientCounts: Readonly<Record<keyof Clients, keyof RunCounts | undefined>> = {
  transactionClientCount: 'executed',
  channelClientCount: 'heard',
  flushClientCount: undefined,
  collectionClientCount: 'collectionReplies',
  ephemeralClientCount: 'ephemeral',
  pipelineClientCount: 'pipelined',
  batchClientCount: 'batches',
  redlockClientCount: 'quorums',
  workerClientCount: 'findings',
  lateClientCount: 'lateDropped',
  lateLockClientCount: 'lateUnlocks',
  asyncClientCount: 'asyncServed',
  queueClientCount: 'queueServed',
  heartbeatClientCount: undefined,
  overloadClientCount: undefined,
  listClientCount: undefined,
  loginClientCount: undefined,
};

interface Candidate {
  readonly seed: number;
  readonly features: readonly string[];
  readonly cost: number;
}

/** Chooses the seeds, and tracks the features that haven't occurred yet. */
export class Cover {
  readonly missing: Set<string>;
  #candidates: readonly Candidate[];
  #roundCount = 0;

  constructor(firstSeed: number, options: ProfileOptions) {
    this.#candidates = Array.from({ length: candidateCount }, (_, at) => {
      const profile = drawProfile(new Prng(firstSeed + at), options);
      return { seed: firstSeed + at, features: likelyFeatures(profile), cost: costOf(profile) };
    });
    this.missing = new Set(this.#candidates.flatMap(({ features }) => features));
  }

  /** Returns unused seeds that should show the missing features, or none if the search is over. */
  planRound(): readonly number[] {
    this.#roundCount += 1;
    if (this.#roundCount > roundsMax) return [];
    const unplanned = new Set(this.missing);
    const gainOf = ({ features, cost }: Candidate): number =>
      features.filter((feature) => unplanned.has(feature)).length / cost;
    const seeds: number[] = [];
    for (;;) {
      const [best, ...others] = [...this.#candidates].sort((a, b) => gainOf(b) - gainOf(a));
      if (best === undefined || gainOf(best) === 0) return seeds;
      this.#candidates = others;
      seeds.push(best.seed);
      for (const feature of best.features) unplanned.delete(feature);
    }
  }

  add({ profile, counts, faultsByKind, gaps }: CoveringResult): void {
    if (gaps.length > 0) return;
    const clients = clientsOf(profile).filter((name) => {
      const count = clientCounts[name];
      return count === undefined || (counts[count] ?? 0) > 0;
    });
    for (const feature of [...faultsByKind.keys(), ...clients, ...settingsOf(profile)]) {
      this.missing.delete(feature);
    }
  }
}

type CoveringResult = Pick<RunResult, 'profile' | 'counts' | 'faultsByKind' | 'gaps'>;

function likelyFeatures(profile: Profile): readonly string[] {
  const strikesPerKind = profile.safetyMs / profile.faultEveryMs / profile.faults.length;
  // The operator keeps three members, and a short run rarely has time to add a fourth first.
  const faults = profile.faults.filter((kind) => kind !== 'remove' || profile.nodeCount > 3);
  return [
    ...(strikesPerKind >= 2 ? faults : []),
    ...(profile.hasSickParts ? sicknessKinds.map((kind) => `sick:${kind}`) : []),
    ...clientsOf(profile),
    ...settingsOf(profile),
  ];
}

/** Ignores the clients of a single node, because they are never forwarded or failed over. */
function clientsOf(profile: Profile): readonly (keyof Clients)[] {
  return clientKinds.filter((name) => profile.nodeCount > 1 && profile[name] > 0);
}

/** Returns the features that occur whenever the profile has them. */
function settingsOf(profile: Profile): readonly string[] {
  const { nodeCount, workerClientCount, network } = profile;
  const isCluster = nodeCount > 1;
  const settings = {
    [`${nodeCount} nodes`]: true,
    'several partitions': profile.partitionCount > 1,
    'guarded workers': workerClientCount > 0 && profile.isGuarded,
    'unguarded workers': workerClientCount > 0 && !profile.isGuarded,
    'unique owners': profile.hasUniqueOwners && profile.redlockClientCount > 0,
    'encoded messages': isCluster && profile.encodesMessages,
    'lost frames': isCluster && network.lossOneIn > 0,
    'duplicated frames': isCluster && network.duplicateOneIn > 0,
    'delayed frames': isCluster && network.holdBackOneIn > 0,
    'blocking disk': profile.disk.onLoop,
    'small buffers': Object.keys(profile.connectionLimits).length > 0,
  };
  return Object.keys(settings).filter((name) => settings[name]);
}

/** Estimates the CPU time of a run, in no particular unit. */
function costOf(profile: Profile): number {
  const { safetyMs, nodeCount, partitionCount, tickMs, thinkMs, clientCount } = profile;
  const tickCount = (safetyMs / tickMs) * (partitionCount + 1);
  const requestCount = (safetyMs / thinkMs) * (clientCount + 2 * clientsOf(profile).length);
  return nodeCount * (tickCount + 5 * requestCount);
}
