import type { ByteString } from '../../base/byte-string.ts';
import { IndexTable } from '../../base/index-table.ts';
import { limits } from '../../base/limits.ts';
import { timing } from '../../base/timing.ts';
import { commandsOf, type Work } from '../../commands/connection/work.ts';
import { findChangedElements } from '../../keyspace/collections/changed-elements.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import type { AppliedEffect } from '../../keyspace/effect.ts';
import { changesOf, flushesOf, type KeyChange } from '../../keyspace/key-changes.ts';
import { hashKey } from '../../keyspace/key-index.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease, Place } from '../../keyspace/lease.ts';
import { verdictOf } from '../verdict/verdict.ts';
import type { LateMark } from './delay.ts';
import {
  begunHolds,
  enteredHolds,
  findUnlock,
  type HoldName,
  replacesHash,
  type Unlock,
} from './holds.ts';
import { EndedLeases } from './taken-locks.ts';

/** A request that has just run on the leader. */
interface Run {
  /** The position of its first effect in the turn. */
  readonly firstEffect: number;
  /** The index of the entry that gets its effects. */
  readonly index: number;
  readonly work: Work;
  /** Undefined unless the request is late. */
  readonly late: Late | undefined;
  /** Whether it is late, and has only extended leases; see `onlyExtends`. */
  readonly isLateExtension: boolean;
}

export interface Late extends LateMark {
  /** Identifies the connection of its client in the cluster. */
  readonly connection: string;
}

/** The writes of other requests during the delay of a late one. */
export interface Meanwhile {
  wroteAnyKey(): boolean;
  wroteKey(change: KeyChange): boolean;
  /** Returns whether any of these elements was written. */
  wroteElement(change: KeyChange, names: readonly ByteString[]): boolean;
  /** Compares the unlock of a reentrant lock with the holds that have begun. */
  findUnlock(change: KeyChange): Unlock | undefined;
  /** Returns whether a dropped request of the same connection would have created the key. */
  droppedCreation(change: KeyChange): boolean;
}

/** One element of a collection by its name, or all elements at once, as with PEXPIRE. */
type Part = ByteString | typeof ALL;

const ALL = 0;

/** A connection that has written nothing. */
const ANY_CLIENT = { connection: 'any' };

/**
 * Knows the log index at which each key, and each element of a collection, was last written, so
 * that `policies/late/lateness.ts` can judge late requests. Every replica keeps these indexes,
 * because the next leader must know the writes of the last one.
 *
 * An existing key has its exact index in the committed state. Removed keys and the parts of
 * collections are in tables of a fixed size, whose indexes may be too high but never too low. So
 * a full table can only drop a late request needlessly.
 */
export class RecentWrites {
  readonly ended: EndedLeases;
  readonly #removals: IndexTable;
  readonly #parts: IndexTable;
  /** By key and connection. Only a leader that has dropped a request needs this table. */
  #droppedCreations: IndexTable | undefined;
  readonly #capacity: number;
  /** By database. */
  readonly #flushIndexes = new Map<number, number>();
  readonly #hidden = new HiddenWrites();
  #keyspace: Keyspace;
  /** The writes up to this index are unknown, because a checkpoint or snapshot contains them. */
  #unknownIndex = 0;
  #lastIndex = 0;
  /** The lease that the last effect of another leader's entry has given other elements. */
  #edited: (Place & { readonly index: number }) | undefined;

