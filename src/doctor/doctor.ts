import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { grantedAtMs, isClaimed, packedGrantOf } from '../keyspace/grant.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type Holder, type Lease, leaseOfHold, tokenOf } from '../keyspace/lease.ts';
import type { LockEvent } from '../keyspace/lock-history.ts';
import type { Change, LockWatcher, Observation, SetCondition } from '../keyspace/lock-watcher.ts';
import { clientOf, findAcquirer } from './client.ts';
import { type Call, ClientRequest, type DoctorState } from './client-request.ts';
import {
  type CommandRunner,
  examineObservation,
  examineOwners,
  isRoutine,
  noteExpiry,
} from './examination.ts';
import type { DoctorEvent, Finding } from './finding.ts';
import { Groups } from './groups.ts';
import { guardChange, guardSet, type Withheld } from './guard.ts';
import { Lapses } from './lapses.ts';
import { decodeNote, encodeNote, type Note, noteChannel } from './note.ts';
import { isExclusive, looksLikeData, looksRandom, ownersOf } from './owners.ts';
import { RecentRequests } from './recent-requests.ts';
import { Reporter } from './reporter.ts';
import { messageOf, outvotedSentence, type RedlockProblem } from './wording.ts';

/** The parts of the server that a doctor uses. */
export interface DoctorHost {
  readonly guardedLocks?: ((key: ByteString) => boolean) | undefined;
  readonly observer: { doctorEvent(event: DoctorEvent): void };
  wallMicros(): number;
}

type ClientWork = { readonly caller: Holder } & (
  | ({ readonly kind: 'command' } & Call)
  | { readonly kind: 'transaction'; readonly queue: readonly Call[] }
);

export type RedlockReport = readonly [Lease, RedlockProblem];

const NO_HOST: DoctorHost = { observer: { doctorEvent: () => undefined }, wallMicros: () => 0 };

/**
 * Finds the locking faults of clients in one partition, and guards locks against them.
 *
 * Every replica follows the lock history, and remembers the leases that ended without a release
 * (`lapses.ts`). The leader compares each request with them (`client-request.ts`): while it runs,
 * to withhold changes (`guard.ts`), and afterwards (`examination.ts`). Its conclusions reach all
 * replicas through the log (`note.ts`), and each of them counts the findings (`groups.ts`).
 */
export class Doctor implements LockWatcher, DoctorState {
  readonly lapses: Lapses;
  readonly recent: RecentRequests;
  readonly groups: Groups;
  /** The Unix time since which this replica has all findings. */
  sinceMs = 0;
  #host = NO_HOST;
  readonly #wallMs = (): number => this.#host.wallMicros() / 1_000;
  #keyspace: Keyspace | undefined = undefined;
  /** The running request; undefined if it isn't a client's. */
  #work: ClientWork | undefined = undefined;
  #request: ClientRequest | undefined = undefined;
  #observations: (Observation | Withheld)[] = [];

  /** @param partitionCount the partitions of a node share the limits */
  constructor(partitionCount = 1) {
    const shareOf = (limit: number): number => limit / Math.min(partitionCount, 32);
    this.lapses = new Lapses(shareOf(limits.lapseBytesMax), (key) => this.guards(key));
    this.recent = new RecentRequests(shareOf(limits.recalledRequestCountMax));
    this.groups = new Groups(Math.max(32, shareOf(limits.findingGroupCountMax)));
  }

  start(host: DoctorHost): void {
    this.#host = host;
    this.resetSince();
  }

