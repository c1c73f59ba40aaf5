import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Lease } from '../keyspace/lease.ts';
import type { Change } from '../keyspace/lock-watcher.ts';
import { clientOf, findAcquirer, isSameProcess } from './client.ts';
import type { Examination } from './examination.ts';
import { type Finding, type FindingFields, type FindingKind, findingOf } from './finding.ts';
import { findHandover, weightMax, withHandovers } from './habits.ts';
import type { Lapse } from './lapses.ts';
import type { Ending, LapseUpdate, Note, Victim } from './note.ts';
import { isExclusive, looksLikeData } from './owners.ts';
import { mayBeHandover, type Suspicion } from './suspicion.ts';
import {
  type Action,
  closeCallSentence,
  guardedSentence,
  lateSentence,
  lossSentence,
  noExpirySentence,
  overwriteSentence,
  type RedlockProblem,
  redlockSentence,
  successorSentence,
  surplusSentence,
  takenSentence,
} from './wording.ts';

type Subject = Pick<Lease, 'db' | 'key'>;

/** Turns the conclusions about one request into notes. Each lease is reported once. */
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

  /** The holder of a lapse has sent a request that changed nothing. */
  late(suspicion: Suspicion, action: Action): void {
    const { lapse } = suspicion;
    const { db, key } = lapse.lease;
    const current = this.#request.keyspace.findStored(db, key);
    const isExcused = lapse.isRetried || this.#mayBeDelayed(lapse) || lapse.reported !== undefined;
    const isReleased = action === 'release';
    const update = { isReleased, metToken: current?.token };
    if (lapse.ending !== 'expired') this.#reportLoss(suspicion, action, current);
    const isLate = lapse.ending === 'expired' && !isExcused;
    const finding = isLate ? this.#lateFinding(suspicion, action, current) : undefined;
    if (finding !== undefined || isReleased) this.#update(lapse, update, { finding });
  }

  /** The holder of a lapse has released it, but that is no evidence of a fault. */
  settled(lapse: Lapse): void {
    this.#update(lapse, { isReleased: true }, {});
  }

  /** The holder of a lapse has changed the lease of the next holder. */
  taken(suspicion: Suspicion, current: Lease, change: Change): void {
    const { sender, keyspace } = this.#request;
    const { lapse } = suspicion;
    // A cache adds serialized values with NX too, so only the victim can show that it was a lock.
    const isData = looksLikeData(current.value);
    const isProven = suspicion.isProven && !isData && isExclusive(current);
    if (lapse.ending !== 'expired') this.#reportLoss({ lapse, isProven }, change, current);
    const isEnded = change === 'release' || change === 'replace';
    const isSilent = isData || (!isEnded && lapse.metToken === current.token && !!lapse.reported);
    const sentences = [
      lateSentence(sender, change, lapse, keyspace.nowMs),
      takenSentence(change, findAcquirer(current), isProven),
    ];
    const lateMs = keyspace.nowMs - lapse.lease.expiresAtMs;
    const details = { lateMs, isOverlap: isProven, isPossible: !isProven, fitsGuard: isProven };
    const finding = isSilent
      ? undefined
      : this.#finding('lock-taken-away', current, sentences, details);
    const isFault = isProven || suspicion.isLikely;
    const reported = isSilent ? undefined : isProven ? 'proven' : 'possible';
    this.#update(
      lapse,
      { isReleased: isEnded, metToken: current.token },
      {
        finding,
        victim: isEnded
          ? this.#victim(current, isProven ? 'taken' : 'suspected', reported)
          : undefined,
        // A pool has other handovers too, but a chain of victims must not pass for one.
        handovers: isFault && change === 'release' ? this.#noHandover(current) : undefined,
        cutToken: isProven && change === 'shorten' ? current.token : undefined,
      },
    );
  }

  blocked(suspicion: Suspicion | undefined, lease: Lease, change: Change): void {
    const { sender } = this.#request;
    if (suspicion === undefined) {
      const sentences = [overwriteSentence(sender, findAcquirer(lease), true), guardedSentence];
      const finding = this.#finding('lock-taken-away', lease, sentences, { isGuarded: true });
      this.#judgedKeys.add(lease.key);
      return this.#note(lease, { isBlocked: true, ...(change === 'replace' && { finding }) });
    }
    const { lapse } = suspicion;
    const isRepeated = lapse.reported !== undefined && lapse.metToken === lease.token;
    const isNew = !isRepeated && !this.#mayBeDelayed(lapse);
    const isProven = suspicion.isProven && !looksLikeData(lease.value);
    const finding = isNew ? this.#lateFinding({ lapse, isProven }, change, lease, true) : undefined;
    const update = { isReleased: change === 'release', metToken: lease.token };
    this.#update(lapse, update, { finding, isBlocked: true });
  }

  /** A holder has released its lease. That proves that a blocked release wasn't its own. */
  surplus(lapse: Lapse, lease: Lease): void {
    const { sender } = this.#request;
    const isOwn = isSameProcess(sender, findAcquirer(lease));
    if (!isOwn || !lapse.isReleased || lapse.reported !== 'possible') return;
    const details = { client: lapse.holder, isOverlap: true, isGuarded: true, isRepeated: true };
    const sentence = surplusSentence(lapse.holder, sender);
    const finding = this.#finding('late-holder', lease, [sentence], details);
    this.#update(lapse, { isReleased: true }, { finding });
  }

  /** The request has replaced the random owner of another connection with its own. */
  overwritten(lease: Lease): void {
    const sentence = overwriteSentence(this.#request.sender, findAcquirer(lease), false);
    const finding = this.#finding('lock-taken-away', lease, [sentence], { isPossible: true });
    this.#note(lease, { finding, victim: this.#victim(lease, 'overwritten', 'possible') });
  }

  /** The request has ended a lease, which is a fault only if its holder still uses it. */
  victim(lease: Lease, ending: Ending): void {
    const { state, keyspace } = this.#request;
    const victim = this.#victim(lease, ending, undefined);
    if (victim === undefined || !state.lapses.hasRoomFor(lease.key, keyspace.nowMs)) return;
    const handovers = ending === 'unowned' ? this.#noHandover(lease) : undefined;
    this.#note(lease, { victim, handovers });
  }

  /** The request has filled a cache with NX. */
  fill(lease: Lease): void {
    const { state } = this.#request;
    const isKnown = withHandovers(state.habitsOf(lease.key), 'clients', 2).clients === weightMax;
    // A replica that has missed the earlier notes mustn't blame a lapse of this key as a leader.
    if (isKnown && state.lapses.find(lease.key) === undefined) return;
    this.#note(lease, { handovers: { kind: 'clients', count: 2 } });
  }

  closeCall(lease: Lease, change: Change, times: Parameters<typeof closeCallSentence>[2]): void {
    const sentence = closeCallSentence(this.#request.sender, change, times);
    const finding = this.#finding('close-call', lease, [sentence], { lateMs: -times.leftMs });
    this.#note(lease, { finding });
  }

  noExpiry(lease: Lease): void {
    const { state, sender } = this.#request;
    const client = findAcquirer(lease);
    if (client === undefined) return;
    state.recent.mark(lease, 'no-expiry');
    const sentence = noExpirySentence(client, sender);
    this.#note(lease, { finding: this.#finding('no-expiry', lease, [sentence], { client }) });
  }

  redlock(lease: Lease, problem: RedlockProblem): void {
    const { recent } = this.#request.state;
    if (recent.findMark(lease) === 'no-quorum') return;
    recent.mark(lease, 'no-quorum');
    const finding = this.#finding('redlock-without-quorum', lease, [redlockSentence(problem)], {});
    this.#note(lease, { finding });
  }

  /** Names the client that ended a lease, now that its holder has found it gone. */
  #reportLoss({ lapse, isProven }: Suspicion, action: Action, current: Lease | undefined): void {
    const { lease, ending, endedBy, reported } = lapse;
    if (endedBy === undefined || ending === 'expired' || ending === 'forced') return;
    const mayBeCache = looksLikeData(lease.value) && ending !== 'flushed';
    if (reported === 'proven' || (!isProven && (reported || mayBeCache))) return;
    const { state, keyspace } = this.#request;
    if (isProven && mayBeHandover(lapse) && !current) state.recent.noteSurplus(lease.key);
    const isOverlap =
      isProven && !lapse.isShared && this.#findSuccessor(lapse, current) !== undefined;
    const sentence = lossSentence({ ...lapse, ending, endedBy }, action, keyspace.nowMs, isOverlap);
    const finding = this.#finding('lock-taken-away', lease, [sentence], {
      client: endedBy,
      isOverlap,
      isPossible: !isProven,
      isRepeated: reported !== undefined,
      fitsGuard: isProven && (ending === 'suspected' || ending === 'overwritten'),
    });
    const kind = findHandover(lapse.holder, endedBy);
    const wasCounted = isProven && (ending === 'suspected' || ending === 'released');
    const handovers = wasCounted && kind !== undefined ? { kind, count: -1 } : undefined;
    this.#update(lapse, { isReleased: false }, { finding, handovers });
  }

  /** Returns whether its holder may have sent the request in time, before a failover. */
  #mayBeDelayed({ ending, lease }: Lapse): boolean {
    const { state, keyspace } = this.#request;
    return ending === 'expired' && state.recent.mayBeRetry(keyspace.nowMs, lease);
  }

  /** Returns the current lease, or else the latest one that has begun and ended since the lapse. */
  #findSuccessor({ lease }: Lapse, current: Lease | undefined): Pick<Lease, 'grant'> | undefined {
    const { lastReleased, lastEnded } = this.#request.state.lapses.find(lease.key) ?? {};
    const ended = [lastReleased, lastEnded];
    return current ?? ended.find((each) => each?.db === lease.db && each.token > lease.token);
  }

  /** @param current the lease that the request has met */
  #lateFinding(
    { lapse, isProven }: Suspicion,
    action: Action,
    current: Lease | undefined,
    isGuarded = false,
  ): Finding {
    const { sender, keyspace } = this.#request;
    const last = this.#findSuccessor(lapse, current);
    const next = last && { holder: findAcquirer(last), isCurrent: last === current };
    const hasOneHolder = !lapse.isShared || (current?.type === 'string' && lapse.isLock);
    const isOverlap = isProven && next !== undefined && hasOneHolder;
    const sentences = [
      lateSentence(sender, action, lapse, keyspace.nowMs),
      successorSentence(next, isOverlap),
      isGuarded ? guardedSentence : '',
    ];
    const lateMs = keyspace.nowMs - lapse.lease.expiresAtMs;
    const details = { lateMs, isOverlap, isGuarded, isPossible: !isProven };
    return this.#finding('late-holder', lapse.lease, sentences, details);
  }

  #finding(
    kind: FindingKind,
    { db, key }: Subject,
    sentences: readonly ByteString[],
    details: Partial<FindingFields>,
  ): Finding {
    const { sender, state } = this.#request;
    return findingOf({ kind, db, key, client: sender, atMs: state.wallMs, ...details }, sentences);
  }

  /** Takes back the handover that the lock history counts for the release of this lease. */
  #noHandover(lease: Lease): Note['handovers'] {
    const kind = findHandover(findAcquirer(lease), this.#request.sender);
    return kind && { kind, count: -1 };
  }

  #victim(lease: Lease, ending: Ending, reported: Victim['reported']): Victim | undefined {
    const { type, token, grant, value } = lease;
    if (type !== 'string') return undefined;
    const { keyspace, sender } = this.#request;
    const owner = value.length > limits.lockBytesMax ? '' : value;
    return { token, grant, owner, atMs: keyspace.nowMs, ending, reported, address: sender.address };
  }

  #update(lapse: Lapse, fields: Omit<LapseUpdate, 'token' | 'grant'>, note: Partial<Note>): void {
    const { key, token, grant } = lapse.lease;
    const reported = note.finding && (note.finding.isPossible ? 'possible' : 'proven');
    this.#judgedKeys.add(key);
    this.#note(lapse.lease, { ...note, update: { token, grant, reported, ...fields } });
  }

  #note({ db, key }: Subject, fields: Partial<Note>): void {
    const { state, keyspace, sender } = this.#request;
    state.publish(keyspace, { db, key, client: clientOf(sender), isBlocked: false, ...fields });
  }
}
