import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { SessionPort } from '../commands/context.ts';
import { type CommandWork, mayWait, NOT_REPORTED } from '../execution/forwarding-protocol.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import { type Outcome, withListener } from '../partition/outcome.ts';
import { type ErrorReply, error, type Reply } from '../resp/reply.ts';
import type { Turn, Worker } from '../scheduler/turn.ts';
import { bytesOfWork, READ_ONLY } from './forward-queue.ts';
import type { Forwarder } from './forwarder.ts';

export interface SessionLocksOptions {
  readonly turn: Turn;
  /** Has the leader run the work. */
  readonly submit: Forwarder['submit'];
  readonly isOpen: (session: SessionPort) => boolean;
}

interface SessionLock {
  readonly context: PartitionContext;
  /** The request that acquired the lock: `KLOCK key owner ttl-ms … SESSION`. */
  readonly work: CommandWork;
  /** When the last successful request was sent. */
  extendedMs: number;
  /** When this node first tried to extend the lock again; undefined while it isn't due. */
  triedMs: number | undefined;
  isInFlight: boolean;
}

const TOO_MANY_LOCKS = error(
  `ERR too many locks with SESSION: the maximum is ${limits.sessionLocksPerConnectionMax} per ` +
    `connection, and ${limits.sessionLockCountMax} with commands of ` +
    `${limits.sessionLockBytesMax} bytes per node`,
);

const TOO_MANY_EXTENSIONS = error(
  'ERR the server would have to extend the locks with SESSION too often; use a longer time to live',
);

/**
 * The locks that this node's clients acquired with `KLOCK … SESSION`. The node extends each lock
 * whenever a third of its time to live has passed, and releases it when the connection closes.
 *
 * Both requests name the request that acquired the lock. The leader ignores them if the lease has
 * another id, because its owner has used it since then, or if it belongs to another owner.
 *
 * If the node can't extend a lock before it may expire, it closes the connection. So the client
 * needn't check its lock as long as the connection is open.
 */
export class SessionLocks {
  readonly #options: SessionLocksOptions;
  readonly #bySession = new Map<SessionPort, Map<string, SessionLock>>();
  #count = 0;
  #bytes = 0;
  /** The number of extensions per second, including those for locks that are being requested. */
  #rate = 0;
  #nowMs = 0;
  readonly #due: Worker = { isQueued: false, work: () => this.#extendDue() };

  constructor(options: SessionLocksOptions) {
    this.#options = options;
  }

