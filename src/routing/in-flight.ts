import { ChurnMap } from '../base/churn-map.ts';
import { limits } from '../base/limits.ts';
import type { RequestSequence } from '../execution/forwarding-protocol.ts';
import type { Ticket } from '../execution/work.ts';
import type { Partition } from '../partition/partition.ts';
import type { Receipt } from '../partition/receipts.ts';
import { error, type Reply } from '../resp/reply.ts';
import { isSameRoute, type Route } from './leader-routes.ts';
import { type Fate, type Pending, settleLost } from './pending.ts';

/** One sending of a request. */
interface Attempt {
  readonly id: number;
  readonly pending: Pending;
  /** Whether the leader was asked for a receipt. */
  readonly hasSequence: boolean;
  /** How many snapshots this node's replica had installed when the request was sent. */
  readonly snapshotCount: number;
  /** The adjacent unanswered attempts of the same connection. */
  previous: Attempt | undefined;
  next: Attempt | undefined;
  /** The leader's answer, while an earlier attempt of the connection has none. */
  answer: Reply | undefined;
  receipt: Receipt | undefined;
  /** `silent`: no answer will arrive, or it may have been lost. */
  state: 'open' | 'refused' | 'silent';
}

/** The time during which it is unknown whether the attempts have run. */
interface Doubt {
  readonly sinceMs: number;
  /** The id of the first fence. Until the doubt ends, only fences are sent. */
  firstFenceId: number | undefined;
  /** The latest fence, until it is answered. */
  fence: { readonly id: number; readonly route: Route; readonly sentMs: number } | undefined;
  /** The answer to a fence: no attempt can take effect after this index. */
  lastIndex: number | undefined;
}

const REPLY_LOST = error(
  `ERR the command ran, but its reply was lost with the leader; only replies of up to ` +
    `${limits.receiptBytesMax} bytes survive that`,
);

/**
 * The requests that this node has sent to the leader of one partition, and that have no reply yet.
 * All of them went to the same leader in the same term (design/forwarding.md).
 *
 * If answers may be lost, the requests are *in doubt*, and no more are sent. The doubt ends once
 * this node's replica has applied everything that they may have changed. A request with a receipt
 * then gets that reply. All others had no effect, and run again in order.
 */
export class InFlight {
  readonly #partition: Partition;
  /** By id. Ids only increase, so the first attempt is the oldest. */
  readonly #sent = new ChurnMap<number, Attempt>();
  /** The attempts that wait at the leader for their keys to change. They delay no others. */
  readonly #parked = new Map<number, Attempt>();
  readonly #lastByConnection = new ChurnMap<number, Attempt>();
  #route: Route = { nodeId: 0, term: 0 };
  #doubt: Doubt | undefined;

  constructor(partition: Partition) {
    this.#partition = partition;
  }

  get size(): number {
    return this.#sent.size + this.#parked.size;
  }

  /** The leader to which the requests were sent. */
  get route(): Route {
    return this.#route;
  }

  /** Whether another request may be sent to this leader. */
  accepts(route: Route): boolean {
    if (this.size === 0) return true;
    const hasRoom = this.#sent.size < limits.forwardsInFlightMax;
    return hasRoom && this.#doubt === undefined && isSameRoute(route, this.#route);
  }

