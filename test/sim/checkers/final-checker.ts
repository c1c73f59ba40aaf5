import { limits } from '../../../src/base/limits.ts';
import {
  type AppliedEffect,
  isKeyEffect,
  keyOf,
  leaseAfter,
} from '../../../src/keyspace/effect.ts';
import { EndedOwners } from '../../../src/keyspace/ended-owners.ts';
import { grantedAtMs } from '../../../src/keyspace/grant.ts';
import { findHold, holdersOf } from '../../../src/keyspace/holders.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { LeaseBook } from './lease-book.ts';
import type { CallLocks } from './place-checker.ts';
import type { Span } from './reply-checker.ts';
import { check, couldFail } from './violation.ts';

export interface FinalCheckerOptions {
  readonly book: Pick<LeaseBook, 'versionsOf'>;
  readonly partitionCount: number;
  readonly nowMicros: () => number;
}

/** The reply to one copy of a release. */
export interface FinalReply extends Span {
  readonly count: number | undefined;
  /** Whether it was written before the caller's trust would have ended. */
  readonly isTrusted: boolean;
}

export interface CommittedEntry {
  readonly partition: number;
  readonly index: number;
  readonly term: number;
  readonly timeMs: number;
  readonly appendedAtMicros: number;
}

/** What the checker sees of a replica between two events. */
export interface ObservedMemory {
  readonly id: number;
  readonly raft: { readonly isLeader: boolean; readonly term: number };
  readonly policies: { readonly endedOwners: { readonly size: number } };
}

interface Call extends CallLocks {
  readonly keepMs: number;
  readonly partition: number;
  readonly locks: Lock[];
  readonly replies: FinalReply[];
  isReleasing: boolean;
  /** When its last release was answered; infinite until then. */
  releasedAtMicros: number;
  /** Whether a leader has shown that it didn't know the ended owner, and had a reason. */
  isForgotten: boolean;
}

interface Lock {
  readonly call: Call;
  readonly key: string;
  /** The entries that have ended the owner. */
  readonly ends: CommittedEntry[];
}

/** The reasons for which the process of a replica may not know an ended owner. */
interface Memory {
  /** It has got the state up to this index from a checkpoint or a snapshot. */
  skippedIndex: number;
  wasFull: boolean;
}

interface PowerLoss {
  readonly atMicros: number;
  /** By partition: when its last committed entry had been appended. */
  readonly safeUntilMicros: ReadonlyMap<number, number>;
}

const hasOneReply = 'every copy of a final release gets the same reply';
const endsOwner = 'an owner that has ended gets no lease';

/**
 * Checks that `FINAL` leaves no lock without a holder, and that all its copies get the same reply.
 * The only excuse is an owner that the cluster has provably forgotten.
 */
export class FinalChecker {
  releasedCount = 0;
  /** The delayed acquisitions that were refused, because their owner had ended. */
  refusedCount = 0;
  forgottenCount = 0;
  /** The leases that forgotten owners had after their release. */
  leftCount = 0;
  readonly #options: FinalCheckerOptions;
  /** By owner. */
  readonly #calls = new Map<string, Call>();
  /** By key. */
  readonly #lastLeases = new Map<string, Lease | undefined>();
  readonly #byNote = new Map<string, Lock>();
  /** By node and partition, and by partition and term. */
  readonly #memories = new Map<string, Memory>();
  readonly #leaders = new Map<string, Memory>();
  readonly #safeUntilMicros = new Map<number, number>();
  readonly #powerLosses: PowerLoss[] = [];

  constructor(options: FinalCheckerOptions) {
    this.#options = options;
  }

