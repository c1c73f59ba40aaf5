import type { ByteString } from '../base/byte-string.ts';
import { assert, assertNever } from '../base/errors.ts';
import type { Meter } from '../base/meter.ts';
import { type EditEffect, type LeaseEffect, resolve } from './collections/edit.ts';
import { type CommittedState, databaseCountWithHidden } from './committed-state.ts';
import {
  type AppliedKeyEffect,
  type Effect,
  isKeyEffect,
  type KeyEffect,
  keyOf,
  leaseAfter,
} from './effect.ts';
import { KeyTable } from './key-table.ts';
import type { Lease } from './lease.ts';

/** The cost of reading a lease, in steps of `Meter`. */
const visitSteps = 2;

/** One call of SCAN. */
export interface ScanRequest {
  /** The position returned by the previous call; 0 to start. */
  readonly position: number;
  /** The approximate number of leases to visit. */
  readonly count: number;
  readonly meter?: Meter;
}

export interface ScanStep {
  /** The position for the next call; 0 at the end. */
  readonly position: number;
  readonly leases: readonly Lease[];
}

/** An uncommitted effect. An edit is stored together with the effect that it stands for. */
type Last = AppliedKeyEffect & { readonly edit?: EditEffect; readonly savepointCount?: number };

interface Database {
  /** The last uncommitted effect on each key. */
  last: KeyTable<Last>;
  /**
   * The number of uncommitted flushes. While there are any, the committed state is ignored for this
   * database.
   */
  flushCount: number;
  size: number;
}

/** How to undo one effect of the current turn. */
type Undo =
  | {
      readonly kind: 'key';
      readonly previous: Last | undefined;
      readonly before: Lease | undefined;
      readonly size: number;
    }
  | {
      readonly kind: 'flush';
      readonly last: KeyTable<Last>;
      readonly size: number;
    }
  | { readonly kind: 'script' }
  | { readonly kind: 'scripts'; readonly scripts: Map<ByteString, ByteString> }
  | { readonly kind: 'none' };

const NOTHING_TO_UNDO: Undo = { kind: 'none' };

/**
 * A leader's uncommitted effects: the last one on each key, layered on top of the committed state.
 * `removeCommitted` removes an effect when it is applied to the committed state, unless a later
 * effect has replaced it.
 *
 * Each change records its undo last, so that `undoCount` reveals a change that was interrupted.
 */
export class Overlay {
  readonly #committed: CommittedState;
  readonly #databases: Database[];
  #undos: Undo[] = [];
  #savepointCount = 0;
  #scripts: Map<ByteString, ByteString>;
  #scriptBytes: number;

  constructor(committed: CommittedState) {
    this.#committed = committed;
    const count = databaseCountWithHidden(committed.databaseCount);
    this.#databases = Array.from({ length: count }, (_, db) => emptyDatabase(committed, db));
    this.#scripts = new Map(committed.scripts);
    this.#scriptBytes = bytesOfScripts(this.#scripts);
  }

  get scripts(): ReadonlyMap<ByteString, ByteString> {
    return this.#scripts;
  }

  get scriptBytes(): number {
    return this.#scriptBytes;
  }

  get undoCount(): number {
    return this.#undos.length;
  }

  /** @param useSeconds see `Database.find`; uncommitted changes already count as a use */
  find(db: number, key: ByteString, useSeconds = 0): Lease | undefined {
    const database = this.#database(db);
    const effect = database.last.get(key);
    if (effect !== undefined) return leaseAfter(effect);
    return database.flushCount > 0 ? undefined : this.#committed.find(db, key, useSeconds);
  }

  /** Returns whether the key has an uncommitted effect. */
  hasUncommitted(db: number, key: ByteString): boolean {
    return this.#database(db).last.get(key) !== undefined;
  }

  /**
   * Returns whether the database has an uncommitted flush, which makes its committed leases
   * obsolete.
   */
  isFlushed(db: number): boolean {
    return this.#database(db).flushCount > 0;
  }

  size(db: number): number {
    return this.#database(db).size;
  }

  *leases(db: number, meter?: Meter): Iterable<Lease> {
    const database = this.#database(db);
    if (database.flushCount === 0) {
      for (const lease of this.#committed.list(db)) {
        meter?.step(visitSteps);
        if (database.last.get(lease.key) === undefined) yield lease;
      }
    }
    for (const effect of database.last.values()) {
      meter?.step(visitSteps);
      const lease = leaseAfter(effect);
      if (lease !== undefined) yield lease;
    }
  }

