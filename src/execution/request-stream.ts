import type { ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { NOT_REPORTED, type Work } from '../commands/connection/work.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { UnloggedReplies } from '../partition/receipts.ts';
import { type Loss, NO_LEADER } from '../partition/waiter.ts';
import { awaitsPrevious, type Delay, type SeenIndexes } from '../policies/late/delay.ts';
import type { PartitionRoll } from '../policies/late/roll-call.ts';
import { type ErrorReply, NONE } from '../resp/reply.ts';
import { busyRunCount, type Turn } from '../scheduler/turn.ts';
import { type Admission, Chain, ChainSet } from './chain.ts';
import { type Execution, TOO_MANY_SLOW } from './execution.ts';
import type { PeerPort, PeerRequest, ResponseBody } from './forwarding-protocol.ts';
import type { PartitionContext } from './partition-map.ts';
import { findCommand, Request, type RequestState } from './request.ts';
import type { ScriptGate } from './script-gate.ts';

export interface RequestStreamOptions {
  readonly cluster: PeerPort;
  readonly execution: Execution;
  readonly gate: ScriptGate;
  readonly turn: Turn;
  readonly clock: WaitClock;
  readonly seenIndexesOf: (context: PartitionContext) => SeenIndexes;
}

/** The node that sends the requests. */
export interface Origin {
  readonly nodeId: number;
  readonly startId: ByteString;
  /** False once the node has started again. */
  readonly isCurrent: boolean;
  /** The highest id so far. */
  readonly lastId: number;
  /** Whether another large reply fits on the way to the node. */
  readonly hasRoom: boolean;
  readonly hasUnsentAnswers: boolean;
  /** The total size of the large replies that wait for a commit. */
  withheldBytes: number;
  /** Whether the node has recently said which requests are late. If not, this asks it. */
  checkRoll(): boolean;
  /** Converts a time of the node's clock to `Turn.nowMs`. The result is never too late. */
  toOwnMs(otherMicros: number): number;
  answer(id: number, partition: number, answer: ResponseBody): void;
}

/** The counterpart of a request that another node has sent. */
class ReceivedRequest extends Request {
  /** See `Request.specimens`. V8 sizes the objects of a subclass separately. */
  static readonly #earliest: ReceivedRequest[] = [];
  readonly received: PeerRequest;
  readonly id: number;

  constructor(received: PeerRequest, { commands }: PartitionContext, sender: UnloggedReplies) {
    const { work, id, sequence, ticket, late } = received;
    super(work, findCommand(work, commands), { sender, id, previousId: sequence.previousId });
    const earliest = ReceivedRequest.#earliest;
    if (earliest.length < Request.specimens.length) earliest.push(this);
    this.received = received;
    this.id = id;
    if (ticket !== undefined) this.allowWait(ticket);
    if (late !== undefined) this.delay.adopt(late);
  }
}

/**
 * The requests from one node for one partition, on its leader. Each names its predecessor on the
 * client's connection, and so finds its chain.
 *
 * The leader *returns* a request that it can't run without holding it for an unbounded time: one
 * that may wait behind one that was parked, and one whose connection has used up its share of reply
 * bytes. It then also returns the rest of the chain. The client's node sends them again when the
 * wait is over, or when the client has read its replies.
 */
export class RequestStream {
  readonly chainSet: ChainSet;
  readonly #context: PartitionContext;
  readonly #origin: Origin;
  readonly #options: RequestStreamOptions;
  readonly #unlogged: UnloggedReplies;
  /** The chains by the ids of their unanswered requests. */
  readonly #chains = new ChurnMap<number, ReceivedChain>();
  /** The same for answered requests whose successors may have to be returned. */
  readonly #answered = new ChurnMap<number, ReceivedChain>();
  /** The unanswered requests that may wait, by `requestId`. */
  readonly #waits = new ChurnMap<ByteString, ReceivedRequest>();
  /** The latest `RequestSequence.oldestId`, and the id of the latest barrier. */
  #oldestId = 0;
  #barrierId = 0;
  /** The same from the latest roll answer. It doesn't end a barrier, which is never in flight. */
  #awaitedId = 0;
  #renewedMs = 0;

  constructor(context: PartitionContext, origin: Origin, options: RequestStreamOptions) {
    this.chainSet = new ChainSet(options.turn, origin.nodeId);
    this.#context = context;
    this.#origin = origin;
    this.#options = options;
    this.#unlogged = new UnloggedReplies(origin.startId);
  }

  receive(received: PeerRequest): void {
    const { id, sequence, work } = received;
    const { previousId, oldestId } = sequence;
    this.#oldestId = oldestId;
    this.#unlogged.forgetBelow(oldestId);
    if (sequence.isBarrier) {
      this.#barrierId = id;
      this.#context.queue.dropNode(this.#origin.nodeId);
    }
    const request = new ReceivedRequest(received, this.#context, this.#unlogged);
    request.deadlineMs = this.#options.clock.nowMs + limits.leaderWaitMs;
    request.delay.earliestMs = this.#options.turn.horizon.sockets.readMs - received.waitedMs;
    let chain =
      previousId === 0
        ? undefined
        : (this.#chains.get(previousId) ?? this.#answered.get(previousId));
    if (chain === undefined) {
      chain = new ReceivedChain(this);
      if (received.isSlow) chain.longRunCount = busyRunCount;
    }
    this.#chains.set(id, chain);
    if (request.mayWait && work.kind === 'command') this.#waits.set(work.requestId, request);
    chain.add(request);
    if (chain.next === request) chain.offer();
  }

  /** Marks the requests that have become late since their node sent them, unless they have run. */
  noteRoll({ oldestId, late }: PartitionRoll): void {
    this.#awaitedId = oldestId;
    if (late.length === 0) return;
    const byId = new Map(late.map((each) => [each.id, each]));
    for (const { next } of this.chainSet.backlog) {
      for (let request = next; request !== undefined; request = request.next) {
        const mark = byId.get(asReceived(request).id);
        if (mark !== undefined && request.state === 'queued') request.delay.adopt(mark);
      }
    }
  }

  /** Refuses requests whose deadline has passed, and extends the deadline of the others. */
  tick(): void {
    const { nowMs } = this.#options.clock;
    for (const request of this.chainSet.findOverdue(nowMs, nowMs + limits.leaderWaitMs)) {
      // A request without a deadline is sent again.
      if (request.hasDeadline) request.finish(NO_LEADER);
      else this.#leave(asReceived(request), { kind: 'lost' });
    }
    for (const id of this.#answered.keys()) if (id < this.#oldestId) this.#answered.delete(id);
    if (nowMs - this.#renewedMs < limits.delayNoticeMs) return;
    this.#renewedMs = nowMs;
    const isDelayed = [...this.chainSet.backlog].some(({ obstacle }) => obstacle !== 'leader');
    if (isDelayed || this.#origin.hasUnsentAnswers) {
      this.#answer(this.#origin.lastId, { kind: 'delayed' });
    }
  }

  admit(chain: ReceivedChain, request: ReceivedRequest): Admission {
    const { execution, gate } = this.#options;
    const { received, work } = request;
    if (this.#isWithdrawn(request)) return this.#leave(request, undefined);
    if (this.#context.partition.servingTerm !== received.term) {
      return this.#mayServeLater(request) ? 'leader' : this.#refuse(request);
    }
    if (chain.returns(request)) return this.#leave(request, { kind: 'returned' });
    if (execution.isRunning) return 'turn';
    if ('caller' in work) {
      const hasTimedOut = request.id < this.#awaitedId && !request.mayWait;
      if (hasTimedOut) return this.#leave(request, undefined);
      if (!this.#origin.checkRoll()) return 'leader';
      if (awaitsPrevious(request)) return 'order';
      this.#date(request.delay);
    }
    // The end of a wait has its own chain, but must follow the request that it names.
    const target = work.kind === 'end-wait' ? this.#waits.get(work.requestId) : undefined;
    if (target?.state === 'queued' && target.id < request.id) return 'order';
    if (request.needsRoom && !this.#origin.hasRoom) return 'room';
    return gate.mayRun(request, received.scriptsIndex) ? 'runs' : 'leader';
  }

  run(request: Request): void {
    this.#options.execution.run(this.#context, request, this.#origin.hasRoom);
  }

  /**
   * A dropped command never took effect. It runs again if this node still leads in the same term,
   * as it does after a cancelled leadership transfer.
   */
  lose(request: ReceivedRequest, loss: Loss): void {
    if (loss !== 'dropped') this.#leave(request, { kind: 'lost' });
    else if (this.#mayServeLater(request)) request.queue();
    else this.#refuse(request);
  }

  /** Sends the answers that follow from the state of a request. */
  noteChange(chain: ReceivedChain, request: ReceivedRequest, withheldBytes: number): void {
    const { id, state } = request;
    this.#origin.withheldBytes += withheldBytes;
    const ticket = state === 'parked' ? request.ticket : undefined;
    if (ticket !== undefined) this.#answer(id, { kind: 'parked', ticket });
    if (state !== 'answered') return;
    const { reply, micros, work } = request;
    this.#chains.delete(id);
    if (chain.mayReturn) this.#answered.set(id, chain);
    if (request.mayWait && work.kind === 'command' && this.#waits.get(work.requestId) === request) {
      this.#waits.delete(work.requestId);
    }
    // No command that runs in a partition has the reply `none`.
    if (reply === NONE) return;
    if (reply.kind === 'error') this.#reportError(reply, work);
    const scriptsIndex = this.#options.gate.ownIndex;
    const sinceIndex = chain.awaitedIndex;
    this.#answer(id, { kind: 'done', reply, micros, scriptsIndex, sinceIndex });
  }

  /**
   * Dates a late request by this node's clock. Its own node was paused or cut off, and so has
   * missed writes that came before the client could have moved on.
   */
  #date(delay: Delay): void {
    if (delay.datedMicros === undefined) return;
    const seen = this.#options.seenIndexesOf(this.#context);
    const datedMs = this.#origin.toOwnMs(delay.datedMicros);
    delay.datedIndex = seen.indexAt(datedMs);
    delay.patientIndex = seen.patientIndexAt(datedMs);
  }

  /** Only this node knows the reason of an error that it has created. */
  #reportError(reply: ErrorReply, work: Work): void {
    const { server, commands } = this.#context;
    if (work.kind === 'watch') {
      const args = ['WATCH', ...work.keys];
      server.observer.errorReturned(reply, { caller: NOT_REPORTED, commands, args });
    } else if ('caller' in work && work.caller.peerAddress !== '') {
      const call = work.kind === 'command' ? work : { ...work, args: ['EXEC'] };
      server.observer.errorReturned(reply, { ...call, commands });
    }
  }

  /** Whether the request must not run, because its node may already have sent it again. */
  #isWithdrawn({ id, mayWait }: ReceivedRequest): boolean {
    return !this.#origin.isCurrent || id < this.#barrierId || (id < this.#oldestId && !mayWait);
  }

  /** Whether the replica leads in the request's term, although it isn't ready. */
  #mayServeLater({ received }: ReceivedRequest): boolean {
    const { raft, failed } = this.#context.partition;
    return !failed && raft.isLeader && raft.term === received.term;
  }

  #refuse(request: ReceivedRequest): 'left' {
    const { id, raft } = this.#context.partition;
    const leader = this.#options.cluster.leaderOf(id) ?? 0;
    return this.#leave(request, { kind: 'refused', term: raft.term, leader });
  }

  /** Ends a request without a reply. */
  #leave(request: ReceivedRequest, answer: ResponseBody | undefined): 'left' {
    request.finish(NONE);
    if (answer !== undefined) this.#answer(request.id, answer);
    return 'left';
  }

  #answer(id: number, answer: ResponseBody): void {
    this.#origin.answer(id, this.#context.partition.id, answer);
  }
}

/** The chain of a connection to another node. */
class ReceivedChain extends Chain {
  readonly #stream: RequestStream;
  /** The ids of the first request that was parked, and of the first one that was returned. */
  #parkedId = Number.POSITIVE_INFINITY;
  #returnedId = Number.POSITIVE_INFINITY;
  /** The large replies that the client's node may not have received, and their total size. */
  #large: { readonly id: number; readonly bytes: number }[] | undefined = undefined;
  #largeBytes = 0;

  constructor(stream: RequestStream) {
    super(stream.chainSet);
    this.#stream = stream;
  }

  /** Whether `returns` may be true for a later request. */
  get mayReturn(): boolean {
    return this.#largeBytes > 0 || Math.min(this.#parkedId, this.#returnedId) < Infinity;
  }

  returns({ id, mayWait, received }: ReceivedRequest): boolean {
    // The node sends a request only while the replies that it has received fit into the share.
    while (this.#large?.[0] !== undefined && this.#large[0].id < received.sequence.oldestId) {
      this.#largeBytes -= this.#large.shift()?.bytes ?? 0;
    }
    const isUsedUp = this.#largeBytes >= limits.shareBytesMax;
    const isNew = id > (this.#large?.at(-1)?.id ?? 0);
    if ((isUsedUp && isNew) || (mayWait && id > this.#parkedId)) {
      this.#returnedId = Math.min(this.#returnedId, id);
    }
    return id >= this.#returnedId;
  }

  override noteChange(request: ReceivedRequest, from: RequestState, addedReplyBytes: number): void {
    super.noteChange(request, from, addedReplyBytes);
    const { id, state, replyBytes } = request;
    if (state === 'parked') this.#parkedId = Math.min(this.#parkedId, id);
    const added = state === 'withheld' ? largeBytesOf(replyBytes) : 0;
    const removed = from === 'withheld' ? largeBytesOf(replyBytes - addedReplyBytes) : 0;
    if (added > 0) {
      this.#large ??= [];
      this.#large.push({ id, bytes: added });
      this.#largeBytes += added;
    }
    this.#stream.noteChange(this, request, added - removed);
  }

  lose(request: Request, loss: Loss): void {
    this.#stream.lose(asReceived(request), loss);
  }

  protected admit(request: Request): Admission {
    return this.#stream.admit(this, asReceived(request));
  }

  protected run(request: Request): void {
    this.#stream.run(request);
  }

  protected refuse(request: Request): void {
    request.finish(TOO_MANY_SLOW);
  }
}

function asReceived(request: Request): ReceivedRequest {
  assert(request instanceof ReceivedRequest, 'the chain holds the requests of another node');
  return request;
}

function largeBytesOf(bytes: number): number {
  return bytes > limits.smallReplyBytes ? bytes : 0;
}
