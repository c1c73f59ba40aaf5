import type { ByteString } from '../../base/byte-string.ts';
import { isCandidate } from '../../base/candidate.ts';
import { limits } from '../../base/limits.ts';
import { forceCommand } from '../../base/pasted-commands.ts';
import { grantedAtMs, isAcquired, isForSession } from '../../keyspace/grant.ts';
import { findHold, outerHoldersOf } from '../../keyspace/holders.ts';
import { kindOf } from '../../keyspace/key-kind.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, leaseOfHold, NEVER } from '../../keyspace/lease.ts';
import { endsEarlier, type LeaseChange } from '../../keyspace/lock-watcher.ts';
import { idOf } from './activity.ts';
import { clientOf, findAcquirer, type Sender } from './client.ts';
import { type ConnectionReport, findClosedAtMs, type Sighting } from './connection-report.ts';
import type { DoctorState } from './examination.ts';
import { type Finding, findingOf } from './finding.ts';
import { type Group, mergeGroups } from './groups.ts';
import { patternIdOf } from './habits.ts';
import { HoldTimes } from './hold-times.ts';
import type { StuckFacts } from './note.ts';
import { isExclusive, isKept, looksLikeData } from './owners.ts';
import { stuckStory } from './wording.ts';

/*
 * A lock is stuck if other clients want it, and it has been held for much longer than locks like it
 * usually are. Its holder has died, or hangs while its client keeps extending the lease. The life
 * cycle of its entry:
 *
 *   wanted     The leader has refused the lock to a client.
 *   overdue    A note has told all replicas. Every node reports on the holder's address.
 *   reported   At least two rounds later, a second note has made it a finding.
 *
 * Any change of the lease but an extension ends the entry, and with it the finding. An extension
 * ends the finding unless the whole lease has lasted too long.
 */

interface Entry {
  lease: Lease;
  readonly holder: Sender;
  readonly isShared: boolean;
  /** The lease hasn't changed since this log time. */
  sinceMs: number;
  /** The log time before which it isn't overdue, whatever its usual time. */
  dueMs: number;
  state: 'wanted' | 'overdue' | 'reported';
  facts: { -readonly [Name in keyof StuckFacts]: StuckFacts[Name] };
  /** The Unix time of the finding. */
  reportedAtMs: number;
  /** The log time at which the holder's connection was last reported as open. */
  openAtMs: number;
  /** The last report of each node on the holder's address, by node id. */
  readonly sightings: Map<number, Sighting>;
}

/** A lock is overdue after this multiple of its usual time. */
const usualFactor = 4;

/** A connected holder with less time left may still extend its lease, or mean it to expire. */
const patienceMs = 300_000;

/** The number of refusals that make up for having seen no release of a lease of that length. */
const insistentCount = 10;

/**
 * A refusal must stay cheap, however many holders the lock has. A stuck holder expires before those
 * that come and go, or after them if its lease is longer, so only both ends are compared.
 */
const comparedHolderCount = 8;

/** The locks of one partition that are stuck, or may become so. */
export class StuckLocks {
  readonly times: HoldTimes;
  readonly #doctor: DoctorState;
  readonly #weightMax: number;
  readonly #entries = new Map<ByteString, Entry>();
  #weight = 0;
  /** By `patternIdOf`. One pattern gets at most half of the memory. */
  readonly #weights = new Map<number, number>();

  constructor(doctor: DoctorState, countMax: number) {
    this.#doctor = doctor;
    this.#weightMax = countMax;
    this.times = new HoldTimes(countMax / 2);
  }

