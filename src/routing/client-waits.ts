import type { ByteString } from '../base/byte-string.ts';
import { Deadlines } from '../base/deadlines.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { keysOf } from '../commands/command.ts';
import { type CommandWork, NEW_TICKET, type Ticket } from '../commands/connection/work.ts';
import { type ClientWait, Request } from '../execution/request.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { NONE, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import { timeOut } from './fate.ts';
import { type ForwardQueue, OwnChain } from './forward-queue.ts';
import type { Share } from './share.ts';
import { WaitRoom } from './wait-room.ts';

/** `KLOCK … GET` returns a map with the holder instead of nil. */
const timeouts: readonly Reply['kind'][] = ['null', 'null-array', 'map'];

/** A wait that may have been in a queue before. */
export interface WaitTerms extends Pick<ClientWait, 'ms' | 'endMs' | 'onParked'> {
  readonly ticket: Ticket;
}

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
  readonly room = new WaitRoom();
  readonly #clock: WaitClock;
  readonly #turn: Turn;
  /** The unanswered waits that each tick looks at, because they are beginning or ending. */
  readonly #watched = new Set<Request>();
  /** The others, by the end of their time. */
  readonly #resting = new Deadlines<Request>();
  readonly #overdue: Worker = { isQueued: false, work: () => this.endOverdue() };
  readonly #due: Worker = { isQueued: false, work: () => this.#endDue() };

  constructor(clock: WaitClock, turn: Turn) {
    this.#clock = clock;
    this.#turn = turn;
  }

  /** Lets a new request wait for `waitMs`. Without room, it gets an error instead of waiting. */
  add(request: Request, work: CommandWork, waitMs: number): void {
    const seat = { work, keyCount: keysOfWait(request).length };
    const refusal = this.room.findRefusal(seat);
    if (refusal !== undefined) return this.#runWithoutWaiting(request, refusal);
    this.room.change(seat, 1);
    this.watch(request, { ms: waitMs, endMs: undefined, onParked: undefined, ticket: NEW_TICKET });
    request.addStep((reply, next) => {
      this.room.change(seat, -1);
      next(reply);
    });
  }

  /** Lets a request wait, for which the caller has taken room. */
  watch(request: Request, { ms, endMs, onParked, ticket }: WaitTerms): void {
    request.allowWait(ticket, { ms, endMs, isEnding: false, isCancelled: false, onParked });
    this.#watched.add(request);
    request.addStep((reply, next) => {
      if (!this.#watched.delete(request)) this.#resting.delete(request);
      next(reply);
    });
  }

  /** Ends the waits whose time is over. If there are many, continues in the next turn. */
  endOverdue(): void {
    for (const request of this.#watched) {
      if (!this.#examine(request)) return this.#turn.enqueue(this.#overdue);
    }
    this.#endDue();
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
    this.#resting.delete(request);
    this.#watched.add(request);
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
   */
  cancel(request: Request): void {
    if (request.wait.isCancelled) return;
    this.#giveUp(request);
    if (!request.wasTried) return;
    this.#tellLeader(request, request.wait.keepsGrant ? [] : keysOfWait(request));
  }

  /**
   * Takes a request out of its queue, and releases the locks that it has acquired, unless their
   * owner has used them since.
   *
   * @param share set if this has to precede that connection's next request
   * @param onEnded called once a leader has confirmed that
   */
  withdraw(request: Request, share?: Share, onEnded?: () => void): void {
    const isOpen = request.mayWait && !request.isAnswered;
    if (isOpen) this.#giveUp(request);
    if (mayHaveLocks(request)) this.#tellLeader(request, keysOfWait(request), share, onEnded);
    else onEnded?.();
  }

  /** Like `withdraw`, for a request that doesn't wait, and may not have run yet. */
  withdrawAfterRun(request: Request): void {
    if (request.isAnswered) return this.withdraw(request);
    // It may still fail for lack of a leader. Its end would then stay queued in vain.
    request.addStep((reply, next) => {
      this.withdraw(request);
      next(reply);
    });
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
      for (let request = chain?.last; request !== undefined;) {
        const { previous } = request;
        if (request.mayWait) this.cancel(request);
        request = previous;
      }
    }
  }

  /** Takes its turns like one connection, because thousands of waits can run out together. */
  #endDue(): void {
    const { nowMs } = this.#clock;
    for (let left = this.#turn.quota; left > 0 && !this.#turn.isOver; left -= 1) {
      const request = this.#resting.takeDue(nowMs);
      if (request === undefined) return;
      // Ending the earlier waits takes time, which must not count as a delay of the leader.
      if (request.state === 'parked') request.deadlineMs = nowMs + limits.leaderWaitMs;
      this.#watched.add(request);
      this.#examine(request);
    }
    this.#turn.enqueue(this.#due);
  }

  /** Returns false if the wait has to be ended, but the turn is over. */
  #examine(request: Request): boolean {
    if (request.isAnswered || request.previous?.isOpenWait === true) return true;
    const { nowMs } = this.#clock;
    // Count from the first tick, so that no wait ends early.
    request.wait.endMs ??= nowMs + request.wait.ms;
    if (request.wait.endMs > nowMs) {
      if (chainOf(request).share?.isLeaving !== true) {
        this.#maybeRest(request, request.wait.endMs);
        return true;
      }
      request.wait.endMs = nowMs;
      this.#replaceTimeout(request, NONE);
    }
    // The deadline moves while the request waits for anything but a leader.
    const { obstacle, queue } = chainOf(request);
    if (obstacle === 'return' && !queue.awaitsLeader) return true;
    const isOverdue =
      Math.max(request.wait.endMs + limits.leaderWaitMs, request.deadlineMs) <= nowMs;
    const mayAsk = request.state === 'parked' && !request.wait.isEnding;
    // Most of these waits are already ending: their leader has been asked to answer.
    if (!mayAsk && !isOverdue) return true;
    if (this.#turn.isOver) return false;
    if (mayAsk) this.#askToAnswer(request);
    else this.#failOverdue(request);
    this.#turn.readClock();
    return true;
  }

  /** A free lock is still granted, and a list that has an element still returns it. */
  #runWithoutWaiting(request: Request, refusal: Reply): void {
    request.addStep((reply, next) => next(timeouts.includes(reply.kind) ? refusal : reply));
    if (request.command?.wait?.ownerOf === undefined) return;
    request.onDiscard = () => this.withdrawAfterRun(request);
  }

  /** Only this class notices that a client leaves, until its wait has been parked once. */
  #maybeRest(request: Request, endMs: number): void {
    if (!request.hasTicket && chainOf(request).share !== undefined) return;
    this.#watched.delete(request);
    this.#resting.add(request, endMs);
  }

  #giveUp(request: Request): void {
    request.wait.isCancelled = true;
    if (request.isOpenWait) this.#dropAfter(request);
    if (!request.isAnswered) queueOf(request).inFlight.giveUp(request, () => request.finish(NONE));
  }

  #replaceTimeout(request: Request, replacement: Reply): void {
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
    for (let last = request.chain?.last; last !== undefined && last !== request;) {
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
  #tellLeader(
    request: Request,
    keys: readonly ByteString[],
    share?: Share,
    onEnded?: () => void,
  ): void {
    const { work } = request;
    assert(work.kind === 'command', 'only commands wait');
    const end = new Request({ kind: 'end-wait', requestId: work.requestId, db: work.db, keys });
    this.room.endCount += 1;
    end.onDone(({ kind }) => {
      this.room.endCount -= 1;
      // In a connection's chain, the end isn't repeated after a later request, so it can fail.
      if (share !== undefined && kind === 'error') this.#tellLeader(request, keys);
      onEnded?.();
    });
    queueOf(request).submit(end, share);
  }
}

/** An error such as `UNCERTAIN` may hide a grant, and so may a wait that this node has given up. */
export function mayHaveLocks({ wasTried, mayHaveRun, reply: { kind } }: Request): boolean {
  return mayHaveRun || (wasTried && !timeouts.includes(kind));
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
