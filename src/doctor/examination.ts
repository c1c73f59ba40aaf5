import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { grantedAtMs, isAcquired, isForSession, isGrantTo } from '../keyspace/grant.ts';
import { findHold } from '../keyspace/holders.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type Holder, type Lease, leaseOfHold, NEVER } from '../keyspace/lease.ts';
import { type Change, changeBetween, type Encounter } from '../keyspace/lock-watcher.ts';
import type { Call, CommandRunner, Intent, Purpose } from './call.ts';
import { findAcquirer, isSameClient, isSameProcess, type Sender, senderOf } from './client.ts';
import { type Habits, isRegular } from './habits.ts';
import type { Lapse, Lapses } from './lapses.ts';
import type { Note } from './note.ts';
import { hasOwner, isCount, looksLikeData, looksRandom, ownersOf } from './owners.ts';
import type { RecentRequests } from './recent-requests.ts';
import { Reporter } from './reporter.ts';
import type { StuckLocks } from './stuck-locks.ts';
import { findSuspicion, type Suspicion } from './suspicion.ts';
import type { RedlockReport } from './wording.ts';

/** What a doctor knows before a request. */
export interface DoctorState {
  readonly lapses: Lapses;
  readonly recent: RecentRequests;
  readonly stuck: StuckLocks;
  readonly wallMs: number;
  habitsOf(key: ByteString): Habits;
  isGuarded(key: ByteString): boolean;
  publish(keyspace: Keyspace, note: Note): void;
}

/** Finds the faults in a request that has just run. design/doctor.md has the reasons. */
export class Examination {
  readonly state: DoctorState;
  readonly keyspace: Keyspace;
  readonly #caller: Holder;
  readonly #calls: readonly Call[];
  readonly #runner: CommandRunner;
  #sender: Sender | undefined = undefined;
  #reporter: Reporter | undefined = undefined;
  #values: ReadonlySet<ByteString> | undefined = undefined;
  #dryRunCount = 0;

  constructor(
    state: DoctorState,
    keyspace: Keyspace,
    caller: Holder,
    calls: readonly Call[],
    runner: CommandRunner,
  ) {
    this.#runner = runner;
    this.state = state;
    this.keyspace = keyspace;
    this.#caller = caller;
    this.#calls = calls;
  }

  get sender(): Sender {
    this.#sender ??= senderOf(this.#caller);
    return this.#sender;
  }

  get hasScript(): boolean {
    return this.#has('script');
  }

  /** Returns whether one of the owners is an argument of the request. */
  names(owners: readonly ByteString[]): boolean {
    this.#values ??= new Set(this.#calls.flatMap((call) => this.#valuesOf(call)));
    return owners.some((owner) => this.#values?.has(owner));
  }

  run(redlock: RedlockReport | undefined): void {
    if (redlock !== undefined) this.#report.redlock(...redlock);
    const { encounters } = this.keyspace;
    for (const encounter of withoutRepeats(encounters)) {
      const { kind, lease } = encounter;
      if (encounter.kind === 'blocked') this.#examineBlock(lease, encounter.change);
      else if (kind === 'refusal') this.#examineRefusal(lease);
      else if (lease.type === 'holders') this.#examineHolders(lease);
      else this.#examineChange(lease, this.keyspace.findStored(lease.db, lease.key));
    }
    const isComplete = encounters.length < limits.observationCountMax;
    for (const call of this.#calls) {
      const purpose = this.#runner.purposeOf(call);
      if (purpose === 'read' || purpose === 'refresh') this.#examineRead(call);
      else if (purpose === 'store') this.#examineFill(call);
      if (encounters.length === 0 && !this.keyspace.hasChangedKey)
        this.#examineAttempt(call, purpose);
      if (isComplete && !this.state.lapses.isEmpty) this.#examineLapses(call, purpose);
    }
  }

  get #report(): Reporter {
    this.#reporter ??= new Reporter(this);
    return this.#reporter;
  }

  #examineHolders(lease: Lease): void {
    const after = this.keyspace.findStored(lease.db, lease.key);
    for (const owner of this.#calls
      .flatMap((call) => this.#valuesOf(call))
      .slice(0, limits.ownerArgumentCountMax)) {
      const [before, kept] = [lease, after].map((each) => {
        const hold = each && findHold(each, owner);
        return hold && leaseOfHold(lease, owner, hold);
      });
      if (before !== undefined) this.#examineChange(before, kept);
    }
  }

