import type { ByteString } from '../../base/byte-string.ts';
import { FatalAssertionError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { CommittedState } from '../../keyspace/committed-state.ts';
import { noteChannel } from '../../keyspace/effect.ts';
import { grantedAtMs, hasKeptId, isAcquired, packedGrantOf } from '../../keyspace/grant.ts';
import { findHold } from '../../keyspace/holders.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import {
  type Holder,
  type Lease,
  leaseOf,
  leaseOfHold,
  NEVER,
  splitAddress,
  tokenOf,
} from '../../keyspace/lease.ts';
import type { Cause } from '../../keyspace/lock-history.ts';
import { endsEarlier, type LeaseChange, type LockWatcher } from '../../keyspace/lock-watcher.ts';
import type { PolicyContext } from '../context.ts';
import { RefusalTable } from './activity.ts';
import type { ClientWork } from './call.ts';
import {
  type Client,
  clientOf,
  findAcquirer,
  isSameProcess,
  type Sender,
  senderOf,
} from './client.ts';
import { Copies, type FindLease } from './copies.ts';
import { type DoctorState, Examination } from './examination.ts';
import { ExtensionTable } from './extensions.ts';
import { type DoctorEvent, type FindingKind, findingOf } from './finding.ts';
import { Groups } from './groups.ts';
import {
  afterRelease,
  findHandover,
  type Habits,
  NO_HABITS,
  patternIdOf,
  withHandovers,
} from './habits.ts';
import { Lapses, type NewLapse } from './lapses.ts';
import { MixedDatabases } from './mixed-databases.ts';
import { decodeNote, encodeNote, type Note } from './note.ts';
import { isCount, isExclusive, ownersOf } from './owners.ts';
import { looksRandom } from './random-owners.ts';
import { RecentRequests } from './recent-requests.ts';
import { examineStarvation, type Starvation } from './starvation.ts';
import { StuckLocks } from './stuck-locks.ts';
import type { RedlockReport } from './wording.ts';

/** The parts of the server that a doctor uses. */
export interface DoctorHost {
  readonly observer: { doctorEvent(event: DoctorEvent): void };
  readonly guardedLocks?: ((key: ByteString) => boolean) | undefined;
  /** See `ServerPort.onBug`. */
  readonly onBug?: ((bug: DoctorBug) => void) | undefined;
  wallMicros(): number;
}

interface DoctorBug {
  readonly source: 'doctor';
  readonly thrown: unknown;
}

const NO_HOST: DoctorHost = { observer: { doctorEvent: () => undefined }, wallMicros: () => 0 };

/**
 * Finds the locking faults of clients in one partition. It changes neither a lease nor a reply.
 * `policies/hooks.ts` calls it after each request and committed effect, and the router calls
 * `doctor-rounds.ts` every tick.
 *
 * Every replica follows the lock history, and remembers the leases that ended without a release
 * (`lapses.ts`) and who releases the others (`habits.ts`). The leader compares each finished
 * request with them (`examination.ts`). Its conclusions reach all replicas through the log
 * (`note.ts`), and each of them counts the findings (`groups.ts`).
 *
 * A bug here must not cost a reply, so the methods that only observe catch their exceptions. Those
 * that write to the keyspace leave that to `execution/containment.ts`.
 */
export class Doctor implements LockWatcher, DoctorState {
  readonly lapses: Lapses;
  readonly recent: RecentRequests;
  readonly copies: Copies;
  readonly mixed = new MixedDatabases(this);
  readonly groups: Groups;
  readonly stuck: StuckLocks;
  readonly refusals: RefusalTable;
  readonly extensions: ExtensionTable;
  /** The Unix time since which this replica has all findings. */
  sinceMs = 0;
  readonly findCommitted: FindLease;
  #host = NO_HOST;
  /** By `patternIdOf`; only those that have any weight. */
  readonly #habits = new Map<number, Habits>();

  /** @param partitionCount the partitions of a node share the limits */
  constructor(findCommitted: FindLease, partitionCount = 1) {
    this.findCommitted = findCommitted;
    const partOf = (limit: number): number => limit / Math.min(partitionCount, 32);
    this.lapses = new Lapses(partOf(limits.lapseBytesMax));
    this.recent = new RecentRequests(partOf(limits.recalledRequestCountMax));
    this.copies = new Copies(partOf(limits.listPatternCountMax), (lease) =>
      this.stuck.times.patternHashOf(lease),
    );
    this.groups = new Groups(Math.max(32, partOf(limits.findingGroupCountMax)));
    this.stuck = new StuckLocks(this, Math.max(256, partOf(limits.stuckLockCountMax)));
    this.refusals = new RefusalTable(partOf(limits.activeLeaseCountMax));
    this.extensions = new ExtensionTable(partOf(limits.activeLeaseCountMax));
  }

