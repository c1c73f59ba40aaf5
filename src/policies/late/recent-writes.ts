import type { ByteString } from '../../base/byte-string.ts';
import { IndexTable } from '../../base/index-table.ts';
import { limits } from '../../base/limits.ts';
import { findChangedElements } from '../../keyspace/collections/changed-elements.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import type { AppliedEffect } from '../../keyspace/effect.ts';
import { changesOf, flushesOf, isRemoval, type KeyChange } from '../../keyspace/key-changes.ts';
import { hashKey } from '../../keyspace/key-index.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease, Place } from '../../keyspace/lease.ts';
import { type LateClient, LateWrites, type Stamp, type Writer } from './late-writes.ts';

/** A request that has just run on the leader. */
export interface Run {
  /** The position of its first effect in the turn. */
  readonly firstEffect: number;
  /** The index of the entry that gets its effects. */
  readonly index: number;
  readonly commands: readonly { readonly args: readonly ByteString[] }[];
  /** Undefined unless the request is late. */
  readonly late: Late | undefined;
}

export interface Late extends LateClient {
  readonly hasHungUp: boolean;
  /** The writes up to this index are older than the delay. */
  readonly sinceIndex: number;
}

/** The writes of other requests during the delay of a late one. */
export interface Meanwhile {
  wroteAnyKey(): boolean;
  wroteKey(change: KeyChange): boolean;
  /** Returns whether any of these elements was written. */
  wroteElement(change: KeyChange, names: readonly ByteString[]): boolean;
  /** Returns whether a hash has got a new token or a late unlock, or has lost a late change. */
  grantedOrUnlockedLate(change: KeyChange): boolean;
  /** Returns whether a dropped request of the same connection would have created the key. */
  droppedCreation(change: KeyChange): boolean;
}

/** Stands for all elements of a collection. */
const ALL = undefined;

type ElementName = ByteString | typeof ALL;

/**
 * Knows the log index at which each key, and each element of a collection, was last written, so
 * that `policies/late/lateness.ts` can judge late requests. Every replica keeps these indexes,
 * because the next leader must know the writes of the last one.
 *
 * An existing key has its exact index in the committed state. Removed keys and elements share
 * tables of a fixed size. Whatever is forgotten counts as written.
 */
export class RecentWrites {
  readonly #removals: IndexTable;
  readonly #elements: IndexTable;
  /** By key and connection. Only a leader that has dropped a request needs this table. */
  #droppedCreations: IndexTable | undefined;
  readonly #capacity: number;
  /** By database. */
  readonly #flushIndexes = new Map<number, number>();
  readonly #lateWrites = new LateWrites();
  #keyspace: Keyspace;
  /** The writes up to this index are unknown, because a checkpoint or snapshot contains them. */
  #unknownIndex = 0;
  #lastIndex = 0;
  /** The lease that the last effect of another leader's entry has given other elements. */
  #edited: (Place & { readonly index: number }) | undefined;

  constructor(keyspace: Keyspace, appliedIndex: number, partitionCount: number) {
    this.#capacity = limits.recentWriteCount / partitionCount;
    this.#removals = new IndexTable(this.#capacity);
    this.#elements = new IndexTable(this.#capacity);
    this.#keyspace = keyspace;
    this.restart(keyspace, appliedIndex);
  }

  /** Continues with the state of a snapshot. */
  restart(keyspace: Keyspace, appliedIndex: number): void {
    keyspace.committed.removals = this.#removals;
    this.#keyspace = keyspace;
    this.#unknownIndex = appliedIndex;
    this.#lateWrites.clear();
  }

  tick(): void {
    this.#lateWrites.tick();
  }

