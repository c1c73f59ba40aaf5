import type { ByteString } from '../base/byte-string.ts';
import type { LibrarySession } from './library.ts';

/*
 * Versions: Lettuce as a Sentinel client. No fixed version is known; the tests use 7.9.0.
 * Shown by: compat/discovery/discovery.foreign.test.ts
 * Tested in: test/server/discovery.test.ts
 */

/** How long a guess stays the same. The guessed node may be down, so the next one gets its turn. */
const guessMicros = 2_000_000;

/**
 * Returns a node that this one can't reach, which is probably part of the majority. After an error,
 * other libraries ask the next Sentinel and get a better answer. Lettuce asks only the first one
 * that accepts its connection, so it needs a guess.
 */
export function guessMaster<Node>(
  session: LibrarySession,
  unreachable: readonly Node[],
  wallMicros: number,
): Node | undefined {
  if (!isLettuce(session)) return undefined;
  return unreachable[Math.floor(wallMicros / guessMicros) % unreachable.length];
}

/** `ReadFrom.REPLICA` can't read without a replica. Lettuce accepts a master as one. */
export function needsReplicas(session: LibrarySession): boolean {
  return isLettuce(session);
}

/**
 * Returns an event that announces a new master without its name. Lettuce subscribes on nodes to
 * which it has never sent that name.
 */
export function findSwitchEvent(
  session: LibrarySession,
  previous: { readonly host: ByteString; readonly port: number },
): { readonly channel: ByteString; readonly message: ByteString } | undefined {
  if (!isLettuce(session)) return undefined;
  return { channel: 'failover-end', message: `master - ${previous.host} ${previous.port}` };
}

function isLettuce({ clientLibraryName }: LibrarySession): boolean {
  return /lettuce/i.test(clientLibraryName);
}
