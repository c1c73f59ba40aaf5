import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { grantedAtMs } from '../keyspace/grant.ts';
import { hashKey } from '../keyspace/key-index.ts';
import { type Lease, leaseOf } from '../keyspace/lease.ts';
import { type Client, findAcquirer, isSameClient, type Sender } from './client.ts';
import { GroupRates, groupOf } from './key-groups.ts';
import type { Conflict, LapseUpdate, Victim } from './note.ts';
import { hasOwner, looksRandom } from './owners.ts';

/** A lease that has ended without a release, so that its holder may still rely on it. */
export interface Lapse {
  /** Its `expiresAtMs` is the time at which it ended. */
  readonly lease: Lease;
  readonly owners: readonly ByteString[];
  readonly holder: Sender;
  readonly ending: 'expired' | Victim['ending'];
  /** The client that ended it, unless it expired. */
  readonly endedBy: Client | undefined;
  /** Whether it is known to be a lock, so that requests count even if they name no owner. */
  readonly isLock: boolean;
  /** Whether others may have held the lock legitimately at the same time. */
  readonly isShared: boolean;
  /** Whether its holder has shortened it, and so probably lets it expire on purpose. */
  readonly isWaived: boolean;
  /** The log time until which it is remembered. */
  readonly untilMs: number;
  /** Until then, it casts doubt on the release of a later lease of the same client. */
  readonly doubtUntilMs: number;
  isReported: boolean;
  isReleased: boolean;
  /** Whether its owner has tried to acquire the lock again, or never knew that it had it. */
  isRetried: boolean;
  /** Whether its client has been refused the lock since. Only the leader learns of refusals. */
  wasRefused: boolean;
  conflict: Conflict | undefined;
  /** The latest lease that has begun and ended since. */
  next: (Pick<Lease, 'grant'> & { readonly isReleased: boolean }) | undefined;
}

export type NewLapse = Pick<
  Lapse,
  'lease' | 'owners' | 'ending' | 'endedBy' | 'isLock' | 'isShared' | 'isWaived' | 'isRetried'
>;

interface KeyLapses {
  /** The keys of a group share a part of the memory. */
  readonly group: number;
  /** Oldest first, of all databases. */
  readonly lapses: readonly Lapse[];
  readonly bytes: number;
}

const GUARDED = -1;

const NONE: readonly Lapse[] = [];

/** Estimated memory use of a lapse, excluding its key and value. */
const lapseBytes = 800;

/**
 * The recent lapses of one partition, in bounded memory.
 *
 * The leader learns of each change twice: when it makes it, because the next request may depend on
 * it, and from the log. So every change can be repeated.
 */
export class Lapses {
  readonly #bytesMax: number;
  readonly #guards: (key: ByteString) => boolean;
  /** The key with the oldest last lapse comes first. */
  readonly #byKey = new Map<ByteString, KeyLapses>();
  /** 0 for the hashes of keys without lapses. A miss in a large `Map` would take much longer. */
  readonly #filter: Uint8Array;
  readonly #rates = new GroupRates();
  #bytes = 0;

  constructor(bytesMax: number, guards: (key: ByteString) => boolean) {
    this.#guards = guards;
    this.#bytesMax = bytesMax;
    this.#filter = new Uint8Array(2 ** Math.floor(Math.log2(bytesMax / 128)));
  }

  get isEmpty(): boolean {
    return this.#byKey.size === 0;
  }

  has(key: ByteString): boolean {
    return this.#find(key) !== undefined;
  }

  hasAny(keys: readonly ByteString[]): boolean {
    for (const key of keys) if (this.has(key)) return true;
    return false;
  }

  /** Returns the lapses of a key in all databases, oldest first. */
  of(key: ByteString, nowMs: number): readonly Lapse[] {
    const lapses = this.#find(key) ?? NONE;
    if (lapses.every(({ untilMs }) => untilMs >= nowMs)) return lapses;
    const kept = lapses.filter(({ untilMs }) => untilMs >= nowMs);
    this.#store(key, kept);
    return kept;
  }

  /** Returns false if keys like this one expire too often for a further lapse. */
  hasRoomFor({ key, expiresAtMs }: Lease): boolean {
    return this.#rates.hasRoom(groupOf(key), expiresAtMs) || this.#guards(key);
  }

