import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA } from '../raft/types.ts';
import type { PeerHello, Refusal } from '../transport/handshake.ts';
import type { Member } from './member-record.ts';
import { peersToDial } from './membership.ts';
import { recordMove, refusalDuringMove } from './move.ts';

/** The part of `ClusterDependencies` that concerns addresses. */
export interface AddressBookOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
  /** The stored `host:port` of each node, including this one. */
  readonly peers: ReadonlyMap<number, string>;
  /** Whether `peers` are those of a move, and not the stored ones; see `move.ts`. */
  readonly isMoving?: boolean | undefined;
  /** Called when the peers or their addresses have changed, and must be stored. */
  readonly onPeers: (peers: ReadonlyMap<number, string>) => void;
  readonly log: Log;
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
  #isMoving: boolean;
  #hasWarned = false;

  constructor(options: AddressBookOptions) {
    this.#options = options;
    this.#peers = options.peers;
    this.#isMoving = options.isMoving === true;
    this.#startIndex = options.partitions[0]?.raft.lastIndex ?? 0;
  }

  get peers(): ReadonlyMap<number, string> {
    return this.#peers;
  }

  /** Returns why this node must not connect to a peer, whatever the member record says. */
  refusalOf(hello: PeerHello, self: PeerHello): Refusal | undefined {
    const isOwnCluster = hello.clusterId === self.clusterId || hello.clusterId === '';
    return this.#isMoving && isOwnCluster ? refusalDuringMove(hello, self) : undefined;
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
    const isBehind = this.#isBehind(members);
    if (this.#isMoving) return isBehind ? undefined : this.#continueMove(members);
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
   * Whether the record may be older than the known peers: the log from before the restart isn't
   * applied yet, or this node is still copying entries. An address from such a record could cut it
   * off from the leader for good.
   */
  #isBehind(members: readonly Member[]): boolean {
    const [meta] = this.#options.partitions;
    if (meta === undefined || members.length === 0) return true;
    const { firstReportedCommitIndex: reported, leader } = meta.raft;
    if (reported === undefined && leader === NO_REPLICA) return true;
    return meta.appliedIndex < Math.max(this.#startIndex, reported ?? 0);
  }

  #continueMove(members: readonly Member[]): void {
    const { partitions, onPeers, log } = this.#options;
    const [meta] = partitions;
    const peers = this.#peers;
    const current = members.filter(({ role }) => role !== 'removed');
    if (current.every(({ nodeId, address }) => (peers.get(nodeId) ?? address) === address)) {
      this.#isMoving = false;
      log('the cluster has moved; storing the addresses in --peers', {});
      return onPeers(peers);
    }
    // The folder didn't store this member yet. The record would lead back to its old address.
    const unlisted = current.find(({ nodeId }) => !peers.has(nodeId));
    if (unlisted === undefined) {
      if (meta?.ready === true) recordMove(meta.keyspace, members, peers);
    } else if (!this.#hasWarned) {
      this.#hasWarned = true;
      const what = `the move can't be completed: node ${unlisted.nodeId} is a member`;
      log(`${what}; add it to --peers on all nodes, and restart them`, {}, 'warn');
    }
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