  /** @param openIndex the index of the turn's entry */
  during(late: Late, openIndex: number): Meanwhile {
    const isNewer = (index: number): boolean =>
      Math.max(index, this.#unknownIndex) > late.sinceIndex;
    const wrote = (stamp: Stamp): boolean => isNewer(this.#lateWrites.indexFor(stamp, late));
    const flushed = ({ db }: KeyChange): boolean => wrote(this.#flushStamp(db));
    return {
      wroteAnyKey: () => wrote(this.#anyStamp()),
      wroteKey: (change) => flushed(change) || wrote(this.#keyStamp(change, openIndex)),
      wroteElement: (change, names) => {
        if (flushed(change)) return true;
        // The key's index is exact, whereas the table of elements forgets.
        if (!wrote(this.#keyStamp(change, openIndex))) return false;
        return [ALL, ...names].some((name) => wrote(this.#elementStamp(change, name)));
      },
      grantedOrUnlockedLate: (change) => isNewer(this.#elements.get(this.#leaseHashOf(change))),
      droppedCreation: (change) => {
        const index = this.#droppedCreations?.get(this.#hashOf(change, late.connection)) ?? 0;
        // The delay may begin with an earlier request of the connection in the same entry.
        return index > 0 && index >= late.sinceIndex;
      },
    };
  }

  /** Records the writes of a request that this replica has run. */
  noteRun(run: Run): void {
    const { firstEffect, index, late } = run;
    const keyspace = this.#keyspace;
    const mayHide = late !== undefined || keyspace.hasIntent('partial-release');
    if (mayHide || !this.#lateWrites.isEmpty) this.#updateLateWrites(run);
    this.#lastIndex = index;
    // The committed state records strings.
    if (this.#changesOnlyStrings(firstEffect)) return;
    for (const db of flushesOf(keyspace, firstEffect)) this.#flushIndexes.set(db, index);
    for (const change of changesOf(keyspace, firstEffect)) {
      this.#noteElements(change, writtenElements(change, run), index);
      const isLateUnlock = late !== undefined && change.intent === 'unlock';
      if (isLateUnlock || grantsHash(change.before, change.after)) this.#noteLease(change, index);
    }
  }

  /** Records the changes of a late request that is rolled back. */
  noteDropped({ connection }: LateClient, changes: readonly KeyChange[], index: number): void {
    for (const change of changes) {
      const changesFields = change.before?.type === 'hash' && change.elements !== undefined;
      if (changesFields) this.#noteLease(change, index);
      if (change.before !== undefined) continue;
      this.#droppedCreations ??= new IndexTable(this.#capacity);
      this.#droppedCreations.raise(this.#hashOf(change, connection), index);
    }
  }

  /** Records an effect from another leader, whose entries don't show where a request ends. */
  noteApplied(effect: AppliedEffect, before: Lease | undefined, index: number): void {
    const after = 'lease' in effect ? effect.lease : undefined;
    if (after === undefined && effect.kind !== 'delete' && effect.kind !== 'flush') return;
    this.#lateWrites.clear();
    this.#lastIndex = index;
    if (effect.kind === 'flush') this.#flushIndexes.set(effect.db, index);
    const collection = hasElements(after) ? after : before;
    // The committed state records strings.
    if (collection === undefined || collection.type === 'string') return;
    const { db, key } = collection;
    if (grantsHash(before, after)) this.#noteLease(collection, index);
    const edited = this.#edited;
    const changed = findChangedElements(before, after);
    // A semaphore's script runs ZADD and then PEXPIRE. That doesn't concern the other members.
    const followsEdit = edited?.index === index && edited.key === key && edited.db === db;
    // A repeated KLOCK moves no expiry, and does concern its holder.
    const movesExpiry = effect.kind === 'set-expiry' && before?.expiresAtMs !== after?.expiresAtMs;
    if (changed === undefined && followsEdit && movesExpiry) return;
    const names = changed === undefined ? [ALL] : [...changed.before, ...changed.after];
    this.#noteElements({ db, key }, names, index);
    if (changed !== undefined) this.#edited = { db, key, index };
  }

  #updateLateWrites(run: Run): void {
    const { firstEffect, index, late } = run;
    const changes = changesOf(this.#keyspace, firstEffect);
    const writerOf = (written: readonly KeyChange[]): Writer | undefined => {
      const isHarmless = overtakesNoOther(late, written);
      if (late === undefined && !isHarmless) return undefined;
      return { connection: late?.connection ?? '', isHarmless };
    };
    for (const db of flushesOf(this.#keyspace, firstEffect)) {
      this.#lateWrites.note(this.#flushStamp(db), late && writerOf([]));
    }
    this.#lateWrites.note(this.#anyStamp(), late && writerOf(changes));
    for (const change of changes) {
      const writer = writerOf([change]);
      this.#lateWrites.note(this.#keyStamp(change, index), writer);
      for (const name of writtenElements(change, run)) {
        this.#lateWrites.note(this.#elementStamp(change, name), writer);
      }
    }
  }

  #noteLease(place: Place, index: number): void {
    this.#elements.raise(this.#leaseHashOf(place), index);
  }

  #noteElements(place: Place, names: readonly ElementName[], index: number): void {
    for (const name of names) this.#elements.raise(this.#hashOf(place, name), index);
  }

  #changesOnlyStrings(firstEffect: number): boolean {
    const keyspace = this.#keyspace;
    const { effects } = keyspace;
    for (let at = firstEffect; at < effects.length; at += 1) {
      const effect = effects[at];
      if (effect === undefined || effect.kind === 'flush' || effect.kind === 'edit') return false;
      if ('lease' in effect && effect.lease.type !== 'string') return false;
      if (hasElements(keyspace.leaseBefore(at))) return false;
    }
    return true;
  }

  #anyStamp(): Stamp {
    return { id: 'any', index: this.#lastIndex };
  }

  #flushStamp(db: number): Stamp {
    return { id: `flush ${db}`, index: this.#flushIndexes.get(db) ?? 0 };
  }

  /** @param openIndex the index of the turn's entry */
  #keyStamp({ db, key, wasUncommitted }: KeyChange, openIndex: number): Stamp {
    const index = wasUncommitted ? openIndex : this.#keyspace.committed.writtenIndex(db, key);
    return { id: `key ${db} ${key}`, index };
  }

  #elementStamp(place: Place, name: ElementName): Stamp {
    const { db, key } = place;
    const id = name === ALL ? `all ${db} ${key}` : `element ${db} ${key.length} ${key}${name}`;
    return { id, index: this.#elements.get(this.#hashOf(place, name)) };
  }

  /** The table of elements also holds the indexes for `grantedOrUnlockedLate`. */
  #leaseHashOf(place: Place): number {
    return ~this.#hashOf(place, ALL);
  }

  #hashOf({ db, key }: Place, name: ElementName): number {
    const hash = this.#keyspace.committed.hashOf(key) ^ db;
    return name === ALL ? hash : hashKey(name, hash);
  }
}

/**
 * Returns whether no holder relies on these changes, so that late requests may ignore them. Worker
 * A releases and worker B acquires through the same paused node, and B must get the lock.
 */
function overtakesNoOther(late: Late | undefined, changes: readonly KeyChange[]): boolean {
  if (late?.hasHungUp === true) return true;
  return changes.every((change) => {
    // A list's first release only shortens the lease, and needs the one that a paused node keeps.
    if (change.intent === 'partial-release') return true;
    return late !== undefined && isRemoval(change);
  });
}

/** Returns the elements that a request has written; none if the key is a string. */
function writtenElements(change: KeyChange, { commands }: Run): readonly ElementName[] {
  const { before, after, elements } = change;
  if (!hasElements(before) && !hasElements(after)) return [];
  if (elements !== undefined) return [...elements.before, ...elements.after];
  if (before === undefined || before.type !== after?.type) return [ALL];
  // A reader's script checks its own member, and then extends the whole set. That renews no other
  // reader, whereas a bare PEXPIRE renews all. A collection that was replaced has a new token.
  if (before.token !== after.token) return [ALL];
  const members = collectionOf(after);
  const named = commands.flatMap(({ args }) => args.filter((arg) => members.find(arg)));
  return named.length > 0 ? named : [ALL];
}

function grantsHash(before: Lease | undefined, after: Lease | undefined): boolean {
  return after?.type === 'hash' && after.token !== before?.token;
}

function hasElements(lease: Lease | undefined): boolean {
  return lease !== undefined && lease.type !== 'string';
}
