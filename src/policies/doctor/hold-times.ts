import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { grantedAtMs, isAcquired } from '../../keyspace/grant.ts';
import { hashKey } from '../../keyspace/key-index.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import { endsEarlier, type LeaseChange } from '../../keyspace/lock-watcher.ts';
import { patternHashOf } from './habits.ts';
import { isCount } from './owners.ts';

/** How the leases like a given one are released. */
export interface UsualHold {
  readonly ms: number;
  /** Whether the connection that acquires them mostly releases them too, unlike in a cache. */
  readonly isByHolder: boolean;
  /** Whether this is known only of leases with another length. */
  readonly isOfOtherLength: boolean;
}

/** How the leases of one key pattern and one length have ended. */
interface Endings {
  releasedCount: number;
  byHolderCount: number;
  /** Recent releases, and recent expiries and increments. */
  readonly recent: { released: number; other: number };
  /** How long the last ones were held before their release. */
  readonly heldMs: number[];
  /** The usual hold of some slow keys, by `hashKey`. Quick and slow tasks may share a pattern. */
  slowMs: RecentMap<number, number> | undefined;
}

const releasedCountMin = 3;
const manyCount = 10;
const recentIdCount = 2 ** 9;
const sampleCount = 32;
const slowKeyCount = 16;

/**
 * Learns from the lock history which leases are usually released, and after how long. Throttles and
 * idempotency keys send the same commands as locks, but most of their leases expire.
 *
 * Leases are alike if they have the same key pattern and about the same length. The pattern alone
 * isn't enough: Laravel's scheduler has one for its locks and for its marks of finished runs.
 */
export class HoldTimes {
  /** By `patternHashOf` and `lengthOf`. Only patterns with a release take memory. */
  readonly #endings: RecentMap<number, Map<number, Endings>>;
  /** The number of current leases, by `slotOf`. */
  readonly #heldCounts = new Int32Array(limits.keyPatternCountMax);
  /** Pairs of a token and its pattern. Most leases end soon, and then need no second hash. */
  readonly #recentIds = new Float64Array(2 * recentIdCount);

  constructor(patternCountMax: number) {
    this.#endings = new RecentMap(patternCountMax);
  }

