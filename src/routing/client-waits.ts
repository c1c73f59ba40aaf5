import type { ByteString } from '../base/byte-string.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { keysOf } from '../commands/command.ts';
import { NEW_TICKET } from '../commands/connection/work.ts';
import { Request } from '../execution/request.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { NONE, ownError, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import { timeOut } from './fate.ts';
import { type ForwardQueue, OwnChain } from './forward-queue.ts';
import type { Share } from './share.ts';

const TOO_MANY_WAITING = ownError(
  'count',
  `ERR too many clients of this node are waiting: the maximum is ${limits.waitingCountMax} ` +
    `clients with commands of ${limits.waitingBytesMax} bytes`,
);

const TOO_MANY_KEYS = ownError(
  'count',
  `ERR a client can wait for at most ${limits.waitedKeyCountMax} keys`,
);

/** The memory that the queue of a key takes at the leader. */
const queueBytes = 700;

/**
 * Ends the waits of this node's clients (`KLOCK … WAIT`, `BLPOP`), whose requests the leaders have
 * parked; see `Waiting`. A wait ends in one of two ways:
 *
 * - The client gets the leader's reply. If the time is over first, this node only asks the leader
 *   to answer now, so that nil is as reliable as any other reply.
 * - The client disconnects before its reply is written. The leader then removes the request, or
 *   releases the lock that it has acquired. This node asks until a leader has confirmed that.
 */
export class ClientWaits {
  readonly #clock: WaitClock;
  readonly #turn: Turn;
  /** The unanswered requests that may wait, and their total size. */
  readonly #requests = new Set<Request>();
  #bytes = 0;
  #endCount = 0;
  readonly #overdue: Worker = { isQueued: false, work: () => this.endOverdue() };

  constructor(clock: WaitClock, turn: Turn) {
    this.#clock = clock;
    this.#turn = turn;
  }

  /**
   * The ends of waits that no leader has confirmed. They have no deadline, so they pile up while a
   * leader takes waits but commits too slowly.
   */
  get endCount(): number {
    return this.#endCount;
  }

