import type { Ticket } from '../execution/forwarding-protocol.ts';
import { type ErrorReply, error, type Reply } from '../resp/reply.ts';

/**
 * Why the outcome of a command is lost.
 *
 * - `dropped`: the command never took effect, and never will.
 * - `unknown`: another leader may or may not commit its entry.
 * - `late`: like `unknown`, but the client has already waited long enough.
 * - `failed`: like `unknown`, but this node has stopped serving.
 */
export type Loss = 'dropped' | 'unknown' | 'late' | 'failed';

/** The reason, as clients see it, when a partition loses its leader. */
export const leaderLost = 'the leader was lost';

/** Waits until a partition has committed an entry or confirmed a read. */
export interface Waiter {
  /** Whether it may be released early (design/consensus.md). */
  readonly isEarly?: boolean;
  release(): void;
  lose(loss: Loss, reason: string): void;
}

export const NO_LEADER = error('CLUSTERDOWN The partition of the key has no leader');

/** Returns the reply to a command that may or may not have taken effect. */
export function uncertain(reason: string): ErrorReply {
  return error(`UNCERTAIN ${reason}; the command may or may not have taken effect`);
}

/** Controls the wait of a command for its keys to change. */
export interface WaitControl {
  /**
   * Ends the wait as if its time were over. The client still gets a lock or an element that the
   * leader has already given to it.
   *
   * @param reply replaces nil
   * @returns false if the wait has ended or is already ending
   */
  end(reply?: Reply): boolean;
  /** Called if the reply can't be written. Releases the lock that the command may have acquired. */
  cancel(): void;
}

/**
 * The reply to a command. It is known as soon as the command has run, and ready once nothing that
 * the command read or wrote can be lost. Sessions write replies in the order of their requests.
 */
export class Outcome implements Waiter {
  isEarly = false;
  /**
   * The estimated time to store the changes. Includes the run time if the command was queued or
   * forwarded and did substantial work.
   */
  micros = 0;
  /** Set while the command waits for its keys to change. */
  ticket: Ticket | undefined;
  /** Set in the client's session if the command may wait for its keys to change. */
  wait: WaitControl | undefined;
  /** The memory that the session accounts for while this outcome is pending. */
  heldBytes = 0;
  #reply: Reply;
  #waitCount: number;
  #onReady: (() => void) | undefined;
  #onLoss: ((loss: Loss, reason: string) => void) | undefined;
  #lost = false;

  /**
   * @param waitCount the number of `release` calls that make it ready: one per partition involved
   */
  constructor(reply: Reply, waitCount = 0) {
    this.#reply = reply;
    this.#waitCount = waitCount;
  }

  get ready(): boolean {
    return this.#waitCount === 0;
  }

  /** The reply. It may still change until the outcome is ready. */
  get reply(): Reply {
    return this.#reply;
  }

  /** Calls `listener` once, when the outcome becomes ready. */
  onReady(listener: () => void): void {
    this.#onReady = listener;
  }

  /** Lets `listener` decide what happens if the outcome is lost. The default reply is UNCERTAIN. */
  onLoss(listener: (loss: Loss, reason: string) => void): void {
    this.#onLoss = listener;
  }

