import { type LockEvent, type LockEventKind, publish } from './diagnostics.ts';
import { LockLostError, type LossReason, ReplyError, TokenChangedError } from './errors.ts';
import type { Confirmation, Lease, Loss } from './lease.ts';
import { badOption, readOptions, readPositive } from './options/option-values.ts';
import { isTemporary } from './routing/failures.ts';
import { runtime, type Timer } from './runtime.ts';
import type { Handover } from './terms.ts';
import { limitAfterAbort, randomPauseMs } from './timers.ts';

/** A lease is extended after this fraction of its time to live. */
const extensionFraction = 1 / 3;

export interface LockOptions {
  readonly lease: Lease;
  readonly grant: Confirmation;
  readonly maxHoldMs: number;
  /** The signal of the call that has acquired the lock. */
  readonly cancellation?: AbortSignal | undefined;
  /** Called once the lock was released or lost. */
  readonly onEnd: (lock: HeldLock) => void;
}

/** Why the leader of an election has to stop. */
export type TermEnd = 'aborted' | 'released' | 'handed-over';

/** A lock that this client holds, and extends until it is released. */
export interface Lock extends AsyncDisposable {
  /** The name of the lock; if there are several, the first one. */
  readonly name: string;
  readonly owner: string;
  /**
   * The fencing token. Send it with every write that the lock protects, and have the resource
   * reject tokens smaller than the largest it has seen. Then a holder that was paused until its
   * lease expired can't do damage.
   */
  readonly token: number;
  /** The token of each lock, by its name. `token` is the largest one. */
  readonly tokens: ReadonlyMap<string, number>;
  /**
   * Aborts with a `LockLostError` if the lock can no longer be trusted, or a leader has to stop.
   */
  readonly signal: AbortSignal;
  /**
   * How many milliseconds the lock can still be trusted without another extension; 0 if it was lost
   * or released. Unlike `signal`, this is correct immediately after the process was stopped, or
   * the machine was suspended.
   */
  readonly trustedMs: number;
  /**
   * Releases the lock. If no node replies within the client's `timeoutMs`, the promise rejects. The
   * client then keeps trying in the background, unless the caller has chosen the owner.
   *
   * In an election, it aborts `signal` and resolves at once. The lease then ends when `onElected`
   * and `onLost` have returned. If reentrant calls share the lease, only the last release ends it.
   *
   * @returns false if it had already been lost
   * @throws FencepostError NO_REPLY, or the server's error
   */
  release(): Promise<boolean>;
  /**
   * Passes the lock on to another process, which calls `FencepostClient.takeOver` with the result.
   * From now on, this client neither extends nor releases the lock.
   *
   * @param options `ttlMs` is how long the lock stays held if no process takes it over
   * @throws LockLostError if the lock was lost or released. After any other error, `signal` has
   *   aborted and the client releases the lock, except for FencepostError BAD_OPTION
   */
  handOver(options: { readonly ttlMs: number }): Promise<Handover>;
  /** Releases the lock at the end of an `await using` block. Never rejects. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** The lock of the call that has acquired a lease. It extends the lease for all who share it. */
export class HeldLock implements Lock {
  readonly name: string;
  readonly owner: string;
  readonly token: number;
  readonly signal: AbortSignal;
  readonly lease: Lease;
  readonly #tokens: readonly number[] | undefined;
  readonly #cancellation: AbortSignal | undefined;
  readonly #aborter = new AbortController();
  readonly #heldSinceMs = runtime.nowMs();
  readonly #holdEndMs: number;
  readonly #onEnd: (lock: HeldLock) => void;
  /** Set while the lock belongs to the leader of an election. */
  #onTermEnd: ((end: TermEnd) => void) | undefined;
  #isLost = false;
  #grant: Confirmation;
  /** Why the extensions since the last grant have failed. */
  #failure: unknown;
  #timer: Timer | undefined;
  /** The extension in flight, which never rejects. */
  #extension: Promise<void> | undefined;
  /** The lease that replaces this one, while a handover is in progress. */
  #transit: Lease | undefined;
  /** Set once the lock was released or handed over. Resolves with whether it was still held. */
  #released: Promise<boolean> | undefined;
  /** The calls that share the lease, including the first one until it has left. */
  #callCount = 1;
  /** The result of `release`, which only leaves the lease while reentrant calls have it. */
  #left: Promise<boolean> | undefined;

  constructor({ lease, grant, maxHoldMs, cancellation, onEnd }: LockOptions) {
    this.#tokens = grant.tokens;
    this.#cancellation = cancellation;
    this.lease = lease;
    this.#grant = grant;
    this.#onEnd = onEnd;
    this.#holdEndMs = this.#heldSinceMs + maxHoldMs;
    this.name = lease.options.names[0];
    this.owner = lease.options.owner;
    this.token = grant.token;
    this.signal = this.#aborter.signal;
    this.#scheduleExtension();
  }

