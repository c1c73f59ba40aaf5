import type { ByteString } from '../../base/byte-string.ts';
import { isCandidate } from '../../base/candidate.ts';
import { assertNever } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs, isAcquired, isForSession, isGrantTo, isOffer } from '../../keyspace/grant.ts';
import { findHold } from '../../keyspace/holders.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import { type Lease, leaseOfHold, NEVER } from '../../keyspace/lease.ts';
import type { Purpose } from '../../keyspace/lock-watcher.ts';
import { type Change, changeBetween, type Encounter } from '../../keyspace/lock-watcher.ts';
import type { PolicyContext } from '../context.ts';
import { type Intent, intentsOf, keysOfCall, purposeOfCall } from '../verdict/dry-run.ts';
import type { RefusalTable } from './activity.ts';
import { type Call, type ClientWork, hasComparison } from './call.ts';
import { findAcquirer, isSameClient, isSameProcess, type Sender, senderOf } from './client.ts';
import type { Copies, FindLease } from './copies.ts';
import { type Habits, isRegular } from './habits.ts';
import type { Lapse, Lapses } from './lapses.ts';
import type { Note } from './note.ts';
import {
  hasOwner,
  isCount,
  isDeadline,
  isKept,
  looksLikeData,
  mayKeepForHold,
  ownersOf,
} from './owners.ts';
import { looksRandom } from './random-owners.ts';
import type { RecentRequests } from './recent-requests.ts';
import { Reporter } from './reporter.ts';
import type { StuckLocks } from './stuck-locks.ts';
import { findSuspicion, type Suspicion, suspicionOfNamed } from './suspicion.ts';
import type { RedlockReport } from './wording.ts';

/*
 * The leader examines each request after it has run. docs/design/doctor.md has the reasons.
 *
 *   encounter   A lease that the request has changed, or for which it was refused or blocked.
 *   lapse       A lease that has ended without a release. Its holder may not know that.
 *   intrusion   A change of a lease through another connection than the one that acquired it.
 *   handover    A release by another client or connection that the program intends.
 *
 * The examination first looks at the encounters, which show what the request has done. Then it
 * looks at each call, because a lapsed holder's request often changes nothing.
 *
 * Caches, throttles and unique jobs send the same commands as locks. So most cases here describe a
 * correct program, and end the examination without a finding.
 */

export type Subject = Pick<Lease, 'db' | 'key'>;

/** What a doctor knows before a request. */
export interface DoctorState {
  readonly lapses: Lapses;
  readonly recent: RecentRequests;
  readonly copies: Copies;
  readonly stuck: StuckLocks;
  readonly refusals: RefusalTable;
  readonly wallMs: number;
  readonly findCommitted: FindLease;
  habitsOf(key: ByteString): Habits;
  findTtlMs(lease: Lease, nowMs: number): number | undefined;
  isGuarded(key: ByteString): boolean;
  publish(keyspace: Keyspace, note: Note): void;
}

/** Finds the faults in a request that has just run. It changes neither a lease nor a reply. */
export class Examination {
  readonly state: DoctorState;
  readonly keyspace: Keyspace;
  readonly #work: ClientWork;
  readonly #earliestMs: number;
  readonly #calls: readonly Call[];
  readonly #context: PolicyContext;
  /** Most requests have one call, and several cases ask for its purpose. */
  readonly #firstPurpose: Purpose;
  // These are created on demand, because an ordinary lock or release needs none of them.
  #sender: Sender | undefined = undefined;
  #reporter: Reporter | undefined = undefined;
  #values: ReadonlySet<ByteString> | undefined = undefined;
  #dryRunCount = 0;

  /** @param earliestMs see `Delay.earliestMs` */
  constructor(
    state: DoctorState,
    keyspace: Keyspace,
    work: ClientWork,
    earliestMs: number,
    context: PolicyContext,
  ) {
    this.state = state;
    this.keyspace = keyspace;
    this.#work = work;
    this.#earliestMs = earliestMs;
    this.#calls = work.kind === 'command' ? [work] : work.queue;
    this.#context = context;
    const first = this.#calls[0];
    this.#firstPurpose = first === undefined ? 'none' : purposeOfCall(context, first);
  }

