import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { WatchStart } from '../commands/connection/work.ts';
import { decodeEffects, type Effect, isKeyEffect, keyOf } from '../keyspace/effect.ts';
import type { Place } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import { indexOf } from '../raft/types.ts';

/** The watches of a session on any node; see `WatchedKey.watchId`. */
export interface Watcher {
  readonly nodeId: number;
  readonly watchId: number;
}

interface KeyVersion extends Place {
  readonly version: number;
}

/** The watches that an EXEC depends on; see `Work`. */
export interface Watched {
  readonly watchedCount: number;
  readonly watched: readonly WatchStart[];
}

interface Registration {
  readonly term: number;
  readonly keys: KeyVersion[];
}

/** The watches of one node's sessions. */
interface NodeWatches {
  readonly sessions: Map<number, Registration>;
  keyCount: number;
}

/**
 * The keys in one partition that its leader watches for sessions on all nodes (WATCH). A new
 * leader hasn't watched them, so it looks for changes in its log.
 */
export class WatchRegistry {
  readonly #partition: Partition;
  readonly #ownNodeId: number;
  readonly #nodes = new Map<number, NodeWatches>();

  constructor(partition: Partition, ownNodeId: number) {
    this.#partition = partition;
    this.#ownNodeId = ownNodeId;
  }

  /**
   * Watches keys until `drop`. Returns false if the sessions of another node watch too
   * many keys. `watchedKeyCountMax` and `maxmemory-clients` limit this node's own sessions.
   */
  add({ nodeId, watchId }: Watcher, db: number, keys: readonly ByteString[]): boolean {
    const { keyspace, servingTerm } = this.#partition;
    const node: NodeWatches = this.#nodes.get(nodeId) ?? { sessions: new Map(), keyCount: 0 };
    const isFull = node.keyCount + keys.length > limits.forwardedWatchCountMax;
    if (isFull && nodeId !== this.#ownNodeId) return false;
    this.#nodes.set(nodeId, node);
    let registration = node.sessions.get(watchId);
    if (registration !== undefined && registration.term !== servingTerm) {
      this.#release(node, registration);
      registration = undefined;
    }
    registration ??= { term: servingTerm, keys: [] };
    node.sessions.set(watchId, registration);
    const known = new Set(
      registration.keys.filter((each) => each.db === db).map((each) => each.key),
    );
    for (const key of keys) {
      if (known.has(key)) continue;
      known.add(key);
      registration.keys.push({ db, key, version: keyspace.watch(db, key) });
      node.keyCount += 1;
    }
    return true;
  }

  /** Returns whether all keys of a session are known to be unchanged. */
  isUnchanged(watcher: Watcher, { watchedCount, watched }: Watched): boolean {
    if (watchedCount === 0) return true;
    const registration = this.#nodes.get(watcher.nodeId)?.sessions.get(watcher.watchId);
    const { keyspace, servingTerm } = this.#partition;
    return registration?.term === servingTerm && registration.keys.length === watchedCount
      ? registration.keys.every(
          ({ db, key, version }) => keyspace.watchedVersion(db, key) === version,
        )
      : watched.length === watchedCount && this.#isUnchangedInLog(watched);
  }

  /** Returns the keys that a session watches, if `isUnchanged` has returned true. */
  keysOf({ nodeId, watchId }: Watcher, { watched }: Watched): readonly Place[] {
    return watched.length > 0
      ? watched
      : (this.#nodes.get(nodeId)?.sessions.get(watchId)?.keys ?? []);
  }

  drop({ nodeId, watchId }: Watcher): void {
    const node = this.#nodes.get(nodeId);
    const registration = node?.sessions.get(watchId);
    if (node === undefined || registration === undefined) return;
    this.#release(node, registration);
    node.sessions.delete(watchId);
    if (node.sessions.size === 0) this.#nodes.delete(nodeId);
  }

  /** Ends the watches of a node whose sessions may be gone. */
  dropNode(nodeId: number): void {
    const node = this.#nodes.get(nodeId);
    if (node === undefined) return;
    for (const registration of node.sessions.values()) this.#release(node, registration);
    this.#nodes.delete(nodeId);
  }

  /** Ends all watches if this replica no longer leads. */
  tick(): void {
    if (this.#nodes.size === 0 || this.#partition.raft.isLeader) return;
    for (const nodeId of [...this.#nodes.keys()]) this.dropNode(nodeId);
  }

  /** Returns false if a key has changed, or if the log in memory doesn't reach back far enough. */
  #isUnchangedInLog(watched: readonly WatchStart[]): boolean {
    if (watched.length === 0) return true;
    const { keyspace, raft } = this.#partition;
    const firstIndex = Math.min(...watched.map(({ sinceIndex = 0 }) => sinceIndex));
    if (firstIndex === 0) return false;
    const entries = raft.findEntriesAfter(indexOf(firstIndex), limits.recheckedLogBytesMax);
    if (entries === undefined) return false;
    // Expires the leases that are due.
    for (const { db, key } of watched) keyspace.peek(db, key);
    if (changesAny(keyspace.effects, watched)) return false;
    return !entries.some(({ kind, index, payload }) => {
      const earlier = watched.filter(({ sinceIndex = 0 }) => sinceIndex < index);
      return kind === 'effects' && changesAny(decodeEffects(payload), earlier);
    });
  }

  #release(node: NodeWatches, { keys }: Registration): void {
    for (const { db, key } of keys) this.#partition.keyspace.unwatch(db, key);
    node.keyCount -= keys.length;
  }
}

function changesAny(effects: readonly Effect[], watched: readonly WatchStart[]): boolean {
  return effects.some((effect) => {
    if (effect.kind === 'flush') return watched.some(({ db }) => db === effect.db);
    if (!isKeyEffect(effect)) return false;
    const changed = keyOf(effect);
    return watched.some(({ db, key }) => db === changed.db && key === changed.key);
  });
}
