import { timing } from '../../src/base/timing.ts';
import type { ConnectionLimits } from '../../src/connection/connection.ts';
import type { Prng } from '../harness/prng.ts';

/** The kinds of faults. Each run draws a subset (swarm testing, Groce et al. 2012). */
export const faultKinds = [
  'crash',
  'power-loss',
  'all-down',
  'pause',
  'drift',
  'wall-jump',
  'isolate',
  'halves',
  'one-way',
  'ring',
  'link-reset',
  'one-way-link',
  'slow-dials',
  'slow-disk',
  'stuck-disk',
  'disk-error',
  'disk-full',
  'bit-flip',
  'transfer',
  'demote',
] as const;

/** Membership changes that operators make while faults are injected. */
const changeKinds = ['add', 'remove', 'replace'] as const;

/** The faults of every run with `--tokens-above now`. */
const clockFaultKinds = ['wall-jump', 'absurd-clock', 'lost-token'] as const;

export type FaultKind =
  | (typeof faultKinds | typeof changeKinds | typeof clockFaultKinds)[number]
  | 'rollback';

/** The parameters of one run, drawn from its seed. */
export interface Profile {
  readonly nodeCount: number;
  /** The number of partitions, excluding partition 0. */
  readonly partitionCount: number;
  readonly faults: readonly FaultKind[];
  /** Whether `SickParts` injects its faults. */
  readonly hasSickParts?: boolean;
  /** Whether the nodes have `--tokens-above now`. */
  readonly hasClockTokens?: boolean;
  /** The `--preferred-leaders` of each node. */
  readonly preferredLeaders?: readonly string[];
  /** Whether an `OverloadClient` may run. */
  readonly hasOverload?: boolean;
  /** The average time between two faults. */
  readonly faultEveryMs: number;
  readonly safetyMs: number;
  /** The length of a tick, the unit of election timeouts and heartbeat intervals. */
  readonly tickMs: number;
  readonly clientCount: number;
  /** The number of clients that run transactions, and of those that publish and subscribe. */
  readonly transactionClientCount: number;
  readonly channelClientCount: number;
  /** The number of clients that fill and flush their own database. */
  readonly flushClientCount: number;
  /** The number of clients that use hashes, sorted sets and lists. */
  readonly collectionClientCount: number;
  /** The number of clients that use ephemeral locks. */
  readonly ephemeralClientCount: number;
  /** The number of clients that send several commands without waiting for the replies. */
  readonly pipelineClientCount: number;
  /** The number of clients that half-close their connection after each batch of requests. */
  readonly batchClientCount: number;
  /** The number of clients with unique owners, such as Redlock libraries with a list of nodes. */
  readonly redlockClientCount: number;
  /** The number of clients that time out while a node delays their writes. */
  readonly lateClientCount?: number;
  /** Whether a client acquires and releases locks while its node is delayed. */
  readonly hasLateLocks?: boolean;
  /** Whether two clients wait with `ASYNC`. */
  readonly hasAsyncWaits?: boolean;
  /** The number of clients that release locks with a plain DEL. Three correct ones join them. */
  readonly workerClientCount?: number;
  /** Whether two workers of each kind have the same host, and the same name if any. */
  readonly hasTwins?: boolean;
  /** Whether `guard-locks` covers the locks of these workers, and those of the correct clients. */
  readonly isGuarded?: boolean;
  /** The nodes announce the oldest protocol until this time, as before a rolling upgrade. */
  readonly upgradeAtMs: number;
  /** Whether a `TwoPortsClient` and the clients of `list-clients.ts` run. */
  readonly hasTwoPorts?: boolean;
  readonly keyCount: number;
  /** The longest time that a client waits between a reply and its next command. */
  readonly thinkMs: number;
  readonly ttlMsMax: number;
  readonly network: NetworkProfile;
  /** Whether messages between nodes are encoded and decoded. This takes most of a run's time. */
  readonly encodesMessages: boolean;
  readonly disk: DiskProfile;
  /**
   * Clocks run at rates between 1 - `drift` and 1 + `drift`. 0 unless the fault `drift` is drawn.
   */
  readonly drift: number;
  readonly leaseGuardPercent: number;
  /** One in this many turns continues after its first input. */
  readonly longTurnOneIn: number;
  readonly knobs: Knobs;
  readonly connectionLimits: Partial<ConnectionLimits>;
}