  get tokens(): ReadonlyMap<string, number> {
    const { names } = this.lease.options;
    return new Map(names.map((name, at) => [name, this.#tokens?.[at] ?? this.token]));
  }

  get trustedMs(): number {
    return this.#left === undefined ? this.sharedTrustedMs : 0;
  }

  /** Like `trustedMs`, but also after the first call has left the lease to reentrant ones. */
  get sharedTrustedMs(): number {
    return this.signal.aborted ? 0 : this.#leaseMs;
  }

  /** Whether several calls have the lease. */
  get isShared(): boolean {
    return this.#callCount > 1;
  }

  release(): Promise<boolean> {
    if (this.#onTermEnd !== undefined && this.#released === undefined) {
      const wasHeld = this.#leaseMs > 0;
      this.#abort(new LockLostError(this.name, 'closed'), 'released');
      return Promise.resolve(wasHeld);
    }
    this.#left ??= this.leave();
    return this.#left;
  }

  /**
   * Releases the lock, and never rejects. If the call's signal aborts, a slow release continues in
   * the background, and the result is undefined.
   *
   * @param assumed the result if the release fails
   */
  releaseOr(assumed: boolean): Promise<boolean | undefined> {
    return limitAfterAbort(
      this.release().catch(() => assumed),
      this.#cancellation,
    );
  }

  /** Keeps the lease for a reentrant call, until that calls `leave`. */
  join(): void {
    this.#callCount += 1;
  }

  /** Releases the lease if no other call shares it. Returns whether it was still held. */
  leave(): Promise<boolean> {
    this.#callCount -= 1;
    if (this.#callCount > 0) return Promise.resolve(this.#leaseMs > 0);
    this.#released ??= this.#release();
    return this.#released;
  }

  async handOver(options: { readonly ttlMs: number }): Promise<Handover> {
    const { ttlMs } = readOptions(options, { ttlMs: readPositive }, 'handOver');
    const transit = this.lease.inTransit(readPositive(ttlMs, 'ttlMs'));
    if (!this.#isOver && this.#leaseMs === 0) this.lose('expired');
    this.signal.throwIfAborted();
    if (this.#isOver || this.#left) throw new LockLostError(this.name, 'closed');
    if (this.isShared) throw badOption("handOver can't pass on a lock that reentrant calls hold");
    const passed = this.#passOn(transit);
    this.#released = passed.catch(() => false);
    if (!(await passed)) throw this.signal.reason;
    return { name: this.name, owner: transit.options.owner };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.releaseOr(false);
  }

  /** Aborts the signal and stops extending the lock. */
  lose(reason: LossReason, cause?: unknown): void {
    if (this.#isOver && this.#transit === undefined) return;
    const transit = this.#transit;
    const error = new LockLostError(this.name, reason, cause);
    this.#transit = undefined;
    this.#isLost = true;
    this.lease.noteLoss();
    this.#stop();
    this.#abort(error, 'aborted');
    // The caller of `handOver` doesn't expect to have to release the lock.
    if (transit !== undefined) for (const lease of [this.lease, transit]) lease.giveUp(error);
  }

  /** Catches up after a time in which the timers may have stood still. */
  resume(): void {
    if (this.#isOver) return;
    if (this.#leaseMs === 0) return this.lose('expired', this.#failure);
    if (this.#extension !== undefined) return;
    this.#timer?.cancel();
    this.#scheduleExtension();
  }

  /** Aborts the signal, but keeps extending the lock while its holder stops. */
  askToStop(cause: unknown): void {
    // The work has stopped before a handover.
    if (this.#transit !== undefined) this.lose('closed', cause);
    else if (!this.#isOver) this.#abort(new LockLostError(this.name, 'closed', cause), 'aborted');
  }

  /** From now on, `release` only asks the holder to stop. Resolves when it has to. */
  beginTerm(): Promise<TermEnd> {
    if (this.signal.aborted) return Promise.resolve('aborted');
    return new Promise((resolve) => {
      this.#onTermEnd = resolve;
    });
  }

  /** Releases the lock of a leader that has stopped. Never rejects. */
  async endTerm(): Promise<void> {
    this.#onTermEnd = undefined;
    await this[Symbol.asyncDispose]();
  }

  /** Whether the client has stopped extending the lease. */
  get #isOver(): boolean {
    return this.#released !== undefined || this.#isLost;
  }

  /** Like `trustedMs`, but also while the holder is stopping. */
  get #leaseMs(): number {
    if (this.#isOver) return 0;
    const untilHoldEndMs = this.#holdEndMs - runtime.nowMs();
    return Math.max(0, Math.min(this.lease.trustedMs(this.#grant), untilHoldEndMs));
  }

  #abort(error: LockLostError, end: TermEnd): void {
    if (this.signal.aborted) return;
    if (end === 'released') this.#publish('release', {});
    else this.#publish('lose', { reason: error.reason });
    this.#onTermEnd?.(end);
    // A timer of another caller may get here, whose locks a listener must not join.
    this.lease.context.runInAsyncScope(() => this.#aborter.abort(error));
  }

  async #release(): Promise<boolean> {
    const isTrusted = this.#leaseMs > 0;
    this.#stop();
    if (!this.signal.aborted) this.#publish('release', {});
    const wasHeld = await this.lease.release();
    return !this.#isLost && (wasHeld ?? isTrusted);
  }

  /** If the handover fails, the caller may do the work itself, so the lock counts as lost then. */
  async #passOn(transit: Lease): Promise<boolean> {
    const sinceMs = runtime.nowMs();
    this.#transit = transit;
    this.#timer?.cancel();
    this.#timer = runtime.afterMockable(this.#leaseMs, () => this.lose('unconfirmed')).unref();
    try {
      // The doctor would take an extension that arrives after the handover for a late one.
      if (this.#extension !== undefined) await this.lease.finishExtension(this.#extension);
      this.signal.throwIfAborted();
      const { isOwnerChosen } = this.lease.options;
      const grant = await transit.replace({ owner: this.owner, isOwnerChosen }, sinceMs);
      this.signal.throwIfAborted();
      if (grant === undefined) {
        this.lose('forced');
        return false;
      }
    } catch (failure) {
      this.lose('closed', failure);
      throw failure;
    }
    this.#transit = undefined;
    this.#stop();
    this.#publish('release', {});
    this.#onTermEnd?.('handed-over');
    // A failed node may still have an acquisition of the old lease.
    if (this.lease.trace.mayAcquire) this.lease.giveUp(undefined);
    return true;
  }

  #stop(): void {
    this.#timer?.cancel();
    this.#onEnd(this);
  }

  #scheduleExtension(): void {
    const { ttlMs } = this.lease.options;
    const dueMs = this.#grant.sentAtMs + ttlMs * extensionFraction - runtime.nowMs();
    this.#extendAfter(Math.min(dueMs, this.#leaseMs));
  }

  #extendAfter(delayMs: number): void {
    const extend = (): void => {
      this.#extension = this.#extend().then(() => {
        this.#extension = undefined;
      });
    };
    // A program that forgets to release the lock still exits, and the lock expires.
    this.#timer = runtime.afterMockable(delayMs, extend).unref();
  }

  /** Never rejects. */
  async #extend(): Promise<void> {
    const startMs = runtime.nowMs();
    const limitMs = this.#leaseMs;
    if (limitMs === 0) {
      const isTooLong = startMs >= this.#holdEndMs;
      const isUnconfirmed = this.#failure !== undefined && !isTooLong;
      return this.lose(isUnconfirmed ? 'unconfirmed' : 'expired', this.#failure);
    }
    try {
      const grant = await this.lease.extend(this.#grant, limitMs);
      if (this.#isOver) return;
      if (grant.kind !== 'grant') return this.#loseLease(grant);
      this.#grant = grant;
      this.#failure = undefined;
      this.#publish('extend', { durationMs: runtime.nowMs() - startMs });
      this.#scheduleExtension();
    } catch (failure) {
      if (this.#isOver) return;
      // A reply such as WRONGPASS explains more than the timeout of the last, shortest attempt.
      if (isFinalReply(failure) || !isFinalReply(this.#failure)) this.#failure = failure;
      // The server may accept the next attempt, even after an error such as OOM.
      this.#extendAfter(Math.min(randomPauseMs(), this.#leaseMs));
    }
  }

  #loseLease({ kind }: Loss): void {
    if (this.#leaseMs === 0) this.lose('expired');
    else if (kind === 'restored') this.lose('recovered');
    else this.lose('forced', kind === 'new-token' ? new TokenChangedError() : undefined);
  }

  #publish(kind: LockEventKind, event: Partial<LockEvent>): void {
    const { name, owner, token } = this;
    const durationMs = runtime.nowMs() - this.#heldSinceMs;
    // A release has a caller of its own.
    const context = kind === 'release' ? undefined : this.lease.context;
    publish(kind, { name, owner, token, durationMs, ...event }, context);
  }
}

/** Returns whether the server has replied with an error that a retry can't avoid. */
function isFinalReply(failure: unknown): boolean {
  return failure instanceof ReplyError && !isTemporary(failure);
}