  get reportedCount(): number {
    return [...this.#entries.values()].filter((entry) => this.#isReported(entry)).length;
  }

  /** Returns the current findings. The worst of each group is the lock that is held longest. */
  list(keyspace: Keyspace, mayRead: (key: ByteString) => boolean): readonly Group[] {
    const groups = [...this.#entries.values()]
      .filter(
        (entry) =>
          this.#update(entry, keyspace) && this.#isReported(entry) && mayRead(entry.lease.key),
      )
      .map((entry) => this.#groupOf(entry, keyspace.nowMs));
    return mergeGroups(groups);
  }

  /** Returns the finding about one lock, if it is stuck. */
  about(lock: Pick<Lease, 'db' | 'key'>, keyspace: Keyspace): readonly Group[] {
    const entry = this.#entries.get(idOf(lock));
    const isStuck = entry !== undefined && this.#update(entry, keyspace) && this.#isReported(entry);
    return isStuck ? [this.#groupOf(entry, keyspace.nowMs)] : [];
  }

  /** Counts a request that has found the lock taken. Only the leader sees those. */
  noteWanted(stored: Lease, count: 'refusalCount' | 'readCount', nowMs: number): void {
    if (count === 'readCount' && (stored.type !== 'string' || looksLikeData(stored.value))) return;
    let entry = this.#entries.get(idOf(stored));
    if (entry === undefined || findSame(stored, entry.lease) === undefined) {
      const lease = oldestHoldOf(stored);
      if (!isLock(lease) || !this.#hasUsualTime(lease) || isKept(lease)) return;
      entry = this.#add(stored, nowMs);
    }
    if (entry !== undefined) entry.facts[count] += 1;
  }

  /** @param isMinority whether its holder has too few copies, as after a failed attempt */
  leaseChanged(change: LeaseChange, isMinority: boolean): void {
    const { lease, next, cause } = change;
    const known = this.#entries.size === 0 ? undefined : this.#entries.get(idOf(lease));
    const entry = known && isSameLease(known.lease, lease) ? known : undefined;
    if (entry !== undefined && !(next && isSameLease(next, lease))) this.#remove(entry);
    const isFreed = entry?.facts.closedAtMs !== undefined && cause !== undefined;
    this.times.changed(change, isMinority || isFreed || cause?.kind === 'force');
  }

  /**
   * Makes one round. Returns the holders' addresses whose connections may have closed.
   *
   * @param nodeIds all nodes of the cluster
   */
  review(keyspace: Keyspace, isLeader: boolean, nodeIds: readonly number[]): readonly string[] {
    const addresses = new Set<string>();
    let noteBytes = 0;
    for (const entry of this.#entries.values()) {
      if (!this.#update(entry, keyspace)) continue;
      const { state, lease, holder, facts } = entry;
      if (state === 'overdue' && facts.closedAtMs === undefined) {
        addresses.add(holder.address);
        this.#noteClosing(entry, nodeIds, keyspace.nowMs);
      }
      // A new leader waits for the next report.
      if (!isLeader) entry.openAtMs = keyspace.nowMs;
      if (
        !isLeader ||
        noteBytes > limits.stuckNoteBytesMax ||
        !this.#advance(entry, keyspace.nowMs)
      )
        continue;
      const { db, key } = lease;
      const finding = state === 'overdue' ? this.#findingOf(entry, keyspace.nowMs) : undefined;
      const note = { db, key, client: clientOf(holder), isBlocked: false, stuck: facts, finding };
      const { effectBytes } = keyspace;
      this.#doctor.publish(keyspace, note);
      noteBytes += keyspace.effectBytes - effectBytes;
    }
    return [...addresses];
  }

  /** Applies the note of another leader. */
  follow(stored: Lease | undefined, facts: StuckFacts, finding: Finding | undefined): void {
    const entry = stored && oldestHoldOf(stored).token === facts.token && this.#add(stored, 0);
    if (!entry) return;
    entry.state = finding === undefined ? 'overdue' : 'reported';
    entry.facts = { ...facts };
    entry.reportedAtMs = finding?.atMs ?? 0;
  }

  /** Applies the report of a node on the holders of overdue locks. */
  noteReport({ nodeId, sightings }: ConnectionReport, nowMs: number): void {
    for (const entry of this.#entries.values()) {
      const sighting = sightings.get(entry.holder.address);
      if (sighting?.kind === 'open') entry.openAtMs = nowMs;
      // The report may be about another lease, and older than this one.
      if (sighting === undefined || entry.state !== 'overdue') continue;
      entry.sightings.set(nodeId, sighting);
    }
  }

  /** Follows a change of the expiry. If the lease has ended, removes it and returns false. */
  #update(entry: Entry, keyspace: Keyspace): boolean {
    const before = entry.lease;
    const stored = keyspace.findStored(before.db, before.key);
    const lease = stored && findSame(stored, before);
    if (stored !== undefined && lease?.expiresAtMs === before.expiresAtMs) return true;
    if (stored === undefined || lease === undefined || endsEarlier(lease, before)) {
      this.#remove(entry);
      return false;
    }
    Object.assign(entry, { lease }, this.#timesOf(stored, lease, keyspace.nowMs));
    // SETNX leaves the first expiry to a later command.
    entry.facts.isExtended = before.expiresAtMs !== NEVER;
    if (this.#findHungMs(entry, keyspace.nowMs) === undefined) entry.state = 'wanted';
    return true;
  }

  #hasUsualTime(lease: Lease): boolean {
    return (this.times.find(lease) ?? this.times.findLongestMs(lease)) !== undefined;
  }

  /** Returns the usual time if the lease is being extended far beyond it. A leader's may be. */
  #findHungMs({ lease, facts }: Entry, nowMs: number): number | undefined {
    const heldMs = nowMs - grantedAtMs(lease);
    if (!facts.isExtended || facts.refusalCount === 0 || heldMs < limits.stuckMsMin) return;
    const usualMs = isCandidate(lease.value) ? undefined : this.times.findLongestMs(lease);
    return usualMs !== undefined && heldMs >= usualFactor * usualMs ? usualMs : undefined;
  }

  /** Returns the usual time if the lease hasn't changed for much longer. */
  #findIdleMs({ lease, sinceMs, dueMs, facts }: Entry, nowMs: number): number | undefined {
    // The node of a session's lock extends it, and releases it if the connection closes.
    const usual = nowMs < dueMs || isForSession(lease) ? undefined : this.times.find(lease);
    if (usual === undefined || nowMs - sinceMs < usualFactor * usual.ms) return undefined;
    const wantedCount = facts.refusalCount + (usual.isByHolder ? facts.readCount : 0);
    return wantedCount < (usual.isOfOtherLength ? insistentCount : 1) ? undefined : usual.ms;
  }

  #isReported(entry: Entry): boolean {
    return entry.state === 'reported' && this.#blocksLock(entry);
  }

  /** The overdue copies may have different holders, because leftover copies add up. */
  #blocksLock({ lease }: Entry): boolean {
    const isOverdue = (db: number): boolean => this.#findOverdue(db, lease.key) !== undefined;
    return this.#doctor.copies.isMajority(lease, isOverdue);
  }

  #findOverdue(db: number, key: ByteString): Lease | undefined {
    const entry = this.#entries.get(idOf({ db, key }));
    return entry?.state === 'wanted' ? undefined : entry?.lease;
  }

  #noteClosing(
    { lease, facts, sightings }: Entry,
    nodeIds: readonly number[],
    nowMs: number,
  ): void {
    const grantedAtWallMs = this.#doctor.wallMs - nowMs + grantedAtMs(lease);
    const all = nodeIds.map((id) => sightings.get(id));
    const closedAtMs = findClosedAtMs(all, grantedAtWallMs);
    if (closedAtMs !== undefined) facts.closedAtMs = closedAtMs;
  }