  start(host: DoctorHost): void {
    this.#host = host;
    this.resetSince();
  }

  /** Called if this replica has missed entries, and so perhaps findings. */
  resetSince(): void {
    try {
      this.sinceMs = this.wallMs;
      this.stuck.times.forgetHeld();
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  get wallMs(): number {
    return Math.floor(this.#host.wallMicros() / 1_000);
  }

  habitsOf(key: ByteString): Habits {
    return this.#habits.size === 0 ? NO_HABITS : (this.#habits.get(patternIdOf(key)) ?? NO_HABITS);
  }

  /** Returns the time to live that the lease got last; undefined if that is unknown. */
  findTtlMs(lease: Lease, nowMs: number): number | undefined {
    const { db, key, value, expiresAtMs } = lease;
    const stored = this.findCommitted(db, key);
    const committed = stored?.type === 'holders' ? findHold(stored, value) : stored;
    // An expiry that isn't committed yet has just been set.
    if (committed?.expiresAtMs !== expiresAtMs) return expiresAtMs - nowMs;
    const sinceMs = this.extensions.findLast(lease, lease)?.atMs ?? grantedAtMs(lease);
    const isKnown = sinceMs >= this.extensions.knownSinceMs && key.length <= limits.lockBytesMax;
    return isKnown ? expiresAtMs - sinceMs : undefined;
  }

  isGuarded(key: ByteString): boolean {
    return this.#host.guardedLocks?.(key) === true;
  }

  /** Examines a request that has just run, and adds the notes about it to the turn's effects. */
  examine(
    keyspace: Keyspace,
    work: ClientWork,
    earliestMs: number,
    context: PolicyContext,
    redlock?: RedlockReport,
  ): void {
    if (work.caller.peerAddress === '') return;
    new Examination(this, keyspace, work, earliestMs, context).run(redlock);
  }

  /** Counts a wait that has ended without its lock as a refusal. */
  waitFailed(keyspace: Keyspace, lease: Lease, caller: Holder, sinceMs: number): void {
    try {
      if (caller.peerAddress !== '') this.refusals.add(keyspace, lease, senderOf(caller), sinceMs);
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  pollersPassed(keyspace: Keyspace, lease: Lease, starvation: Starvation): void {
    try {
      examineStarvation(this, keyspace, lease, starvation);
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  /** Publishes a finding of the votes or the guard. It is rolled back with its request. */
  report(
    keyspace: Keyspace,
    kind: FindingKind,
    { db, key, lateMs = 0 }: Pick<Lease, 'db' | 'key'> & { readonly lateMs?: number },
    client: Client,
    sentence: string,
  ): void {
    let message: ByteString;
    try {
      const finding = findingOf({ kind, db, key, client, atMs: this.wallMs, lateMs }, [sentence]);
      message = encodeNote({ db, key, client: clientOf(client), isBlocked: false, finding });
    } catch (thrown) {
      return this.#survive(thrown);
    }
    keyspace.publish(noteChannel, message, 'spublish');
  }

  publish(keyspace: Keyspace, note: Note): void {
    keyspace.publish(noteChannel, encodeNote(note), 'spublish');
    this.#applyToLapses(note);
  }

  /** Applies a committed note. */
  commit(message: ByteString, isOwn: boolean, committed: CommittedState): void {
    try {
      const note = decodeNote(message);
      if (note === undefined) return;
      this.#applyToLapses(note);
      const { db, key, client, finding, isBlocked, handovers, stuck } = note;
      if (handovers !== undefined) {
        this.#setHabits(key, withHandovers(this.habitsOf(key), handovers.kind, handovers.count));
      }
      if (stuck !== undefined && !isOwn) this.stuck.follow(committed.find(db, key), stuck, finding);
      if (finding !== undefined && stuck === undefined) this.groups.add(finding);
      if (!isOwn || (finding === undefined && !isBlocked)) return;
      const blocked = isBlocked ? { db, key, client } : undefined;
      this.#host.observer.doctorEvent({ finding, blocked });
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  leaseGranted(lease: Lease): void {
    try {
      this.stuck.times.granted(lease);
      if (!this.copies.mayExist(lease)) return;
      this.copies.learn(lease, this.findCommitted, grantedAtMs(lease));
      this.mixed.leaseGranted(lease, this.findCommitted);
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  holdExtended(
    lock: Pick<Lease, 'db' | 'key'>,
    hold: Pick<Lease, 'grant'>,
    atMs: number,
    cause: Cause | undefined,
  ): void {
    try {
      const sender = cause && senderOfCause(cause);
      const isOwn = sender === undefined || isSameProcess(sender, findAcquirer(hold));
      this.extensions.add(lock, hold, { atMs, other: isOwn ? undefined : sender });
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  leaseChanged(change: LeaseChange): void {
    try {
      const { lease, next, kind, cause, isShared } = change;
      const mayBeCopy = this.copies.mayExist(lease);
      if (mayBeCopy) this.copies.learn(lease, this.findCommitted, change.atMs);
      const isMinority = mayBeCopy && !this.copies.holdsLock(lease, this.findCommitted);
      this.stuck.leaseChanged(change, isMinority);
      if (kind !== 'extended') this.lapses.noteEnd(lease, kind === 'released');
      if (kind === 'expired') return this.leaseExpired(lease, isShared);
      if (!isAcquired(lease) || isShared || cause?.kind === 'force') return;
      const { key } = lease;
      if (next !== undefined) {
        if (endsEarlier(next, lease)) this.recent.mark(next, 'shortened');
        if (isCount(lease, next))
          this.#setHabits(key, withHandovers(this.habitsOf(key), 'clients', 2));
      } else if (cause !== undefined || this.#habits.size > 0) {
        const handover = cause && findHandover(findAcquirer(lease), senderOfCause(cause));
        const habits = this.habitsOf(key);
        if (handover || habits !== NO_HABITS) this.#setHabits(key, afterRelease(habits, handover));
      }
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  /** The leader also calls this before the expiry is committed. */
  leaseExpired(lease: Lease, isShared = false): void {
    try {
      if (hasKeptId(lease) || !this.lapses.hasRoomFor(lease.key, lease.expiresAtMs)) return;
      const mark = this.recent.findMark(lease);
      this.#addLapse(lease, {
        ending: 'expired',
        endedBy: undefined,
        // A holder that shortens its lease lets it expire on purpose (ShedLock's `lockAtLeastFor`).
        isLock: isAcquired(lease) && mark !== 'shortened',
        isShared: isShared || !isExclusive(lease),
        reported: mark === 'cut' ? 'proven' : undefined,
        isRetried: mark === 'unaware' || mark === 'no-quorum',
      });
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  flushing(committed: CommittedState, db: number, atMs: number, cause: Cause | undefined): void {
    try {
      this.stuck.times.forgetHeld();
      if (cause === undefined) return;
      const endedBy = senderOfCause(cause);
      let left = limits.flushedKeyCountMax;
      for (const lease of committed.list(db)) {
        left -= 1;
        if (left < 0) return;
        if (!isAcquired(lease) || findAcquirer(lease)?.address === endedBy.address) continue;
        if (lease.expiresAtMs !== NEVER && lease.expiresAtMs <= atMs) continue;
        if (!this.lapses.hasRoomFor(lease.key, atMs)) continue;
        const ended = leaseOf({ ...lease, expiresAtMs: atMs });
        const rest = { isLock: true, reported: undefined, isRetried: false };
        this.#addLapse(ended, {
          ending: 'flushed',
          endedBy,
          isShared: !isExclusive(lease),
          ...rest,
        });
      }
    } catch (thrown) {
      this.#survive(thrown);
    }
  }

  #survive(thrown: unknown): void {
    const { onBug } = this.#host;
    if (onBug === undefined || thrown instanceof FatalAssertionError) throw thrown;
    onBug({ source: 'doctor', thrown });
  }

  #addLapse(lease: Lease, fields: Omit<NewLapse, 'lease' | 'owners'>): void {
    const owners = ownersOf(lease);
    if (isAcquired(lease) || owners.some(looksRandom))
      this.lapses.add({ lease, owners, ...fields });
  }

  #setHabits(key: ByteString, habits: Habits): void {
    if (habits.clients + habits.connections === 0) this.#habits.delete(patternIdOf(key));
    else this.#habits.set(patternIdOf(key), habits);
  }

  #applyToLapses({ db, key, client, update, finding, victim, cutToken }: Note): void {
    if (update !== undefined) this.lapses.update(key, update, finding);
    if (cutToken !== undefined) this.recent.mark({ token: cutToken }, 'cut');
    if (victim === undefined) return;
    const { owner, atMs, ending, reported, address = client.host } = victim;
    const lease = leaseOfHold({ db, key }, owner, {
      token: tokenOf(victim.token),
      expiresAtMs: atMs,
      serverExpiresAtMs: atMs,
      grant: packedGrantOf(victim.grant),
    });
    this.lapses.add({
      lease,
      owners: owner === '' ? [] : [owner],
      ending,
      endedBy: { ...client, address },
      // A worker may release what another process took, and a cache may be filled with NX.
      isLock: ending !== 'overwritten' && ending !== 'released',
      isShared: false,
      reported,
      isRetried: false,
    });
  }
}

function senderOfCause(cause: Cause): Sender {
  const { peerAddress, account } = splitAddress(cause.peerAddress);
  return senderOf({ peerAddress, account, name: cause.name });
}
