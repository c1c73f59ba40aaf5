import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Execution } from '../execution/execution.ts';
import {
  decodeResponse,
  encodeRequest,
  type PeerPort,
  type PeerRequest,
  type ResponseBody,
} from '../execution/forwarding-protocol.ts';
import type { PartitionContext, PartitionMap } from '../execution/partition-map.ts';
import type { ScriptGate } from '../execution/script-gate.ts';
import { commandsOf, mayWait, NOT_REPORTED, type Work } from '../execution/work.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { type Loss, NO_LEADER } from '../partition/outcome.ts';
import type { Partition } from '../partition/partition.ts';
import { type ErrorReply, error, NONE, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import { ClientWaits } from './client-waits.ts';
import { ForwardQueue } from './forward-queue.ts';
import { LeaderRoutes, type Route } from './leader-routes.ts';
import { type Arrival, type Backlog, Pending } from './pending.ts';
import { supportsReceipts } from './protocol-10.ts';
import { IDEMPOTENT_WRITE, READ_ONLY, type Request } from './request.ts';

export interface ForwarderOptions {
  readonly cluster: PeerPort;
  readonly partitions: PartitionMap;
  readonly execution: Execution;
  readonly gate: ScriptGate;
  readonly turn: Turn;
  readonly clock: WaitClock;
}

const TOO_MANY = error(
  `CLUSTERDOWN more than ${limits.forwardCountMax} commands or ${limits.forwardBytesMax} bytes ` +
    'of commands are waiting for leaders',
);
const TOO_LARGE = error(
  `ERR a command of more than ${limits.forwardedBytesMax} bytes runs only on the node that ` +
    'leads its partition',
);
const LAGS = error('CLUSTERDOWN this node has not caught up with the leader');

/**
 * Forwards this node's commands to the leaders of their partitions, or runs them here if this node
 * is the leader. Each partition has its own queue.
 */
export class Forwarder {
  readonly #options: ForwarderOptions;
  readonly #cluster: PeerPort;
  readonly #routes: LeaderRoutes;
  readonly #queues: readonly ForwardQueue[];
  readonly #backlog: Backlog = { count: 0, bytes: 0 };
  readonly waits: ClientWaits;
  readonly #isReachable = (nodeId: number): boolean => this.#cluster.isReachable(nodeId);
  #usesReceipts = false;
  #sequence = 0;
  #lastRequestId = 0;
  #pumping = false;
  #pumpAgain = false;

  constructor(options: ForwarderOptions) {
    this.#options = options;
    this.#cluster = options.cluster;
    this.#routes = new LeaderRoutes(options.cluster);
    this.#queues = options.partitions.all.map(
      (context) => new ForwardQueue(context, this.#backlog, (queue) => this.#pump([queue])),
    );
    for (const { context, inFlight } of this.#queues) {
      context.partition.onReceipt = (receipt) => {
        const isOwn = receipt.startId === this.#cluster.startId && inFlight.noteReceipt(receipt);
        if (isOwn) options.gate.noteIndex(receipt.scriptsIndex);
      };
    }
    const { clock, turn } = options;
    this.waits = new ClientWaits({ clock, turn, enqueue: (request) => this.#enqueue(request) });
  }

  /** Whether leaders are asked for receipts. Updated on every tick. */
  get usesReceipts(): boolean {
    return this.#usesReceipts;
  }

  /** Whether this node leads the partition and the partition's queue is empty. */
  mayRunAtOnce({ partition }: PartitionContext): boolean {
    return partition.ready && this.#queues[partition.id]?.idle === true;
  }

  /** Returns the position and the deadline of a command that arrives now. */
  arrive(): Arrival {
    this.#sequence += 1;
    return {
      sequence: this.#sequence,
      deadlineMs: this.#options.clock.nowMs + limits.leaderWaitMs,
    };
  }

  /**
   * Has the leader run the work. Also loads the scripts that the cluster doesn't know yet. The
   * request may complete within this call.
   */
  submit(request: Request): void {
    const { context, work, complete } = request;
    const { gate, partitions } = this.#options;
    // If this node also leads partition 0, running the work stores its scripts.
    const storesScripts = partitions.meta.partition.ready && this.mayRunAtOnce(context);
    const sources = storesScripts ? [] : gate.findUnknownSources(work);
    if (sources.length === 0) {
      this.#enqueue(request);
      return;
    }
    let result: Reply = NONE;
    let missingCount = 1 + sources.length;
    const finishOne = (): void => {
      missingCount -= 1;
      if (missingCount === 0) complete(result);
    };
    for (const source of sources) gate.load(source, finishOne);
    this.#enqueue({
      ...request,
      complete: (reply) => {
        result = reply;
        finishOne();
      },
    });
  }

  /** Runs a command that reads or changes the cluster's scripts, which partition 0 stores. */
  askMeta(args: readonly ByteString[], complete: (reply: Reply) => void): void {
    const caller = NOT_REPORTED;
    const work: Work = { kind: 'command', caller, db: 0, requestId: '', args };
    const context = this.#options.partitions.meta;
    this.#enqueue({ context, work, policy: IDEMPOTENT_WRITE, complete });
  }

  /**
   * Waits until this node's replica contains every change that was acknowledged before the call
   * (ReadIndex, thesis 6.4): the leader returns the index of its last entry, once that entry is
   * committed and a majority has confirmed the leader, and the replica applies the log up to it.
   *
   * @param done called with the error if there is no leader, or if the replica lags too far behind
   */
  catchUp(context: PartitionContext, done: (failure?: ErrorReply) => void): void {
    const complete = (reply: Reply): void => {
      if (reply.kind === 'error') return done(reply);
      const index = reply.kind === 'integer' ? Number(reply.value) : Number.POSITIVE_INFINITY;
      context.partition.holdUntil(index, { release: () => done(), lose: () => done(LAGS) });
    };
    this.#enqueue({ context, work: { kind: 'read-index' }, policy: READ_ONLY, complete });
  }

  /** Retries or answers a request that ran here immediately, but whose outcome was lost. */
  recover(request: Request, arrival: Arrival, loss: Loss, reason: string): void {
    new Pending(this.#getQueue(request.context.partition), request, arrival).lose(loss, reason);
  }

  /** Handles a response from another node. */
  receive(fromNodeId: number, body: Buffer): void {
    const { startId, id, partition, answer } = decodeResponse(body);
    if (startId !== this.#cluster.startId) return;
    if (answer.kind === 'forgotten') return this.linkDown(fromNodeId, id);
    const queue = this.#queues[partition];
    if (queue !== undefined) this.#answerAll(() => this.#receiveAnswer(queue, id, answer));
  }

  /** Called if a node's answers to the requests up to `lastId` may be lost. */
  linkDown(nodeId: number, lastId = this.#lastRequestId): void {
    const { nowMs } = this.#options.clock;
    for (const { inFlight } of this.#queues) inFlight.noteGap(nodeId, lastId, nowMs);
  }

  /** Fails every request whose deadline has passed. */
  tick(): void {
    const { clock, partitions } = this.#options;
    this.#usesReceipts = supportsReceipts(this.#cluster);
    this.#answerAll(() => {
      for (const { partition } of partitions.all) partition.giveUpOlderThan(limits.leaderWaitMs);
      for (const queue of this.#queues) queue.tick(clock.nowMs);
    });
  }

  /** Resolves the requests that are in doubt, and runs or sends those that needn't wait anymore. */
  pump(): void {
    const outer = this.#pumping;
    this.#pumping = true;
    for (const queue of this.#queues) if (queue.inFlight.size > 0) this.#followLeader(queue);
    this.#pumping = outer;
    this.#pump(this.#queues);
  }

  #receiveAnswer(
    { context: { partition }, inFlight }: ForwardQueue,
    id: number,
    answer: Exclude<ResponseBody, { readonly kind: 'forgotten' }>,
  ): void {
    const { gate, turn, clock } = this.#options;
    const pending = inFlight.findPending(id);
    const route = pending === undefined ? inFlight.findFenceRoute(id) : inFlight.route;
    if (answer.kind === 'done') gate.noteIndex(answer.scriptsIndex);
    if (answer.kind === 'refused' && route !== undefined) {
      const leader = { nodeId: answer.leader, term: answer.term };
      this.#routes.noteRefusal(partition.id, route.term, leader);
    }
    if (pending === undefined) {
      const reply = answer.kind === 'done' ? answer.reply : NONE;
      return inFlight.answerFence(id, reply.kind === 'integer' ? Number(reply.value) : undefined);
    }
    switch (answer.kind) {
      case 'done':
        turn.runTimes.note(commandsOf(pending.work), answer.micros, answer.reply);
        return inFlight.answer(id, answer.reply);
      case 'queued':
        return inFlight.park(id, answer.ticket);
      case 'refused':
        return inFlight.noteFailure(id, 'refused', clock.nowMs);
      case 'lost':
        return inFlight.noteFailure(id, 'silent', clock.nowMs);
      default:
        return assertNever(answer);
    }
  }

  /** Finds out what became of the requests in flight, if their answers may never arrive. */
  #followLeader({ context: { partition }, inFlight }: ForwardQueue): void {
    const { nowMs } = this.#options.clock;
    const route = this.#routes.find(partition);
    inFlight.noteLeader(route, nowMs);
    inFlight.maybeResolve(nowMs, this.#isReachable);
    if (route === undefined || !inFlight.needsFence(route, nowMs)) return;
    const id = this.#lastRequestId + 1;
    const sequence = { previousId: 0, oldestId: id, isFence: true };
    const work: Work = { kind: 'read-index' };
    const fence = { id, partition: partition.id, isSlow: false, sequence, work };
    if (this.#send(route, fence)) inFlight.noteFence(id, route, nowMs);
  }

  #enqueue(request: Request): Pending | undefined {
    const { context, work, isSlow = this.#options.turn.isRunningSlow } = request;
    const { partition } = context;
    const runsAtOnce = this.mayRunAtOnce(context);
    if (partition.failed || (!runsAtOnce && this.#isFullFor(work))) {
      request.complete(partition.failed ? NO_LEADER : TOO_MANY);
      return undefined;
    }
    const queue = this.#getQueue(partition);
    const pending = new Pending(queue, request, this.arrive(), isSlow);
    if (pending.bytes > limits.forwardedBytesMax && !partition.ready) {
      pending.finish(TOO_LARGE);
      return undefined;
    }
    queue.add(pending);
    if (this.#pumping) this.#pumpAgain = true;
    else this.#pump([queue], runsAtOnce ? pending : undefined);
    return pending;
  }

  /**
   * Whether too many commands are waiting to accept another one. UNWATCH and the end of a wait have
   * a higher limit: if they were refused, the leader would keep the watches or the request of a
   * session that may no longer exist. Commands that may wait have their own limits (`ClientWaits`).
   */
  #isFullFor(work: Work): boolean {
    const { count, bytes } = this.#backlog;
    if (mayWait(work)) return false;
    if (work.kind === 'unwatch' || work.kind === 'end-wait') {
      return count >= limits.forwardCountMax + limits.forwardedWatchCountMax;
    }
    return count >= limits.forwardCountMax || bytes >= limits.forwardBytesMax;
  }

  /**
   * Defers running and sending while `act` answers commands, so that new commands stay in order.
   */
  #answerAll(act: () => void): void {
    const outer = this.#pumping;
    this.#pumping = true;
    act();
    this.#pumping = outer;
    this.#pump(this.#queues);
  }

  /**
   * @param admitted a command that runs even if the turn is over. It has already been allowed to
   *   start, and if it waited, it would block all later commands on this node.
   */
  #pump(queues: readonly ForwardQueue[], admitted?: Pending): void {
    if (this.#pumping) return;
    this.#pumping = true;
    this.#pumpAgain = false;
    for (const queue of queues) if (queue.hasWaiting) this.#pumpOne(queue, admitted);
    while (this.#pumpAgain) {
      this.#pumpAgain = false;
      for (const queue of this.#queues) if (queue.hasWaiting) this.#pumpOne(queue);
    }
    this.#pumping = false;
  }

  #pumpOne(queue: ForwardQueue, admitted?: Pending): void {
    if (queue.isQueued) return;
    const { turn } = this.#options;
    const { partition } = queue.context;
    // Earlier requests may still have to run again.
    if (partition.ready ? queue.inFlight.size > 0 : partition.mayReturnCommands) return;
    const route = partition.ready ? undefined : this.#routes.find(partition);
    queue.restoreOrder();
    for (let pending = queue.first; pending !== undefined; pending = queue.first) {
      if (!pending.done) {
        if (partition.ready) {
          if (turn.isOver && pending !== admitted) return turn.enqueue(queue);
          if (!this.#maybeRun(queue.context, pending)) return;
        } else if (route === undefined || !this.#maybeSend(queue, route, pending)) return;
      }
      queue.removeFirst();
    }
  }

  /** Runs a command on this node. Returns false if its script isn't stored here yet. */
  #maybeRun(context: PartitionContext, pending: Pending): boolean {
    const { execution, gate, turn } = this.#options;
    const { work } = pending;
    if (!gate.mayRun(work, 0)) return false;
    pending.wasTried = true;
    const outcome = execution.run(context, { nodeId: this.#cluster.nodeId, work });
    turn.runTimes.note(commandsOf(work), outcome.micros, outcome.reply);
    if (outcome.ticket !== undefined) pending.queuedAs(outcome.ticket);
    if (outcome.ready) {
      pending.finish(outcome.reply);
    } else {
      outcome.onReady(() => pending.finish(outcome.reply));
      outcome.onLoss((loss, reason) => pending.lose(loss, reason));
    }
    return true;
  }

  /** Sends a command to its leader. Returns false if the leader is unknown or unreachable. */
  #maybeSend({ context, inFlight }: ForwardQueue, route: Route, pending: Pending): boolean {
    if (!inFlight.accepts(route)) return false;
    const { work, isSlow } = pending;
    const id = this.#lastRequestId + 1;
    const sequence = this.#usesReceipts ? inFlight.sequenceOf(id, pending) : undefined;
    const request = { id, partition: context.partition.id, isSlow, sequence, work };
    if (!this.#send(route, request)) return false;
    inFlight.add(pending, id, route, sequence !== undefined);
    return true;
  }

  #send(
    { nodeId, term }: Route,
    {
      id,
      partition,
      isSlow,
      sequence,
      work,
    }: Omit<PeerRequest, 'startId' | 'term' | 'scriptsIndex'>,
  ): boolean {
    const { startId } = this.#cluster;
    const scriptsIndex = this.#options.gate.indexFor(work);
    const request = { startId, id, partition, term, isSlow, scriptsIndex, sequence, work };
    this.#lastRequestId = id;
    return this.#cluster.sendRequest(nodeId, encodeRequest(request));
  }

  #getQueue({ id }: Partition): ForwardQueue {
    const queue = this.#queues[id];
    assert(queue !== undefined, 'every partition has a queue');
    return queue;
  }
}