  constructor(keyspace: Keyspace, appliedIndex: number, partitionCount: number) {
    this.#capacity = limits.recentWriteCount / partitionCount;
    this.#removals = new IndexTable(this.#capacity);
    this.#parts = new IndexTable(this.#capacity);
    this.ended = new EndedLeases(this.#capacity);
    this.#keyspace = keyspace;
    this.restart(keyspace, appliedIndex);
  }

  /** Continues with the state of a snapshot. */
  restart(keyspace: Keyspace, appliedIndex: number): void {
    keyspace.committed.removals = this.#removals;
    this.#keyspace = keyspace;
    this.#unknownIndex = appliedIndex;
    this.#hidden.clear();
  }

  tick(): void {
    this.#hidden.tick();
  }

  /** @param openIndex the index of the turn's entry */
  during(late: Late, openIndex: number): Meanwhile {
    const isNewer = (index: number): boolean =>
      Math.max(index, this.#unknownIndex) > late.sinceIndex;
    const wrote = (stamp: Stamp, isRelease = false): boolean =>
      isNewer(this.#hidden.indexFor(stamp, late, isRelease));
    const flushed = ({ db }: KeyChange): boolean => wrote(this.#flushStamp(db));
    return {
      wroteAnyKey: () => wrote(this.#anyStamp()),
      wroteKey: (change) => {
        const isRelease = change.after === undefined || change.intent === 'partial-release';
        return flushed(change) || wrote(this.#keyStamp(change, openIndex), isRelease);
      },
      wroteElement: (change, names) => {
        if (flushed(change)) return true;
        // The key's index is exact, whereas the table of parts forgets.
        if (!wrote(this.#keyStamp(change, openIndex))) return false;
        const parts: readonly Part[] = [ALL, ...names];
        return parts.some((name) => wrote(this.#elementStamp(change, name)));
      },
      findUnlock: (change) =>
        findUnlock(change, (hold) => isNewer(this.#parts.get(this.#hashOfHold(change, hold)))),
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
    if (mayHide || !this.#hidden.isEmpty) this.#updateHidden(run);
    this.#lastIndex = index;
    // The committed state records strings.
    if (this.#changesOnlyStrings(firstEffect)) return;
    for (const db of flushesOf(keyspace, firstEffect)) this.#flushIndexes.set(db, index);
    for (const change of changesOf(keyspace, firstEffect)) {
      this.#noteParts(change, writtenElements(change, run), index);
      const unlock = late && this.during(late, index).findUnlock(change);
      if (unlock !== undefined) this.#noteHolds(change, unlock.movedHolds, index);
      this.#noteHolds(change, begunHolds(change), index);
    }
  }

  /** Records the changes of a late request that is rolled back. */
  noteDropped({ connection }: Late, changes: readonly KeyChange[], index: number): void {
    for (const change of changes) {
      // The next unlock may be meant to undo a dropped entry, and must not end an outer hold.
      this.#noteHolds(change, enteredHolds(change), index);
      if (change.before !== undefined) continue;
      this.#droppedCreations ??= new IndexTable(this.#capacity);
      this.#droppedCreations.raise(this.#hashOf(change, connection), index);
    }
  }

  /** Records an effect from another leader, whose entries don't show where a request ends. */
  noteApplied(effect: AppliedEffect, before: Lease | undefined, index: number): void {
    const after = 'lease' in effect ? effect.lease : undefined;
    if (after === undefined && effect.kind !== 'delete' && effect.kind !== 'flush') return;
    this.#hidden.clear();
    this.#lastIndex = index;
    if (effect.kind === 'flush') this.#flushIndexes.set(effect.db, index);
    const collection = hasElements(after) ? after : before;
    // The committed state records strings.
    if (collection === undefined || collection.type === 'string') return;
    const { db, key } = collection;
    const edited = this.#edited;
    const changed = findChangedElements(before, after);
    const change = { before, after, elements: changed };
    this.#noteHolds(collection, begunHolds(change), index);
    // A semaphore's script runs ZADD and then PEXPIRE. That doesn't concern the other members.
    const followsEdit = edited?.index === index && edited.key === key && edited.db === db;
    // A repeated KLOCK moves no expiry, and does concern its holder.
    const movesExpiry = effect.kind === 'set-expiry' && before?.expiresAtMs !== after?.expiresAtMs;
    if (changed === undefined && followsEdit && movesExpiry) return;
    const names: readonly Part[] =
      changed === undefined || replacesHash(change) ? [ALL] : [...changed.before, ...changed.after];
    this.#noteParts({ db, key }, names, index);
    if (changed !== undefined) this.#edited = { db, key, index };
  }

  #updateHidden(run: Run): void {
    const { firstEffect, index, late, isLateExtension } = run;
    const changes = changesOf(this.#keyspace, firstEffect);
    const writerOf = (written: readonly KeyChange[]): Writer | undefined => {
      const isHarmless = overtakesNoOther(late, written);
      if (late === undefined && !isHarmless) return undefined;
      return { connection: late?.connection ?? '', isHarmless, isLateExtension };
    };
    for (const db of flushesOf(this.#keyspace, firstEffect)) {
      this.#hidden.note(this.#flushStamp(db), late && writerOf([]));
    }
    this.#hidden.note(this.#anyStamp(), late && writerOf(changes));
    for (const change of changes) {
      const writer = writerOf([change]);
      this.#hidden.note(this.#keyStamp(change, index), writer);
      for (const name of writtenElements(change, run)) {
        this.#hidden.note(this.#elementStamp(change, name), writer);
      }
    }
  }

  #noteParts(place: Place, names: readonly Part[], index: number): void {
    for (const name of names) this.#parts.raise(this.#hashOf(place, name), index);
  }

  #noteHolds(place: Place, holds: readonly HoldName[], index: number): void {
    for (const hold of holds) this.#parts.raise(this.#hashOfHold(place, hold), index);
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

  #elementStamp(place: Place, name: Part): Stamp {
    const { db, key } = place;
    const id = name === ALL ? `all ${db} ${key}` : `element ${db} ${key.length} ${key}${name}`;
    return { id, index: this.#parts.get(this.#hashOf(place, name)) };
  }

  #hashOf({ db, key }: Place, name: Part): number {
    const hash = this.#keyspace.committed.hashOf(key) ^ db;
    return name === ALL ? hash : hashKey(name, hash);
  }

  #hashOfHold(place: Place, hold: HoldName): number {
    return hashKey(hold, ~this.#hashOf(place, ALL));
  }
}

interface Writer extends Pick<Late, 'connection'>, Pick<Run, 'isLateExtension'> {
  /** Whether no holder relies on the write; see `overtakesNoOther`. */
  readonly isHarmless: boolean;
}

/** Something that can be written, and an index that is no lower than that of its last write. */
interface Stamp {
  readonly id: string;
  readonly index: number;
}

interface Earlier {
  /** The connection with the last late writes that count, and the `Stamp.index` before those. */
  readonly own?: { readonly connection: string; readonly index: number };
  /** For all other connections: the index before the harmless writes, if these were the last. */
  readonly index?: number;
  /** For releases: the index before the late extensions, if no write that counts follows. */
  readonly releaseIndex?: number | undefined;
}

/**
 * Hides the writes of a late request from the late requests that follow it on its connection, as
 * `PEXPIRE` follows `SETNX`. Harmless writes are hidden from all late requests. Late extensions are
 * hidden only from releases, because an older extension could still shorten the lease.
 *
 * Only the leader knows these writes, and it keeps only the latest ones.
 */
class HiddenWrites {
  /** By `Stamp.id`. When the recent ones fill up, they replace the old ones. */
  #recent = new Map<string, Earlier>();
  #old = new Map<string, Earlier>();
  #ticksLeft = 0;

  get isEmpty(): boolean {
    return this.#ticksLeft === 0;
  }

  /** Returns the index of the last write that counts against this client's request. */
  indexFor(stamp: Stamp, client: Pick<Late, 'connection'>, isRelease = false): number {
    const { own, index = stamp.index, releaseIndex = index } = this.#find(stamp) ?? {};
    const ownIndex = own?.connection === client.connection ? own.index : index;
    return isRelease ? Math.min(ownIndex, releaseIndex) : ownIndex;
  }

  /**
   * @param stamp from before the write
   * @param client undefined for an ordinary write, which counts against every late request
   */
  note(stamp: Stamp, client: Writer | undefined): void {
    if (client === undefined) {
      this.#recent.delete(stamp.id);
      this.#old.delete(stamp.id);
      return;
    }
    const earlier: Earlier = client.isHarmless
      ? { index: stamp.index, ...this.#find(stamp) }
      : {
          own: { connection: client.connection, index: this.indexFor(stamp, client) },
          releaseIndex: client.isLateExtension ? this.indexFor(stamp, ANY_CLIENT, true) : undefined,
        };
    if (this.#recent.size >= limits.lateWriteCountMax) {
      this.#old = this.#recent;
      this.#recent = new Map();
    }
    this.#recent.set(stamp.id, earlier);
    this.#ticksLeft = limits.lateWriteMs / timing.tickMs;
  }

  clear(): void {
    if (this.isEmpty) return;
    this.#recent.clear();
    this.#old.clear();
    this.#ticksLeft = 0;
  }

  tick(): void {
    if (this.#ticksLeft > 1) this.#ticksLeft -= 1;
    else this.clear();
  }

  #find({ id }: Stamp): Earlier | undefined {
    return this.#recent.get(id) ?? this.#old.get(id);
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
    return late !== undefined && verdictOf(change) === 'removed';
  });
}

/** Returns the elements that a request has written; none if the key is a string. */
function writtenElements(change: KeyChange, { work }: Run): readonly Part[] {
  const { before, after, elements } = change;
  if (!hasElements(before) && !hasElements(after)) return [];
  if (replacesHash(change)) return [ALL];
  if (elements !== undefined) return [...elements.before, ...elements.after];
  if (before === undefined || before.type !== after?.type) return [ALL];
  // A reader's script checks its own member, and then extends the whole set. That renews no other
  // reader, whereas a bare PEXPIRE renews all. A collection that was replaced has a new token.
  if (before.token !== after.token) return [ALL];
  const members = collectionOf(after);
  const named = commandsOf(work).flatMap(({ args }) => args.filter((arg) => members.find(arg)));
  return named.length > 0 ? named : [ALL];
}

function hasElements(lease: Lease | undefined): boolean {
  return lease !== undefined && lease.type !== 'string';
}
