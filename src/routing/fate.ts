import { assertNever } from '../base/errors.ts';
import { noDataText } from '../commands/server/cluster-view.ts';
import type { Chain } from '../execution/chain.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import type { Request } from '../execution/request.ts';
import { leaderLost, NO_LEADER, uncertain } from '../partition/waiter.ts';
import { nodeOf } from '../raft/types.ts';
import { type ErrorReply, ownError, type Reply } from '../resp/reply.ts';
import { type RetryPolicy, retryPolicyOf } from './retry-policy.ts';

/** What became of an attempt to run a request, on this node or another, whose answer was lost. */
export type Fate =
  /** It took effect, or its reply is final for another reason. */
  | { readonly kind: 'ran'; readonly reply: Reply }
  /** It took no effect, and never will. `reply` is its answer, if that has arrived. */
  | { readonly kind: 'no-effect'; readonly reply: Reply | undefined }
  | { readonly kind: 'unknown' };

/** The reply of Redis to a client that waits for a list while the master changes. */
const UNBLOCKED = ownError(
  'uncertain',
  'UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)',
);

/**
 * Answers or repeats requests whose answers were lost. A request never runs again after a later one
 * of its connection that may have taken effect. Only idempotent writes may pass each other: such an
 * acquisition recognizes its own lease, whatever other locks were acquired after it.
 *
 * @param lost in the order in which they started
 */
export function settleLost(
  context: PartitionContext,
  lost: readonly (readonly [Request, Fate])[],
): void {
  const lastWrites = new Map<Chain | undefined, number>();
  const lastPlainWrites = new Map<Chain | undefined, number>();
  for (const [at, [{ chain, work }, { kind }]] of lost.entries()) {
    const { mutates, idempotent } = retryPolicyOf(work, context.commands);
    if (kind === 'no-effect' || !mutates) continue;
    lastWrites.set(chain, at);
    if (!idempotent) lastPlainWrites.set(chain, at);
  }
  for (const [at, [request, fate]] of lost.entries()) {
    const { mutates, idempotent } = retryPolicyOf(request.work, context.commands);
    const last = mutates && idempotent && fate.kind === 'unknown' ? lastPlainWrites : lastWrites;
    const isOvertaken = at < (last.get(request.chain) ?? 0);
    if (!request.isAnswered) settle(context, request, fate, { isOvertaken, idempotent, mutates });
  }
}

/**
 * Answers a request whose deadline has passed.
 *
 * @param mayHaveRun whether its current attempt may have taken effect
 */
export function timeOut(context: PartitionContext, request: Request, mayHaveRun: boolean): void {
  request.mayHaveRun ||= mayHaveRun;
  fail(context, request, 'no leader answered in time');
}

/** Answers with an error that no leader has counted. */
export function refuse({ server }: PartitionContext, request: Request, reply: ErrorReply): void {
  const { work } = request;
  // The dispatcher counts the error of a transaction.
  const isForClient = work.kind === 'command' && work.caller.peerAddress !== '';
  if (isForClient) server.observer.commandRefused(undefined, reply);
  request.finish(reply);
}

function settle(
  context: PartitionContext,
  request: Request,
  fate: Fate,
  { isOvertaken, idempotent, mutates }: RetryPolicy & { readonly isOvertaken: boolean },
): void {
  switch (fate.kind) {
    case 'ran':
      return request.finish(fate.reply);
    case 'no-effect':
      if (!isOvertaken) return request.queue();
      if (fate.reply !== undefined) return request.finish(fate.reply);
      return fail(context, request, leaderLost);
    case 'unknown':
      if (mutates && !request.mayHaveRun) request.addFirstStep(doubtError);
      request.mayHaveRun = true;
      if (idempotent && !isOvertaken) return request.queue();
      if (request.mayWait) return refuse(context, request, UNBLOCKED);
      return fail(context, request, leaderLost);
    default:
      return assertNever(fate);
  }
}

/**
 * Suppose that a lost attempt has acquired a lock, and the leader then drops the second attempt as
 * late. `LATE` would tell the client that it holds nothing, so every error becomes `UNCERTAIN`.
 */
function doubtError(reply: Reply, next: (reply: Reply) => void): void {
  const deniesEffect = reply.kind === 'error' && reply.reason !== 'uncertain';
  next(deniesEffect ? uncertain(leaderLost) : reply);
}

/** Answers with the error that says whether the request may have taken effect. */
function fail(context: PartitionContext, request: Request, reason: string): void {
  if (request.mayHaveRun && retryPolicyOf(request.work, context.commands).mutates) {
    return refuse(context, request, uncertain(reason));
  }
  const { self, configuration } = context.partition.raft;
  const hasData = configuration.voters.length > 0;
  refuse(
    context,
    request,
    hasData ? NO_LEADER : ownError('unavailable', `CLUSTERDOWN ${noDataText(nodeOf(self))}`),
  );
}
