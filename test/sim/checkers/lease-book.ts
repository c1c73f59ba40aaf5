import { assertNever } from '../../../src/base/errors.ts';
import { limits } from '../../../src/base/limits.ts';
import { isInTransit } from '../../../src/client/owners.ts';
import { unpackStrings } from '../../../src/keyspace/collections/packed.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { grantedAtMs } from '../../../src/keyspace/grant.ts';
import { holdersOf, isLock as isLockType } from '../../../src/keyspace/holders.ts';
import { type Lease, NEVER } from '../../../src/keyspace/lease.ts';
import type { Entry } from '../../../src/raft/types.ts';
import { lateTag } from '../clients/late-write.ts';
import { pipelineKeys } from '../clients/pipeline-step.ts';
import { isProgramKey } from '../clients/programs.ts';
import type { Scheduler } from '../world/scheduler.ts';
import { wordsOf } from '../world/state-trace.ts';
import type { TokenChecker } from './token-checker.ts';
import { check, Violation } from './violation.ts';

/** The state of a key from one commit to the next. */
export interface Version {
  /** Undefined if the key is free. */
  readonly lease: Lease | undefined;
  /** The log time of the entry. */
  readonly timeMs: number;
  readonly index: number;
  readonly term: number;
  /** Increases with every effect, also within one entry. */
  readonly order: number;
  /** Whether the key is free because its lease expired. */
  readonly isExpiry: boolean;
  /** When the leader appended the entry, and when a replica first learned of the commit. */
  readonly appendedAtMicros: number;
  readonly committedAtMicros: number;
}

export interface CommittedEffects {
  readonly effects: readonly AppliedEffect[];
  readonly appendedAtMicros: number;
}

/** Node clocks return whole milliseconds, and each new leader rounds once more. */
const roundingMs = 3;

interface GroupBook {
  /** False for partition 0. Instead of locks, it contains records that can be overwritten. */
  readonly keepsLocks: boolean;
  lastToken: number;
  /** See `CommittedState.tokenCeiling`. */
  tokenCeiling: number;
  /** The log time of the last committed entry with effects. */
  timeMs: number;
  readonly names: Map<string, KeyName>;
}

export interface KeyName {
  readonly db: number;
  readonly key: string;
}

const free: Version = {
  lease: undefined,
  timeMs: 0,
  index: 0,
  term: 0,
  order: 0,
  isExpiry: false,
  appendedAtMicros: 0,
  committedAtMicros: 0,
};

/**
 * The history of all leases according to the committed log, independent of the production keyspace.
 * It checks that a lock never has two holders, that tokens increase without gaps, and that no lease
 * expires early, by log time or in real time. Replies to clients are checked against this history.
 */
export class LeaseBook {
  readonly #scheduler: Scheduler;
  /** The rate of the fastest clock, relative to real time. */
  readonly #rateMax: number;
  readonly #tokens: TokenChecker | undefined;
  readonly #groups = new Map<number, GroupBook>();
  readonly #keys = new Map<string, Version[]>();
  #order = 0;
  /** The partition of the entry that is being applied. */
  #partition = 0;
  grantCount = 0;
  expiryCount = 0;
  releaseCount = 0;
  extensionCount = 0;

  /** @param tokens explains the gaps between tokens in a run with clock-based tokens */
  constructor(scheduler: Scheduler, rateMax: number, tokens?: TokenChecker) {
    this.#tokens = tokens;
    this.#scheduler = scheduler;
    this.#rateMax = rateMax;
  }

  get rateMax(): number {
    return this.#rateMax;
  }

