import { type ByteString, truncate } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { grantedAtMs, isAcquired } from '../../keyspace/grant.ts';
import type { Holder, Lease } from '../../keyspace/lease.ts';
import { type Client, hasOwnName } from './client.ts';
import { patternIdOf } from './habits.ts';

/** The result of a GET: the token of the lease that it found, or 0. */
interface Reading {
  readonly token: number;
  readonly atMs: number;
}

/**
 * `unaware`: its owner was refused the lock, so it doesn't know that it holds it. `shortened`: its
 * expiry has been moved forward; `cut`: a lapsed holder has done that. `no-expiry` and `no-quorum`:
 * it has that finding already. Without a quorum, its owner is unaware too.
 */
export type LeaseMark = 'unaware' | 'shortened' | 'cut' | 'no-expiry' | 'no-quorum';

/** A time in which requests may have been delayed or sent again, in log time. */
export interface Failover {
  readonly fromMs: number;
  readonly untilMs: number;
}

/**
 * The leader's memory of recent requests. It decides the cases that the lapses leave open. It is
 * bounded and not replicated, so each answer has to be harmless if the request has been forgotten.
 */
export class RecentRequests {
  readonly #readings: RecentMap<ByteString, Reading>;
  /** The last key that each process was refused. */
  readonly #refusals: RecentMap<ByteString, { key: ByteString; atMs: number }>;
  readonly #checkers: RecentMap<ByteString, true>;
  /** When each client last found a key free. */
  readonly #misses: RecentMap<ByteString, number>;
  readonly #marks: RecentMap<number, LeaseMark>;
  /** The tokens of the strings that were stored with IFEQ, or after WATCH. */
  readonly #compared: RecentMap<number, true>;
  #hasReadings = false;
  #failovers: readonly Failover[] = [];

  constructor(countMax: number) {
    this.#readings = new RecentMap(countMax);
    this.#refusals = new RecentMap(countMax);
    this.#checkers = new RecentMap(countMax);
    this.#misses = new RecentMap(countMax);
    this.#marks = new RecentMap(countMax);
    this.#compared = new RecentMap(countMax);
  }

  get hasReadings(): boolean {
    return this.#hasReadings;
  }

  noteReading(reader: Holder, key: ByteString, reading: Reading): void {
    if (key.length > limits.lockBytesMax) return;
    this.#hasReadings = true;
    this.#readings.set(idOfReading(reader, key), reading, weightOf(key));
  }

  /** Returns whether the client's last GET, a moment ago, found this token. */
  hasRead(reader: Holder, key: ByteString, token: number, nowMs: number): boolean {
    const reading = this.#hasReadings ? this.#readings.find(idOfReading(reader, key)) : undefined;
    return reading?.token === token && nowMs - reading.atMs <= limits.readingMs;
  }

  /** Records that the client compares the owner after GET, before it changes such a lock. */
  noteChecker(client: Client, key: ByteString): void {
    this.#checkers.set(idOfChecker(client, key), true, 1);
  }

  isChecker(client: Client, key: ByteString): boolean {
    return this.#checkers.find(idOfChecker(client, key)) !== undefined;
  }

  /** Records that one of the client's connections has read the key, and found it free. */
  noteMiss(client: Client, lock: Pick<Lease, 'db' | 'key'>, atMs: number): void {
    if (lock.key.length <= limits.lockBytesMax)
      this.#misses.set(idOfMiss(client, lock), atMs, weightOf(lock.key));
  }

  hasMissed(client: Client, lock: Pick<Lease, 'db' | 'key'>, nowMs: number): boolean {
    return nowMs - (this.#misses.find(idOfMiss(client, lock)) ?? -Infinity) <= limits.readingMs;
  }

  noteRefusal(caller: Holder, key: ByteString, atMs: number): void {
    if (key.length <= limits.lockBytesMax)
      this.#refusals.set(idOfProcess(caller), { key, atMs }, weightOf(key));
  }

  wasRefused(caller: Holder, key: ByteString, nowMs: number, withinMs = 1_000): boolean {
    const refusal = this.#refusals.find(idOfProcess(caller));
    return refusal?.key === key && nowMs - refusal.atMs <= withinMs;
  }

  mark({ token }: { readonly token: number }, mark: LeaseMark): void {
    // The log repeats the change that has cut a lease.
    if (mark !== 'shortened' || this.#marks.find(token) === undefined)
      this.#marks.set(token, mark, 1);
  }

  findMark({ token }: Lease): LeaseMark | undefined {
    return this.#marks.find(token);
  }

  noteCompared({ token }: Lease): void {
    this.#compared.set(token, true, 1);
  }

  /**
   * Returns whether a string was stored without a condition, as the ID of a debounce is. Its writer
   * must expect that another client overwrites it. Symfony's lock is a sorted set that a script
   * fills without a visible condition, so collections don't count.
   */
  isPlainValue(lease: Lease): boolean {
    return lease.type === 'string' && !isAcquired(lease) && !this.#compared.find(lease.token);
  }

  noteFailover(failover: Failover): void {
    this.#failovers = [...this.#failovers.slice(1 - limits.failoverCountMax), failover];
  }

  /**
   * Returns whether a request may have been sent in time, and delayed by a failover.
   *
   * @param endMs the time until which the request was in time
   */
  mayBeRetry(nowMs: number, lease: Lease, endMs = lease.serverExpiresAtMs): boolean {
    return this.#failovers.some(
      ({ fromMs, untilMs }) =>
        nowMs - untilMs <= limits.retryMsMax && grantedAtMs(lease) <= untilMs && fromMs < endMs,
    );
  }
}

/** A long key takes the memory of several requests. */
function weightOf(key: ByteString): number {
  return 1 + Math.floor(key.length / 128);
}

function idOfProcess({ name, peerAddress }: Holder): ByteString {
  if (!hasOwnName({ name })) return peerAddress;
  const host = peerAddress.slice(0, peerAddress.lastIndexOf(':'));
  return `${host}/${truncate(name, limits.forwardedNameBytesMax)}`;
}

function idOfReading(reader: Holder, key: ByteString): ByteString {
  return `${idOfProcess(reader)} ${key}`;
}

function idOfMiss(
  { host, user, name }: Client,
  { db, key }: Pick<Lease, 'db' | 'key'>,
): ByteString {
  return `${host} ${user} ${name} ${db} ${key}`;
}

function idOfChecker({ host, name }: Client, key: ByteString): ByteString {
  return `${patternIdOf(key)} ${host} ${name}`;
}
