import { decodeTicket } from '../../../src/commands/locks/queue-call.ts';
import { compareTickets } from '../../../src/execution/wait-queue.ts';
import { type AppliedEffect, isKeyEffect, leaseAfter } from '../../../src/keyspace/effect.ts';
import { isOffer } from '../../../src/keyspace/grant.ts';
import { findHold, holdersOf } from '../../../src/keyspace/holders.ts';
import type { Lease } from '../../../src/keyspace/lease.ts';
import type { HealthWatch } from './health-watch.ts';
import type { LeaseBook } from './lease-book.ts';
import type { Span } from './reply-checker.ts';
import { check, couldFail } from './violation.ts';

/** The locks of a call with `QUEUE`. Each call has its own owner. */
export interface CallLocks {
  readonly keys: readonly string[];
  readonly owner: string;
}

export interface WaitingProcess {
  /** Until when it has last been slow, hung, dead or without its subscription. */
  troubledUntilMicros: number;
}

export interface PlaceCheckerOptions {
  readonly book: Pick<LeaseBook, 'versionsBetween'>;
  readonly nowMicros: () => number;
  readonly health: () => Pick<HealthWatch, HealthFact>;
}

type HealthFact = 'wasFlawlessSince' | 'overloadedUntilMicros' | 'handoverAtMicros';

interface Wait extends CallLocks {
  readonly process: WaitingProcess;
  readonly beganAtMicros: number;
  /** When its process first read a ticket; infinite until then. */
  placedAtMicros: number;
}

const keepsTurn = 'a punctual waiter keeps its turn';
const starvesNobody = 'no waiter starves on an idle lock';

/** Any number of dead waiters leaves a lock idle for at most this long. */
const idleMicrosMax = 5_000_000;
/** A process notices within this time that a command is slow. */
const noticeMicros = 1_000_000;

/**
 * Checks that waits with `QUEUE` are served in order, and don't starve. Unlike `QueueChecker`, it
 * sees no leader's queue, but only the callers and the committed log.
 */
export class PlaceChecker {
  /** The calls that have got their locks after a wait, and the leases that were only offered. */
  servedCount = 0;
  offerCount = 0;
  /** How often a process with calls was killed or has hung. */
  stoppedCount = 0;
  readonly #options: PlaceCheckerOptions;
  /** By owner. */
  readonly #waits = new Map<string, Wait>();
  /** By key: the owners of its last committed lease. */
  readonly #owners = new Map<string, readonly string[]>();
  #troubledUntilMicros = 0;

  constructor(options: PlaceCheckerOptions) {
    this.#options = options;
  }

  began({ keys, owner }: CallLocks, process: WaitingProcess): void {
    const times = { beganAtMicros: this.#options.nowMicros(), placedAtMicros: Infinity };
    this.#waits.set(owner, { keys, owner, process, ...times });
  }

  /** Called once a call has its tokens, and before it sends its last try or its release. */
  ended(owner: string): void {
    this.#waits.delete(owner);
  }

  troubled(process: WaitingProcess, untilMicros = this.#options.nowMicros()): void {
    process.troubledUntilMicros = Math.max(process.troubledUntilMicros, untilMicros);
    this.#troubledUntilMicros = Math.max(this.#troubledUntilMicros, untilMicros);
  }

  /** Called for each reply with a ticket. `sent` is the ticket in its command. */
  placed(process: WaitingProcess, reply: { owner: string; sent: string; got: string }): void {
    const { owner, sent, got } = reply;
    const [before, after] = [decodeTicket(sent), decodeTicket(got)];
    check(after !== undefined, 'a reply matches its request', () => `${owner} gets ticket ${got}`);
    if (before !== undefined) {
      check(compareTickets(after, before) <= 0, 'a ticket keeps its position', () => {
        return `${owner} has sent ${sent}, and gets ${got}`;
      });
    }
    const wait = this.#waits.get(owner);
    // A delayed copy has got a place for which no call waits, so the process may miss an offer.
    if (wait === undefined) return this.troubled(process);
    wait.placedAtMicros = Math.min(wait.placedAtMicros, this.#options.nowMicros());
    this.#checkIdle(wait);
  }

  /** Called for each reply with tokens. */
  granted({ keys, owner }: CallLocks, { readAtMicros, answeredAtMicros }: Span): void {
    for (const key of keys) {
      const versions = this.#options.book.versionsBetween(key, readAtMicros, answeredAtMicros);
      const isClaimed = versions.some(({ lease }) => {
        const hold = lease && findHold(lease, owner);
        return hold !== undefined && !isOffer(hold);
      });
      check(isClaimed, 'no client gets the token of an offer', () => `${owner} gets ${key}`);
    }
  }

  committed(effects: readonly AppliedEffect[]): void {
    if (this.#waits.size === 0 && this.#owners.size === 0) return;
    for (const effect of effects) {
      if (!isKeyEffect(effect)) continue;
      const lease = leaseAfter(effect);
      if (lease !== undefined) this.#checkOrder(lease);
      else if ('key' in effect) this.#owners.delete(effect.key);
    }
  }

  #checkOrder(lease: Lease): void {
    const { db, key } = lease;
    if (db !== 0) return;
    const known = this.#owners.get(key) ?? [];
    const holds = holdersOf(lease);
    const owners = holds.map(({ owner }) => owner);
    this.#owners.set(key, owners);
    for (const hold of holds) {
      if (known.includes(hold.owner)) continue;
      if (isOffer(hold)) this.offerCount += 1;
      const served = this.#waits.get(hold.owner);
      if (served === undefined) continue;
      for (const other of this.#waits.values()) {
        if (!other.keys.includes(key)) continue;
        if (this.#isAhead(served, other)) couldFail(keepsTurn);
        if (!this.#isAhead(other, served)) continue;
        check(owners.includes(other.owner), keepsTurn, () => {
          return `${hold.owner} gets ${key}, but ${other.owner} has waited longer`;
        });
      }
    }
  }

  #checkIdle(wait: Wait): void {
    const { book, nowMicros } = this.#options;
    const sinceMicros = nowMicros() - idleMicrosMax;
    // Each process that fails after an offer has begun can cost a further offer.
    if (this.#troubledUntilMicros >= sinceMicros || !this.#isPunctual(wait)) return;
    couldFail(starvesNobody);
    if (wait.placedAtMicros >= sinceMicros) return;
    const [key = ''] = wait.keys;
    const wasHeld = book.versionsBetween(key, sinceMicros, nowMicros()).some(({ lease }) => {
      return lease !== undefined && holdersOf(lease).some((hold) => !isOffer(hold));
    });
    check(wasHeld, starvesNobody, () => `${wait.owner} waits for ${key}`);
  }

  #isAhead(wait: Wait, other: Wait): boolean {
    return wait.placedAtMicros < other.beganAtMicros && this.#isPunctual(wait);
  }

  /** A wait for several locks reserves none of them, so others may pass it however punctual. */
  #isPunctual({ keys, process, beganAtMicros }: Wait): boolean {
    const health = this.#options.health();
    const { overloadedUntilMicros, handoverAtMicros } = health;
    const lastMicros = Math.max(
      process.troubledUntilMicros,
      overloadedUntilMicros,
      handoverAtMicros,
    );
    const isPunctual = lastMicros < beganAtMicros - noticeMicros;
    return keys.length === 1 && isPunctual && health.wasFlawlessSince(beganAtMicros);
  }
}
