import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import type { AppliedEffect } from '../../src/keyspace/effect.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { OpaquePacket } from '../../src/transport/packet.ts';
import { isPartlyLateFlush } from './certainty.ts';
import { stringsOf } from './collection-request.ts';
import {
  counterKey,
  firstWriteId,
  idsIn,
  type LateWrite,
  lateTag,
  markPrefix,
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
  /** The rule protects the requests that are sent from this time on. */
  readonly sinceMicros: number;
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
  hasRun: boolean;
  isRefused: boolean;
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
  /** Writes that were late when they ran, and replies with `LATE` that `LateClient` has read. */
  appliedCount = 0;
  droppedCount = 0;
  readonly #options: LateCheckerOptions;
  readonly #sent = new Map<number, Sent>();
  readonly #passes = new WeakMap<OpaquePacket, Pass>();
  /** The committed writes of each key or element on which a client may rely. */
  readonly #histories = new Map<string, Sent[]>();
  #count = 0;
  #lastId = firstWriteId;

  constructor(options: LateCheckerOptions) {
    this.#options = options;
  }

  nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  sent(write: LateWrite, journey: Journey, connection: object): void {
    const outcome = { hasRun: false, isRefused: false };
    this.#sent.set(write.id, { write, journey, connection, passes: [], ...outcome });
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
  committed(effects: readonly AppliedEffect[], ranAtMicros: number): void {
    for (const effect of effects) {
      if (effect.kind !== 'put' || !effect.lease.key.startsWith(lateTag)) continue;
      const { key, value } = effect.lease;
      if (key === counterKey) {
        this.#ran(Number(value) - this.#count, ranAtMicros);
        this.#count = Number(value);
        continue;
      }
      const text = key.startsWith(markPrefix) ? key : stringsOf(effect.lease).join(' ');
      // A collection still shows the earlier writes of its other elements.
      for (const id of idsIn(text)) if (!this.#get(id).hasRun) this.#ran(id, ranAtMicros);
    }
  }

  answered(id: number, reply: Reply): void {
    const sent = this.#get(id);
    if (reply.kind !== 'error') {
      const isTrue = sent.hasRun === (reply.kind !== 'null');
      return check(isTrue, 'an acknowledged command ran', () => nameOf(sent));
    }
    sent.isRefused = answerOfError(sent.journey, reply.text).kind === 'down';
    checkUnrefused(sent);
    if (!isLateReply(reply)) return;
    this.droppedCount += 1;
    check(sent.write.kind !== 'incr', 'a counter never gets LATE', () => nameOf(sent));
  }

  /** Called for every reply that a node writes, to any client. */
  written(journey: Journey, reply: Reply): void {
    const nowMicros = this.#options.nowMicros();
    if (!reportsDelay(journey.args, reply) || journey.hungUpAtMicros <= nowMicros) return;
    const { tickMs, drift } = this.#options.profile;
    // A paused node can't date what it reads, so it counts from its last tick before the pause.
    // The same holds for a socket that the node had stopped reading.
    const unread = { ...journey, pauses: journey.socketPauses ?? [] };
    const startMicros = Math.min(this.#findDelayStart(journey), this.#findDelayStart(unread));
    const keptMicros = nowMicros - startMicros + 1_000 * tickMs;
    const isOverdue = keptMicros * (1 + drift) + 10 * turnMicros > deadlineMicros;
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

  #ran(id: number, ranAtMicros: number): void {
    const sent = this.#get(id);
    sent.hasRun = true;
    checkUnrefused(sent);
    const target = targetOf(sent.write).join(' ');
    const history = this.#histories.get(target) ?? [];
    this.#histories.set(target, history);
    // A client that has hung up relies on none of its writes, so they overtake nothing.
    if (sent.journey.hungUpAtMicros > ranAtMicros + turnMicros) history.push(sent);
    const reason = this.#findLateness(sent, ranAtMicros);
    if (reason === undefined) return;
    this.appliedCount += 1;
    const newer = history.findLast(({ connection, journey }) => {
      return connection !== sent.connection && journey.sentAtMicros > sent.journey.arrivesAtMicros;
    });
    if (newer === undefined || sent.write.kind === 'incr') return;
    const { arrivesAtMicros, hungUpAtMicros } = sent.journey;
    const times = { arrivesAtMicros, hungUpAtMicros, passes: sent.passes, ranAtMicros };
    throw new Violation(
      'a late command never overwrites a newer write',
      `${nameOf(sent)} ran after ${nameOf(newer)}, although ${reason}: ${JSON.stringify(times)}`,
    );
  }

  /** Returns why a write is late, if the nodes could know that before it ran. */
  #findLateness({ journey, passes }: Sent, ranAtMicros: number): string | undefined {
    const { profile, sinceMicros } = this.#options;
    const { sentAtMicros, arrivesAtMicros, hungUpAtMicros, pauses } = journey;
    if (sentAtMicros < sinceMicros) return undefined;
    const slackMicros = 1_000 * profile.tickMs + turnMicros;
    const exceeds = (micros: number, limitMicros: number): boolean =>
      (micros - slackMicros) * (1 - profile.drift) > limitMicros;
    const pass = passes.findLast(({ readAtMicros }) => readAtMicros <= ranAtMicros + turnMicros);
    const linkMicros = pass === undefined ? 0 : pass.readAtMicros - pass.sentAtMicros;
    const isStalled = exceeds(linkMicros - 2 * profile.network.delayMicrosMax, pauseMicros);
    // A node can't call back a request that it has passed on over a healthy link.
    const judgedAtMicros = (isStalled ? pass?.readAtMicros : pass?.sentAtMicros) ?? ranAtMicros;
    const keptMicros = pauses
      .filter(({ untilMicros }) => untilMicros <= judgedAtMicros)
      .map(({ fromMicros, untilMicros }) => untilMicros - Math.max(fromMicros, arrivesAtMicros));
    if (exceeds(Math.max(linkMicros, ...keptMicros), deadlineMicros)) return 'a pause kept it';
    if (hungUpAtMicros + turnMicros > judgedAtMicros) return undefined;
    // A node doesn't notice a short pause, and then dates a request by the time that it reads it.
    const unnoticedMicros = Math.max(
      0,
      ...keptMicros.filter((kept) => !exceeds(kept, pauseMicros)),
    );
    const isDelayed = exceeds(judgedAtMicros - arrivesAtMicros - unnoticedMicros, pauseMicros);
    return isDelayed || isStalled ? 'its client had hung up' : undefined;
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

function isLateReply(reply: Reply): boolean {
  return reply.kind === 'error' && reply.text.startsWith('LATE ');
}

function reportsDelay(args: readonly string[], reply: Reply): boolean {
  return isLateReply(reply) || isPartlyLateFlush(args, reply);
}

function checkUnrefused(sent: Sent): void {
  const isKept = !sent.hasRun || !sent.isRefused;
  check(isKept, 'a command that got LATE or CLUSTERDOWN never runs', () => nameOf(sent));
}

function nameOf({ write }: Sent): string {
  return `${write.kind} ${write.id} of ${targetOf(write).join(' ')}`;
}
