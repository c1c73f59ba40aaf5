import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { nodeOfGrant } from '../../../src/keyspace/grant.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import { partitionOfSlot, slotOf } from '../../../src/keyspace/slot.ts';
import { recordNameOf } from '../../../src/policies/redlock/vote-record.ts';
import { stringsOf } from '../clients/collection-request.ts';
import type { ObservedMemory } from './final-checker.ts';
import type { Invariant } from './invariants.ts';
import type { LeaseBook } from './lease-book.ts';
import { type Span, spanOfRefusal } from './reply-checker.ts';
import { check } from './violation.ts';

/** A lock whose owner is the member of a sorted set. */
export const setKey = 'redlock:set';

/** The keys with unique owners. Clients that use `KLOCK` compete for the first one. */
export const redlockKeys = ['redlock:0', 'redlock:1', setKey] as const;

/** The locks of Symfony and redlock-rb, which get votes only because of their scripts. */
export const libraryKeys = ['library:set', 'library:string'] as const;

export interface Claim {
  readonly key: string;
  readonly owner: string;
}

/**
 * Checks what clients with unique owners are told (docs/design/votes.md) against the committed log.
 * It knows nothing about the rule, except whether it was in force when an owner got its lease.
 */
export class VoteChecker {
  readonly #book: LeaseBook;
  readonly #partitionCount: number;
  readonly #nowMicros: () => number;
  /** For each key, the last client that was told that it holds the lock. */
  readonly #holders = new Map<string, { readonly owner: string; readonly untilMicros: number }>();
  /** Owners that got a lease without votes, because a member was too old. */
  readonly #uncounted = new Set<string>();
  /** For each key, when a lease last expired. */
  readonly #expiredAtMicros = new Map<string, number>();
  /** By partition. */
  readonly #committedIndexes = new Map<number, number>();
  /** By node and partition: the index of the checkpoint or snapshot that its state comes from. */
  readonly #skippedIndexes = new Map<string, number>();
  /** By partition: the highest such index of any leader, as a reply can outlast its leader. */
  readonly #leaderSkippedIndexes = new Map<number, number>();
  quorumCount = 0;

  constructor(book: LeaseBook, partitionCount: number, nowMicros: () => number) {
    this.#book = book;
    this.#partitionCount = partitionCount;
    this.#nowMicros = nowMicros;
  }

  committed(partition: number, index: number, effects: readonly AppliedEffect[]): void {
    this.#committedIndexes.set(partition, index);
    for (const effect of effects) {
      if (effect.kind === 'delete' || effect.kind === 'expire') {
        if (effect.kind === 'expire') this.#expiredAtMicros.set(effect.key, this.#nowMicros());
        const holder = this.#holders.get(effect.key);
        if (holder === undefined) continue;
        const isTrusted = holder.untilMicros > this.#nowMicros();
        check(!isTrusted, keepsLease(effect.key), () => `${effect.kind} of ${holder.owner}`);
      } else if (
        effect.kind === 'put' &&
        effect.minted &&
        redlockKeys.some((key) => key === effect.lease.key)
      ) {
        const { key } = effect.lease;
        const owner = ownerOf(effect.lease);
        const name = recordNameOf({ key, owner });
        const hasVotes = effects.some((each) => each.kind === 'put' && each.lease.key === name);
        if (!hasVotes && nodeOfGrant(effect.lease) === 0) this.#uncounted.add(owner);
      }
    }
  }

  /** Returns false if a quorum means nothing, because a lease of the owner had no votes. */
  mayTrust({ owner }: Claim): boolean {
    return !this.#uncounted.has(owner);
  }

