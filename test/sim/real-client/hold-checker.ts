import { limits } from '../../../src/base/limits.ts';
import type { Words } from '../../../src/client/command-keys.ts';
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
import type { Excuse, ExcuseCounts } from './excuses.ts';
import { fewEndedOwnersCount } from './excuses.ts';

export interface Holder {
  readonly name: string;
  readonly process: Pick<AppProcess, 'frozenUntilMicros'>;
  readonly isClosed: boolean;
  /** The option of its client. */
  readonly timeoutMs: number;
}

export interface Key {
  readonly db: number;
  readonly key: string;
}

/** Names a key of any database, as `LeaseBook` does. */
export function placeOf({ db, key }: Key): string {
  return db === 0 ? key : `${db}:${key}`;
}

export interface Grant {
  readonly lock: Pick<Lock, 'owner' | 'token' | 'tokens' | 'trustedMs' | 'signal'>;
  readonly holder: Holder;
  /** See `placeOf`. */
  readonly names: readonly string[];
  readonly options: AcquireOptions;
}

/** A caller's lock. It is `held` while the caller works, whatever its signal says. */
export interface Hold extends Grant {
  readonly lock: Lock;
  readonly sinceMicros: number;
  state: 'held' | 'handing-over' | 'handed-over' | 'released';
}

export interface HoldCheckerOptions {
  readonly scheduler: Pick<Scheduler, 'nowMicros'>;
  readonly events: HoldEvents;
  readonly excuses: ExcuseCounts;
  /** Returns whether the cluster and this holder have had no fault since then. */
  readonly wasFlawlessSince: (holderName: string, sinceMicros: number) => boolean;
  /** Returns whether an operator's force of this place has no reply yet. */
  readonly isForcing: (place: string) => boolean;
}

/** Returns the earliest time at which the log time can reach a value. */
export type LogClock = (timeMs: number) => number;

/** After a pause, the signal aborts within this time. */
const resumeMicros = 10_000;

const isTrue = 'a trusted lease is held';
const abortsFirst = 'a signal aborts before another caller gets the lock';
const outlastsWork = 'a holder keeps its lock until its work has stopped';
const staysQuiet = 'a signal stays quiet after a release or a handover';
const tellsTruth = 'a release returns whether its lease was held';
const hasHolder = 'no lock is held without a holder';

/** Compares what the holders of the real client believe and do with the committed log. */
export class HoldChecker {
  acquiredCount = 0;
  handedOverCount = 0;
  lostCount = 0;
  readonly #options: HoldCheckerOptions;
  readonly #scheduler: Pick<Scheduler, 'nowMicros'>;
  readonly #events: HoldEvents;
  /** By place. */
  readonly #holds = new Map<string, Set<Hold>>();
  readonly #committed = new Map<string, Key & { readonly holds: readonly OwnedHold[] }>();
  /** By place: the clock of its partition. */
  readonly #clocks = new Map<string, LogClock>();
  /** A waiting owner gets another lease if its first one is forced before the caller has it. */
  readonly #forced: { owner: string; token: number; atMicros: number }[] = [];
  /** The owners that a caller has got from `handOver`. */
  readonly #ownersInTransit = new Set<string>();
  readonly #replacedOwners = new Set<string>();
  /** The owners of the holds that weren't released when their client closed. */
  readonly #ownersAtClose = new Set<string>();
  /** The UUIDs of the calls that no fault has touched. */
  readonly #calmUuids = new Set<string>();
  /** The UUIDs of the owners whose client has read the reply to a release with `FINAL`. */
  readonly #endedUuids = new Set<string>();
  /** Those among them whose lease has begun or grown since their client last read a result. */
  readonly #revivedUuids = new Set<string>();

  constructor(options: HoldCheckerOptions) {
    this.#options = options;
    this.#scheduler = options.scheduler;
    this.#events = options.events;
  }

