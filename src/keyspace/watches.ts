import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';

interface Watched {
  watcherCount: number;
  version: number;
}

/** A version change in this turn, which `rollback` can undo. */
interface Touch {
  readonly effectCount: number;
  readonly watched: Watched;
  readonly previousVersion: number;
}

/**
 * The versions of all watched keys. A version also changes when a key is created and deleted again,
 * which comparing values would miss.
 */
export class Watches {
  readonly #watched = new Map<number, Map<ByteString, Watched>>();
  #version = 0;
  #touches: Touch[] = [];

  add(db: number, key: ByteString, exists: boolean): number {
    // A missing key of this length can never be created, and many of them would make the map slow.
    const isFinal = !exists && key.length > limits.keyBytesMax;
    if (isFinal && this.version(db, key) === -1) return -1;
    let keys = this.#watched.get(db);
    if (keys === undefined) {
      keys = new Map();
      this.#watched.set(db, keys);
    }
    const watched = keys.get(key) ?? { watcherCount: 0, version: this.#version };
    watched.watcherCount += 1;
    keys.set(key, watched);
    return watched.version;
  }

  remove(db: number, key: ByteString): void {
    const keys = this.#watched.get(db);
    const watched = keys?.get(key);
    if (keys === undefined || watched === undefined) return;
    watched.watcherCount -= 1;
    if (watched.watcherCount > 0) return;
    keys.delete(key);
    if (keys.size === 0) this.#watched.delete(db);
  }

  /** Returns the key's version, or -1 if it isn't watched. */
  version(db: number, key: ByteString): number {
    return this.#watched.get(db)?.get(key)?.version ?? -1;
  }

  keysOf(db: number): Iterable<ByteString> {
    return this.#watched.get(db)?.keys() ?? [];
  }

  /** @param effectCount the number of effects in this turn before the change */
  touch(db: number, key: ByteString, effectCount: number): void {
    if (this.#watched.size === 0) return;
    const watched = this.#watched.get(db)?.get(key);
    if (watched === undefined) return;
    this.#touches.push({ effectCount, watched, previousVersion: watched.version });
    watched.version = ++this.#version;
  }

  /** Undoes the changes made since this turn had `effectCount` effects. */
  rollback(effectCount: number): void {
    let last = this.#touches.at(-1);
    while (last !== undefined && last.effectCount >= effectCount) {
      last.watched.version = last.previousVersion;
      this.#touches.pop();
      last = this.#touches.at(-1);
    }
  }

  /** Ends the turn: its changes can no longer be undone. */
  seal(): void {
    if (this.#touches.length > 0) this.#touches = [];
  }

  /** Gives every watched key a new version, because another leader may have changed the keys. */
  touchAll(): void {
    this.seal();
    this.#version += 1;
    for (const keys of this.#watched.values()) {
      for (const watched of keys.values()) watched.version = this.#version;
    }
  }
}
