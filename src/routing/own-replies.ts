import { type QueuedCommand, type SessionPort, timeLimitReply } from '../commands/context.ts';
import type { Execution } from '../execution/execution.ts';
import type { ErrorReply, Reply } from '../resp/reply.ts';

/**
 * Returns the replies that only the client's node can compute, by position: PUBLISH returns the
 * number of subscribers on this node. Returns an error if that takes too long.
 */
export function findOwnReplies(
  execution: Execution,
  session: SessionPort,
  commands: readonly QueuedCommand[],
): readonly (Reply | undefined)[] | ErrorReply {
  if (!commands.some(({ command }) => command.runs === 'channel')) return NO_REPLIES;
  const context = execution.sessionContext(session, 'nothing');
  context.server.timeLimit.begin();
  try {
    return commands.map(({ command, args }) =>
      command.runs === 'channel' ? command.localReply(context, args) : undefined,
    );
  } catch (thrown) {
    return timeLimitReply(thrown);
  }
}

const NO_REPLIES: readonly Reply[] = [];

/** Returns this node's own reply, unless it has none or the leader returned an error. */
export function chooseReply(own: Reply | undefined, reply: Reply): Reply {
  return own === undefined || reply.kind === 'error' ? reply : own;
}
