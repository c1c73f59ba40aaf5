import type { ByteString } from '../base/byte-string.ts';
import { IndexTable } from '../base/index-table.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { findChangedElements } from '../keyspace/collections/changed-elements.ts';
import { type AppliedEffect, isKeyEffect, keyOf, leaseAfter } from '../keyspace/effect.ts';
import { hashKey } from '../keyspace/key-index.ts';
import { kindOf } from '../keyspace/key-kind.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { Lease } from '../keyspace/lease.ts';
import { isInternalRecord } from '../keyspace/reserve.ts';

/** A request that has just run on the leader. */
export interface Run {
  /** The position of its first effect in the turn. */
  readonly firstEffect: number;
  /** The index of the entry that gets its effects. */
  readonly index: number;
  /** Undefined unless the request is late. */
  readonly late: Late | undefined;
}

export interface Late {
  /** The node of its client. */
  readonly nodeId: number;
  /** The writes up to this index are older than the delay. */
  readonly sinceIndex: number;
  readonly hasHungUp: boolean;
}

type Place = Pick<Lease, 'db' | 'key'>;

/** What a whole request has made of one key. */
interface Change extends Place {
  readonly before: Lease | undefined;
  /** Whether an earlier request had changed the key, and that change isn't committed yet. */
  readonly wasUncommitted: boolean;
  readonly after: Lease | undefined;
}

/** Something that can be written, and an index that is no lower than that of its last write. */
interface Stamp {
  readonly id: string;
  readonly index: number;
}

