import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { parseInteger } from '../commands/arguments.ts';
import type { PartitionCommand } from '../commands/command.ts';
import { bytesOfWork, type CommandWork, NOT_REPORTED } from '../commands/connection/work.ts';
import type { SessionPort } from '../commands/context.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import { Request } from '../execution/request.ts';
import { type AppliedEffect, isKeyEffect, leaseAfter } from '../keyspace/effect.ts';
import { isCancellable, isSessionId, requestIdOf } from '../keyspace/grant.ts';
import type { OwnedHold } from '../keyspace/hold.ts';
import { changedHolders, findHold } from '../keyspace/holders.ts';
import { type Lease, NEVER } from '../keyspace/lease.ts';
import type { WaitClock } from '../partition/log-clock.ts';
import { ownError, type Reply } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { Worker } from '../scheduler/work-queue.ts';
import { Heartbeats } from './heartbeats.ts';
import type { Client, Share } from './share.ts';

export interface ConnectionLocksOptions {
  readonly turn: Turn;
  readonly clock: WaitClock;
  /** Submits a request to the leader, after the earlier ones of the share, if there is one. */
  readonly submit: (context: PartitionContext, request: Request, share: Share | undefined) => void;
  /** See `Router.catchUp`. */
  readonly catchUp: (context: PartitionContext, done: () => void) => void;
  readonly isOpen: (session: SessionPort) => boolean;
}

type Complete = (reply: Reply) => void;

interface LockRequest extends Client {
  readonly context: PartitionContext;
  /** The request that acquires the lock: `KLOCK key owner ttl-ms … SESSION`. */
  readonly work: CommandWork;
  /** `HEARTBEAT`: the connection closes if it is silent for the time to live. */
  readonly needsHeartbeats: boolean;
}

interface ConnectionLock extends LockRequest {
  /**
   * What this node's replica shows. `requested`: no lease yet. `detached`: the holder has released
   * the lease or taken it over. `lost`: it has ended in any other way.
   */
  state: 'requested' | 'held' | 'detached' | 'lost';
  /** When the last successful request was sent. The lease has started no earlier. */
  extendedMs: number;
  /** The time to live that this request asked for. */
  ttlMs: number;
  /** When the connection closes, unless an extension succeeds first. */
  closeMs: number;
  isInFlight: boolean;
  /** The end of the longest time that the holder's own KEXTEND has confirmed; 0 without one. */
  promisedMs: number;
  /** Whether the holder has fallen silent for longer than it may trust any reply to a heartbeat. */
  isSilent: boolean;
  /** Sends the token to the client. Set while it waits for the first extension. */
  sendToken: (() => void) | undefined;
}

/** An extension is due after this fraction of the time to live. */
const extensionFraction = 1 / 3;

/** The connection closes after this fraction. The rest covers the wait for the next tick. */
const trustedFraction = 0.9;

const TOO_MANY_LOCKS = ownError(
  'count',
  `ERR too many locks with SESSION: the maximum is ${limits.sessionLocksPerConnectionMax} per ` +
    `connection, and ${limits.sessionLockCountMax} with commands of ` +
    `${limits.sessionLockBytesMax} bytes per node`,
);

const TOO_MANY_EXTENSIONS = ownError(
  'count',
  'ERR the server would have to extend the locks with SESSION too often; use a longer time to live',
);

/**
 * The locks that this node's clients acquired with `KLOCK … SESSION`. The node extends each lock
 * whenever a third of its time to live has passed, and releases it when the connection closes,
 * unless the holder may still rely on a reply (`mayBeTrusted`).
 *
 * Both requests name the request that acquired the lock, and so does the holder's KEXTEND. The
 * leader ignores them if the lease has another id, because its owner has used it since then, or if
 * it belongs to another owner.
 *
 * The node closes the connection before the lease can expire, and when its replica shows that
 * another client has ended the lease. With `HEARTBEAT`, it also closes a connection that has been
 * silent for the time to live. The leader doesn't see that option.
 */
