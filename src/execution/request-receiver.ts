import { limits } from '../base/limits.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { type Loss, NO_LEADER, type Outcome } from '../partition/outcome.ts';
import type { Partition } from '../partition/partition.ts';
import { UnloggedReplies } from '../partition/receipts.ts';
import { error } from '../resp/reply.ts';
import type { Turn, Worker } from '../scheduler/turn.ts';
import type { Execution } from './execution.ts';
import {
  encodeResponse,
  type PeerPort,
  type PeerRequest,
  type ResponseBody,
} from './forwarding-protocol.ts';
import type { PartitionMap } from './partition-map.ts';
import type { ScriptGate } from './script-gate.ts';
import { hasDeadline, mayWait } from './work.ts';

export interface RequestReceiverOptions {
  readonly cluster: PeerPort;
  readonly partitions: PartitionMap;
  readonly execution: Execution;
  readonly gate: ScriptGate;
  readonly turn: Turn;
  readonly clock: WaitClock;
}

interface DelayedRequest {
  readonly request: PeerRequest;
  readonly sinceMs: number;
}

/** The requests from one node for one partition. */
interface Lane extends Worker {
  /** The requests that can't run yet, in order. */
  readonly waiting: DelayedRequest[];
  readonly unlogged: UnloggedReplies;
  /** The latest `RequestSequence.oldestId`, and the id of the latest fence. */
  oldestId: number;
  fenceId: number;
}

/** The requests and responses exchanged with another node. */
interface Origin {
  readonly nodeId: number;
  readonly startId: string;
  /** The highest request id so far. Requests that arrive later with a lower id are ignored. */
  lastId: number;
  /** By partition. */
  readonly lanes: Map<number, Lane>;
  /**
   * Responses up to this request id may be lost, and the node hasn't been notified yet; 0 if none
   * are.
   */
  forgottenId: number;
  /** The node has given up the requests without a receipt up to this id. */
  abandonedId: number;
}

/**
 * Runs requests from other nodes in the partitions that this node leads. Requests from one node for
 * one partition run in order: while the first one waits, so do the others.
 *
 * A broken link leaves no gap: the requests that have arrived still run, until a fence ends them.
 */
export class RequestReceiver {
  readonly #options: RequestReceiverOptions;
  readonly #origins = new Map<number, Origin>();
  #waitingCount = 0;

  constructor(options: RequestReceiverOptions) {
    this.#options = options;
  }

