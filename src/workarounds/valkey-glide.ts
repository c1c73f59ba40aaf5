import type { LibrarySession, Mute } from './library.ts';

/*
 * Versions: valkey-glide as a cluster client. No fixed version is known; the tests use 2.5.3.
 * Shown by: compat/discovery/discovery.foreign.test.ts
 * Tested in: test/server/discovery.test.ts
 */

/** valkey-glide uses other nodes only while it can't reconnect. It never stops trying. */
export function findMute({ clientLibraryName }: LibrarySession): Mute | undefined {
  if (!clientLibraryName.startsWith('Glide')) return undefined;
  return { periodMs: Number.POSITIVE_INFINITY, closeAfterMs: 0 };
}
