import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Execution } from '../execution/execution.ts';
import {
  commandsOf,
  decodeResponse,
  encodeRequest,
  mayWait,
  NOT_REPORTED,
  type PeerPort,
  type Work,
} from '../execution/forwarding-protocol.ts';
import type { PartitionContext, PartitionMap } from '../execution/partition-map.ts';
import type { ScriptGate } from '../execution/script-gate.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { type Loss, leaderLost, NO_LEADER } from '../partition/outcome.ts';
import type { Partition } from '../partition/partition.ts';
import { type ErrorReply, error, NONE, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import { ClientWaits, type WaitRequest } from './client-waits.ts';
import {
  type Arrival,
  type Backlog,
  ForwardQueue,
  Pending,
  type PendingOptions,
  READ_ONLY,
  type RetryPolicy,
  type Route,
} from './forward-queue.ts';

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
    const { clock, turn } = options;
    this.waits = new ClientWaits({ clock, turn, enqueue: (request) => this.#enqueue(request) });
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
   * Has the leader run the work. Also loads the scripts that the cluster doesn't know yet.
   *
   * @param complete called once, possibly within this call
   */
  submit(
    context: PartitionContext,
    work: Work,
    policy: RetryPolicy,
    complete: (reply: Reply) => void,
  ): void {
    const { gate, partitions } = this.#options;
    // If this node also leads partition 0, running the work stores its scripts.
    const storesScripts = partitions.meta.partition.ready && this.mayRunAtOnce(context);
    const sources = storesScripts ? [] : gate.findUnknownSources(work);
    if (sources.length === 0) {
      this.#enqueue({ context, work, policy, complete });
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
      context,
      work,
      policy,
      complete: (reply) => {
        result = reply;
        finishOne();
      },
    });
  }

  /** Runs a command that reads or changes the cluster's scripts, which partition 0 stores. */
  askMeta(args: readonly ByteString[], complete: (reply: Reply) => void): void {
    const sender = NOT_REPORTED;
    const work: Work = { kind: 'command', sender, db: 0, protocol: 2, requestId: '', args };
    const context = this.#options.partitions.meta;
    this.#enqueue({ context, work, policy: { idempotent: true, mutates: true }, complete });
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

  /** Retries or answers a command that ran here immediately, but whose outcome was lost. */
  recover(
    { partition }: PartitionContext,
    command: Omit<PendingOptions, 'isSlow'>,
    { loss, reason }: { readonly loss: Loss; readonly reason: string },
  ): void {
    const isSlow = this.#options.turn.isRunningSlow;
    new Pending(this.#getQueue(partition), { ...command, isSlow }).lose(loss, reason);
  }

  /** Handles a response from another node. */
  receive(fromNodeId: number, body: Buffer): void {
    const { startId, id, partition, answer } = decodeResponse(body);
    if (startId !== this.#cluster.startId) return;
    const { gate, turn, clock } = this.#options;
    this.#answerAll(() => {
      if (answer.kind === 'forgotten') {
        for (const queue of this.#queues) queue.lose(fromNodeId, id);
        return;
      }
      if (answer.kind === 'done') gate.noteIndex(answer.scriptsIndex);
      const queue = this.#queues[partition];
      const pending = queue?.takeAnswered(id);
      if (queue === undefined || pending === undefined) return;
      const { route } = pending;
      switch (answer.kind) {
        case 'done':
          turn.runTimes.note(commandsOf(pending.work), answer.micros, answer.reply);
          return pending.finish(answer.reply);
        case 'refused':
          this.#routes.noteRefusal(partition, route.term, {
            nodeId: answer.leader,
            term: answer.term,
          });
          queue.retire(route, clock.nowMs);
          return pending.didNotRun();
        case 'queued':
          return queue.park(id, pending, answer.ticket);
        case 'lost':
          // The partition may have kept its leader, because a transaction can also change partition
          // 0. If it hasn't, the leader refuses the next request.
          queue.retire(route, clock.nowMs);
          return pending.unknown(leaderLost);
        default:
          return assertNever(answer);
      }
    });
  }

  linkDown(nodeId: number): void {
    this.#answerAll(() => {
      for (const queue of this.#queues) queue.lose(nodeId);
    });
  }

  /** Fails every command whose deadline has passed. */
  tick(): void {
    const { clock, partitions } = this.#options;
    this.#answerAll(() => {
      for (const { partition } of partitions.all) partition.giveUpOlderThan(limits.leaderWaitMs);
      for (const queue of this.#queues) {
        queue.tick(clock.nowMs, (nodeId) => this.#cluster.isReachable(nodeId));
      }
    });
  }

  /** Runs or sends the commands that no longer have to wait. */
  pump(): void {
    this.#pump(this.#queues);
  }

  #enqueue({
    context,
    work,
    policy,
    isSlow = this.#options.turn.isRunningSlow,
    complete,
  }: WaitRequest<Work>): Pending | undefined {
    const { partition } = context;
    const runsAtOnce = this.mayRunAtOnce(context);
    if (partition.failed || (!runsAtOnce && this.#isFullFor(work))) {
      complete(partition.failed ? NO_LEADER : TOO_MANY);
      return undefined;
    }
    const queue = this.#getQueue(partition);
    const pending = new Pending(queue, { work, policy, arrival: this.arrive(), isSlow, complete });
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
    this.pump();
  }

  /**
   * @param admitted a command that runs even if the turn is over. It has already been allowed to
   *   start, and if it waited, it would block all later commands on this node.
   */
  #pump(queues: readonly ForwardQueue[], admitted?: Pending): void {
    if (this.#pumping) return;
    this.#pumping = true;
    this.#pumpAgain = false;
    for (const queue of queues) if (!queue.idle) this.#pumpOne(queue, admitted);
    while (this.#pumpAgain) {
      this.#pumpAgain = false;
      for (const queue of this.#queues) if (!queue.idle) this.#pumpOne(queue);
    }
    this.#pumping = false;
  }

  #pumpOne(queue: ForwardQueue, admitted?: Pending): void {
    if (queue.isQueued) return;
    const { turn, clock } = this.#options;
    const { partition } = queue.context;
    const route = partition.ready ? undefined : this.#routes.find(partition);
    if (!queue.switchLeader(route, clock.nowMs)) return;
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
    const outcome = execution.run(context, this.#cluster.nodeId, work);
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
  #maybeSend(queue: ForwardQueue, route: Route, pending: Pending): boolean {
    if (!queue.maySend) return false;
    const { work, isSlow } = pending;
    this.#lastRequestId += 1;
    const id = this.#lastRequestId;
    const body = encodeRequest({
      startId: this.#cluster.startId,
      id,
      partition: queue.context.partition.id,
      term: route.term,
      isSlow,
      scriptsIndex: this.#options.gate.indexFor(work),
      work,
    });
    if (!this.#cluster.sendRequest(route.nodeId, body)) return false;
    queue.noteSent(id, route, pending);
    return true;
  }

  #getQueue({ id }: Partition): ForwardQueue {
    const queue = this.#queues[id];
    assert(queue !== undefined, 'every partition has a queue');
    return queue;
  }
}

interface KnownLeader {
  /** The latest leader that another node named when it refused a request. */
  route: Route;
  /** The last term in which a leader refused a request. It never leads in that term again. */
  endedTerm: number;
}

/** Finds leaders, using this node's replicas and the refusals from other nodes. */
class LeaderRoutes {
  readonly #cluster: PeerPort;
  readonly #known = new Map<number, KnownLeader>();

  constructor(cluster: PeerPort) {
    this.#cluster = cluster;
  }

  /** Returns the other node that leads the partition; undefined if none is known. */
  find({ id, raft }: Partition): Route | undefined {
    const known = this.#known.get(id);
    let nodeId = this.#cluster.leaderOf(id) ?? 0;
    let term: number = raft.term;
    if (known !== undefined && known.route.term > term) ({ nodeId, term } = known.route);
    if (nodeId === 0 || nodeId === this.#cluster.nodeId) return undefined;
    if (known !== undefined && term <= known.endedTerm) return undefined;
    return { nodeId, term };
  }

  /** @param route the leader according to the node that refused the request */
  noteRefusal(partition: number, endedTerm: number, route: Route): void {
    const known = this.#known.get(partition) ?? { route: { nodeId: 0, term: 0 }, endedTerm: 0 };
    known.endedTerm = Math.max(known.endedTerm, endedTerm);
    if (route.term > known.route.term) known.route = route;
    this.#known.set(partition, known);
  }
}