  committed(
    partition: number,
    entry: Entry,
    { effects, appendedAtMicros }: CommittedEffects,
  ): void {
    const group = this.#group(partition);
    check(entry.timeMs >= group.timeMs, 'log time never decreases', () => {
      return `partition ${partition} at ${entry.index}: ${entry.timeMs} after ${group.timeMs}`;
    });
    group.timeMs = entry.timeMs;
    this.#partition = partition;
    for (const effect of effects) {
      this.#order += 1;
      this.#apply(group, effect, {
        timeMs: entry.timeMs,
        index: entry.index,
        term: entry.term,
        order: this.#order,
        isExpiry: effect.kind === 'expire',
        appendedAtMicros,
        committedAtMicros: this.#scheduler.nowMicros,
      });
    }
  }

  /** Returns the states that the key had between two points in time, oldest first. */
  versionsBetween(key: string, fromMicros: number, untilMicros: number): readonly Version[] {
    const versions = this.#keys.get(key) ?? [free];
    let last = versions.length - 1;
    while (last > 0 && (versions[last]?.committedAtMicros ?? 0) > untilMicros) last -= 1;
    let first = last;
    // A request sent at the moment of a commit may still see the state before it.
    while (first > 0 && (versions[first]?.committedAtMicros ?? 0) >= fromMicros) first -= 1;
    return versions.slice(first, last + 1);
  }

  /** Returns all states of a key, oldest first. */
  versionsOf({ db, key }: KeyName): readonly Version[] {
    return this.#keys.get(nameOf(db, key)) ?? [free];
  }

  /** Returns the lease that a key had after the entry at `index` in its partition's log. */
  leaseAt(db: number, key: string, index: number, partition = 0): Lease | undefined {
    const versions = this.#keys.get(nameOf(db, key, partition)) ?? [free];
    return versions.findLast((version) => version.index <= index)?.lease;
  }

  /** Returns all keys that ever had a lease in the partition. */
  keysOf(partition: number): readonly KeyName[] {
    return [...(this.#groups.get(partition)?.names.values() ?? [])];
  }

  /** Returns the keys that a text names, or else those that an owner in the text has held. */
  findKeysIn(text: string): readonly string[] {
    const words = new Set(wordsOf(text));
    const names = [...this.#groups.values()].flatMap((group) => {
      return group.keepsLocks ? [...group.names.values()] : [];
    });
    const isOwned = (name: KeyName): boolean =>
      this.versionsOf(name).some(({ lease }) => {
        return lease && holdersOf(lease).some(({ owner }) => /\D/.test(owner) && words.has(owner));
      });
    const named = names.filter(({ key }) => words.has(key));
    return [...new Set((named.length > 0 ? named : names.filter(isOwned)).map(({ key }) => key))];
  }

  #group(partition: number): GroupBook {
    const known = this.#groups.get(partition);
    if (known !== undefined) return known;
    const keepsLocks = partition !== 0;
    const group = { keepsLocks, lastToken: 0, tokenCeiling: 0, timeMs: 0, names: new Map() };
    this.#groups.set(partition, group);
    return group;
  }

  #apply(group: GroupBook, effect: AppliedEffect, made: Omit<Version, 'lease'>): void {
    switch (effect.kind) {
      case 'put':
        if (effect.minted) return this.#grant(group, effect.lease, made);
        if (effect.lease.db < limits.databaseCount)
          return this.#changeCollection(effect.lease, made);
        // The votes of an owner change without a new token.
        return this.#add(effect.lease.db, effect.lease.key, { ...made, lease: effect.lease });
      case 'set-expiry':
        return this.#setExpiry(effect.lease, made);
      case 'delete':
        this.releaseCount += 1;
        return this.#release(effect.db, effect.key, made);
      case 'expire':
        return this.#expire(effect, made);
      case 'flush':
        for (const { db, key } of group.names.values()) {
          const held = db === effect.db && this.#last(db, key).lease !== undefined;
          if (held) this.#add(db, key, { ...made, lease: undefined });
        }
        return;
      case 'raise-token':
        return this.#raise(group, effect.token, made);
      case 'token-ceiling':
        group.tokenCeiling = effect.token;
        return;
      case 'publish':
      case 'spublish':
      case 'author':
      case 'force':
      case 'actor':
      case 'script':
      case 'flush-scripts':
        return;
      default:
        assertNever(effect);
    }
  }

  #raise(group: GroupBook, token: number, made: Omit<Version, 'lease'>): void {
    const describe = (): string => `raised from ${group.lastToken} to ${token} at ${made.index}`;
    check(token > group.lastToken, 'tokens never decrease', describe);
    // A new leader skips the tokens that lost ephemeral grants may have used.
    const isCeiling = token === group.tokenCeiling;
    const office = { partition: this.#partition, term: made.term };
    const isExplained = isCeiling || this.#tokens?.explainsGap(office, token);
    check(isExplained === true, 'tokens increase by one', describe);
    group.lastToken = token;
  }

  #grant(group: GroupBook, lease: Lease, made: Omit<Version, 'lease'>): void {
    const holder = this.#last(lease.db, lease.key).lease;
    const joins = holder !== undefined && (isJoinedBy(holder, lease) || isChangeOf(holder, lease));
    // Hidden databases contain data, not locks. So do the strings that clients overwrite.
    const isData =
      lease.key === pipelineKeys.trail ||
      lease.key === pipelineKeys.count ||
      lease.key.startsWith(lateTag);
    // `GuardChecker` decides which leases workers may replace.
    const isLock = lease.db < limits.databaseCount && !isData && !isProgramKey(lease.key);
    // `PlainDelClient` marks its job as done, which must keep the key taken for as long.
    const isDone = lease.value === 'done' && lease.expiresAtMs === holder?.expiresAtMs;
    // `HoldChecker` checks that the sender of a handover has stopped trusting its lease.
    const isPassedOn = isInTransit(lease.value) !== isInTransit(holder?.value ?? '');
    // `ReplyChecker` counts this invariant as tested, when a held lock rejects an acquisition.
    if (holder !== undefined && group.keepsLocks && isLock && !joins && !isDone && !isPassedOn) {
      const details = `${lease.key} is granted to ${lease.value} while ${holder.value} holds it`;
      throw new Violation('a lock never has two holders by log time', details);
    }
    check(lease.token === group.lastToken + 1, 'tokens increase by one', () => {
      return `${lease.key} gets token ${lease.token} after ${group.lastToken}`;
    });
    group.lastToken = lease.token;
    this.grantCount += 1;
    group.names.set(nameOf(lease.db, lease.key), { db: lease.db, key: lease.key });
    this.#add(lease.db, lease.key, { ...made, lease });
  }

  #changeCollection(lease: Lease, made: Omit<Version, 'lease'>): void {
    const holder = this.#last(lease.db, lease.key).lease;
    const isSame = holder?.token === lease.token && holder.type === lease.type;
    check(
      isSame && lease.type !== 'string',
      'only a collection changes and keeps its token',
      () => {
        return `${lease.key}: ${holder?.type}/${holder?.token} to ${lease.type}/${lease.token}`;
      },
    );
    if (lease.type !== 'holders') {
      const isKept = keepsNames(holder, lease);
      check(isKept, 'a collection gets a new token when it loses an owner', () => lease.key);
    }
    this.#add(lease.db, lease.key, { ...made, lease });
  }

  #setExpiry(lease: Lease, made: Omit<Version, 'lease'>): void {
    const holder = this.#last(lease.db, lease.key).lease;
    const same = holder !== undefined && holder.token === lease.token;
    const isKept = same && ownersIn(holder) === ownersIn(lease);
    check(isKept, 'an extension keeps owner and token', () => {
      return `${lease.key}: ${holder?.value}/${holder?.token} to ${lease.value}/${lease.token}`;
    });
    this.extensionCount += 1;
    this.#add(lease.db, lease.key, { ...made, lease });
  }

  #release(db: number, key: string, made: Omit<Version, 'lease'>): void {
    check(this.#last(db, key).lease !== undefined, 'only held locks are released', () => key);
    this.#add(db, key, { ...made, lease: undefined });
  }

  #expire(
    { db, key, token }: Extract<AppliedEffect, { kind: 'expire' }>,
    made: Omit<Version, 'lease'>,
  ): void {
    const { lease, ...held } = this.#last(db, key);
    // An expiry with another token comes too late and changes nothing.
    if (lease === undefined || lease.token !== token) return;
    const holds = [lease, ...holdersOf(lease)];
    const dueMs = Math.max(...holds.map(({ serverExpiresAtMs }) => serverExpiresAtMs));
    check(dueMs !== NEVER && made.timeMs >= dueMs, 'no lease expires early', () => {
      return `${key} of ${lease.value} expires at log time ${made.timeMs}, not ${dueMs}`;
    });
    const untilMs = Math.max(...holds.map(({ expiresAtMs }) => expiresAtMs));
    const promisedMs = (untilMs - held.timeMs) / this.#rateMax - roundingMs;
    const elapsedMs = (made.appendedAtMicros - held.appendedAtMicros) / 1000;
    check(elapsedMs >= promisedMs, 'no lease expires early in real time', () => {
      return `${key} of ${lease.value} expires ${elapsedMs} ms after its grant, not ${promisedMs}`;
    });
    this.expiryCount += 1;
    this.#add(db, key, { ...made, lease: undefined });
  }

  #last(db: number, key: string): Version {
    return this.#keys.get(nameOf(db, key, this.#partition))?.at(-1) ?? free;
  }

  #add(db: number, key: string, version: Version): void {
    const name = nameOf(db, key, this.#partition);
    const versions = this.#keys.get(name);
    if (versions === undefined) this.#keys.set(name, [free, version]);
    else versions.push(version);
  }
}