  /** Lets a new request wait for `waitMs`. If too many wait, answers it instead. */
  add(request: Request, waitMs: number, onParked?: () => void): void {
    const keyCount = keysOfWait(request).length;
    const bytes = request.bytes + queueBytes * keyCount;
    if (keyCount > limits.waitedKeyCountMax) return request.finish(TOO_MANY_KEYS);
    const isFull = Math.max(this.#requests.size, this.#endCount) >= limits.waitingCountMax;
    if (isFull || this.#bytes + bytes > limits.waitingBytesMax) {
      return request.finish(TOO_MANY_WAITING);
    }
    const wait = { ms: waitMs, endMs: undefined, isEnding: false, isCancelled: false, onParked };
    request.allowWait(NEW_TICKET, wait);
    this.#requests.add(request);
    this.#bytes += bytes;
    request.addStep((reply, next) => {
      this.#requests.delete(request);
      this.#bytes -= bytes;
      next(reply);
    });
  }

  /** Ends the waits whose time is over. If there are many, continues in the next turn. */
  endOverdue(): void {
    const { nowMs } = this.#clock;
    for (const request of this.#requests) {
      if (request.isAnswered || request.previous?.isOpenWait === true) continue;
      // Count from the first tick, so that no wait ends early.
      request.wait.endMs ??= nowMs + request.wait.ms;
      if (request.wait.endMs > nowMs) {
        if (chainOf(request).share?.isLeaving !== true) continue;
        request.wait.endMs = nowMs;
        this.#replaceTimeout(request, NONE);
      }
      // The deadline moves while the request waits for anything but a leader.
      const isOverdue =
        Math.max(request.wait.endMs + limits.leaderWaitMs, request.deadlineMs) <= nowMs;
      const mayAsk = request.state === 'parked' && !request.wait.isEnding;
      // Most of these waits are already ending: their leader has been asked to answer.
      if (!mayAsk && !isOverdue) continue;
      if (this.#turn.isOver) return this.#turn.enqueue(this.#overdue);
      if (mayAsk) this.#askToAnswer(request);
      else this.#failOverdue(request);
      this.#turn.readClock();
    }
  }

  /**
   * Ends a wait as if its time were over. The client still gets a lock or an element that the
   * leader has already given to it.
   *
   * @param reply replaces nil
   * @returns false if the wait has ended or is already ending
   */
  end(request: Request, reply?: Reply): boolean {
    const { nowMs } = this.#clock;
    if (!request.isOpenWait || (request.wait.endMs ?? Number.POSITIVE_INFINITY) <= nowMs)
      return false;
    request.wait.endMs = nowMs;
    if (reply !== undefined) this.#replaceTimeout(request, reply);
    if (request.state === 'parked') this.#askToAnswer(request);
    return true;
  }

  /**
   * Ends the wait of a connection that is closing, without a reply, and drops its later requests.
   * An element that the leader has just removed is still delivered.
   *
   * @param mayBeGone whether the client has ended its input. A lock that it has just got is then
   *   released, because a dead client would keep it until it expires.
   */
  stop({ waiting }: Share, mayBeGone: boolean): void {
    if (waiting === undefined || waiting.isAnswered) return;
    this.#dropAfter(waiting);
    const isLock = waiting.command?.wait?.ownerOf !== undefined;
    if ((mayBeGone && isLock) || waiting.state === 'queued') this.cancel(waiting);
    else this.end(waiting, NONE);
  }

  /**
   * Called if the reply to a request that may wait can't be written. Releases the lock that it may
   * have acquired. The later requests of its connection must not run without it.
   *
   * @param share set if the cancellation has to precede that connection's next request
   */
  cancel(request: Request, share?: Share): void {
    if (request.wait.isCancelled) return;
    request.wait.isCancelled = true;
    if (request.isOpenWait) this.#dropAfter(request);
    const { inFlight } = queueOf(request);
    if (!request.isAnswered) inFlight.giveUp(request, () => request.finish(NONE));
    if (request.wasTried) this.revoke(request, share);
  }

  /** Releases the locks that a request has acquired, unless their owner has used them since. */
  revoke(request: Request, share: Share | undefined): void {
    this.#tellLeader(request, keysOfWait(request), share);
  }

  /**
   * Cancels the waits of a connection that has closed. Also drops its slow or large requests that
   * haven't started, because no share limits them anymore.
   */
  disconnect({ chains }: Share): void {
    for (const chain of chains) {
      const next = chain?.next;
      if (next !== undefined && (next.isSlow || next.bytes > limits.largeRequestBytes)) {
        this.#dropAfter(next);
        // The end of a wait has no deadline, and must still reach the leader.
        if (next.hasDeadline && !next.isAnswered) next.finish(NONE);
      }
      for (let request = chain?.last; request !== undefined; ) {
        const { previous } = request;
        if (request.mayWait) this.cancel(request);
        request = previous;
      }
    }
  }

  #replaceTimeout(request: Request, replacement: Reply): void {
    // `KLOCK … GET` returns a map with the holder instead of nil.
    const timeouts: readonly Reply['kind'][] = ['null', 'null-array', 'map'];
    request.addStep((reply, next) => {
      if (!timeouts.includes(reply.kind)) return next(reply);
      // The client would take the reply to a later request for the missing one.
      if (replacement === NONE) {
        this.#dropAfter(request);
        chainOf(request).share?.closeAfterReply();
      }
      next(replacement);
    });
  }

  /** Drops the last request first, so that none becomes free to start. */
  #dropAfter(request: Request): void {
    for (let last = request.chain?.last; last !== undefined && last !== request; ) {
      const { previous } = last;
      if (last.mayWait) this.cancel(last);
      else if (last.state === 'queued' && 'caller' in last.work) last.finish(NONE);
      last = previous;
    }
  }

  #failOverdue(request: Request): void {
    const { context, inFlight } = queueOf(request);
    inFlight.giveUp(request, () => timeOut(context, request, request.wasTried), this.#clock.nowMs);
    // The client knows that it may have got the lock, so it must not lose it later.
    request.wait.isCancelled = true;
    if (request.wasTried) this.#tellLeader(request, []);
  }

  /** If leadership moves first, the next leader parks it again, and `endOverdue` repeats this. */
  #askToAnswer(request: Request): void {
    request.wait.isEnding = true;
    this.#tellLeader(request, []);
  }

  /** @param keys the locks to release if the request has already acquired them */
  #tellLeader(request: Request, keys: readonly ByteString[], share?: Share): void {
    const { work } = request;
    assert(work.kind === 'command', 'only commands wait');
    const end = new Request({ kind: 'end-wait', requestId: work.requestId, db: work.db, keys });
    this.#endCount += 1;
    end.onDone(({ kind }) => {
      this.#endCount -= 1;
      // In a connection's chain, the end isn't repeated after a later request, so it can fail.
      if (share !== undefined && kind === 'error') this.#tellLeader(request, keys);
    });
    queueOf(request).submit(end, share);
  }
}

function keysOfWait({ command, work }: Request): readonly ByteString[] {
  assert(command !== undefined && work.kind === 'command', 'only commands wait');
  return keysOf(command, work.args) ?? [];
}

function chainOf({ chain }: Request): OwnChain {
  assert(chain instanceof OwnChain, 'the request was submitted on this node');
  return chain;
}

function queueOf(request: Request): ForwardQueue {
  return chainOf(request).queue;
}
