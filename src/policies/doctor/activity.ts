import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import { comparedHolderCount, outerHoldersOf } from '../../keyspace/holders.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { type Client, clientOf, isSameClient } from './client.ts';

/*
 * Facts about the current leases, for operators: who has been refused a lock. Unlike findings, they
 * need no proof, because they accuse no client. The same holds for `extensions.ts`.
 *
 * Acquiring a free lock and releasing it record nothing. The memory is bounded and starts empty,
 * so the table knows since when it is complete. All times are log times.
 */

/** The refusals of one lease, and of earlier ones if the queue has passed their clients over. */
export interface Refusals {
  count: number;
  /** The start of the first attempt. */
  firstMs: number;
  lastMs: number;
  /** The longest time between two consecutive refusals. */
  longestPauseMs: number;
  /** Refusals before this time may be missing. */
  readonly knownSinceMs: number;
  /** The clients that were refused last. */
  clients: RefusedClient[];
}

export interface RefusedClient extends Client {
  count: number;
  /** The part of `count` that are waits. */
  waitCount: number;
  lastMs: number;
}

interface RefusedLease extends Refusals, Pick<Lease, 'db' | 'key'> {
  leaseId: ByteString;
  /** The part of `count` that are waits. */
  waitCount: number;
  /** Grows in the order of the table, so that a list can continue after entries were deleted. */
  readonly position: number;
  /** The partition's last token at the last refusal. */
  lastToken: number;
}

/** Counts the refusals of each lease. Only the leader sees them. */
export class RefusalTable {
  readonly #countMax: number;
  readonly #entries = new Map<ByteString, RefusedLease>();
  #lastPosition = 0;
  /** A lease without an entry hasn't been refused since this time. */
  knownSinceMs = 0;

  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  /** Forgets everything, because another leader may have refused the locks until now. */
  restart(nowMs: number): void {
    this.#entries.clear();
    this.knownSinceMs = nowMs;
  }

  /** @param waitedSinceMs the start of the wait, if it is a wait that has failed */
  add(keyspace: Keyspace, lease: Lease, client: Client, waitedSinceMs?: number): void {
    const { db, key } = lease;
    const { nowMs } = keyspace;
    const isWait = waitedSinceMs !== undefined;
    if (key.length > limits.lockBytesMax) return;
    let entry = this.find(lease);
    if (entry === undefined) {
      if (this.#entries.size >= this.#countMax) this.#makeRoom(keyspace);
      const { knownSinceMs } = this;
      const times = { firstMs: nowMs, lastMs: nowMs, longestPauseMs: 0, knownSinceMs };
      const id = idOf(lease);
      const leaseId = leaseIdOf(lease);
      const position = this.#entries.get(id)?.position ?? ++this.#lastPosition;
      const counts = { count: 0, waitCount: 0 };
      entry = { db, key, leaseId, position, lastToken: 0, clients: [], ...counts, ...times };
      this.#entries.set(id, entry);
    }
    entry.count += 1;
    entry.firstMs = Math.min(entry.firstMs, waitedSinceMs ?? nowMs);
    entry.longestPauseMs = Math.max(entry.longestPauseMs, nowMs - entry.lastMs);
    entry.lastMs = nowMs;
    entry.lastToken = keyspace.lastToken;
    const refused = refusedClientOf(entry.clients, client);
    refused.count += 1;
    refused.lastMs = nowMs;
    entry.waitCount += Number(isWait);
    refused.waitCount += Number(isWait);
  }

  /** Continues the count of the clients that poll with a lease that a waiter has got instead. */
  carryOver({ lastToken }: Keyspace, lease: Lease): Refusals | undefined {
    const entry = this.#entries.get(idOf(lease));
    if (!entry?.clients.some(({ count, waitCount }) => count > waitCount)) return undefined;
    for (const counted of [entry, ...entry.clients]) {
      counted.count -= counted.waitCount;
      counted.waitCount = 0;
    }
    const clients = entry.clients.filter(({ count }) => count > 0);
    return Object.assign(entry, { leaseId: leaseIdOf(lease), lastToken, clients });
  }

  /** Returns the keys of a database that have been refused. Their leases may have ended. */
  keysOf(db: number): readonly Pick<RefusedLease, 'key' | 'position'>[] {
    return [...this.#entries.values()].filter((entry) => entry.db === db);
  }

  find(lease: Lease): RefusedLease | undefined {
    const entry = this.#entries.get(idOf(lease));
    return entry !== undefined && isAbout(entry, lease) ? entry : undefined;
  }

  /** Frees half of the table: first the leases that have ended, then those refused least often. */
  #makeRoom(keyspace: Keyspace): void {
    for (const [id, entry] of this.#entries) {
      const lease = keyspace.findStored(entry.db, entry.key);
      if (lease === undefined || !isAbout(entry, lease)) this.#entries.delete(id);
    }
    const surplusCount = this.#entries.size - this.#countMax / 2;
    if (surplusCount <= 0) return;
    const rarest = [...this.#entries.values()].sort((one, other) => one.count - other.count);
    for (const entry of rarest.slice(0, surplusCount)) {
      this.#entries.delete(idOf(entry));
      this.knownSinceMs = Math.max(this.knownSinceMs, entry.lastMs);
    }
  }
}

/**
 * Returns whether the refused clients still seem to want the lock. An hourly job does between its
 * attempts. The machines that have lost the race for a daily job ask once, and never again.
 */
export function isStillWanted({ lastMs, longestPauseMs }: Refusals, nowMs: number): boolean {
  return nowMs - lastMs < Math.max(wantedMsMin, 2 * longestPauseMs);
}

const wantedMsMin = 10_000;

/** Returns the client's item. A new one replaces that of the client that has been quiet longest. */
export function refusedClientOf(clients: RefusedClient[], client: Client): RefusedClient {
  const known = clients.find((each) => isSameClient(each, client));
  if (known !== undefined) return known;
  if (clients.length >= limits.refusedClientCountMax) {
    clients.sort((one, other) => other.lastMs - one.lastMs).pop();
  }
  const added = { ...clientOf(client), count: 0, waitCount: 0, lastMs: 0 };
  clients.push(added);
  return added;
}

/** Holders come and go, so their count continues while one that has blocked a client is left. */
function isAbout(entry: RefusedLease, lease: Lease): boolean {
  if (entry.leaseId !== leaseIdOf(lease)) return false;
  if (lease.type !== 'holders') return true;
  return outerHoldersOf(lease, comparedHolderCount).some(({ token }) => token <= entry.lastToken);
}

/** A collection gets a new token with each change, so its time of acquisition identifies it. */
function leaseIdOf(lease: Lease): ByteString {
  if (lease.type === 'holders') return lease.type;
  return `${lease.type} ${lease.type === 'string' ? lease.token : grantedAtMs(lease)}`;
}

export function idOf({ db, key }: Pick<Lease, 'db' | 'key'>): ByteString {
  return `${db} ${key}`;
}
