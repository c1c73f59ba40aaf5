import { limits } from '../base/limits.ts';
import type { Partition } from '../partition/partition.ts';
import type { PeerHello } from '../transport/handshake.ts';
import type { Member } from './member-record.ts';
import { peersToDial } from './membership.ts';

/** The part of `ClusterDependencies` that concerns addresses. */
export interface AddressBookOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
  /** The stored `host:port` of each node, including this one. */
  readonly peers: ReadonlyMap<number, string>;
  /** Called when the peers or their addresses have changed. */
  readonly onPeers: (peers: ReadonlyMap<number, string>) => void;
}

/** A node that has connected to this one, as described by its hello. */
interface Caller {
  readonly address: string;
  readonly incarnation: number;
}

/** Decides which nodes this node dials, and at which addresses. */
export class AddressBook {
  readonly #options: AddressBookOptions;
  /** Unknown nodes that have connected to this one. */
  readonly #callers = new Map<number, Caller>();
  /** The last log index of partition 0 when this process started. */
  readonly #startIndex: number;
  #peers: ReadonlyMap<number, string>;

  constructor(options: AddressBookOptions) {
    this.#options = options;
    this.#peers = options.peers;
    this.#startIndex = options.partitions[0]?.raft.lastIndex ?? 0;
  }

  get peers(): ReadonlyMap<number, string> {
    return this.#peers;
  }

  /**
   * Remembers a node that has connected to this one. Its record may be missing here because this
   * node was down or has just joined. If the caller is a leader, this node can reply to it only
   * after connecting back.
   */
  addCaller({ nodeId, incarnation, peers, waiting }: PeerHello): void {
    const own = peers.find((peer) => peer.nodeId === nodeId);
    const isKnown = this.#peers.has(nodeId) && !this.#callers.has(nodeId);
    if (waiting !== undefined || own === undefined || isKnown) return;
    if (this.#callers.size >= limits.peerCountMax && !this.#callers.has(nodeId)) return;
    this.#callers.set(nodeId, { address: own.address, incarnation });
  }

  /** Follows the member record. Called about once a second. */
  update(members: readonly Member[]): void {
    const { partitions } = this.#options;
    // Until the log from before the restart is applied, the record is older than the known peers.
    const isBehind = members.length === 0 || (partitions[0]?.appliedIndex ?? 0) < this.#startIndex;
    const callers = this.#callersToDial(members);
    const known = new Map([...this.#peers].filter(([nodeId]) => !this.#callers.has(nodeId)));
    const peers = peersToDial({ members, known, callers, partitions, isBehind });
    const same =
      peers.size === this.#peers.size &&
      [...peers].every(([nodeId, address]) => this.#peers.get(nodeId) === address);
    if (same) return;
    this.#peers = peers;
    this.#options.onPeers(peers);
  }

  /**
   * Returns the addresses of callers that are missing from the member record, or whose incarnation
   * is newer than the recorded one.
   */
  #callersToDial(members: readonly Member[]): ReadonlyMap<number, string> {
    for (const { nodeId, incarnation } of members) {
      const caller = this.#callers.get(nodeId);
      // An outdated record may list a node as removed although it has been added again.
      if (caller !== undefined && caller.incarnation <= incarnation) this.#callers.delete(nodeId);
    }
    return new Map([...this.#callers].map(([nodeId, { address }]) => [nodeId, address]));
  }
}