  get sender(): Sender {
    this.#sender ??= senderOf(this.#work.caller);
    return this.#sender;
  }

  /** The log time at which the request reached the cluster. Any later delay isn't its client's. */
  get arrivalMs(): number {
    return (
      this.keyspace.nowMs - Math.max(0, this.#context.partition.monotonicMs - this.#earliestMs)
    );
  }

  /** Returns whether one of the owners is an argument of the request. */
  names(owners: readonly ByteString[]): boolean {
    this.#values ??= new Set(this.#calls.flatMap((call) => this.#valuesOf(call)));
    return owners.some((owner) => this.#values?.has(owner));
  }

  run(redlock: RedlockReport | undefined): void {
    if (redlock !== undefined) this.#report.redlock(redlock);
    for (const encounter of withoutRepeats(this.keyspace.encounters)) {
      this.#examineEncounter(encounter);
    }
    for (const call of this.#calls) this.#examineCall(call);
  }

  #examineEncounter(encounter: Encounter): void {
    const { lease } = encounter;
    switch (encounter.kind) {
      case 'blocked': {
        const { change } = encounter;
        return this.#report.blocked(this.#findSuspicion(lease, change), lease, change);
      }
      case 'refusal':
        return this.#examineRefusal(lease);
      case 'change': {
        const after = this.keyspace.findStored(lease.db, lease.key);
        if (lease.type === 'holders') return this.#examineHolders(lease, after);
        return this.#examineChange(lease, after);
      }
      default:
        assertNever(encounter);
    }
  }

  #examineCall(call: Call): void {
    const purpose = this.#purposeOf(call);
    switch (purpose) {
      case 'read':
        this.#examineRead(call);
        return this.#examineLook(call);
      case 'probe':
        return this.#examineLook(call);
      case 'refresh':
        this.#examineRead(call);
        return this.#examineBlindCall(call, 'extend');
      case 'expire':
        return this.#examineBlindCall(call, 'extend');
      case 'delete':
        return this.#examineBlindCall(call, 'release');
      case 'store':
        this.#noteCondition(call);
        this.#examineFill(call);
        return this.#examineNamedLapses(call);
      case 'lock':
      case 'script':
        this.#examineAttempt(call);
        return this.#examineNamedLapses(call);
      case 'count':
      case 'force':
      case 'edit':
        return this.#examineNamedLapses(call);
      case 'none':
        return;
      default:
        assertNever(purpose);
    }
  }

  /* Leases that the request has changed. */

  /** Examines the hold of each owner that the request names, as in KUNLOCK of a shared lock. */
  #examineHolders(lease: Lease, after: Lease | undefined): void {
    const values = this.#calls.flatMap((call) => this.#valuesOf(call));
    for (const owner of values.slice(0, limits.ownerArgumentCountMax)) {
      const before = findLeaseOf(owner, lease);
      if (before === undefined) continue;
      this.#examineChange(before, after && findLeaseOf(owner, after));
    }
  }

  /** @param after the key's lease after the request; undefined if the key is free */
  #examineChange(lease: Lease, after: Lease | undefined): void {
    const change = changeBetween(lease, after);
    if (change === undefined || isOffer(lease)) return;
    // A counter is no lock: Laravel's rate limiter adds a key with the value 0, and increments it.
    if (after !== undefined && isCount(lease, after)) return;
    if (this.#has('force')) {
      // An operator has ended the lease with KFORCE, and its holder may still be working.
      if (isAcquired(lease)) this.#report.victim(lease, 'forced');
    } else if (
      isGrantTo(lease, this.#work.caller) ||
      !this.#examineIntrusion(lease, change, after)
    ) {
      this.#examineOwnChange(lease, change);
    }
  }