  /**
   * Returns the next part of a SCAN, which walks down the committed state's list (see `LeaseList`).
   * The first call also returns all uncommitted leases. Later calls return the current lease of
   * each listed key, because the first call didn't return keys that have changed since.
   */
  scan(db: number, { position, count, meter }: ScanRequest): ScanStep {
    const database = this.#database(db);
    const list = this.#committed.list(db);
    const leases: Lease[] = [];
    if (position === 0) {
      meter?.step(visitSteps * database.last.size);
      for (const effect of database.last.values()) {
        const lease = leaseAfter(effect);
        if (lease !== undefined) leases.push(lease);
      }
    }
    if (database.flushCount > 0) return { position: 0, leases };
    const start = position === 0 ? list.size : Math.min(position, list.size);
    const end = Math.max(0, start - count);
    meter?.step(visitSteps * (start - end));
    for (let at = start - 1; at >= end; at -= 1) {
      const lease = list.at(at);
      if (lease === undefined) continue;
      const effect = database.last.get(lease.key);
      const held = effect === undefined ? lease : position === 0 ? undefined : leaseAfter(effect);
      if (held !== undefined) leases.push(held);
    }
    return { position: end, leases };
  }

  /** Returns the lease before an effect of this turn: the first on its key since a savepoint. */
  leaseBefore(position: number): Lease | undefined {
    const undo = this.#undos[position];
    return undo?.kind === 'key' ? undo.before : undefined;
  }

  /** Returns whether an uncommitted write of its key precedes such an effect. */
  followsUncommitted(position: number): boolean {
    const undo = this.#undos[position];
    return undo?.kind === 'key' && undo.previous !== undefined && undo.previous.kind !== 'expire';
  }

  /** @param before the lease that `find` returned for the key before the effect */
  set(db: number, key: ByteString, effect: Last, before: Lease | undefined): void {
    const database = this.#database(db);
    const after = leaseAfter(effect) === undefined ? 0 : 1;
    const { last, size } = database;
    const previous = last.set(key, effect);
    database.size = size + after - (before === undefined ? 0 : 1);
    // No rollback ends at an edit after the last savepoint. Keeping each version of a collection
    // would make a script that changes thousands of elements spend its time collecting garbage.
    const isNeeded = previous?.savepointCount !== this.#savepointCount;
    if (isNeeded) this.#undos.push({ kind: 'key', previous, before, size });
    else this.#undos.push({ kind: 'key', previous: undefined, before: undefined, size });
  }

  /** Replaces the last effect of the turn with another one for its key. It keeps the undo. */
  replaceLast(effect: LeaseEffect): void {
    this.#database(effect.lease.db).last.set(effect.lease.key, effect);
  }

  /** Like `set`. @param resolved the effect that `edit` stands for */
  setEdit(edit: EditEffect, resolved: LeaseEffect, before: Lease | undefined): void {
    const { lease } = resolved;
    const minted = edit.minted;
    const savepointCount = this.#savepointCount;
    const last = { kind: resolved.kind, lease, minted, edit, savepointCount };
    this.set(edit.db, edit.key, last, before);
  }

  /** Returns the effect that an edit stands for, unless a later effect has replaced it. */
  findResolved(edit: EditEffect): AppliedKeyEffect | undefined {
    const last = this.#database(edit.db).last.get(edit.key);
    return last?.edit === edit ? last : undefined;
  }

  /** Allows `undo` to return to the current state. */
  markSavepoint(): void {
    this.#savepointCount += 1;
  }