  release(): void {
    if (this.#waitCount === 0) return;
    this.#waitCount -= 1;
    if (this.#waitCount === 0) this.#becomeReady();
  }

  /** Replaces the reply. The outcome becomes ready immediately. */
  replace(reply: Reply): void {
    if (this.#waitCount === 0) return;
    this.#reply = reply;
    this.#waitCount = 0;
    this.#becomeReady();
  }

  /** Sets the reply of a command that has waited. The next `release` makes the outcome ready. */
  settle(reply: Reply): void {
    this.ticket = undefined;
    this.#reply = reply;
  }

  lose(loss: Loss, reason: string): void {
    if (this.#waitCount === 0 || this.#lost) return;
    this.#lost = true;
    if (this.#onLoss === undefined) this.replace(uncertain(reason));
    else this.#onLoss(loss, reason);
  }

  #becomeReady(): void {
    const listener = this.#onReady;
    this.#onReady = undefined;
    listener?.();
  }
}

/**
 * Returns an equivalent outcome that also calls `listener` when the outcome becomes ready. An
 * outcome itself can have only one listener.
 */
export function withListener(outcome: Outcome, listener: (reply: Reply) => void): Outcome {
  const copy = new Outcome(outcome.reply, 1);
  copy.wait = outcome.wait;
  outcome.onReady(() => {
    copy.replace(outcome.reply);
    listener(outcome.reply);
  });
  return copy;
}

/**
 * Returns a waiter for a command that ran in several partitions. If one of them drops the command,
 * the others may still have committed it.
 */
export function reportDroppedAsUnknown(outcome: Outcome): Waiter {
  return {
    release: () => outcome.release(),
    lose: (loss, reason) => outcome.lose(loss === 'dropped' ? 'unknown' : loss, reason),
  };
}

/** Outcomes that started waiting at the same time. */
interface Waiting {
  readonly sinceMs: number;
  readonly outcomes: readonly Waiter[];
}

/** The outcomes of a turn that has ended, and the entry and read round that they wait for. */
interface Held extends Waiting {
  readonly index: number;
  readonly readId: number | undefined;
  /** Whether some of the outcomes may be released early. */
  readonly isEarly: boolean;
}

/**
 * The waiting outcomes of one partition: those of the current turn, and those of earlier turns that
 * wait for a commit or a read round. They are released or lost in the order of their commands.
 */
export class HeldOutcomes {
  #turn: Waiter[] = [];
  /**
   * Earlier outcomes of the current turn, which stays open until the disk can write its effects.
   */
  #open: Waiting[] = [];
  #held: Held[] = [];
  #isTurnEarly = false;
  /** The latest confirmed read round. Ids increase, and rounds are confirmed in order. */
  #confirmedReadId = 0;
  /** The latest entry with outcomes that were released early. */
  #earlyIndex = 0;

  get count(): number {
    const waiting: readonly Waiting[] = [...this.#held, ...this.#open];
    return waiting.reduce((count, { outcomes }) => count + outcomes.length, this.#turn.length);
  }

  get turnIsEmpty(): boolean {
    return this.#turn.length === 0 && this.#open.length === 0;
  }

  /** Whether an outcome of the current turn may be released early. */
  get isTurnEarly(): boolean {
    return this.#isTurnEarly;
  }

  add(outcome: Waiter): void {
    this.#turn.push(outcome);
    this.#isTurnEarly ||= outcome.isEarly === true;
  }

  /** Keeps the turn open because the disk is busy. From now on, its outcomes count as waiting. */
  keepOpen(sinceMs: number): void {
    if (this.#turn.length === 0) return;
    this.#open.push({ sinceMs, outcomes: this.#turn });
    this.#turn = [];
  }

  /** Ends the turn. Its outcomes wait for the entry at `index`, and for the read round, if any. */
  seal({ sinceMs: nowMs, index, readId, isEarly }: Omit<Held, 'outcomes'>): void {
    this.keepOpen(nowMs);
    for (const { sinceMs, outcomes } of this.#open) {
      this.#held.push({ sinceMs, outcomes, index, readId, isEarly });
    }
    this.#open = [];
    this.#isTurnEarly = false;
  }

  /** Adds an outcome that waits only for the entry at `index`. */
  addAt(index: number, outcome: Waiter, sinceMs: number): void {
    this.#held.push({ index, readId: undefined, sinceMs, isEarly: false, outcomes: [outcome] });
  }

  /** Removes and returns the outcomes of the current turn. */
  takeTurn(): readonly Waiter[] {
    const outcomes = [...this.#open.flatMap((waiting) => waiting.outcomes), ...this.#turn];
    this.#open = [];
    this.#turn = [];
    this.#isTurnEarly = false;
    return outcomes;
  }

  confirmRead(id: number): void {
    if (id > this.#confirmedReadId) this.#confirmedReadId = id;
  }

  /** Releases the outcomes whose entry is applied and whose read round is confirmed. */
  release(appliedIndex: number): void {
    while (this.#held.length > 0) {
      const held = this.#held[0];
      if (held === undefined || held.index > appliedIndex) return;
      if (held.readId !== undefined && held.readId > this.#confirmedReadId) return;
      this.#held.shift();
      for (const outcome of held.outcomes) outcome.release();
    }
  }

  /**
   * Releases the early outcomes whose entry a majority has written and whose read round is
   * confirmed. The others keep waiting.
   */
  releaseEarly(writtenIndex: number): void {
    for (const [at, held] of this.#held.entries()) {
      if (held.index > writtenIndex) return;
      if (!held.isEarly || (held.readId ?? 0) > this.#confirmedReadId) continue;
      this.#earlyIndex = held.index;
      const outcomes = held.outcomes.filter((outcome) => outcome.isEarly !== true);
      this.#held[at] = { ...held, isEarly: false, outcomes };
      for (const outcome of held.outcomes) if (outcome.isEarly === true) outcome.release();
    }
  }

  /**
   * Marks the outcomes of all earlier turns as lost. A turn that waits for a read round wrote
   * nothing, so its commands can run again: its outcomes are `dropped` instead of `unknown`. But
   * they must not run after a later command of the same client that has already got an early reply.
   */
  loseEarlier(loss: 'unknown' | 'failed', reason: string): void {
    const held = this.#held;
    this.#held = [];
    for (const { outcomes, readId, index } of held) {
      const mayRepeat = readId !== undefined && index >= this.#earlyIndex;
      loseAll(outcomes, loss === 'unknown' && mayRepeat ? 'dropped' : loss, reason);
    }
  }

  /**
   * Marks the replies that wait for a cancelled read round as lost. They are `dropped`, because
   * their commands wrote nothing.
   */
  loseRead(id: number, reason: string): void {
    const lost = this.#held.filter(({ readId }) => readId === id);
    if (lost.length === 0) return;
    this.#held = this.#held.filter(({ readId }) => readId !== id);
    for (const { outcomes } of lost) loseAll(outcomes, 'dropped', reason);
  }

  /** Marks the outcomes that have been waiting since before `beforeMs` as lost. */
  loseOld(beforeMs: number, reason: string): void {
    for (const waiting of [this.#held, this.#open]) {
      while (waiting[0] !== undefined && waiting[0].sinceMs < beforeMs) {
        loseAll(waiting.shift()?.outcomes ?? [], 'late', reason);
      }
    }
  }
}

export function loseAll(outcomes: readonly Waiter[], loss: Loss, reason: string): void {
  for (const outcome of outcomes) outcome.lose(loss, reason);
}
