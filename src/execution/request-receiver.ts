import { limits } from '../base/limits.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { type Loss, NO_LEADER, type Outcome } from '../partition/outcome.ts';
import type { Partition } from '../partition/partition.ts';
import { UnloggedReplies } from '../partition/receipts.ts';
import { error } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Execution } from './execution.ts';
import {
  encodeResponse,
  type PeerPort,
  type PeerRequest,
  type ResponseBody,
} from './forwarding-protocol.ts';
import { Lane } from './lane.ts';
import type { PartitionMap } from './partition-map.ts';
import type { ScriptGate } from './script-gate.ts';
import { commandsOf, hasDeadline, mayWait } from './work.ts';

export interface RequestReceiverOptions {
  readonly cluster: PeerPort;
  readonly partitions: PartitionMap;
  readonly execution: Execution;
  readonly gate: ScriptGate;
  readonly turn: Turn;
  readonly clock: WaitClock;
}

/** The requests from one node for one partition. */
interface Stream {
  readonly lane: Lane;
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
  readonly streams: Map<number, Stream>;
  /**
   * Responses up to this request id may be lost, and the node hasn't been notified yet; 0 if none
   * are.
   */
  forgottenId: number;
  /** The node has given up the requests without a receipt up to this id. */
  abandonedId: number;
}

/**
 * Runs requests from other nodes in the partitions that this node leads. The requests of each
 * connection run in order; see `Lane`.
 *
 * A broken link leaves no gap: the requests that have arrived still run, until a fence ends them.
 */
export class RequestReceiver {
  readonly #options: RequestReceiverOptions;
  readonly #origins = new Map<number, Origin>();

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
    const stream = this.#streamOf(origin, request);
    if (request.sequence !== undefined) {
      stream.oldestId = request.sequence.oldestId;
      stream.unlogged.forgetBelow(stream.oldestId);
      if (request.sequence.isFence) {
        stream.fenceId = request.id;
        context.queue.dropNode(nodeId);
      }
    }
    const { lane } = stream;
    const { turn, clock } = this.#options;
    const isNext = lane.size === 0 && !request.isSlow && turn.isOpen;
    if (isNext && !this.#isBlocked(origin, request)) return this.#run(origin, request);
    if (lane.size >= limits.forwardCountMax) return this.#answer(origin, request, notRun(request));
    lane.add(request, clock.nowMs);
    lane.resume();
  }

  /** Retries the requests that were blocked. */
  pump(): void {
    for (const { streams } of this.#origins.values()) {
      for (const { lane } of streams.values()) lane.resume();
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
      for (const { lane } of origin.streams.values()) {
        if (lane.size > 0) this.#refuseLate(origin, lane);
      }
    }
  }

  #originOf(nodeId: number, startId: string): Origin {
    const known = this.#origins.get(nodeId);
    if (known?.startId === startId) return known;
    if (known !== undefined) this.#forget(known);
    const origin = {
      nodeId,
      startId,
      lastId: 0,
      streams: new Map(),
      forgottenId: 0,
      abandonedId: 0,
    };
    this.#origins.set(nodeId, origin);
    return origin;
  }

  /** Whether the request has to wait for the leader to be ready, or for a script. */
  #isBlocked(origin: Origin, request: PeerRequest): boolean {
    const { partitions, gate } = this.#options;
    if (this.#isAbandoned(origin, request)) return false;
    const { partition } = partitions.get(request.partition);
    if (partition.servingTerm !== request.term) return mayServeLater(partition, request);
    return !gate.mayRun(request.work, request.scriptsIndex);
  }

  /** Runs or refuses a request that isn't blocked. */
  #run(origin: Origin, request: PeerRequest): void {
    const { partitions, execution, turn } = this.#options;
    if (this.#isAbandoned(origin, request)) return;
    const context = partitions.get(request.partition);
    const { partition } = context;
    if (partition.servingTerm !== request.term) return this.#refuse(origin, request, partition);
    const { id, sequence, work } = request;
    const { lane, unlogged: sender } = this.#streamOf(origin, request);
    const receipt = sequence && { sender, id, previousId: sequence.previousId };
    const outcome = execution.run(context, { nodeId: origin.nodeId, work, receipt });
    const { ticket, micros, reply } = outcome;
    // The lane needs the run times only if it has a backlog.
    if (micros >= limits.slowRequestMicros || lane.size > 0) {
      turn.runTimes.note(commandsOf(work), micros, reply);
    }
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
  }

  /** Whether the request must not run, because its node may already have sent it again. */
  #isAbandoned(origin: Origin, request: PeerRequest): boolean {
    const { id, sequence, work } = request;
    if (this.#origins.get(origin.nodeId) !== origin) return true;
    if (sequence === undefined) return id <= origin.abandonedId;
    const { oldestId, fenceId } = this.#streamOf(origin, request);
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
    if (!mayServeLater(partition, request)) return this.#refuse(origin, request, partition);
    if (this.#isAbandoned(origin, request)) return;
    this.#streamOf(origin, request).lane.retry(request, this.#options.clock.nowMs);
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

  #streamOf(origin: Origin, { partition }: PeerRequest): Stream {
    return origin.streams.get(partition) ?? this.#openStream(origin, partition);
  }

  #openStream(origin: Origin, partition: number): Stream {
    const lane = new Lane({
      turn: this.#options.turn,
      isBlocked: (request) => this.#isBlocked(origin, request),
      run: (request) => this.#run(origin, request),
    });
    const stream = { lane, unlogged: new UnloggedReplies(origin.startId), oldestId: 0, fenceId: 0 };
    origin.streams.set(partition, stream);
    return stream;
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

  #refuseLate(origin: Origin, lane: Lane): void {
    for (const request of lane.takeLate(this.#options.clock.nowMs)) {
      if (!this.#isAbandoned(origin, request)) this.#answer(origin, request, notRun(request));
    }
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
