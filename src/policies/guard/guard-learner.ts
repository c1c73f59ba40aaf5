import type { ByteString } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { KeyContext } from '../../commands/context.ts';
import { isAcquired } from '../../keyspace/grant.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { endsEarlier } from '../../keyspace/lock-watcher.ts';
import {
  findAcquirer,
  hasOwnName,
  isSameClient,
  isSameProcess,
  type Sender,
  senderOf,
} from '../doctor/client.ts';
import type { Doctor } from '../doctor/doctor.ts';
import {
  afterRelease,
  findHandover,
  type Habits,
  isRegular,
  patternIdOf,
  withHandovers,
} from '../doctor/habits.ts';
import { rememberedUntilMs } from '../doctor/lapses.ts';
import { misfitSentence } from '../doctor/wording.ts';
import { mayBeUnique } from '../redlock/levels.ts';
import {
  admitSuspect,
  markOf,
  NEVER_BLOCKED,
  readHabits,
  readKeyRecord,
  type Suspect,
  UNBOUND,
  writeHabits,
  writeKeyRecord,
} from './guard-record.ts';

/*
 * Records the suspects, marks and habits by which `guard.ts` decides; that file defines the words.
 *
 * The way in which a lease ends decides what the guard learns:
 *
 *   it expires                          its holder becomes a suspect
 *   it expires after a blocked release  its holder becomes a suspect that is never blocked
 *   it expires after it was shortened   nothing
 *   its holder releases it              the habit of handovers weakens
 *   a suspect releases it               its holder becomes a suspect that is never blocked
 *   any other connection releases it    the same, and the habit of handovers grows
 *
 * A suspect that is never blocked exists so that its release isn't mistaken for a handover.
 */

/** Learns from the changes of guarded leases that the guard has let through. */
export class GuardLearner {
  readonly #doctor: Doctor;
  readonly #suspectCountMax: number;

  /** @param partitionCount the partitions of a node share the limit on suspects */
  constructor(doctor: Doctor, partitionCount: number) {
    this.#doctor = doctor;
    this.#suspectCountMax = limits.suspectCountMax / Math.min(partitionCount, 32);
  }

  /** Makes the holder a suspect, unless the lease's mark explains the expiry. */
  leaseExpired(keyspace: Keyspace, lease: Lease): void {
    const holder = findAcquirer(lease);
    if (holder === undefined) return;
    const record = readKeyRecord(keyspace, lease);
    const { handover, release } = markOf(record, lease);
    // The guard refused an overwrite, and no release followed. So the overwrite was a handover.
    if (handover !== undefined) {
      this.#changeHabits(keyspace, lease, holder, (habits) => withHandovers(habits, handover));
    }
    // ShedLock's `lockAtLeastFor` shortens the lease in place of a release, so none will follow.
    if (release === 'shortened') return;
    // The blocked release may have been the real one. A further block would then cause a further
    // expiry, and so on forever.
    const protects = release === 'blocked' ? NEVER_BLOCKED : UNBOUND;
    this.#addSuspect(keyspace, lease, record.suspects, protects);
  }

  /** Called after a command that has left a lease in the key: the same one, or a new one. */
  leaseChanged({ keyspace, caller }: KeyContext, before: Lease, after: Lease): void {
    const isReplaced = after.token !== before.token;
    // Renews the habits. If they expired, the guard would refuse these overwrites again.
    if (isReplaced) this.#changeHabits(keyspace, before, senderOf(caller), (habits) => habits);
    const isShortened = endsEarlier(after, before);
    if (!isShortened && !isReplaced) return;
    // The mark passes to the new token, because ShedLock's SET XX stores a new value each time.
    const record = readKeyRecord(keyspace, before);
    const earlier = markOf(record, before);
    const release = earlier.release ?? (isShortened ? 'shortened' : undefined);
    if (release === undefined || markOf(record, after).release === release) return;
    const mark = { ...earlier, token: after.token, release };
    writeKeyRecord(keyspace, after, { suspects: record.suspects, mark });
  }

