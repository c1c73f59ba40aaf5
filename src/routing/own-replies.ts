import {
  type KeyContext,
  type QueuedCommand,
  type SessionContext,
  type SessionPort,
  timeLimitReply,
} from '../commands/context.ts';
import type { ErrorReply, Reply } from '../resp/reply.ts';

/** Returns the context for commands that run on the client's node. */
export function sessionContextOf(
  { server, commands, meter }: KeyContext,
  session: SessionPort,
  within: KeyContext['within'] = 'nothing',
): SessionContext {
  return { session, caller: session, server, commands, meter, within };
}

/**
 * Returns the replies that only the client's node can compute, by position: PUBLISH returns the
 * number of subscribers on this node. Returns an error if that takes too long.
 */
export function findOwnReplies(
  partition: KeyContext,
  session: SessionPort,
  commands: readonly QueuedCommand[],
): readonly (Reply | undefined)[] | ErrorReply {
  if (!commands.some(({ command }) => command.runs === 'channel')) return NO_REPLIES;
  const context = sessionContextOf(partition, session);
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
