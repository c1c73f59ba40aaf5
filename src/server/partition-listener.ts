import type { Logger } from 'pino';
import type { PartitionListener } from '../partition/partition.ts';
import type { AuditLog } from '../telemetry/audit-log.ts';
import type { ListenerFilter } from './missed-messages.ts';
import { keyEventFlagsOf } from './node-settings.ts';
import type { Server } from './server.ts';

/** Passes the committed changes of a node's partitions to its server. */
export function listenerOf(server: Server, log: Logger, audit?: AuditLog): PartitionListener {
  const { subscriptions, tracking, users, settings } = server;
  return {
    onPublish: ({ kind, channel, message }) =>
      subscriptions.deliver(channel, message, kind === 'publish' ? 'global' : 'shard'),
    hasSubscribers: () => !subscriptions.isEmpty,
    onSkip: () => closeListeners(server, log),
    onTerm: () => subscriptions.wakeAll(),
    keyEventFlags: keyEventFlagsOf(settings),
    invalidations: tracking,
    onMetaChange: (committed) => users.follow(committed),
    onLockEvent: audit && ((key, event) => audit.add(key, event)),
  };
}

export function closeListeners(server: Server, log: Logger, only?: ListenerFilter): void {
  const count = server.missedMessages.closeAll(only);
  if (count === 0) return;
  log.warn({ count }, 'this node was away; closing the subscribers that may have missed messages');
}
