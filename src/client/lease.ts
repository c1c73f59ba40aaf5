import { AsyncResource } from 'node:async_hooks';
import type { Words } from './command-keys.ts';
import { ClosedError, ReplyError } from './errors.ts';
import { LateTokens } from './late-tokens.ts';
import { lockInfoOf } from './lock-info.ts';
import { badOption } from './options/option-values.ts';
import { generateOwner, ownerInTransit } from './owners.ts';
import type { Leftover } from './routing/backlog.ts';
import { isTemporary } from './routing/failures.ts';
import { type LaneName, patienceMsMax } from './routing/lane.ts';
import { type Nodes, replyMsDefault } from './routing/nodes.ts';
import { type TimeLimit, Trace } from './routing/request.ts';
import type { Node } from './routing/topology.ts';
import { runtime } from './runtime.ts';
import { pause } from './timers.ts';

export interface LeaseOptions {
  readonly names: readonly [string, ...string[]];
  /** Unique, so that every command can be repeated safely. */
  readonly owner: string;
  /** Set if the caller chose the owner, and so might use it for a later lease too. */
  readonly isOwnerChosen: boolean;
  readonly ttlMs: number;
  /** The lease lasts this long after its grant, even if it is released earlier; 0 if it needn't. */
  readonly holdMsMin: number;
  /** `SHARED` or `LIMIT n`; empty for an exclusive lock. */
  readonly mode: readonly (string | number)[];
  /** The beginning of a generated owner. */
  readonly ownerPrefix: string;
}

/** The reply to a command that acquired or extended the lease. */
export interface Confirmation {
  readonly kind: 'grant';
  /** The largest token of the lease's locks. */
  readonly token: number;
  /** The token of each lock, if the command has acquired several. */
  readonly tokens?: readonly number[] | undefined;
  /** The time just before the command was sent. */
  readonly sentAtMs: number;
  /** The node that has granted the lease. */
  readonly node?: Node;
}

/** The reply to an extension of a lease that no longer exists. */
export interface Loss {
  /**
   * - `gone`: the owner doesn't hold the lock.
   * - `restored`: it holds the lock with another token, and can't have acquired it again.
   * - `new-token`: it holds the lock with another token, from a restore or a second grant.
   */
  readonly kind: 'gone' | 'restored' | 'new-token';
}

/**
 * The holder trusts a lease only for this fraction of its time to live, to allow for clock drift.
 */
const trustedFraction = 0.9;

/** A lease with less time left may expire before its release arrives, so it is left to expire. */
const releaseMsMin = 500;

/** One lease, which may span several locks, and the commands to extend and release it. */
export class Lease implements Leftover {
  readonly options: LeaseOptions;
  readonly trace = new Trace();
  /** The `AsyncLocalStorage` context of the caller that acquires the lease. */
  readonly context = new AsyncResource('FencepostLease');
  /** The connections to its database. */
  readonly nodes: Nodes;
  #isOver = false;
  /** Whether a caller has got the lock, and hasn't tried to hand it over. */
  #isInUse = false;
  /** Whether a copy of the acquisition has outlasted the grant, so that it may get another one. */
  #mayBeGrantedAgain = false;
  /** The argument of `FINAL`. With 0, it ends any lease of the owner, and keeps none. */
  #finalToken = 0;
  /** Whether a leader has confirmed a release, after which the owner gets no further lease. */
  #isEnded = false;
  /** The end of the minimum hold. It is 0 until the grant, so a failed attempt keeps no lock. */
  #keptUntilMs = 0;
  /** The lease has begun or was last extended no earlier than this. */
  #renewedMs = runtime.nowMs();

  constructor(nodes: Nodes, options: LeaseOptions) {
    this.nodes = nodes;
    this.options = options;
  }

  /** Whether the lease was released, or the client gave up acquiring it. */
  get isOver(): boolean {
    return this.#isOver;
  }

  get lane(): LaneName {
    return this.options.isOwnerChosen ? 'chosen' : 'main';
  }

