import type { ByteString } from '../../base/byte-string.ts';
import { RecentMap } from '../../base/recent-map.ts';
import type { CommittedState } from '../../keyspace/committed-state.ts';
import { grantedAtMs, isAcquired } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { findAcquirer, isSameClient, type Sender } from './client.ts';
import { hasOwner, ownersOf } from './owners.ts';
import { looksRandom } from './random-owners.ts';

/*
 * A Redlock library with a database for each address stores one lock several times.
 *
 *   list   The databases in which such a library requests the keys of one pattern.
 *   copy   The lease of a key in one database of its list.
 *
 * Redlock expects a minority of the copies to expire, to stay behind, or to go to a rival. So there
 * is one rule: a fact is true of a lock only if it is true of a majority of its copies. A lease in
 * no list is the only copy of its lock, and so its own majority.
 *
 * No client declares its list, so each replica learns it from the databases that one holder uses.
 */

/** The committed leases, or those that the leader's requests see. */
export type FindLease = (db: number, key: ByteString) => Lease | undefined;

/** One client's request for a copy, whether or not it was granted. */
export interface Claim {
  readonly owners: readonly ByteString[];
  readonly client: Sender | undefined;
  /** Log time. */
  readonly atMs: number;
}

interface List {
  readonly databases: readonly number[];
  /** False if only the client and the time connect the copies: php-lock has an owner for each. */
  readonly sharesOwner: boolean;
  /** The log time of the last evidence. */
  readonly seenAtMs: number;
}

/** A library sends the requests of one attempt at the same time, or one right after the other. */
export const sameAttemptMs = 1_000;

/** A program may give up its list, and keep one of the databases. */
const rememberedMs = 86_400_000;

/** A list is confirmed this rarely, so that most of its leases cause no search. */
const confirmedMs = 60_000;

/** Knows which leases of a partition are copies of one lock. */
export class Copies {
  /** By `patternHashOf`. The lists of one pattern have no database in common. */
  readonly #lists: RecentMap<number, readonly List[]>;
  /** The databases that have been in use. */
  readonly #searched = new Set([0]);
  #hasLists = false;
  #nowMs = 0;
  readonly #patternHashOf: (lease: Lease) => number;

  constructor(patternCountMax: number, patternHashOf: (lease: Lease) => number) {
    this.#lists = new RecentMap(patternCountMax);
    this.#patternHashOf = patternHashOf;
  }

