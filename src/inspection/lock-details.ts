// The dashboard imports these types, so this file must not depend on Node.js.

import type { HolderInfo, LockInfo } from '../client/lock-info.ts';
import type { FindingGroup } from './doctor-report.ts';

/*
 * The facts that answer an operator's questions about a lock: is its holder alive, and who is
 * blocked? Times are ages. A field named `…KnownMs` is null if the facts cover the whole lease.
 * Otherwise they cover only that much of it, for example the time since a failover.
 */

export interface HolderFacts {
  /** The connection that acquired the lease. A view of `closed` must also show `sameNameCount`. */
  readonly connection: 'open' | 'closed' | 'unknown';
  /** The time since an open connection's last request, or since the holder's later extension. */
  readonly idleMs: number | null;
  /** The time since the connection closed, if a node remembers that. */
  readonly closedMs: number | null;
  /**
   * The open connections with the holder's name and host. If its own has closed, one of these may
   * be the holder after a reconnect, so it may be alive.
   */
  readonly sameNameCount: number;
  /** The time since the last known extension. */
  readonly extendedMs: number | null;
  /** The name or host of the client that made that extension, unless it is the holder's. */
  readonly extendedBy: string | null;
  readonly extensionsKnownMs: number | null;
  /** Set for a library's semaphore or read lock, of which only the first client is known. */
  readonly mayHaveOthers: boolean;
}

export interface HolderDetails extends HolderInfo, HolderFacts {
  /** The facts as sentences for people. */
  readonly connectionText: string;
  readonly extensionText: string;
}

export interface RefusedClient {
  readonly clientName: string;
  readonly clientHost: string;
  readonly clientUser: string;
  readonly count: number;
  readonly lastMs: number;
}

export interface LockFacts {
  /** The known refusals during this lease, and since the queue began to pass those clients. */
  readonly refusals: number;
  readonly refusalsKnownMs: number | null;
  /** For how long clients have been refused or waiting; null if none is still asking. */
  readonly blockedMs: number | null;
  /** Up to eight clients, the most often refused first. */
  readonly refusedClients: readonly RefusedClient[];
  /** The doctor's findings about this key. */
  readonly findings: readonly FindingGroup[];
  /** How many unlocks a reentrant lock, such as Redisson's, still needs. Absent for other locks. */
  readonly holdCount?: number;
}

export interface LockDetails extends LockInfo, LockFacts {
  readonly holders: readonly HolderDetails[];
  /** The facts as sentences for people. */
  readonly blockedText: string;
}

/** `age` covers all locks. The other orders omit the locks that block no client. */
export const lockSorts = ['age', 'refusals', 'blocked', 'waiters'] as const;

export type LockSort = (typeof lockSorts)[number];
