import { FatalAssertionError } from '../base/errors.ts';
import { TimeLimitExceeded, TrialOver } from '../base/meter.ts';
import { type Bug, NOTHING_WRITTEN } from '../commands/context.ts';
import { isNote } from '../doctor/note.ts';
import type { Savepoint } from '../keyspace/effect-recorder.ts';
import { type ErrorReply, ownError } from '../resp/reply.ts';
import type { PartitionContext } from './partition-map.ts';
import type { Request } from './request.ts';

/*
 * If a bug in a command ended the leader, the client's node would repeat the request, and end the
 * next leader too. But a command changes only the uncommitted state, which the leader can give up.
 *
 * So the request is rolled back, and gets an error. That needs an undo record for each effect. If
 * the bug has interrupted a write, one is missing (`EffectRecorder.isIntact`). The leader then
 * drops its uncommitted state, as when it steps down, and the other requests of the turn run again.
 */

/** Returns whether a command has thrown something other than the end of its time. */
export function isBug(thrown: unknown): boolean {
  return !(thrown instanceof TrialOver || thrown instanceof TimeLimitExceeded);
}

/** Limits the damage of a bug in a command or in the doctor, on the leader of a partition. */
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
   * Undoes a request whose command has thrown.
   *
   * @param metaSavepoint for a transaction. A single script stays in the cache, as in Redis.
   * @returns the error to withhold; undefined if the uncommitted state was dropped. The request
   *   then has its error already, because a dropped request would run again.
   */
  failRequest(
    context: PartitionContext,
    request: Request,
    thrown: unknown,
    savepoint: Savepoint,
    metaSavepoint?: Savepoint,
  ): ErrorReply | undefined {
    const meta = this.#meta;
    const isIntact = context.keyspace.isIntact && meta.keyspace.isIntact;
    const command = request.command?.name ?? 'exec';
    this.#report(context, { source: 'command', command, thrown, dropsState: !isIntact });
    if (isIntact) {
      context.keyspace.rollback(savepoint);
      if (metaSavepoint !== undefined) meta.keyspace.rollback(metaSavepoint);
      return this.#reply;
    }
    this.#drop(context);
    request.finish(this.#reply);
    return undefined;
  }

  /**
   * Handles a bug of the doctor on the leader. The doctor has no savepoint, because that would cost
   * every request time. It needs none as long as it has left nothing but complete notes.
   *
   * @param effectCount the number of effects in this turn before the doctor began
   * @returns false if the uncommitted state was dropped, so that the request has to run again
   */
  failDoctor(context: PartitionContext, thrown: unknown, effectCount: number): boolean {
    const { keyspace, doctor } = context;
    const hasOnlyNotes = keyspace.effects
      .slice(effectCount)
      .every((effect) => effect.kind === 'spublish' && isNote(effect));
    const isIntact = hasOnlyNotes && keyspace.isIntact && this.#meta.keyspace.isIntact;
    this.#report(context, { source: 'doctor', thrown, dropsState: !isIntact });
    if (isIntact) return true;
    // Otherwise, the doctor would fail at the same request again, which would never get its reply.
    doctor.isStopped = true;
    this.#drop(context);
    return false;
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

  /** Scripts and transactions also write to partition 0. */
  #drop(context: PartitionContext): void {
    for (const { partition, queue } of [context, this.#meta]) {
      if (!partition.ready) continue;
      partition.dropUncommitted();
      // A request may be parked because of a change that is now gone.
      queue.loseIfDeposed();
    }
  }
}
