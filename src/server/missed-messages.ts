import type { ByteString } from '../base/byte-string.ts';
import type { Session } from '../commands/connection/session.ts';
import { type SessionPort, subscriptionCount } from '../commands/context.ts';
import type { Connection } from '../connection/connection.ts';
import * as stackExchange from '../workarounds/stackexchange-redis.ts';

/** Returns whether the client waits for messages or invalidations, which come from the log. */
export function listensToLog(session: SessionPort): boolean {
  const own = stackExchange.announcementChannelsOf(session);
  return subscriptionCount(session) > own.length || session.tracking !== undefined;
}

export interface ListenerFilter {
  /** A Unix time. */
  readonly connectedByMs: number;
  /** Empty for all listeners. */
  readonly channels: readonly ByteString[];
}

/**
 * Closes the connections that have missed a message. Redis never skips a message on an open
 * connection, so a waiter that has missed a release would sleep on a free lock. After a close, its
 * library subscribes and tries the lock again.
 */
export class MissedMessages {
  readonly #registry: { all(): Iterable<Session<Connection>> };
  /** Sets of sessions, so that a flood of dropped messages visits each subscriber only once. */
  readonly #groups = new Set<Iterable<SessionPort>>();

  constructor(registry: { all(): Iterable<Session<Connection>> }) {
    this.#registry = registry;
  }

  /** Closes these sessions at the next `check`. */
  add(sessions: Iterable<SessionPort>): void {
    this.#groups.add(sessions);
  }

  /**
   * Closes all listeners, or only some, and returns their number. That happens at the next `check`,
   * so that a tracking client first gets the invalidation of all keys.
   */
  closeAll(only?: ListenerFilter): number {
    const channels = new Set(only?.channels);
    const listeners = [...this.#registry.all()].filter((session) => {
      if (only !== undefined && session.connectedAtMs > only.connectedByMs) return false;
      if (channels.size === 0) return listensToLog(session);
      return [...session.channels].some((channel) => channels.has(channel));
    });
    this.add(listeners);
    return listeners.length;
  }

  check(): void {
    if (this.#groups.size === 0) return;
    const missed = new Set([...this.#groups].flatMap((sessions) => [...sessions]));
    this.#groups.clear();
    const holders: SessionPort[] = [];
    for (const session of this.#registry.all()) {
      if (!missed.has(session)) continue;
      // Closing would cost the holder of a SESSION lock that lock, so it waits for the release.
      if (session.connection.holdsLocks) holders.push(session);
      else session.connection.closeAfterReply();
    }
    if (holders.length > 0) this.add(holders);
  }
}
