import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { Partition } from '../partition/partition.ts';

/** A session on any node. */
export interface Watcher {
  readonly nodeId: number;
  readonly sessionId: number;
}

interface WatchedKey {
  readonly db: number;
  readonly key: ByteString;
  readonly version: number;
}

interface Registration {
  readonly term: number;
  readonly keys: WatchedKey[];
}

/** The watches of one node's sessions. */
interface NodeWatches {
  readonly sessions: Map<number, Registration>;
  keyCount: number;
}

/**
 * The keys in one partition that its leader watches for sessions on all nodes (WATCH). A watch is
 * valid only in the term in which it started, because a new leader doesn't know about earlier
 * changes.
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
   * Watches keys until `take` or `drop`. Returns false if the sessions of another node watch too
   * many keys. `watchedKeyCountMax` and `maxmemory-clients` limit this node's own sessions.
   */
  add({ nodeId, sessionId }: Watcher, db: number, keys: readonly ByteString[]): boolean {
    const { keyspace, servingTerm } = this.#partition;
    const node: NodeWatches = this.#nodes.get(nodeId) ?? { sessions: new Map(), keyCount: 0 };
    const isFull = node.keyCount + keys.length > limits.forwardedWatchCountMax;
    if (isFull && nodeId !== this.#ownNodeId) return false;
    this.#nodes.set(nodeId, node);
    let registration = node.sessions.get(sessionId);
    if (registration !== undefined && registration.term !== servingTerm) {
      this.#release(node, registration);
      registration = undefined;
    }
    registration ??= { term: servingTerm, keys: [] };
    node.sessions.set(sessionId, registration);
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

  /**
   * Ends the watches of a session.
   *
   * @returns whether it watched exactly `count` keys, all in this term, and none has changed
   */
  take(watcher: Watcher, count: number): boolean {
    const registration = this.#nodes.get(watcher.nodeId)?.sessions.get(watcher.sessionId);
    if (registration === undefined) return count === 0;
    const { keyspace, servingTerm } = this.#partition;
    const unchanged =
      registration.term === servingTerm &&
      registration.keys.length === count &&
      registration.keys.every(({ db, key, version }) => {
        return keyspace.watchedVersion(db, key) === version;
      });
    this.drop(watcher);
    return unchanged || count === 0;
  }

  drop({ nodeId, sessionId }: Watcher): void {
    const node = this.#nodes.get(nodeId);
    const registration = node?.sessions.get(sessionId);
    if (node === undefined || registration === undefined) return;
    this.#release(node, registration);
    node.sessions.delete(sessionId);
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

  #release(node: NodeWatches, { keys }: Registration): void {
    for (const { db, key } of keys) this.#partition.keyspace.unwatch(db, key);
    node.keyCount -= keys.length;
  }
}
