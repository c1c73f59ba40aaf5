import { timing } from '../../../src/base/timing.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import { patienceMs } from '../../../src/policies/late/delay.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { OpaquePacket } from '../../../src/transport/packet.ts';
import { stringsOf } from '../clients/collection-request.ts';
import {
  counterKey,
  firstWriteId,
  idsIn,
  type LateWrite,
  lateTag,
  markPrefix,
  needsFreeLock,
  targetOf,
} from '../clients/late-write.ts';
import type { Profile } from '../profile.ts';
import type { SentRequest } from '../world/sim-socket.ts';
import { isPartlyLateFlush } from './certainty.ts';
import type { Invariant } from './invariants.ts';
import { type FindApplied, type LateReplica, LateReplicas } from './late-replicas.ts';
import { answerOfError } from './reply-checker.ts';
import { check, couldFail } from './violation.ts';

/** The times of a request at its client's node. */
export type Journey = Pick<
  SentRequest,
  'args' | 'sentAtMicros' | 'arrivesAtMicros' | 'hungUpAtMicros' | 'pauses' | 'socketPauses'
>;

export interface LateCheckerOptions {
  readonly profile: Pick<Profile, 'tickMs' | 'drift' | 'network' | 'partitionCount'>;
  readonly nowMicros: () => number;
}

export interface LateNode {
  readonly nodeId: number;
  readonly process: { readonly partitions: readonly LateReplica[] | undefined } | undefined;
}

/** A committed entry, and the start of the turn in which its leader appended it. */
export interface LateEntry {
  readonly index: number;
  readonly term: number;
  readonly appendedAtMicros: number;
}

/** A node has passed a request on to another one. */
interface Pass {
  readonly sentAtMicros: number;
  /** Infinite until the other node has read it. */
  readAtMicros: number;
}

interface Sent {
  readonly write: LateWrite;
  readonly journey: Journey;
  readonly connection: object;
  readonly passes: Pass[];
  /** The connection's last acknowledged write when this one was sent. */
  readonly previous: Run | undefined;
  /** The progress of its client's node. */
  readonly findApplied: FindApplied;
  run: Run | undefined;
  isRefused: boolean;
}

/** All that decides whether a request is late, and which pipeline it belongs to. */
type Route = Pick<Sent, 'journey' | 'connection' | 'passes'>;

/** A write in the committed log. */
interface Run {
  readonly sent: Sent;
  /** Its position among all writes. */
  readonly position: number;
  readonly index: number;
  readonly atMicros: number;
  readonly committedAtMicros: number;
  /** The term of the leader that ran it. A later leader may have committed it. */
  readonly term: number;
  /** The key's token after the write; undefined if the write has removed the key. */
  readonly token: number | undefined;
  /** The holds of its thread after the write, in a reentrant lock. */
  readonly holdCount: number;
  /** If the start of a pipeline has run in time, the rest is delayed from this position. */
  readonly sincePosition: number;
  /** The writes that were committed before this time may count as older than its delay. */
  readonly sinceMicros: number;
  /** Set if the write was certainly late. Near the bounds, only `mayBeLate` is set. */
  readonly lateness: Lateness | undefined;
  readonly mayBeLate: boolean;
  readonly hasHungUp: boolean;
}

type Lateness = 'hang-up' | 'long pause';

/** The live counts of the partition that has these keys. */
interface PartitionCounts {
  readonly leaders: number;
}

const pauseMicros = 1_000 * timing.pauseMs;
const lateMicros = 1_000 * timing.lateMs;
/** Covers the length of a turn, in which a node doesn't read its sockets. */
const turnMicros = 5_000;
/** After a pause, a node needs this many ticks until it has read everything. */
const settleTicks = 4;

const counterApplies = 'a counter never gets LATE';
const noFreeLock = 'a client that hung up gets no free lock';
const noOverwrite = 'a late command never overwrites a newer write';
const keepsNewHold = 'a late unlock never ends a newer hold';
const keepsNewTimer = 'a late unlock never deletes the expiry of a newer hold';
const applies = 'a late write that nothing has overtaken applies';
const passesRemoval = 'a late removal overtakes no other late command';
const endsOldHold = 'a late unlock applies while its thread has an older hold';

