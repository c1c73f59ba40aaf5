import { asciiUpper, type ByteString } from '../base/byte-string.ts';
import { ChurnMap } from '../base/churn-map.ts';
import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { noDataText } from '../commands/cluster-view.ts';
import type { Command } from '../commands/command.ts';
import type { QueuedCommand } from '../commands/context.ts';
import { isComparison } from '../commands/set-options.ts';
import { hasDeadline, mayWait, type Ticket, type Work } from '../execution/forwarding-protocol.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import { type Loss, leaderLost, NO_LEADER, uncertain } from '../partition/outcome.ts';
import { nodeOf } from '../raft/types.ts';
import { type ErrorReply, error, type Reply } from '../resp/reply.ts';
import type { Worker } from '../scheduler/turn.ts';

/** The leader of a partition in one term. Requests sent to it are valid only in that term. */
export interface Route {
  readonly nodeId: number;
  readonly term: number;
}

/** This node's unanswered commands, except those that may wait. */
export interface Backlog {
  count: number;
  bytes: number;
}

/**
 * This node's commands for one partition that couldn't run immediately. They wait for a leader, or
 * for a reply from a remote one. Requests are sent in order, and retries keep their original
 * position, so that the commands of each connection run in order.
 *
 * Only one leader at a time has unanswered requests. When the leader changes, the former one gets a
 * short time to answer: it may have run the requests, and after a planned transfer it reports
 * whether it did. After that time, the outcome is decided: an entry from the former leader is
 * either in the new leader's log before the new leader runs any command, or it never commits.
 */
export class ForwardQueue implements Worker {
  isQueued = false;
  readonly context: PartitionContext;
  readonly #backlog: Backlog;
  readonly #pump: (queue: ForwardQueue) => void;
  #waiting: Pending[] = [];
  #head = 0;
  /** Unanswered requests by id. Ids only increase, so the first request is the oldest. */
  readonly #sent = new ChurnMap<number, Pending>();
  /** Requests that wait at a leader for their keys to change, by id. They delay no others. */
  readonly #parked = new Map<number, Pending>();
  /** Commands to retry, in no particular order. */
  #again: Pending[] = [];
  /** The leader that the unanswered requests were sent to. */
  #route: Route | undefined;
  /** The time at which this node stopped sending requests to the leader in `#route`. */
  #retiredAtMs: number | undefined;

  constructor(context: PartitionContext, backlog: Backlog, pump: (queue: ForwardQueue) => void) {
    this.context = context;
    this.#backlog = backlog;
    this.#pump = pump;
  }

  /**
   * Whether the queue is empty, so that the next command may run immediately if this node leads.
   */
  get idle(): boolean {
    return this.#head === this.#waiting.length && this.#sent.size === 0 && this.#again.length === 0;
  }

  work(): void {
    this.#pump(this);
  }

  add(pending: Pending): void {
    this.#waiting.push(pending);
  }

  /** Queues a command again, at its original position. */
  again(pending: Pending): void {
    this.#again.push(pending);
  }

  noteCreated({ bytes, mayWait }: Pending): void {
    if (mayWait) return;
    this.#backlog.count += 1;
    this.#backlog.bytes += bytes;
  }

  noteFinished({ bytes, mayWait }: Pending): void {
    if (mayWait) return;
    this.#backlog.count -= 1;
    this.#backlog.bytes -= bytes;
  }

