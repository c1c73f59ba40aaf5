import { forgetCompiledScripts } from '../../src/commands/scripting/script-sources.ts';
import type { Invariant } from './checkers/invariants.ts';
import { probe } from './checkers/liveness.ts';
import { couldFail, testedInvariants, Violation } from './checkers/violation.ts';
import type { Profile } from './profile.ts';
import { replaceRuntime } from './real-client/app-process.ts';
import type { ApplicationCounts } from './real-client/applications.ts';
import { forgetTransports, replaceTransport } from './world/sim-transport.ts';
import { World, type WorldOptions } from './world/world.ts';

/** The events of a run. */
export interface RunCounts extends Partial<ApplicationCounts> {
  readonly events: number;
  readonly simulatedMs: number;
  readonly faults: number;
  readonly leaders: number;
  readonly committed: number;
  readonly cuts: number;
  readonly checkpoints: number;
  readonly installs: number;
  /** Leadership transfers by leaders with a slow disk. */
  readonly handovers: number;
  /** Peers that seemed to have crashed, because their connections closed. */
  readonly crashReports: number;
  readonly starts: number;
  readonly requests: number;
  readonly done: number;
  readonly reads: number;
  readonly unknown: number;
  readonly down: number;
  readonly grants: number;
  readonly expiries: number;
  /**
   * Committed configuration entries, confirmed operator commands, and whether all founders were
   * replaced.
   */
  readonly memberChanges: number;
  readonly operations: number;
  readonly replaced: number;
  readonly executed: number;
  readonly aborted: number;
  readonly published: number;
  readonly heard: number;
  /** Replies to requests that use collections, and elements that queues delivered. */
  readonly collectionReplies: number;
  readonly delivered: number;
  /** Clients that waited for a lock: those that got it, and those that disconnected. */
  readonly served: number;
  readonly left: number;
  /** The ends of waits with `ASYNC`, and the locks left behind; see `AsyncWaitChecker`. */
  readonly asyncServed: number;
  readonly asyncCancelled: number;
  readonly asyncCancelledGrants: number;
  readonly asyncRevoked: number;
  readonly asyncLocksLeft: number;
  readonly asyncPassedOver: number;
  /** The calls with `QUEUE`, their offers, and their stopped processes; see `PlaceChecker`. */
  readonly queueServed: number;
  readonly queueOffers: number;
  readonly queueStops: number;
  /** Their releases, the late copies that those refused, and the rest; see `FinalChecker`. */
  readonly finalReleases: number;
  readonly finalRefusals: number;
  readonly finalForgotten: number;
  readonly finalLocksLeft: number;
  /** Confirmed requests for ephemeral locks. */
  readonly ephemeral: number;
  /** Checked replies to pipelined commands. */
  readonly pipelined: number;
  /** Batches that were checked up to the end of their half-closed connection. */
  readonly batches: number;
  /** Acquisitions and extensions that a majority of a Redlock list has confirmed. */
  readonly quorums: number;
  /** Findings of the doctor, and late holders that were delayed; see `FindingChecker`. */
  readonly findings: number;
  readonly delayedByNetwork: number;
  readonly delayedInCluster: number;
  /** Requests that the guard withheld, and changes of another's lease; see `GuardChecker`. */
  readonly withheld: number;
  readonly taken: number;
  readonly unguarded: number;
  /** Late writes that applied, and those that got `LATE`; see `LateChecker`. */
  readonly lateApplied: number;
  readonly lateDropped: number;
  /** Late unlocks of reentrant locks that applied, and the locks that delays have left behind. */
  readonly lateUnlocks: number;
  readonly lateLocksLeft: number;
  /** Tokens that a leader granted with a plausible and an absurd clock; see `TokenChecker`. */
  readonly clockTokens: number;
  readonly absurdClockTokens: number;
}

