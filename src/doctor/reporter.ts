import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Lease } from '../keyspace/lease.ts';
import type { Change, Observation } from '../keyspace/lock-watcher.ts';
import { type Client, clientOf, findAcquirer } from './client.ts';
import type { ClientRequest } from './client-request.ts';
import type { Finding, FindingKind } from './finding.ts';
import type { Withheld } from './guard.ts';
import type { Lapse } from './lapses.ts';
import type { Conflict, Note, Victim } from './note.ts';
import { hasOwner } from './owners.ts';
import {
  type Action,
  closeCallSentence,
  guardedSentence,
  lateSentence,
  messageOf,
  noExpirySentence,
  overwriteSentence,
  type RedlockProblem,
  redlockSentence,
  type Successor,
  successorSentence,
  takenSentence,
} from './wording.ts';

type Subject = Pick<Lease, 'db' | 'key'>;

type Details = Partial<Pick<Finding, 'client' | 'lateMs' | 'isOverlap' | 'isGuarded'>>;

/** Turns the conclusions about one request into notes. Each lease is reported once. */
export class Reporter {
  readonly request: ClientRequest;
  readonly #observations: readonly (Observation | Withheld)[];
  readonly #wallMs: () => number;
  readonly #publish: (note: Note) => void;
  #dryRunCount = 0;
  readonly #judgedKeys: ByteString[] = [];

  constructor(
    request: ClientRequest,
    observations: readonly (Observation | Withheld)[],
    wallMs: () => number,
    publish: (note: Note) => void,
  ) {
    this.request = request;
    this.#observations = observations;
    this.#wallMs = wallMs;
    this.#publish = publish;
  }

  /** Returns whether the request has already been attributed to a lapse of the key. */
  hasJudged({ lease }: Lapse): boolean {
    return this.#judgedKeys.includes(lease.key);
  }

  /** Counts a dry run. They run outside the time limit, so a transaction gets only a few. */
  mayRunDry(): boolean {
    this.#dryRunCount += 1;
    return this.#dryRunCount <= limits.dryRunCountMax;
  }

