import { FatalAssertionError } from '../base/errors.ts';
import { TimeLimitExceeded, TrialOver } from '../base/meter.ts';
import type { Attempt } from '../commands/attempt.ts';
import { type Bug, NOTHING_WRITTEN } from '../commands/context.ts';
import { type ErrorReply, ownError } from '../resp/reply.ts';
import type { PartitionContext } from './partition-map.ts';
import type { Request } from './request.ts';

/*
 * If a bug in a command ended the leader, the client's node would repeat the request, and end the
 * next leader too. But a command changes only the uncommitted state, which the leader can give up.
 *
 * So the request is rolled back, and gets an error. That needs an undo record for each effect. If
 * the bug has interrupted a write, one is missing (`EffectRecorder.isIntact`). The leader then
 * drops its overlay, and builds it again from the effects of the other requests. Running those
 * requests again instead would let a client that repeats the bad request starve all others.
 */

/** Returns whether a command has thrown something other than the end of its time. */
export function isBug(thrown: unknown): boolean {
  return !(thrown instanceof TrialOver || thrown instanceof TimeLimitExceeded);
}

/** Limits the damage of a bug in a command or in an observer, on the leader of a partition. */
export class Containment {
  readonly #meta: PartitionContext;
  readonly #reply: ErrorReply;

  /** @param nodeId 0 on a single node */
  constructor(meta: PartitionContext, nodeId: number) {
    this.#meta = meta;
    this.#reply = ownError(
      'internal',
      `INTERNAL the request hit a bug in Fencepost; ${NOTHING_WRITTEN}. Please report it with ` +
        `the stack in the log of ${nodeId === 0 ? 'the server' : `node ${nodeId}`}`,
    );
  }

  /**
   * Undoes a request whose command has thrown, and returns its error.
   *
   * @param attempts none if the command has only checked its wait. A transaction also has one in
   *   partition 0, but a single script stays in the cache, as in Redis.
   */
  failRequest(
    context: PartitionContext,
    request: Request,
    thrown: unknown,
    ...attempts: readonly Attempt[]
  ): ErrorReply {
    this.#report(context, { source: 'command', command: request.command?.name ?? 'exec', thrown });
    for (const attempt of attempts) attempt.discard();
    this.#repair(context);
    return this.#reply;
  }

  /**
   * Removes all that an observer has added to the turn, such as half a dry run. It has no
   * attempt, because that would cost every request time.
   *
   * @param effectCount the number of effects in this turn before the observer began
   */
  failObserver(context: PartitionContext, thrown: unknown, effectCount: number): void {
    const { keyspace } = context;
    this.#report(context, { source: 'doctor', thrown });
    if (keyspace.effectCount > effectCount) keyspace.rebuild(effectCount);
    this.#repair(context);
  }

  /** Removes a write that was interrupted outside an attempt. */
  #repair(context: PartitionContext): void {
    for (const { keyspace } of [context, this.#meta]) if (!keyspace.isIntact) keyspace.rebuild();
  }

  /** Ends the interrupted command. Throws again if the bug has to end the process. */
  #report(context: PartitionContext, bug: Bug): void {
    const { server } = context;
    if (server.onBug === undefined || bug.thrown instanceof FatalAssertionError) throw bug.thrown;
    context.leave();
    this.#meta.leave();
    // Discards the reports that a trial has postponed.
    server.timeLimit.begin();
    server.onBug(bug);
  }
}
