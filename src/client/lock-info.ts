// The dashboard imports these types, so this file must not depend on Node.js.

/** One of the clients that hold a lock. */
export interface HolderInfo {
  /** Null if a library keeps the lock in a collection, such as a hash. */
  readonly owner: string | null;
  readonly token: number;
  /** The remaining time to live; -1 if the lease never expires. */
  readonly ttlMs: number;
  /** Since when the client has held the lock; null if unknown. */
  readonly heldMs: number | null;
  readonly clientName: string | null;
  readonly clientAddress: string | null;
  /** The user that the client logged in as. */
  readonly clientUser: string | null;
}

/** A lock that is held. `owner`, `token` and `ttlMs` are those of its first holder. */
export interface LockInfo extends Pick<HolderInfo, 'owner' | 'token' | 'ttlMs'> {
  readonly name: string;
  readonly mode: 'exclusive' | 'shared' | 'limit' | null;
  /** The number of clients that wait for the lock. */
  readonly waiters: number;
  readonly holders: readonly HolderInfo[];
  /** Only set if `holders` omits some: after a failed acquisition, or in a busy server's list. */
  readonly holderCount?: number;
  /** Only set by `get` and `observe`, if the leader of an election has published a value. */
  readonly value?: string;
  /** Only set if the key is no lock. `data` is a list or the state of a rate limit. */
  readonly kind?: 'counter' | 'data';
}

/** Decodes the map that `KGET` and `KLOCK … GET` return, and `KLOCKS` for each lock. */
export function lockInfoOf(reply: unknown, name?: string): LockInfo | null {
  if (!Array.isArray(reply)) return null;
  const { key, ...fields } = decodeMap(reply);
  // The server defines the fields; `test/client` compares them with this type.
  return { name: name ?? key, ...fields } as unknown as LockInfo;
}

/**
 * Converts a map, which RESP2 transmits as a list of names and values, to an object. Names such as
 * `ttl-ms` become `ttlMs`. A list in a map consists of maps.
 */
export function decodeMap(reply: readonly unknown[]): Record<string, unknown> {
  const fields: Record<string, unknown> = {};
  for (let at = 0; at < reply.length; at += 2) {
    const value = reply[at + 1];
    const name = String(reply[at]).replace(/-([a-z])/g, (_, letter: string) =>
      letter.toUpperCase(),
    );
    fields[name] = Array.isArray(value) ? value.map(decodeMap) : value;
  }
  return fields;
}
