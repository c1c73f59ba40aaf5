import { AsyncLocalStorage } from 'node:async_hooks';
import { LockLostError } from './errors.ts';
import type { Lease } from './lease.ts';
import type { HeldLock, Lock } from './lock.ts';
import { badOption } from './options/option-values.ts';
import type { Nodes } from './routing/nodes.ts';
import { runtime, type Timer } from './runtime.ts';
import type { Terms } from './terms.ts';
import { limitAfterAbort, onAbort } from './timers.ts';

/*
 * JavaScript has no threads, so a caller is the callback of `using` or `onElected`, with all that
 * it starts. The code after `await acquire()` can't be one: it shares its context with the function
 * that has started it, whose other jobs would then join the lease.
 */

export type OwnLock = HeldLock | JoinedLock;

const callerLocks = new AsyncLocalStorage<readonly OwnLock[]>();

/** Runs a callback as a caller that holds this lock. */
export function runAsHolder<Result>(lock: OwnLock, work: (lock: Lock) => Result): Result {
  // A loop that schedules each job from the previous one must not collect their locks.
  const outer = callerLocks.getStore()?.filter(isTrusted);
  return callerLocks.run(outer === undefined ? [lock] : [...outer, lock], work, lock);
}

/** Returns whether the current caller holds one of the locks of this lease. */
export function isHeldByCaller({ nodes, options }: Lease): boolean {
  return locksOfCaller(nodes).some(({ lease }) => lease.hasAnyOf(options.names));
}

/** Joins a lease of the current caller that has all these locks, in a mode that suffices. */
export function joinCaller(nodes: Nodes, terms: Terms): JoinedLock | undefined {
  const { names, mode } = terms.lease;
  const outer = locksOfCaller(nodes).find(({ lease: { options } }) => {
    const hasMode = options.mode.length === 0 || options.mode.join() === mode.join();
    return hasMode && names.every((name) => options.names.includes(name));
  });
  return outer && new JoinedLock(outer instanceof JoinedLock ? outer.held : outer, terms);
}

/** The lock of a reentrant call. It keeps the lease of another call until it is released. */
export class JoinedLock implements Lock {
  readonly name: string;
  readonly owner: string;
  readonly token: number;
  readonly tokens: ReadonlyMap<string, number>;
  readonly signal: AbortSignal;
  readonly held: HeldLock;
  readonly #aborter = new AbortController();
  readonly #cancellation: AbortSignal | undefined;
  readonly #holdEndMs: number;
  readonly #timer: Timer | undefined;
  readonly #stopListening: () => void;
  #left: Promise<boolean> | undefined;

  constructor(held: HeldLock, { lease: { names }, signal, maxHoldMs }: Terms) {
    this.name = names[0];
    this.owner = held.owner;
    this.token = held.token;
    this.tokens = new Map([...held.tokens].filter(([name]) => names.includes(name)));
    this.signal = this.#aborter.signal;
    this.held = held;
    this.#cancellation = signal;
    this.#holdEndMs = runtime.nowMs() + maxHoldMs;
    if (Number.isFinite(maxHoldMs)) {
      this.#timer = runtime.afterMockable(maxHoldMs, () => this.#expire()).unref();
    }
    this.#stopListening = onAbort(held.signal, () => this.#aborter.abort(held.signal.reason));
    held.join();
  }

  get lease(): Lease {
    return this.held.lease;
  }

  get trustedMs(): number {
    if (this.#left !== undefined) return 0;
    return Math.max(0, Math.min(this.held.sharedTrustedMs, this.#holdEndMs - runtime.nowMs()));
  }

  async release(): Promise<boolean> {
    return (await this.#leave()) && !this.signal.aborted;
  }

  handOver(): Promise<never> {
    return Promise.reject(badOption("a reentrant call can't hand over the lock of its caller"));
  }

  releaseOr(assumed: boolean): Promise<boolean | undefined> {
    return limitAfterAbort(
      this.release().catch(() => assumed),
      this.#cancellation,
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.releaseOr(false);
  }

  #leave(): Promise<boolean> {
    this.#timer?.cancel();
    this.#stopListening();
    this.#left ??= this.held.leave();
    return this.#left;
  }

  /**
   * The work may be stuck, so the lease must not depend on its release. It may also be stopping, so
   * the last call lets the lease expire instead of releasing it.
   */
  #expire(): void {
    this.#aborter.abort(new LockLostError(this.name, 'expired'));
    if (this.held.isShared) this.#leave().catch(() => undefined);
    else this.held.lose('expired');
  }
}

function locksOfCaller(nodes: Nodes): readonly OwnLock[] {
  const locks = callerLocks.getStore() ?? [];
  return locks.filter((lock) => lock.lease.nodes === nodes && isTrusted(lock));
}

function isTrusted({ trustedMs }: Lock): boolean {
  return trustedMs > 0;
}