export interface NetworkProfile {
  readonly delayMicrosMax: number;
  /** The distance between the nodes, which is added to every delay. */
  readonly delayMicrosMin?: number;
  /** One in this many frames is lost, duplicated or delayed; 0 for none. */
  readonly lossOneIn: number;
  readonly duplicateOneIn: number;
  readonly holdBackOneIn: number;
}

export interface DiskProfile {
  /**
   * Whether writes and syncs block the event loop and take no virtual time. Otherwise they complete
   * later.
   */
  readonly onLoop: boolean;
  readonly syncMicrosMax: number;
}

/** Production limits, lowered so that short runs reach them. */
export interface Knobs {
  readonly checkpointRowCount: number;
  readonly batchRowCount: number;
  readonly checkpointLogBytes: number;
  readonly checkpointKeysPerTurn: number;
  readonly segmentBytes: number;
  readonly appendsInFlightMax: number;
  readonly appendBytesMax: number;
  readonly expirationsPerTurnMax: number;
  readonly earlyWriteCountMax: number;
  readonly earlyTokenCount: number;
  readonly stepsPerClockRead: number;
  readonly shareCountMax: number;
  readonly shareBytesMax: number;
  readonly sharedRequestCount: number;
  readonly largeRequestBytes: number;
  readonly largeBytesInFlightMax: number;
  readonly peerLargeReplyQueueBytesMax: number;
  readonly peerReplyQueueBytesMax: number;
  readonly lockHistoryBytesMax: number;
  readonly packedElementCountMax?: number;
  readonly votesMsMin?: number;
  readonly comparisonMs?: number;
}

export interface ProfileOptions {
  readonly nodeCount: number | undefined;
  /** Whether almost all requests come from Redlock clients, which then hardly pause. */
  readonly isRedlock?: boolean;
  /** Whether almost all requests come from the programs in `programs.ts`. */
  readonly isCareless?: boolean;
  /** Whether the only faults are those of `SickParts`. */
  readonly isPartial?: boolean;
  /** Whether the nodes have `--tokens-above now`, whatever the seed. */
  readonly hasClockTokens?: boolean;
  /** Adds pauses and `LateLockClient`, except to a single node and with `isPartial`. */
  readonly hasLateLocks?: boolean;
  /** Adds `AsyncWaitClient` to the other clients. */
  readonly hasAsyncWaits?: boolean;
  /** Whether the only clients are `AsyncWaitClient` and `SimClient`, which then hardly pause. */
  readonly isMostlyAsync?: boolean;
}

/** Limits of a connection that the short pipelines and replies of simulated clients reach. */
const smallBuffers = { outputPauseBytes: 2_048, readAheadBytesMax: 64, heldReplyCountMax: 48 };

/** The maximum deviation of a clock's rate from 1. */
const driftMax = 0.08;

/** Lower seeds keep their runs, because tests and the tables of mutants name them. */
const firstHighSeed = 1_000_000;

/** Returns whether a seed runs with `--tokens-above now` even without `--clock-tokens`. */
export function isClockSeed(seed: number): boolean {
  return seed >= firstHighSeed && seed % 3 === 0;
}

/** Returns whether a seed has `LateLockClient` even without `--late-locks`. */
export function isLateLockSeed(seed: number): boolean {
  return seed >= firstHighSeed && seed % 3 === 1;
}

/** Returns whether a seed adds `AsyncWaitClient` to its other clients. */
export function isAsyncWaitSeed(seed: number): boolean {
  return seed >= firstHighSeed && seed % 3 === 2;
}

/**
 * Returns how often the replicas compare their state; 0 for never. Short intervals meet more of the
 * faults.
 */
export function comparisonMsOf(seed: number): number {
  if (seed < firstHighSeed) return 0;
  return seed % 2 === 0 ? 10_000 : 1_000;
}

export function drawProfile(prng: Prng, options: ProfileOptions): Profile {
  const base = drawWithoutClock(prng, options);
  const plain = options.hasAsyncWaits ? { ...base, hasAsyncWaits: true } : base;
  const drawn = options.hasLateLocks ? withLateLocks(plain) : plain;
  if (!options.hasClockTokens) return drawn;
  const faults = drawn.hasSickParts ? [] : [...new Set([...drawn.faults, ...clockFaultKinds])];
  return { ...drawn, faults, hasClockTokens: true };
}

