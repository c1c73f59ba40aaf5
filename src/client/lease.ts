import { channel } from 'node:diagnostics_channel';
import { Unanswered } from './connection.ts';
import type { LossReason } from './errors.ts';
import { type LockInfo, lockInfoOf } from './lock-info.ts';
import { type Nodes, pause, type Wait } from './nodes.ts';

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
}

/** The reply to a command that acquired or extended the lease. */
export interface Confirmation {
  readonly kind: 'grant';
  readonly token: number;
  /** `performance.now()` just before the command was sent. */
  readonly sentAtMs: number;
}

/** The lock has other holders. */
export interface Refusal {
  readonly kind: 'refusal';
  readonly holder: LockInfo | null;
}

/** What subscribers of the diagnostics channels get. */
export interface LockEvent {
  readonly name: string;
  readonly owner: string;
  /** Missing for `wait`, because the client doesn't hold the lock yet. */
  readonly token?: number;
  /** How long the step took; for `lose` and `release`, how long the lock was held. */
  readonly durationMs?: number;
  /** Only for `lose`. */
  readonly reason?: LossReason;
}

/** Channels of `node:diagnostics_channel`, from which any metrics library can read. */
const channels = {
  wait: channel('fencepost:wait'),
  acquire: channel('fencepost:acquire'),
  extend: channel('fencepost:extend'),
  lose: channel('fencepost:lose'),
  release: channel('fencepost:release'),
};

export function publish(kind: keyof typeof channels, event: LockEvent): void {
  channels[kind].publish(event);
}

/**
 * The holder trusts a lease only for this fraction of its time to live, to allow for clock drift.
 */
const trustedFraction = 0.9;

/** The minimum time to wait for the first reply when acquiring a lock. */
const firstReplyMsMin = 1_000;

/**
 * While a client waits, it asks again after a third of the time to live, but within these limits.
 * If the reply to a grant was lost, it thereby finds out before the lease expires.
 */
const askAgainMs = { min: 500, max: 5_000 };

/** After a failover, all nodes reply again within this time. */
const failoverGraceMs = 200;

/** How long before the end of a wait the client asks for the last time. */
const lastAttemptMs = 100;

/** The server needs a finite time. A client that waits for longer than a day queues again. */
const queueMsMax = 86_400_000;

/** One lease, which may span several locks, and the commands to acquire, extend and release it. */
export class Lease {
  readonly options: LeaseOptions;
  readonly #nodes: Nodes;
  /** The lease was released, or the client gave up acquiring it. */
  #isOver = false;
  /** The end of the minimum hold. It is 0 until the grant, so a failed attempt keeps no lock. */
  #keptUntilMs = 0;
  /** With a generated owner, connections stay open instead, so that a late grant is released. */
  readonly #unanswered: Unanswered | undefined;

  constructor(nodes: Nodes, options: LeaseOptions) {
    this.#unanswered = options.isOwnerChosen ? new Unanswered() : undefined;
    this.#nodes = nodes;
    this.options = options;
  }

  /** Returns how much longer a grant can be trusted; 0 if no longer. */
  trustedMs({ sentAtMs }: Confirmation): number {
    return Math.max(0, sentAtMs + this.options.ttlMs * trustedFraction - performance.now());
  }