  get chosenOwner(): string | undefined {
    return this.options.isOwnerChosen ? this.options.owner : undefined;
  }

  hasAnyOf(names: readonly string[]): boolean {
    return names.some((name) => this.options.names.includes(name));
  }

  lockCommand(): Words {
    const { names, owner, ttlMs, holdMsMin, mode } = this.options;
    const start = names.length > 1 ? ['KMLOCK', names.length, ...names] : ['KLOCK', names[0]];
    // The first lease covers the minimum hold, which therefore survives a crash of this process.
    return [...start, owner, Math.max(ttlMs, holdMsMin), ...mode];
  }

  /** Returns how much longer a grant can be trusted; 0 if no longer. */
  trustedMs({ sentAtMs }: Pick<Confirmation, 'sentAtMs'>): number {
    return Math.max(0, sentAtMs + this.options.ttlMs * trustedFraction - runtime.nowMs());
  }

  /** Called when the caller gets the lock. */
  begin({ token, sentAtMs }: Confirmation): void {
    this.#isInUse = true;
    this.#mayBeGrantedAgain = this.trace.mayAcquire;
    this.#finalToken = token;
    this.#renewedMs = sentAtMs;
    this.#keptUntilMs = runtime.nowMs() + this.options.holdMsMin;
  }

  /** Called when the holder loses the lock. A minimum hold still lasts, as after a crash. */
  noteLoss(): void {
    if (this.#keptMs() <= 0) this.#finalToken = 0;
  }

  /** Ends an acquisition or a handover. Releases the lease if it may be held, now or later. */
  giveUp(reason: unknown): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#isInUse = false;
    this.#finalToken = 0;
    this.trace.cancel(reason);
    if (this.trace.runCount > 0) this.release().catch(() => undefined);
  }

