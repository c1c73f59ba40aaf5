import type { ByteString } from '../../base/byte-string.ts';
import { assert } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import type { Change } from '../../keyspace/lock-watcher.ts';
import { clientOf, findAcquirer, isSameClient, type Sender } from './client.ts';
import type { Examination, Subject } from './examination.ts';
import { type Finding, type FindingFields, type FindingKind, findingOf } from './finding.ts';
import { findHandover, weightMax, withHandovers } from './habits.ts';
import { addsEvidence, evidenceOf, type Lapse } from './lapses.ts';
import type { Ending, LapseUpdate, Note, Victim } from './note.ts';
import { hasOwner, isExclusive, looksLikeData } from './owners.ts';
import { looksRandom } from './random-owners.ts';
import type { Suspicion } from './suspicion.ts';
import {
  type Action,
  closeCallStory,
  type LapsedRequest,
  lapsedStory,
  lossStory,
  noExpiryStory,
  overwriteStory,
  type RedlockReport,
  type Rival,
  redlockRemedy,
  redlockStory,
  type Story,
  takenStory,
} from './wording.ts';

type Draft = { -readonly [Name in keyof Note]?: Note[Name] };

/**
 * Turns the conclusions of an `Examination` into notes. A note may carry a finding, and tells all
 * replicas what to remember, so that each lease is reported once, also after a failover. A lease
 * is reported again only if later evidence proves a possible finding, or shows an overlap.
 */
export class Reporter {
  readonly #request: Examination;
  readonly #judgedKeys = new Set<ByteString>();

  constructor(request: Examination) {
    this.#request = request;
  }

  /** Returns whether the request has already been attributed to a lapse of the key. */
  hasJudged(key: ByteString): boolean {
    return this.#judgedKeys.has(key);
  }

  /** Reports a lapsed request that has changed nothing, such as redis-py's release script. */
  lapsed(suspicion: Suspicion, action: Action): void {
    const { lapse } = suspicion;
    const current = this.#request.keyspace.findStored(lapse.lease.db, lapse.lease.key);
    const isReleased = action === 'release';
    this.excuseWait(lapse.lease);
    let finding: Finding | undefined;
    // If another client has ended the lease, that client is to blame, and not the holder.
    if (lapse.ending !== 'expired') this.#reportLoss(suspicion, action, current);
    else if (!this.#isExcused(lapse)) {
      const found = this.#lapsedFinding(suspicion, action, current);
      if (addsEvidence(lapse, evidenceOf(found))) finding = found;
    }
    // A watchdog repeats its failed extension, and the replicas would learn nothing from that.
    if (finding === undefined && !isReleased) return;
    this.#update(lapse, { isReleased, metToken: current?.token }, { finding });
  }

