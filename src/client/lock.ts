import { type LockEvent, publish } from './diagnostics.ts';
import { LockLostError, type LossReason, ReplyError } from './errors.ts';
import type { Confirmation, Lease } from './lease.ts';
import { readOptions, readPositive } from './options/option-values.ts';
import { isTemporary } from './routing/failures.ts';
import type { Handover } from './terms.ts';
import { randomPauseMs, timerMsMax } from './timers.ts';

/** A lease is extended after this fraction of its time to live. */
const extensionFraction = 1 / 3;

export interface LockOptions {
  readonly lease: Lease;
  readonly grant: Confirmation;
  readonly maxHoldMs: number;
  /** Called once the lock was released or lost. */
  readonly onEnd: (lock: Lock) => void;
}

/** A lock that this client holds, and extends until it is released. */
export class Lock implements AsyncDisposable {
  /** The name of the lock; if there are several, the first one. */
  readonly name: string;
  readonly owner: string;
  /**
   * The fencing token. Send it with every write that the lock protects, and have the resource
   * reject tokens smaller than the largest it has seen. Then a holder that was paused until its
   * lease expired can't do damage.
   */
  readonly token: number;
  /** Aborts with a `LockLostError` as soon as the lock can no longer be trusted. */
  readonly signal: AbortSignal;
  readonly #lease: Lease;
  readonly #aborter = new AbortController();
  readonly #heldSinceMs = performance.now();
  readonly #holdEndMs: number;
  readonly #onEnd: (lock: Lock) => void;
  #grant: Confirmation;
  /** Why the extensions since the last grant have failed. */
  #failure: unknown;
  #timer: NodeJS.Timeout | undefined;
  /** The extension in flight, which never rejects. */
  #extension: Promise<void> | undefined;
  /** Set during a handover, whose result no caller has received yet. */
  #cancelHandover: ((reason: unknown) => void) | undefined;
  /** Set once the lock was released or handed over. Resolves with whether it was still held. */
  #released: Promise<boolean> | undefined;

  /** @internal Use `FencepostClient.acquire`. */
  constructor({ lease, grant, maxHoldMs, onEnd }: LockOptions) {
    this.#lease = lease;
    this.#grant = grant;
    this.#onEnd = onEnd;
    this.#holdEndMs = this.#heldSinceMs + maxHoldMs;
    this.name = lease.options.names[0];
    this.owner = lease.options.owner;
    this.token = grant.token;
    this.signal = this.#aborter.signal;
    this.#scheduleExtension();
  }

