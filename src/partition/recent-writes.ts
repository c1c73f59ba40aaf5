import type { ByteString } from '../base/byte-string.ts';
import { IndexTable } from '../base/index-table.ts';
import { limits } from '../base/limits.ts';
import { findChangedElements } from '../keyspace/collections/changed-elements.ts';
import { collectionOf } from '../keyspace/collections/packed.ts';
import { type AppliedEffect, isKeyEffect, keyOf } from '../keyspace/effect.ts';
import { hashKey } from '../keyspace/key-index.ts';
import { isInteger, kindOf } from '../keyspace/key-kind.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../keyspace/lease.ts';
import { isInternalRecord } from '../keyspace/reserve.ts';
import { type LateClient, LateWrites, type Stamp } from './late-writes.ts';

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
  /** The writes up to this index are older than the delay. */
  readonly sinceIndex: number;
}

/** Stands for all elements of a collection. */
const ALL = undefined;

type ElementName = ByteString | typeof ALL;

/** A client that has released its lock relies on it as little as one that has hung up. */
const FINISHED: LateClient = { connection: '', hasHungUp: true };

type Place = Pick<Lease, 'db' | 'key'>;

/** What a whole request has made of one key. */
interface Change extends Place {
  readonly before: Lease | undefined;
  /** Whether an earlier request had changed the key, and that change isn't committed yet. */
  readonly wasUncommitted: boolean;
  readonly after: Lease | undefined;
}

/**
 * Knows the log index at which each key, and each element of a collection, was last written. It
 * decides whether a late request has been overtaken (design/forwarding.md). Every replica keeps it,
 * because the next leader must know the writes of the last one.
 *
 * An existing key has its exact index in the committed state. Removed keys and elements share
 * tables of a fixed size. Whatever is forgotten counts as written.
 */
export class RecentWrites {
  readonly #removals: IndexTable;
  readonly #elements: IndexTable;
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
    this.#removals = new IndexTable(limits.recentWriteCount / partitionCount);
    this.#elements = new IndexTable(limits.recentWriteCount / partitionCount);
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