export class ConnectionLocks {
  readonly #options: ConnectionLocksOptions;
  readonly #bySession = new Map<SessionPort, Map<string, ConnectionLock>>();
  /** The locks whose requests haven't been answered yet. */
  readonly #requested = new Map<SessionPort, Set<ConnectionLock>>();
  /** All locks, including the requested ones, by partition and request id. */
  readonly #byId = new Map<PartitionContext, Map<ByteString, ConnectionLock>>();
  readonly #heartbeats: Heartbeats;
  #count = 0;
  #bytes = 0;
  /** The number of extensions per second, including those for locks that are being requested. */
  #rate = 0;
  #nowMs = 0;
  readonly #due: Worker = { isQueued: false, work: () => this.#extendDue() };

  constructor(options: ConnectionLocksOptions) {
    this.#options = options;
    this.#heartbeats = new Heartbeats(options.clock);
  }

  /** Submits the request for a lock, or answers it if the client or the node has too many. */
  acquire(wanted: LockRequest, request: Request): void {
    const { session, share, context, work } = wanted;
    const locks = this.#bySession.get(session);
    const replaced = locks?.get(nameOf(work));
    const isFull =
      (locks?.size ?? 0) >= limits.sessionLocksPerConnectionMax ||
      this.#count >= limits.sessionLockCountMax ||
      this.#bytes + bytesOfWork(work) > limits.sessionLockBytesMax;
    if (isFull && replaced === undefined) return request.finish(TOO_MANY_LOCKS);
    const own = [...(locks?.values() ?? [])].reduce((sum, lock) => sum + rateOf(lock.work), 0);
    const added = rateOf(work) - (replaced === undefined ? 0 : rateOf(replaced.work));
    if (
      own + added > limits.sessionExtensionsPerConnectionMax ||
      this.#rate + added > limits.sessionExtensionsMax
    ) {
      return request.finish(TOO_MANY_EXTENSIONS);
    }
    // From now on, the log shows which changes this connection has made.
    session.author ||= work.requestId;
    const ttlMs = ttlMsOf({ context, work });
    const lock: ConnectionLock = {
      ...wanted,
      state: 'requested',
      isInFlight: false,
      promisedMs: 0,
      isSilent: false,
      sendToken: undefined,
      ...timesOf(this.#nowMs, ttlMs),
    };
    this.#follow(lock);
    // A grant whose token never reaches the client is released, unless it only repeats one.
    const keepsGrant = replaced !== undefined && this.#mayBeTrusted(replaced);
    if (request.mayWait) request.wait.keepsGrant = keepsGrant;
    else request.onDiscard = keepsGrant ? undefined : () => this.#releaseUnsent(lock, request);
    let reserved = 0;
    request.addStep((reply, next) => {
      this.#rate -= reserved;
      this.#receive(lock, reply, next);
    });
    this.#options.submit(context, request, share);
    // A request that waits may never get a reply, but each connection has only one.
    if (!request.isOpenWait && !request.isAnswered) reserved = added;
    this.#rate += reserved;
  }

  /**
   * Returns the request for a client's KEXTEND; undefined unless its connection has that lock. An
   * ordinary one would take the lease over, and the node would stop extending it without a word.
   */
  extensionOf(
    session: SessionPort,
    work: CommandWork,
    command: PartitionCommand,
  ): Request | undefined {
    const name = nameOf(work);
    const requested = [...(this.#requested.get(session) ?? [])];
    const lock =
      requested.findLast((each) => nameOf(each.work) === name) ??
      this.#bySession.get(session)?.get(name);
    const askedMs = parseInteger(work.args[3] ?? '');
    if (lock === undefined || typeof askedMs !== 'number' || askedMs <= 0) return undefined;
    const request = new Request({ ...work, requestId: lock.work.requestId }, command);
    return request.addStep((reply, next) => {
      // The node's time is that of its last tick.
      const untilMs = this.#nowMs + timing.tickMs + askedMs;
      if (reply.kind === 'integer') lock.promisedMs = Math.max(lock.promisedMs, untilMs);
      next(reply);
    });
  }

  /** Called when a client releases a lock itself. If that fails, the lock is still extended. */
  forgetReleased(session: SessionPort, args: readonly ByteString[], request: Request): void {
    const lock = this.#bySession.get(session)?.get(nameOf({ db: session.db, args }));
    if (lock === undefined) return;
    const noteReply = ({ kind }: Reply): void => {
      if (kind === 'integer' && this.#has(lock)) this.#remove(lock);
    };
    if (request.reply.kind !== 'none') return noteReply(request.reply);
    request.addStep((reply, next) => {
      noteReply(reply);
      next(reply);
    });
  }

  holds(session: SessionPort): boolean {
    return this.#bySession.has(session);
  }

  /** Stops extending the locks of a connection that has closed, and releases those that it may. */
  releaseAll(session: SessionPort): void {
    for (const lock of this.#requested.get(session) ?? []) this.#unfollow(lock);
    this.#requested.delete(session);
    for (const lock of this.#bySession.get(session)?.values() ?? []) {
      if (!this.#mayBeTrusted(lock)) this.#release(lock);
      this.#remove(lock);
    }
  }

  /** Keeps `releaseAll` from releasing the current locks, whose holders may still be working. */
  leaveToExpire(): void {
    for (const locks of this.#bySession.values()) {
      for (const lock of locks.values()) lock.promisedMs = Number.POSITIVE_INFINITY;
    }
  }

  /** Extends the locks that are due, and closes the connections that can't rely on their locks. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    if (this.#count === 0) return;
    this.#closeSilent();
    this.#extendDue();
  }

  /**
   * Suppose that a proxy resets its connection to the node, while the holder is cut off and hears
   * nothing. The holder then works for as long as its last KGET or KEXTEND has promised.
   */
  #mayBeTrusted({ session, needsHeartbeats, isSilent, promisedMs }: ConnectionLock): boolean {
    if (session.hasQuit) return false;
    return (needsHeartbeats && !isSilent) || promisedMs > this.#nowMs;
  }

  /**
   * Closing releases all locks of the connection, and each was promised its own time to live. So
   * the longest one applies.
   */
  #closeSilent(): void {
    for (const [session, locks] of this.#bySession) {
      let silenceMsMax = 0;
      for (const { needsHeartbeats, work } of locks.values()) {
        if (needsHeartbeats) silenceMsMax = Math.max(silenceMsMax, Number(work.args[3]));
      }
      if (silenceMsMax > 0 && this.#heartbeats.measureSilenceMs(session) >= silenceMsMax) {
        for (const lock of locks.values()) lock.isSilent = true;
        session.connection.close(
          'the holder of a lock with HEARTBEAT has sent nothing for its time to live',
        );
      }
    }
  }

  #releaseUnsent(lock: ConnectionLock, request: Request): void {
    if (request.isAnswered) return this.#release(lock);
    request.addStep((reply, next) => {
      if (reply.kind === 'integer') this.#release(lock);
      next(reply);
    });
  }

  /** Handles the leader's reply to `KLOCK`. */
  #receive(lock: ConnectionLock, reply: Reply, complete: Complete): void {
    const { session } = lock;
    const requested = this.#requested.get(session);
    requested?.delete(lock);
    if (requested?.size === 0) this.#requested.delete(session);
    if (reply.kind !== 'integer' || lock.state === 'detached' || !this.#options.isOpen(session)) {
      this.#unfollow(lock);
      return complete(reply);
    }
    const replaced = this.#bySession.get(session)?.get(nameOf(lock.work));
    // Only now is it known whether a pipeline has extended or released the earlier lease.
    lock.promisedMs = Math.max(lock.promisedMs, replaced?.promisedMs ?? 0);
    this.#add(lock);
    if (!this.#isDue(lock)) return complete(reply);
    // After a wait, the lease may have started at any time since the request was sent. The client
    // gets its token once an extension has shown how long the lease lasts.
    lock.sendToken = () => complete(reply);
    lock.closeMs = replaced?.closeMs ?? this.#nowMs + lock.ttlMs * trustedFraction;
    this.#extend(lock);
  }

  /** If many locks are due, continues in the next turn. */
  #extendDue(): void {
    const { turn } = this.#options;
    for (const [session, locks] of this.#bySession) {
      for (const lock of locks.values()) {
        const isLost = lock.state === 'lost';
        if (isLost || this.#nowMs >= lock.closeMs) {
          session.connection.close(
            isLost ? 'lost a lock with SESSION' : 'could not extend a lock in time',
          );
          break;
        }
        if (lock.isInFlight || !this.#isDue(lock)) continue;
        if (turn.isOver) {
          turn.enqueue(this.#due);
        } else {
          this.#extend(lock);
          turn.readClock();
        }
      }
    }
  }

  #isDue(lock: ConnectionLock): boolean {
    const ttlMs = Math.min(lock.ttlMs, ttlMsOf(lock));
    return this.#nowMs - lock.extendedMs >= ttlMs * extensionFraction;
  }

  #extend(lock: ConnectionLock): void {
    const { context, work } = lock;
    const { db, requestId } = work;
    const [, key = '', owner = ''] = work.args;
    const sentMs = this.#nowMs;
    const ttlMs = ttlMsOf(lock);
    // If `max-ttl` has become shorter, the extension shortens the lease, even if its reply is lost.
    lock.closeMs = Math.min(lock.closeMs, sentMs + ttlMs * trustedFraction);
    lock.isInFlight = true;
    const promisedMs = Math.min(Math.ceil(lock.promisedMs - sentMs), context.keyspace.ttlMsMax);
    const extension: CommandWork = {
      kind: 'command',
      caller: NOT_REPORTED,
      db,
      requestId,
      args: ['KEXTEND', key, owner, `${Math.max(ttlMs, promisedMs)}`],
    };
    const complete = (reply: Reply): void => {
      if (!this.#has(lock)) return;
      if (reply.kind === 'null') return this.#handleRefusal(lock);
      lock.isInFlight = false;
      // After an error, the next tick tries again.
      if (reply.kind !== 'integer') return;
      Object.assign(lock, timesOf(sentMs, ttlMs));
      sendToken(lock);
    };
    this.#options.submit(
      context,
      Request.of(extension, context.commands).onDone(complete),
      undefined,
    );
  }

  /**
   * The lease no longer has the id of the request. The lock is lost, unless the log shows that its
   * holder has detached it. A snapshot doesn't show that.
   */
  #handleRefusal(lock: ConnectionLock): void {
    this.#options.catchUp(lock.context, () => {
      lock.state = 'lost';
    });
  }

  /** Follows the committed changes of a lock, which may arrive before the reply to its request. */
  #follow(lock: ConnectionLock): void {
    const { session, context, work } = lock;
    this.#requested.set(session, (this.#requested.get(session) ?? new Set()).add(lock));
    const locks = this.#byId.get(context) ?? new Map<ByteString, ConnectionLock>();
    this.#byId.set(context, locks.set(work.requestId, lock));
    context.partition.onEffect ??= (...change) => this.#noteEffect(locks, ...change);
  }

  #unfollow({ context, work }: ConnectionLock): void {
    const locks = this.#byId.get(context);
    if (locks?.delete(work.requestId) === true && locks.size === 0) {
      context.partition.onEffect = undefined;
    }
  }

  /** Runs while an entry is applied, so it leaves closing connections to the next tick. */
  #noteEffect(
    locks: ReadonlyMap<ByteString, ConnectionLock>,
    effect: AppliedEffect,
    previous: Lease | undefined,
    author: ByteString,
  ): void {
    if (effect.kind === 'flush') {
      for (const lock of locks.values()) {
        if (lock.state === 'held' && lock.work.db === effect.db) lock.state = 'lost';
      }
    }
    if (!isKeyEffect(effect)) return;
    const next = leaseAfter(effect);
    if (!mayHaveSession(previous) && !mayHaveSession(next)) return;
    const [before, after] = changedHolders(previous, next);
    const held = findLocks(locks, after);
    for (const lock of held.keys()) if (lock.state === 'requested') lock.state = 'held';
    for (const [lock, { owner, token, expiresAtMs }] of findLocks(locks, before)) {
      if (held.has(lock) || lock.state === 'lost') continue;
      const kept = next && findHold(next, owner);
      const isTakenOver = kept?.token === token;
      // The connection has repeated its request. The old deadline applies until the reply arrives.
      if (isTakenOver && locks.get(requestIdOf(kept))?.session === lock.session) continue;
      const isOwn = effect.kind !== 'expire' && author !== '' && author === lock.session.author;
      // Otherwise the lease would end with another connection, or sooner than the holder expects.
      const isHandedOver =
        isTakenOver &&
        !isSessionId(requestIdOf(kept)) &&
        (kept.expiresAtMs === NEVER || kept.expiresAtMs >= expiresAtMs);
      lock.state = isHandedOver || isOwn ? 'detached' : 'lost';
      if (lock.state === 'detached' && this.#has(lock)) this.#remove(lock);
    }
  }

  /** Releases the lock, unless its owner has used it since then. */
  #release({ share, context, work }: ConnectionLock): void {
    const { requestId, db, args } = work;
    const end = new Request({ kind: 'end-wait', requestId, db, keys: args.slice(1, 2) });
    // The lock must cover the commands of the connection that are still in flight.
    this.#options.submit(context, end, share);
  }

  #add(lock: ConnectionLock): void {
    const { session } = lock;
    const locks = this.#bySession.get(session) ?? new Map<string, ConnectionLock>();
    const replaced = locks.get(nameOf(lock.work));
    if (replaced !== undefined) {
      this.#remove(replaced);
      // The client has relied on the earlier lease without a break.
      if (replaced.state === 'lost') lock.state = 'lost';
    }
    locks.set(nameOf(lock.work), lock);
    this.#bySession.set(session, locks);
    this.#heartbeats.forget(session);
    this.#count += 1;
    this.#bytes += bytesOfWork(lock.work);
    this.#rate += rateOf(lock.work);
  }

  #has(lock: ConnectionLock): boolean {
    return this.#bySession.get(lock.session)?.get(nameOf(lock.work)) === lock;
  }

  /** Stops extending the lock. A client that still waits for its token gets it now. */
  #remove(lock: ConnectionLock): void {
    const { session } = lock;
    this.#unfollow(lock);
    const locks = this.#bySession.get(session);
    locks?.delete(nameOf(lock.work));
    if (locks?.size === 0) {
      this.#bySession.delete(session);
      this.#heartbeats.forget(session);
    }
    this.#count -= 1;
    this.#bytes -= bytesOfWork(lock.work);
    this.#rate -= rateOf(lock.work);
    sendToken(lock);
  }
}

