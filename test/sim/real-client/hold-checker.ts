import { findMinimumHoldMs } from '../../../src/base/minimum-hold.ts';
import type { Lock } from '../../../src/client/lock.ts';
import { isInTransit } from '../../../src/client/owners.ts';
import type { AcquireOptions, Handover } from '../../../src/client/terms.ts';
import {
  type AppliedEffect,
  isKeyEffect,
  keyOf,
  leaseAfter,
} from '../../../src/keyspace/effect.ts';
import type { OwnedHold } from '../../../src/keyspace/hold.ts';
import { holdersOf } from '../../../src/keyspace/holders.ts';
import { check, couldFail, Violation } from '../checkers/violation.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { AppProcess } from './app-process.ts';

export interface Holder {
  readonly name: string;
  readonly process: Pick<AppProcess, 'frozenUntilMicros'>;
  readonly isClosed: boolean;
}

export interface Grant {
  readonly lock: Pick<Lock, 'owner' | 'token' | 'trustedMs' | 'signal'>;
  readonly holder: Holder;
  readonly names: readonly string[];
  readonly options: AcquireOptions;
}

/** A lock that a caller has received. */
export interface Hold extends Grant {
  readonly lock: Lock;
  state: 'held' | 'handing-over' | 'handed-over' | 'released';
}

/** The reasons for which a lock may stay without a holder. */
export type Excuse = 'closed' | 'chosen' | 'minimum-hold' | 'in-transit';

/** Returns the earliest time at which the log time can reach a value. */
export type LogClock = (timeMs: number) => number;

/** After a pause, the signal aborts within this time. */
const resumeMicros = 10_000;

const isTrue = 'a trusted lease is held';
const abortsFirst = 'a signal aborts before another caller gets the lock';
const staysQuiet = 'a signal stays quiet after a release or a handover';
const hasHolder = 'no lock is held without a holder';

/** Compares what the holders of the real client believe with the committed log. */
export class HoldChecker {
  acquiredCount = 0;
  handedOverCount = 0;
  lostCount = 0;
  readonly leftCounts = new Map<Excuse, number>();
  readonly #scheduler: Pick<Scheduler, 'nowMicros'>;
  /** By key. */
  readonly #holds = new Map<string, Set<Hold>>();
  readonly #committed = new Map<string, readonly OwnedHold[]>();
  /** By key: the clock of its partition. */
  readonly #clocks = new Map<string, LogClock>();
  readonly #forcedOwners = new Set<string>();
  /** The owners that a caller has got, with a lock or from `handOver`. */
  readonly #receivedOwners = new Set<string>();
  readonly #replacedOwners = new Set<string>();
  readonly #events: HoldEvents;

  constructor(scheduler: Pick<Scheduler, 'nowMicros'>, events: HoldEvents) {
    this.#scheduler = scheduler;
    this.#events = events;
  }

  acquired(grant: Grant): Hold {
    // The cast is safe: only the tests of this checker pass a part of a lock.
    const hold = { ...grant, state: 'held' } as Hold;
    const { lock, names } = hold;
    this.acquiredCount += 1;
    this.#receivedOwners.add(lock.owner);
    this.#checkTrust(hold);
    for (const key of names) {
      const others = this.#holds.get(key) ?? new Set();
      this.#checkSignals(hold, key, [...others]);
      this.#holds.set(key, others.add(hold));
    }
    lock.signal.addEventListener('abort', () => {
      this.lostCount += 1;
      const isOver = hold.state === 'released' || hold.state === 'handed-over';
      // An exception in a listener would end the process.
      if (isOver) void Promise.reject(new Violation(staysQuiet, lock.owner));
    });
    this.#events.acquired(hold);
    return hold;
  }

  handingOver(hold: Hold): void {
    hold.state = 'handing-over';
    this.#events.ending(hold);
  }

  handedOver(hold: Hold, handover: Handover | undefined): void {
    hold.state = handover === undefined ? 'held' : 'handed-over';
    if (handover === undefined) return;
    this.#receivedOwners.add(handover.owner);
    this.handedOverCount += 1;
    check(!hold.lock.signal.aborted, staysQuiet, () => `${hold.lock.owner} has handed over`);
    this.#forget(hold);
  }

  /** Called before the caller releases the lock. */
  releasing(hold: Hold): void {
    if (hold.state !== 'held') return;
    hold.state = 'released';
    if (!hold.lock.signal.aborted) couldFail(staysQuiet);
    this.#forget(hold);
    this.#events.ending(hold);
  }

  /** Called once a node has answered the release. */
  released(hold: Hold): void {
    this.#events.released(hold);
  }