  /** Returns whether the entry has reached its next state. */
  #advance(entry: Entry, nowMs: number): boolean {
    const { state, lease, facts } = entry;
    if (state === 'reported') return false;
    if (state === 'overdue') {
      // The nodes need a round of their own to report.
      if (nowMs - facts.overdueAtMs < 2 * limits.stuckRoundMs) return false;
      const endsSoon = lease.expiresAtMs !== NEVER && lease.expiresAtMs - nowMs < patienceMs;
      const mayExtend = endsSoon && nowMs - entry.openAtMs < 3 * limits.stuckRoundMs;
      if (mayExtend && this.#findHungMs(entry, nowMs) === undefined) return false;
      if (!this.#blocksLock(entry)) return false;
      entry.state = 'reported';
      entry.reportedAtMs = this.#doctor.wallMs;
      return true;
    }
    if (nowMs >= entry.dueMs && !this.#hasUsualTime(lease)) this.#remove(entry);
    const usualMs = this.#findHungMs(entry, nowMs) ?? this.#findIdleMs(entry, nowMs);
    if (usualMs === undefined) return false;
    entry.state = 'overdue';
    facts.usualMs = Math.round(usualMs);
    facts.overdueAtMs = Math.round(nowMs);
    return true;
  }

  /** Replaces the entry of the key. Returns undefined if there is no room. */
  #add(stored: Lease, nowMs: number): Entry | undefined {
    const lease = oldestHoldOf(stored);
    const known = this.#entries.get(idOf(lease));
    if (known !== undefined) this.#remove(known);
    const holder = findAcquirer(lease);
    const ofPattern = this.#weights.get(patternIdOf(lease.key)) ?? 0;
    if (holder === undefined || this.#weight + ofPattern >= this.#weightMax) return undefined;
    const entry: Entry = {
      lease,
      holder,
      isShared: stored !== lease,
      ...this.#timesOf(stored, lease, nowMs),
      state: 'wanted',
      facts: { token: lease.token, refusalCount: 0, readCount: 0, usualMs: 0, overdueAtMs: 0 },
      reportedAtMs: 0,
      openAtMs: 0,
      sightings: new Map(),
    };
    this.#entries.set(idOf(lease), entry);
    this.#weigh(lease, 1);
    return entry;
  }

  #timesOf(stored: Lease, lease: Lease, nowMs: number): Pick<Entry, 'sinceMs' | 'dueMs'> {
    // The leader doesn't see every extension of a member or of one of several holders.
    const isPlain = stored.type === 'string' || stored.type === 'hash';
    const ttlMs = isPlain ? this.#doctor.findTtlMs(lease, nowMs) : undefined;
    const sinceMs = ttlMs === undefined ? nowMs : lease.expiresAtMs - ttlMs;
    // A holder that extends its lease may do so rarely, but not much later than before.
    const gapMs = Math.min(2 * (sinceMs - grantedAtMs(lease)), 0.8 * (ttlMs ?? 0));
    return { sinceMs, dueMs: sinceMs + Math.max(limits.stuckMsMin, gapMs) };
  }

  #remove({ lease }: Entry): void {
    this.#entries.delete(idOf(lease));
    this.#weigh(lease, -1);
  }