  /**
   * Counts a release for the habits of its pattern.
   *
   * @param counted the patterns whose habits the command has already changed
   */
  leaseReleased({ keyspace, caller }: KeyContext, lease: Lease, counted: Set<number>): void {
    const sender = senderOf(caller);
    const handover = findHandover(findAcquirer(lease), sender);
    if (handover !== undefined && this.#passSuspicion(keyspace, lease, sender)) return;
    // An operator's DEL of 50 keys is one handover, and doesn't switch the guard off.
    const patternId = patternIdOf(lease.key);
    if (counted.has(patternId)) return;
    counted.add(patternId);
    // Until such handovers are regular, this one may be a fault. If the holder still sends its
    // own release, `freeKeyReleased` takes the handover back.
    if (handover !== undefined && !isRegular(readHabits(keyspace, lease)[handover])) {
      const { suspects } = readKeyRecord(keyspace, lease);
      this.#addSuspect(keyspace, endedNow(keyspace, lease), suspects, NEVER_BLOCKED, handover);
    }
    this.#changeHabits(keyspace, lease, sender, (habits) => afterRelease(habits, handover));
  }

  /** Clears a suspect whose lapsed release has found the key free, because it sends only one. */
  freeKeyReleased({ keyspace, db, caller }: KeyContext, key: ByteString): void {
    const { suspects } = readKeyRecord(keyspace, { db, key });
    const at = suspects.findIndex((suspect) => isSameProcess(suspect, senderOf(caller)));
    if (at < 0) return;
    writeKeyRecord(keyspace, { db, key }, { suspects: suspects.toSpliced(at, 1) });
    // Worker B was refused the lock, but sent DEL in its `finally`, which counted as a handover.
    // The holder A now releases too, so it had handed nothing over.
    const handover = suspects[at]?.handover;
    if (handover === undefined) return;
    const habits = withHandovers(readHabits(keyspace, { db, key }), handover, -1);
    writeHabits(keyspace, { db, key }, habits);
  }

  /** Counts an increment as a handover: any client may reset a counter, as Laravel's throttle. */
  keyCounted({ keyspace, db, caller }: KeyContext, key: ByteString): void {
    const count = (habits: Habits): Habits => withHandovers(habits, 'clients');
    this.#changeHabits(keyspace, { db, key }, senderOf(caller), count);
  }

  /**
   * If a suspect has ended the lease, suspects the holder in its place, and returns true.
   *
   * Suppose that the lapsed DEL of worker A gets through, and ends the lease of worker B. B's DEL
   * then ends the lease of worker C, and so on. If these counted as handovers, they would switch
   * the guard off where it is needed most.
   */
  #passSuspicion(keyspace: Keyspace, lease: Lease, sender: Sender): boolean {
    const { suspects } = readKeyRecord(keyspace, lease);
    // A suspect with a handover has lost no lease: two machines may release each other's jobs.
    const at = suspects.findIndex((each) => !each.handover && isSameProcess(each, sender));
    if (at < 0) return false;
    // Where handovers are regular, a client that once lost a lease releases like any other.
    if (isRegular(readHabits(keyspace, lease).clients)) return false;
    // The connections of a named pool are one process, so one expiry makes all of them suspects.
    // Their releases must count all the same, or the guard would never learn that it is a pool.
    const isPool = isSameClient(sender, findAcquirer(lease)) && hasOwnName(sender);
    if (isPool) return false;
    const others = suspects.toSpliced(at, 1);
    this.#addSuspect(keyspace, endedNow(keyspace, lease), others, NEVER_BLOCKED);
    return true;
  }

  /** Stores the holder of a lease that has ended as a suspect, after the key's other suspects. */
  #addSuspect(
    keyspace: Keyspace,
    lease: Lease,
    others: readonly Suspect[],
    protects: number,
    handover?: keyof Habits,
  ): void {
    assert(isAcquired(lease), 'only the holder of a lock becomes a suspect');
    const holder = findAcquirer(lease);
    if (holder === undefined || keyspace.isFull) return;
    // The guard blocks no client on this pattern, so a record would only cost memory.
    if (isRegular(readHabits(keyspace, lease).clients)) return;
    if (!admitSuspect(keyspace, lease, this.#suspectCountMax)) return;
    // Only an owner that the next holder may share is worth storing, and only if it is short.
    const { value } = lease;
    const owner = mayBeUnique(value) || value.length > limits.uniqueOwnerBytesMax ? '' : value;
    const suspect = { ...holder, owner, untilMs: rememberedUntilMs(lease), protects, handover };
    writeKeyRecord(keyspace, lease, { suspects: [...others, suspect] });
  }

  /** Stores the habits if they change or are due for renewal. */
  #changeHabits(
    keyspace: Keyspace,
    subject: Pick<Lease, 'db' | 'key'>,
    sender: Sender,
    change: (habits: Habits) => Habits,
  ): void {
    const before = readHabits(keyspace, subject);
    const habits = change(before);
    const isSame = habits.clients === before.clients && habits.connections === before.connections;
    if (isSame && !before.isStale) return;
    writeHabits(keyspace, subject, habits);
    if (!isRegular(habits.clients)) return;
    // The guard is now off for this pattern. Each renewal repeats the finding, because findings
    // don't survive a restart.
    if (before.isStale || !isRegular(before.clients)) {
      this.#doctor.report(keyspace, 'guard-does-not-fit', subject, sender, misfitSentence);
    }
  }
}

/** Returns the lease with its real end, from which the time for remembering its holder counts. */
function endedNow({ nowMs }: Keyspace, lease: Lease): Lease {
  return { ...lease, expiresAtMs: nowMs };
}
