import type { ByteString } from '../base/byte-string.ts';
import { isCandidate } from '../base/candidate.ts';
import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { Attempt } from '../commands/attempt.ts';
import { keysOf } from '../commands/command.ts';
import { commandsOf, type Work } from '../commands/connection/work.ts';
import { timeLimitReply } from '../commands/context.ts';
import { findLockCall, type LockCall } from '../commands/locks/locks.ts';
import { findRelease } from '../commands/locks/releases.ts';
import { findOwnerOfRequest } from '../keyspace/holders.ts';
import { recoveryRefusal } from '../policies/recovery/period.ts';
import { NULL, NULL_ARRAY, ownError, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import { type Containment, isBug } from './containment.ts';
import type { PartitionContext, PartitionMap } from './partition-map.ts';
import type { Request } from './request.ts';
import { isWaiting, type KeyQueue, keysOfWait, type WaitingRequest } from './wait-queue.ts';

export interface WaitingOptions {
  readonly partitions: PartitionMap;
  readonly turn: Turn;
  readonly containment: Containment;
  readonly beginTurn: () => void;
  /** Prepares the context for the command of a parked request. */
  readonly enter: (context: PartitionContext, request: WaitingRequest) => void;
  /** Runs a parked request, and withholds its reply, unless `maybeDefer` keeps it. */
  readonly runAgain: (context: PartitionContext, request: WaitingRequest) => void;
}

const TOO_MANY_WAITING = ownError(
  'count',
  `ERR too many clients are waiting: the maximum is ${limits.waitingPerKeyMax} per key and ` +
    `${limits.waitingCountMax} per partition; try again later`,
);

const TOO_MANY_PLACES = ownError(
  'count',
  `ERR too many clients are waiting: the maximum with QUEUE is ${limits.waitingPerKeyMax} per ` +
    `key, and ${limits.placeCountMax} or ${limits.placeBytesMax} bytes per leader; try again later`,
);

/**
 * Parks, serves and ends the requests that wait for keys of the partitions that this node leads.
 *
 * A command that may wait runs like any other. Only if it returns nil is it parked in the
 * `WaitQueue` of its partition. When one of its keys changes, it runs again. Its time limit belongs
 * to the node of its client, which sends `end-wait`.
 *
 * A request that a recovery period refuses is parked too, but *deferred*: it runs again only when
 * its time has come, and other requests pass it until then.
 */
export class Waiting {
  readonly #options: WaitingOptions;
  /** One per partition. Each is queued while `serve` has to continue in the next turn. */
  readonly #workers: readonly Worker[];
  /** The log time until which each request was last deferred. */
  readonly #dueMs = new WeakMap<WaitingRequest, number>();

  constructor(options: WaitingOptions) {
    this.#options = options;
    this.#workers = options.partitions.data.map((context) => {
      const worker: Worker = {
        isQueued: false,
        work: () => {
          if (!this.#serveChanged(context)) options.turn.enqueue(worker);
        },
      };
      return worker;
    });
  }

  /** Parks a request that has just run, if it may wait for its lock. Returns false otherwise. */
  maybePark(context: PartitionContext, request: Request, reply: Reply): boolean {
    if (!request.mayWait) return false;
    if (!isRefusal(context, reply)) return false;
    assert(isWaiting(request), 'only commands wait');
    const { queue } = context;
    const refusal =
      this.#findBug(context, request) ?? (queue.hasRoomFor(request) ? undefined : TOO_MANY_WAITING);
    if (refusal !== undefined) {
      request.finish(refusal);
      return true;
    }
    const nil = request.command.wait?.needsAllKeys === true ? NULL_ARRAY : NULL;
    const ticket = request.hasTicket ? request.ticket : queue.ticketFor(request);
    request.park(ticket, reply.kind === 'error' ? nil : reply);
    if (!this.maybeDefer(context, request, reply)) queue.add(request);
    return true;
  }

  /** Returns a KLOCK or KMLOCK that has just run, if it may concern a place or a queue. */
  findCall(context: PartitionContext, request: Request, reply: Reply): LockCall | undefined {
    const { queue, places, pollers } = context;
    const isQuiet = queue.size === 0 && places.size === 0 && pollers.isEmpty;
    return isQuiet && !isRefusal(context, reply) ? undefined : findLockCall(request);
  }

  /**
   * Like `maybePark`, for the waits of `QUEUE`, of which only a copy is parked. A refused call
   * without that option is its owner's last try, so it ends the place with a timeout.
   *
   * @returns the reply to the request
   */
  updatePlace(context: PartitionContext, request: Request, call: LockCall, reply: Reply): Reply {
    const { queue, places, keyspace } = context;
    const { db, keys, owner } = call;
    if (!isRefusal(context, reply)) {
      const ticket = reply.kind === 'error' ? undefined : places.claim(call);
      const isCounted = ticket !== undefined && !isCandidate(owner);
      if (isCounted) keyspace.history.counts.waitMs.add(keyspace.nowMs - ticket.sinceMs);
    } else if (call.isQueued) {
      const park = (copy: WaitingRequest): void => {
        if (!this.maybeDefer(context, copy, reply)) queue.add(copy);
      };
      return places.renew(request, call, park) ?? TOO_MANY_PLACES;
    } else if (!request.mayWait) {
      for (const wait of queue.ofOwner(db, keys[0] ?? '', owner)) {
        const { requestId } = wait.work;
        if (places.has(wait)) this.end(context, { kind: 'end-wait', requestId, db, keys: [] });
      }
    }
    return reply;
  }

  /** Queues a parked request that a recovery period has just refused. Returns false otherwise. */
  maybeDefer(
    { queue, policies }: PartitionContext,
    request: WaitingRequest,
    reply: Reply,
  ): boolean {
    const dueMs = policies.recovery.findDueMs(reply);
    if (dueMs === undefined) return false;
    this.#dueMs.set(request, dueMs);
    queue.add(request, dueMs);
    return true;
  }

  /**
   * Ends the wait of a request. It gets the reply nil, which is withheld like any other reply. If
   * the request has already got a lock, releases the lock, provided that `keys` contains it.
   */
  end(context: PartitionContext, work: Extract<Work, { readonly kind: 'end-wait' }>): void {
    const { keyspace, partition, queue } = context;
    const { requestId, db, keys } = work;
    const request = queue.take(requestId);
    if (request?.state === 'parked') {
      request.withhold(
        this.#findDeferral(context, request) ?? this.#timeoutReplyOf(context, request),
      );
      partition.withhold(request);
    }
    if (request !== undefined) reportFailure(context, request);
    // With keys, the client has disconnected or cancelled the wait; see `AsyncWaits.cancelFor`.
    const isTimeout = request !== undefined && keys.length === 0;
    if (isTimeout) context.pollers.noteTimeout(request);
    if (isTimeout && !isStandby(request)) keyspace.history.counts.timeoutCount += 1;
    for (const key of keys) {
      const lease = keyspace.peek(db, key);
      const owner = lease && findOwnerOfRequest(lease, requestId);
      if (lease !== undefined && owner !== undefined) keyspace.release(lease, owner);
    }
  }

  /**
   * Ends an owner's waits with nil, on whichever node, if its release is final, or has found
   * nothing to free.
   *
   * Any other release that has freed a lease, or is late, may belong to the earlier job of an owner
   * that is already waiting for the next one.
   */
  endReleased({ queue, partition }: PartitionContext, request: Request, reply: Reply): void {
    const { command, work, delay } = request;
    if (reply.kind !== 'integer' || work.kind !== 'command') return;
    const release = findRelease(command, work.args);
    if (release === undefined) return;
    const { keys, owner, token } = release;
    if (token === undefined && (reply.value !== 0 || delay.state !== 'in-time')) return;
    for (const key of keys) {
      for (const wait of queue.ofOwner(work.db, key, owner)) {
        queue.take(wait.work.requestId);
        if (wait.state !== 'parked') continue;
        wait.withhold(wait.reply);
        partition.withhold(wait);
      }
    }
  }

  /**
   * Serves the requests whose keys have changed. Called at the end of each turn, so that a release
   * and the next grant share a log entry. If this takes too long, it continues in the next turn,
   * after other commands.
   */
  serve(): void {
    for (const worker of this.#workers) if (!worker.isQueued) worker.work();
    for (const { queue } of this.#options.partitions.data) if (queue.size > 0) queue.noteChanges();
  }

  /**
   * Serves the requests that wait for the keys of a new one, which would otherwise pass them. The
   * timeout of a wait also ends the pollers' turn, because nil would call a free lock taken.
   */
  serveFirst(context: PartitionContext, request: Request): void {
    const { queue, pollers, keyspace, commands } = context;
    const { work } = request;
    const untilMicros = this.#options.turn.begin() + limits.turnMicrosMax;
    admitDue(context);
    const serveKey = (waiting: KeyQueue, isWaitOver: boolean): boolean => {
      const isDone = this.#serveKey(context, waiting, untilMicros, false);
      if (!isWaitOver || !pollers.isPaused(waiting)) return isDone;
      pollers.resume(waiting);
      return this.#serveKey(context, waiting, untilMicros, false);
    };
    if (work.kind === 'end-wait' && work.keys.length === 0 && !pollers.isEmpty) {
      for (const waiting of queue.queuesOf(work.requestId)) serveKey(waiting, true);
    }
    for (const { db, args } of commandsOf(work)) {
      const command = commands.find(args);
      for (const key of (command && keysOf(command, args)) ?? []) {
        const waiting = queue.find(db, key);
        if (waiting === undefined) continue;
        // Expires the lease if it is due.
        keyspace.peek(db, key);
        if (!serveKey(waiting, !pollers.isEmpty && pollers.isLastTry(request, waiting))) return;
      }
    }
  }

  /** Called when a partition may have stopped leading. */
  leadersChanged(): void {
    for (const { queue, places } of this.#options.partitions.all) {
      queue.loseIfDeposed();
      places.loseIfDeposed();
    }
  }

  /**
   * Tries the functions of the command that the queue calls while it adds a request. They depend
   * only on the arguments, and an exception there would leave the queue half changed.
   */
  #findBug(context: PartitionContext, request: WaitingRequest): Reply | undefined {
    const { command, work } = request;
    try {
      command.wait?.keysOf?.(work.args);
      command.wait?.ownerOf?.(work.args);
      return undefined;
    } catch (thrown) {
      return this.#options.containment.failRequest(context, request, thrown);
    }
  }

  /** Nil says that another client holds the lock, so a wait that was deferred gets an error. */
  #findDeferral(
    { keyspace, policies }: PartitionContext,
    request: WaitingRequest,
  ): Reply | undefined {
    const dueMs = this.#dueMs.get(request);
    if (dueMs === undefined) return undefined;
    const leftMs =
      policies.recovery.findBeginMs(keyspace) === undefined ? 0 : dueMs - keyspace.nowMs;
    const { command, work } = request;
    const isFree = (key: ByteString): boolean =>
      command.wait?.canRun(keyspace.peek(work.db, key), work.args, true) === true;
    return leftMs > 0 || keysOfWait(request).every(isFree) ? recoveryRefusal(leftMs) : undefined;
  }

  #timeoutReplyOf(context: PartitionContext, request: WaitingRequest): Reply {
    const attempt = new Attempt(context);
    this.#options.enter(context, request);
    context.server.timeLimit.begin();
    attempt.begin();
    try {
      return request.command.wait?.endReply?.(context, request.work.args) ?? request.reply;
    } catch (thrown) {
      if (!isBug(thrown)) return timeLimitReply(thrown);
      return this.#options.containment.failRequest(context, request, thrown, attempt);
    } finally {
      context.leave();
    }
  }

  /** Returns false if requests are left for the next turn. */
  #serveChanged(context: PartitionContext): boolean {
    const { queue, places, pollers, partition } = context;
    if (!pollers.isEmpty) pollers.expire();
    if (!places.isIdle && partition.ready) places.expire();
    if (queue.size === 0 || !partition.ready) return true;
    admitDue(context);
    const untilMicros = this.#options.turn.readClock() + limits.turnMicrosMax;
    for (const changed of queue.changed) {
      if (!this.#serveKey(context, changed, untilMicros, true)) return false;
    }
    return true;
  }

  /**
   * Runs the requests that can succeed because their key has changed, in order. Serving has its own
   * time limit: if it depended on the rest of the turn, a busy node would never get to it.
   *
   * @param mayPause false if a newcomer runs next: the time then limits only the search
   * @returns false if it is over
   */
  #serveKey(
    context: PartitionContext,
    waiting: KeyQueue,
    untilMicros: number,
    mayPause: boolean,
  ): boolean {
    const { queue, partition } = context;
    const { beginTurn, turn, runAgain, containment } = this.#options;
    const findNext = (): WaitingRequest | undefined =>
      queue.findNext(waiting, () => turn.readClock() >= untilMicros);
    for (let next = findNext(); next !== undefined; next = findNext()) {
      // Reads the clock, because the next lease starts now.
      const isOver = turn.readClock() >= untilMicros;
      if ((isOver && mayPause) || partition.full) return false;
      beginTurn();
      queue.take(next.work.requestId);
      // A client of this node may have left, while its `end-wait` is still queued.
      if (next.state !== 'parked') continue;
      const bug = queue.findBug(next);
      if (bug !== undefined) {
        next.finish(containment.failRequest(context, next, bug.thrown));
        continue;
      }
      runAgain(context, next);
      if (next.state === 'parked') continue;
      if (!context.pollers.isEmpty) context.pollers.noteServed(next);
      const { nowMs, history } = context.keyspace;
      // An offer counts once it is claimed.
      const isCounted = !isStandby(next) && !context.places.has(next);
      if (isCounted) history.counts.waitMs.add(nowMs - next.ticket.sinceMs);
    }
    return queue.isChecked(waiting);
  }
}

function isRefusal({ policies }: PartitionContext, reply: Reply): boolean {
  const { kind } = reply;
  if (kind === 'error') return policies.recovery.findDueMs(reply) !== undefined;
  return kind === 'null' || kind === 'null-array';
}

function admitDue({ queue, keyspace, policies }: PartitionContext): void {
  const isRecovering = policies.recovery.findBeginMs(keyspace) !== undefined;
  queue.admitDue(isRecovering ? keyspace.nowMs : Number.POSITIVE_INFINITY);
}

/** A wait for data wants no lock, and the standby of an election expects its lock to be taken. */
function reportFailure({ keyspace, policies }: PartitionContext, request: WaitingRequest): void {
  const { command, work, ticket } = request;
  if (command.wait?.ownerOf === undefined || isStandby(request)) return;
  for (const key of keysOfWait(request)) {
    const lease = keyspace.findStored(work.db, key);
    if (lease) policies.doctor.waitFailed(keyspace, lease, work.caller, ticket.sinceMs);
  }
}

function isStandby({ command, work }: WaitingRequest): boolean {
  return isCandidate(command.wait?.ownerOf?.(work.args));
}