  acquired(grant: Grant): Hold {
    // The cast is safe: only the tests of this checker pass a part of a lock.
    const hold = { ...grant, sinceMicros: this.#scheduler.nowMicros, state: 'held' } as Hold;
    const { lock, names } = hold;
    this.acquiredCount += 1;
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
    const { lock } = hold;
    const isAborted = lock.signal.aborted;
    if (handover === undefined) {
      check(isAborted, abortsFirst, () => `the handover of ${lock.owner} has failed`);
    } else {
      check(!isAborted, staysQuiet, () => `${lock.owner} has handed over`);
      this.#ownersInTransit.add(handover.owner);
      this.handedOverCount += 1;
    }
    hold.state = 'handed-over';
    this.#forget(hold);
  }

  /** Called when the caller's work has stopped, before the lock is released. */
  releasing(hold: Hold): void {
    if (hold.state !== 'held') return;
    this.#checkTrust(hold);
    hold.state = 'released';
    couldFail(hold.lock.signal.aborted ? outlastsWork : staysQuiet);
    if (hold.holder.isClosed) this.#ownersAtClose.add(hold.lock.owner);
    this.#forget(hold);
    this.#events.ending(hold);
  }

  /** Called once a node has answered the release. */
  released(hold: Hold): void {
    this.#events.released(hold);
  }

  /** Called just before `release`. Returns the check of its result. */
  expectResult({ lock, holder, names }: Grant): (wasHeld: boolean) => void {
    const { owner } = lock;
    const sinceMicros = this.#scheduler.nowMicros;
    const trustedUntilMicros = sinceMicros + 1_000 * lock.trustedMs;
    const wasForced = this.#findForce(lock) !== undefined;
    return (wasHeld) => {
      // A chosen owner's release isn't final, and a later reply may concern the lease's expiry.
      if (owner.endsWith(':chosen') || this.#scheduler.nowMicros >= trustedUntilMicros) return;
      const describe = (): string => `${owner} gets ${wasHeld}`;
      if (wasHeld) check(!wasForced, tellsTruth, describe);
      if (wasHeld || this.#findForce(lock) !== undefined) return;
      // A release that frees nothing replies early, so the force may not be committed yet.
      if (names.some(this.#options.isForcing)) return;
      // After a restart or a snapshot, a leader doesn't know the reply to an earlier copy.
      check(!this.#options.wasFlawlessSince(holder.name, sinceMicros), tellsTruth, describe);
      this.#options.excuses[hasFewEndedOwners() ? 'releaseBeyondLimit' : 'releaseForgotten'] += 1;
    };
  }

  /** Called if neither a call nor its release has met a fault. It then has no excuse for a lock. */
  wasCalm(uuid: string): void {
    this.#calmUuids.add(uuid);
  }

  /** Called when a client reads the result of a command that has succeeded. */
  heardResult(command: Words): void {
    const uuid = findUuid(command);
    this.#revivedUuids.delete(uuid);
    if (command.includes('FINAL')) this.#endedUuids.add(uuid);
  }

  /** @param timeMs the log time of the effects */
  committed(effects: readonly AppliedEffect[], timeMs: number, clock: LogClock): void {
    let followsForce = false;
    for (const effect of effects) {
      followsForce ||= effect.kind === 'force';
      if (!isKeyEffect(effect) || keyOf(effect).db >= limits.databaseCount) continue;
      // An entry has the effects of many commands, and a force concerns only the next change.
      const isForced = followsForce;
      followsForce = false;
      const { db, key } = keyOf(effect);
      const place = placeOf({ db, key });
      const lease = leaseAfter(effect);
      const before = this.#committed.get(place)?.holds ?? [];
      const after = lease ? holdersOf(lease) : [];
      const holds = [...(this.#holds.get(place) ?? [])];
      for (const hold of holds) this.#checkTrust(hold);
      this.#committed.set(place, { db, key, holds: after });
      this.#clocks.set(place, clock);
      for (const ended of missingIn(after, before)) {
        if (isForced) this.#forced.push({ ...ended, atMicros: this.#scheduler.nowMicros });
        if (after.some(({ owner }) => isInTransit(owner))) this.#replacedOwners.add(ended.owner);
        this.#events.ended(place, ended, isForced);
      }
      for (const hold of holds) {
        const own = findLeaseOf(hold, before);
        const hasEnded = own !== undefined && findLeaseOf(hold, after) === undefined;
        if (hasEnded && hold.state === 'held') this.#checkEnd(hold, timeMs >= own.expiresAtMs);
      }
      for (const { owner } of missingIn(before, after)) this.#events.granted(place, owner);
      for (const hold of holds) this.#checkTrust(hold);
      this.#noteRevivals(before, after);
    }
  }

  /** The keys that are held according to the log. */
  get held(): readonly Key[] {
    return [...this.#committed.values()].filter(({ holds }) => holds.length > 0);
  }

  /** Called once all callers have ended, and their clients have had a healthy cluster. */
  finish(holders: readonly Holder[]): void {
    couldFail(hasHolder);
    for (const [place, { holds }] of this.#committed) {
      for (const { owner } of holds) {
        const holder = holders.find(({ name }) => owner.startsWith(`${name}:`));
        if (holder === undefined) continue;
        const excuse = this.#findExcuseToStay(owner, holder);
        check(excuse !== undefined, hasHolder, () => `${place} is held by ${owner}`);
        this.#options.excuses[excuse] += 1;
      }
    }
  }

  #findExcuseToStay(owner: string, { isClosed }: Holder): Excuse | undefined {
    if (this.#ownersInTransit.has(owner)) return 'leftInTransit';
    if (this.#ownersAtClose.has(owner)) return 'leftByClosed';
    if (this.#calmUuids.has(findUuid([owner]))) return undefined;
    if (owner.endsWith(':chosen')) return 'leftByChosen';
    if (isClosed) return 'leftByClosed';
    // The leader has forgotten the owner, and a closed connection has delivered its acquisition.
    const isForgotten = hasFewEndedOwners() && this.#revivedUuids.has(findUuid([owner]));
    return isForgotten ? 'leftBeyondLimit' : undefined;
  }

  #noteRevivals(before: readonly OwnedHold[], after: readonly OwnedHold[]): void {
    for (const { owner, expiresAtMs } of after) {
      const uuid = findUuid([owner]);
      const isSame = before.some((old) => old.owner === owner && old.expiresAtMs >= expiresAtMs);
      if (!isSame && this.#endedUuids.has(uuid)) this.#revivedUuids.add(uuid);
    }
  }

  #forget(hold: Hold): void {
    for (const key of hold.names) this.#holds.get(key)?.delete(hold);
  }

  /** Called if a lease ends while its holder is working. */
  #checkEnd(hold: Hold, hasExpired: boolean): void {
    const excuse = this.#findExcuseToEnd(hold, hasExpired);
    check(excuse !== undefined, outlastsWork, () => {
      const end = hasExpired ? 'has expired' : 'was released';
      return `${hold.names.join(' ')} of ${hold.lock.owner} ${end}`;
    });
    this.#options.excuses[excuse] += 1;
  }

  #findExcuseToEnd(hold: Hold, hasExpired: boolean): Excuse | undefined {
    const { lock, holder, options, sinceMicros } = hold;
    const { nowMicros } = this.#scheduler;
    // After the loss of one lock, the holder's others expire.
    if (this.#findForce(lock) !== undefined) return 'lostToForce';
    if (!hasExpired) return undefined;
    if (holder.isClosed) return 'lostToClose';
    const holdMsMax = options.maxHoldMs ?? Number.POSITIVE_INFINITY;
    if (nowMicros - sinceMicros >= 1_000 * holdMsMax) return 'lostToMaxHold';
    // An earlier fault can't have prevented the last extension.
    const leaseMs = Math.max(options.ttlMs, options.minHoldMs ?? 0);
    const isFlawless = this.#options.wasFlawlessSince(holder.name, nowMicros - 2_000 * leaseMs);
    return isFlawless ? undefined : 'lostToFault';
  }

  #findForce(lock: Grant['lock']): { readonly atMicros: number } | undefined {
    return this.#forced.findLast(
      ({ owner, token }) => owner === lock.owner && [...lock.tokens.values()].includes(token),
    );
  }

  /** No extension succeeds after a force, so its holder can't believe in the lease beyond that. */
  #mayMissForce({ lock, options }: Hold, untilMicros: number): boolean {
    const forcedAtMicros = this.#findForce(lock)?.atMicros ?? Number.NEGATIVE_INFINITY;
    return untilMicros <= forcedAtMicros + 900 * options.ttlMs + resumeMicros;
  }

  #checkTrust(hold: Hold): void {
    const { lock, names } = hold;
    const { owner, token, trustedMs } = lock;
    const untilMicros = this.#scheduler.nowMicros + 1_000 * trustedMs;
    if (trustedMs === 0 || this.#mayMissForce(hold, untilMicros)) return;
    const describe = (): string =>
      `${owner} trusts ${names.join(' ')} with token ${token} for ${trustedMs} ms more`;
    const tokens = names.map((key) => {
      const held = this.#committed.get(key)?.holds.find((each) => each.owner === owner);
      const endMicros = this.#clocks.get(key)?.(held?.expiresAtMs ?? 0) ?? 0;
      check(held !== undefined && untilMicros <= endMicros, isTrue, describe);
      return held.token;
    });
    check(Math.max(...tokens) === token, isTrue, describe);
  }

  #checkSignals(hold: Hold, key: string, others: readonly Hold[]): void {
    const { lock, options } = hold;
    const rivals = others.filter((other) => {
      if (options.shared && other.options.shared) return false;
      // The handover has happened, although its caller doesn't know that yet.
      return other.state !== 'handing-over' || !this.#replacedOwners.has(other.lock.owner);
    });
    const limit = options.limit ?? 1;
    if (rivals.length < limit) return;
    const quiet = rivals.filter((other) => !other.lock.signal.aborted);
    const unexcused = quiet.length < limit ? [] : quiet.filter((one) => !this.#excuse(one, hold));
    check(unexcused.length < limit, abortsFirst, () => {
      return `${lock.owner} gets ${key} from ${unexcused.map((one) => one.lock.owner).join(' ')}`;
    });
  }

  /** Returns whether a holder may be unaware of its successor, and counts that. */
  #excuse(hold: Hold, successor: Hold): boolean {
    const { nowMicros } = this.#scheduler;
    // A slow reply can also deliver a grant that an operator has already ended.
    const isForced = [hold, successor].some((each) => this.#mayMissForce(each, nowMicros));
    const isFrozen = hold.holder.process.frozenUntilMicros >= nowMicros - resumeMicros;
    if (!isForced && !isFrozen) return false;
    this.#options.excuses[isForced ? 'quietAfterForce' : 'quietWhileFrozen'] += 1;
    return true;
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

/**
 * After a hold's lease has expired, a delayed copy of its wait can get a second lease for the same
 * owner. That one has a larger token, and the server takes it back if no caller reads the grant.
 */
function findLeaseOf({ lock }: Hold, leases: readonly OwnedHold[]): OwnedHold | undefined {
  return leases.find(({ owner, token }) => owner === lock.owner && token <= lock.token);
}

function hasFewEndedOwners(): boolean {
  return limits.endedOwnerCountMax === fewEndedOwnersCount;
}

function missingIn(
  holds: readonly OwnedHold[],
  others: readonly OwnedHold[],
): readonly OwnedHold[] {
  return others.filter(({ owner }) => !holds.some((hold) => hold.owner === owner));
}

/** Returns the UUID of the owner in a command; empty if there is none. */
export function findUuid(words: Words): string {
  return /[\da-f]{8}-[\da-f-]{27}/.exec(words.join(' '))?.[0] ?? '';
}
