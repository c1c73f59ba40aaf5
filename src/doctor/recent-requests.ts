import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { grantedAtMs } from '../keyspace/grant.ts';
import type { Holder, Lease } from '../keyspace/lease.ts';
import { type Client, hasOwnName, idOfClient, isSameClient, type Sender } from './client.ts';
import { patternOf } from './finding.ts';

/** The result of a GET: the token of the lease that it found, or 0. */
interface Reading {
  readonly token: number;
  readonly atMs: number;
}

/**
 * `unaware`: its owner was refused the lock, so it doesn't know that it holds it. `waived`: its
 * holder has shortened it instead of releasing it. `no-expiry` and `no-quorum`: it has that finding
 * already. Without a quorum, its owner is unaware too.
 */
export type LeaseMark = 'unaware' | 'waived' | 'no-expiry' | 'no-quorum';

/** A time in which requests may have been delayed or sent again, in log time. */
export interface Failover {
  readonly fromMs: number;
  readonly untilMs: number;
}

interface Pool {
  mergedInto?: Pool;
}

interface Extension {
  readonly atMs: number;
  readonly expiresAtMs: number;
}

/**
 * The leader's memory of recent requests. It decides the cases that the lapses leave open. It is
 * bounded and not replicated, so each answer has to be harmless if the request has been forgotten.
 */
export class RecentRequests {
  readonly #countMax: number;
  readonly #readings: RecentMap<ByteString, Reading>;
  readonly #pools: RecentMap<string, Pool>;
  /** The log time at which each connection closed. */
  readonly #closed: RecentMap<string, number>;
  readonly #checkers: RecentMap<ByteString, true>;
  readonly #marks: RecentMap<number, LeaseMark>;
  #hasReadings = false;
  #extensions = new Map<ByteString, Extension>();
  #olderExtensions = new Map<ByteString, Extension>();
  /** The two maps contain all extensions since the first of these log times. */
  #extensionsSinceMs: readonly [older: number, recent: number] = [0, 0];
  #failovers: readonly Failover[] = [];

  constructor(countMax: number) {
    this.#countMax = countMax;
    this.#readings = new RecentMap(countMax);
    this.#pools = new RecentMap(countMax);
    this.#closed = new RecentMap(countMax);
    this.#checkers = new RecentMap(countMax);
    this.#marks = new RecentMap(countMax);
  }

  noteReading(reader: Holder, key: ByteString, reading: Reading): void {
    if (key.length > limits.lockBytesMax) return;
    this.#hasReadings = true;
    this.#readings.set(idOfReading(reader, key), reading, 1);
  }

  /** Returns whether the client's last GET, a moment ago, found this token. */
  hasRead(reader: Holder, key: ByteString, token: number, nowMs: number): boolean {
    const reading = this.#hasReadings ? this.#readings.find(idOfReading(reader, key)) : undefined;
    return reading?.token === token && nowMs - reading.atMs <= limits.doubtMsMin;
  }

  /** Records that the client compares the owner after GET, before it changes such a lock. */
  noteChecker(client: Client, key: ByteString): void {
    this.#checkers.set(`${patternOf(key)} ${idOfClient(client)}`, true, 1);
  }

  isChecker(client: Client, key: ByteString): boolean {
    return this.#checkers.find(`${patternOf(key)} ${idOfClient(client)}`) !== undefined;
  }

  /** Records that a lease has passed from one connection of a client to another. */
  notePool(one: string, other: string): void {
    const pool = this.#findPool(one) ?? {};
    const otherPool = this.#findPool(other);
    if (otherPool !== undefined && otherPool !== pool) otherPool.mergedInto = pool;
    this.#pools.set(one, pool, 1);
    this.#pools.set(other, pool, 1);
  }

  isPooled(address: string): boolean {
    return this.#pools.find(address) !== undefined;
  }

  /** Returns whether the addresses are those of one connection, or of one pool. */
  areRelated(one: string, other: string): boolean {
    if (one === other) return true;
    const pool = this.#findPool(one);
    return pool !== undefined && pool === this.#findPool(other);
  }

  /** Without names, the programs on a host are one client, so their connections must be related. */
  isSameProgram(one: Sender, other: Sender | undefined): boolean {
    if (other === undefined || !isSameClient(one, other)) return false;
    return hasOwnName(one) || this.areRelated(one.address, other.address);
  }

  noteClosed(address: string, atMs: number): void {
    this.#closed.set(address, atMs, 1);
  }

  /** Returns whether the connection that acquired the lease closed before a later one began. */
  hasLeft({ address }: Sender, lease: Lease, later: Lease): boolean {
    const closedAtMs = this.#closed.find(address) ?? -1;
    return closedAtMs >= grantedAtMs(lease) && closedAtMs <= grantedAtMs(later);
  }

  mark({ token }: { readonly token: number }, mark: LeaseMark): void {
    this.#marks.set(token, mark, 1);
  }

  findMark({ token }: Lease): LeaseMark | undefined {
    return this.#marks.find(token);
  }

  noteExtension(key: ByteString, extension: Extension): void {
    if (key.length > limits.lockBytesMax) return;
    if (this.#extensions.size >= this.#countMax) {
      this.#olderExtensions = this.#extensions;
      this.#extensions = new Map();
      this.#extensionsSinceMs = [this.#extensionsSinceMs[1], extension.atMs];
    }
    this.#extensions.set(key, extension);
  }

  /** Returns the time to live that the lease got last; undefined if that is unknown. */
  findTtlMs(lease: Lease): number | undefined {
    const { key, expiresAtMs } = lease;
    const sinceMs = grantedAtMs(lease);
    const last = this.#extensions.get(key) ?? this.#olderExtensions.get(key);
    if (last !== undefined && last.atMs >= sinceMs) {
      const isKnown = last.expiresAtMs === expiresAtMs && last.atMs >= this.#extensionsSinceMs[0];
      return isKnown ? expiresAtMs - last.atMs : undefined;
    }
    const isKnown = sinceMs >= this.#extensionsSinceMs[0] && key.length <= limits.lockBytesMax;
    return isKnown ? expiresAtMs - sinceMs : undefined;
  }

  /** Another leader may have extended the leases before this time. */
  noteNewTerm(failover: Failover): void {
    this.#extensionsSinceMs = [failover.untilMs, failover.untilMs];
    // The first term of a partition follows no other.
    if (failover.fromMs > 0) this.noteFailover(failover);
  }

  noteFailover(failover: Failover): void {
    this.#failovers = [...this.#failovers.slice(1 - limits.failoverCountMax), failover];
  }

  /**
   * Returns whether a request may have been sent in time, and delayed by a failover.
   *
   * @param lease by default, any request counts
   */
  mayBeRetry(nowMs: number, lease?: Lease): boolean {
    return this.#failovers.some(
      ({ fromMs, untilMs }) =>
        nowMs - untilMs <= limits.retryMsMax &&
        (lease === undefined ||
          (grantedAtMs(lease) <= untilMs && fromMs < lease.serverExpiresAtMs)),
    );
  }

  #findPool(address: string): Pool | undefined {
    const known = this.#pools.find(address);
    let pool = known;
    while (pool?.mergedInto !== undefined) pool = pool.mergedInto;
    if (pool !== undefined && pool !== known) this.#pools.set(address, pool, 1);
    return pool;
  }
}

function idOfReading(reader: Holder, key: ByteString): ByteString {
  const name = reader.name.slice(0, limits.forwardedNameBytesMax);
  return `${hasOwnName(reader) ? name : reader.peerAddress} ${key}`;
}