  /**
   * How many milliseconds the lock can still be trusted without another extension; 0 if it was lost
   * or released. Unlike `signal`, this is correct immediately after the process was stopped, but
   * not after the computer was asleep.
   */
  get trustedMs(): number {
    if (this.#isOver) return 0;
    const untilHoldEndMs = this.#holdEndMs - performance.now();
    return Math.max(0, Math.min(this.#lease.trustedMs(this.#grant), untilHoldEndMs));
  }

  /**
   * Releases the lock. If no node replies within the client's `timeoutMs`, the promise rejects. The
   * client then keeps trying in the background, unless the caller has chosen the owner.
   *
   * @returns false if it had already been lost
   * @throws FencepostError NO_REPLY, or the server's error
   */
  release(): Promise<boolean> {
    this.#released ??= this.#release();
    return this.#released;
  }

  /**
   * Passes the lock on to another process, which calls `FencepostClient.takeOver` with the result.
   * From now on, this client neither extends nor releases the lock.
   *
   * @param options `ttlMs` is how long the lock stays held if no process takes it over
   * @throws LockLostError if the lock was lost or released. After any other error, the client
   *   releases the lock, except for FencepostError BAD_OPTION
   */
  async handOver(options: { readonly ttlMs: number }): Promise<Handover> {
    const { ttlMs } = readOptions(options, { ttlMs: readPositive }, 'handOver');
    const transit = this.#lease.inTransit(readPositive(ttlMs, 'ttlMs'));
    this.signal.throwIfAborted();
    if (this.#isOver) throw new LockLostError(this.name, 'closed');
    const isTrusted = this.trustedMs > 0;
    this.#released = this.#passOn(transit);
    if (!(await this.#released))
      throw new LockLostError(this.name, isTrusted ? 'forced' : 'expired');
    return { name: this.name, owner: transit.options.owner };
  }

  /** Releases the lock at the end of an `await using` block. Never rejects. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => false);
  }

  /** @internal Aborts the signal and stops extending the lock. */
  lose(reason: LossReason, cause?: unknown): void {
    this.#cancelHandover?.(new LockLostError(this.name, reason, cause));
    if (this.#isOver) return;
    this.#publish('lose', { reason });
    this.#stop();
    this.#aborter.abort(new LockLostError(this.name, reason, cause));
  }

  get #isOver(): boolean {
    return this.#released !== undefined || this.signal.aborted;
  }

  async #release(): Promise<boolean> {
    const isTrusted = this.trustedMs > 0;
    this.#stop();
    if (!this.signal.aborted) this.#publish('release', {});
    const wasHeld = await this.#lease.release();
    return wasHeld ?? isTrusted;
  }

  async #passOn(transit: Lease): Promise<boolean> {
    const sinceMs = performance.now();
    const cancellation = new AbortController();
    const giveUp = (reason: unknown): void => {
      cancellation.abort(reason);
      this.#lease.giveUp(reason);
      transit.giveUp(reason);
    };
    this.#cancelHandover = giveUp;
    clearTimeout(this.#timer);
    this.#publish('release', {});
    try {
      // The doctor would take an extension that arrives after the handover for a late one.
      if (this.#extension !== undefined) await this.#lease.finishExtension(this.#extension);
      cancellation.signal.throwIfAborted();
      const { isOwnerChosen } = this.#lease.options;
      const grant = await transit.replace({ owner: this.owner, isOwnerChosen }, sinceMs);
      cancellation.signal.throwIfAborted();
      // A failed node may still have an acquisition of the old lease.
      const { links, hasLostCopy } = this.#lease.trace;
      if (links.length > 0 || hasLostCopy) this.#lease.giveUp(undefined);
      return grant !== undefined;
    } catch (failure) {
      giveUp(failure);
      throw failure;
    } finally {
      this.#cancelHandover = undefined;
      this.#onEnd(this);
    }
  }

  #stop(): void {
    clearTimeout(this.#timer);
    this.#onEnd(this);
  }

  #scheduleExtension(): void {
    const { ttlMs } = this.#lease.options;
    const dueMs = this.#grant.sentAtMs + ttlMs * extensionFraction - performance.now();
    this.#extendAfter(Math.min(dueMs, this.trustedMs));
  }

  #extendAfter(delayMs: number): void {
    const extend = (): void => {
      this.#extension = this.#extend().then(() => {
        this.#extension = undefined;
      });
    };
    this.#timer = setTimeout(extend, Math.min(delayMs, timerMsMax));
    // A program that forgets to release the lock still exits, and the lock expires.
    this.#timer.unref();
  }

  /** Never rejects. */
  async #extend(): Promise<void> {
    const startMs = performance.now();
    const limitMs = this.trustedMs;
    if (limitMs === 0) {
      const isTooLong = startMs >= this.#holdEndMs;
      const isUnconfirmed = this.#failure !== undefined && !isTooLong;
      return this.lose(isUnconfirmed ? 'unconfirmed' : 'expired', this.#failure);
    }
    try {
      const grant = await this.#lease.extend(this.#grant, limitMs);
      if (this.#isOver) return;
      if (grant === undefined) return this.lose(this.trustedMs > 0 ? 'forced' : 'expired');
      this.#grant = grant;
      this.#failure = undefined;
      this.#publish('extend', { durationMs: performance.now() - startMs });
      this.#scheduleExtension();
    } catch (failure) {
      if (this.#isOver) return;
      // A reply such as WRONGPASS explains more than the timeout of the last, shortest attempt.
      if (isFinalReply(failure) || !isFinalReply(this.#failure)) this.#failure = failure;
      // The server may accept the next attempt, even after an error such as OOM.
      this.#extendAfter(Math.min(randomPauseMs(), this.trustedMs));
    }
  }

  #publish(kind: Parameters<typeof publish>[0], event: Partial<LockEvent>): void {
    const { name, owner, token } = this;
    publish(kind, {
      name,
      owner,
      token,
      durationMs: performance.now() - this.#heldSinceMs,
      ...event,
    });
  }
}

/** Returns whether the server has replied with an error that a retry can't avoid. */
function isFinalReply(failure: unknown): boolean {
  return failure instanceof ReplyError && !isTemporary(failure);
}