  add(added: NewLapse): void {
    const { lease, owners, ending, endedBy, isLock, isShared, isWaived, isRetried } = added;
    const { key, token, grant, expiresAtMs: endMs } = lease;
    const earlier = this.of(key, endMs);
    if (earlier.some((each) => isOf(each, lease) && each.lease.expiresAtMs >= endMs)) return;
    const holder = findAcquirer({ grant });
    if (holder === undefined) return;
    const lengthMs = endMs - grantedAtMs(lease);
    const cause = earlier.findLast(({ conflict }) => conflict?.token === token);
    const result = cause?.conflict?.result;
    const isShortened = ending === 'expired' && result === 'shortened';
    const lapse: Lapse = {
      lease: owners.length === 0 ? leaseOf({ ...lease, value: '', elements: undefined }) : lease,
      owners,
      holder,
      ending: isShortened ? 'taken' : ending,
      endedBy: isShortened ? cause?.holder : endedBy,
      isLock,
      isShared,
      isWaived,
      untilMs: endMs + Math.max(limits.lapseMsMin, 3 * lengthMs),
      // If the guard was wrong about the last release, it would be wrong about each further one.
      doubtUntilMs:
        cause !== undefined && result === 'doubted'
          ? cause.doubtUntilMs
          : endMs + Math.max(limits.doubtMsMin, 2 * lengthMs),
      isReported: false,
      isReleased: false,
      isRetried,
      wasRefused: false,
      conflict: undefined,
      next: undefined,
    };
    const kept = earlier.filter((each) => !isOf(each, lease) && !isObsolete(each, lease));
    this.#store(key, [...kept.slice(1 - limits.lapsesPerKeyMax), lapse]);
    if (!this.#guards(key)) this.#rates.count(groupOf(key), endMs);
    if (this.#bytes > this.#bytesMax) this.#evict(endMs);
  }

  /** Records the end of a lease, which concerns the earlier lapses of its key. */
  noteEnd(lease: Lease, isReleased: boolean): void {
    const { db, key, token, grant } = lease;
    const lapses = this.#find(key);
    if (lapses === undefined) return;
    const next = { grant, isReleased };
    for (const lapse of lapses) {
      if (lapse.lease.db !== db || lapse.lease.token >= token) continue;
      if (isReleased || lapse.next?.isReleased !== true) lapse.next = next;
      const owner = lapse.owners.find((each) => hasOwner(lease, each));
      if (lapse.isRetried || owner === undefined) continue;
      lapse.isRetried = looksRandom(owner) || isSameClient(lapse.holder, findAcquirer(lease));
    }
    // This replica expired the lease as a leader, but lost that change.
    const isVoid = (lapse: Lapse): boolean => lapse.ending === 'expired' && isOf(lapse, lease);
    if (!isReleased || !lapses.some(isVoid)) return;
    const kept = lapses.filter((lapse) => !isVoid(lapse));
    this.#store(key, kept);
  }

  update(key: ByteString, update: LapseUpdate, isReported: boolean): void {
    const lapse = this.#find(key)?.find((each) => isOf(each, update));
    if (lapse === undefined) return;
    lapse.isReported ||= isReported;
    lapse.isReleased ||= update.isReleased;
    const { conflict } = update;
    if (conflict !== undefined && conflict.atMs >= (lapse.conflict?.atMs ?? 0)) {
      lapse.conflict = conflict;
    }
  }

  #find(key: ByteString): readonly Lapse[] | undefined {
    if (this.#byKey.size === 0 || this.#filter[this.#slotOf(key)] !== 1) return undefined;
    return this.#byKey.get(key)?.lapses;
  }

  #slotOf(key: ByteString): number {
    return hashKey(key, 0) & (this.#filter.length - 1);
  }

  #store(key: ByteString, lapses: readonly Lapse[]): void {
    const known = this.#byKey.get(key);
    this.#byKey.delete(key);
    this.#bytes -= known?.bytes ?? 0;
    if (lapses.length === 0) return;
    const bytes = lapses.reduce(
      (sum, { lease }) => sum + lapseBytes + key.length + 2 * lease.value.length,
      0,
    );
    this.#byKey.set(key, { group: known?.group ?? this.#groupOf(key), lapses, bytes });
    this.#filter[this.#slotOf(key)] = 1;
    this.#bytes += bytes;
  }

  /**
   * Frees at least a quarter of the memory. Guarded keys may keep half of it, and no other group of
   * keys more than a quarter, so a flood of throttles doesn't displace the lapses of locks.
   */
  #evict(nowMs: number): void {
    const quarter = this.#bytesMax / 4;
    const newestFirst = [...this.#byKey].reverse();
    const guarded = newestFirst.filter(([, { group }]) => group === GUARDED);
    const others = newestFirst.filter(([, { group }]) => group !== GUARDED);
    const byGroup = new Map<number, number>();
    this.#bytes = 0;
    this.#filter.fill(0);
    for (const [key, { group, lapses, bytes }] of [...guarded, ...others]) {
      const used = byGroup.get(group) ?? 0;
      const hasRoom = used < (group === GUARDED ? 2 : 1) * quarter;
      const isOpen = lapses.some(({ untilMs, isReleased }) => untilMs >= nowMs && !isReleased);
      if (isOpen && hasRoom && this.#bytes + bytes <= 3 * quarter) {
        byGroup.set(group, used + bytes);
        this.#filter[this.#slotOf(key)] = 1;
        this.#bytes += bytes;
      } else {
        this.#byKey.delete(key);
      }
    }
  }

  #groupOf(key: ByteString): number {
    return this.#guards(key) ? GUARDED : groupOf(key);
  }
}

/** Returns whether the release that closed the lapse may have come from the next holder. */
export function isReleasedInDoubt({ isReleased, conflict }: Lapse): boolean {
  return isReleased && conflict?.result === 'doubted';
}

/** The readers of a lock share a token. */
function isOf({ lease }: Lapse, { token, grant }: Pick<LapseUpdate, 'token' | 'grant'>): boolean {
  return lease.token === token && lease.grant === grant;
}

/** A released lapse only protects the lease that was current at the time from a repetition. */
function isObsolete(lapse: Lapse, ended: Lease): boolean {
  if (isReleasedInDoubt(lapse) && lapse.doubtUntilMs >= ended.expiresAtMs) return false;
  return lapse.isReleased && (lapse.conflict?.token ?? 0) <= ended.token;
}
