import { ChurnMap } from '../base/churn-map.ts';
import { limits } from '../base/limits.ts';
import { type Linked, LinkedList } from '../base/linked-list.ts';
import type { Ticket } from '../commands/connection/work.ts';
import type { PeerPort, RequestSequence } from '../execution/forwarding-protocol.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import type { Request } from '../execution/request.ts';
import type { Partition } from '../partition/partition.ts';
import type { Receipt } from '../partition/receipts.ts';
import { ownError, type Reply } from '../resp/reply.ts';
import { type Fate, settleLost, timeOut } from './fate.ts';
import { isSameRoute, type Route } from './leader-routes.ts';
import { retryPolicyOf } from './retry-policy.ts';

/** What is known about a request since it was last sent. It outlives a cancelled request. */
interface Attempt extends Linked<Attempt> {
  readonly id: number;
  readonly request: Request;
  /** How many snapshots this node's replica had installed when the request was sent. */
  readonly snapshotCount: number;
  /** The leader's answer, while an earlier request of the connection has none. */
  answer: Reply | undefined;
  receipt: Receipt | undefined;
  /** `silent`: no answer will arrive, or it may have been lost. */
  state: 'open' | 'refused' | 'silent';
}

/** The time during which it is unknown whether the attempts have run. */
interface Doubt {
  readonly sinceMs: number;
  /** The id of the first barrier. Until the doubt ends, only barriers are sent. */
  firstBarrierId: number | undefined;
  /** The latest barrier, until it is answered. */
  barrier: { readonly id: number; readonly route: Route; readonly sentMs: number } | undefined;
  /** The answer to a barrier: no attempt can take effect after this index. */
  lastIndex: number | undefined;
}

