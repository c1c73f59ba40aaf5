import type { LibrarySession } from './library.ts';

/*
 * Versions: all of redis-py and its forks, as Sentinel clients. The tests use 8.2.1.
 * Shown by: compat/discovery/discovery.foreign.test.ts
 * Tested in: test/commands/server/presentation.test.ts
 */

/**
 * Returns whether the client finds its master with SENTINEL MASTERS. It must get the reply even
 * though its handshake resembles that of StackExchange.Redis.
 */
export function needsMasterList({ clientLibraryName }: LibrarySession): boolean {
  return clientLibraryName.includes('-py');
}