/**
 * Checks the rule for late commands, from the times at which bytes reach the nodes and from the
 * committed log. It reads nothing that a node has concluded about a request.
 */
export class LateChecker {
  /** Writes that were late when they ran, and replies with `LATE` that these clients have read. */
  appliedCount = 0;
  droppedCount = 0;
  /** The unlocks of reentrant locks among the late writes that ran. */
  unlockCount = 0;
  /** The locks that a dropped release has left held, or whose client hung up before the grant. */
  readonly leftLocks = new Set<string>();
  readonly #options: LateCheckerOptions;
  readonly #partitionId: number;
  readonly #replicas = new LateReplicas();
  readonly #sent = new Map<number, Sent>();
  /** By key: the commands that start a counter with an expiry, which have no ID. */
  readonly #windows = new Map<string, Route>();
  readonly #byJourney = new WeakMap<Journey, Sent>();
  readonly #passes = new WeakMap<OpaquePacket, Pass>();
  /** The committed writes of each key or element. */
  readonly #histories = new Map<string, Run[]>();
  /** By key, for the keys that exist. */
  readonly #leases = new Map<string, Lease>();
  /** By key: the index of the entry that has last created it. */
  readonly #createdIndexes = new Map<string, number>();
  /** By connection. */
  readonly #acknowledged = new WeakMap<object, Run>();
  /**
   * By connection: the entry with its last write that may have run in time. The rule dates writes
   * by their log index, so a delay begins only after that whole entry.
   */
  readonly #inTime = new WeakMap<object, { readonly lastPosition: number }>();
  #entry = { lastPosition: 0 };
  #partition: PartitionCounts = { leaders: 0 };
  #runCount = 0;
  #count = 0;
  #lastId = firstWriteId;

  constructor(options: LateCheckerOptions) {
    this.#options = options;
    this.#partitionId = partitionOfSlot(slotOf(lateTag), options.profile.partitionCount);
  }

  get leaderCount(): number {
    return this.#partition.leaders;
  }

  nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  /** Called after every event, before the commits of that event are reported. */
  observe(nodes: readonly LateNode[]): void {
    for (const { nodeId, process } of nodes) {
      const replica = process?.partitions?.[this.#partitionId];
      if (replica !== undefined) this.#replicas.observe(nodeId, replica, this.#options.nowMicros());
    }
  }

  sent(write: LateWrite, journey: Journey, connection: object, nodeId: number): void {
    const outcome = { passes: [], run: undefined, isRefused: false };
    const previous = this.#acknowledged.get(connection);
    const findApplied = this.#replicas.progressOf(nodeId);
    const sent: Sent = { write, journey, connection, previous, findApplied, ...outcome };
    this.#sent.set(write.id, sent);
    this.#byJourney.set(journey, sent);
  }

  /** These commands aren't judged, but they too can start their pipeline in time. */
  sentWindow(key: string, journey: Journey, connection: object): void {
    this.#windows.set(key, { journey, connection, passes: [] });
  }

  packetSent(packet: OpaquePacket): void {
    if (packet.kind !== 'request' || !packet.body.includes(lateTag)) return;
    const pass = { sentAtMicros: this.#options.nowMicros(), readAtMicros: Infinity };
    this.#passes.set(packet, pass);
    const text = packet.body.toString('latin1');
    for (const id of idsIn(text)) this.#sent.get(id)?.passes.push(pass);
    for (const [key, { passes }] of this.#windows) if (text.includes(key)) passes.push(pass);
  }

  packetRead(packet: OpaquePacket): void {
    const pass = this.#passes.get(packet);
    if (pass !== undefined) pass.readAtMicros = this.#options.nowMicros();
  }

  committed(effects: readonly AppliedEffect[], entry: LateEntry, partition: PartitionCounts): void {
    const runMicros = this.#replicas.findRunMicros(entry);
    this.#entry = { lastPosition: this.#runCount };
    for (const [at, effect] of effects.entries()) {
      if (effect.kind === 'delete') this.#leases.delete(effect.key);
      if (effect.kind !== 'put' || !effect.lease.key.startsWith(lateTag)) continue;
      const { key, value } = effect.lease;
      this.#partition = partition;
      if (!this.#leases.has(key)) this.#createdIndexes.set(key, entry.index);
      this.#leases.set(key, effect.lease);
      const ranAtMicros = runMicros[at] ?? entry.appendedAtMicros;
      const window = this.#windows.get(key);
      if (window !== undefined && this.#findLateness(window, ranAtMicros) === undefined) {
        this.#inTime.set(window.connection, this.#entry);
      }
      if (key === counterKey) {
        this.#ran(Number(value) - this.#count, ranAtMicros, entry);
        this.#count = Number(value);
        continue;
      }
      const text = key.startsWith(markPrefix) ? key : stringsOf(effect.lease).join(' ');
      // A collection still shows the earlier writes of its other elements.
      for (const id of idsIn(text)) if (!this.#get(id).run) this.#ran(id, ranAtMicros, entry);
    }
  }

  answered(id: number, reply: Reply): void {
    const sent = this.#get(id);
    if (reply.kind !== 'error') {
      const { run, connection } = sent;
      if (run) this.#acknowledged.set(connection, run);
      if (reply.kind === 'null' && needsFreeLock(sent.write)) this.#checkRefused(sent);
      const isTrue = (run !== undefined) === (reply.kind !== 'null');
      return check(isTrue, 'an acknowledged command ran', () => nameOf(sent));
    }
    sent.isRefused = answerOfError(sent.journey, reply.text).kind === 'down';
    checkUnrefused(sent);
    if (!isLateReply(reply)) return;
    this.droppedCount += 1;
    this.#checkDropped(sent);
  }

  /** Called for every reply that a node writes, to any client. */
  written(journey: Journey, reply: Reply): void {
    const nowMicros = this.#options.nowMicros();
    if (journey.hungUpAtMicros <= nowMicros) return;
    // A write that changes nothing isn't in the log, but it too starts its pipeline in time.
    const sent = reply.kind === 'null' ? this.#byJourney.get(journey) : undefined;
    if (sent !== undefined && this.#findLateness(sent, nowMicros) === undefined) {
      this.#inTime.set(sent.connection, this.#entry);
    }
    const isLate = reportsDelay(journey.args, reply);
    if (!isLate && nowMicros - journey.arrivesAtMicros <= pauseMicros) return;
    if (this.#mayBeOverdue(journey, nowMicros)) return;
    check(!isLate, 'a client that waits gets no early LATE', () => {
      const waitedMs = Math.round((nowMicros - journey.arrivesAtMicros) / 1_000);
      return `${journey.args.join(' ')} got it after ${waitedMs} ms`;
    });
  }

  /**
   * Returns whether this is `LATE` for a client that has hung up during a delay. A node without
   * faults delays requests too, if it is overloaded, or takes slow commands for a pause.
   */
  followsHangUp({ args, arrivesAtMicros, hungUpAtMicros }: Journey, reply: Reply): boolean {
    const nowMicros = this.#options.nowMicros();
    const ageMicros = nowMicros - arrivesAtMicros + 1_000 * this.#options.profile.tickMs;
    return reportsDelay(args, reply) && hungUpAtMicros <= nowMicros && ageMicros > pauseMicros;
  }

  #get(id: number): Sent {
    const sent = this.#sent.get(id);
    check(sent !== undefined, 'only commands that were sent run', () => `write ${id}`);
    return sent;
  }

  #historyOf({ write }: Sent): Run[] {
    const target = targetOf(write).join(' ');
    const history = this.#histories.get(target) ?? [];
    this.#histories.set(target, history);
    return history;
  }

  #ran(id: number, atMicros: number, { index, term }: LateEntry): void {
    const sent = this.#get(id);
    const { write, journey } = sent;
    const [key = '', field = ''] = targetOf(write);
    const lease = this.#leases.get(key);
    const hasHungUp = journey.hungUpAtMicros <= atMicros + turnMicros;
    const lateness = this.#findLateness(sent, atMicros);
    this.#runCount += 1;
    const run: Run = {
      sent,
      position: this.#runCount,
      index,
      atMicros,
      committedAtMicros: this.#options.nowMicros(),
      term,
      token: lease?.token,
      holdCount: holdCountOf(lease, field),
      sincePosition: this.#inTime.get(sent.connection)?.lastPosition ?? 0,
      sinceMicros: this.#findPatienceEnd(sent, lateness, atMicros),
      lateness,
      mayBeLate: hasHungUp || this.#mayBeOverdue(journey, atMicros),
      hasHungUp,
    };
    sent.run = run;
    this.#entry.lastPosition = run.position;
    checkUnrefused(sent);
    const history = this.#historyOf(sent);
    if (run.lateness === undefined) this.#inTime.set(sent.connection, this.#entry);
    else {
      this.appliedCount += 1;
      if (write.kind === 'unlock') this.unlockCount += 1;
      checkApplied(run, history);
      const invariant = this.#findPromise(sent);
      if (invariant !== undefined) couldFail(invariant);
    }
    history.push(run);
    if (run.token === undefined) this.leftLocks.delete(key);
    else if (hasHungUp && needsFreeLock(write)) this.leftLocks.add(key);
  }

  /** Checks that nil is true, also for a dropped acquisition. Each write has its own owner. */
  #checkRefused(sent: Sent): void {
    const history = this.#historyOf(sent);
    const { newer } = compare(sent.write, history, this.#findKnownIndex(sent));
    const wasHeld = history.slice(-1 - newer.length).some(({ token }) => token !== undefined);
    check(wasHeld, 'an acquisition reads nil only if the lock was held', () => nameOf(sent));
  }

  /** Checks that a write has got `LATE` for a reason, and counts the lock that it leaves. */
  #checkDropped(sent: Sent): void {
    const { write, journey } = sent;
    const history = this.#historyOf(sent);
    const { newer, leavesLock } = compare(write, history, this.#findKnownIndex(sent));
    if (leavesLock) this.leftLocks.add(targetOf(write)[0] ?? '');
    const describe = (): string =>
      `${nameOf(sent)} got LATE after [${newer.map((run) => nameOf(run.sent)).join(', ')}]`;
    // Each of these would have been violated if the write had run.
    if (needsFreeLock(write) && journey.hungUpAtMicros < Infinity) couldFail(noFreeLock);
    const isOvertaken = newer.some((run) => run.sent.connection !== sent.connection);
    if (isOvertaken) couldFail(write.kind === 'unlock' ? keepsNewHold : noOverwrite);
    if (isOvertaken && write.kind === 'unlock' && write.reader) couldFail(keepsNewTimer);
    const invariant = this.#findPromise(sent);
    if (invariant !== undefined) check(false, invariant, describe);
  }

  /** Returns the invariant by which a late write has to apply, if any. */
  #findPromise(sent: Sent): Invariant | undefined {
    const { write, journey } = sent;
    if (write.kind === 'incr') return counterApplies;
    const acquires = needsFreeLock(write) || write.kind === 'enter';
    if (acquires && journey.hungUpAtMicros <= this.#options.nowMicros()) return undefined;
    const knownIndex = this.#findKnownIndex(sent);
    const leaders = this.#replicas.leadersSince(journey.arrivesAtMicros);
    // To a leader that has started from a later checkpoint or snapshot, every key looks written.
    if (leaders.some(({ unknownIndex }) => unknownIndex > knownIndex)) return undefined;
    if (this.#followsDroppedCreation(sent, knownIndex)) return undefined;
    // A leader dates elements and holds when it runs a write, and keeps the date if it loses the
    // write with its office. That date counts once any write of the key follows the delay.
    const mayMisdate = leaders.some(({ abandonedIndex }) => abandonedIndex > knownIndex);
    const isElement = targetOf(write).length > 1;
    if (mayMisdate && isElement && this.#writesAfter(write, knownIndex).length > 0)
      return undefined;
    if (this.#meetsOtherReader(write, knownIndex)) return undefined;
    const { newer, hasOldHold } = compare(write, this.#historyOf(sent), knownIndex);
    if (newer.length === 0) return applies;
    // Only the leader that has run a removal knows that it was late.
    const isHidden = (run: Run): boolean =>
      isRemoval(run) &&
      run.lateness !== undefined &&
      leaders.every(({ term }) => term === run.term);
    if (newer.every(isHidden)) return passesRemoval;
    const hasEntered = newer.some((run) => run.sent.write.kind === 'enter');
    const needsTimer = write.reader !== undefined && hasEntered;
    return hasOldHold && !needsTimer && !this.#mayUndoDroppedEntry(sent) ? endsOldHold : undefined;
  }

  /** Returns an index up to which the client's node knows that writes are older than the delay. */
  #findKnownIndex({ journey, previous, findApplied }: Sent): number {
    const tickMicros = 1_000 * this.#options.profile.tickMs;
    const appliedIndex = findApplied(this.#findEarliestDate(journey) - tickMicros - turnMicros);
    // The reply to a write in time carries its index, also to a node whose replica lags.
    return Math.max(
      appliedIndex,
      previous === undefined || previous.mayBeLate ? 0 : previous.index,
    );
  }

  /**
   * A renewal concerns the whole hash, and an entry may set its field `mode`. To a later leader,
   * the renewal of one reader also looks like a write of all fields.
   */
  #meetsOtherReader(write: LateWrite, knownIndex: number): boolean {
    if (write.reader === undefined || write.kind === 'unlock') return false;
    return this.#writesAfter(write, knownIndex).some(({ reader }) => reader !== write.reader);
  }

  /** Returns the other committed writes of the same key, whatever their element. */
  #writesAfter(write: LateWrite, index: number): readonly LateWrite[] {
    const [key] = targetOf(write);
    return [...this.#sent.values()]
      .filter(({ run }) => run !== undefined && run.index > index)
      .map((sent) => sent.write)
      .filter((other) => other !== write && targetOf(other)[0] === key);
  }

  /** Returns whether an earlier write of the connection was dropped while the key was missing. */
  #followsDroppedCreation({ write, connection }: Sent, knownIndex: number): boolean {
    const [key = ''] = targetOf(write);
    if (this.#leases.has(key) && (this.#createdIndexes.get(key) ?? 0) <= knownIndex) return false;
    return [...this.#sent.values()].some((each) => {
      const isEarlier = each.connection === connection && each.write.id < write.id;
      return isEarlier && each.run === undefined && targetOf(each.write)[0] === key;
    });
  }

  #mayUndoDroppedEntry(unlock: Sent): boolean {
    const history = this.#historyOf(unlock);
    return [...this.#sent.values()].some(
      (each) => each.write.kind === 'enter' && !each.run && this.#historyOf(each) === history,
    );
  }

  /** Returns whether a node may regard a request as late although its client waits. */
  #mayBeOverdue(journey: Journey, nowMicros: number): boolean {
    const { tickMs, drift } = this.#options.profile;
    const ageMicros = nowMicros - this.#findEarliestDate(journey);
    return (ageMicros + 1_000 * tickMs) * (1 + drift) + 10 * turnMicros > lateMicros;
  }

  /**
   * A paused node can't date what it reads, so it counts from its last tick before the pause. The
   * same holds for a socket that the node had stopped reading.
   */
  #findEarliestDate(journey: Journey): number {
    const unread = { ...journey, pauses: journey.socketPauses ?? [] };
    return Math.min(this.#findDelayStart(journey), this.#findDelayStart(unread));
  }

  /**
   * Returns until when the committed writes may count as older than a request's delay. While its
   * client waits, the leader allows `patienceMs` and two ticks, by the clocks of two nodes. After a
   * hang-up, only the client's node allows two ticks, and it sees no writes during a pause.
   */
  #findPatienceEnd(sent: Sent, lateness: Lateness | undefined, ranAtMicros: number): number {
    const { tickMs, drift } = this.#options.profile;
    const { arrivesAtMicros, pauses } = sent.journey;
    const graceMs = tickMs + 2 * timing.tickMs + (lateness === 'hang-up' ? 0 : patienceMs);
    const graceEndMicros = arrivesAtMicros + (1_000 * graceMs) / (1 - drift);
    if (lateness !== 'hang-up') return graceEndMicros + 2 * drift * (ranAtMicros - arrivesAtMicros);
    const endMicros = Math.min(graceEndMicros, sent.passes[0]?.sentAtMicros ?? ranAtMicros);
    const pause = pauses.find(({ untilMicros }) => untilMicros > endMicros);
    return Math.min(endMicros, pause?.fromMicros ?? endMicros);
  }

  /** Returns why a write is late, if the nodes could know that before it ran. */
  #findLateness({ journey, passes }: Route, ranAtMicros: number): Lateness | undefined {
    const { profile } = this.#options;
    const { arrivesAtMicros, pauses } = journey;
    const hungUpAtMicros = findVisibleHangUp(journey, profile.drift);
    const slackMicros = 1_000 * profile.tickMs + turnMicros;
    const exceeds = (micros: number, limitMicros: number): boolean =>
      (micros - slackMicros) * (1 - profile.drift) > limitMicros;
    const pass = passes.findLast(({ readAtMicros }) => readAtMicros <= ranAtMicros + turnMicros);
    const linkMicros = pass === undefined ? 0 : pass.readAtMicros - pass.sentAtMicros;
    // A link that stalls in one direction still brings the next roll call, and the leader trusts
    // the answer to that call for as long as a pause.
    const trustedMicros = pauseMicros + 1_000 * profile.tickMs * timing.heartbeatTicks;
    const stalledMicros = linkMicros - 2 * profile.network.delayMicrosMax;
    const isStalled = exceeds(stalledMicros, trustedMicros);
    // A node can't call back a request that it has passed on over a healthy link.
    const judgedAtMicros = (isStalled ? pass?.readAtMicros : pass?.sentAtMicros) ?? ranAtMicros;
    const keptMicros = pauses
      .filter(({ untilMicros }) => untilMicros <= judgedAtMicros)
      .map(({ fromMicros, untilMicros }) => untilMicros - Math.max(fromMicros, arrivesAtMicros));
    // A node doesn't notice a short pause, and then dates a request by the time that it reads it.
    const unnoticedMicros = Math.max(
      0,
      ...keptMicros.filter((kept) => !exceeds(kept, pauseMicros)),
    );
    const isDelayed = exceeds(judgedAtMicros - arrivesAtMicros - unnoticedMicros, pauseMicros);
    const hasHungUp = hungUpAtMicros + turnMicros <= judgedAtMicros;
    if (hasHungUp && (isDelayed || isStalled)) return 'hang-up';
    const wasPaused = keptMicros.some((kept) => exceeds(kept, lateMicros));
    // A node that is paused too can't tell for how long its link has stalled.
    const isAwake = pauses.every(({ untilMicros }) => untilMicros <= arrivesAtMicros);
    const hadNoLeader = isAwake && exceeds(stalledMicros, lateMicros);
    return wasPaused || hadNoLeader ? 'long pause' : undefined;
  }

  /** Returns the arrival of a request, or the start of the pauses in a row that have kept it. */
  #findDelayStart({ arrivesAtMicros, pauses }: Journey): number {
    const settleMicros = 1_000 * this.#options.profile.tickMs * settleTicks;
    let startMicros = arrivesAtMicros;
    for (const { fromMicros, untilMicros } of pauses.toReversed()) {
      if (untilMicros + settleMicros < startMicros) break;
      startMicros = Math.min(startMicros, fromMicros);
    }
    return startMicros;
  }
}