  /** Examines a change through another connection. Returns false if it may be the holder's own. */
  #examineIntrusion(lease: Lease, change: Change, after: Lease | undefined): boolean {
    // A collection may have several holders, as Redisson's read lock has, but its grant names only
    // the first. Only the deletion of the whole key is an intrusion.
    const isDeleted = change === 'release' && this.#has('delete');
    if (lease.type !== 'string' && !isDeleted) return false;

    const keepsOwner = after?.token === lease.token;
    const { recent } = this.state;
    const { caller } = this.#work;
    const { nowMs } = this.keyspace;
    const isRefused = recent.wasRefused(caller, lease.key, nowMs);
    const suspicion = this.#findSuspicion(lease, change);
    // A throttle sends SETNX and then EXPIRE, whether or not SETNX has succeeded. A refusal before
    // the lapsed lease began belongs to an earlier job of a pool.
    const lapsedAgeMs = suspicion && nowMs - grantedAtMs(suspicion.lapse.lease);
    if (isRefused && keepsOwner && recent.wasRefused(caller, lease.key, nowMs, lapsedAgeMs)) {
      return false;
    }

    // StackExchange.Redis compares the owner between WATCH and MULTI, through any connection.
    // That stops a lapsed holder, unless all holders have the same owner.
    const isWatched = this.#watches(lease);
    const hasCompared = isWatched && recent.hasRead(caller, lease.key, lease.token, nowMs);
    if (hasCompared && !this.#hasLapsedOwner(lease)) return false;

    // A lapsed holder: a ShedLock job outlasts its lease, and then deletes the lock of the next
    // job.
    if (suspicion !== undefined) {
      this.#report.taken(suspicion, lease, change);
      return true;
    }

    // A watchdog may extend the lease through a connection of its own.
    if (keepsOwner) return false;
    // A script can compare the owner, as redis-py's does, or keep its holders in another key.
    // The GET of a watched transaction may have run on an earlier leader.
    if (this.#has('script') || isWatched) return false;
    const holder = findAcquirer(lease);
    if (holder === undefined || this.#mayActFor(holder, lease)) return false;
    if (after === undefined) this.#examineForeignRelease(lease, isRefused);
    else this.#examineOverwrite(lease, after);
    // Without names, another connection from the holder's host may belong to its pool.
    return !isSameClient(this.sender, holder);
  }

  #watches({ db, key }: Subject): boolean {
    const work = this.#work;
    return work.kind === 'transaction' && work.watched.some((it) => it.db === db && it.key === key);
  }

  /** Returns whether the owner is a constant, such as `1`, that an ended lease had too. */
  #hasLapsedOwner({ key, value }: Lease): boolean {
    return !looksRandom(value) && this.state.lapses.find(key)?.owners.includes(value) === true;
  }

  /** Returns the lapse to which a change of this lease seems to belong. */
  #findSuspicion(lease: Lease, change: Change): Suspicion | undefined {
    // Most releases through a pool end here, and allocate nothing.
    if (this.state.lapses.find(lease.key) === undefined) return undefined;
    // A value that was stored without NX is no lock that could be taken away.
    if (!isAcquired(lease)) return undefined;
    // Symfony's release script removes its owner from the sorted set before it deletes the rest.
    if (lease.type !== 'string' && this.#has('script')) return undefined;
    return findSuspicion(this, lease, lease, change);
  }

