import { findHold } from '../../../src/keyspace/holders.ts';
import type { Operation } from '../clients/operation.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { LeaseBook } from './lease-book.ts';
import { check, couldFail } from './violation.ts';

/** Clients trust a lease for 90 % of its duration, counted from the request (design/time.md). */
const trustedFraction = 0.9;
/** Log time is in whole milliseconds, and each new leader rounds once more. */
const roundingMs = 5;

const keepsLock = 'no owner loses a lock that it trusts';
const staysRejected = 'a rejected acquisition is never granted';

interface Trust {
  /** The real time until which the owner trusts its lock. */
  readonly untilMicros: number;
  /** The same, if a power failure has undone the change of its last request. */
  readonly durableUntilMicros: number;
  /** When the owner sent that request. */
  readonly sentAtMicros: number;
  readonly ownerCountMax: number;
}

/**
 * Tracks which clients believe that they hold which lock. As long as each client respects its own
 * deadline, no more clients may believe this at the same time than the lock allows, whatever the
 * clocks do.
 */
export class TrustBook {
  readonly #scheduler: Scheduler;
  readonly #book: LeaseBook | undefined;
  /** For each key, its owners. */
  readonly #byKey = new Map<string, Map<string, Trust>>();
  readonly #refused = new Set<string>();
  #powerLostAtMicros = -1;

  /** @param book shows which ephemeral changes are committed; without it, none is */
  constructor(scheduler: Scheduler, book?: LeaseBook) {
    this.#book = book;
    this.#scheduler = scheduler;
  }

  /**
   * Records that a client sends a request. The client stops trusting a lease that the request may
   * end early.
   */
  sent(operation: Operation, sentAtMicros: number): void {
    if (operation.kind !== 'release' && operation.kind !== 'extend') return;
    const { key, owner } = operation;
    const owners = this.#byKey.get(key);
    const trust = owners?.get(owner);
    if (owners === undefined || trust === undefined) return;
    if (operation.kind === 'release') owners.delete(owner);
    else {
      const extendedMicros = untilOf(operation.ttlMs, sentAtMicros);
      const untilMicros = Math.min(trust.untilMicros, extendedMicros);
      const durableUntilMicros = Math.min(trust.durableUntilMicros, extendedMicros);
      owners.set(owner, { ...trust, untilMicros, durableUntilMicros });
    }
  }

  /** Records that a machine has lost power, which can undo uncommitted ephemeral changes. */
  powerLost(): void {
    this.#powerLostAtMicros = this.#scheduler.nowMicros;
    for (const [key, owners] of this.#byKey) {
      for (const [owner, trust] of owners) {
        const committedMicros = Math.min(
          trust.untilMicros,
          this.#findExpiry({ key, owner }, trust),
        );
        const untilMicros = Math.max(trust.durableUntilMicros, committedMicros);
        owners.set(owner, { ...trust, untilMicros, durableUntilMicros: untilMicros });
      }
    }
  }

  /**
   * Records that a request was confirmed.
   *
   * @param ownerCountMax how many owners this client tolerates, including itself
   */
  done(operation: Operation, sentAtMicros: number, ownerCountMax = 1): void {
    if (operation.kind !== 'acquire' && operation.kind !== 'extend') return;
    const { key, owner, ttlMs, isEphemeral } = operation;
    if (isEphemeral && sentAtMicros <= this.#powerLostAtMicros) return;
    const { nowMicros } = this.#scheduler;
    const untilMicros = untilOf(ttlMs, sentAtMicros);
    if (untilMicros <= nowMicros) return;
    if (operation.kind === 'extend') couldFail(keepsLock);
    const owners = this.#byKey.get(key) ?? new Map<string, Trust>();
    this.#byKey.set(key, owners);
    for (const [other, trust] of owners) if (trust.untilMicros <= nowMicros) owners.delete(other);
    const durableUntilMicros = isEphemeral
      ? (owners.get(owner)?.durableUntilMicros ?? 0)
      : untilMicros;
    owners.set(owner, { untilMicros, durableUntilMicros, sentAtMicros, ownerCountMax });
    const countMax = Math.min(...Array.from(owners.values(), (trust) => trust.ownerCountMax));
    const invariant =
      countMax === 1
        ? 'two clients never trust the same lock'
        : 'a semaphore never has too many owners';
    check(owners.size <= countMax, invariant, () => {
      const told = [...owners].map(([each, trust]) => `${each} until ${trust.untilMicros}`);
      return `${key} at ${nowMicros}: ${told.join(', ')}`;
    });
  }

  /** Records that an extension was rejected. The lease must have expired. */
  lost({ key, owner }: { readonly key: string; readonly owner: string }): void {
    const { nowMicros } = this.#scheduler;
    const untilMicros = this.#byKey.get(key)?.get(owner)?.untilMicros ?? 0;
    check(untilMicros <= nowMicros, keepsLock, () => {
      return `${owner} has lost ${key} at ${nowMicros}, not after ${untilMicros}`;
    });
  }

  /** Records that an acquisition was rejected. */
  refused(owner: string): void {
    this.#refused.add(owner);
    couldFail(staysRejected);
  }

  /** Records a committed grant. */
  granted(owner: string): void {
    if (this.#refused.has(owner)) check(false, staysRejected, () => owner);
  }

  /** Returns the earliest expiry of the lease if the owner's request is committed, and else 0. */
  #findExpiry({ key, owner }: { key: string; owner: string }, { sentAtMicros }: Trust): number {
    const book = this.#book;
    if (book === undefined) return 0;
    const version = book.versionsOf({ db: 0, key }).findLast(({ lease, appendedAtMicros }) => {
      return appendedAtMicros > sentAtMicros && lease && findHold(lease, owner);
    });
    const hold = version?.lease && findHold(version.lease, owner);
    if (version === undefined || hold === undefined) return 0;
    return untilOf(hold.expiresAtMs - version.timeMs, version.appendedAtMicros);
  }
}

/** Returns the real time until which a client trusts a lease. */
export function untilOf(ttlMs: number, sentAtMicros: number): number {
  return sentAtMicros + (ttlMs * trustedFraction - roundingMs) * 1_000;
}
