import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import type { ConnectionLimits } from '../../src/connection/services.ts';
import type { Prng } from '../harness/prng.ts';
import { type ClientFaultKind, clientFaultKinds } from './real-client/client-faults.ts';
import { fewEndedOwnersCount } from './real-client/excuses.ts';
import type { Workload } from './real-client/jobs.ts';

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

/** The faults of every run with clock-based tokens. */
const clockFaultKinds = ['wall-jump', 'absurd-clock', 'lost-token'] as const;

export type FaultKind =
  (typeof faultKinds | typeof changeKinds | typeof clockFaultKinds)[number] | 'rollback';

/** The clients of a run, in addition to those that `Profile.clientCount` counts. */
export interface Clients {
  /** The number of clients that run transactions, and of those that publish and subscribe. */
  readonly transactionClientCount: number;
  readonly channelClientCount: number;
  /** The number of clients that fill and flush their own database. */
  readonly flushClientCount: number;
  /** The number of clients that compete for a lock with `SESSION HEARTBEAT`. */
  readonly heartbeatClientCount: number;
  /** The number of clients that overload a node while their extension waits. */
  readonly overloadClientCount: number;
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
  /** The number of trios of a `TwoPortsClient` and the clients of `list-clients.ts`: 0 or 1. */
  readonly listClientCount: number;
  /** The number of clients that time out while a node delays their writes. */
  readonly lateClientCount: number;
  /** The number of clients that acquire and release locks while their node is delayed: 0 or 1. */
  readonly lateLockClientCount: number;
  /** The number of clients that wait with `ASYNC`. */
  readonly asyncClientCount: number;
  /** The number of processes that wait with `QUEUE`, and release with `FINAL`. */
  readonly queueClientCount: number;
  /** The number of clients that release locks with a plain DEL. Three correct ones join them. */
  readonly workerClientCount: number;
  /** The number of clients that log in and reconnect while the users change. */
  readonly loginClientCount: number;
}

/** The parameters of one run, drawn from its seed. */
export interface Profile extends Clients {
  readonly nodeCount: number;
  /** The number of partitions, excluding partition 0. */
  readonly partitionCount: number;
  readonly faults: readonly FaultKind[];
  /** Whether `SickParts` injects its faults. */
  readonly hasSickParts?: boolean;
  /** The number of applications with the real client, and their faults. */
  readonly applicationCount: number;
  readonly clientFaults: readonly ClientFaultKind[];
  /** Set if the run may have applications. It replaces parts of the workload that they draw. */
  readonly workload?: Partial<Workload>;
  /** Whether the nodes have clock-based tokens. */
  readonly hasClockTokens: boolean;
  /** The `--preferred-leaders` of each node. */
  readonly preferredLeaders?: readonly string[];
  /** The average time between two faults. */
  readonly faultEveryMs: number;
  /** The longest time that a crashed node, a broken link or a wrong clock stays so. */
  readonly outageMsMax: number;
  /** The length of the phase with faults. */
  readonly safetyMs: number;
  /** The length of a tick, the unit of election timeouts and heartbeat intervals. */
  readonly tickMs: number;
  /** The number of clients that acquire, extend, release and read plain locks. */
  readonly clientCount: number;
  /** Whether two workers of each kind have the same host, and the same name if any. */
  readonly hasTwins: boolean;
  /** Whether `guard-locks` covers the locks of the workers, and those of the correct clients. */
  readonly isGuarded: boolean;
  /** Whether Redlock lists rely on `--unique-owners` instead of the Redlock port. */
  readonly hasUniqueOwners: boolean;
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
  readonly leaseGuardPercent: number | 'auto';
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
  readonly recentWriteCount: number;
  readonly packedElementCountMax: number;
  readonly votesMsMin: number;
  readonly comparisonMs: number;
  readonly usersWaitMs: number;
  readonly asyncWaitCountMax: number;
  readonly polledWaitCountMax: number;
  readonly waitingPerKeyMax: number;
  readonly clientPollCountMax: number;
  readonly returningWaitCountMax: number;
  readonly endedOwnerCountMax: number;
}

/** The kinds of runs that concentrate on one subject. Each is also a flag of `npm run sim`. */
export const focuses = [
  'redlock',
  'careless',
  'partial',
  'clock-tokens',
  'late-locks',
  'async-waits',
  'queues',
  'client',
] as const;

export type Focus = (typeof focuses)[number];

/** Fields that replace those which the seed draws. */
export type ProfileFields = Partial<Omit<Profile, 'knobs'>> & { readonly knobs?: Partial<Knobs> };