  async extend({ token }: Confirmation, limitMs: number): Promise<Confirmation | Loss> {
    const { names, owner, isOwnerChosen, ttlMs } = this.options;
    const options = {
      limitMs,
      patienceMs: Math.min(ttlMs / 6, 1_000),
      trace: this.trace,
      lane: 'extensions',
      spareLane: this.lane,
    } as const;
    const leaseMs = Math.max(ttlMs, this.#keptMs());
    const answers = await Promise.all(
      names.map((key) => this.nodes.request(['KEXTEND', key, owner, leaseMs], { key, ...options })),
    );
    if (answers.some(({ reply }) => typeof reply !== 'number')) return { kind: 'gone' };
    if (Math.max(...answers.map(({ reply }) => Number(reply))) !== token) {
      return { kind: isOwnerChosen || this.#mayBeGrantedAgain ? 'new-token' : 'restored' };
    }
    this.#renewedMs = Math.min(...answers.map(({ sentAtMs }) => sentAtMs));
    return { kind: 'grant', token, sentAtMs: this.#renewedMs };
  }

  /** Waits briefly for an extension in flight, and then stops repeating it. */
  async finishExtension(extension: Promise<void>): Promise<void> {
    const ended = new AbortController();
    void extension.then(() => ended.abort());
    await pause(Math.min(patienceMsMax, this.nodes.replyMsMax / 2), ended.signal);
    this.trace.cancel(new Error('the lease was handed over'));
  }

  /**
   * Begins this lease by replacing that of another owner, in one step.
   *
   * @returns undefined if that owner doesn't hold the lock
   */
  async replace(
    previous: Pick<LeaseOptions, 'owner' | 'isOwnerChosen'>,
    sinceMs = runtime.nowMs(),
  ): Promise<Confirmation | undefined> {
    const { names, owner, ttlMs } = this.options;
    const [key] = names;
    const { trace } = this;
    // A late copy could replace the next lease of a chosen owner.
    const { isOwnerChosen } = previous;
    const lane: LaneName = isOwnerChosen ? 'chosen' : 'main';
    const options = { key, limitMs: this.nodes.replyMsMax, sinceMs, lane, names, trace };
    const replacement = ['SET', key, owner, 'IFEQ', previous.owner, 'PX', ttlMs];
    const set = await this.nodes.request(replacement, {
      ...options,
      abandonsCopies: isOwnerChosen,
    });
    if (set.reply === null && !set.isRepeated) return undefined;
    // This returns the token, and shows whether an earlier copy of the SET has succeeded.
    const lateTokens = new LateTokens(key);
    while (!this.#isOver) {
      const answer = await this.nodes.request(['KEXTEND', key, owner, ttlMs], options);
      const { reply: token, sentAtMs, link } = answer;
      if (typeof token !== 'number') return undefined;
      const grant = { kind: 'grant', token, sentAtMs, node: link.lane.node } as const;
      if (this.trustedMs(grant) > 0) return grant;
      lateTokens.add();
    }
    return undefined;
  }

  /**
   * Returns the lease that this one becomes for a handover. Its owner is new, so no late command of
   * this lease affects it, and no receiver can take a later lease of a chosen owner.
   *
   * @throws FencepostError BAD_OPTION unless this is a plain lease of one exclusive lock
   */
  inTransit(ttlMs: number): Lease {
    const { names, mode, holdMsMin, ownerPrefix } = this.options;
    if (names.length > 1 || mode.length > 0 || holdMsMin > 0) {
      throw badOption("handOver can't be combined with shared, limit, minHoldMs or several names");
    }
    const owner = ownerInTransit(generateOwner(ownerPrefix));
    return new Lease(this.nodes, { ...this.options, owner, isOwnerChosen: false, ttlMs });
  }

  /**
   * Releases the lease, or lets it expire at the end of its minimum hold. For a generated owner, a
   * release that fails is repeated in the background.
   *
   * @returns whether the lease was still held; undefined if a fault has left that unknown
   */
  async release(): Promise<boolean | undefined> {
    const { trace } = this;
    const { replyMsMax: limitMs } = this.nodes;
    if (this.nodes.isClosed) throw new ClosedError();
    this.#isOver = true;
    if (trace.requests.length > 0) trace.cancel(new Error('the lease was released'));
    if (this.options.isOwnerChosen) return await this.#unlock({ limitMs });
    const sinceMs = runtime.nowMs();
    const leftMs = this.#renewedMs + this.options.ttlMs * trustedFraction - sinceMs;
    try {
      // The doctor should learn of a holder that is late, but not blame one that has only waited,
      // or whose handover has failed.
      if (leftMs <= 0 && !this.#isInUse) return await this.releaseIfHeld({ limitMs, sinceMs });
      if (leftMs <= 0) return await this.#unlock({ limitMs });
      const sendByMs = sinceMs + leftMs;
      if (leftMs >= limitMs) return await this.#unlock({ limitMs, sendByMs });
      return await this.#unlock({ limitMs: leftMs, sendByMs }).catch((failure: unknown) => {
        if (!isTemporary(failure)) throw failure;
        return this.releaseIfHeld({ limitMs, sinceMs });
      });
    } catch (failure) {
      if (isTemporary(failure)) this.nodes.backlog.add(this);
      throw failure;
    }
  }

  /**
   * Releases a lease that may have expired. It asks first, because the doctor takes the release of
   * an expired lease for a holder that has worked for too long.
   */
  async releaseIfHeld(
    limit: TimeLimit = { limitMs: replyMsDefault, isBackground: true },
  ): Promise<boolean | undefined> {
    // Whatever the answer, only the release keeps a late acquisition from getting the lock.
    if (!this.#isEnded && this.trace.mayAcquire) return (await this.#unlock(limit)) || undefined;
    const all = await Promise.all(this.options.names.map((key) => this.#findLeftMs(key, limit)));
    const held = all.filter((ms) => ms !== undefined);
    if (held.length === 0) return undefined;
    // In the background, the next attempt asks again.
    const leftMs = limit.isBackground ? Math.max(0, ...held) : limit.limitMs;
    const [limitMs, sendByMs] = [Math.min(leftMs, limit.limitMs), runtime.nowMs() + leftMs];
    return (await this.#unlock({ ...limit, limitMs, sendByMs })) || undefined;
  }

  /** Returns the time in which a release can still reach the lease; undefined if there is none. */
  async #findLeftMs(key: string, limit: TimeLimit): Promise<number | undefined> {
    const words = ['KGET', key, 'OWNER', this.options.owner];
    try {
      for (;;) {
        const { reply, sentAtMs } = await this.nodes.request(words, {
          key,
          isRelease: true,
          ...limit,
        });
        const ttlMs = lockInfoOf(reply, key)?.ttlMs ?? 0;
        if (ttlMs <= releaseMsMin) return undefined;
        // If the reply was slow, only the next one shows whether the lease has lasted.
        const leftMs = ttlMs - releaseMsMin - (runtime.nowMs() - sentAtMs);
        if (leftMs > 0) return leftMs;
      }
    } catch (failure) {
      // The user may lack the permission.
      if (failure instanceof ReplyError && !isTemporary(failure)) return limit.limitMs;
      throw failure;
    }
  }

  /** Returns the rest of the minimum hold, which is negative after its end. */
  #keptMs(): number {
    return Math.ceil(this.#keptUntilMs - runtime.nowMs());
  }

  async #unlock(limit: TimeLimit): Promise<boolean | undefined> {
    const { names, owner, isOwnerChosen, holdMsMin } = this.options;
    const [key] = names;
    const token = this.#finalToken;
    const keptMs = holdMsMin > 0 && token > 0 ? this.#keptMs() : 0;
    const unlock =
      names.length > 1 ? ['KMUNLOCK', names.length, ...names, owner] : ['KUNLOCK', key, owner];
    const plain = keptMs > 0 ? ['KEXTEND', key, owner, keptMs] : unlock;
    const final = [...unlock, 'FINAL', token];
    if (keptMs > 0) final.push('KEEP', holdMsMin);
    // A chosen owner may acquire the lock again, so its release can't be final.
    const answer = await this.nodes.request(isOwnerChosen ? plain : final, {
      key,
      limitMs: limit.limitMs,
      sinceMs: limit.sinceMs,
      sendByMs: limit.sendByMs,
      isBackground: limit.isBackground ?? false,
      lane: this.lane,
      spareLane: 'extensions',
      names,
      owner: this.chosenOwner,
      isRelease: true,
      fallback: isOwnerChosen ? undefined : plain,
      abandonsCopies: isOwnerChosen,
      trace: this.trace,
    });
    const { reply, isRepeated, isFinal, sentAtMs } = answer;
    // KEXTEND replies with the token.
    const wasHeld = typeof reply === 'number' && reply >= names.length;
    if (!isOwnerChosen) this.#noteEnd(isFinal);
    if (isFinal) {
      if (!wasHeld && token > 0) await this.#endLaterLease({ ...limit, sinceMs: sentAtMs });
      return wasHeld;
    }
    // Suppose that the lease expires, a rival holds the lock, and a delayed copy of the acquisition
    // then gets it. The release ends that second lease, and its reply says nothing about the first.
    if (wasHeld) return this.#mayBeGrantedAgain ? undefined : true;
    return isRepeated ? undefined : false;
  }

  /**
   * A leader may forget that the owner has ended, and a plain release doesn't tell it. So the
   * backlog looks at the lock if an older command of the lease may have run after the release.
   */
  #noteEnd(isFinal: boolean): void {
    const { trace } = this;
    const { backlog } = this.nodes;
    if (trace.links.length > 0) trace.onCopyEnd = () => backlog.add(this);
    else if (!isFinal && !this.#isEnded && trace.mayAcquire) backlog.add(this);
    this.#isEnded = true;
  }

  /** A token spares a later lease, which a restore or a delayed acquisition may have begun. */
  async #endLaterLease(limit: TimeLimit): Promise<void> {
    this.#finalToken = 0;
    await this.#unlock(limit).catch(() => this.nodes.backlog.add(this));
  }
}
