import type { Operation } from './operation.ts';
import type { Scheduler } from './scheduler.ts';
import { check } from './violation.ts';

/** Clients trust a lease for 90 % of its duration, counted from the request (design/time.md). */
const trustedFraction = 0.9;
/** Log time is in whole milliseconds, and each new leader rounds once more. */
const roundingMs = 5;

interface Trust {
  /** The real time until which the owner trusts its lock. */
  readonly untilMicros: number;
  /** The same, if a power failure has undone all ephemeral changes. */
  readonly durableUntilMicros: number;
  readonly ownerCountMax: number;
}

/**
 * Tracks which clients believe that they hold which lock. As long as each client respects its own
 * deadline, no more clients may believe this at the same time than the lock allows, whatever the
 * clocks do.
 */
export class TrustBook {
  readonly #scheduler: Scheduler;
  /** For each key, its owners. */
  readonly #byKey = new Map<string, Map<string, Trust>>();
  readonly #refused = new Set<string>();
  #powerLostAtMicros = -1;

  constructor(scheduler: Scheduler) {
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

  /** Records that a machine has lost power, which can undo ephemeral changes. */
  powerLost(): void {
    this.#powerLostAtMicros = this.#scheduler.nowMicros;
    for (const owners of this.#byKey.values()) {
      for (const [owner, trust] of owners) {
        owners.set(owner, { ...trust, untilMicros: trust.durableUntilMicros });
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
    const owners = this.#byKey.get(key) ?? new Map<string, Trust>();
    this.#byKey.set(key, owners);
    for (const [other, trust] of owners) if (trust.untilMicros <= nowMicros) owners.delete(other);
    const durableUntilMicros = isEphemeral
      ? (owners.get(owner)?.durableUntilMicros ?? 0)
      : untilMicros;
    owners.set(owner, { untilMicros, durableUntilMicros, ownerCountMax });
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
    check(untilMicros <= nowMicros, 'no owner loses a lock that it trusts', () => {
      return `${owner} has lost ${key} at ${nowMicros}, not after ${untilMicros}`;
    });
  }

  /** Records that an acquisition was rejected. */
  refused(owner: string): void {
    this.#refused.add(owner);
  }

  /** Records a committed grant. */
  granted(owner: string): void {
    check(!this.#refused.has(owner), 'a rejected acquisition is never granted', () => owner);
  }
}

/** Returns the real time until which a client trusts a lease. */
export function untilOf(ttlMs: number, sentAtMicros: number): number {
  return sentAtMicros + (ttlMs * trustedFraction - roundingMs) * 1_000;
}