/** The violated invariant and the details. */
export interface BrokenInvariant {
  readonly invariant: string;
  readonly message: string;
  /** The keys that the message names, directly or by an owner. */
  readonly keys: readonly string[];
}

export interface RunResult {
  readonly seed: number;
  readonly hash: string;
  readonly profile: Profile;
  readonly counts: RunCounts;
  readonly faultsByKind: ReadonlyMap<string, number>;
  readonly violation: BrokenInvariant | undefined;
  /** The invariants that a faulty server would have violated in this run. */
  readonly tested: ReadonlySet<Invariant>;
  /** The reasons why the run proves nothing, if any. */
  readonly gaps: readonly string[];
}

/**
 * Runs one seed: first a safety phase with faults, then a liveness phase without faults.
 *
 * @param untilMs ends the run at this simulated time, if that is within the safety phase
 */
export async function runSeed(options: WorldOptions, untilMs = Infinity): Promise<RunResult> {
  replaceTransport();
  forgetCompiledScripts();
  testedInvariants.clear();
  couldFail('the server does not throw');
  const world = new World(options);
  const restoreRuntime = replaceRuntime(world.scheduler);
  const rejections: unknown[] = [];
  const rejected = (reason: unknown): void => void rejections.push(reason);
  process.on('unhandledRejection', rejected);
  let violation: BrokenInvariant | undefined;
  try {
    world.start();
    await advance(world, Math.min(untilMs, world.profile.safetyMs), rejections);
    if (untilMs >= world.profile.safetyMs) {
      options.trace?.('--- the faults end', false);
      world.nemesis.heal();
      await probe(world, (ms) => advance(world, ms, rejections));
    }
  } catch (failure) {
    const { invariant, message } = violationOf(failure);
    violation = { invariant, message, keys: world.book.findKeysIn(message) };
  } finally {
    process.off('unhandledRejection', rejected);
    forgetTransports();
    restoreRuntime();
  }
  return resultOf(options.seed, world, violation);
}

/** Advances virtual time and checks the replicas after every event. */
export async function advance(
  world: World,
  ms: number,
  rejections: readonly unknown[],
): Promise<void> {
  const { scheduler } = world;
  const untilMicros = scheduler.nowMicros + ms * 1_000;
  for (;;) {
    if (world.drainDue) {
      world.drainDue = false;
      await microtasks();
      if (rejections.length > 0) throw rejections[0];
    }
    world.observe();
    if (!scheduler.step(untilMicros) && !world.drainDue) return;
  }
}