export interface ProfileOptions {
  readonly nodeCount: number | undefined;
  /** Whether the faults last for minutes instead of seconds, with longer pauses between them. */
  readonly isLong?: boolean | undefined;
  readonly focus?: Focus | undefined;
  readonly fields?: ProfileFields | undefined;
}

/** A run has each kind of client with the same probability, whatever its other kinds are. */
const clientsOneIn = 4;

/** The number of clients of each kind, in a run that has the kind. */
const clientCounts: Clients = {
  transactionClientCount: 2,
  channelClientCount: 2,
  flushClientCount: 2,
  heartbeatClientCount: 2,
  overloadClientCount: 1,
  collectionClientCount: 2,
  ephemeralClientCount: 3,
  pipelineClientCount: 2,
  batchClientCount: 1,
  redlockClientCount: 3,
  listClientCount: 1,
  lateClientCount: 2,
  lateLockClientCount: 1,
  asyncClientCount: 2,
  queueClientCount: 2,
  workerClientCount: 3,
  loginClientCount: 3,
};

// The cast is safe: these are the keys of an object of this type.
export const clientKinds = Object.keys(clientCounts) as readonly (keyof Clients)[];

export const noClients = mapClients(() => 0);

/** A network that neither loses, repeats nor holds back frames. */
export const reliableFrames = { lossOneIn: 0, duplicateOneIn: 0, holdBackOneIn: 0 };

/** Limits of a connection that the short pipelines and replies of simulated clients reach. */
export const smallBuffers = {
  outputPauseBytes: 2_048,
  readAheadBytesMax: 64,
  heldReplyCountMax: 48,
};

/** The product's limits for waits. Only the runs with the real client lower them. */
const waitLimits = {
  asyncWaitCountMax: limits.asyncWaitCountMax,
  polledWaitCountMax: limits.polledWaitCountMax,
  waitingPerKeyMax: limits.waitingPerKeyMax,
  clientPollCountMax: limits.clientPollCountMax,
};

/** The product's limit, which a run overwrites. */
const { endedOwnerCountMax } = limits;

/** The faults of nodes that make a difference to a client. */
const visibleFaults: readonly FaultKind[] = [
  'crash',
  'power-loss',
  'all-down',
  'drift',
  'isolate',
  'one-way',
  'link-reset',
  'slow-disk',
  'stuck-disk',
  'transfer',
];

/** The maximum deviation of a clock's rate from 1. */
const driftMax = 0.08;

export function drawProfile(prng: Prng, options: ProfileOptions): Profile {
  const { focus, fields } = options;
  const drawn = drawGeneral(prng, options);
  const focused = { ...drawn, ...(focus && fieldsOf(focus, drawn, prng)) };
  const knobs = { ...drawn.knobs, ...focused.knobs, ...fields?.knobs };
  return reconcile({ ...focused, ...fields, knobs });
}

export function needsPeers(focus: Focus | undefined): boolean {
  return focus === 'redlock' || focus === 'partial' || focus === 'late-locks';
}

function drawGeneral(prng: Prng, { focus, isLong, ...options }: ProfileOptions): Profile {
  const isAboutClients = focus === 'client' || focus === 'queues';
  const nodeCounts = isAboutClients ? [1, 3, 3] : [needsPeers(focus) ? 5 : 1, 3, 3, 3, 5];
  const nodeCount = options.nodeCount ?? prng.pick(nodeCounts);
  const pace = isLong ? drawLongPace(prng) : drawShortPace(prng);
  // A short run has time for only a few faults, so some runs repeat a few kinds.
  const faultsOneIn = isLong ? 2 : prng.pick([2, 4, 6]);
  const faults: FaultKind[] = [...faultKinds, ...changeKinds].filter(() => prng.oneIn(faultsOneIn));
  // Both cost a node its data.
  if (faults.includes('bit-flip')) faults.push('rollback');
  return {
    ...pace,
    ...mapClients((count) => (prng.oneIn(clientsOneIn) ? count : 0)),
    nodeCount,
    partitionCount: prng.pick([1, 1, 2, 3]),
    faults,
    applicationCount: 0,
    clientFaults: [],
    hasClockTokens: prng.oneIn(4),
    clientCount: prng.between(2, 4),
    hasTwins: prng.oneIn(3),
    isGuarded: prng.oneIn(2),
    hasUniqueOwners: nodeCount > 1 && prng.oneIn(5),
    keyCount: prng.between(1, 8),
    ttlMsMax: prng.pick([300, 2_000, 15_000, 600_000]),
    network: drawNetwork(prng),
    encodesMessages: prng.oneIn(8),
    disk: {
      onLoop: nodeCount === 1 && prng.oneIn(2),
      syncMicrosMax: prng.pick([300, 2_000, 20_000]),
    },
    drift: prng.between(1, 8) * (driftMax / 8),
    leaseGuardPercent: prng.pick([0, 1, 'auto'] as const),
    longTurnOneIn: prng.pick([2, 5, 20]),
    knobs: drawKnobs(prng),
    connectionLimits: prng.pick([{}, smallBuffers]),
  };
}