  /** If the sender's lease has expired while the request waited, its clean-up is no fault. */
  excuseWait(subject: Subject): void {
    const { state, keyspace, sender } = this.#request;
    for (const lapse of state.lapses.of(subject, keyspace.nowMs)) {
      if (lapse.reported === 'proven' || !this.#hasArrivedInTime(lapse)) continue;
      if (isSameClient(sender, lapse.holder) || this.#request.names(lapse.owners))
        this.#update(lapse, { isReleased: false, reported: 'proven' }, {});
    }
  }

  /** Records a release that is no evidence of a fault, such as the reset of Laravel's throttle. */
  settled(lapse: Lapse): void {
    this.#update(lapse, { isReleased: true }, {});
  }

  /** Records a refused attempt of the lapse's owner. Its clean-up may reach another leader. */
  retried(lapse: Lapse): void {
    this.#update(lapse, { isReleased: false, isRetried: true }, {});
  }

  /** Reports a lapsed holder that has changed the next holder's lease, as ShedLock's DEL does. */
  taken(suspicion: Suspicion, current: Lease, change: Change): void {
    const { lapse } = suspicion;
    // Django's `cache.add` stores objects with NX, so only the victim can show that it was a lock.
    const isData = looksLikeData(current.value);
    // The sender may be one of several holders of a collection, such as Redisson's read lock.
    const mayBeInnocent = isData || !isExclusive(current);
    const isProven = suspicion.isProven && !mayBeInnocent && !this.#mayBeInTime(lapse);
    // The sender is a victim itself, and this request shows that it still relied on its lease.
    if (lapse.ending !== 'expired') this.#reportLoss({ lapse, isProven }, change, current);

    const isEnded = change === 'release' || change === 'replace';
    // A lapsed watchdog extends the same lease again and again.
    const isRepeated = !isEnded && wasReportedAt(lapse, current);
    const note: Draft = {};
    if (!isData && !isRepeated)
      note.finding = this.#takenFinding({ lapse, isProven }, current, change);
    // The victim's lease becomes a lapse, because its holder will be lapsed in turn.
    const ending = isProven ? 'taken' : 'suspected';
    if (isEnded) note.victim = this.#victim(current, ending, certaintyOf(note.finding));
    // A pool has other handovers too, but a chain of victims must not pass for one.
    const isFault = isProven || suspicion.isLikely;
    if (isFault && change === 'release') note.handovers = this.#noHandover(current);
    // The victim of a shorter expiry isn't to blame when its lease expires early.
    if (isFault && change === 'shorten') note.cutToken = current.token;
    this.#update(lapse, { isReleased: isEnded, metToken: current.token }, note);
  }

  /** Reports a change that the guard has blocked. */
  blocked(suspicion: Suspicion | undefined, lease: Lease, change: Change): void {
    if (suspicion === undefined) return this.#blockedWithoutLapse(lease, change);
    const { lapse } = suspicion;
    // The guard answers as if the key were missing, so the client may try again.
    const isNew = !wasReportedAt(lapse, lease) && !this.#mayBeInTime(lapse);
    // The guarded pattern may cover a cache.
    const isProven = suspicion.isProven && !looksLikeData(lease.value);
    const finding = isNew
      ? this.#lapsedFinding({ lapse, isProven }, change, lease, true)
      : undefined;
    const update = { isReleased: change === 'release', metToken: lease.token };
    this.#update(lapse, update, { finding, isBlocked: true });
  }

  /** Reports a SET without NX that has replaced another connection's random owner with its own. */
  overwritten(lease: Lease): void {
    const story = overwriteStory(this.#request.sender, lease, false);
    const finding = this.#finding('lock-taken-away', lease, story, { isPossible: true });
    this.#note(lease, { finding, victim: this.#victim(lease, 'overwritten', 'possible') });
  }

  /** Records that the request has ended a lease. That is a fault only if its holder uses it. */
  victim(lease: Lease, ending: Ending): void {
    const { state, keyspace } = this.#request;
    const victim = this.#victim(lease, ending, undefined);
    if (victim === undefined) return;
    // A busy cache would otherwise add a note to the log for each invalidation.
    if (!state.lapses.hasRoomFor(lease.key, keyspace.nowMs)) return;
    // The release of a worker that was just refused the lock is no handover.
    const handovers = ending === 'unowned' ? this.#noHandover(lease) : undefined;
    this.#note(lease, { victim, handovers });
  }

  /** Records that keys like this one are a cache. Two handovers make that a regular habit. */
  fill(lease: Lease): void {
    const { state } = this.#request;
    const isKnown = withHandovers(state.habitsOf(lease.key), 'clients', 2).clients === weightMax;
    // A replica that has missed the earlier notes mustn't blame a lapse of this key as a leader.
    if (isKnown && state.lapses.find(lease.key) === undefined) return;
    this.#note(lease, { handovers: { kind: 'clients', count: 2 } });
  }

  closeCall(lease: Lease, change: Change, times: Parameters<typeof closeCallStory>[2]): void {
    const story = closeCallStory(this.#request.sender, change, times);
    const finding = this.#finding('close-call', lease, story, { lateMs: -times.leftMs });
    this.#note(lease, { finding });
  }

  /** Names the holder of a lock without an expiry, and not the client that it has kept out. */
  noExpiry(lease: Lease): void {
    const { state, sender } = this.#request;
    const client = findAcquirer(lease);
    if (client === undefined) return;
    state.recent.mark(lease, 'no-expiry');
    const story = noExpiryStory({ holder: client, refused: sender });
    this.#note(lease, { finding: this.#finding('no-expiry', lease, story, { client }) });
  }

  redlock(report: RedlockReport): void {
    const { lease, problem } = report;
    const { recent } = this.#request.state;
    // node-redlock sends each attempt to all of its addresses.
    if (recent.findMark(lease) === 'no-quorum') return;
    recent.mark(lease, 'no-quorum');
    const story = redlockStory(this.#request.sender, problem);
    const isPossible = problem === 'same-node' || problem === 'hash';
    const details = { remedy: redlockRemedy(report), isPossible };
    const finding = this.#finding('redlock-without-quorum', lease, story, details);
    this.#note(lease, { finding });
  }

  /** Returns whether the holder of an expired lease gets no finding for a lapsed request. */
  #isExcused(lapse: Lapse): boolean {
    // node-redlock releases after a failed attempt too, in case it has acquired some of the locks.
    if (lapse.isRetried) return true;
    return lapse.reported === 'proven' || this.#mayBeInTime(lapse);
  }

  #mayBeInTime(lapse: Lapse): boolean {
    return this.#hasArrivedInTime(lapse) || this.#mayBeDelayed(lapse) || !this.#hasLostLock(lapse);
  }

  #hasArrivedInTime({ ending, lease }: Lapse): boolean {
    return ending === 'expired' && this.#request.arrivalMs < lease.expiresAtMs;
  }

  /** Returns whether a majority of the holder's copies had lapsed by this log time. */
  #hasLostLock({ lease }: Lapse, atMs = Number.POSITIVE_INFINITY): boolean {
    const { state, keyspace } = this.#request;
    const { copies, lapses } = state;
    const { key } = lease;
    return copies.isMajority(lease, (db) => {
      // An extension by redlock-rb acquires an expired copy again.
      if (copies.haveOneHolder(lease, keyspace.findStored(db, key))) return false;
      const ended = lapses.of({ db, key }, keyspace.nowMs).filter(({ isRetried }) => !isRetried);
      return ended.some(
        (it) => it.lease.expiresAtMs <= atMs && copies.haveOneHolder(lease, it.lease),
      );
    });
  }

  /** Returns whether its holder may have sent the request in time, before a failover. */
  #mayBeDelayed({ ending, lease }: Lapse): boolean {
    const { state, keyspace } = this.#request;
    return ending === 'expired' && state.recent.mayBeRetry(keyspace.nowMs, lease);
  }