function timesOf(sentMs: number, ttlMs: number) {
  return { extendedMs: sentMs, ttlMs, closeMs: sentMs + ttlMs * trustedFraction };
}

function sendToken(lock: ConnectionLock): void {
  const send = lock.sendToken;
  lock.sendToken = undefined;
  send?.();
}

function mayHaveSession(lease: Lease | undefined): boolean {
  return lease !== undefined && (lease.type === 'holders' || isCancellable(lease));
}

/** Returns those of the locks whose requests have acquired one of the holds, each with its hold. */
function findLocks(
  locks: ReadonlyMap<ByteString, ConnectionLock>,
  holds: readonly OwnedHold[],
): ReadonlyMap<ConnectionLock, OwnedHold> {
  const found = new Map<ConnectionLock, OwnedHold>();
  for (const hold of holds) {
    const lock = locks.get(requestIdOf(hold));
    if (lock !== undefined) found.set(lock, hold);
  }
  return found;
}

/** Returns the time to live for the next extension: `max-ttl` may have become shorter. */
function ttlMsOf({ context, work }: Pick<ConnectionLock, 'context' | 'work'>): number {
  return Math.min(Number(work.args[3]), context.keyspace.ttlMsMax);
}

/** Returns how often per second the node extends the lock. The leader refuses invalid times. */
function rateOf({ args }: CommandWork): number {
  return 3_000 / Math.max(Number(args[3]) || 0, limits.sessionLockMsMin);
}

/** Identifies a lock of one connection by its database, key and owner. */
function nameOf({ db, args }: Pick<CommandWork, 'db' | 'args'>): string {
  const [, key = '', owner = ''] = args;
  return `${db} ${key.length} ${key}${owner}`;
}