  /** Returns whether a late request has changed something that was written during its delay. */
  isOvertaken({ firstEffect, index }: Run, late: Late): boolean {
    const isNewer = (stamp: Stamp): boolean => {
      const writtenIndex = this.#lateWrites.indexFor(stamp, late);
      return Math.max(writtenIndex, this.#unknownIndex) > late.sinceIndex;
    };
    if (this.#flushedBy(firstEffect).length > 0 && isNewer(this.#anyStamp())) return true;
    return this.#changesOf(firstEffect).some((change) => this.#conflicts(change, index, isNewer));
  }

  /** Records the writes of a request that this replica has run. */
  noteRun(run: Run): void {
    const { firstEffect, index, late } = run;
    const mayHide = late !== undefined || this.#keyspace.outvotedKeys.size > 0;
    if (mayHide || !this.#lateWrites.isEmpty) this.#updateLateWrites(run);
    this.#lastIndex = index;
    // The committed state records strings.
    if (this.#changesOnlyStrings(firstEffect)) return;
    for (const db of this.#flushedBy(firstEffect)) this.#flushIndexes.set(db, index);
    for (const change of this.#changesOf(firstEffect)) {
      this.#noteElements(change, writtenElements(change, run), index);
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

  #conflicts(change: Change, index: number, isNewer: (stamp: Stamp) => boolean): boolean {
    const { before, after } = change;
    // Increments commute, and a semaphore that is a number would lose a permit for good.
    if (isCounter(before) || isCounter(after)) return false;
    if (this.#keyspace.incrementedKeys.has(change.key) && keepsNumber(change)) return false;
    const changed = findChangedElements(before, after);
    // An item that is pushed is new, even if the list has had an equal one.
    const added = (before ?? after)?.type === 'list' ? [] : (changed?.after ?? []);
    const names = [...(changed?.before ?? []), ...added];
    // The release of a member may set the expiry to that of the others, as Symfony's does. But an
    // acquisition or extension that shortens it can end their newer leases.
    const concernsKey = changed === undefined || (added.length > 0 && isShortened(change));
    if (!concernsKey && names.length === 0) return false;
    if (isNewer(this.#flushStamp(change.db))) return true;
    if (!isNewer(this.#keyStamp(change, index))) return false;
    if (concernsKey || isNewer(this.#elementStamp(change, ALL))) return true;
    return names.some((name) => isNewer(this.#elementStamp(change, name)));
  }

  #updateLateWrites(run: Run): void {
    const { firstEffect, index, late } = run;
    const flushes = this.#flushedBy(firstEffect).map((db) => this.#flushStamp(db));
    for (const stamp of [...flushes, this.#anyStamp()]) this.#lateWrites.note(stamp, late);
    for (const change of this.#changesOf(firstEffect)) {
      const client = this.#keyspace.outvotedKeys.has(change.key) ? FINISHED : late;
      this.#lateWrites.note(this.#keyStamp(change, index), client);
      for (const name of writtenElements(change, run)) {
        this.#lateWrites.note(this.#elementStamp(change, name), client);
      }
    }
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

  /** Leaves out expiries, and the records of votes and of the guard, which no client writes. */
  #changesOf(firstEffect: number): readonly Change[] {
    const keyspace = this.#keyspace;
    const { effects, committed } = keyspace;
    const changes = new Map<string, Change>();
    for (let at = firstEffect; at < effects.length; at += 1) {
      const effect = effects[at];
      if (effect === undefined || !isKeyEffect(effect) || effect.kind === 'expire') continue;
      const { db, key } = keyOf(effect);
      const id = `${db} ${key}`;
      if (changes.has(id)) continue;
      const [before, wasUncommitted] = [keyspace.leaseBefore(at), keyspace.followsUncommitted(at)];
      changes.set(id, { db, key, before, wasUncommitted, after: keyspace.findStored(db, key) });
    }
    return [...changes.values()].filter(({ before, after }) => {
      const lease = before ?? after;
      return lease !== undefined && !isInternalRecord(committed, lease);
    });
  }

  /** Returns the databases that the request has flushed. */
  #flushedBy(firstEffect: number): readonly number[] {
    const effects = this.#keyspace.effects.slice(firstEffect);
    return effects.flatMap((effect) => (effect.kind === 'flush' ? effect.db : []));
  }

  #anyStamp(): Stamp {
    return { id: 'any', index: this.#lastIndex };
  }

  #flushStamp(db: number): Stamp {
    return { id: `flush ${db}`, index: this.#flushIndexes.get(db) ?? 0 };
  }

  /** @param openIndex the index of the turn's entry */
  #keyStamp({ db, key, wasUncommitted }: Change, openIndex: number): Stamp {
    const index = wasUncommitted ? openIndex : this.#keyspace.committed.writtenIndex(db, key);
    return { id: `key ${db} ${key}`, index };
  }

  #elementStamp(place: Place, name: ElementName): Stamp {
    const { db, key } = place;
    const id = name === ALL ? `all ${db} ${key}` : `element ${db} ${key.length} ${key}${name}`;
    return { id, index: this.#elements.get(this.#hashOf(place, name)) };
  }

  #hashOf({ db, key }: Place, name: ElementName): number {
    const hash = this.#keyspace.committed.hashOf(key) ^ db;
    return name === ALL ? hash : hashKey(name, hash);
  }
}

/** Returns the elements that a request has written; none if the key is a string. */
function writtenElements({ before, after }: Change, { commands }: Run): readonly ElementName[] {
  if (!hasElements(before) && !hasElements(after)) return [];
  const changed = findChangedElements(before, after);
  if (changed !== undefined) return [...changed.before, ...changed.after];
  if (before === undefined || before.type !== after?.type) return [ALL];
  // A reader's script checks its own member, and then extends the whole set. That renews no other
  // reader, whereas a bare PEXPIRE renews all. A collection that was replaced has a new token.
  if (before.token !== after.token) return [ALL];
  const members = collectionOf(after);
  const named = commands.flatMap(({ args }) => args.filter((arg) => members.find(arg)));
  return named.length > 0 ? named : [ALL];
}

/** Returns whether a key was a number, and is still there for at least as long. */
function keepsNumber(change: Change): boolean {
  const { before, after } = change;
  if (before?.type !== 'string' || after === undefined) return false;
  return isInteger(before.value) && !isShortened(change);
}

/** Returns whether a key now ends sooner. */
function isShortened({ before, after }: Change): boolean {
  const endOf = ({ expiresAtMs }: Lease): number =>
    expiresAtMs === NEVER ? Infinity : expiresAtMs;
  // A lock with several holders expires with its last one, not at `expiresAtMs`.
  if (before === undefined || after === undefined || after.type === 'holders') return false;
  return endOf(after) < endOf(before);
}

function isCounter(lease: Lease | undefined): boolean {
  return lease !== undefined && kindOf(lease) === 'counter';
}

function hasElements(lease: Lease | undefined): boolean {
  return lease !== undefined && lease.type !== 'string';
}