/** Resolves once all pending microtasks have run. */
function microtasks(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

function violationOf(failure: unknown): Omit<BrokenInvariant, 'keys'> {
  if (failure instanceof Violation) {
    return { invariant: failure.invariant, message: failure.message };
  }
  const told = failure instanceof Error ? (failure.stack ?? failure.message) : String(failure);
  const invariant = 'the server does not throw';
  return { invariant, message: `${invariant}: ${told}` };
}

function resultOf(seed: number, world: World, violation: BrokenInvariant | undefined): RunResult {
  const { scheduler, profile, nemesis, groups, nodes, book, clientCounts } = world;
  const { operator, roster, transactions, messages, collections, queues } = world;
  const sum = (values: readonly number[]): number =>
    values.reduce((total, each) => total + each, 0);
  const faultsByKind = new Map([
    ...nemesis.counts,
    ...(world.sickParts?.counts ?? []),
    ...(world.applications?.faults.counts ?? []),
  ]);
  const counts: RunCounts = {
    events: scheduler.eventCount,
    simulatedMs: scheduler.nowMs,
    faults: sum([...faultsByKind.values()]),
    leaders: sum(groups.map((group) => group.counts.leaders)),
    committed: sum(groups.map((group) => group.counts.committed)),
    cuts: sum(groups.map((group) => group.counts.cuts)),
    checkpoints: sum(nodes.map((node) => node.checkpointCount)),
    installs: world.installCount,
    handovers: world.handoverCount,
    crashReports: world.crashReportCount,
    starts: world.restartCount,
    requests: clientCounts.sent,
    done: clientCounts.done,
    reads: clientCounts.reads,
    unknown: clientCounts.unknown,
    down: clientCounts.down,
    grants: book.grantCount,
    expiries: book.expiryCount,
    memberChanges: sum(groups.map(({ members }) => members.changeCount)),
    operations: operator.doneCount,
    replaced: roster.isReplaced ? 1 : 0,
    executed: transactions.executedCount,
    aborted: transactions.abortedCount,
    published: messages.committedCount,
    heard: messages.heardCount,
    collectionReplies: collections.checkedCount,
    delivered: collections.deliveredCount,
    served: queues.servedCount,
    ephemeral: world.ephemeral.doneCount,
    pipelined: world.pipelines.checkedCount,
    batches: clientCounts.batches,
    quorums: world.votes.quorumCount,
    left: queues.leftCount,
    asyncServed: world.asyncWaits.servedCount,
    asyncCancelled: world.asyncWaits.cancelledCount,
    asyncCancelledGrants: world.asyncWaits.cancelledGrantCount,
    asyncRevoked: world.asyncWaits.revokedCount,
    asyncPassedOver: world.asyncWaits.passedCount,
    asyncLocksLeft: world.asyncWaits.leftCount,
    ...queueCountsOf(world),
    findings: world.findings.findingCount,
    delayedByNetwork: world.findings.delayedByNetworkCount,
    delayedInCluster: world.findings.delayedInClusterCount,
    withheld: world.guard.blockedCount,
    taken: world.guard.takenCount,
    unguarded: world.guard.unguardedCount,
    lateApplied: world.late.appliedCount,
    lateDropped: world.late.droppedCount,
    lateUnlocks: world.late.unlockCount,
    lateLocksLeft: world.late.leftLocks.size,
    clockTokens: world.tokens.flooredCount,
    absurdClockTokens: world.tokens.unflooredCount,
    ...world.applications?.counts,
  };
  const gaps = gapsOf(counts, groups.length);
  const tested = testedIn(counts, profile);
  return { seed, hash: scheduler.hash, profile, counts, faultsByKind, violation, tested, gaps };
}

function queueCountsOf({ places, finals }: World): Pick<RunCounts, QueueCount> {
  return {
    queueServed: places.servedCount,
    queueOffers: places.offerCount,
    queueStops: places.stoppedCount,
    finalReleases: finals.releasedCount,
    finalRefusals: finals.refusedCount,
    finalForgotten: finals.forgottenCount,
    finalLocksLeft: finals.leftCount,
  };
}

type QueueCount = Extract<keyof RunCounts, `queue${string}` | `final${string}`>;

/** Leaves out the invariants whose checks pass without any effort of the server in this run. */
function testedIn({ faults, memberChanges }: RunCounts, profile: Profile): Set<Invariant> {
  const tested = new Set(testedInvariants);
  if (faults === 0) {
    tested.delete('progress after faults end');
    tested.delete('replicas catch up after faults end');
    tested.delete('a client that logs in works again after faults end');
  }
  if (memberChanges === 0) tested.delete('membership changes complete');
  // A single node never drops a late command.
  if (profile.nodeCount === 1) tested.delete('a client that waits gets no early LATE');
  return tested;
}

/** Returns the events that are missing. Without them, a run proves nothing. */
export function gapsOf(counts: RunCounts, groupCount: number): readonly string[] {
  if (counts.callerLocks !== undefined)
    return counts.callerLocks > 0 ? [] : ['no caller got a lock'];
  const gaps: string[] = [];
  if (counts.leaders <= groupCount) gaps.push('leadership never moved');
  if (counts.checkpoints === 0) gaps.push('nothing was compacted');
  if (counts.reads === 0) gaps.push('nothing was read');
  if (counts.grants === 0) gaps.push('nothing was granted');
  return gaps;
}
