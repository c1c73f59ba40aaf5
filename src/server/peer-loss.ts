import { type SessionPort, subscriptionCount } from '../commands/context.ts';
import type { ClusterView } from '../commands/server/cluster-view.ts';
import { configurationChannel, isStackExchange } from '../commands/server/presentation.ts';
import { bulk } from '../resp/reply.ts';

/**
 * When to announce a loss. The library ignores a message during a check of its addresses, which
 * takes up to five seconds, and that check may have begun before the node failed.
 */
export const announceDelaysMs: readonly number[] = [0, 10_000, 20_000];

/**
 * Tells StackExchange.Redis to check its addresses again when this node loses a peer. Of several
 * standalone servers, the library uses only one. If that one freezes or its machine fails, the
 * library eventually drops the connection, but never chooses another server without this message.
 */
export class PeerLossAnnouncer {
  #aliveIds: ReadonlySet<number> = new Set();
  /** The monotonic times of the remaining announcements, the earliest first. */
  #dueMs: readonly number[] = [];

  check(view: ClusterView, sessions: Iterable<SessionPort>, nowMs: number): void {
    const nodes = view.nodes().filter(({ alive }) => alive);
    const aliveIds = new Set(nodes.map(({ nodeId }) => nodeId));
    if ([...this.#aliveIds].some((nodeId) => !aliveIds.has(nodeId))) {
      this.#dueMs = announceDelaysMs.map((delayMs) => nowMs + delayMs);
    }
    this.#aliveIds = aliveIds;
    if (nowMs < (this.#dueMs[0] ?? Number.POSITIVE_INFINITY)) return;
    // The library's check reads a key. During an election, this node could seem too slow as well.
    if (!view.groups().every(({ leader }) => aliveIds.has(leader))) return;
    this.#dueMs = this.#dueMs.filter((dueMs) => dueMs > nowMs);
    for (const session of sessions) if (isListening(session)) announceTo(session);
  }
}

/** With RESP3, some versions handle the message without having subscribed. */
function isListening(session: SessionPort): boolean {
  if (session.channels.has(configurationChannel)) return true;
  return isStackExchange(session) && (session.protocol === 3 || subscriptionCount(session) > 0);
}

/** With the option `channelPrefix`, some versions expect the prefix and others don't. */
function announceTo(session: SessionPort): void {
  const subscribed = [...session.channels].filter((name) => name.endsWith(configurationChannel));
  for (const channel of new Set([configurationChannel, ...subscribed])) {
    session.push({ kind: 'push', items: ['message', channel, '*'].map(bulk) });
  }
}