/**
 * Suppose that a client sends a pipeline and hangs up during a pause that is too short to notice.
 * If the node is overloaded, it then stops reading before it reaches the end of the input.
 */
function findVisibleHangUp(journey: Journey, drift: number): number {
  const { hungUpAtMicros, pauses, socketPauses = [] } = journey;
  const pause = pauses.find(({ untilMicros }) => untilMicros >= hungUpAtMicros);
  if (pause === undefined || pause.fromMicros > hungUpAtMicros) return hungUpAtMicros;
  if (pause.untilMicros - pause.fromMicros > pauseMicros / (1 - drift)) return hungUpAtMicros;
  const unread = socketPauses.find(({ fromMicros }) => fromMicros === pause.untilMicros);
  return unread?.untilMicros ?? hungUpAtMicros;
}

/** Checks that a write which was certainly late was allowed to follow the earlier ones. */
function checkApplied(run: Run, history: readonly Run[]): void {
  const { write, connection } = run.sent;
  if (write.kind === 'incr') return;
  if (needsFreeLock(write)) check(run.lateness !== 'hang-up', noFreeLock, () => describeRun(run));
  const forbid = (earlier: Run | undefined, invariant: Invariant): void => {
    if (earlier === undefined) return;
    check(false, invariant, () => `after ${nameOf(earlier.sent)}, ${describeRun(run)}`);
  };
  const isRival = (each: Run): boolean =>
    isNewer(each, run) && each.sent.connection !== connection && overtakes(each);
  if (write.kind !== 'unlock') return forbid(history.findLast(isRival), noOverwrite);
  const holds = holdsAfter(history, run.term);
  if (holds.every((entry) => isNewer(entry, run))) forbid(holds.find(isRival), keepsNewHold);
  if (write.reader !== undefined) forbid(holds.slice(-1).find(isRival), keepsNewTimer);
}

