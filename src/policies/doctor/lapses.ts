import type { ByteString } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type Linked, LinkedList } from '../../base/linked-list.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import { hashKey } from '../../keyspace/key-index.ts';
import { type Lease, leaseOf } from '../../keyspace/lease.ts';
import { findAcquirer, isSameClient, type Sender } from './client.ts';
import type { Finding } from './finding.ts';
import { GroupRates, groupOf } from './key-groups.ts';
import type { Ending, LapseUpdate } from './note.ts';
import { ownersOf } from './owners.ts';
import { looksRandom } from './random-owners.ts';

/** A lease that has ended without a release, so that its holder may still rely on it. */
export interface Lapse {
  /** Its `expiresAtMs` is the time at which it ended. */
  readonly lease: Lease;
  readonly owners: readonly ByteString[];
  readonly holder: Sender;
  readonly ending: 'expired' | Ending;
  /** The client that ended it, unless it expired. */
  readonly endedBy: Sender | undefined;
  /** Whether a request that names no owner may belong to it. */
  readonly isLock: boolean;
  /** Whether others may have held the lock legitimately at the same time. */
  readonly isShared: boolean;
  /** The log time until which it is remembered. */
  readonly untilMs: number;
  /** What the findings about its end have shown, if there are any. */
  reported: EvidenceLevel | undefined;
  isReleased: boolean;
  /** Whether its owner has tried to acquire the lock again, or never knew that it had it. */
  isRetried: boolean;
  /** Whether a later lease has had the same owner, so that naming it proves nothing. */
  hasCommonOwner: boolean;
  /** The token of the last later lease that its holder has changed, or tried to. */
  metToken: number;
}

/**
 * From the weakest to the strongest. A `harmless` finding proves that the holder was late, but no
 * other lease had begun yet. `proven` closes the case.
 */
const evidences = ['possible', 'harmless', 'proven'] as const;

export type EvidenceLevel = (typeof evidences)[number];

export type NewLapse = Omit<Lapse, 'holder' | 'untilMs' | Learned>;
type Learned = 'isReleased' | 'hasCommonOwner' | 'metToken';

/** A lease that has begun and ended since a lapse. */
export type Successor = Pick<Lease, 'db' | 'token' | 'grant'>;

/** The lapses of one key, in all databases. */
export interface KeyLapses {
  /** Oldest first. */
  readonly all: readonly Lapse[];
  /** Those of all lapses. Most requests name none of them, and need no look at the lapses. */
  readonly owners: readonly ByteString[];
  readonly bytes: number;
}

/** The last ends of a key's leases in one database. */
export interface Ends {
  readonly lastEnded: Successor;
  readonly lastReleased: Successor | undefined;
}

interface StoredLapses extends KeyLapses, Linked<StoredLapses> {
  readonly key: ByteString;
  /** One for each database in which the key has had a lapse. */
  ends: readonly Ends[];
}

/** The keys with the same `groupOf`, in the order of their last lapses. */
interface KeyGroup {
  readonly keys: LinkedList<StoredLapses>;
  bytes: number;
}

/** Measured memory use of a lapse, excluding its key, value and grant. */
const lapseBytes = 700;

/** A lapse gets one finding, and a further one only if that shows more than the last. */
export function addsEvidence({ reported }: Lapse, evidence: EvidenceLevel): boolean {
  return reported === undefined || evidences.indexOf(evidence) > evidences.indexOf(reported);
}

export function evidenceOf({ kind, isPossible, isOverlap }: Finding): EvidenceLevel {
  if (isPossible) return 'possible';
  return kind === 'late-holder' && !isOverlap ? 'harmless' : 'proven';
}

/** Returns the log time until which the holder of an ended lease may be lapsed. */
export function rememberedUntilMs(lease: Lease): number {
  const endMs = lease.expiresAtMs;
  return endMs + Math.max(limits.lapseMsMin, 3 * (endMs - grantedAtMs(lease)));
}