type Pace = Pick<Profile, 'safetyMs' | 'faultEveryMs' | 'outageMsMax' | 'tickMs' | 'thinkMs'>;

function drawShortPace(prng: Prng): Pace {
  return {
    safetyMs: prng.pick([12_000, 20_000, 30_000]),
    faultEveryMs: prng.pick([500, 1_000, 2_000, 5_000]),
    outageMsMax: prng.pick([1_500, 3_000, 8_000]),
    tickMs: timing.tickMs,
    thinkMs: prng.pick([150, 400, 1_000]),
  };
}

function drawLongPace(prng: Prng): Pace {
  const thinkMs = prng.pick([400, 2_000, 5_000, 20_000]);
  return {
    safetyMs: prng.pick([120_000, 300_000, 600_000]) * (thinkMs >= 5_000 ? 4 : 1),
    faultEveryMs: prng.pick([2_000, 5_000, 15_000, 60_000]),
    outageMsMax: 20_000,
    // A longer tick widens the races that last until the next tick.
    tickMs: timing.tickMs * prng.pick([1, 1, 1, 2, 4]),
    thinkMs,
  };
}

function fieldsOf(focus: Focus, drawn: Profile, prng: Prng): ProfileFields {
  const alone = { ...noClients, clientCount: 1, thinkMs: Math.min(drawn.thinkMs, 400) };
  switch (focus) {
    case 'redlock': {
      const clients = { redlockClientCount: 3, listClientCount: 1, ttlMsMax: 300 };
      return { ...alone, ...clients, hasUniqueOwners: false, knobs: { votesMsMin: 1_000 } };
    }
    case 'careless':
      return { ...alone, workerClientCount: 4, knobs: { stepsPerClockRead: 10_000 } };
    case 'async-waits':
      return { ...alone, clientCount: drawn.clientCount, asyncClientCount: 2 };
    case 'queues':
      return drawQueueFields(prng);
    case 'client':
      return drawClientFields(prng, drawn);
    case 'late-locks':
      return { ...alone, lateLockClientCount: 1 };
    case 'clock-tokens':
      return { hasClockTokens: true };
    case 'partial':
      // Apart from the sick part, everything is healthy, and the timers are those of production.
      return {
        ...noClients,
        faults: [],
        hasSickParts: true,
        hasClockTokens: false,
        hasUniqueOwners: false,
        safetyMs: 400_000,
        tickMs: timing.tickMs,
        thinkMs: 5 * drawn.thinkMs,
        network: { delayMicrosMax: 3_000, ...reliableFrames },
        connectionLimits: {},
        knobs: {
          expirationsPerTurnMax: 1_000,
          appendsInFlightMax: 64,
          appendBytesMax: 2 ** 20,
          // With a new segment in each turn, a slow disk would seem five times as slow.
          segmentBytes: 2 ** 18,
        },
      };
  }
}

/** Order counts only without faults, so a quarter of these runs have none in the cluster. */
function drawQueueFields(prng: Prng): ProfileFields {
  const isCalm = prng.oneIn(4);
  return {
    ...noClients,
    ...(isCalm && { faults: [], hasClockTokens: false }),
    clientCount: 1,
    asyncClientCount: prng.oneIn(4) ? 1 : 0,
    queueClientCount: 3,
    keyCount: 1,
    partitionCount: prng.pick([1, 1, 1, 2]),
    // Starvation shows only after five seconds in which no process has had trouble.
    safetyMs: isCalm ? 25_000 : 10_000,
    faultEveryMs: prng.pick([500, 1_000, 2_000]),
    thinkMs: prng.pick([400, 1_000]),
    ttlMsMax: prng.pick([300, 2_000]),
    encodesMessages: false,
    knobs: { comparisonMs: 10_000, checkpointKeysPerTurn: 500 },
  };
}