  /**
   * Called before a client requests a lock.
   *
   * @returns an error if the client or the node has too many locks; otherwise a function that takes
   *   the reply
   */
  request(
    session: SessionPort,
    context: PartitionContext,
    work: CommandWork,
  ): ((reply: Reply) => void) | ErrorReply {
    const locks = this.#bySession.get(session);
    const replaced = locks?.get(nameOf(work));
    const isFull =
      (locks?.size ?? 0) >= limits.sessionLocksPerConnectionMax ||
      this.#count >= limits.sessionLockCountMax ||
      this.#bytes + bytesOfWork(work) > limits.sessionLockBytesMax;
    if (isFull && replaced === undefined) return TOO_MANY_LOCKS;
    const own = [...(locks?.values() ?? [])].reduce((sum, lock) => sum + rateOf(lock.work), 0);
    const added = rateOf(work) - (replaced === undefined ? 0 : rateOf(replaced.work));
    if (
      own + added > limits.sessionExtensionsPerConnectionMax ||
      this.#rate + added > limits.sessionExtensionsMax
    ) {
      return TOO_MANY_EXTENSIONS;
    }
    // A request that waits may never get a reply, but each connection has only one.
    const reserved = mayWait(work) ? 0 : added;
    this.#rate += reserved;
    const sentMs = this.#nowMs;
    return (reply) => {
      this.#rate -= reserved;
      if (reply.kind !== 'integer') return;
      // If the client has waited, the leader may have granted the lock a while ago.
      const extendedMs = Math.max(sentMs, this.#nowMs - ttlMsOf({ context, work }) / 3);
      const lock = { context, work, extendedMs, triedMs: undefined, isInFlight: false };
      if (this.#options.isOpen(session)) this.#add(session, lock);
      else this.#release(lock);
    };
  }

  /** Called when a client releases a lock itself. If that fails, the lock is still extended. */
  forgetReleased(session: SessionPort, args: readonly ByteString[], outcome: Outcome): Outcome {
    const lock = this.#bySession.get(session)?.get(nameOf({ db: session.db, args }));
    if (lock === undefined) return outcome;
    const noteReply = ({ kind }: Reply): void => {
      if (kind === 'integer' && this.#has(session, lock)) this.#remove(session, lock);
    };
    // The reply of another leader isn't known yet.
    if (outcome.reply.kind === 'none') return withListener(outcome, noteReply);
    noteReply(outcome.reply);
    return outcome;
  }

  holds(session: SessionPort): boolean {
    return this.#bySession.has(session);
  }

  /** Releases all locks of a connection that has closed. */
  releaseAll(session: SessionPort): void {
    for (const lock of this.#bySession.get(session)?.values() ?? []) {
      this.#remove(session, lock);
      this.#release(lock);
    }
  }

  /** Extends the locks that are due. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    if (this.#count > 0) this.#extendDue();
  }

  /** If many locks are due, continues in the next turn. */
  #extendDue(): void {
    const { turn } = this.#options;
    for (const [session, locks] of this.#bySession) {
      for (const lock of locks.values()) {
        const { extendedMs, triedMs = this.#nowMs } = lock;
        const ttlMs = ttlMsOf(lock);
        if (this.#nowMs - triedMs >= (ttlMs * 2) / 3) {
          session.destroy('could not extend a lock in time');
          break;
        }
        if (lock.isInFlight || this.#nowMs - extendedMs < ttlMs / 3) continue;
        if (turn.isOver) return turn.enqueue(this.#due);
        this.#extend(session, lock);
        turn.readClock();
      }
    }
  }

  #extend(session: SessionPort, lock: SessionLock): void {
    const { context, work } = lock;
    const { db, requestId } = work;
    const [, key = '', owner = ''] = work.args;
    const sentMs = this.#nowMs;
    lock.triedMs ??= sentMs;
    lock.isInFlight = true;
    const extension: CommandWork = {
      ...{ kind: 'command', sender: NOT_REPORTED, protocol: 2, db, requestId },
      args: ['KEXTEND', key, owner, `${ttlMsOf(lock)}`],
    };
    const policy = { idempotent: true, mutates: true };
    this.#options.submit(context, extension, policy, (reply) => {
      lock.isInFlight = false;
      // After an error, the next tick tries again.
      if (reply.kind === 'error' || !this.#has(session, lock)) return;
      if (reply.kind === 'integer') {
        lock.extendedMs = sentMs;
        lock.triedMs = undefined;
      } else if (this.#nowMs - lock.extendedMs >= ttlMsOf(lock)) {
        // This process was paused, so the lock has expired.
        session.destroy('could not extend a lock in time');
      } else {
        this.#remove(session, lock);
      }
    });
  }

  /** Has the leader release the lock, unless its owner has used it since then. */
  #release({ context, work }: SessionLock): void {
    const { requestId, db, args } = work;
    const keys = args.slice(1, 2);
    const end = { kind: 'end-wait', requestId, db, keys } as const;
    this.#options.submit(context, end, READ_ONLY, () => undefined);
  }

  #add(session: SessionPort, lock: SessionLock): void {
    const locks = this.#bySession.get(session) ?? new Map<string, SessionLock>();
    const replaced = locks.get(nameOf(lock.work));
    if (replaced !== undefined) this.#remove(session, replaced);
    locks.set(nameOf(lock.work), lock);
    this.#bySession.set(session, locks);
    this.#count += 1;
    this.#bytes += bytesOfWork(lock.work);
    this.#rate += rateOf(lock.work);
  }

  #has(session: SessionPort, lock: SessionLock): boolean {
    return this.#bySession.get(session)?.get(nameOf(lock.work)) === lock;
  }

  #remove(session: SessionPort, lock: SessionLock): void {
    const locks = this.#bySession.get(session);
    locks?.delete(nameOf(lock.work));
    if (locks?.size === 0) this.#bySession.delete(session);
    this.#count -= 1;
    this.#bytes -= bytesOfWork(lock.work);
    this.#rate -= rateOf(lock.work);
  }
}

/** Returns the time to live for the next extension: `max-ttl` may have become shorter. */
function ttlMsOf({ context, work }: Pick<SessionLock, 'context' | 'work'>): number {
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