  /** Called if this replica has missed entries, and so perhaps findings. */
  resetSince(): void {
    this.sinceMs = Math.floor(this.#wallMs());
  }

  guards(key: ByteString): boolean {
    return this.#host.guardedLocks?.(key) === true;
  }

  isLock(lease: Lease): boolean {
    const isAcquired = isClaimed(lease) && !looksLikeData(lease.value);
    return isAcquired || lease.type === 'holders' || this.guards(lease.key);
  }

  /** Starts to watch a request. Call `end` or `cancel` after it has run. */
  begin(keyspace: Keyspace, work: ClientWork): void {
    this.#keyspace = keyspace;
    this.#work = work.caller.peerAddress === '' ? undefined : work;
  }

  /**
   * Examines the request, and adds the notes about it to the effects of the turn.
   *
   * @param keys its keys, unless it is a transaction
   */
  end(runner: CommandRunner, keys?: readonly ByteString[], redlock?: RedlockReport): void {
    const observations = this.#observations;
    const mayBeLate = keys === undefined ? !this.lapses.isEmpty : this.lapses.hasAny(keys);
    const isPlain = observations.length === 0 && !mayBeLate && redlock === undefined;
    const request = isPlain ? undefined : this.#findRequest();
    // The dry runs of the examination are neither observed nor guarded.
    this.cancel();
    if (request === undefined) return;
    const report = new Reporter(request, observations, this.#wallMs, (note) => {
      request.keyspace.publish(noteChannel, encodeNote(note), 'spublish');
      this.#applyNote(note);
    });
    if (redlock !== undefined) report.redlock(...redlock);
    for (const seen of withoutRepeats(observations)) examineObservation(report, seen);
    if (!mayBeLate || observations.length === limits.observationCountMax) return;
    for (const call of request.calls) examineOwners(report, call, runner);
  }

