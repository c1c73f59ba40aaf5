import type { ByteString } from '../base/byte-string.ts';
import type { Reply } from '../resp/reply.ts';

/*
 * Each other file in this folder has the workarounds for one client library. It starts with the
 * versions that need them, the test in which the real library shows why, and the test of the
 * server's side. No code outside this folder asks which library a connection uses.
 */

/** The parts of a session from which a workaround recognizes its library, and sends it messages. */
export interface LibrarySession {
  readonly clientLibraryName: ByteString;
  readonly clientLibraryVersion: ByteString;
  readonly channels: ReadonlySet<ByteString>;
  readonly shardChannels: ReadonlySet<ByteString>;
  readonly patterns: ReadonlySet<ByteString>;
  readonly connection: { push(message: Reply): void };
}

/**
 * How a stranded node appears dead to a library after it has closed one of its connections. Some
 * cluster clients keep their slot map after CLUSTERDOWN and after a reconnect, and leave a node
 * only if they can't reconnect.
 */
export interface Mute {
  /** For how long the handshakes of new connections get no reply. */
  readonly periodMs: number;
  /** The age at which such a connection is closed. */
  readonly closeAfterMs: number;
  /** For how long handshakes still get a reply. By default, an earlier delay continues. */
  readonly delayMs?: number;
}
