import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { grantedAtMs, isAcquired } from '../keyspace/grant.ts';
import type { Lease } from '../keyspace/lease.ts';
import { findAcquirer, isSameClient, type Sender } from './client.ts';
import { patternHashOf } from './habits.ts';
import { hasOwner, looksRandom, ownersOf } from './owners.ts';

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

type Subject = Pick<Lease, 'db' | 'key'>;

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

/** A list is confirmed this rarely, so that most of its requests compare no owners. */
const confirmedMs = 60_000;

/** Knows which leases of a partition are copies of one lock. */
export class Copies {
  /** By `patternHashOf`. The lists of one pattern have no database in common. */
  readonly #lists: RecentMap<number, readonly List[]>;
  #hasLists = false;
  #nowMs = 0;
  /** One event asks several times for the lists of its key. */
  #hashedKey: ByteString = '';
  #hash = patternHashOf('');

  constructor(patternCountMax: number) {
    this.#lists = new RecentMap(patternCountMax);
  }

  /** Returns false for an ordinary lock in database 0, which must not pay for a search. */
  mayExist({ db, key }: Subject): boolean {
    return db !== 0 || (this.#hasLists && this.#listsOf(key).length > 0);
  }

  /** Returns the databases of a lock's copies, in ascending order. */
  databasesOf(subject: Subject): readonly number[] {
    return this.#findList(subject)?.databases ?? [subject.db];
  }

  /** Returns whether a fact about one copy is true of its lock. The test gets the other copies. */
  isMajority(subject: Subject, isTrueIn: (db: number) => boolean): boolean {
    const databases = this.databasesOf(subject);
    const { length } = databases.filter((db) => db === subject.db || isTrueIn(db));
    return 2 * length > databases.length;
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

  /**
   * Learns from a lease that has begun, changed or ended, and returns the leases of its key in the
   * other databases.
   *
   * @param refused a request that the lease has kept out, to learn from that instead
   */
  learn(lease: Lease, find: FindLease, nowMs: number, refused?: Claim): readonly Lease[] {
    this.#nowMs = nowMs;
    const others = mayBeCopy(lease) ? findOthers(lease, find) : [];
    if (others.length === 0) return others;
    const known = this.#findList(lease);
    const isConfirmed = known?.sharesOwner === true && nowMs - known.seenAtMs < confirmedMs;
    if (isConfirmed && others.every(({ db }) => known.databases.includes(db))) return others;
    const claim = refused ?? claimOf(lease);
    const owners = claim.owners.filter(looksRandom);
    const ofOwner = others.filter((other) => owners.some((owner) => hasOwner(other, owner)));
    const ofClient = others.filter((other) => isOneAttempt(claim, other));
    if (ofOwner.length > 0) this.#add(lease, ofOwner, true);
    // Two unrelated programs on one host may well start a job in the same second.
    else if (ofClient.length > 1) this.#add(lease, ofClient, false);
    return others;
  }

  /** Merges the databases with the lists that they overlap. An owner is the better evidence. */
  #add(lease: Lease, others: readonly Lease[], sharesOwner: boolean): void {
    const seen = [lease, ...others].map(({ db }) => db);
    const lists = this.#listsOf(lease.key).filter((list) => this.#isRemembered(list));
    const met = lists.filter(({ databases }) => databases.some((db) => seen.includes(db)));
    if (!sharesOwner && met.some((list) => list.sharesOwner)) return;
    const earlier = met.flatMap((list) => (list.sharesOwner === sharesOwner ? list.databases : []));
    const databases = [...new Set([...seen, ...earlier])].sort((one, other) => one - other);
    const merged = { databases, sharesOwner, seenAtMs: this.#nowMs };
    const rest = lists.filter((list) => !met.includes(list));
    this.#lists.set(this.#hashOf(lease.key), [...rest, merged], 1);
    this.#hasLists = true;
  }

  #findList({ db, key }: Subject): List | undefined {
    if (!this.#hasLists) return undefined;
    return this.#listsOf(key).find((it) => it.databases.includes(db) && this.#isRemembered(it));
  }

  #isRemembered({ seenAtMs }: List): boolean {
    return this.#nowMs - seenAtMs < rememberedMs;
  }

  #listsOf(key: ByteString): readonly List[] {
    return this.#lists.find(this.#hashOf(key)) ?? [];
  }

  #hashOf(key: ByteString): number {
    if (key !== this.#hashedKey) this.#hash = patternHashOf(key);
    this.#hashedKey = key;
    return this.#hash;
  }
}

/** A script fills a sorted set without a condition that the server could see. */
function mayBeCopy(lease: Lease): boolean {
  return isAcquired(lease) || lease.type === 'zset' || lease.type === 'set';
}

function findOthers(subject: Subject, find: FindLease): readonly Lease[] {
  const others: Lease[] = [];
  for (let db = 0; db < limits.databaseCount; db += 1) {
    const other = db === subject.db ? undefined : find(db, subject.key);
    if (other !== undefined && mayBeCopy(other)) others.push(other);
  }
  return others;
}

function claimOf(lease: Lease): Claim {
  return { owners: ownersOf(lease), client: findAcquirer(lease), atMs: grantedAtMs(lease) };
}

function isOneAttempt({ client, atMs }: Claim, other: Lease): boolean {
  if (client === undefined || Math.abs(atMs - grantedAtMs(other)) > sameAttemptMs) return false;
  return isSameClient(client, findAcquirer(other));
}
