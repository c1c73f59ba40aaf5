import { NOTHING_WRITTEN } from '../commands/context.ts';
import type { Late, Run } from '../partition/recent-writes.ts';
import { ownError } from '../resp/reply.ts';
import type { PartitionContext } from './partition-map.ts';
import type { Request } from './request.ts';
import { commandsOf } from './work.ts';

/*
 * The leader's part of the rule for late commands (design/forwarding.md#late-commands): a late
 * request runs like any other, and is rolled back if it has changed something that was written
 * since its delay began. `routing/pauses.ts` decides which requests are late.
 */

/** Not `TRYAGAIN`: a library that repeats the command would make it look new. */
export const OVERTAKEN = ownError(
  'late',
  `LATE the command was delayed, and its key has been written since; ${NOTHING_WRITTEN}`,
);

/**
 * Returns whether a request that has just run has to be rolled back.
 *
 * @param firstEffect the position of its first effect in the turn
 */
export function isOvertaken(
  context: PartitionContext,
  request: Request,
  firstEffect: number,
): boolean {
  const { writes } = context.partition;
  if (!request.isLate || writes === undefined) return false;
  // A client that still waits for a lock or an item wants to follow the writes of others.
  if (request.mayWait && !request.isAbandoned) return false;
  return writes.isOvertaken(runOf(context, request, firstEffect), lateOf(request));
}

/** Records the writes of a request whose run counts, because they overtake late requests. */
export function noteRun(context: PartitionContext, request: Request, firstEffect: number): void {
  const { partition, keyspace } = context;
  if (partition.writes === undefined) return;
  const run = runOf(context, request, firstEffect);
  if (keyspace.effectCount > firstEffect) partition.writes.noteRun(run);
  request.ranIndex = run.index;
}

function runOf(context: PartitionContext, request: Request, firstEffect: number): Run {
  const { partition, keyspace } = context;
  const index = partition.raft.lastIndex + (keyspace.effectCount > 0 ? 1 : 0);
  const late = request.isLate ? lateOf(request) : undefined;
  return { firstEffect, index, commands: commandsOf(request.work), late };
}

function lateOf({ nodeId, work, delayIndex, isAbandoned }: Request): Late {
  const connection = `${nodeId} ${'caller' in work ? work.caller.peerAddress : ''}`;
  return { connection, sinceIndex: delayIndex, hasHungUp: isAbandoned };
}