  committed(effects: readonly AppliedEffect[], clock: LogClock): void {
    const isForced = effects.some(({ kind }) => kind === 'force');
    for (const effect of effects) {
      if (!isKeyEffect(effect) || keyOf(effect).db !== 0) continue;
      const { key } = keyOf(effect);
      const lease = leaseAfter(effect);
      const [before, after] = [this.#committed.get(key) ?? [], lease ? holdersOf(lease) : []];
      for (const hold of this.#holds.get(key) ?? []) this.#checkTrust(hold);
      this.#committed.set(key, after);
      this.#clocks.set(key, clock);
      for (const ended of missingIn(after, before)) {
        if (isForced) this.#forcedOwners.add(ended.owner);
        if (after.some(({ owner }) => isInTransit(owner))) this.#replacedOwners.add(ended.owner);
        this.#events.ended(key, ended, isForced);
      }
      for (const { owner } of missingIn(before, after)) this.#events.granted(key, owner);
      for (const hold of this.#holds.get(key) ?? []) this.#checkTrust(hold);
    }
  }

  /** The keys that are held according to the log. */
  get heldKeys(): readonly string[] {
    return [...this.#committed].filter(([, holds]) => holds.length > 0).map(([key]) => key);
  }

  /** Called once all callers have ended, and their clients have had a healthy cluster. */
  finish(holders: readonly Holder[]): void {
    couldFail(hasHolder);
    for (const [key, holds] of this.#committed) {
      for (const { owner } of holds) {
        const holder = holders.find(({ name }) => owner.startsWith(`${name}:`));
        if (holder === undefined) continue;
        const excuse = findExcuse(owner, holder, this.#receivedOwners.has(owner));
        check(excuse !== undefined, hasHolder, () => `${key} is held by ${owner}`);
        this.leftCounts.set(excuse, (this.leftCounts.get(excuse) ?? 0) + 1);
      }
    }
  }

  #forget(hold: Hold): void {
    for (const key of hold.names) this.#holds.get(key)?.delete(hold);
  }

  #checkTrust({ lock, names }: Hold): void {
    const { owner, token, trustedMs } = lock;
    if (trustedMs === 0 || this.#forcedOwners.has(owner)) return;
    const describe = (): string =>
      `${owner} trusts ${names.join(' ')} with token ${token} for ${trustedMs} ms more`;
    const tokens = names.map((key) => {
      const hold = this.#committed.get(key)?.find((each) => each.owner === owner);
      const endMicros = this.#clocks.get(key)?.(hold?.expiresAtMs ?? 0) ?? 0;
      const lasts = this.#scheduler.nowMicros + 1_000 * trustedMs <= endMicros;
      check(hold !== undefined && lasts, isTrue, describe);
      return hold.token;
    });
    check(Math.max(...tokens) === token, isTrue, describe);
  }

  #checkSignals({ lock, options }: Hold, key: string, others: readonly Hold[]): void {
    // A slow reply can deliver a grant that an operator has already ended.
    if (this.#forcedOwners.has(lock.owner)) return;
    const pausedSinceMicros = this.#scheduler.nowMicros - resumeMicros;
    const rivals = others.filter((other) => {
      if (options.shared && other.options.shared) return false;
      const { owner } = other.lock;
      if (this.#forcedOwners.has(owner)) return false;
      // The handover has happened, although its caller doesn't know that yet.
      if (other.state === 'handing-over' && this.#replacedOwners.has(owner)) return false;
      return other.holder.process.frozenUntilMicros < pausedSinceMicros;
    });
    const limit = options.limit ?? 1;
    if (rivals.length < limit) return;
    const unaware = rivals.filter((other) => !other.lock.signal.aborted);
    check(unaware.length < limit, abortsFirst, () => {
      return `${lock.owner} gets ${key} from ${unaware.map((other) => other.lock.owner).join(' ')}`;
    });
  }
}

/** What the other checkers learn from this one. */
export interface HoldEvents {
  /** Called for changes of the committed log. */
  granted(key: string, owner: string): void;
  ended(key: string, hold: OwnedHold, isForced: boolean): void;
  /** Called when a caller gets a lock, begins to release or pass it on, and has the reply. */
  acquired(hold: Hold): void;
  ending(hold: Hold): void;
  released(hold: Hold): void;
}

function missingIn(
  holds: readonly OwnedHold[],
  others: readonly OwnedHold[],
): readonly OwnedHold[] {
  return others.filter(({ owner }) => !holds.some((hold) => hold.owner === owner));
}

function findExcuse(owner: string, { isClosed }: Holder, wasReceived: boolean): Excuse | undefined {
  if (wasReceived && isInTransit(owner)) return 'in-transit';
  if (wasReceived && findMinimumHoldMs(owner) !== undefined) return 'minimum-hold';
  if (owner.endsWith(':chosen')) return 'chosen';
  return isClosed ? 'closed' : undefined;
}