  /** Returns false for an ordinary lock in database 0, which must not pay for a search. */
  mayExist(lease: Lease): boolean {
    return lease.db !== 0 || (this.#hasLists && this.#listsOf(lease).length > 0);
  }

  /** Returns the databases of a lock's copies, in ascending order. */
  databasesOf(copy: Lease): readonly number[] {
    return this.#findList(copy)?.databases ?? [copy.db];
  }

  /** Returns whether a fact about one copy is true of its lock. The test gets the other copies. */
  isMajority(copy: Lease, isTrueIn: (db: number) => boolean): boolean {
    const databases = this.databasesOf(copy);
    let missingCount = databases.length >> 1;
    for (const db of databases) {
      if (missingCount > 0 && db !== copy.db && isTrueIn(db)) missingCount -= 1;
    }
    return missingCount === 0;
  }

  /** Returns whether two copies, in different databases, belong to one holder. */
  haveOneHolder(copy: Lease, other: Lease | undefined): other is Lease {
    if (other === undefined) return false;
    const owners = this.#findList(copy)?.sharesOwner === true ? ownersOf(copy) : [];
    // php-lock shares no owner, and Symfony's release removes the owner before the copy.
    if (owners.length === 0) return isOneAttempt(claimOf(copy), other);
    return owners.some((owner) => hasOwner(other, owner));
  }

  /** Returns whether the holder of a copy has the lock. */
  holdsLock(copy: Lease, find: FindLease): boolean {
    return this.isMajority(copy, (db) => this.haveOneHolder(copy, find(db, copy.key)));
  }

  /** Returns the locks with the same key in other databases; none if the lease is no lock. */
  findOthers(lease: Lease, find: FindLease): readonly Lease[] {
    if (!mayBeCopy(lease)) return [];
    const others: Lease[] = [];
    for (const db of this.#searched) {
      const other = db === lease.db ? undefined : find(db, lease.key);
      if (other !== undefined && mayBeCopy(other)) others.push(other);
    }
    return others;
  }

  /** Includes the leases of a checkpoint or snapshot, which had no events, in the searches. */
  noteDatabases(committed: CommittedState): void {
    for (let db = 1; db < committed.databaseCount; db += 1) {
      if (committed.size(db) > 0) this.#searched.add(db);
    }
  }

  /** Learns from a lease that has begun, changed or ended. */
  learn(lease: Lease, find: FindLease, nowMs: number): void {
    this.#nowMs = nowMs;
    const known = this.#findList(lease);
    if (known && mayBeWhole(known.databases) && nowMs - known.seenAtMs < confirmedMs) return;
    this.#searched.add(lease.db);
    const others = this.findOthers(lease, find);
    if (others.length > 0) this.learnClaim(claimOf(lease), lease, others);
  }

  /** Learns from a request that has got the lease, or was refused because of it. */
  learnClaim(claim: Claim, lease: Lease, others: readonly Lease[]): void {
    this.#nowMs = Math.max(this.#nowMs, claim.atMs);
    const owners = claim.owners.filter(looksRandom);
    const ofOwner = others.filter((other) => owners.some((owner) => hasOwner(other, owner)));
    const ofClient = others.filter((other) => isOneAttempt(claim, other));
    if (ofOwner.length > 0) this.#add(lease, ofOwner, true);
    // Two unrelated programs on one host may well start a job in the same second.
    else if (ofClient.length > 1) this.#add(lease, ofClient, false);
  }

  /** Merges the databases with the lists that they overlap. An owner is the better evidence. */
  #add(lease: Lease, others: readonly Lease[], sharesOwner: boolean): void {
    const seen = [lease, ...others].map(({ db }) => db);
    const lists = this.#listsOf(lease).filter((list) => this.#isRemembered(list));
    const met = lists.filter(({ databases }) => databases.some((db) => seen.includes(db)));
    if (!sharesOwner && met.some((list) => list.sharesOwner)) return;
    const earlier = met.flatMap((list) => (list.sharesOwner === sharesOwner ? list.databases : []));
    const databases = [...new Set([...seen, ...earlier])].sort((one, other) => one - other);
    const merged = { databases, sharesOwner, seenAtMs: this.#nowMs };
    const rest = lists.filter((list) => !met.includes(list));
    this.#lists.set(this.#patternHashOf(lease), [...rest, merged], 1);
    this.#hasLists = true;
  }

  #findList(lease: Lease): List | undefined {
    if (!this.#hasLists) return undefined;
    for (const list of this.#listsOf(lease)) {
      if (list.databases.includes(lease.db) && this.#isRemembered(list)) return list;
    }
    return undefined;
  }

  #isRemembered({ seenAtMs }: List): boolean {
    return this.#nowMs - seenAtMs < rememberedMs;
  }

  #listsOf(lease: Lease): readonly List[] {
    return this.#lists.find(this.#patternHashOf(lease)) ?? [];
  }
}

/** A list has an odd length, so with an even one, a database is still unknown. */
export function mayBeWhole(databases: readonly number[]): boolean {
  return databases.length % 2 === 1;
}

/** A script fills a set without a condition that the server could see. */
function mayBeCopy(lease: Lease): boolean {
  return isAcquired(lease) || lease.type === 'zset' || lease.type === 'set';
}

function claimOf(lease: Lease): Claim {
  return { owners: ownersOf(lease), client: findAcquirer(lease), atMs: grantedAtMs(lease) };
}

function isOneAttempt({ client, atMs }: Claim, other: Lease): boolean {
  if (client === undefined || Math.abs(atMs - grantedAtMs(other)) > sameAttemptMs) return false;
  return isSameClient(client, findAcquirer(other));
}