  began({ keys, owner, keepMs }: CallLocks & { readonly keepMs: number }): void {
    const partition = partitionOfSlot(slotOf(keys[0] ?? ''), this.#options.partitionCount);
    const state = { isReleasing: false, releasedAtMicros: Infinity, isForgotten: false };
    const call: Call = { keys, owner, keepMs, partition, locks: [], replies: [], ...state };
    this.#calls.set(owner, call);
    for (const key of keys) {
      const lock = { call, key, ends: [] };
      call.locks.push(lock);
      for (const note of notesOf(key, owner)) this.#byNote.set(note, lock);
    }
  }

  /** Called before the first copy of a release is sent. */
  releasing(owner: string): void {
    this.#get(owner).isReleasing = true;
  }

  replied(owner: string, reply: FinalReply): void {
    this.#get(owner).replies.push(reply);
  }

  /** Called once the contract asks for no further release. */
  released(owner: string): void {
    this.#get(owner).releasedAtMicros = this.#options.nowMicros();
    this.releasedCount += 1;
  }

  /** Returns whether a reply refuses an owner whose caller has sent its release. */
  isRefusal(args: readonly string[], reply: Reply): boolean {
    if (reply.kind !== 'error' || !reply.text.startsWith('ERR this owner has released'))
      return false;
    return args.some((arg) => this.#calls.get(arg)?.isReleasing === true);
  }

  /** Called for every reply that a node writes. */
  written(args: readonly string[], reply: Reply): void {
    if (!this.isRefusal(args, reply)) return;
    this.refusedCount += 1;
    couldFail(endsOwner);
  }

  /** Called when a process starts from a checkpoint, or installs a snapshot. */
  skipped(nodeId: number, { id, index }: { id: number; index: number }, isStart: boolean): void {
    const name = `${nodeId}:${id}`;
    const wasFull = !isStart && this.#memories.get(name)?.wasFull === true;
    this.#memories.set(name, { skippedIndex: index, wasFull });
  }

  observe(nodeId: number, { id, raft, policies }: ObservedMemory): void {
    const memory = this.#calls.size > 0 && this.#memories.get(`${nodeId}:${id}`);
    if (!memory) return;
    // A partition's share is rounded down to a power of two.
    const share = limits.endedOwnerCountMax / this.#options.partitionCount;
    memory.wasFull ||= 2 * policies.endedOwners.size > share;
    if (raft.isLeader) this.#leaders.set(`${id}:${raft.term}`, memory);
  }

  powerLost(): void {
    const safeUntilMicros = new Map(this.#safeUntilMicros);
    this.#powerLosses.push({ atMicros: this.#options.nowMicros(), safeUntilMicros });
  }

  committed(entry: CommittedEntry, effects: readonly AppliedEffect[]): void {
    if (this.#calls.size === 0) return;
    this.#safeUntilMicros.set(entry.partition, entry.appendedAtMicros);
    for (const effect of effects) {
      const ended = effect.kind === 'spublish' ? this.#byNote.get(effect.message) : undefined;
      if (ended !== undefined) {
        if (ended.ends.length > 0) this.#checkForgotten(ended, entry, 'ends again');
        ended.ends.push(entry);
      }
      if (!isKeyEffect(effect) || keyOf(effect).db !== 0) continue;
      this.#checkHolds(keyOf(effect).key, leaseAfter(effect), entry);
    }
  }

  /** Called at the end of a run, because an early reply precedes the commit of its entry. */
  finish(): void {
    for (const call of this.#calls.values()) {
      const { owner, keys, replies } = call;
      const left = call.locks.filter((lock) => this.#isLeft(lock)).map(({ key }) => key);
      if (call.isForgotten || this.#mayBeUndone(call)) {
        this.forgottenCount += 1;
        this.leftCount += left.length;
        continue;
      }
      const describe = (): string => `${owner} gets ${replies.map(({ count }) => count).join()}`;
      for (const [at, { count, isTrusted }] of replies.entries()) {
        if (at > 0) check(count === replies[0]?.count, hasOneReply, describe);
        if (isTrusted) check(count === keys.length, 'a release in time shows no loss', describe);
      }
      if (call.releasedAtMicros === Infinity) continue;
      check(left.length === 0, 'a final release leaves no lock', () => {
        return `${owner} holds ${left.join(' and ')}`;
      });
    }
  }

  #checkHolds(key: string, lease: Lease | undefined, entry: CommittedEntry): void {
    const before = this.#lastLeases.get(key);
    this.#lastLeases.set(key, lease);
    for (const { owner, token, expiresAtMs } of lease ? holdersOf(lease) : []) {
      const lock = this.#calls.get(owner)?.locks.find((each) => each.key === key);
      const last = lock && before && findHold(before, owner);
      // Another holder of the same lock may have changed.
      if (lock === undefined || (token === last?.token && expiresAtMs === last.expiresAtMs))
        continue;
      const { ends, call } = lock;
      const isAnswered = call.replies.some((it) => it.answeredAtMicros < entry.appendedAtMicros);
      if (ends.length > 0 || isAnswered) this.#checkForgotten(lock, entry, 'gets a lease');
    }
  }

  #checkForgotten({ call, key, ends }: Lock, entry: CommittedEntry, what: string): void {
    const leader = this.#leaders.get(`${entry.partition}:${entry.term}`);
    const isGone = ({ index, timeMs }: CommittedEntry): boolean =>
      index <= (leader?.skippedIndex ?? 0) ||
      leader?.wasFull === true ||
      entry.timeMs - timeMs >= limits.endedOwnerMs;
    call.isForgotten = ends.length > 0 ? ends.every(isGone) : this.#mayBeUndone(call);
    if (call.isForgotten) return;
    check(false, endsOwner, () => `${call.owner} ${what} on ${key} in entry ${entry.index}`);
  }

  /** A release that frees nothing replies before its entry is synced. */
  #mayBeUndone({ replies, partition }: Call): boolean {
    return replies.some(({ count, readAtMicros, answeredAtMicros }) => {
      const isUnsafe = ({ atMicros, safeUntilMicros }: PowerLoss): boolean =>
        atMicros >= readAtMicros && (safeUntilMicros.get(partition) ?? 0) <= answeredAtMicros;
      return count === 0 && this.#powerLosses.some(isUnsafe);
    });
  }

  /** Returns whether the owner had a lease after its release, other than its minimum hold. */
  #isLeft({ call, key }: Lock): boolean {
    const { owner, keepMs, releasedAtMicros } = call;
    if (releasedAtMicros === Infinity) return false;
    const versions = this.#options.book.versionsOf({ db: 0, key });
    const first = versions.findLastIndex((it) => it.appendedAtMicros <= releasedAtMicros);
    return versions.slice(first).some(({ lease }) => {
      const hold = lease && findHold(lease, owner);
      return hold !== undefined && hold.expiresAtMs > grantedAtMs(hold) + keepMs;
    });
  }

  #get(owner: string): Call {
    const call = this.#calls.get(owner);
    if (call === undefined) throw new RangeError(`${owner} has not begun`);
    return call;
  }
}

/** Returns the notes with which an entry can end an owner: one for each reply. */
export function notesOf(key: string, owner: string): readonly string[] {
  const notes: string[] = [];
  const log = { publish: (_: string, note: string): void => void notes.push(note) };
  for (const wasHeld of [false, true]) new EndedOwners().end(log, { db: 0, key, owner }, wasHeld);
  return notes;
}