  /** Forgets the current request without examining it, for example after a rollback. */
  cancel(): void {
    this.#work = undefined;
    this.#request = undefined;
    if (this.#observations.length > 0) this.#observations = [];
  }

  /** Applies a committed note. */
  commit(message: ByteString, isOwn: boolean): void {
    const note = decodeNote(message);
    if (note === undefined) return;
    this.#applyNote(note);
    const { db, key, client, finding, isWithheld } = note;
    if (finding !== undefined) this.groups.add(finding);
    if (!isOwn || (finding === undefined && !isWithheld)) return;
    const withheld = isWithheld ? { db, key, client } : undefined;
    this.#host.observer.doctorEvent({ finding, withheld });
  }

  leaseEnded(lease: Lease, kind: LockEvent['kind'], isShared: boolean): void {
    if (!this.lapses.isEmpty) this.lapses.noteEnd(lease, kind === 'released');
    if (kind === 'expired') this.leaseExpired(lease, isShared);
  }

  leaseExpired(lease: Lease, isShared = false): void {
    if (!this.lapses.hasRoomFor(lease) || this.#isProbe(lease)) return;
    const isLock = this.isLock(lease);
    const owners = ownersOf(lease);
    if (!isLock && !isClaimed(lease) && !owners.some(looksRandom)) return;
    const mark = this.recent.findMark(lease);
    this.lapses.add({
      lease,
      owners,
      ending: 'expired',
      endedBy: undefined,
      isLock,
      isShared: isShared || !isExclusive(lease),
      isWaived: mark === 'waived',
      isRetried: mark === 'unaware' || mark === 'no-quorum',
    });
  }

  observe(seen: Observation | Withheld): void {
    if (this.#work === undefined || this.#keyspace === undefined) return;
    const { nowMs } = this.#keyspace;
    if (seen.kind === 'change' && isRoutine(this, this.#work.caller, seen, nowMs)) {
      noteExpiry(this, seen, nowMs);
    } else if (this.#observations.length < limits.observationCountMax) {
      this.#observations.push(seen);
    }
  }

  get observationCount(): number {
    return this.#observations.length;
  }

  forgetObservations(count: number): void {
    this.#observations.length = count;
  }

  /** Reports a lease that votes have kept past the log time at which its owner wanted it to end. */
  reportOutvoted(keyspace: Keyspace, lease: Lease, sinceMs: number): void {
    const acquirer = findAcquirer(lease);
    if (acquirer === undefined) return;
    const { db, key } = lease;
    const client = clientOf(acquirer);
    const lateMs = Math.round(keyspace.nowMs - sinceMs);
    const finding: Finding = {
      kind: 'outvoted-release',
      db,
      key,
      client,
      atMs: Math.floor(this.#wallMs()),
      lateMs,
      isOverlap: false,
      isGuarded: false,
      message: messageOf(key, [outvotedSentence(acquirer, lateMs)]),
    };
    const note = { db, key, client, isWithheld: false, finding };
    keyspace.publish(noteChannel, encodeNote(note), 'spublish');
  }

  isCacheFill(key: ByteString): boolean {
    if (this.#work === undefined || this.#keyspace === undefined) return false;
    return this.recent.hasRead(this.#work.caller, key, 0, this.#keyspace.nowMs);
  }

  get isGuarding(): boolean {
    return this.#host.guardedLocks !== undefined && this.#work !== undefined;
  }

  withholds(lease: Lease, change: Change): boolean {
    const request = this.lapses.has(lease.key) ? this.#findRequest() : undefined;
    return this.#isWithheld(request && guardChange(request, lease, change));
  }

  refusesSet(lease: Lease, value: ByteString, condition: SetCondition): boolean {
    const request = this.#findRequest();
    return this.#isWithheld(request && guardSet(request, lease, value, condition));
  }

  mayWithhold(key: ByteString): boolean {
    const lapses = this.lapses.of(key, this.#keyspace?.nowMs ?? 0);
    return lapses.some(({ owners }) => !owners.some(looksRandom)) && this.guards(key);
  }

  /** All clients of Symfony write the same short-lived key, and none of them is a late holder. */
  #isProbe(lease: Lease): boolean {
    if (lease.type !== 'string' || isClaimed(lease)) return false;
    const ttlMs = this.recent.findTtlMs(lease) ?? lease.expiresAtMs - grantedAtMs(lease);
    return ttlMs < limits.lockMsMin;
  }

  /** Most requests need no `ClientRequest`, so it is created on demand. */
  #findRequest(): ClientRequest | undefined {
    const work = this.#work;
    if (work === undefined || this.#keyspace === undefined) return undefined;
    const calls = work.kind === 'command' ? [work] : work.queue;
    this.#request ??= new ClientRequest(this, this.#keyspace, work.caller, calls);
    return this.#request;
  }

  #isWithheld(withheld: Withheld | undefined): boolean {
    if (withheld !== undefined) this.observe(withheld);
    return withheld !== undefined;
  }

  #applyNote({ db, key, client, finding, update, victim }: Note): void {
    if (update !== undefined) this.lapses.update(key, update, finding !== undefined);
    if (victim === undefined) return;
    const { owner: value, atMs, ending } = victim;
    const lease = leaseOfHold({ db, key }, value, {
      token: tokenOf(victim.token),
      expiresAtMs: atMs,
      serverExpiresAtMs: atMs,
      grant: packedGrantOf(victim.grant),
    });
    this.lapses.add({
      lease,
      owners: value === '' ? [] : [value],
      ending,
      endedBy: client,
      // A cache may be filled with NX, and updated without it.
      isLock: ending !== 'overwritten',
      isShared: false,
      isWaived: false,
      isRetried: false,
    });
  }
}

/** A request may change a lease several times. The first time counts. */
function withoutRepeats<Seen extends Observation | Withheld>(
  all: readonly Seen[],
): readonly Seen[] {
  if (all.length < 2) return all;
  const known = new Set<ByteString>();
  return all.filter((seen) => {
    const { db, key } = seen.kind === 'miss' || seen.kind === 'read' ? seen : seen.lease;
    // These precede or follow a change, which then needs no examination.
    const kind = ['force', 'count', 'miss'].includes(seen.kind) ? 'change' : seen.kind;
    const id = `${kind} ${db} ${key}`;
    const isFirst = !known.has(id);
    known.add(id);
    return isFirst;
  });
}