  #examineChange(lease: Lease, after: Lease | undefined): void {
    const { recent, lapses } = this.state;
    const { nowMs } = this.keyspace;
    const change = changeBetween(lease, after);
    if (change === undefined || (after !== undefined && isCount(lease, after))) return;
    const isOwn = isGrantTo(lease, this.#caller) && !this.#isForce();
    if (isOwn || !this.#examineIntrusion(lease, change, after)) {
      const lapse = change === 'release' ? lapses.find(lease.key)?.lastMet : undefined;
      if (lapse?.metToken === lease.token) this.#report.surplus(lapse, lease);
      if (change === 'release' || change === 'extend') this.#examineCloseCall(lease, change);
      if (recent.hasRead(this.#caller, lease.key, lease.token, nowMs) && looksRandom(lease.value)) {
        recent.noteChecker(this.sender, lease.key);
      }
    }
    if (after === undefined || after.expiresAtMs === NEVER || change === 'replace') return;
    // A script may still be creating the lease.
    if (lease.expiresAtMs === NEVER && grantedAtMs(lease) === nowMs) return;
    recent.noteExtension(lease.key, { atMs: nowMs, expiresAtMs: after.expiresAtMs });
  }

  /** Examines a change through another connection. Returns false if it may be the holder's own. */
  #examineIntrusion(lease: Lease, change: Change, after: Lease | undefined): boolean {
    const { state, keyspace } = this;
    if (this.#isForce()) {
      if (isAcquired(lease)) this.#report.victim(lease, 'forced');
      return true;
    }
    // A collection may have several holders, but its grant names only the first.
    if (lease.type !== 'string' && !(change === 'release' && this.#has('delete'))) {
      return false;
    }
    const isRefused = state.recent.wasRefused(this.#caller, lease.key, keyspace.nowMs);
    // Throttles may set the expiry again after each attempt, whether or not it succeeded.
    if (isRefused && after?.token === lease.token) return false;
    const suspicion = this.#suspect(lease, change);
    if (suspicion !== undefined) {
      this.#report.taken(suspicion, lease, change);
      return true;
    }
    // A script can compare the owner, or keep its holders in another key.
    if (after?.token === lease.token || this.hasScript) return false;
    const { sender } = this;
    const holder = findAcquirer(lease);
    if (holder === undefined || isSameProcess(sender, holder) || lease.expiresAtMs === NEVER) {
      return false;
    }
    if (this.names(ownersOf(lease))) return false;
    const habits = state.habitsOf(lease.key);
    const isOwnClient = isSameClient(sender, holder);
    if (isRegular(habits.clients) || (isOwnClient && isRegular(habits.connections))) return false;
    const report = this.#report;
    if (after === undefined) {
      if (isAcquired(lease)) report.victim(lease, isRefused ? 'unowned' : 'released');
    } else {
      // A cache may use NX, or hold random values. Only both together suggest a lock.
      const isDeclared = isAcquired(lease) || state.isGuarded(lease.key);
      const areOwners =
        after.expiresAtMs !== NEVER && [lease.value, after.value].every(looksRandom);
      if (areOwners && isDeclared && !isAcquired(after)) report.overwritten(lease);
      else if (areOwners || isAcquired(lease)) report.victim(lease, 'overwritten');
    }
    return !isOwnClient;
  }

  /** Returns the lapse to which a change of this lease seems to belong. */
  #suspect(lease: Lease, change: Change): Suspicion | undefined {
    if (this.state.lapses.find(lease.key) === undefined || !isAcquired(lease)) return undefined;
    // A script may have removed its owner from a collection before it deletes the rest.
    if (lease.type !== 'string' && this.hasScript) return undefined;
    return findSuspicion(this, lease, lease, change);
  }

  #examineBlock(lease: Lease, change: Change): void {
    this.#report.blocked(this.#suspect(lease, change), lease, change);
  }