function drawWithoutClock(prng: Prng, options: ProfileOptions): Profile {
  const nodeCount =
    options.nodeCount ?? prng.pick([options.isRedlock || options.isPartial ? 5 : 1, 3, 3, 3, 5]);
  const faults: FaultKind[] = faultKinds.filter((kind) => prng.oneIn(2) && fits(kind, nodeCount));
  // Both cost a node its data.
  if (faults.includes('bit-flip')) faults.push('rollback');
  const thinkMs = prng.pick([400, 2_000, 5_000, 20_000]);
  const drawn: Profile = {
    nodeCount,
    partitionCount: prng.pick([1, 1, 2, 3]),
    faults,
    faultEveryMs: prng.pick([2_000, 5_000, 15_000, 60_000]),
    safetyMs: prng.pick([120_000, 300_000, 600_000]) * (thinkMs >= 5_000 ? 4 : 1),
    tickMs: timing.tickMs * prng.pick([1, 2, 2, 4]),
    clientCount: prng.between(2, 6),
    transactionClientCount: 0,
    channelClientCount: 0,
    flushClientCount: 0,
    collectionClientCount: 0,
    ephemeralClientCount: 0,
    pipelineClientCount: 0,
    batchClientCount: 0,
    redlockClientCount: 0,
    upgradeAtMs: 0,
    keyCount: prng.between(1, 8),
    thinkMs,
    ttlMsMax: prng.pick([300, 2_000, 15_000, 600_000]),
    network: drawNetwork(prng),
    encodesMessages: prng.oneIn(8),
    disk: {
      onLoop: nodeCount === 1 && prng.oneIn(2),
      syncMicrosMax: prng.pick([300, 2_000, 20_000]),
    },
    drift: faults.includes('drift') ? prng.between(1, 8) * (driftMax / 8) : 0,
    leaseGuardPercent: prng.pick([0, 1, 1]),
    longTurnOneIn: prng.pick([2, 5, 20]),
    knobs: drawKnobs(prng),
    connectionLimits: {},
  };
  const changes = changeKinds.filter((kind) => prng.oneIn(2) && fits(kind, nodeCount));
  if (options.isPartial) return withSickParts(drawn);
  if (options.isCareless) return withWorkers({ ...drawn, faults: [...faults, ...changes] }, prng);
  if (options.isMostlyAsync) {
    const clients = { hasAsyncWaits: true, thinkMs: 400, safetyMs: 120_000 };
    const connectionLimits = prng.pick([{}, smallBuffers, smallBuffers]);
    return { ...drawn, ...clients, connectionLimits, faults: [...faults, ...changes] };
  }
  if (options.isRedlock) {
    const knobs = { ...drawn.knobs, votesMsMin: 1_000 };
    const clients = { clientCount: 1, redlockClientCount: 3, thinkMs: 400, ttlMsMax: 300 };
    const run = { faults: [...faults, ...changes], safetyMs: 600_000, hasTwoPorts: nodeCount >= 3 };
    return { ...drawn, ...clients, knobs, ...run };
  }
  return {
    ...drawn,
    knobs: {
      ...drawn.knobs,
      packedElementCountMax: [0, 1, 8][drawn.clientCount % 3] ?? 0,
      votesMsMin: drawn.clientCount % 2 === 0 ? 1_000 : 30_000,
    },
    faults: [...faults, ...changes],
    transactionClientCount: prng.pick([0, 0, 0, 1, 2]),
    channelClientCount: prng.pick([0, 0, 0, 1, 2]),
    flushClientCount: prng.pick([0, 0, 1, 2]),
    collectionClientCount: prng.pick([0, 0, 1, 2, 3]),
    // Not drawn, so that the runs without these clients stay as they were.
    ephemeralClientCount: drawn.clientCount === 2 ? 3 : 0,
    redlockClientCount: nodeCount > 1 && drawn.keyCount % 3 === 1 ? 3 : 0,
    pipelineClientCount: prng.pick([0, 1, 2, 3]),
    upgradeAtMs: nodeCount > 1 && prng.oneIn(5) ? prng.below(drawn.safetyMs) : 0,
    batchClientCount: prng.pick([0, 1]),
    hasOverload: drawn.keyCount % 4 === 2,
    workerClientCount: [3, 6, 8].includes(drawn.keyCount) ? 3 : 0,
    isGuarded: drawn.keyCount > 5,
    lateClientCount: nodeCount > 1 && drawn.keyCount % 3 === 2 ? 2 : 0,
    connectionLimits: prng.pick([{}, smallBuffers]),
  };
}