  /**
   * Acquires the lock within `waitMs`.
   *
   * While another owner holds it, a second connection waits in the server's queue. That only wakes
   * the client up, because a reply can be lost, or be read long after it was sent. What counts is
   * the reply to another `KLOCK`, which returns the same lease if the owner already has it.
   *
   * @throws the reason of `signal`, or the errors of `Nodes.request` if no node ever replied
   */
  async acquire(waitMs: number, signal?: AbortSignal): Promise<Confirmation | Refusal> {
    const { names, owner, ttlMs, holdMsMin } = this.options;
    const endMs = performance.now() + (waitMs > 0 ? waitMs : this.#nodes.replyMsMax);
    let refusal: Refusal | undefined;
    let wait: Wait | undefined;
    let isSettled = false;
    // The first request may have to connect, whatever `waitMs` is.
    let limitMsMin = Math.min(firstReplyMsMin, this.#nodes.replyMsMax);
    try {
      while (refusal === undefined || endMs > performance.now()) {
        const limitMs = Math.max(endMs - performance.now(), limitMsMin);
        limitMsMin = 0;
        const answer = await this.#ask(limitMs, wait, signal);
        isSettled = answer.kind === 'grant' ? this.trustedMs(answer) > 0 : waitMs === 0;
        if (isSettled && answer.kind === 'grant') this.#keptUntilMs = performance.now() + holdMsMin;
        if (isSettled) return answer;
        // If the reply to a grant came too late, ask again at once. Otherwise, wait in the queue.
        if (answer.kind === 'grant') continue;
        refusal = answer;
        // During a failover, no node replies. Leave the queue only if just this node doesn't.
        let leftMs = endMs - performance.now();
        if (leftMs <= 0) break;
        if (wait?.isLost) await pause(Math.min(failoverGraceMs, leftMs), wait.ended, signal);
        leftMs = endMs - performance.now();
        if (wait === undefined || wait.isLost) {
          wait?.cancel();
          if (wait === undefined) publish('wait', { name: names[0], owner });
          wait = this.#queue(leftMs);
        }
        const askMs = Math.max(askAgainMs.min, Math.min(ttlMs / 3, askAgainMs.max));
        const lastMs = leftMs > 2 * lastAttemptMs ? leftMs - lastAttemptMs : leftMs;
        await pause(Math.min(askMs, lastMs), wait.ended, signal);
      }
      return refusal;
    } catch (failure) {
      // Without a reply to the last request, the previous one still explains the timeout.
      if (refusal !== undefined && endMs <= performance.now()) return refusal;
      throw failure;
    } finally {
      wait?.cancel();
      // The server may just have granted the lock, or still do so.
      if (!isSettled) this.release().catch(() => undefined);
    }
  }

  /**
   * Extends the lease.
   *
   * @returns undefined if it is no longer held
   */
  async extend({ token }: Confirmation, limitMs: number): Promise<Confirmation | undefined> {
    const { names, owner, ttlMs } = this.options;
    const patienceMs = Math.min(ttlMs / 6, 1_000);
    const options = { limitMs, patienceMs, unanswered: this.#unanswered };
    const leaseMs = Math.max(ttlMs, this.#keptMs());
    const answers = await Promise.all(
      names.map((key) =>
        this.#nodes.request(['KEXTEND', key, owner, leaseMs], { key, ...options }),
      ),
    );
    if (answers.some(({ reply }) => typeof reply !== 'number')) return undefined;
    // With another token, the lease was lost, and the same owner has acquired the lock again.
    if (Math.max(...answers.map(({ reply }) => Number(reply))) !== token) return undefined;
    return { kind: 'grant', token, sentAtMs: Math.min(...answers.map(({ sentAtMs }) => sentAtMs)) };
  }

  /**
   * Releases the lease, or lets it expire at the end of its minimum hold.
   *
   * @returns whether the lease was still held; undefined if unknown, because a reply was lost
   */
  async release(): Promise<boolean | undefined> {
    this.#isOver = true;
    const keptMs = this.#keptMs();
    if (keptMs > 0) return await this.#expireAfter(keptMs);
    const { names, owner, isOwnerChosen } = this.options;
    const [key] = names;
    const isGroup = names.length > 1;
    const args = isGroup ? ['KMUNLOCK', names.length, ...names, owner] : ['KUNLOCK', key, owner];
    const unanswered = this.#unanswered;
    // The write that has overtaken a late release may be a new lease of a chosen owner.
    const answer = await this.#nodes
      .request(args, {
        key,
        limitMs: this.#nodes.replyMsMax,
        unanswered,
        failsIfLate: isOwnerChosen,
      })
      .finally(() => unanswered?.abandon());
    if (answer.reply === names.length) return true;
    return answer.isRepeated ? undefined : false;
  }

  /** Returns the rest of the minimum hold, which is negative after its end. */
  #keptMs(): number {
    return Math.ceil(this.#keptUntilMs - performance.now());
  }

  async #expireAfter(leaseMs: number): Promise<boolean | undefined> {
    const { names, owner } = this.options;
    const options = { key: names[0], limitMs: this.#nodes.replyMsMax };
    const answer = await this.#nodes.request(['KEXTEND', names[0], owner, leaseMs], options);
    if (typeof answer.reply === 'number') return true;
    return answer.isRepeated ? undefined : false;
  }

  async #ask(limitMs: number, wait?: Wait, signal?: AbortSignal): Promise<Confirmation | Refusal> {
    const { names } = this.options;
    const [key] = names;
    const isGroup = names.length > 1;
    const { reply, sentAtMs } = await this.#nodes.request(
      isGroup ? this.#lockCommand() : this.#lockCommand('GET'),
      {
        key,
        limitMs,
        signal,
        first: wait?.node,
        unanswered: this.#unanswered,
        // A node that was suspended may grant the lock when it resumes.
        onFurtherReply: () => {
          if (this.#isOver) this.release().catch(() => undefined);
        },
      },
    );
    if (isGroup && reply === null) {
      const lookUps = names.map((name) => findLock(this.#nodes, name, limitMs).catch(() => null));
      const holder = (await Promise.all(lookUps)).find((info) => info !== null) ?? null;
      return { kind: 'refusal', holder };
    }
    if (!isGroup && typeof reply !== 'number') {
      return { kind: 'refusal', holder: lockInfoOf(reply, key) };
    }
    // All tokens come from one counter, so the largest one is valid for all these locks.
    return { kind: 'grant', token: Math.max(...[reply].flat().map(Number)), sentAtMs };
  }

  /** Joins the server's queue for the lock. */
  #queue(waitMs: number): Wait {
    const command = this.#lockCommand('WAIT', Math.ceil(Math.min(waitMs, queueMsMax)));
    return this.#nodes.wait(command, this.options.names[0]);
  }

  #lockCommand(...more: readonly (string | number)[]): readonly (string | number)[] {
    const { names, owner, ttlMs, holdMsMin, mode } = this.options;
    const start = names.length > 1 ? ['KMLOCK', names.length, ...names] : ['KLOCK', ...names];
    // The first lease covers the minimum hold, which therefore survives a crash of this process.
    return [...start, owner, Math.max(ttlMs, holdMsMin), ...mode, ...more];
  }
}

/** Returns the holders of a lock; null if it is free. */
export async function findLock(
  nodes: Nodes,
  name: string,
  limitMs = nodes.replyMsMax,
): Promise<LockInfo | null> {
  const { reply } = await nodes.request(['KGET', name], { key: name, limitMs });
  return lockInfoOf(reply, name);
}