/** The other runs test the log and the store, so these spend their time on the client. */
function drawClientFields(prng: Prng, { knobs }: Profile): ProfileFields {
  const faultsOneIn = prng.pick([3, 6, 100]);
  const faults = visibleFaults.filter(() => prng.oneIn(faultsOneIn));
  const clientFaultsOneIn = prng.pick([2, 4, 100]);
  const clientFaults = clientFaultKinds.filter(() => prng.oneIn(clientFaultsOneIn));
  const freezes = prng.oneIn(2);
  const smallLimits = {
    asyncWaitCountMax: prng.pick([2, 8]),
    polledWaitCountMax: prng.pick([1, 4]),
    waitingPerKeyMax: prng.pick([4, 16]),
    clientPollCountMax: prng.pick([1, 3]),
  };
  return {
    ...noClients,
    clientCount: 0,
    applicationCount: prng.between(2, 3),
    workload: {},
    partitionCount: prng.pick([1, 1, 2]),
    faults: freezes ? [...faults, 'pause'] : faults,
    clientFaults: freezes ? [...clientFaults, 'frozen-node'] : clientFaults,
    safetyMs: prng.pick([12_000, 20_000]),
    faultEveryMs: prng.pick([1_000, 2_000, 5_000]),
    hasClockTokens: false,
    isGuarded: false,
    hasUniqueOwners: false,
    network: { ...reliableFrames, delayMicrosMax: prng.pick([300, 3_000, 30_000]) },
    encodesMessages: false,
    knobs: {
      ...(prng.oneIn(2) && smallLimits),
      // These two limit the extensions per round trip. With the smallest values of the other runs,
      // a batch of forty short leases would expire without any fault.
      shareCountMax: Math.max(16, prng.pick([knobs.shareCountMax, 16])),
      sharedRequestCount: 8_192,
      checkpointRowCount: 400,
      batchRowCount: 400,
      checkpointLogBytes: 60_000,
      checkpointKeysPerTurn: 500,
      appendsInFlightMax: 64,
      appendBytesMax: 2 ** 20,
      expirationsPerTurnMax: 1_000,
      comparisonMs: 10_000,
      usersWaitMs: Math.min(knobs.usersWaitMs, 300),
    },
  };
}

/** Adds the faults that the clients need, and removes everything that the cluster can't have. */
function reconcile(profile: Profile): Profile {
  const { nodeCount, lateClientCount, lateLockClientCount } = profile;
  const isCluster = nodeCount > 1;
  const faults = new Set(profile.faults);
  if (isCluster && lateClientCount + lateLockClientCount > 0) faults.add('pause');
  for (const kind of profile.hasClockTokens ? clockFaultKinds : []) faults.add(kind);
  // A single node has no Redlock list, and never drops a late command.
  const single = { redlockClientCount: 0, lateClientCount: 0, lateLockClientCount: 0 };
  return {
    ...profile,
    ...(isCluster ? {} : single),
    listClientCount: isCluster && !profile.hasUniqueOwners ? profile.listClientCount : 0,
    faults: [...faults].filter((kind) => fits(kind, nodeCount)),
    drift: faults.has('drift') ? profile.drift : 0,
  };
}

function mapClients(countOf: (count: number) => number): Clients {
  const entries = clientKinds.map((kind) => [kind, countOf(clientCounts[kind])]);
  // The cast is safe: the entries have all keys of this type.
  return Object.fromEntries(entries) as Record<keyof Clients, number>;
}

/** Some invariants hold only while the network is flawless, so most networks are. */
function drawNetwork(prng: Prng): NetworkProfile {
  if (prng.below(5) < 3)
    return { delayMicrosMax: prng.pick([300, 3_000, 30_000]), ...reliableFrames };
  return {
    delayMicrosMax: prng.pick([300, 3_000, 30_000, 150_000]),
    lossOneIn: prng.pick([0, 300, 30, 8]),
    duplicateOneIn: prng.pick([0, 100, 10]),
    holdBackOneIn: prng.pick([0, 100, 10]),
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
    // Every start of a node allocates these two, and a run has hundreds of starts.
    lockHistoryBytesMax: 256 * 1024,
    recentWriteCount: 8_192,
    packedElementCountMax: prng.pick([0, 1, 8]),
    votesMsMin: prng.pick([1_000, 30_000]),
    // Short intervals meet more of the faults.
    comparisonMs: prng.pick([1_000, 10_000]),
    // After a short wait, clients reach a node that doesn't know the users yet.
    usersWaitMs: prng.pick([1, 1, 300, 3_000]),
    ...waitLimits,
    returningWaitCountMax: prng.pick([1, 3, 256]),
    endedOwnerCountMax: prng.oneIn(8) ? fewEndedOwnersCount : endedOwnerCountMax,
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
    case 'rollback':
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

/** In production, a lock command takes too few steps to read the clock, so it can't time out. */
export function abortsDryRuns({ knobs }: Profile): boolean {
  return knobs.stepsPerClockRead < 10_000;
}
