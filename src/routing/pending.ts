import { assertNever } from '../base/errors.ts';
import { noDataText } from '../commands/server/cluster-view.ts';
import { hasDeadline, mayWait, type Ticket, type Work } from '../execution/work.ts';
import { type Loss, leaderLost, NO_LEADER, uncertain } from '../partition/outcome.ts';
import { nodeOf } from '../raft/types.ts';
import { type ErrorReply, error, type Reply } from '../resp/reply.ts';
import { bytesOfWork, type Request, type RetryPolicy } from './request.ts';

/** A request's position among all requests on this node, and the time at which it fails. */
export interface Arrival {
  readonly sequence: number;
  readonly deadlineMs: number;
}

/** This node's unanswered requests, except those that may wait. */
export interface Backlog {
  count: number;
  bytes: number;
}

/** What became of an attempt to run a request. */
export type Fate =
  /** It took effect, or its reply is final for another reason. */
  | { readonly kind: 'ran'; readonly reply: Reply }
  /** It took no effect, and never will. `reply` is its answer, if that has arrived. */
  | { readonly kind: 'no-effect'; readonly reply: Reply | undefined }
  | { readonly kind: 'unknown' };

/** The queue to which a request returns if it has to run again. */
export interface PendingQueue {
  readonly backlog: Backlog;
  /** Queues the request again, at its original position. */
  again(pending: Pending): void;
  /** Passes the request to `settleLost`, together with those that are lost at the same time. */
  lose(pending: Pending): void;
}

/** The reply of Redis to a client that waits for a list while the master changes. */
const UNBLOCKED = error(
  'UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)',
);

/** A request that has no reply yet. */
export class Pending {
  /** Whether a leader has queued the command until its keys change. */
  isParked = false;
  /** Whether the request has ever run here or been sent to a leader. */
  wasTried = false;
  /** Called if the client no longer waits for a reply. */
  onAbandon: (() => void) | undefined;
  readonly arrival: Arrival;
  readonly bytes: number;
  readonly isSlow: boolean;
  readonly policy: RetryPolicy;
  readonly connectionId: number | undefined;
  readonly #queue: PendingQueue;
  readonly #request: Request;
  #work: Work;
  #mayHaveRun = false;
  #done = false;

  constructor(queue: PendingQueue, request: Request, arrival: Arrival, isSlow = false) {
    this.arrival = arrival;
    this.bytes = bytesOfWork(request.work);
    this.isSlow = isSlow;
    this.policy = request.policy;
    this.connectionId = request.connectionId;
    this.#queue = queue;
    this.#request = request;
    this.#work = request.work;
    this.#count(1);
  }

  get work(): Work {
    return this.#work;
  }

  get done(): boolean {
    return this.#done;
  }

  get hasDeadline(): boolean {
    return hasDeadline(this.#work);
  }

  get deadlineMs(): number {
    return this.arrival.deadlineMs;
  }

  /** A leader has queued the command until its keys change. The next leader gets its ticket. */
  queuedAs(ticket: Ticket): void {
    if (this.#work.kind === 'command') this.#work = { ...this.#work, ticket };
    this.isParked = true;
  }

  finish(reply: Reply): void {
    if (this.#done) return;
    this.#done = true;
    this.#count(-1);
    this.#request.complete(reply);
  }

  /** The client no longer waits for a reply. */
  abandon(): void {
    if (this.#done) return;
    this.#done = true;
    this.#count(-1);
    this.onAbandon?.();
  }

  /**
   * Answers or repeats the request after its answer was lost.
   *
   * @param isOvertaken whether a later request of its connection may have taken effect
   */
  settle(fate: Fate, isOvertaken = false): void {
    this.isParked = false;
    this.onAbandon = undefined;
    if (this.#done) return;
    switch (fate.kind) {
      case 'ran':
        return this.finish(fate.reply);
      case 'no-effect':
        if (!isOvertaken) return this.#queue.again(this);
        return fate.reply === undefined ? this.#fail(leaderLost) : this.finish(fate.reply);
      case 'unknown':
        this.#mayHaveRun = true;
        if (this.policy.idempotent && !isOvertaken) return this.#queue.again(this);
        return mayWait(this.#work) ? this.#refuse(UNBLOCKED) : this.#fail(leaderLost);
      default:
        return assertNever(fate);
    }
  }

  /**
   * Called when the request's deadline has passed.
   *
   * @param sent whether it is running or was sent to a leader
   */
  timeOut(sent: boolean): void {
    this.#mayHaveRun ||= sent;
    this.#fail('no leader answered in time');
  }

  /** The request ran on this node, but its outcome was lost. */
  lose(loss: Loss, reason: string): void {
    switch (loss) {
      case 'dropped':
        return this.settle({ kind: 'no-effect', reply: undefined });
      case 'unknown':
        return this.#queue.lose(this);
      case 'late':
        return this.hasDeadline ? this.timeOut(true) : this.#queue.lose(this);
      case 'failed':
        return this.#refuse(uncertain(reason));
      default:
        return assertNever(loss);
    }
  }

  /** Answers with the error that says whether the request may have taken effect. */
  #fail(reason: string): void {
    if (this.#mayHaveRun && this.policy.mutates) return this.#refuse(uncertain(reason));
    const { self, configuration } = this.#request.context.partition.raft;
    const hasData = configuration.voters.length > 0;
    this.#refuse(hasData ? NO_LEADER : error(`CLUSTERDOWN ${noDataText(nodeOf(self))}`));
  }

  /** Answers with an error that no leader has counted. */
  #refuse(reply: ErrorReply): void {
    const isForClient = 'caller' in this.#work && this.#work.caller.peerAddress !== '';
    const { observer } = this.#request.context.server;
    if (!this.#done && isForClient) observer.commandRefused(undefined, reply);
    this.finish(reply);
  }

  #count(change: 1 | -1): void {
    if (mayWait(this.#work)) return;
    const { backlog } = this.#queue;
    backlog.count += change;
    backlog.bytes += change * this.bytes;
  }
}

/**
 * Answers or repeats requests whose answers were lost. A request never runs again after a later one
 * of its connection that may have taken effect. Only idempotent writes may pass each other: such an
 * acquisition recognizes its own lease, whatever other locks were acquired after it.
 *
 * @param lost in the order in which they were sent
 */
export function settleLost(lost: readonly (readonly [Pending, Fate])[]): void {
  const lastWrites = new Map<number | undefined, number>();
  const lastPlainWrites = new Map<number | undefined, number>();
  for (const [at, [{ connectionId, policy }, { kind }]] of lost.entries()) {
    if (kind === 'no-effect' || !policy.mutates || connectionId === undefined) continue;
    lastWrites.set(connectionId, at);
    if (!policy.idempotent) lastPlainWrites.set(connectionId, at);
  }
  for (const [at, [pending, fate]] of lost.entries()) {
    const { mutates, idempotent } = pending.policy;
    const last = mutates && idempotent && fate.kind === 'unknown' ? lastPlainWrites : lastWrites;
    pending.settle(fate, at < (last.get(pending.connectionId) ?? 0));
  }
}
