import { type ErrorReply, ownError, type Reply } from '../resp/reply.ts';

/**
 * Why the outcome of a command is lost.
 *
 * - `dropped`: the command never took effect, and never will.
 * - `unknown`: the command may have taken effect, and the log can't show whether it did.
 * - `overdue`: like `unknown`, but the client has already waited long enough.
 * - `failed`: like `unknown`, but this node has stopped serving.
 */
export type Loss = 'dropped' | 'unknown' | 'overdue' | 'failed';

/** The reason, as clients see it, when a partition loses its leader. */
export const leaderLost = 'the leader was lost';

/**
 * Waits until a partition has committed an entry or confirmed a read. The partition calls exactly
 * one of the two methods, once.
 */
export interface Waiter {
  /** Whether it may be released early (design/consensus.md). */
  readonly isEarly?: boolean;
  readonly reply?: Reply;
  release(): void;
  lose(loss: Loss, reason: string): void;
}

export const NO_LEADER = ownError(
  'unavailable',
  'CLUSTERDOWN The partition of the key has no leader',
);

/** Returns the reply to a command that may or may not have taken effect. */
export function uncertain(reason: string): ErrorReply {
  return ownError('uncertain', `UNCERTAIN ${reason}; the command may or may not have taken effect`);
}

export function loseAll(waiters: readonly Waiter[], loss: Loss, reason: string): void {
  for (const waiter of waiters) waiter.lose(loss, reason);
}