  /** Returns the sequence for the request that is sent next, with this id. */
  sequenceOf(id: number, pending: Pending): RequestSequence {
    const oldestId = this.#sent.keys().next().value ?? id;
    return { previousId: this.#findLast(pending)?.id ?? 0, oldestId, isFence: false };
  }

  add(pending: Pending, id: number, route: Route, hasSequence: boolean): void {
    const previous = this.#findLast(pending);
    const attempt: Attempt = {
      id,
      pending,
      hasSequence,
      snapshotCount: this.#partition.counts.installedSnapshots,
      previous,
      next: undefined,
      answer: undefined,
      receipt: undefined,
      state: 'open',
    };
    if (previous !== undefined) previous.next = attempt;
    if (pending.connectionId !== undefined) {
      this.#lastByConnection.set(pending.connectionId, attempt);
    }
    this.#sent.set(id, attempt);
    this.#route = route;
    pending.wasTried = true;
  }

  findPending(id: number): Pending | undefined {
    return this.#find(id)?.pending;
  }

  /**
   * Passes on the leader's answer. While an earlier request of the connection may still have to run
   * again, the answer waits: it would describe a state from before that request.
   */
  answer(id: number, reply: Reply): void {
    const attempt = this.#find(id);
    if (attempt === undefined) return;
    attempt.answer = reply;
    this.#finishAnswered(attempt);
  }

  /** Keeps a request that waits at its leader until the leader answers again. */
  park(id: number, ticket: Ticket): void {
    const attempt = this.#find(id);
    if (attempt === undefined) return;
    const { pending } = attempt;
    if (pending.done) return this.#giveUp(attempt);
    this.#sent.delete(id);
    this.#parked.set(id, attempt);
    pending.queuedAs(ticket);
    pending.onAbandon = () => this.#giveUp(attempt);
  }

  /** Keeps a committed receipt. Returns whether its request is in flight. */
  noteReceipt(receipt: Receipt): boolean {
    const attempt = this.#find(receipt.id);
    if (attempt !== undefined) attempt.receipt = receipt;
    return attempt !== undefined;
  }

  /** Notes that the leader has refused a request, or can't say whether it ran. */
  noteFailure(id: number, state: 'refused' | 'silent', nowMs: number): void {
    const attempt = this.#find(id);
    if (attempt === undefined) return;
    attempt.state = state;
    this.#beginDoubt(nowMs);
  }

  /** Notes that a node's answers to the requests up to `lastId` may be lost. */
  noteGap(nodeId: number, lastId: number, nowMs: number): void {
    const fence = this.#doubt?.fence;
    if (fence?.route.nodeId === nodeId && fence.id <= lastId) this.answerFence(fence.id, undefined);
    if (nodeId !== this.#route.nodeId) return;
    for (const attempt of this.#all()) {
      if (attempt.id > lastId) continue;
      if (attempt.state === 'open') attempt.state = 'silent';
      this.#beginDoubt(nowMs);
    }
  }

  /** Notes the current leader, if another node is known to lead. */
  noteLeader(route: Route | undefined, nowMs: number): void {
    const hasMoved = route !== undefined && !isSameRoute(route, this.#route);
    if (hasMoved || this.#partition.appliedTerm > this.#route.term) this.#beginDoubt(nowMs);
  }

  /**
   * Whether to send a fence to this leader. A broken link leads to no later term, so only the
   * leader can say where the effects of the requests end.
   */
  needsFence(route: Route, nowMs: number): boolean {
    if (this.#doubt === undefined || this.#doubt.lastIndex !== undefined) return false;
    const { fence } = this.#doubt;
    const isDue = fence === undefined || nowMs - fence.sentMs >= limits.fenceMs;
    return (isDue || !isSameRoute(route, fence.route)) && !this.#isDecided(this.#doubt);
  }

  noteFence(id: number, route: Route, sentMs: number): void {
    if (this.#doubt === undefined) return;
    this.#doubt.firstFenceId ??= id;
    this.#doubt.fence = { id, route, sentMs };
  }

  /** Returns the leader to which the fence with this id was sent, if it is still in flight. */
  findFenceRoute(id: number): Route | undefined {
    const fence = this.#doubt?.fence;
    return fence?.id === id ? fence.route : undefined;
  }

  /**
   * Accepts the answer to any fence of this doubt: it may take longer than `fenceMs`.
   *
   * @param lastIndex undefined if the fence has failed
   */
  answerFence(id: number, lastIndex: number | undefined): void {
    const doubt = this.#doubt;
    if (doubt?.firstFenceId === undefined || id < doubt.firstFenceId) return;
    if (doubt.fence?.id === id) doubt.fence = undefined;
    doubt.lastIndex ??= lastIndex;
  }

  /** Answers or repeats all requests, if they are in doubt and their fate is known. */
  maybeResolve(nowMs: number, isReachable: (nodeId: number) => boolean): void {
    const doubt = this.#doubt;
    if (doubt === undefined) return;
    const doubtedMs = nowMs - doubt.sinceMs;
    const isDecided = this.#isDecided(doubt);
    // A replica whose disk has stalled must not block requests without a deadline forever.
    if (!isDecided && (doubt.lastIndex === undefined || doubtedMs < limits.leaderWaitMs)) return;
    // The former leader may know more than the log: it may only be busy, or have handed over.
    const patienceMs = isReachable(this.#route.nodeId)
      ? limits.formerLeaderReachableMs
      : limits.formerLeaderMs;
    if (doubtedMs < patienceMs) {
      for (const attempt of this.#all()) if (this.#awaitsAnswer(attempt)) return;
    }
    const attempts = [...this.#all()].sort((one, other) => one.id - other.id);
    const lost = attempts.map((each) => [each.pending, this.#fateOf(each, isDecided)] as const);
    this.#sent.clear();
    this.#parked.clear();
    this.#lastByConnection.clear();
    this.#doubt = undefined;
    settleLost(lost);
  }

  /** Answers the requests whose deadline has passed. */
  timeOut(nowMs: number): void {
    for (const attempt of this.#sent.values()) {
      const { pending } = attempt;
      if (!pending.hasDeadline) continue;
      if (pending.deadlineMs > nowMs) return;
      const fate = this.#fateOf(attempt, false);
      if (fate.kind === 'ran') pending.finish(fate.reply);
      else pending.timeOut(fate.kind === 'unknown');
      this.#giveUp(attempt);
      // An older request keeps `oldestId` low, so only a fence stops the leader from running this
      // one after the next request of its connection.
      const [oldestId = attempt.id] = this.#sent.keys();
      if (attempt.hasSequence && oldestId < attempt.id) this.#beginDoubt(nowMs);
    }
  }

  #beginDoubt(sinceMs: number): void {
    if (this.size > 0)
      this.#doubt ??= { sinceMs, firstFenceId: undefined, fence: undefined, lastIndex: undefined };
  }

  /** Whether this node's replica has applied all receipts that were requested and can exist. */
  #isDecided({ lastIndex = Number.POSITIVE_INFINITY }: Doubt): boolean {
    const { appliedTerm, appliedIndex } = this.#partition;
    if (appliedTerm > this.#route.term || appliedIndex >= lastIndex) return true;
    for (const attempt of this.#all()) {
      if (attempt.hasSequence && mayTakeEffect(attempt)) return false;
    }
    return true;
  }

  /** Whether the leader's answer may still arrive, and would say more than the log. */
  #awaitsAnswer(attempt: Attempt): boolean {
    if (attempt.state !== 'open' || attempt.answer !== undefined) return false;
    const lacksReply = attempt.receipt !== undefined && attempt.receipt.reply === undefined;
    return lacksReply || this.#fateOf(attempt, true).kind === 'unknown';
  }

  /** @param isDecided see `#isDecided` */
  #fateOf(attempt: Attempt, isDecided: boolean): Fate {
    const { answer, receipt, pending } = attempt;
    if (!mayTakeEffect(attempt)) return { kind: 'no-effect', reply: answer ?? receipt?.reply };
    if (pending.policy.changesMeta !== true) {
      if (receipt !== undefined) {
        return { kind: 'ran', reply: answer ?? receipt.reply ?? REPLY_LOST };
      }
      const sawLog = attempt.snapshotCount === this.#partition.counts.installedSnapshots;
      if (attempt.hasSequence && isDecided && sawLog) return { kind: 'no-effect', reply: answer };
    }
    return answer === undefined ? { kind: 'unknown' } : { kind: 'ran', reply: answer };
  }

  /** Finishes the attempt and those that follow it on its connection, as far as they can. */
  #finishAnswered(first: Attempt | undefined): void {
    for (let at = first; at?.answer !== undefined && at.previous === undefined; at = at.next) {
      this.#remove(at);
      at.pending.finish(at.answer);
    }
  }

  /** Stops waiting for the answer to a request that is done. */
  #giveUp(attempt: Attempt): void {
    this.#remove(attempt);
    this.#finishAnswered(attempt.next);
  }

  #remove(attempt: Attempt): void {
    const { id, previous, next, pending } = attempt;
    if (!this.#sent.delete(id) && !this.#parked.delete(id)) return;
    if (this.size === 0) this.#doubt = undefined;
    if (previous !== undefined) previous.next = next;
    if (next !== undefined) next.previous = previous;
    else if (pending.connectionId === undefined) return;
    else if (previous === undefined) this.#lastByConnection.delete(pending.connectionId);
    else this.#lastByConnection.set(pending.connectionId, previous);
  }

  #find(id: number): Attempt | undefined {
    return this.#sent.get(id) ?? this.#parked.get(id);
  }

  #findLast({ connectionId }: Pending): Attempt | undefined {
    return connectionId === undefined ? undefined : this.#lastByConnection.get(connectionId);
  }

  *#all(): Iterable<Attempt> {
    yield* this.#sent.values();
    yield* this.#parked.values();
  }
}

function mayTakeEffect({ pending, state }: Attempt): boolean {
  return pending.policy.mutates && state !== 'refused';
}