/** A cluster that is being upgraded lacks the port, so its lists rely on `--unique-owners`. */
export function hasRedlockPort({ upgradeAtMs }: Pick<Profile, 'upgradeAtMs'>): boolean {
  return upgradeAtMs === 0;
}

function withLateLocks(drawn: Profile): Profile {
  if (drawn.nodeCount === 1 || drawn.hasSickParts) return drawn;
  return {
    ...drawn,
    faults: [...new Set([...drawn.faults, 'pause' as const])],
    hasLateLocks: true,
  };
}

function withWorkers(drawn: Profile, prng: Prng): Profile {
  const clients = { clientCount: 1, workerClientCount: 4, thinkMs: 400, safetyMs: 150_000 };
  const knobs = { ...drawn.knobs, stepsPerClockRead: 10_000 };
  return { ...drawn, ...clients, knobs, isGuarded: prng.oneIn(2), hasTwins: prng.oneIn(3) };
}

/** Apart from the sick part, everything is healthy, and the timers are those of production. */
function withSickParts(drawn: Profile): Profile {
  const network = { delayMicrosMax: 3_000, lossOneIn: 0, duplicateOneIn: 0, holdBackOneIn: 0 };
  const knobs = { ...drawn.knobs, expirationsPerTurnMax: 1_000, appendsInFlightMax: 64 };
  return {
    ...drawn,
    faults: [],
    hasSickParts: true,
    safetyMs: 400_000,
    tickMs: timing.tickMs,
    drift: 0,
    network,
    knobs: { ...knobs, appendBytesMax: 1024 * 1024 },
  };
}

function drawNetwork(prng: Prng): NetworkProfile {
  return {
    delayMicrosMax: prng.pick([300, 3_000, 30_000, 150_000]),
    lossOneIn: prng.pick([0, 0, 300, 30, 8]),
    duplicateOneIn: prng.pick([0, 0, 100, 10]),
    holdBackOneIn: prng.pick([0, 0, 100, 10]),
  };
}

function drawKnobs(prng: Prng): Knobs {
  const rowCount = prng.pick([2, 8, 40]);
  return {
    checkpointRowCount: rowCount,
    batchRowCount: rowCount,
    checkpointLogBytes: prng.pick([1_000, 8_000, 60_000]),
    checkpointKeysPerTurn: prng.pick([1, 3, 500]),
    segmentBytes: prng.pick([4_096, 16_384, 65_536]),
    appendsInFlightMax: prng.pick([1, 3, 64]),
    appendBytesMax: prng.pick([100, 1_000, 1024 * 1024]),
    expirationsPerTurnMax: prng.pick([1, 3, 1_000]),
    earlyWriteCountMax: 3,
    earlyTokenCount: 8,
    // A trial can end only where it reads the clock.
    stepsPerClockRead: prng.pick([1, 10, 10_000]),
    shareCountMax: prng.pick([3, 1_024]),
    sharedRequestCount: prng.pick([8, 8_192, 8_192]),
    // The sizes are scaled down like the values of `BatchClient`.
    shareBytesMax: prng.pick([4_000, 32_000, 1_000_000]),
    largeRequestBytes: 4_000,
    largeBytesInFlightMax: prng.pick([4_000, 40_000]),
    peerLargeReplyQueueBytesMax: 12_000,
    peerReplyQueueBytesMax: 100_000,
    // Every start of a node allocates a history, and a run has hundreds of starts.
    lockHistoryBytesMax: 256 * 1024,
  };
}

/** Network faults need a peer, and a single node that loses its disk can't recover. */
function fits(kind: FaultKind, nodeCount: number): boolean {
  switch (kind) {
    case 'isolate':
    case 'halves':
    case 'one-way':
    case 'link-reset':
    case 'one-way-link':
    case 'slow-dials':
    case 'transfer':
      return nodeCount > 1;
    case 'bit-flip':
    case 'demote':
    case 'add':
    case 'remove':
    case 'replace':
    case 'ring':
      return nodeCount > 2;
    default:
      return true;
  }
}
