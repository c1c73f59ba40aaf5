import { limits } from '../../base/limits.ts';
import { type ErrorReply, error, NONE, OK, ownError, type Reply } from '../../resp/reply.ts';
import { type Command, NO_KEYS } from '../command.ts';

/** Redis' name for a context in which each command must have exactly one reply. */
const IN_TRANSACTION = error("ERR MONITOR isn't allowed for DENY BLOCKING client");

const TOO_MANY = ownError(
  'count',
  `ERR at most ${limits.monitorCountMax} clients can monitor a node at the same time`,
);

/** redis.io/commands/monitor */
export const monitor: Command = {
  name: 'monitor',
  arity: 1,
  flags: ['admin', 'noscript', 'loading', 'stale'],
  keys: NO_KEYS,
  group: 'server',
  since: '1.0.0',
  summary: "Streams every command that this node's clients send. Use RESET to stop.",
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute: ({ session, server, within }): Reply => {
    const { monitors } = server.observer;
    if (within === 'transaction') return IN_TRANSACTION;
    // As in Redis, there is no reply if the client is already monitoring.
    if (monitors.has(session)) return NONE;
    if (monitors.count >= limits.monitorCountMax) return TOO_MANY;
    monitors.add(session);
    return OK;
  },
};

const NOT_FOR_MONITORS = error("ERR Replica can't interact with the keyspace");

/** Returns the error for a command that Redis refuses to run for a monitoring client. */
export function refuseMonitor({ flags, runs }: Command): ErrorReply | undefined {
  const usesKeys = runs === 'keys' || runs === 'channel';
  const isRefused = usesKeys || flags.includes('write') || flags.includes('readonly');
  return isRefused ? NOT_FOR_MONITORS : undefined;
}