  flush(db: number): void {
    const database = this.#database(db);
    const { last, size } = database;
    database.last = new KeyTable(this.#committed.hashOf);
    database.flushCount += 1;
    database.size = 0;
    this.#undos.push({ kind: 'flush', last, size });
  }

  addScript(sha1: ByteString, source: ByteString): void {
    this.#scripts.set(sha1, source);
    this.#scriptBytes += bytesOfScript(source);
    this.#undos.push({ kind: 'script' });
  }

  flushScripts(): void {
    const scripts = this.#scripts;
    this.#scripts = new Map();
    this.#scriptBytes = 0;
    this.#undos.push({ kind: 'scripts', scripts });
  }

  /** Records an effect that changes nothing here. Every effect of the turn needs an undo. */
  pushUndo(): void {
    this.#undos.push(NOTHING_TO_UNDO);
  }

  /** Makes the change of an effect again, with an undo of its own, after `drop`. */
  replay(effect: Effect): void {
    this.markSavepoint();
    if (effect.kind === 'edit') {
      const { db, key, source } = effect;
      const resolved = resolve(effect, source === undefined ? undefined : this.find(db, source));
      this.setEdit(effect, resolved, this.find(db, key));
    } else if (isKeyEffect(effect)) {
      const { db, key } = keyOf(effect);
      this.set(db, key, effect, this.find(db, key));
    } else if (effect.kind === 'flush') this.flush(effect.db);
    else if (effect.kind === 'script') this.addScript(effect.sha1, effect.source);
    else if (effect.kind === 'flush-scripts') this.flushScripts();
    else this.pushUndo();
  }

  /** Undoes the effects from position `start` on, which was marked, in reverse order. */
  undo(effects: readonly Effect[], start: number): void {
    assert(effects.length === this.#undos.length, 'every effect of the turn has an undo');
    for (let at = effects.length - 1; at >= start; at -= 1) {
      const effect = effects[at];
      const undo = this.#undos.pop();
      assert(effect !== undefined && undo !== undefined, 'every effect has an undo');
      this.#undoOne(effect, undo);
    }
  }

  /** Ends the turn: its effects can no longer be undone one by one. */
  seal(): void {
    this.#undos = [];
  }

  /** Removes an effect that has been applied to the committed state. */
  removeCommitted(effect: Effect): void {
    switch (effect.kind) {
      case 'edit':
      case 'put':
      case 'set-expiry':
      case 'delete':
      case 'expire':
        return this.#removeCommittedKey(effect);
      case 'flush':
        this.#database(effect.db).flushCount -= 1;
        return;
      case 'raise-token':
      case 'token-ceiling':
      case 'publish':
      case 'spublish':
      case 'author':
      case 'force':
      case 'actor':
      case 'script':
      case 'flush-scripts':
        return;
      default:
        return assertNever(effect);
    }
  }

  /**
   * Discards all uncommitted effects, passed as `effects`, reschedules the expiry of their leases,
   * and starts again as an empty layer on top of the current committed state.
   */
  drop(effects: readonly Effect[]): void {
    for (const effect of effects) {
      if (!isKeyEffect(effect)) continue;
      const { db, key } = keyOf(effect);
      this.#committed.scheduleExpiry(db, key);
    }
    this.#undos = [];
    for (const db of this.#databases.keys())
      this.#databases[db] = emptyDatabase(this.#committed, db);
    this.#scripts = new Map(this.#committed.scripts);
    this.#scriptBytes = bytesOfScripts(this.#scripts);
  }

  #undoOne(effect: Effect, undo: Undo): void {
    switch (undo.kind) {
      case 'key': {
        assert(isKeyEffect(effect), 'effects and undos are in the same order');
        const { db, key } = keyOf(effect);
        const database = this.#database(db);
        if (undo.previous === undefined) database.last.delete(key);
        else database.last.set(key, undo.previous);
        database.size = undo.size;
        return;
      }
      case 'flush': {
        assert(effect.kind === 'flush', 'effects and undos are in the same order');
        const database = this.#database(effect.db);
        database.last = undo.last;
        database.flushCount -= 1;
        database.size = undo.size;
        return;
      }
      case 'script':
        assert(effect.kind === 'script', 'effects and undos are in the same order');
        this.#scripts.delete(effect.sha1);
        this.#scriptBytes -= bytesOfScript(effect.source);
        return;
      case 'scripts':
        this.#scripts = undo.scripts;
        this.#scriptBytes = bytesOfScripts(undo.scripts);
        return;
      case 'none':
        return;
      default:
        return assertNever(undo);
    }
  }

  #removeCommittedKey(effect: KeyEffect): void {
    const { db, key } = keyOf(effect);
    const { last } = this.#database(db);
    const found = last.get(key);
    if (found === effect || found?.edit === effect) last.delete(key);
  }

  #database(db: number): Database {
    const database = this.#databases[db];
    assert(database !== undefined, 'the database number is in range');
    return database;
  }
}

function emptyDatabase(committed: CommittedState, db: number): Database {
  return { last: new KeyTable(committed.hashOf), flushCount: 0, size: committed.size(db) };
}

/**
 * Counts 1 KiB per script in addition to its source. This limits the number of scripts, so that
 * deleting all of them doesn't block the event loop.
 */
function bytesOfScript(source: ByteString): number {
  return source.length + 1024;
}

function bytesOfScripts(scripts: ReadonlyMap<ByteString, ByteString>): number {
  let bytes = 0;
  for (const source of scripts.values()) bytes += bytesOfScript(source);
  return bytes;
}
