import type { LibrarySession } from './library.ts';

/*
 * Versions: go-redis 9 as a Sentinel client. No fixed version is known; the tests use 9.24.1.
 * Shown by: compat/discovery/own-node.foreign.test.ts
 * Tested in: test/server/discovery.test.ts
 */

/** go-redis subscribes on the Sentinel that replies first, and keeps asking it after a timeout. */
export function usesOneSentinel(session: LibrarySession): boolean {
  return isGoRedis(session);
}

/**
 * In 9.18, `NewFailoverClusterClient` disconnects from a Sentinel that lists no replicas, and then
 * misses `+switch-master`. go-redis accepts a master as a replica.
 */
export function needsReplicas(session: LibrarySession): boolean {
  return isGoRedis(session);
}

function isGoRedis({ clientLibraryName }: LibrarySession): boolean {
  return clientLibraryName.startsWith('go-redis');
}
