import { isIP } from 'node:net';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { isLoopback, splitAddress } from '../base/address.ts';
import type { ClusterNode, ClusterView } from '../commands/server/cluster-view.ts';
import type { ClientAddress } from '../commands/server/discovery.ts';
import { isUsable } from '../commands/server/node-state.ts';
import { hostNames } from '../dial/host-name.ts';
import type { RunningNode } from '../node/node.ts';
import * as stackExchange from '../workarounds/stackexchange-redis.ts';
import { checkMs } from './discovery.ts';
import { textOf } from './listener.ts';
import type { Server } from './server.ts';

/**
 * Sends the clients that would be slow to leave a stopped node to another one.
 *
 * @param reachedIds see `findSuccessor`
 * @returns the sessions that must stay open, and a promise that resolves once all are closing
 */
export function handOverClients(
  node: Pick<RunningNode, 'drain'>,
  server: Server,
  reachedIds: readonly number[],
): { readonly kept?: ReadonlySet<object>; readonly done?: Promise<void> } {
  const successor = findSuccessor(server.cluster, reachedIds);
  if (successor === undefined) return {};
  const kept = stackExchange.beginHandover(
    [...server.sessions.all()],
    (session) => spellingsOf(successor, server.discovery.addressOf(successor, session)),
    server.wallMicros(),
  );
  return kept.size === 0 ? {} : { kept, done: promptUntilGone(node, server) };
}

/**
 * Returns the node that clients should use instead of this one.
 *
 * @param reachedIds the node that has been reachable for longest comes first. In a rolling restart,
 *   clients may not have reconnected to the previous node yet
 */
export function findSuccessor(
  view: ClusterView,
  reachedIds: readonly number[],
): ClusterNode | undefined {
  return reachedIds
    .flatMap((id) => view.nodes().filter(({ nodeId }) => nodeId === id && id !== view.self))
    .find(({ state, role, clientPort }) => isUsable(state) && role === 'voter' && clientPort !== 0);
}

/** Returns the addresses under which a client may know a node. It starts no DNS lookup. */
export function spellingsOf(node: ClusterNode, { host, port }: ClientAddress): readonly string[] {
  const known = [host, splitAddress(node.peerAddress).host];
  const resolved = known.flatMap((name) => (isIP(name) === 0 ? hostNames.get(name).addresses : []));
  const local = isLoopback(host) ? ['localhost', '127.0.0.1'] : [];
  return [...new Set([...known, ...resolved, ...local])].map((each) => textOf(each, port));
}

async function promptUntilGone(node: Pick<RunningNode, 'drain'>, server: Server): Promise<void> {
  const startMs = performance.now();
  for (;;) {
    // The ports are closed, so the other nodes must not name this one as a leader meanwhile.
    await node.drain();
    const sessions = [...server.sessions.all()];
    if (!stackExchange.continueHandover(sessions, performance.now() - startMs)) return;
    await sleep(checkMs);
  }
}
