import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import type { AppliedEffect } from '../../src/keyspace/effect.ts';
import type { Lease } from '../../src/keyspace/lease.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { OpaquePacket } from '../../src/transport/packet.ts';
import { isPartlyLateFlush } from './certainty.ts';
import { stringsOf } from './collection-request.ts';
import type { Invariant } from './invariants.ts';
import {
  counterKey,
  firstWriteId,
  idsIn,
  type LateWrite,
  lateTag,
  markPrefix,
  needsFreeLock,
  targetOf,
} from './late-write.ts';
import type { Profile } from './profile.ts';
import { answerOfError } from './reply-checker.ts';
import type { SentRequest } from './sim-socket.ts';
import { check, Violation } from './violation.ts';

/** The times of a request at its client's node. */
export type Journey = Pick<
  SentRequest,
  'args' | 'sentAtMicros' | 'arrivesAtMicros' | 'hungUpAtMicros' | 'pauses' | 'socketPauses'
>;

export interface LateCheckerOptions {
  readonly profile: Pick<Profile, 'tickMs' | 'drift' | 'network'>;
  readonly nowMicros: () => number;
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
  readonly previous: Acknowledged | undefined;
  run: Run | undefined;
  isRefused: boolean;
}

/** A write in the committed log. */
interface Run {
  readonly sent: Sent;
  /** Its position among all writes. */
  readonly position: number;
  readonly atMicros: number;
  /** The term of the leader that ran it. A later leader may have committed it. */
  readonly term: number;
  /** How many leaders the partition had had by its commit. */
  readonly leaderCount: number;
  /** The key's token after the write; undefined if the write has removed the key. */
  readonly token: number | undefined;
  /** The holds of its thread after the write, in a reentrant lock. */
  readonly holdCount: number;
  /** If the start of a pipeline has run in time, the rest is delayed from this position. */
  readonly sincePosition: number;
  /** Set if the write was certainly late. Near the bounds, only `mayBeLate` is set. */
  readonly lateness: Lateness | undefined;
  readonly mayBeLate: boolean;
  readonly hasHungUp: boolean;
}

type Lateness = 'hang-up' | 'long pause';

interface Acknowledged {
  readonly run: Run;
  readonly atMicros: number;
}

/** The live counts of the partition that has these keys. */
interface PartitionCounts {
  readonly leaders: number;
}