/** Compares a write with those of its key or element that follow `knownIndex`. */
function compare(write: LateWrite, history: readonly Run[], knownIndex: number) {
  const newer = history.filter(({ index }) => index > knownIndex);
  const { token, holdCount = 0 } = history.at(-1 - newer.length) ?? {};
  const keepsToken = token !== undefined && newer.every((run) => run.token === token);
  const hasOldHold = write.kind === 'unlock' && newer.reduce(oldHoldsAfter, holdCount) > 0;
  return { newer, hasOldHold, leavesLock: hasOldHold || (write.kind === 'del' && keepsToken) };
}

function isNewer({ sent, position, committedAtMicros }: Run, late: Run): boolean {
  const isSentLater = sent.journey.sentAtMicros > late.sent.journey.arrivesAtMicros;
  return position > late.sincePosition && isSentLater && committedAtMicros > late.sinceMicros;
}

/** Returns the entries whose holds a thread still has, as the leader of this term must know. */
function holdsAfter(history: readonly Run[], term: number): readonly Run[] {
  const holds: Run[] = [];
  for (const run of history) {
    const { kind } = run.sent.write;
    // The count shows whether the earlier holds have expired.
    if (kind === 'enter') holds.splice(run.holdCount - 1, holds.length, run);
    if (kind !== 'unlock') continue;
    // Only the leader that has run an unlock knows that it was late.
    const isLate = run.lateness !== undefined && run.term === term;
    holds.splice(isLate ? holds.findLastIndex((entry) => !isNewer(entry, run)) : -1, 1);
  }
  return holds;
}