  receive(nodeId: number, request: PeerRequest): void {
    const origin = this.#originOf(nodeId, request.startId);
    if (request.id <= origin.lastId) return;
    origin.lastId = request.id;
    const context = this.#options.partitions.all[request.partition];
    if (context === undefined) {
      return this.#answer(origin, request, { kind: 'refused', term: 0, leader: 0 });
    }
    const lane = this.#laneOf(origin, request);
    if (request.sequence !== undefined) {
      lane.oldestId = request.sequence.oldestId;
      lane.unlogged.forgetBelow(lane.oldestId);
      if (request.sequence.isFence) {
        lane.fenceId = request.id;
        context.queue.dropNode(nodeId);
      }
    }
    if (request.isSlow) return this.#runSlow(origin, request);
    const { isOpen } = this.#options.turn;
    if (lane.waiting.length === 0 && isOpen && this.#maybeRun(origin, request)) return;
    if (lane.waiting.length >= limits.forwardCountMax) {
      return this.#answer(origin, request, notRun(request));
    }
    this.#wait(origin, request);
    if (!isOpen) this.#options.turn.enqueue(lane);
  }

  /** Retries the waiting requests. */
  pump(): void {
    if (this.#waitingCount === 0) return;
    for (const origin of this.#origins.values()) {
      for (const lane of origin.lanes.values()) {
        if (lane.waiting.length > 0) this.#options.turn.offer(lane);
      }
    }
  }

  /**
   * Called when the link to a node breaks. Responses may be lost, so the node is notified as soon
   * as it is reachable again.
   */
  linkDown(nodeId: number): void {
    const origin = this.#origins.get(nodeId);
    if (origin !== undefined) this.#forget(origin);
  }

  /** Refuses requests whose deadline has passed. */
  tick(): void {
    for (const origin of this.#origins.values()) {
      if (origin.forgottenId > 0) this.#reportForgotten(origin);
      if (this.#waitingCount > 0)
        for (const { waiting } of origin.lanes.values()) this.#refuseLate(origin, waiting);
    }
  }

  #originOf(nodeId: number, startId: string): Origin {
    const known = this.#origins.get(nodeId);
    if (known?.startId === startId) return known;
    if (known !== undefined) {
      this.#forget(known);
      for (const { waiting } of known.lanes.values())
        this.#waitingCount -= waiting.splice(0).length;
    }
    const origin = { nodeId, startId, lastId: 0, lanes: new Map(), forgottenId: 0, abandonedId: 0 };
    this.#origins.set(nodeId, origin);
    return origin;
  }

  /** Runs a slow request at the end of the turn, unless its node has abandoned it by then. */
  #runSlow(origin: Origin, request: PeerRequest): void {
    const sinceMs = this.#options.clock.nowMs;
    const work = (): void => {
      if (this.#isAbandoned(origin, request)) return;
      if (this.#isLate(sinceMs)) return this.#answer(origin, request, notRun(request));
      if (!this.#maybeRun(origin, request)) this.#wait(origin, request, sinceMs);
    };
    this.#options.turn.enqueueSlow({ isQueued: false, work });
  }

  /** Runs or refuses the request. Returns false if it has to wait. */
  #maybeRun(origin: Origin, request: PeerRequest): boolean {
    const { partitions, gate, execution } = this.#options;
    if (this.#isAbandoned(origin, request)) return true;
    const context = partitions.get(request.partition);
    const { partition } = context;
    if (partition.servingTerm !== request.term) {
      if (mayServeLater(partition, request)) return false;
      this.#refuse(origin, request, partition);
      return true;
    }
    if (!gate.mayRun(request.work, request.scriptsIndex)) return false;
    const { id, sequence, work } = request;
    const sender = this.#laneOf(origin, request).unlogged;
    const receipt = sequence && { sender, id, previousId: sequence.previousId };
    const outcome = execution.run(context, { nodeId: origin.nodeId, work, receipt });
    const { ticket } = outcome;
    if (ticket !== undefined) this.#answer(origin, request, { kind: 'queued', ticket });
    if (outcome.ready) {
      this.#finish(origin, request, outcome);
    } else {
      outcome.onReady(() => this.#finish(origin, request, outcome));
      outcome.onLoss((loss) => {
        // The request keeps its position in the queue of its key.
        const keepsTicket = ticket !== undefined && work.kind === 'command';
        const next = keepsTicket ? { ...request, work: { ...work, ticket } } : request;
        this.#lose(origin, next, partition, loss);
      });
    }
    return true;
  }

  /** Whether the request must not run, because its node may already have sent it again. */
  #isAbandoned(origin: Origin, request: PeerRequest): boolean {
    const { id, sequence, work } = request;
    if (this.#origins.get(origin.nodeId) !== origin) return true;
    if (sequence === undefined) return id <= origin.abandonedId;
    const { oldestId, fenceId } = this.#laneOf(origin, request);
    return id < fenceId || (id < oldestId && !mayWait(work));
  }

  #finish(origin: Origin, request: PeerRequest, { reply, micros }: Outcome): void {
    const { scriptsIndex } = this.#options.partitions.meta.partition;
    this.#answer(origin, request, { kind: 'done', reply, micros, scriptsIndex });
  }

  /**
   * A dropped command never took effect. It runs again if this node still leads in the same term,
   * as it does after a cancelled leadership transfer.
   */
  #lose(origin: Origin, request: PeerRequest, partition: Partition, loss: Loss): void {
    // The origin uses the same deadline, so it has abandoned the request too.
    if (loss === 'late' && hasDeadline(request.work)) return;
    if (loss !== 'dropped') return this.#answer(origin, request, { kind: 'lost' });
    if (mayServeLater(partition, request)) this.#wait(origin, request);
    else this.#refuse(origin, request, partition);
  }

  #refuse(origin: Origin, request: PeerRequest, { id, raft }: Partition): void {
    const leader = this.#options.cluster.leaderOf(id) ?? 0;
    this.#answer(origin, request, { kind: 'refused', term: raft.term, leader });
  }

  /**
   * Sends a response. If that fails, the node is notified that responses are missing.
   * A reply that is too large affects only its own request.
   */
  #answer(origin: Origin, { id, partition }: PeerRequest, answer: ResponseBody): void {
    const { startId, nodeId } = origin;
    if (this.#origins.get(nodeId) !== origin) return;
    // Send this first, so that the node knows of the gap before it gets a later response.
    if (origin.forgottenId > 0) this.#reportForgotten(origin);
    if (origin.forgottenId > 0) return this.#forget(origin);
    const { cluster } = this.#options;
    const body = encodeResponse({ startId, id, partition, answer });
    if (cluster.sendReply(nodeId, body)) return;
    if (answer.kind === 'done' && body.length > limits.peerPieceBytesMax) {
      const short: ResponseBody = { ...answer, reply: REPLY_TOO_LARGE };
      if (cluster.sendReply(nodeId, encodeResponse({ startId, id, partition, answer: short }))) {
        return;
      }
    }
    this.#forget(origin);
  }

  /** Queues a request in order of ids, so that a retried request runs before later ones. */
  #wait(origin: Origin, request: PeerRequest, sinceMs = this.#options.clock.nowMs): void {
    if (this.#isAbandoned(origin, request)) return;
    const { waiting } = this.#laneOf(origin, request);
    let at = waiting.length;
    while (at > 0 && (waiting[at - 1]?.request.id ?? 0) > request.id) at -= 1;
    waiting.splice(at, 0, { request, sinceMs });
    this.#waitingCount += 1;
  }

  #laneOf(origin: Origin, { partition }: PeerRequest): Lane {
    return origin.lanes.get(partition) ?? this.#openLane(origin, partition);
  }

  #openLane(origin: Origin, partition: number): Lane {
    const lane: Lane = {
      isQueued: false,
      waiting: [],
      unlogged: new UnloggedReplies(origin.startId),
      oldestId: 0,
      fenceId: 0,
      work: () => this.#runLane(origin, lane),
    };
    origin.lanes.set(partition, lane);
    return lane;
  }

