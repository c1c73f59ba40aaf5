import { type ErrorReply, error, type Reply } from '../resp/reply.ts';

/**
 * Why the outcome of a command is lost.
 *
 * - `dropped`: the command never took effect, and never will.
 * - `unknown`: the command may have taken effect, and the log can't show whether it did.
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

/**
 * The position of a request in the queue of a key: the term and the order in which a leader first
 * queued it. The next leader restores the order of the queue from these tickets.
 */
export interface Ticket {
  readonly term: number;
  readonly sequence: number;
  /** The log time at which the first leader queued the request. */
  readonly sinceMs: number;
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

export function loseAll(outcomes: readonly Waiter[], loss: Loss, reason: string): void {
  for (const outcome of outcomes) outcome.lose(loss, reason);
}