/** Returns whether a grant adds one holder to a lock that allows several. */
function isJoinedBy(before: Lease, after: Lease): boolean {
  if (before.type !== 'holders' || after.type !== 'holders') return false;
  const added = holdersOf(after).slice(0, -1);
  return ownersIn(before) === added.map(({ owner }) => owner).join(' ');
}

/** Returns whether a grant changes a collection, whose own checker counts its owners. */
function isChangeOf(before: Lease, after: Lease): boolean {
  return (
    before.type === after.type && !isLockType(after) && grantedAtMs(before) === grantedAtMs(after)
  );
}

/** Returns whether a packed collection still has all its fields, members or items. */
function keepsNames(before: Lease, after: Lease): boolean {
  const step = after.type === 'hash' || after.type === 'zset' ? 2 : 1;
  const namesIn = ({ value }: Lease) => unpackStrings(value).filter((_, at) => at % step === 0);
  const kept = namesIn(after);
  return namesIn(before).every((name) => kept.includes(name));
}

/** Returns what an extension of the lock must not change. */
function ownersIn(lease: Lease): string {
  if (lease.type !== 'holders') return lease.value;
  return holdersOf(lease)
    .map(({ owner }) => owner)
    .join(' ');
}

/** Most simulated clients use database 0, whose keys have no prefix. */
function nameOf(db: number, key: string, partition = 0): string {
  if (db === 0) return key;
  // Every partition has its own records of the guard and floor of KFENCE, under the same names.
  return /^(guard |fence-floor:)/.test(key) ? `${partition}/${db}:${key}` : `${db}:${key}`;
}