const REPLY_LOST = ownError(
  'uncertain',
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
  readonly #context: PartitionContext;
  readonly #partition: Partition;
  readonly #sent = new ChurnMap<number, Attempt>();
  /** The same attempts. Ids only increase, so the oldest has the lowest. */
  readonly #sentByAge = new LinkedList<Attempt>();
  /** The attempts that wait at the leader for their keys to change. They delay no others. */
  readonly #parked = new Map<number, Attempt>();
  /** The total size of the large requests in `#sent`. */
  #largeBytes = 0;
  #isResolving = false;
  #route: Route = { nodeId: 0, term: 0 };
  #doubt: Doubt | undefined;

  constructor(context: PartitionContext) {
    this.#context = context;
    this.#partition = context.partition;
  }

  get size(): number {
    return this.#sent.size + this.#parked.size;
  }

  /** Whether the leader owes an answer. A parked request waits for its keys instead. */
  get awaitsAnswers(): boolean {
    return this.#sent.size > 0;
  }

  /** The leader to which the requests were sent. */
  get route(): Route {
    return this.#route;
  }

  /** Whether some requests of an ended doubt aren't queued again yet. */
  get isResolving(): boolean {
    return this.#isResolving;
  }

  /** Whether another request may be sent to this leader. */
  accepts(route: Route): boolean {
    return this.size === 0 || (this.#doubt === undefined && isSameRoute(route, this.#route));
  }

  /** Large requests take turns, so that small ones never wait long behind them on the link. */
  hasRoomFor(request: Request): boolean {
    return largeBytesOf(request) === 0 || this.#largeBytes < limits.largeBytesInFlightMax;
  }

  /** Returns the sequence for the request that is sent next, with this id. */
  sequenceOf(id: number, { previous }: Request): RequestSequence {
    const oldestId = this.#sentByAge.oldest?.id ?? id;
    return { previousId: previous?.sentId ?? 0, oldestId, isBarrier: false };
  }

  add(request: Request, id: number, route: Route): void {
    const snapshotCount = this.#partition.counts.installedSnapshots;
    const state = 'open';
    const attempt: Attempt = {
      id,
      request,
      snapshotCount,
      answer: undefined,
      receipt: undefined,
      state,
      older: undefined,
      newer: undefined,
    };
    this.#sent.set(id, attempt);
    this.#sentByAge.add(attempt);
    this.#largeBytes += largeBytesOf(request);
    this.#route = route;
    request.send(id);
  }

  /** Returns the requests that this node may not have run yet, the oldest first. */
  sentTo(nodeId: number): readonly Request[] {
    if (nodeId !== this.#route.nodeId) return [];
    const requests: Request[] = [];
    for (let at = this.#sentByAge.oldest; at !== undefined; at = at.newer)
      requests.push(at.request);
    return requests;
  }

  findRequest(id: number): Request | undefined {
    return this.#find(id)?.request;
  }

  /**
   * Passes on the leader's answer. While an earlier request of the connection may still have to run
   * again, the answer waits: it would describe a state from before that request.
   */
  answer(id: number, reply: Reply): void {
    const attempt = this.#find(id);
    if (attempt === undefined) return;
    if (attempt.request.isAnswered) return this.#remove(attempt);
    attempt.answer = reply;
    this.#finishAnswered(attempt.request);
  }

  /** Keeps a request that waits at its leader until the leader answers again. */
  park(id: number, ticket: Ticket): void {
    const attempt = this.#find(id);
    if (attempt === undefined) return;
    if (attempt.request.isAnswered) return this.#remove(attempt);
    if (this.#sent.delete(id)) this.#largeBytes -= largeBytesOf(attempt.request);
    this.#sentByAge.delete(attempt);
    this.#parked.set(id, attempt);
    attempt.request.park(ticket);
  }

  /** Queues a request again that the leader has returned. */
  takeBack(id: number, deadlineMs: number): void {
    const attempt = this.#find(id);
    if (attempt === undefined) return;
    const { request } = attempt;
    this.#remove(attempt);
    request.deadlineMs = deadlineMs;
  }

  /** Extends the deadlines up to `lastId`, because the leader is working through those requests. */
  renew(lastId: number, deadlineMs: number): void {
    if (this.#doubt !== undefined) return;
    for (const { id, request } of this.#sent.values()) {
      if (id <= lastId && !isOrphan(request)) request.deadlineMs = deadlineMs;
    }
  }

  /**
   * Stops waiting for the leader's answer to a request that may wait. The caller answers it.
   *
   * @param nowMs set if its connection continues. A barrier then keeps the leader from running it
   *   after the next request.
   */
  giveUp(request: Request, answer: () => void, nowMs?: number): void {
    const attempt = this.#find(request.sentId);
    const { next } = request;
    if (attempt !== undefined) {
      if (request.state === 'parked' || attempt.answer !== undefined) this.#remove(attempt);
      else if (nowMs !== undefined) this.#beginDoubt(nowMs);
    }
    answer();
    this.#finishAnswered(next);
  }

  /** Keeps a committed receipt. Returns whether its request is in flight. */
  noteReceipt(receipt: Receipt, index: number): boolean {
    const attempt = this.#find(receipt.id);
    if (attempt === undefined) return false;
    attempt.receipt = receipt;
    attempt.request.noteCommitted(index);
    return true;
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
    const barrier = this.#doubt?.barrier;
    if (barrier?.route.nodeId === nodeId && barrier.id <= lastId)
      this.answerBarrier(barrier.id, undefined);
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
   * Whether to send a barrier to this leader. A broken link leads to no later term, so only the
   * leader can say where the effects of the requests end.
   */
  needsBarrier(route: Route, nowMs: number): boolean {
    if (this.#doubt === undefined || this.#doubt.lastIndex !== undefined) return false;
    const { barrier } = this.#doubt;
    const isDue = barrier === undefined || nowMs - barrier.sentMs >= limits.barrierMs;
    return (isDue || !isSameRoute(route, barrier.route)) && !this.#isDecided(this.#doubt);
  }

  noteBarrier(id: number, route: Route, sentMs: number): void {
    if (this.#doubt === undefined) return;
    this.#doubt.firstBarrierId ??= id;
    this.#doubt.barrier = { id, route, sentMs };
  }

  /** Returns the leader to which the barrier with this id was sent, if it is still in flight. */
  findBarrierRoute(id: number): Route | undefined {
    const barrier = this.#doubt?.barrier;
    return barrier?.id === id ? barrier.route : undefined;
  }

  /**
   * Accepts the answer to any barrier of this doubt: it may take longer than `barrierMs`.
   *
   * @param lastIndex undefined if the barrier has failed
   */
  answerBarrier(id: number, lastIndex: number | undefined): void {
    const doubt = this.#doubt;
    if (doubt?.firstBarrierId === undefined || id < doubt.firstBarrierId) return;
    if (doubt.barrier?.id === id) doubt.barrier = undefined;
    doubt.lastIndex ??= lastIndex;
  }

  /** Answers or repeats all requests, if they are in doubt and their fate is known. */
  maybeResolve(nowMs: number, cluster: Pick<PeerPort, 'isReachable'>): void {
    const doubt = this.#doubt;
    if (doubt === undefined) return;
    const doubtedMs = nowMs - doubt.sinceMs;
    const isDecided = this.#isDecided(doubt);
    // A replica whose disk has stalled must not block requests without a deadline forever.
    if (!isDecided && (doubt.lastIndex === undefined || doubtedMs < limits.leaderWaitMs)) return;
    // The former leader may know more than the log: it may only be busy, or have handed over.
    const patienceMs = cluster.isReachable(this.#route.nodeId)
      ? limits.formerLeaderReachableMs
      : limits.formerLeaderMs;
    if (doubtedMs < patienceMs) {
      for (const attempt of this.#all()) if (this.#awaitsAnswer(attempt)) return;
    }
    const attempts = [...this.#all()].sort((one, other) => one.id - other.id);
    const lost = attempts.map((each) => [each.request, this.#fateOf(each, isDecided)] as const);
    for (const attempt of attempts) this.#sentByAge.delete(attempt);
    this.#sent.clear();
    this.#parked.clear();
    this.#largeBytes = 0;
    this.#doubt = undefined;
    this.#isResolving = true;
    settleLost(this.#context, lost);
    this.#isResolving = false;
  }

  /** Answers the requests whose deadline has passed. Returns whether one was an orphan. */
  timeOut(nowMs: number): boolean {
    let hasOrphan = false;
    for (const attempt of this.#sent.values()) {
      const { request } = attempt;
      if (!request.hasDeadline || request.deadlineMs > nowMs) continue;
      hasOrphan ||= isOrphan(request);
      const fate = this.#fateOf(attempt, false);
      const { next } = request;
      this.#remove(attempt);
      // An older request keeps `oldestId` low, so only a barrier stops the leader from running this
      // one after the next request of its connection.
      const oldestId = this.#sentByAge.oldest?.id ?? attempt.id;
      if (oldestId < attempt.id) this.#beginDoubt(nowMs);
      if (request.isAnswered) continue;
      if (fate.kind === 'ran') request.finish(fate.reply);
      else timeOut(this.#context, request, fate.kind === 'unknown');
      this.#finishAnswered(next);
    }
    return hasOrphan;
  }

  #beginDoubt(sinceMs: number): void {
    if (this.size > 0)
      this.#doubt ??= {
        sinceMs,
        firstBarrierId: undefined,
        barrier: undefined,
        lastIndex: undefined,
      };
  }

  /** Whether this node's replica has applied all receipts that can exist. */
  #isDecided({ lastIndex = Number.POSITIVE_INFINITY }: Doubt): boolean {
    const { appliedTerm, appliedIndex } = this.#partition;
    if (appliedTerm > this.#route.term || appliedIndex >= lastIndex) return true;
    for (const attempt of this.#all()) {
      if (this.#mayTakeEffect(attempt)) return false;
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
    const { answer, receipt, request } = attempt;
    if (!this.#mayTakeEffect(attempt))
      return { kind: 'no-effect', reply: answer ?? receipt?.reply };
    if (retryPolicyOf(request.work, this.#context.commands).changesMeta !== true) {
      if (receipt !== undefined) {
        return { kind: 'ran', reply: answer ?? receipt.reply ?? REPLY_LOST };
      }
      const sawLog = attempt.snapshotCount === this.#partition.counts.installedSnapshots;
      if (isDecided && sawLog) return { kind: 'no-effect', reply: answer };
    }
    return answer === undefined ? { kind: 'unknown' } : { kind: 'ran', reply: answer };
  }

  #mayTakeEffect({ request, state }: Attempt): boolean {
    return state !== 'refused' && retryPolicyOf(request.work, this.#context.commands).mutates;
  }

  /** Finishes the request and those that follow it in its chain, as far as they have answers. */
  #finishAnswered(first: Request | undefined): void {
    for (let request = first; request !== undefined && request.previous === undefined;) {
      const attempt = this.#find(request.sentId);
      if (attempt?.answer === undefined || request.isAnswered) return;
      const { next } = request;
      this.#remove(attempt);
      request.finish(attempt.answer);
      request = next;
    }
  }

  #remove(attempt: Attempt): void {
    const { id, request } = attempt;
    this.#sentByAge.delete(attempt);
    if (this.#sent.delete(id)) this.#largeBytes -= largeBytesOf(request);
    else this.#parked.delete(id);
    if (this.size === 0) this.#doubt = undefined;
  }

  #find(id: number): Attempt | undefined {
    return this.#sent.get(id) ?? this.#parked.get(id);
  }

  *#all(): Iterable<Attempt> {
    yield* this.#sent.values();
    yield* this.#parked.values();
  }
}

/** Whether its connection has closed. No share limits such requests, so their deadline has to. */
function isOrphan({ chain }: Request): boolean {
  return chain?.isClosed === true;
}

function largeBytesOf({ bytes }: Request): number {
  return bytes > limits.largeRequestBytes ? bytes : 0;
}