  /** Returns whether the owner of a lapse has, or just had, a later lease of the key. */
  hasUsedOwner({ lease: { db, key }, owners }: Lapse): boolean {
    const changed = this.#observations.find(
      (seen) => seen.kind === 'change' && seen.lease.db === db && seen.lease.key === key,
    );
    const lease = changed?.kind === 'change' ? changed.lease : this.request.keyspace.peek(db, key);
    return owners.some((owner) => hasOwner(lease, owner));
  }

  wasRefused({ token }: Lease): boolean {
    return this.#observations.some((seen) => seen.kind === 'refusal' && seen.lease.token === token);
  }

  /** The holder of a lapse has sent a request that changed nothing. */
  late(lapse: Lapse, action: Action): void {
    const { lease, ending, endedBy } = lapse;
    const isExcused = lapse.isRetried || this.#mayBeDelayed(lapse);
    const current = this.request.keyspace.peek(lease.db, lease.key);
    let finding: Finding | undefined;
    if (lapse.isReported) {
      finding = undefined;
    } else if (ending === 'overwritten' && endedBy !== undefined) {
      finding = this.#overwriteFinding(lease, endedBy, false);
    } else if (ending === 'expired' && !isExcused) {
      finding = this.#lateFinding(lapse, action, current);
    }
    const isReleased = action === 'release';
    const conflict = current && this.#conflict(current, 'refused');
    if (finding !== undefined || isReleased) this.#update(lapse, { finding, isReleased, conflict });
  }

  /** The holder of a lapse has released it, but that is no evidence of a fault. */
  settled(lapse: Lapse): void {
    this.#update(lapse, { isReleased: true });
  }

  /** The holder of a lapse has changed the lease of the next holder. */
  taken(lapse: Lapse, current: Lease, change: Change): void {
    const { sender, keyspace } = this.request;
    const isEnded = change === 'release' || change === 'replace';
    const isLate = lapse.ending === 'expired' && !this.#mayBeDelayed(lapse);
    if (isLate && !lapse.isReported && this.request.names(lapse.owners)) {
      this.#update(lapse, { finding: this.#lateFinding(lapse, change, current) });
    }
    const sentences = [
      lateSentence(sender, change, lapse, keyspace.nowMs),
      takenSentence(change, findAcquirer(current)),
    ];
    const details = { lateMs: keyspace.nowMs - lapse.lease.expiresAtMs, isOverlap: true };
    const { conflict } = lapse;
    const isRepeated =
      !isEnded && conflict?.token === current.token && conflict.result !== 'refused';
    this.#update(lapse, {
      finding: isRepeated
        ? undefined
        : this.#finding('lock-taken-away', current, sentences, details),
      isReleased: isEnded,
      conflict: this.#conflict(current, change === 'shorten' ? 'shortened' : 'changed'),
      victim: isEnded ? this.#victim(current, 'taken') : undefined,
    });
  }

  withheld({ lease, change, suspicion }: Withheld): void {
    if (suspicion === undefined) {
      const finding = this.#overwriteFinding(lease, this.request.sender, true);
      return this.#note(lease, { finding, isWithheld: true });
    }
    const { lapse, isCertain } = suspicion;
    const isRepeated = lapse.isReported && lapse.conflict?.token === lease.token;
    const isNew = isCertain && !isRepeated && !this.#mayBeDelayed(lapse);
    this.#update(lapse, {
      finding: isNew ? this.#lateFinding(lapse, change, lease, true) : undefined,
      isWithheld: true,
      isReleased: change === 'release',
      conflict: this.#conflict(lease, isCertain ? 'withheld' : 'doubted'),
    });
  }

  /** The client has released `current` after the guard withheld a release in doubt. */
  confirmed(lapse: Lapse, current: Lease): void {
    const { keyspace, state } = this.request;
    if (lapse.isReported || state.recent.mayBeRetry(keyspace.nowMs)) return;
    const finding = this.#lateFinding(lapse, 'release', current, true, lapse.conflict?.atMs);
    this.#update(lapse, { finding });
  }

  /** The request has replaced the lease of another client with its own. */
  overwritten(lease: Lease): void {
    const finding = this.#overwriteFinding(lease, this.request.sender, false);
    this.#note(lease, { finding, victim: this.#victim(lease, 'taken') });
  }

  victim(lease: Lease, ending: Victim['ending']): void {
    const victim = this.#victim(lease, ending);
    if (victim !== undefined) this.#note(lease, { victim });
  }

  closeCall(lease: Lease, change: Change, times: Parameters<typeof closeCallSentence>[2]): void {
    const sentence = closeCallSentence(this.request.sender, change, times);
    const finding = this.#finding('close-call', lease, [sentence], { lateMs: -times.leftMs });
    this.#note(lease, { finding });
  }

  noExpiry(lease: Lease): void {
    const client = findAcquirer(lease);
    if (client === undefined) return;
    this.request.state.recent.mark(lease, 'no-expiry');
    const sentence = noExpirySentence(client, this.request.sender);
    this.#note(lease, { finding: this.#finding('no-expiry', lease, [sentence], { client }) });
  }

  redlock(lease: Lease, problem: RedlockProblem): void {
    const { recent } = this.request.state;
    if (recent.findMark(lease) === 'no-quorum') return;
    recent.mark(lease, 'no-quorum');
    const finding = this.#finding('redlock-without-quorum', lease, [redlockSentence(problem)], {});
    this.#note(lease, { finding });
  }

  /** Returns whether its holder may have sent the request in time, before a failover. */
  #mayBeDelayed({ ending, lease }: Lapse): boolean {
    const { state, keyspace } = this.request;
    return ending === 'expired' && state.recent.mayBeRetry(keyspace.nowMs, lease);
  }

  /** @param current the lease that the request has met */
  #lateFinding(
    lapse: Lapse,
    action: Action,
    current: Lease | undefined,
    isGuarded = false,
    atMs = this.request.keyspace.nowMs,
  ): Finding {
    const last = current ?? lapse.next;
    const next: Successor | undefined = last && {
      holder: findAcquirer(last),
      isCurrent: last === current,
    };
    const isExclusive = !lapse.isShared || (current?.type === 'string' && lapse.isLock);
    const isOverlap = next !== undefined && isExclusive;
    const sentences = [
      lateSentence(this.request.sender, action, lapse, atMs),
      successorSentence(next, isOverlap),
      isGuarded ? guardedSentence : '',
    ];
    const lateMs = atMs - lapse.lease.expiresAtMs;
    return this.#finding('late-holder', lapse.lease, sentences, { lateMs, isOverlap, isGuarded });
  }

  #overwriteFinding(lease: Lease, client: Client, isGuarded: boolean): Finding {
    const sentences = [
      overwriteSentence(client, findAcquirer(lease), isGuarded),
      isGuarded ? guardedSentence : '',
    ];
    const details = { client, isGuarded, isOverlap: !isGuarded };
    return this.#finding('lock-taken-away', lease, sentences, details);
  }

  #finding(
    kind: FindingKind,
    { db, key }: Subject,
    sentences: readonly ByteString[],
    { client = this.request.sender, lateMs = 0, isOverlap = false, isGuarded = false }: Details,
  ): Finding {
    return {
      kind,
      db,
      key,
      client: clientOf(client),
      atMs: Math.floor(this.#wallMs()),
      lateMs: Math.round(lateMs),
      isOverlap,
      isGuarded,
      message: messageOf(key, sentences),
    };
  }

  #conflict({ token }: Lease, result: Conflict['result']): Conflict {
    return { token, result, atMs: this.request.keyspace.nowMs };
  }

  #victim({ type, token, grant, value }: Lease, ending: Victim['ending']): Victim | undefined {
    if (type !== 'string') return undefined;
    const owner = value.length > limits.lockBytesMax ? '' : value;
    return { token, grant, owner, atMs: this.request.keyspace.nowMs, ending };
  }

  #update(
    lapse: Lapse,
    fields: Partial<Note> & {
      readonly isReleased?: boolean;
      readonly conflict?: Conflict | undefined;
    },
  ): void {
    const { isReleased = false, conflict, ...rest } = fields;
    const { key, token, grant } = lapse.lease;
    this.#judgedKeys.push(key);
    this.#note(lapse.lease, { ...rest, update: { token, grant, isReleased, conflict } });
  }

  #note({ db, key }: Subject, fields: Partial<Note>): void {
    this.#publish({ db, key, client: clientOf(this.request.sender), isWithheld: false, ...fields });
  }
}