  /** The guard also refuses a SET without NX, and remembers suspects that the doctor doesn't. */
  #blockedWithoutLapse(lease: Lease, change: Change): void {
    this.#judgedKeys.add(lease.key);
    if (change !== 'replace') return this.#note(lease, { isBlocked: true });
    const story = overwriteStory(this.#request.sender, lease, true);
    const finding = this.#finding('lock-taken-away', lease, story, { isGuarded: true });
    this.#note(lease, { isBlocked: true, finding });
  }

  /** Names the client that ended a lease, now that its holder has found it gone. */
  #reportLoss(suspicion: Suspicion, action: Action, current: Lease | undefined): void {
    const { lapse } = suspicion;
    const { lease, ending, endedBy } = lapse;
    assert(ending !== 'expired', 'a lost lease has not expired');
    assert(endedBy !== undefined, 'a lease that has not expired was ended by a client');
    // Another connection of the holder's client may have carried the holder's own release.
    const isForeign = ending === 'flushed' || !isSameClient(endedBy, lapse.holder);
    const isProven = suspicion.isProven && isForeign;
    // An operator who uses KFORCE takes the lock away on purpose.
    if (ending === 'forced' || !addsEvidence(lapse, isProven ? 'proven' : 'possible')) return;
    // The clients of a cache delete each other's objects in turn.
    const mayBeCache = looksLikeData(lease.value) && current !== undefined && ending !== 'flushed';
    if (mayBeCache && !suspicion.isProven) return;