  /** Returns whether a correct program may have ended the lease for its holder. */
  #mayActFor(holder: Sender, lease: Lease): boolean {
    // The sender has the holder's name, as all connections of a Jedis pool with `clientName` do.
    if (isSameProcess(this.sender, holder)) return true;
    // A key without an expiry can only be freed by another client once its holder has died.
    if (lease.expiresAtMs === NEVER) return true;
    // The holder has passed on its owner, and the sender releases the lock with DELEX IFEQ.
    if (this.names(ownersOf(lease))) return true;
    const habits = this.state.habitsOf(lease.key);
    // With Laravel's unique jobs, a web process acquires each lock and a worker releases it.
    if (isRegular(habits.clients)) return true;
    // An unnamed pool, such as that of go-redis, releases through any of its connections.
    return isSameClient(this.sender, holder) && isRegular(habits.connections);
  }

  /** Remembers the holder, whose next request will show whether it still needed the lease. */
  #examineForeignRelease(lease: Lease, isRefused: boolean): void {
    // Any client may invalidate a cached value.
    if (!isAcquired(lease)) return;
    // A worker that was refused the lock may still release it, in a `finally` block.
    this.#report.victim(lease, isRefused ? 'unowned' : 'released');
  }

  /** A cache may use NX, or hold random values. Only both together suggest a lock. */
  #examineOverwrite(lease: Lease, after: Lease): void {
    const areRandom = looksRandom(lease.value) && looksRandom(after.value);
    const areOwners = areRandom && after.expiresAtMs !== NEVER;
    const isDeclaredLock = isAcquired(lease) || this.state.isGuarded(lease.key);
    // A program has forgotten NX: it sends `SET key uuid PX 30000` while the lock is held.
    const lacksNx = areOwners && !isAcquired(after);
    if (isDeclaredLock && lacksNx) return this.#report.overwritten(lease);
    // Django's `cache.set` after `cache.add` is correct, unless the holder then names its owner.
    if (areOwners || isAcquired(lease)) this.#report.victim(lease, 'overwritten');
  }

  /** Examines a change that the holder has made, or may have made. */
  #examineOwnChange(lease: Lease, change: Change): void {
    const { recent } = this.state;
    if (change === 'release' || change === 'extend') this.#examineCloseCall(lease, change);
    // The client compares the owner itself, with GET before DEL. If it is ever lapsed, the server
    // will see only its GET.
    const hasCompared = recent.hasRead(
      this.#work.caller,
      lease.key,
      lease.token,
      this.keyspace.nowMs,
    );
    if (hasCompared && looksRandom(lease.value)) recent.noteChecker(this.sender, lease.key);
  }

  /** Reports a release or an extension with less than a tenth of the time to live left. */
  #examineCloseCall(lease: Lease, change: Change): void {
    if (lease.expiresAtMs === NEVER) return;
    const { recent } = this.state;
    const { nowMs } = this.keyspace;
    // Most releases end here, without a lookup: no time to live is longer than the whole lease.
    if (10 * (lease.expiresAtMs - nowMs) >= lease.expiresAtMs - grantedAtMs(lease)) return;
    const leftMs = lease.expiresAtMs - this.arrivalMs;
    // A node renews the locks of KLOCK SESSION, so their timing isn't the client's.
    if (isForSession(lease)) return;
    // During a minimum hold, extensions leave the expiry as it is, so the doctor misses them.
    if (isKept(lease)) return;
    // Redisson's watchdog renews a lease for hours, so only the last time to live counts.
    const lengthMs = this.state.findTtlMs(lease, nowMs);
    if (lengthMs === undefined || 10 * leftMs >= lengthMs) return;
    // A health check writes a key that expires at once.
    if (lengthMs < limits.lockMsMin) return;
    // The lease was shortened, or its owner doesn't know that it holds it; see `LeaseMark`.
    if (recent.findMark(lease) !== undefined) return;
    // The client may have sent the request in good time, before a failover.
    if (recent.mayBeRetry(nowMs, lease)) return;
    // A throttle sends SETNX and EXPIRE together, however little time the key has left.
    if (recent.wasRefused(this.#work.caller, lease.key, nowMs, 0)) return;
    if (!this.#losesLockBy(lease, nowMs + lengthMs / 10)) return;
    if (this.#isFromHolder(lease)) this.#report.closeCall(lease, change, { leftMs, lengthMs });
  }

  /** Returns whether a majority of the copies would have expired by this log time. */
  #losesLockBy(lease: Lease, atMs: number): boolean {
    const { copies } = this.state;
    return copies.isMajority(lease, (db) => {
      const other = this.keyspace.findStored(db, lease.key);
      return copies.haveOneHolder(lease, other) && other.expiresAtMs < atMs;
    });
  }

  /** Returns whether the key is a lock, and the request comes from its holder. */
  #isFromHolder(lease: Lease): boolean {
    const owners = ownersOf(lease);
    if (!this.#isLock(lease)) {
      // A script can acquire a lock without NX. Its random owner then tells it from a cache.
      return this.#has('script') && this.names(owners.filter(looksRandom));
    }
    if (this.names(owners)) return true;
    // A waiter of Symfony removes an owner whose time is over, while the key still has its margin.
    if (lease.type !== 'string' && this.#has('script')) return false;
    // The request names no owner, as ShedLock's DEL.
    return isSameClient(this.sender, findAcquirer(lease));
  }

  /* Leases that the request has found in its way. */

  #examineRefusal(lease: Lease): void {
    const { recent, stuck } = this.state;
    const { nowMs } = this.keyspace;
    recent.noteRefusal(this.#work.caller, lease.key, nowMs);
    this.#countRefusal(lease);
    stuck.noteWanted(lease, 'refusalCount', nowMs);
    if (this.state.copies.mayExist(lease)) this.#learnList(lease);
    if (lease.type !== 'string') return;
    if (lease.expiresAtMs === NEVER) this.#examineEndlessLease(lease);
    else this.#examineRetry(lease);
  }

  /** The standby of an election expects to find its lock taken, so it isn't blocked. */
  #countRefusal(lease: Lease): void {
    if (isCandidate(this.#calls[0]?.args[2])) return;
    this.state.refusals.add(this.keyspace, lease, this.sender);
  }

  /** A database that a leftover copy occupies shows only in the refusals of its list. */
  #learnList(lease: Lease): void {
    const { keyspace, state, sender } = this;
    const others = state.copies.findOthers(lease, (db, key) => keyspace.findStored(db, key));
    // A request that meets only known copies adds nothing to the list.
    const databases = state.copies.databasesOf(lease);
    if (others.every(({ db }) => databases.includes(db))) return;
    const owners = this.#calls[0]?.args.slice(-limits.ownerArgumentCountMax) ?? [];
    const claim = { owners, client: sender, atMs: keyspace.nowMs };
    state.copies.learnClaim(claim, lease, others);
  }

  /** Reports a lock that never expires, as redis-py's `Lock` without a timeout takes it. */
  #examineEndlessLease(lease: Lease): void {
    // A counter is created with `SETNX key 0`.
    if (lease.value === '0') return;
    // A program sets a default value with SETNX again and again. It is no rival of itself.
    if (isGrantTo(lease, this.#work.caller)) return;
    if (!this.#isLock(lease)) return;
    // The value of redis-mutex is its deadline, after which a rival takes over with GETSET.
    const heldMs = this.keyspace.nowMs - grantedAtMs(lease);
    if (isDeadline(lease.value, this.state.wallMs - heldMs)) return;
    // Each lease gets one finding, however often a waiter retries.
    if (this.state.recent.findMark(lease) !== undefined) return;
    this.#report.noExpiry(lease);
  }

  /**
   * Suppose that ioredis loses the reply to a SET NX, and sends it again. The client is refused by
   * its own lease, and doesn't know that it holds the lock. Its clean-up is then no lapsed release.
   */
  #examineRetry(lease: Lease): void {
    const { recent } = this.state;
    const repeatsOwner = this.#calls.some(({ args }) => args.includes(lease.value, 2));
    if (!repeatsOwner || recent.findMark(lease) !== undefined) return;
    // All rivals may share a constant owner, such as `1`.
    const isOwn = looksRandom(lease.value) || isSameProcess(this.sender, findAcquirer(lease));
    if (isOwn) recent.mark(lease, 'unaware');
  }

  /** Notes a script or a wait that has changed nothing as an attempt. Their replies differ. */
  #examineAttempt(call: Call): void {
    if (this.#hasMetLease) return;
    for (const lease of this.#findLocksOf(call)) {
      // The holder asks whether it still has the lock, as Symfony's `isAcquired` does.
      if (this.names(ownersOf(lease).filter(looksRandom))) continue;
      this.state.stuck.noteWanted(lease, 'refusalCount', this.keyspace.nowMs);
      if (this.state.copies.mayExist(lease)) this.#learnList(lease);
      // A script that reads a cached value or a job's hash, as BullMQ's do, was refused nothing.
      const isLock = isAcquired(lease) || lease.type === 'holders' || lease.type === 'zset';
      // A wait may still succeed; see `Doctor.waitFailed`.
      if (isLock && this.#purposeOf(call) === 'script') this.#countRefusal(lease);
    }
  }

  /** Counts a read of a lock: Laravel's scheduler looks at it, and skips the job if it is held. */
  #examineLook(call: Call): void {
    if (this.#hasMetLease) return;
    for (const lease of this.#findLocksOf(call)) {
      // The holder checks its own lease, as redis-py's `Lock.owned` does.
      if (isGrantTo(lease, this.#work.caller)) continue;
      this.state.stuck.noteWanted(lease, 'readCount', this.keyspace.nowMs);
    }
  }

  /** Whether the request has changed a key, or its refusal has been counted already. */
  get #hasMetLease(): boolean {
    return this.keyspace.encounters.length > 0 || this.keyspace.hasChangedKey;
  }

  /** Returns the leases of the call's keys; none if it has more keys than a group of locks. */
  #findLocksOf(call: Call): readonly Lease[] {
    const keys = keysOfCall(this.#context, call);
    if (keys.length > limits.lockGroupCountMax) return [];
    return keys.flatMap((key) => this.keyspace.findStored(call.db, key) ?? []);
  }

  /* Reads, and the writes that follow them. */

  #examineRead(call: Call): void {
    const { keyspace, state } = this;
    const { db } = call;
    for (const key of keysOfCall(this.#context, call).slice(0, limits.observationCountMax)) {
      const lease = keyspace.findStored(db, key);
      const reading = { token: lease?.token ?? 0, atMs: keyspace.nowMs };
      state.recent.noteReading(this.#work.caller, key, reading);
      if (lease === undefined) state.recent.noteMiss(this.sender, { db, key }, keyspace.nowMs);
      if (state.lapses.find(key) !== undefined) this.#examineCheck({ db, key }, lease);
    }
  }

  /** A lapsed holder that compares the owner itself sends a GET, and then no release. */
  #examineCheck(subject: Subject, current: Lease | undefined): void {
    this.#report.excuseWait(subject);
    // StackExchange.Redis' `LockRelease` sends WATCH before its GET.
    const isWatched = this.keyspace.isWatched(subject.db, subject.key);
    // Any other GET may read a cache, unless the client has released such a lock after one.
    if (!isWatched && !this.state.recent.isChecker(this.sender, subject.key)) return;
    const suspicion = findSuspicion(this, subject, current, 'check');
    if (suspicion === undefined) return;
    const { lapse } = suspicion;
    if (isWatched || lapse.owners.some(looksRandom)) this.#report.lapsed(suspicion, 'check');
  }

  /**
   * A client that acquires a key directly after it has missed it fills a cache, as Django's
   * `get_or_set` does. python-redis-lock sends the same commands, and passes for a cache too.
   * A pool may use two connections, but then looks like two workers of one host. So a miss of
   * another connection counts only if the value isn't random, as most owners are.
   */
  #examineFill(call: Call): void {
    const { recent } = this.state;
    if (!recent.hasReadings) return;
    const { db } = call;
    for (const key of keysOfCall(this.#context, call).slice(0, limits.observationCountMax)) {
      if (!recent.hasMissed(this.sender, { db, key }, this.keyspace.nowMs)) continue;
      const lease = this.keyspace.findStored(db, key);
      if (lease === undefined || !isAcquired(lease)) continue;
      const isOwnMiss = recent.hasRead(this.#work.caller, key, 0, this.keyspace.nowMs);
      if (isOwnMiss || !looksRandom(lease.value)) this.#report.fill(lease);
    }
  }

  /** A lease itself records only that its key was free, and not a comparison. */
  #noteCondition({ db, args }: Call): void {
    const key = args[1] ?? '';
    const isWatched = this.#work.kind === 'transaction' && this.#watches({ db, key });
    if (!isWatched && !hasComparison(args)) return;
    const lease = this.keyspace.findStored(db, key);
    if (lease !== undefined && isGrantTo(lease, this.#work.caller))
      this.state.recent.noteCompared(lease);
  }

  /* Lapsed holders whose request has changed nothing. */

  /** Examines a call that names no owner, such as DEL or EXPIRE. */
  #examineBlindCall(call: Call, action: 'release' | 'extend'): void {
    if (!this.#mayMeetLapses) return;
    const { db } = call;
    for (const key of keysOfCall(this.#context, call)) {
      if (this.state.lapses.find(key) === undefined) continue;
      // If the call has met a lease, it has been examined as an encounter.
      const isMiss = !this.#report.hasJudged(key) && this.#findMetLease({ db, key }) === undefined;
      if (isMiss) this.#examineMiss({ db, key }, action);
      this.#report.excuseWait({ db, key });
    }
  }

  /** Examines a DEL or EXPIRE that has found the key free. */
  #examineMiss(subject: Subject, action: 'release' | 'extend'): void {
    const suspicion = findSuspicion(this, subject, undefined, action);
    if (suspicion === undefined) return;
    const { lapse } = suspicion;
    const hasRandomOwner = lapse.owners.some(looksRandom);
    // A later lease has had its release, so this one is left over: two ShedLock jobs overlapped.
    const releasedToken = this.state.lapses.findEnds(subject)?.lastReleased?.token ?? 0;
    const isLeftOver = action === 'release' && releasedToken > lapse.lease.token;
    // Threads with one constant owner seem to retry, but then no release would be left over.
    if (isLeftOver && !hasRandomOwner) lapse.isRetried = false;
    // Laravel's throttle is reset with DEL, often after its key has expired.
    const mayBeThrottle = lapse.ending === 'expired' && !hasRandomOwner;
    if (mayBeThrottle && !isLeftOver) {
      if (action === 'release') this.#report.settled(lapse);
      return;
    }
    this.#report.lapsed(suspicion, action);
  }

  /**
   * Examines a call that names the owner of a lapse, as redis-py's release script does. The call
   * may as well be a new attempt with the same owner, so dry runs find out what it means.
   */
  #examineNamedLapses(call: Call): void {
    if (!this.#mayMeetLapses) return;
    const named = this.#findNamedLapses(call);
    if (named.length === 0) return;
    // Dry runs are outside the time limit, so a transaction gets only a few.
    if (this.#dryRunCount === limits.dryRunCountMax) return;
    this.#dryRunCount += 1;
    const leases = named.map(({ lease }) => lease);
    const intents = intentsOf(this.#context, call, leases);
    for (const [at, lapse] of named.entries()) {
      this.#judgeIntent(call, lapse, intents[at] ?? 'nothing');
    }
  }

  #findNamedLapses(call: Call): readonly Lapse[] {
    const { db, args } = call;
    const named: Lapse[] = [];
    for (const key of keysOfCall(this.#context, call)) {
      const known = this.state.lapses.find(key);
      if (known === undefined || this.#reporter?.hasJudged(key) === true) continue;
      // Most calls name none of the owners, and need no look at each lapse.
      if (!args.some((arg) => known.owners.includes(arg))) continue;
      const lapses = this.state.lapses.of({ db, key }, this.keyspace.nowMs);
      named.push(...lapses.filter((lapse) => this.#isNamedBy(call, lapse)));
    }
    return named;
  }

  #isNamedBy(call: Call, lapse: Lapse): boolean {
    const { owners } = lapse;
    // Its holder knows already that the lease is gone.
    if (lapse.isRetried || lapse.isReleased) return false;
    if (!this.#valuesOf(call).some((value) => owners.includes(value))) return false;
    // A session store that updates an expired ID with SET XX is no lapsed holder.
    const mayBeCache = !isAcquired(lapse.lease) && lapse.ending === 'expired';
    // The receiver of a handover stores its owner with IFEQ. Its KEXTEND may only ask for the
    // token, but KUNLOCK shows that it has used the lock.
    const isForLock = this.#purposeOf(call) === 'script' || /^kunlock$/i.test(call.args[0] ?? '');
    if (mayBeCache && !isForLock) return false;
    // A constant owner, such as `1`, identifies the holder only together with its client.
    return isSameClient(lapse.holder, this.sender) || owners.some(looksRandom);
  }

  #judgeIntent(call: Call, lapse: Lapse, intent: Intent): void {
    // The call only asks who holds the lock, as Symfony's `isAcquired` does.
    if (intent === 'nothing') return;
    // A thread of Redisson always has the same owner, and acquires the lock again with it.
    const later = this.#findMetLease(lapse.lease);
    const hasLaterLease = lapse.owners.some((owner) => hasOwner(later, owner));
    if (hasLaterLease) {
      lapse.isRetried = true;
      return;
    }
    if (intent === 'acquire') return this.#report.retried(lapse);
    // Several lapses of a key can have the same owner, but the request is lapsed only once.
    if (this.#report.hasJudged(lapse.lease.key)) return;
    // A job has ended during its minimum hold, and its release was delayed until after the hold. A
    // holder that is still working then will release with KUNLOCK, and is reported for that.
    if (intent === 'extend' && lapse.ending === 'expired' && mayKeepForHold(call, lapse.lease)) {
      return this.#report.excuseWait(lapse.lease);
    }
    this.#report.lapsed(suspicionOfNamed(this, lapse), intent);
  }

  /** False also if encounters were dropped: a key that the request has freed would seem missed. */
  get #mayMeetLapses(): boolean {
    if (this.state.lapses.isEmpty) return false;
    return this.keyspace.encounters.length < limits.observationCountMax;
  }

  /** Returns the lease that the request has changed, or else the current one. */
  #findMetLease({ db, key }: Subject): Lease | undefined {
    const changes = this.keyspace.encounters.filter(({ kind }) => kind === 'change');
    const changed = changes.find(({ lease }) => lease.key === key && lease.db === db);
    return changed?.lease ?? this.keyspace.findStored(db, key);
  }

  /* Facts that several cases use. */

  get #report(): Reporter {
    this.#reporter ??= new Reporter(this);
    return this.#reporter;
  }

  #isLock(lease: Lease): boolean {
    if (!isAcquired(lease)) return false;
    // Django's `cache.add` stores pickled objects with NX.
    if (looksLikeData(lease.value)) return false;
    // Keys like this one are unique jobs, counters or caches.
    return !isRegular(this.state.habitsOf(lease.key).clients);
  }

  #purposeOf(call: Call): Purpose {
    return call === this.#calls[0] ? this.#firstPurpose : purposeOfCall(this.#context, call);
  }

  /** Returns whether one of the request's calls has this purpose. */
  #has(purpose: Purpose): boolean {
    if (this.#calls.length === 1) return this.#firstPurpose === purpose;
    for (const call of this.#calls) if (this.#purposeOf(call) === purpose) return true;
    return false;
  }

  /** Returns the arguments after the first key. Some libraries pass the owner as a further key. */
  #valuesOf(call: Call): readonly ByteString[] {
    // The first key of a script follows its source and `numkeys`.
    return call.args.slice(this.#purposeOf(call) === 'script' ? 4 : 2);
  }
}

/** A request may change a lease several times. The first time counts. */
function withoutRepeats(all: readonly Encounter[]): readonly Encounter[] {
  if (all.length < 2) return all;
  const first = new Map<ByteString, Encounter>();
  for (const encounter of all) {
    const id = `${encounter.kind} ${encounter.lease.db} ${encounter.lease.key}`;
    if (!first.has(id)) first.set(id, encounter);
  }
  return [...first.values()];
}

/** Returns the hold of one of a lock's owners, as a lease of its own. */
function findLeaseOf(owner: ByteString, lock: Lease): Lease | undefined {
  const hold = findHold(lock, owner);
  return hold && leaseOfHold(lock, owner, hold);
}