  /**
   * Prepares the queue for a leader: the one at `route`, or this node if `route` is undefined.
   *
   * @returns false while another leader may still answer earlier requests
   */
  switchLeader(route: Route | undefined, nowMs: number): boolean {
    if (this.#sent.size > 0) {
      const isSame = route?.nodeId === this.#route?.nodeId && route?.term === this.#route?.term;
      if (!isSame) this.#retiredAtMs ??= nowMs;
      if (this.#retiredAtMs !== undefined) return false;
    } else {
      this.#route = undefined;
      this.#retiredAtMs = undefined;
    }
    if (this.#again.length > 0) this.#restoreOrder();
    return true;
  }

  get first(): Pending | undefined {
    return this.#waiting[this.#head];
  }

  removeFirst(): void {
    this.#head += 1;
    this.#releaseMemory();
  }

  /** Whether another request may be sent before the earlier ones are answered. */
  get maySend(): boolean {
    return this.#sent.size < limits.forwardsInFlightMax;
  }

  noteSent(id: number, route: Route, pending: Pending): void {
    this.#route = route;
    pending.route = route;
    pending.wasTried = true;
    this.#sent.set(id, pending);
  }

  /** Removes and returns the request with this id; undefined if the queue has given it up. */
  takeAnswered(id: number): Pending | undefined {
    const pending = this.#sent.get(id) ?? this.#parked.get(id);
    if (pending !== undefined && !this.#sent.delete(id)) this.#parked.delete(id);
    return pending;
  }

  /** Keeps a request that waits at its leader until the leader answers again. */
  park(id: number, pending: Pending, ticket: Ticket): void {
    if (pending.done) return;
    pending.queuedAs(ticket);
    pending.onAbandon = () => this.#parked.delete(id);
    this.#parked.set(id, pending);
  }

  /** Stops sending requests to a former leader. */
  retire(route: Route, nowMs: number): void {
    const isCurrent = route.nodeId === this.#route?.nodeId && route.term === this.#route.term;
    if (isCurrent) this.#retiredAtMs ??= nowMs;
  }

  /**
   * Gives up the requests sent to a node, because the link to it broke or it no longer knows the
   * requests up to `id`. Later requests are given up as well. They may have run, and keeping them
   * would break the order: an acquisition could run again after its own release.
   */
  lose(nodeId: number, id = Number.MAX_SAFE_INTEGER): void {
    const [firstId = 0] = this.#sent.keys();
    if (this.#route?.nodeId === nodeId && firstId <= id) this.#loseSent();
    for (const [parkedId, pending] of this.#parked) {
      if (pending.route.nodeId !== nodeId || parkedId > id) continue;
      this.#parked.delete(parkedId);
      pending.unknown(leaderLost);
    }
  }

  /** Fails the commands whose deadline has passed. */
  tick(nowMs: number, isReachable: (nodeId: number) => boolean): void {
    if (this.#isGivenUp(nowMs, isReachable)) this.#loseSent();
    for (const [id, pending] of this.#sent) {
      if (!pending.hasDeadline) continue;
      if (pending.deadlineMs > nowMs) break;
      this.#sent.delete(id);
      pending.timeOut(true);
    }
    for (const pending of this.#again) {
      if (pending.hasDeadline && pending.deadlineMs <= nowMs) pending.timeOut(false);
    }
    this.#again = this.#again.filter(({ done }) => !done);
    if (this.#head === this.#waiting.length) return;
    for (let at = this.#head; at < this.#waiting.length; at += 1) {
      const pending = this.#waiting[at];
      if (pending === undefined || (pending.hasDeadline && pending.deadlineMs > nowMs)) break;
      if (pending.hasDeadline) pending.timeOut(false);
    }
    // A command without a deadline may stay in front of many that have ended.
    this.#waiting = this.#waiting.slice(this.#head).filter(({ done }) => !done);
    this.#head = 0;
  }

  /**
   * Whether to stop waiting for the former leader. One that is still reachable gets more time,
   * because it may only be busy.
   */
  #isGivenUp(nowMs: number, isReachable: (nodeId: number) => boolean): boolean {
    if (this.#retiredAtMs === undefined || this.#route === undefined) return false;
    const retiredMs = nowMs - this.#retiredAtMs;
    if (retiredMs < limits.formerLeaderMs) return false;
    return retiredMs >= limits.formerLeaderReachableMs || !isReachable(this.#route.nodeId);
  }

  #loseSent(): void {
    for (const [id, pending] of this.#sent) {
      this.#sent.delete(id);
      pending.unknown(leaderLost);
    }
  }

  #releaseMemory(): void {
    if (this.#head === this.#waiting.length) {
      this.#waiting = [];
      this.#head = 0;
    } else if (this.#head > 64 && this.#head * 2 > this.#waiting.length) {
      this.#waiting.splice(0, this.#head);
      this.#head = 0;
    }
  }

  /** Puts retried commands before those that haven't run yet, in their original order. */
  #restoreOrder(): void {
    this.#again.sort((one, other) => one.arrival.sequence - other.arrival.sequence);
    this.#waiting = [...this.#again, ...this.#waiting.slice(this.#head)];
    this.#head = 0;
    this.#again = [];
  }
}

/** The reply of Redis to a client that waits for a list while the master changes. */
const UNBLOCKED = error(
  'UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)',
);

/** A command's position among all commands on this node, and the time at which it fails. */
export interface Arrival {
  readonly sequence: number;
  readonly deadlineMs: number;
}

export interface PendingOptions {
  readonly work: Work;
  readonly policy: RetryPolicy;
  readonly arrival: Arrival;
  /** See `Request.isSlow`. */
  readonly isSlow: boolean;
  readonly complete: (reply: Reply) => void;
}

/**
 * A command that waits in a `ForwardQueue`, or for its commit. It is answered exactly once: with
 * its reply, or with an error that says whether it may have taken effect.
 */
export class Pending {
  /** The leader to which the command was last sent. */
  route: Route = { nodeId: 0, term: 0 };
  /** Whether a leader has queued the command until its keys change. */
  isQueued = false;
  /** Whether the command has ever run here or been sent to a leader. */
  wasTried = false;
  /** Called if the client no longer waits for a reply. */
  onAbandon: (() => void) | undefined;
  readonly arrival: Arrival;
  readonly bytes: number;
  readonly isSlow: boolean;
  readonly #queue: ForwardQueue;
  readonly #policy: RetryPolicy;
  readonly #complete: (reply: Reply) => void;
  #work: Work;
  #mayHaveRun = false;
  #done = false;

  constructor(queue: ForwardQueue, options: PendingOptions) {
    this.#work = options.work;
    this.arrival = options.arrival;
    this.bytes = bytesOfWork(options.work);
    this.isSlow = options.isSlow;
    this.#queue = queue;
    this.#policy = options.policy;
    this.#complete = options.complete;
    queue.noteCreated(this);
  }

  get work(): Work {
    return this.#work;
  }

  get done(): boolean {
    return this.#done;
  }

  get mayWait(): boolean {
    return mayWait(this.#work);
  }

  get hasDeadline(): boolean {
    return hasDeadline(this.#work);
  }

  /** A leader has queued the command until its keys change. The next leader gets its ticket. */
  queuedAs(ticket: Ticket): void {
    if (this.#work.kind === 'command') this.#work = { ...this.#work, ticket };
    this.isQueued = true;
  }

  get deadlineMs(): number {
    return this.arrival.deadlineMs;
  }

  finish(reply: Reply): void {
    if (this.#done) return;
    this.#done = true;
    this.#queue.noteFinished(this);
    this.#complete(reply);
  }

  /** The client no longer waits for a reply. */
  abandon(): void {
    if (this.#done) return;
    this.#done = true;
    this.#queue.noteFinished(this);
    this.onAbandon?.();
  }

  /** The command didn't take effect. */
  didNotRun(): void {
    this.isQueued = false;
    if (!this.#done) this.#queue.again(this);
  }

  /** The command may have taken effect. */
  unknown(reason: string): void {
    if (this.#done) return;
    this.isQueued = false;
    this.#mayHaveRun = true;
    if (this.#policy.idempotent) this.#queue.again(this);
    else if (this.mayWait) this.#fail(UNBLOCKED);
    else this.#fail(this.#policy.mutates ? uncertain(reason) : NO_LEADER);
  }

  /**
   * Called when the command's deadline has passed.
   *
   * @param sent whether the command is running or was sent to a leader
   */
  timeOut(sent: boolean): void {
    this.#mayHaveRun ||= sent;
    this.#fail(this.#lateReply);
  }

  /** The command ran on this node, but its outcome was lost. */
  lose(loss: Loss, reason: string): void {
    switch (loss) {
      case 'dropped':
        return this.didNotRun();
      case 'unknown':
        return this.unknown(reason);
      case 'late':
        return this.hasDeadline ? this.timeOut(true) : this.unknown(reason);
      case 'failed':
        return this.#fail(uncertain(reason));
      default:
        return assertNever(loss);
    }
  }

  /** Answers with an error that no leader has counted. */
  #fail(reply: ErrorReply): void {
    const isForClient = 'sender' in this.#work && this.#work.sender.peerAddress !== '';
    const { observer } = this.#queue.context.server;
    if (!this.#done && isForClient) observer.commandRefused(undefined, reply);
    this.finish(reply);
  }

  get #lateReply(): ErrorReply {
    const isUncertain = this.#mayHaveRun && this.#policy.mutates;
    if (isUncertain) return uncertain('no leader answered in time');
    const { self, configuration } = this.#queue.context.partition.raft;
    if (configuration.voters.length > 0) return NO_LEADER;
    return error(`CLUSTERDOWN ${noDataText(nodeOf(self))}`);
  }
}

/** Estimated memory used by a command, excluding its arguments. */
const overheadBytes = 128;

export function bytesOfWork(work: Work): number {
  switch (work.kind) {
    case 'command':
      return overheadBytes + lengthOf(work.args);
    case 'transaction':
      return work.queue.reduce((sum, { args }) => sum + lengthOf(args), overheadBytes);
    case 'watch':
      return overheadBytes + lengthOf(work.keys);
    case 'end-wait':
      return overheadBytes + lengthOf(work.keys);
    case 'unwatch':
    case 'read-index':
      return overheadBytes;
    default:
      return assertNever(work);
  }
}

function lengthOf(strings: readonly string[]): number {
  let bytes = 0;
  for (const each of strings) bytes += each.length;
  return bytes;
}

/** Decides whether a command may be retried when its outcome is unknown. */
export interface RetryPolicy {
  /** Running the command twice leaves the same state and returns the same reply. */
  readonly idempotent: boolean;
  /** The command may make a change that other clients can see. */
  readonly mutates: boolean;
}

export const READ_ONLY: RetryPolicy = { idempotent: true, mutates: false };

/** @param requestId stored in the lease that the command acquires; '' if it acquires none */
export function retryPolicyOf(command: Command, requestId: ByteString): RetryPolicy {
  const idempotent = requestId !== '' || isIdempotent(command);
  return { idempotent, mutates: mutates(command) };
}

export function retryPolicyOfQueue(
  queue: readonly QueuedCommand[],
  watchedCount: number,
): RetryPolicy {
  const anyMutates = queue.some(({ command }) => command.runs !== 'session' && mutates(command));
  return { idempotent: !anyMutates && watchedCount === 0, mutates: anyMutates };
}

/**
 * Whether the command acquires a lock only if it is free. With a request id, such a command can be
 * retried: if the lease has the same id, the first attempt acquired it, and the retry returns the
 * same reply.
 */
export function isAcquisition({ name }: Command, args: readonly ByteString[]): boolean {
  if (name === 'klock' || name === 'kmlock' || name === 'setnx') return true;
  return name === 'set' && args.length > 3 && hasNx(args);
}

/**
 * Returns whether SET has the option NX. NX can't be combined with a comparison such as IFEQ, whose
 * argument may itself be "NX".
 */
function hasNx(args: readonly ByteString[]): boolean {
  let found = false;
  for (let at = 3; at < args.length; at += 1) {
    const word = asciiUpper(args[at] ?? '');
    if (isComparison(word)) return false;
    if (word === 'NX') found = true;
  }
  return found;
}

/** The commands that write, but have the same effect and reply if they run twice. */
const idempotentNames: ReadonlySet<ByteString> = new Set([
  'script|load',
  'script|exists',
  'kfence',
]);

function mutates({ name, flags }: Command): boolean {
  return !flags.includes('readonly') && name !== 'script|exists';
}

function isIdempotent({ name, flags }: Command): boolean {
  return flags.includes('readonly') || idempotentNames.has(name);
}