  /** The remedy repeats the key, so a long one counts as several. */
  #weigh({ key }: Lease, sign: 1 | -1): void {
    const id = patternIdOf(key);
    const change = sign * (1 + Math.floor(key.length / 256));
    const weight = (this.#weights.get(id) ?? 0) + change;
    if (weight === 0) this.#weights.delete(id);
    else this.#weights.set(id, weight);
    this.#weight += change;
  }

  #groupOf(entry: Entry, nowMs: number): Group {
    const worst = this.#findingOf(entry, nowMs);
    const lastMs = this.#doctor.wallMs;
    return { count: 1, overlapCount: 0, guardedCount: 0, firstMs: worst.atMs, lastMs, worst };
  }

  #findingOf({ lease, holder, isShared, facts, reportedAtMs }: Entry, nowMs: number): Finding {
    const { db, key } = lease;
    const lateMs = nowMs - grantedAtMs(lease);
    const databases = this.#doctor.copies.databasesOf(lease);
    const token = databases.flatMap((each) => this.#findOverdue(each, key)?.token ?? []);
    const remedy = forceCommand({ db, key, token }, isShared ? lease.value : undefined);
    const fields = { db, key, client: holder, atMs: reportedAtMs, lateMs, remedy };
    return findingOf({ kind: 'stuck-lock', ...fields }, stuckStory(holder, lateMs, facts));
  }
}

function isLock(lease: Lease): boolean {
  if (kindOf(lease) !== 'lock') return false;
  // Of a collection with several owners, only the first client is known, and KFORCE frees all.
  return isExclusive(lease) && (isAcquired(lease) || lease.type === 'zset');
}

/** Of several holders, the one that has had the lock longest can be stuck. */
function oldestHoldOf(lease: Lease): Lease {
  if (lease.type !== 'holders') return lease;
  const hold = outerHoldersOf(lease, comparedHolderCount).reduce((one, other) =>
    grantedAtMs(other) < grantedAtMs(one) ? other : one,
  );
  return leaseOfHold(lease, hold.owner, hold);
}

/** Returns the lease as it is stored now, perhaps with another expiry. */
function findSame(stored: Lease, lease: Lease): Lease | undefined {
  const hold = stored.type === 'holders' ? findHold(stored, lease.value) : undefined;
  const current = hold === undefined ? stored : leaseOfHold(stored, lease.value, hold);
  return isSameLease(current, lease) ? current : undefined;
}

function isSameLease(one: Lease, other: Lease): boolean {
  return one.token === other.token && one.grant === other.grant && one.value === other.value;
}