/**
 * The recent lapses of one partition, in bounded memory.
 *
 * The leader learns of each change twice: when it makes it, because the next request may depend on
 * it, and from the log. So every change can be repeated.
 */
export class Lapses {
  readonly #bytesMax: number;
  readonly #byKey = new Map<ByteString, StoredLapses>();
  readonly #groups = new Map<number, KeyGroup>();
  /** The number of keys with each hash. A miss in a large `Map` would take much longer. */
  readonly #filter: Uint16Array;
  readonly #rates = new GroupRates();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
    this.#filter = new Uint16Array(2 ** Math.floor(Math.log2(bytesMax / 128)));
  }

  get isEmpty(): boolean {
    return this.#byKey.size === 0;
  }

  find(key: ByteString): KeyLapses | undefined {
    return this.#find(key);
  }

  findEnds({ db, key }: Pick<Lease, 'db' | 'key'>): Ends | undefined {
    return this.#find(key)?.ends.find(({ lastEnded }) => lastEnded.db === db);
  }

  /** Returns the lapses of a key that are still remembered, oldest first. */
  of({ db, key }: Pick<Lease, 'db' | 'key'>, nowMs: number): readonly Lapse[] {
    const all = this.find(key)?.all ?? [];
    return all.filter(({ lease, untilMs }) => lease.db === db && untilMs >= nowMs);
  }

  /** Returns false if keys like this one lapse too often for a further lapse. */
  hasRoomFor(key: ByteString, nowMs: number): boolean {
    return this.#rates.hasRoom(groupOf(key), nowMs);
  }

  add(added: NewLapse): void {
    const { lease, owners } = added;
    const { key, expiresAtMs: endMs } = lease;
    const earlier = this.find(key)?.all ?? [];
    if (earlier.some((each) => isOf(each, lease) && each.lease.expiresAtMs >= endMs)) return;
    const holder = findAcquirer(lease);
    if (holder === undefined) return;
    // With a spread, V8 would give each lapse a hidden class of its own, and twice the memory.
    const lapse: Lapse = {
      owners,
      ending: added.ending,
      endedBy: added.endedBy,
      isLock: added.isLock,
      isShared: added.isShared,
      reported: added.reported,
      isRetried: added.isRetried,
      lease: owners.length === 0 ? leaseOf({ ...lease, value: '', elements: undefined }) : lease,
      holder,
      untilMs: rememberedUntilMs(lease),
      isReleased: false,
      hasCommonOwner: false,
      metToken: 0,
    };
    const kept = earlier.filter(
      (each) => !isOf(each, lease) && !each.isReleased && each.untilMs >= endMs,
    );
    this.#store(key, kept.slice(1 - limits.lapsesPerKeyMax).concat(lapse));
    this.#rates.count(groupOf(key), endMs);
    while (this.#bytes > this.#bytesMax) this.#remove(this.#getVictim(endMs));
  }

  /** Records the end of a lease, which concerns the earlier lapses of its key. */
  noteEnd(lease: Lease, isReleased: boolean): void {
    const { db, key, token, grant } = lease;
    const known = this.#find(key);
    if (!known?.all.some((lapse) => lapse.lease.db === db)) return;
    const lastEnded = { db, token, grant };
    const lastReleased = isReleased ? lastEnded : this.findEnds(lease)?.lastReleased;
    const others = known.ends.filter((each) => each.lastEnded.db !== db);
    known.ends = others.concat({ lastEnded, lastReleased });
    for (const owner of ownersOf(lease)) {
      if (!known.owners.includes(owner)) continue;
      const holder = findAcquirer(lease);
      for (const lapse of known.all) {
        if (lapse.isRetried || lapse.lease.db !== db || lapse.lease.token >= token) continue;
        if (!lapse.owners.includes(owner)) continue;
        lapse.hasCommonOwner = true;
        lapse.isRetried = looksRandom(owner) || isSameClient(lapse.holder, holder);
      }
    }
    // This replica expired the lease as a leader, but lost that change.
    const last = known.all.at(-1);
    const isVoid = isReleased && last?.ending === 'expired' && isOf(last, lease);
    if (isVoid) this.#store(key, known.all.slice(0, -1));
  }

  update(key: ByteString, update: LapseUpdate, finding?: Finding): void {
    const lapse = this.find(key)?.all.find((each) => isOf(each, update));
    if (lapse === undefined) return;
    // The format of a note has no `harmless`, so its finding shows that.
    const evidence = finding === undefined ? update.reported : evidenceOf(finding);
    if (evidence !== undefined && addsEvidence(lapse, evidence)) lapse.reported = evidence;
    lapse.isReleased ||= update.isReleased;
    lapse.isRetried ||= update.isRetried === true;
    lapse.metToken = Math.max(lapse.metToken, update.metToken ?? 0);
  }

  #find(key: ByteString): StoredLapses | undefined {
    if (this.#byKey.size === 0 || this.#filter[this.#slotOf(key)] === 0) return undefined;
    return this.#byKey.get(key);
  }

  #slotOf(key: ByteString): number {
    return hashKey(key, 0) & (this.#filter.length - 1);
  }

  #store(key: ByteString, all: readonly Lapse[]): void {
    const known = this.#byKey.get(key);
    if (known !== undefined) this.#remove(known);
    if (all.length === 0) return;
    const stored: StoredLapses = {
      key,
      all,
      // Unlike `flatMap`, `concat` allocates no spare capacity.
      owners: noOwners.concat(...all.map((lapse) => lapse.owners)),
      bytes: all.reduce((sum, lapse) => sum + bytesOfLapse(lapse), 0),
      ends: known?.ends ?? noEnds,
      older: undefined,
      newer: undefined,
    };
    this.#byKey.set(key, stored);
    this.#count(stored, 1).keys.add(stored);
  }

  #remove(stored: StoredLapses): void {
    this.#byKey.delete(stored.key);
    this.#count(stored, -1).keys.delete(stored);
  }

  /** Adds a key to the totals or subtracts it, and returns its group. */
  #count({ key, bytes }: StoredLapses, sign: 1 | -1): KeyGroup {
    const slot = this.#slotOf(key);
    this.#filter[slot] = (this.#filter[slot] ?? 0) + sign;
    this.#bytes += sign * bytes;
    const id = groupOf(key);
    const group = this.#groups.get(id) ?? { keys: new LinkedList<StoredLapses>(), bytes: 0 };
    group.bytes += sign * bytes;
    if (group.bytes === 0) this.#groups.delete(id);
    else this.#groups.set(id, group);
    return group;
  }

  /**
   * Returns the key to evict, which is the oldest of its group. Keys whose holders can't be lapsed
   * any more come first. Next are the groups that take more than a quarter of the memory, so that a
   * flood of throttles doesn't displace the lapses of locks.
   */
  #getVictim(nowMs: number): StoredLapses {
    let victim: StoredLapses | undefined;
    let rankMax = Number.NEGATIVE_INFINITY;
    for (const { keys, bytes } of this.#groups.values()) {
      const { oldest } = keys;
      assert(oldest !== undefined, 'a group has a key');
      if (oldest.all.every((lapse) => lapse.untilMs < nowMs || lapse.isReleased)) return oldest;
      const endMs = oldest.all.at(-1)?.lease.expiresAtMs ?? 0;
      const rank = bytes > this.#bytesMax / 4 ? bytes : -endMs;
      if (rank <= rankMax) continue;
      rankMax = rank;
      victim = oldest;
    }
    assert(victim !== undefined, 'a full table has a key');
    return victim;
  }
}

const noOwners: readonly ByteString[] = [];

const noEnds: readonly Ends[] = [];

function bytesOfLapse({ lease: { key, value, grant } }: Lapse): number {
  return lapseBytes + key.length + 2 * (value.length + grant.length);
}

/** The readers of a lock share a token. */
function isOf({ lease }: Lapse, { token, grant }: Pick<LapseUpdate, 'token' | 'grant'>): boolean {
  return lease.token === token && lease.grant === grant;
}