  /**
   * Notes that responses may be lost. The node may be gone, so its clients stop waiting for keys.
   */
  #forget(origin: Origin): void {
    origin.forgottenId = origin.lastId;
    origin.abandonedId = origin.lastId;
    this.#options.execution.forgetNode(origin.nodeId);
  }

  #reportForgotten(origin: Origin): void {
    const { startId, nodeId, forgottenId: id } = origin;
    const body = encodeResponse({ startId, id, partition: 0, answer: { kind: 'forgotten' } });
    if (this.#options.cluster.sendReply(nodeId, body)) origin.forgottenId = 0;
  }

  /** Runs the requests in a lane until one has to wait, or the turn is over. */
  #runLane(origin: Origin, lane: Lane): void {
    const { waiting } = lane;
    const { turn } = this.#options;
    while (waiting.length > 0) {
      if (turn.isOver) return turn.enqueue(lane);
      const first = this.#shift(waiting);
      if (first === undefined || this.#maybeRun(origin, first.request)) continue;
      waiting.unshift(first);
      this.#waitingCount += 1;
      return;
    }
  }

  #refuseLate(origin: Origin, waiting: DelayedRequest[]): void {
    while (waiting[0] !== undefined && this.#isLate(waiting[0].sinceMs)) {
      const { request } = waiting[0];
      this.#shift(waiting);
      if (!this.#isAbandoned(origin, request)) this.#answer(origin, request, notRun(request));
    }
  }

  #isLate(sinceMs: number): boolean {
    return this.#options.clock.nowMs - sinceMs >= limits.leaderWaitMs;
  }

  #shift(waiting: DelayedRequest[]): DelayedRequest | undefined {
    const first = waiting.shift();
    if (first !== undefined) this.#waitingCount -= 1;
    return first;
  }
}

const NOT_RUN: ResponseBody = { kind: 'done', reply: NO_LEADER, micros: 0, scriptsIndex: 0 };

/** A request without a deadline is sent again. */
function notRun({ work }: PeerRequest): ResponseBody {
  return hasDeadline(work) ? NOT_RUN : { kind: 'lost' };
}

const REPLY_TOO_LARGE = error(
  'ERR the command ran, but its reply is too large to send between nodes',
);

/** Whether the replica leads in the request's term but isn't ready yet. */
function mayServeLater({ raft, failed }: Partition, { term }: PeerRequest): boolean {
  return !failed && raft.isLeader && raft.term === term;
}
