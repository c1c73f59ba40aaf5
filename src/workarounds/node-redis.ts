import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { bulk } from '../resp/reply.ts';
import type { LibrarySession, Mute } from './library.ts';

/*
 * Versions: node-redis from 5 as a Sentinel client, and from 6 as a cluster client.
 * Shown by: compat/discovery/discovery.foreign.test.ts
 * Tested in: test/server/discovery.test.ts
 */

/**
 * As a Sentinel client, node-redis subscribes to this pattern, which lacks the `+`. With Redis, it
 * learns of a new master through other events, which nodes don't send.
 */
const switchPattern = 'switch-master';

/** Repeats a message of `+switch-master` on the pattern that node-redis subscribes to. */
export function repeatSwitch(session: LibrarySession, message: ByteString): void {
  if (!session.patterns.has(switchPattern)) return;
  const items = ['pmessage', switchPattern, switchPattern, message];
  session.connection.push({ kind: 'push', items: items.map(bulk) });
}

/** With `replicaPoolSize`, node-redis can't read without a replica. It accepts a master as one. */
export function needsReplicas(session: LibrarySession): boolean {
  return isNodeRedis(session);
}

/** node-redis subscribes on the first Sentinel that replies, and doesn't notice if it freezes. */
export function usesOneSentinel(session: LibrarySession): boolean {
  return isNodeRedis(session);
}

/**
 * node-redis needs a single attempt that fails slowly. Many quick failures would also work, but an
 * application with a single address may give up for good after a few.
 */
export function findMute(session: LibrarySession): Mute | undefined {
  // Before version 6, node-redis doesn't even leave a dead node.
  const isRecent = Number.parseInt(session.clientLibraryVersion, 10) >= 6;
  if (!isRecent || !/^node-redis($|\()/.test(session.clientLibraryName)) return undefined;
  const mute = { periodMs: limits.muteMs, closeAfterMs: limits.muteMs };
  // As a Sentinel client, it leaves anyway, but first asks this node for the master.
  return session.patterns.has(switchPattern) ? { ...mute, delayMs: limits.muteMs } : mute;
}

function isNodeRedis({ clientLibraryName }: LibrarySession): boolean {
  return clientLibraryName.startsWith('node-redis');
}
