import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../keyspace/lease.ts';
import { clientOf, findAcquirer } from './client.ts';
import { type FindLease, mayBeWhole, sameAttemptMs } from './copies.ts';
import type { DoctorState } from './examination.ts';
import { findingOf } from './finding.ts';
import { isExclusive, looksLikeData } from './owners.ts';
import { mixedStory } from './wording.ts';

/** The leases that one key had at the same time. */
interface Overlap {
  /** The lease in database 0. */
  readonly single: Lease;
  readonly leases: readonly Lease[];
  /** The lease whose grant has caused the overlap. */
  readonly last: Lease;
}

/**
 * Reports a key that has a majority of copies, and another holder in database 0. That happens if a
 * program switches to or from a database for each address without a pause.
 *
 * A split vote in a list that includes database 0 looks the same until the doctor knows the whole
 * list. So an overlap is judged again in a later round, when all requests of the attempts have run.
 */
export class MixedDatabases {
  readonly #doctor: DoctorState;
  readonly #overlaps = new Map<ByteString, Overlap>();

  constructor(doctor: DoctorState) {
    this.#doctor = doctor;
  }

  leaseGranted(last: Lease, find: FindLease): void {
    const single = last.db === 0 ? last : find(0, last.key);
    if (single === undefined || looksLikeData(single.value)) return;
    if (this.#doctor.copies.databasesOf(single).length > 1) return;
    if (last.key.length > limits.lockBytesMax) return;
    if (this.#overlaps.size >= limits.mixedLockCountMax) return;
    const leases = [last, ...this.#doctor.copies.findOthers(last, find)].filter(
      ({ expiresAtMs }) => expiresAtMs === NEVER || expiresAtMs > grantedAtMs(last),
    );
    // While the list is still being learned, more copies are better evidence.
    if (leases.length <= (this.#overlaps.get(last.key)?.leases.length ?? 0)) return;
    const overlap = { single, leases, last };
    if (leases.some(({ db }) => db === 0) && this.#findRival(overlap))
      this.#overlaps.set(last.key, overlap);
  }

  review(keyspace: Keyspace, isLeader: boolean): void {
    const { nowMs } = keyspace;
    for (const [key, overlap] of this.#overlaps) {
      if (isLeader && nowMs - grantedAtMs(overlap.last) < sameAttemptMs) continue;
      this.#overlaps.delete(key);
      // A failover may have lost the refusals that would have completed the list.
      const isInterrupted = this.#doctor.recent.mayBeRetry(nowMs, overlap.last, nowMs);
      if (isLeader && !isInterrupted) this.#report(keyspace, overlap);
    }
  }

  /** Returns a copy whose holder had the lock in a list without database 0. */
  #findRival({ single, leases }: Overlap): Lease | undefined {
    const { copies } = this.#doctor;
    if (copies.databasesOf(single).length > 1) return undefined;
    return leases.find((copy) => {
      if (copies.databasesOf(copy).length === 1) return false;
      // Readers and the permits of a semaphore are meant to overlap.
      if (!isExclusive(copy) && !isExclusive(single)) return false;
      return copies.holdsLock(copy, (db) => leases.find((each) => each.db === db));
    });
  }

  #report(keyspace: Keyspace, overlap: Overlap): void {
    const copy = this.#findRival(overlap);
    if (copy === undefined) return;
    const databases = this.#doctor.copies.databasesOf(copy);
    // The unknown database may be database 0.
    if (!mayBeWhole(databases)) return;
    const sides = [
      { holder: findAcquirer(overlap.single), databases: [0] },
      { holder: findAcquirer(copy), databases },
    ] as const;
    const [first, second] = overlap.last.db === 0 ? [sides[1], sides[0]] : sides;
    if (second.holder === undefined) return;
    const subject = { db: 0, key: copy.key, client: clientOf(second.holder) };
    const details = { atMs: this.#doctor.wallMs, isPossible: true };
    const story = mixedStory({ first, second: { ...second, holder: second.holder } });
    const finding = findingOf({ kind: 'mixed-databases', ...subject, ...details }, story);
    this.#doctor.publish(keyspace, { ...subject, isBlocked: false, finding });
  }
}