/** Returns how many of the holds from before a delay have certainly outlasted a write. */
function oldHoldsAfter(oldCount: number, { sent, holdCount, mayBeLate }: Run): number {
  if (sent.write.kind === 'unlock' && mayBeLate) return oldCount - 1;
  return Math.min(oldCount, sent.write.kind === 'enter' ? holdCount - 1 : holdCount);
}

function holdCountOf(lease: Lease | undefined, field: string): number {
  const strings = lease?.type === 'hash' ? stringsOf(lease) : [];
  return strings.includes(field) ? Number(strings[strings.indexOf(field) + 1]) : 0;
}

/** No client relies on a write after it has hung up, or on a late removal. */
function overtakes(run: Run): boolean {
  return !run.hasHungUp && !(run.mayBeLate && isRemoval(run));
}

function isRemoval({ sent, token, holdCount }: Run): boolean {
  if (sent.write.kind === 'unlock') return holdCount === 0;
  return token === undefined || sent.write.kind === 'hdel';
}

function describeRun({ sent, lateness, atMicros }: Run): string {
  const { arrivesAtMicros, hungUpAtMicros } = sent.journey;
  const times = { arrivesAtMicros, hungUpAtMicros, passes: sent.passes, ranAtMicros: atMicros };
  return `${nameOf(sent)} ran despite a ${lateness}: ${JSON.stringify(times)}`;
}

export function isLateReply(reply: Reply): boolean {
  return reply.kind === 'error' && reply.text.startsWith('LATE ');
}

function reportsDelay(args: readonly string[], reply: Reply): boolean {
  return isLateReply(reply) || isPartlyLateFlush(args, reply);
}

function checkUnrefused(sent: Sent): void {
  if (!sent.isRefused) return;
  check(!sent.run, 'a command that got LATE or CLUSTERDOWN never runs', () => nameOf(sent));
}

function nameOf({ write }: Sent): string {
  return `${write.kind} ${write.id} of ${targetOf(write).join(' ')}`;
}