/** The `Stamp.index` from before late requests wrote something. */
interface EarlierStamp {
  readonly index: number;
  /** The node whose further late requests see this index; undefined for all nodes. */
  readonly nodeId: number | undefined;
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
  /** By `Stamp.id`, until a request that isn't late writes the same thing. */
  readonly #earlier = new Map<string, EarlierStamp>();
  #earlierTicksLeft = 0;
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
    this.#earlier.clear();
  }

  tick(): void {
    this.#earlierTicksLeft -= 1;
    if (this.#earlierTicksLeft === 0) this.#earlier.clear();
  }

  /** Returns whether a late request has changed something that was written during its delay. */
  isOvertaken({ firstEffect, index }: Run, late: Late): boolean {
    const isNewer = (stamp: Stamp): boolean => {
      const writtenIndex = this.#findEarlier(stamp, late)?.index ?? stamp.index;
      return Math.max(writtenIndex, this.#unknownIndex) > late.sinceIndex;
    };
    if (this.#flushedBy(firstEffect).length > 0 && isNewer(this.#anyStamp())) return true;
    return this.#changesOf(firstEffect).some((change) => this.#conflicts(change, index, isNewer));
  }

  /** Records the writes of a request that this replica has run. */
  noteRun(run: Run): void {
    const { firstEffect, index, late } = run;
    if (late !== undefined || this.#earlier.size > 0) this.#updateEarlier(run);
    this.#lastIndex = index;
    // The committed state records strings.
    if (this.#changesOnlyStrings(firstEffect)) return;
    for (const db of this.#flushedBy(firstEffect)) this.#flushIndexes.set(db, index);
    for (const change of this.#changesOf(firstEffect)) {
      if (!this.#noteElements(change, index)) this.#noteWholeKey(change, index);
    }
  }

  /** Records an effect from another leader, whose entries don't show where a request ends. */
  noteApplied(effect: AppliedEffect, before: Lease | undefined, index: number): void {
    if (this.#earlier.size > 0) this.#earlier.clear();
    if (effect.kind === 'flush') this.#flushIndexes.set(effect.db, index);
    else if (!isKeyEffect(effect) || effect.kind === 'expire') return;
    this.#lastIndex = Math.max(this.#lastIndex, index);
    if (effect.kind === 'flush') return;
    const after = leaseAfter(effect);
    if (!hasElements(before) && !hasElements(after)) return;
    const { db, key } = keyOf(effect);
    const edited = this.#edited;
    const change = { db, key, before, after };
    // A semaphore's script runs ZADD and then PEXPIRE. That doesn't concern the other members.
    const followsEdit = edited?.index === index && edited.key === key && edited.db === db;
    if (this.#noteElements(change, index)) this.#edited = { db, key, index };
    else if (!followsEdit || effect.kind !== 'set-expiry') this.#noteWholeKey(change, index);
  }

  #conflicts(change: Change, index: number, isNewer: (stamp: Stamp) => boolean): boolean {
    const { before, after } = change;
    // Increments commute, and a semaphore that is a number would lose a permit for good.
    if (isCounter(before) || isCounter(after)) return false;
    const changed = findChangedElements(before, after);
    // An item that is pushed is new, even if the list has had an equal one.
    const added = (before ?? after)?.type === 'list' ? [] : (changed?.after ?? []);
    const names = changed === undefined ? undefined : [...changed.before, ...added];
    if (names?.length === 0) return false;
    if (isNewer(this.#flushStamp(change.db))) return true;
    if (!isNewer(this.#keyStamp(change, index))) return false;
    // A request that changes elements is judged by these, whatever it does to the key's expiry.
    if (names === undefined || isNewer(this.#elementStamp(change, undefined))) return true;
    return names.some((name) => isNewer(this.#elementStamp(change, name)));
  }

  /**
   * Hides the writes of a late request from the late requests that follow it through its node, as
   * `PEXPIRE` follows `SETNX`. If its client has hung up, no program relies on these writes, so
   * they overtake no request of another node either.
   */
  #updateEarlier({ firstEffect, index, late }: Run): void {
    const stamps = this.#flushedBy(firstEffect).map((db) => this.#flushStamp(db));
    for (const change of this.#changesOf(firstEffect)) {
      const changed = findChangedElements(change.before, change.after);
      const names = changed === undefined ? [undefined] : [...changed.before, ...changed.after];
      stamps.push(this.#keyStamp(change, index));
      for (const name of names) stamps.push(this.#elementStamp(change, name));
    }
    for (const stamp of [...stamps, this.#anyStamp()]) {
      const earlier = late && this.#findEarlier(stamp, late);
      this.#earlier.delete(stamp.id);
      if (late === undefined || this.#earlier.size >= limits.lateWriteCountMax) continue;
      const nodeId = late.hasHungUp ? earlier?.nodeId : late.nodeId;
      this.#earlier.set(stamp.id, { index: earlier?.index ?? stamp.index, nodeId });
      this.#earlierTicksLeft = earlierTicks;
    }
  }

  #findEarlier({ id }: Stamp, { nodeId }: Late): EarlierStamp | undefined {
    const earlier = this.#earlier.get(id);
    return (earlier?.nodeId ?? nodeId) === nodeId ? earlier : undefined;
  }

  /** Returns false if the change concerns the key as a whole. */
  #noteElements(change: Omit<Change, 'wasUncommitted'>, index: number): boolean {
    const changed = findChangedElements(change.before, change.after);
    if (changed === undefined) return false;
    for (const name of changed.before) this.#elements.raise(this.#hashOf(change, name), index);
    for (const name of changed.after) this.#elements.raise(this.#hashOf(change, name), index);
    return true;
  }

  #noteWholeKey(place: Place, index: number): void {
    this.#elements.raise(this.#hashOf(place, undefined), index);
  }

  #changesOnlyStrings(firstEffect: number): boolean {
    const keyspace = this.#keyspace;
    const { effects } = keyspace;
    for (let at = firstEffect; at < effects.length; at += 1) {
      const effect = effects[at];
      if (effect === undefined || effect.kind === 'flush' || effect.kind === 'edit') return false;
      if (!isKeyEffect(effect)) continue;
      if (hasElements(leaseAfter(effect)) || hasElements(keyspace.leaseBefore(at))) {
        return false;
      }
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

  /** @param name undefined for the writes that concern all elements */
  #elementStamp(place: Place, name: ByteString | undefined): Stamp {
    const { db, key } = place;
    const id =
      name === undefined ? `all ${db} ${key}` : `element ${db} ${key.length} ${key}${name}`;
    return { id, index: this.#elements.get(this.#hashOf(place, name)) };
  }

  #hashOf({ db, key }: Place, name: ByteString | undefined): number {
    const hash = this.#keyspace.committed.hashOf(key) ^ db;
    return name === undefined ? hash : hashKey(name, hash);
  }
}

/** The requests of one delay run within a short time of each other. */
const earlierTicks = limits.leaderWaitMs / timing.tickMs;

function isCounter(lease: Lease | undefined): boolean {
  return lease !== undefined && kindOf(lease) === 'counter';
}

function hasElements(lease: Lease | undefined): boolean {
  return lease !== undefined && lease.type !== 'string';
}