  /** Returns undefined unless leases like this one are usually released. */
  find(lease: Lease): UsualHold | undefined {
    const id = this.patternHashOf(lease);
    const byLength = this.#endings.find(id);
    if (byLength === undefined) return undefined;
    const own = byLength.get(lengthOf(lease));
    const heldCount = (this.#heldCounts[slotOf(id, lengthOf(lease))] ?? 0) - 1;
    if (heldCount > (own?.releasedCount ?? 0)) return undefined;
    // A holder may have died before it could set the usual expiry.
    const endings = own ?? [...byLength.values()].find(areReleases);
    if (endings === undefined || !areReleases(endings)) return undefined;
    return {
      ms: Math.max(usualMsOf(endings), slowMsOf(endings, lease)),
      isByHolder: 2 * endings.byHolderCount > endings.releasedCount,
      isOfOtherLength: own === undefined,
    };
  }

  /**
   * Like `find`, for a lease that is being extended. Its final length is unknown, so it is compared
   * with leases of every length. Returns undefined until many of them were released, because the
   * first terms of an election may be short too.
   */
  findLongestMs(lease: Lease): number | undefined {
    const all = [...(this.#endings.find(this.patternHashOf(lease))?.values() ?? [])];
    const released = all.filter(areReleases);
    const count = released.reduce((sum, { releasedCount }) => sum + releasedCount, 0);
    if (count < manyCount) return undefined;
    return Math.max(...released.map(usualMsOf), ...all.map((each) => slowMsOf(each, lease)));
  }

  granted(lease: Lease): void {
    if (mayBeLock(lease)) this.#countHeld(this.patternHashOf(lease), lengthOf(lease), 1);
  }

  /** @param isExceptional whether the change says nothing about the usual work of holders */
  changed({ lease, next, kind, cause, atMs }: LeaseChange, isExceptional: boolean): void {
    if (next !== undefined) this.granted(next);
    if (!mayBeLock(lease)) return;
    const id = this.patternHashOf(lease);
    const sinceMs = grantedAtMs(lease);
    const length = lengthOf(lease, sinceMs);
    this.#countHeld(id, length, -1);
    if (isExceptional) return;
    // ShedLock releases a lock by leaving it a short time.
    const isCut = next !== undefined && endsEarlier(next, lease) && lengthOf(next) < length;
    if (kind === 'released' || isCut) {
      const endings = this.#getEndings(id, length);
      addRelease(endings, lease, atMs - sinceMs);
      endings.byHolderCount += Number(cause === undefined);
    } else if ((next === undefined || isCount(lease, next)) && this.#endings.find(id)) {
      countRecent(this.#getEndings(id, length), 'other');
    }
  }

  /** Called if leases have ended without events of their own. */
  forgetHeld(): void {
    this.#heldCounts.fill(0);
  }

  patternHashOf({ key, token }: Lease): number {
    const ids = this.#recentIds;
    const at = 2 * (token & (recentIdCount - 1));
    if (ids[at] !== token) {
      ids[at] = token;
      ids[at + 1] = patternHashOf(key);
    }
    return ids[at + 1] ?? 0;
  }

  #countHeld(id: number, length: number, count: 1 | -1): void {
    const slot = slotOf(id, length);
    this.#heldCounts[slot] = Math.max((this.#heldCounts[slot] ?? 0) + count, 0);
  }

  #getEndings(id: number, length: number): Endings {
    const byLength = this.#endings.find(id) ?? new Map<number, Endings>();
    const known = byLength.get(length);
    if (known !== undefined) return known;
    const endings: Endings = {
      releasedCount: 0,
      byHolderCount: 0,
      recent: { released: 0, other: 0 },
      heldMs: [],
      slowMs: undefined,
    };
    this.#endings.set(id, byLength.set(length, endings), byLength.size);
    return endings;
  }
}

/** With many samples, one outlier doesn't count. */
function usualMsOf({ heldMs }: Endings): number {
  return heldMs.toSorted((one, other) => other - one)[heldMs.length < manyCount ? 0 : 1] ?? 0;
}

function slowMsOf({ slowMs }: Endings, { key }: Lease): number {
  return slowMs?.find(hashKey(key, 0)) ?? 0;
}

function addRelease(endings: Endings, { key }: Lease, heldMs: number): void {
  endings.heldMs[endings.releasedCount % sampleCount] = heldMs;
  endings.releasedCount += 1;
  countRecent(endings, 'released');
  const beforeMs = endings.slowMs?.find(hashKey(key, 0));
  if (beforeMs === undefined && heldMs <= limits.stuckMsMin / 2) return;
  endings.slowMs ??= new RecentMap(slowKeyCount);
  // A slow task may sometimes have nothing to do.
  endings.slowMs.set(hashKey(key, 0), Math.max(heldMs, 0.9 * (beforeMs ?? 0)), 1);
}

function countRecent({ recent }: Endings, kind: keyof Endings['recent']): void {
  recent[kind] += 1;
  if (recent.released + recent.other < 2 * sampleCount) return;
  recent.released >>= 1;
  recent.other >>= 1;
}

/** Some expiries may have been crashes. */
function areReleases({ recent: { released, other } }: Endings): boolean {
  return released >= releasedCountMin && other <= 1 + released / 5;
}

function mayBeLock(lease: Lease): boolean {
  return lease.type !== 'string' || isAcquired(lease);
}

/** Returns a number that grows by one whenever the time from grant to expiry quadruples. */
function lengthOf(lease: Lease, sinceMs = grantedAtMs(lease)): number {
  if (lease.expiresAtMs === NEVER) return 32;
  return Math.log2(Math.max(lease.expiresAtMs - sinceMs, 1)) >> 1;
}

function slotOf(id: number, length: number): number {
  return (id + length) % limits.keyPatternCountMax;
}