  /** Records that a client relies on its lock from now on. */
  holds({ key, owner }: Claim, untilMicros: number): void {
    check(this.#ownerOf(key) === owner, keepsLease(key), () => {
      return `${owner} has a quorum for ${key}, but the owner is ${this.#ownerOf(key)}`;
    });
    this.#holders.set(key, { owner, untilMicros });
  }

  shortens({ key, owner }: Claim, untilMicros: number): void {
    if (this.#holders.get(key)?.owner === owner) this.#holders.set(key, { owner, untilMicros });
  }

  /** Records that a client no longer relies on its lock. */
  leaves({ key, owner }: Claim): void {
    if (this.#holders.get(key)?.owner === owner) this.#holders.delete(key);
  }

  /** Checks the refusal of an owner's first request through a node. */
  refused({ key, owner }: Claim, span: Span): void {
    if (this.#uncounted.has(owner)) return;
    const hasRival = this.#leasesIn(key, spanOfRefusal(span)).some(
      (lease) => ownerOf(lease) !== owner,
    );
    check(hasRival, 'only a rival refuses a first vote', () => owner);
  }

  /** Checks two grants through one node, without a release between them. */
  grantedTwice({ key, owner }: Claim, span: Span): void {
    const own = this.#leasesIn(key, span).filter(({ value }) => value === owner);
    const tokens = new Set(own.map(({ token }) => token));
    check(tokens.size > 1, 'a node grants a lease only once', () => owner);
  }

  /** Returns whether a request certainly ran after the end of the lease with this token. */
  ranAfter(key: string, token: number | undefined, span: Span): boolean {
    return this.#leasesIn(key, span).every((lease) => lease.token !== token);
  }

  findToken(key: string): number | undefined {
    return this.#findLease(key)?.token;
  }

  /** Checks the reply to a holder's release. A late acquisition may have expired meanwhile. */
  released({ key, owner }: Claim, isConfirmed: boolean, sentAtMicros: number): void {
    const hasExpired = (this.#expiredAtMicros.get(key) ?? 0) >= sentAtMicros;
    if (hasExpired || this.#uncounted.has(owner)) return;
    check(isConfirmed, 'the release of a holder succeeds', () => owner);
  }

  /** Called when a process starts from a checkpoint, or installs a snapshot. */
  skipped(nodeId: number, partition: number, index: number): void {
    this.#skippedIndexes.set(`${nodeId}:${partition}`, index);
  }

  observe(nodeId: number, { id, raft }: Pick<ObservedMemory, 'id' | 'raft'>): void {
    if (!raft.isLeader) return;
    const index = this.#skippedIndexes.get(`${nodeId}:${id}`) ?? 0;
    this.#leaderSkippedIndexes.set(id, Math.max(index, this.#leaderSkippedIndexes.get(id) ?? 0));
  }

  /**
   * Called before the first release of a client with one address. Only memory will have that
   * release, so a leader that has skipped its entry answers a repetition as Redis does.
   *
   * @returns a function that says whether a leader has skipped an entry from after this call
   */
  watchSkips({ key }: Claim): () => boolean {
    const partition = partitionOfSlot(slotOf(key), this.#partitionCount);
    const index = this.#committedIndexes.get(partition) ?? 0;
    return () => (this.#leaderSkippedIndexes.get(partition) ?? 0) > index;
  }

  /** Checks that the lease has ended, after the client has released all that it needs to. */
  isFree({ key, owner }: Claim): void {
    const invariant = isLibraryKey(key)
      ? 'a known library with one address frees its lock'
      : 'a released lock is free';
    check(this.#ownerOf(key) !== owner, invariant, () => owner);
  }

  #ownerOf(key: string): string | undefined {
    const lease = this.#findLease(key);
    return lease && ownerOf(lease);
  }

  #findLease(key: string): Lease | undefined {
    const nowMicros = this.#nowMicros();
    return this.#book.versionsBetween(key, nowMicros, nowMicros).at(-1)?.lease;
  }

  #leasesIn(key: string, { readAtMicros, answeredAtMicros }: Span): readonly Lease[] {
    const versions = this.#book.versionsBetween(key, readAtMicros, answeredAtMicros);
    return versions.flatMap(({ lease }) => lease ?? []);
  }
}

function isLibraryKey(key: string): boolean {
  return libraryKeys.some((each) => each === key);
}

function keepsLease(key: string): Invariant {
  return isLibraryKey(key)
    ? 'a known library keeps its lease on the client ports'
    : 'a quorum keeps its lease';
}

function ownerOf(lease: Lease): string {
  return stringsOf(lease)[0] ?? '';
}