  #examineCloseCall(lease: Lease, change: Change): void {
    const { recent } = this.state;
    const { nowMs } = this.keyspace;
    const leftMs = lease.expiresAtMs - nowMs;
    // No time to live is longer than the whole lease.
    if (lease.expiresAtMs === NEVER || 10 * leftMs >= lease.expiresAtMs - grantedAtMs(lease))
      return;
    // A node renews the locks of its sessions, and the doctor doesn't see those extensions.
    const lengthMs = isForSession(lease) ? undefined : recent.findTtlMs(lease);
    if (lengthMs === undefined || lengthMs < limits.lockMsMin || 10 * leftMs >= lengthMs) return;
    if (recent.findMark(lease) !== undefined || recent.mayBeRetry(nowMs, lease)) return;
    const owners = ownersOf(lease);
    // A waiter of Symfony removes an owner whose time is over, while the key still has its margin.
    const mayBeBlind = lease.type === 'string' || !this.hasScript;
    const isHolder = this.#isLock(lease)
      ? this.names(owners) || (mayBeBlind && isSameClient(this.sender, findAcquirer(lease)))
      : this.hasScript && this.names(owners) && owners.some(looksRandom);
    if (!isHolder || recent.wasRefused(this.#caller, lease.key, nowMs, 0)) return;
    this.#report.closeCall(lease, change, { leftMs, lengthMs });
  }

  #examineRefusal(lease: Lease): void {
    const { recent } = this.state;
    const { key, value } = lease;
    recent.noteRefusal(this.#caller, key, this.keyspace.nowMs);
    this.state.stuck.noteWanted(lease, 'refusalCount', this.keyspace.nowMs);
    if (lease.type !== 'string') return;
    if (lease.expiresAtMs === NEVER) {
      // Counters are created with SETNX key 0.
      if (value === '0' || isGrantTo(lease, this.#caller) || !this.#isLock(lease)) return;
      const mark = recent.findMark(lease);
      if (mark !== 'no-expiry' && mark !== 'no-quorum') this.#report.noExpiry(lease);
    } else if (this.#calls.some(({ args }) => args.includes(value, 2))) {
      if (recent.findMark(lease) !== undefined) return;
      const isOwn = looksRandom(value) || isSameProcess(this.sender, findAcquirer(lease));
      if (isOwn) recent.mark(lease, 'unaware');
    }
  }

  /** A script or a wait that has changed no lease was refused, unless it names the owner. */
  #examineAttempt(call: Call, purpose: Purpose): void {
    const isRead = purpose === 'read' || purpose === 'probe';
    if (!isRead && purpose !== 'script' && purpose !== 'lock') return;
    const { keyspace, state } = this;
    const count = isRead ? 'readCount' : 'refusalCount';
    const keys = this.#runner.keysOf(call);
    for (const key of keys.length > limits.lockGroupCountMax ? [] : keys) {
      const lease = keyspace.findStored(call.db, key);
      if (lease === undefined) continue;
      // The threads of a process may share a connection.
      const isOwn = isRead
        ? isGrantTo(lease, this.#caller)
        : this.names(ownersOf(lease).filter(looksRandom));
      if (isOwn) continue;
      state.stuck.noteWanted(lease, count, keyspace.nowMs);
    }
  }

  /** Some clients compare the owner themselves, so the server sees only a GET of a late release. */
  #examineRead(call: Call): void {
    const { db } = call;
    const { keyspace, state } = this;
    for (const key of this.#runner.keysOf(call).slice(0, limits.observationCountMax)) {
      const lease = keyspace.findStored(db, key);
      state.recent.noteReading(this.#caller, key, {
        token: lease?.token ?? 0,
        atMs: keyspace.nowMs,
      });
      if (state.lapses.find(key) === undefined) continue;
      const isWatched = keyspace.isWatched(db, key);
      if (!isWatched && !state.recent.isChecker(this.sender, key)) continue;
      const suspicion = findSuspicion(this, { db, key }, lease, 'check');
      if (suspicion?.isProven !== true || suspicion.lapse.reported === 'proven') continue;
      const { lapse } = suspicion;
      if (isWatched || lapse.owners.some(looksRandom)) this.#report.late(suspicion, 'check');
    }
  }

  /** A client that acquires a key directly after it has missed it fills a cache. */
  #examineFill(call: Call): void {
    const { recent } = this.state;
    if (!recent.hasReadings) return;
    for (const key of this.#runner.keysOf(call).slice(0, limits.observationCountMax)) {
      if (!recent.hasRead(this.#caller, key, 0, this.keyspace.nowMs)) continue;
      const lease = this.keyspace.findStored(call.db, key);
      if (lease !== undefined && isAcquired(lease)) this.#report.fill(lease);
    }
  }

  /** Finds late holders whose request has changed nothing. */
  #examineLapses(call: Call, purpose: Purpose): void {
    if (purpose === 'read' || purpose === 'probe' || purpose === 'none') return;
    const { keyspace, state } = this;
    const { db, args } = call;
    const named: Lapse[] = [];
    for (const key of this.#runner.keysOf(call)) {
      const known = state.lapses.find(key);
      if (known === undefined || this.#reporter?.hasJudged(key) === true) continue;
      if (purpose === 'delete') this.#examineMiss({ db, key }, 'release');
      else if (purpose === 'expire' || purpose === 'refresh')
        this.#examineMiss({ db, key }, 'extend');
      else if (args.some((arg, at) => at > 1 && known.owners.includes(arg))) {
        const lapses = state.lapses.of({ db, key }, keyspace.nowMs);
        named.push(...lapses.filter((lapse) => this.#isNamedBy(call, lapse)));
      }
    }
    // Dry runs are outside the time limit, so a transaction gets only a few.
    if (named.length === 0 || this.#dryRunCount === limits.dryRunCountMax) return;
    this.#dryRunCount += 1;
    const intents = this.#runner.runDry(
      call,
      named.map(({ lease }) => lease),
    );
    for (const [at, lapse] of named.entries()) {
      const intent = intents[at] ?? 'nothing';
      if (intent === 'nothing') continue;
      if (intent === 'acquire' || this.#hasUsedOwner(lapse)) lapse.isRetried = true;
      else if (!this.#report.hasJudged(lapse.lease.key)) {
        this.#report.late({ lapse, isProven: true }, intent);
      }
    }
  }

  /** Examines a DEL or EXPIRE of a free key. It may reset a throttle, which has no release. */
  #examineMiss(subject: Pick<Lease, 'db' | 'key'>, intent: Intent): void {
    const { keyspace, state } = this;
    const { db, key } = subject;
    if (keyspace.findStored(db, key) !== undefined || this.#findBefore(subject) !== undefined)
      return;
    const action = intent === 'release' ? intent : 'extend';
    const suspicion = findSuspicion(this, subject, undefined, action);
    if (suspicion === undefined) return;
    const { lapse } = suspicion;
    const releasedToken = state.lapses.find(key)?.lastReleased?.token ?? 0;
    const isLeftOver = releasedToken > lapse.lease.token && action === 'release';
    const isEvident = lapse.ending !== 'expired' || isLeftOver || lapse.owners.some(looksRandom);
    // Threads with one constant owner seem to retry, but then no release would be left over.
    if (isLeftOver && !lapse.owners.some(looksRandom)) lapse.isRetried = false;
    // A client may send a release again that had no reply before a failover.
    const isResent = state.recent.mayBeRetry(keyspace.nowMs, lapse.lease, keyspace.nowMs);
    if (isEvident) this.#report.late({ lapse, isProven: suspicion.isProven && !isResent }, action);
    else if (action === 'release') this.#report.settled(lapse);
  }

  #isNamedBy(call: Call, { isRetried, isReleased, owners, holder, lease, ending }: Lapse): boolean {
    if (isRetried || isReleased || !this.#valuesOf(call).some((it) => owners.includes(it)))
      return false;
    // A plain command with a random value may as well update a cache.
    if (!isAcquired(lease) && ending === 'expired' && this.#runner.purposeOf(call) !== 'script')
      return false;
    return isSameClient(holder, this.sender) || owners.some(looksRandom);
  }

  /** Returns whether the owner of a lapse has, or just had, a later lease of the key. */
  #hasUsedOwner({ lease, owners }: Lapse): boolean {
    const later = this.#findBefore(lease) ?? this.keyspace.findStored(lease.db, lease.key);
    return owners.some((owner) => hasOwner(later, owner));
  }

  /** Returns the lease that the request has changed. */
  #findBefore({ db, key }: Pick<Lease, 'db' | 'key'>): Lease | undefined {
    return this.keyspace.encounters.find(({ kind, lease }) => {
      return kind === 'change' && lease.key === key && lease.db === db;
    })?.lease;
  }

  #isLock(lease: Lease): boolean {
    if (!isAcquired(lease) || looksLikeData(lease.value)) return false;
    return !isRegular(this.state.habitsOf(lease.key).clients);
  }

  #isForce(): boolean {
    return this.#has('force');
  }

  #has(purpose: Purpose): boolean {
    for (const call of this.#calls) if (this.#runner.purposeOf(call) === purpose) return true;
    return false;
  }

  /** Returns the arguments after the first key. Some libraries pass the owner as a further key. */
  #valuesOf(call: Call): readonly ByteString[] {
    return call.args.slice(this.#runner.purposeOf(call) === 'script' ? 4 : 2);
  }
}

/** A request may change a lease several times. The first time counts. */
function withoutRepeats(all: readonly Encounter[]): readonly Encounter[] {
  if (all.length < 2) return all;
  const known = new Set<ByteString>();
  return all.filter(
    ({ kind, lease }) => known.size < known.add(`${kind} ${lease.db} ${lease.key}`).size,
  );
}