const pauseMicros = 1_000 * timing.pauseMs;
const deadlineMicros = 1_000 * limits.leaderWaitMs;
/** Covers the length of a turn, in which a node doesn't read its sockets. */
const turnMicros = 5_000;
/** After a pause, a node needs this many ticks until it has read everything. */
const settleTicks = 4;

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
  readonly #sent = new Map<number, Sent>();
  readonly #passes = new WeakMap<OpaquePacket, Pass>();
  /** The committed writes of each key or element. */
  readonly #histories = new Map<string, Run[]>();
  /** By key, for the keys that exist. */
  readonly #leases = new Map<string, Lease>();
  /** By connection. */
  readonly #acknowledged = new WeakMap<object, Acknowledged>();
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
  }

  get leaderCount(): number {
    return this.#partition.leaders;
  }

  nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  sent(write: LateWrite, journey: Journey, connection: object): void {
    const outcome = { run: undefined, isRefused: false };
    const previous = this.#acknowledged.get(connection);
    this.#sent.set(write.id, { write, journey, connection, passes: [], previous, ...outcome });
  }

  packetSent(packet: OpaquePacket): void {
    if (packet.kind !== 'request' || !packet.body.includes(lateTag)) return;
    const pass = { sentAtMicros: this.#options.nowMicros(), readAtMicros: Infinity };
    this.#passes.set(packet, pass);
    for (const id of idsIn(packet.body.toString('latin1'))) this.#sent.get(id)?.passes.push(pass);
  }

  packetRead(packet: OpaquePacket): void {
    const pass = this.#passes.get(packet);
    if (pass !== undefined) pass.readAtMicros = this.#options.nowMicros();
  }

  /** @param ranAtMicros the start of the turn in which the leader ran the commands */
  committed(
    effects: readonly AppliedEffect[],
    ranAtMicros: number,
    partition: PartitionCounts,
    term: number,
  ): void {
    this.#entry = { lastPosition: this.#runCount };
    for (const effect of effects) {
      if (effect.kind === 'delete') this.#leases.delete(effect.key);
      if (effect.kind !== 'put' || !effect.lease.key.startsWith(lateTag)) continue;
      const { key, value } = effect.lease;
      this.#partition = partition;
      this.#leases.set(key, effect.lease);
      if (key === counterKey) {
        this.#ran(Number(value) - this.#count, ranAtMicros, term);
        this.#count = Number(value);
        continue;
      }
      const text = key.startsWith(markPrefix) ? key : stringsOf(effect.lease).join(' ');
      // A collection still shows the earlier writes of its other elements.
      for (const id of idsIn(text)) if (!this.#get(id).run) this.#ran(id, ranAtMicros, term);
    }
  }

  answered(id: number, reply: Reply): void {
    const sent = this.#get(id);
    if (reply.kind !== 'error') {
      const { run, connection } = sent;
      if (run) this.#acknowledged.set(connection, { run, atMicros: this.#options.nowMicros() });
      const isTrue = (run !== undefined) === (reply.kind !== 'null');
      return check(isTrue, 'an acknowledged command ran', () => nameOf(sent));
    }
    sent.isRefused = answerOfError(sent.journey, reply.text).kind === 'down';
    checkUnrefused(sent);
    if (!isLateReply(reply)) return;
    this.droppedCount += 1;
    check(sent.write.kind !== 'incr', 'a counter never gets LATE', () => nameOf(sent));
    this.#checkDropped(sent);
  }

  /** Called for every reply that a node writes, to any client. */
  written(journey: Journey, reply: Reply): void {
    const nowMicros = this.#options.nowMicros();
    if (!reportsDelay(journey.args, reply) || journey.hungUpAtMicros <= nowMicros) return;
    const isOverdue = this.#mayBeOverdue(journey, nowMicros);
    check(isOverdue, 'a client that waits gets no LATE within four seconds', () => {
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
    if (sent === undefined) throw new Violation('only commands that were sent run', `write ${id}`);
    return sent;
  }

  #historyOf({ write }: Sent): Run[] {
    const target = targetOf(write).join(' ');
    const history = this.#histories.get(target) ?? [];
    this.#histories.set(target, history);
    return history;
  }

  #ran(id: number, atMicros: number, term: number): void {
    const sent = this.#get(id);
    const { write, journey } = sent;
    const [key = '', field = ''] = targetOf(write);
    const lease = this.#leases.get(key);
    const hasHungUp = journey.hungUpAtMicros <= atMicros + turnMicros;
    this.#runCount += 1;
    const run: Run = {
      sent,
      position: this.#runCount,
      atMicros,
      term,
      leaderCount: this.#partition.leaders,
      token: lease?.token,
      holdCount: holdCountOf(lease, field),
      sincePosition: this.#inTime.get(sent.connection)?.lastPosition ?? 0,
      lateness: this.#findLateness(sent, atMicros),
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
    }
    history.push(run);
    if (run.token === undefined) this.leftLocks.delete(key);
    else if (hasHungUp && needsFreeLock(write)) this.leftLocks.add(key);
  }

  /** Checks that a write has got `LATE` for a reason, and counts the lock that it leaves. */
  #checkDropped(sent: Sent): void {
    const { write, journey, previous } = sent;
    // Without an earlier reply, the node may lag so far that any write looks newer to it.
    if (previous === undefined) return;
    const history = this.#historyOf(sent);
    const newer = history.filter(({ position }) => position > previous.run.position);
    const { token, holdCount = 0 } = history.at(-1 - newer.length) ?? {};
    const keepsToken = token !== undefined && newer.every((run) => run.token === token);
    const hasOldHold = write.kind === 'unlock' && newer.reduce(oldHoldsAfter, holdCount) > 0;
    const leavesLock = hasOldHold || (write.kind === 'del' && keepsToken);
    if (leavesLock) this.leftLocks.add(targetOf(write)[0] ?? '');
    if (!this.#isRemembered(previous, journey)) return;
    // A renewal concerns the whole hash, so any other reader can overtake it.
    if (write.kind === 'renew' && write.reader !== undefined) return;
    const acquires = needsFreeLock(write) || write.kind === 'enter';
    if (acquires && journey.hungUpAtMicros <= this.#options.nowMicros()) return;
    const describe = (): string =>
      `${nameOf(sent)} got LATE after [${newer.map((run) => nameOf(run.sent)).join(', ')}]`;
    check(newer.length > 0, 'a late write that nothing has overtaken applies', describe);
    const isOvertaken = newer.some((run) => !isRemoval(run) || run.lateness === undefined);
    check(isOvertaken, 'a late removal overtakes no other late command', describe);
    const hasEntered = newer.some((run) => run.sent.write.kind === 'enter');
    const needsTimer = write.reader !== undefined && hasEntered;
    const mustCount = hasOldHold && !needsTimer && !this.#mayUndoDroppedEntry(sent);
    check(!mustCount, 'a late unlock applies while its thread has an older hold', describe);
  }

  #mayUndoDroppedEntry(unlock: Sent): boolean {
    const history = this.#historyOf(unlock);
    return [...this.#sent.values()].some(
      (each) => each.write.kind === 'enter' && !each.run && this.#historyOf(each) === history,
    );
  }

  /** Returns whether the leader must know that a write is older than a request's delay. */
  #isRemembered({ run, atMicros }: Acknowledged, journey: Journey): boolean {
    // A new leader may have restarted, and doesn't know which writes were late.
    if (run.leaderCount !== this.#partition.leaders) return false;
    return atMicros < this.#findDelayStart(journey);
  }

  /** Returns whether a node may regard a request as late although its client waits. */
  #mayBeOverdue(journey: Journey, nowMicros: number): boolean {
    const { tickMs, drift } = this.#options.profile;
    // A paused node can't date what it reads, so it counts from its last tick before the pause.
    // The same holds for a socket that the node had stopped reading.
    const unread = { ...journey, pauses: journey.socketPauses ?? [] };
    const startMicros = Math.min(this.#findDelayStart(journey), this.#findDelayStart(unread));
    const keptMicros = nowMicros - startMicros + 1_000 * tickMs;
    return keptMicros * (1 + drift) + 10 * turnMicros > deadlineMicros;
  }

  /** Returns why a write is late, if the nodes could know that before it ran. */
  #findLateness({ journey, passes }: Sent, ranAtMicros: number): Lateness | undefined {
    const { profile } = this.#options;
    const { arrivesAtMicros, hungUpAtMicros, pauses } = journey;
    const slackMicros = 1_000 * profile.tickMs + turnMicros;
    const exceeds = (micros: number, limitMicros: number): boolean =>
      (micros - slackMicros) * (1 - profile.drift) > limitMicros;
    const pass = passes.findLast(({ readAtMicros }) => readAtMicros <= ranAtMicros + turnMicros);
    const linkMicros = pass === undefined ? 0 : pass.readAtMicros - pass.sentAtMicros;
    // A link that stalls in one direction still brings the next roll call, and the leader trusts
    // the answer to that call for as long as a pause.
    const trustedMicros = pauseMicros + 1_000 * profile.tickMs * timing.heartbeatTicks;
    const isStalled = exceeds(linkMicros - 2 * profile.network.delayMicrosMax, trustedMicros);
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
    return exceeds(Math.max(linkMicros, ...keptMicros), deadlineMicros) ? 'long pause' : undefined;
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

/** Checks that a write which was certainly late was allowed to follow the earlier ones. */
function checkApplied(run: Run, history: readonly Run[]): void {
  const { write, connection } = run.sent;
  if (write.kind === 'incr') return;
  const isAbandoned = needsFreeLock(write) && run.lateness === 'hang-up';
  check(!isAbandoned, 'a client that hung up gets no free lock', () => describeRun(run));
  const forbid = (earlier: Run | undefined, invariant: Invariant): void => {
    if (earlier === undefined) return;
    throw new Violation(invariant, `after ${nameOf(earlier.sent)}, ${describeRun(run)}`);
  };
  const isRival = (each: Run): boolean =>
    isNewer(each, run) && each.sent.connection !== connection && overtakes(each);
  if (write.kind !== 'unlock')
    return forbid(history.findLast(isRival), 'a late command never overwrites a newer write');
  const holds = holdsAfter(history, run.term);
  if (holds.every((entry) => isNewer(entry, run)))
    forbid(holds.find(isRival), 'a late unlock never ends a newer hold');
  if (write.reader !== undefined)
    forbid(holds.slice(-1).find(isRival), 'a late unlock never deletes the expiry of a newer hold');
}

function isNewer({ sent, position }: Run, late: Run): boolean {
  const isSentLater = sent.journey.sentAtMicros > late.sent.journey.arrivesAtMicros;
  return position > late.sincePosition && isSentLater;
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
  const isKept = sent.run === undefined || !sent.isRefused;
  check(isKept, 'a command that got LATE or CLUSTERDOWN never runs', () => nameOf(sent));
}

function nameOf({ write }: Sent): string {
  return `${write.kind} ${write.id} of ${targetOf(write).join(' ')}`;
}