    // The permits of a semaphore are meant to overlap.
    const rival = lapse.isShared ? undefined : this.#findSuccessor(lapse, current);
    const isOverlap = isProven && rival !== undefined;
    // The guard blocks lapsed holders and overwrites, but no flush and no other DEL.
    const isBlockable = ending === 'suspected' || ending === 'overwritten';
    const story = lossStory(this.#lapsedRequest({ lapse, isProven }, action), rival);
    const finding = this.#finding('lock-taken-away', lease, story, {
      client: endedBy,
      isOverlap,
      isPossible: !isProven,
      isRepeated: lapse.reported !== undefined,
      fitsGuard: isProven && isBlockable,
    });
    // The release was counted as a handover, and has now turned out to be a fault.
    const wasCounted = ending === 'suspected' || ending === 'released';
    const handovers = isProven && wasCounted ? withoutHandover(lapse.holder, endedBy) : undefined;
    this.#update(lapse, { isReleased: false }, { finding, handovers });
  }

  /** Returns the current lease, or else the latest one that has begun and ended since the lapse. */
  #findSuccessor(lapse: Lapse, current: Lease | undefined): Rival | undefined {
    const { lease } = lapse;
    const { state } = this.#request;
    const known = state.lapses.findEnds(lease);
    // The lapses learn of an end from the log, so they lack one that isn't committed yet.
    const committed = state.findCommitted(lease.db, lease.key);
    const isOwn = lapse.owners.some((owner) => hasOwner(committed, owner));
    const ended = [known?.lastReleased, known?.lastEnded, isOwn ? undefined : committed];
    const last = current ?? ended.find((each) => each?.db === lease.db && each.token > lease.token);
    // A rival that got one copy while the holder still had the others was refused the lock.
    if (last === undefined || !this.#hasLostLock(lapse, grantedAtMs(last))) return undefined;
    return { holder: findAcquirer(last), isCurrent: last === current };
  }

  /** @param current the lease that the request has met */
  #lapsedFinding(
    suspicion: Suspicion,
    action: Action,
    current: Lease | undefined,
    isGuarded = false,
  ): Finding {
    const { lapse, isProven } = suspicion;
    const next = this.#findSuccessor(lapse, current);
    // Readers of KLOCK SHARED are meant to overlap, but not with a writer.
    const hasOneHolder = !lapse.isShared || current?.type === 'string';
    const hasRival = next !== undefined && hasOneHolder;
    const isOverlap = isProven && hasRival;
    const request = this.#lapsedRequest(suspicion, action);
    const story = lapsedStory(request, hasRival ? next : undefined, isGuarded);
    const lateMs = request.atMs - lapse.lease.expiresAtMs;
    const isRepeated = !isGuarded && lapse.reported !== undefined;
    const details = { lateMs, isOverlap, isGuarded, isPossible: !isProven, isRepeated };
    return this.#finding('late-holder', lapse.lease, story, details);
  }

  #takenFinding(suspicion: Suspicion, current: Lease, change: Change): Finding {
    const { lapse, isProven } = suspicion;
    const request = { ...this.#lapsedRequest(suspicion, change), action: change };
    const story = takenStory(request, findAcquirer(current));
    const lateMs = request.atMs - lapse.lease.expiresAtMs;
    const details = { lateMs, isOverlap: isProven, isPossible: !isProven, fitsGuard: isProven };
    return this.#finding('lock-taken-away', current, story, details);
  }

  #lapsedRequest({ lapse, isProven }: Suspicion, action: Action): LapsedRequest {
    const { sender, arrivalMs } = this.#request;
    const namesOwner = this.#request.names(lapse.owners.filter(looksRandom)) || isProven;
    return { sender, action, lapse, atMs: arrivalMs, namesOwner };
  }

  #finding(
    kind: FindingKind,
    lease: Lease,
    story: Story,
    details: Partial<FindingFields>,
  ): Finding {
    const { sender, state } = this.#request;
    const { db, key } = lease;
    const facts = { kind, db, key, client: sender, atMs: state.wallMs };
    const origin = state.recent.isPlainValue(lease) && { isPlainValue: true };
    return findingOf({ ...facts, ...origin, ...details }, story);
  }

  #noHandover(lease: Lease): Note['handovers'] {
    return withoutHandover(findAcquirer(lease), this.#request.sender);
  }

  #victim(lease: Lease, ending: Ending, reported: Victim['reported']): Victim | undefined {
    const { type, token, grant, value } = lease;
    // A note has room for one owner, and a collection may have many.
    if (type !== 'string') return undefined;
    const { keyspace, sender } = this.#request;
    // A long value is no owner, and would be copied into the log.
    const owner = value.length > limits.lockBytesMax ? '' : value;
    return { token, grant, owner, atMs: keyspace.nowMs, ending, reported, address: sender.address };
  }

  /** Attributes the request to a lapse. */
  #update(lapse: Lapse, fields: Omit<LapseUpdate, 'token' | 'grant'>, note: Partial<Note>): void {
    const { key, token, grant } = lapse.lease;
    const reported = certaintyOf(note.finding);
    this.#judgedKeys.add(key);
    this.#note(lapse.lease, { ...note, update: { token, grant, reported, ...fields } });
  }

  #note({ db, key }: Subject, fields: Partial<Note>): void {
    const { state, keyspace, sender } = this.#request;
    state.publish(keyspace, { db, key, client: clientOf(sender), isBlocked: false, ...fields });
  }
}

/** Returns whether the lapse has a finding, and its holder has met this lease before. */
function wasReportedAt(lapse: Lapse, lease: Lease): boolean {
  return lapse.reported !== undefined && lapse.metToken === lease.token;
}

function certaintyOf(finding: Finding | undefined): Victim['reported'] {
  if (finding === undefined) return undefined;
  return finding.isPossible ? 'possible' : 'proven';
}

/** Takes back the handover that the lock history counts for a release by `sender`. */
function withoutHandover(holder: Sender | undefined, sender: Sender): Note['handovers'] {
  const kind = findHandover(holder, sender);
  return kind && { kind, count: -1 };
}
