import { splitAddress } from '../base/address.ts';
import { type SessionPort, subscriptionCount } from '../commands/context.ts';
import type { ClusterView } from '../commands/server/cluster-view.ts';
import { isReachable } from '../commands/server/node-state.ts';
import { configurationChannel, isStackExchange } from '../commands/server/presentation.ts';
import { bulk } from '../resp/reply.ts';

/**
 * When to announce a loss. The library ignores a message during a check of its addresses, which
 * takes up to five seconds, and that check may have begun before the node failed.
 */
export const announceDelaysMs: readonly number[] = [0, 10_000, 20_000];

/**
 * Prompts StackExchange.Redis to check its addresses again when this node loses a peer. Of several
 * standalone servers, the library uses only one. If that one freezes or its machine fails, the
 * library eventually drops the connection, but never chooses another server without this message.
 */
export class PeerLossAnnouncer {
  #reachedIds: ReadonlySet<number> = new Set();
  /** The monotonic times of the remaining announcements, the earliest first. */
  #dueMs: readonly number[] = [];
  /** Until this monotonic time, connections with a staged role cause further announcements. */
  #stagedUntilMs = 0;

  check(view: ClusterView, sessions: Iterable<SessionPort>, now: Times): void {
    const { monotonicMs: nowMs } = now;
    const nodes = view.nodes().filter(({ state }) => isReachable(state));
    const reachedIds = new Set(nodes.map(({ nodeId }) => nodeId));
    if ([...this.#reachedIds].some((nodeId) => !reachedIds.has(nodeId))) {
      this.#dueMs = announceDelaysMs.map((delayMs) => nowMs + delayMs);
    }
    this.#reachedIds = reachedIds;
    // The library's check reads a key. During an election, this node could seem too slow as well.
    const isDue =
      nowMs >= (this.#dueMs[0] ?? Number.POSITIVE_INFINITY) &&
      view.groups().every(({ isServed }) => isServed);
    if (isDue) {
      this.#dueMs = this.#dueMs.filter((dueMs) => dueMs > nowMs);
      this.#stagedUntilMs = nowMs + stagingMsMax;
      const all = [...sessions];
      for (const session of all) if (isListening(session)) announceTo(session);
      stageReplicas(all.filter(neverReconsiders), now);
    } else if (this.#stagedUntilMs > 0) {
      const affected = [...sessions].filter(neverReconsiders);
      if (nowMs >= this.#stagedUntilMs) {
        // Without an announcement after it, a later check would keep the role for a minute.
        for (const each of affected) if (each.stagedRole === 'slave') each.stagedRole = undefined;
        this.#stagedUntilMs = 0;
      }
      if (!affected.some(({ stagedRole }) => stagedRole === 'master')) return;
      for (const session of affected) if (isListening(session)) announceTo(session);
    }
  }
}

interface Times {
  readonly monotonicMs: number;
  readonly wallMicros: number;
}

/** Two checks of the library, each of which may wait five seconds for the failed node. */
const stagingMsMax = 15_000;

/** A connection that has used no key for this long probably isn't the library's choice. */
export const unusedMs = 60_000;

/**
 * Because of a bug (StackExchange.Redis#2951), three releases never use a master that they have
 * once passed over, unless they have seen it as a replica since. So their unused connections get
 * the role `slave` in one check, and `master` in the next.
 */
function neverReconsiders({ name, clientLibraryVersion }: SessionPort): boolean {
  const version = clientLibraryVersion || name.split('(SE.Redis-v')[1] || '';
  return /^2\.(8\.58|9\.11|9\.17)\b/.test(version);
}

/** Skips clients that no announcement reaches. With RESP2, it arrives on a second connection. */
function stageReplicas(sessions: readonly SessionPort[], { wallMicros }: Times): void {
  const clientOf = ({ peerAddress, name }: SessionPort): string =>
    `${splitAddress(peerAddress).host} ${name}`;
  const isReached = ({ protocol, channels }: SessionPort): boolean =>
    protocol === 3 || [...channels].some((name) => name.endsWith(configurationChannel));
  const reached = new Set(sessions.filter(isReached).map(clientOf));
  for (const session of sessions) {
    const isForData = session.handshake === 'StackExchange.Redis' && session.authenticated;
    const isUnused = wallMicros - session.usedKeysAtMicros > 1_000 * unusedMs;
    if (isForData && isUnused && reached.has(clientOf(session))) session.stagedRole ??= 'slave';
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
    session.connection.push({ kind: 'push', items: ['message', channel, '*'].map(bulk) });
  }
}
