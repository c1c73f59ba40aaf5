import { timing } from '../base/timing.ts';
import {
  type ClusterGroup,
  hasNoData,
  noDataText,
  redundancyOf,
} from '../commands/server/cluster-view.ts';
import type { Partition } from '../partition/partition.ts';
import { NO_REPLICA, nodeOf } from '../raft/types.ts';
import type { PeerHello } from '../transport/handshake.ts';
import type { LinkDirection, LogLevel } from '../transport/types.ts';

interface ContactsOptions {
  /** The monotonic time in whole milliseconds. */
  readonly monotonicMs: () => number;
  /** The monotonic time of the last message from a node; undefined if there was none. */
  readonly lastHeardMs: (nodeId: number) => number | undefined;
}

/** Tracks the connections to peers: their last hello, and whether they are reachable. */
export class Contacts {
  readonly #options: ContactsOptions;
  readonly #hellos = new Map<number, PeerHello>();
  readonly #reachableSinceMs = new Map<number, number>();

  constructor(options: ContactsOptions) {
    this.#options = options;
  }

  /** Returns the last hello received from a peer. */
  helloOf(nodeId: number): PeerHello | undefined {
    return this.#hellos.get(nodeId);
  }

  linkUp(hello: PeerHello): void {
    this.#hellos.set(hello.nodeId, hello);
    this.#reachableSinceMs.set(hello.nodeId, this.#options.monotonicMs());
  }

  /**
   * Handles a lost connection. If only the incoming one is lost, this node can still send to the
   * peer, but the peer must stay reachable for a while before it counts as steady again.
   */
  linkDown(nodeId: number, direction: LinkDirection): void {
    if (direction === 'dialled') this.#reachableSinceMs.delete(nodeId);
    else if (this.isLinked(nodeId)) {
      this.#reachableSinceMs.set(nodeId, this.#options.monotonicMs());
    }
  }

  /** Whether this node has an outgoing connection to the peer. */
  isLinked(nodeId: number): boolean {
    return this.#reachableSinceMs.has(nodeId);
  }

  /** Whether the node has sent nothing for so long that it may be down. */
  isSilent(nodeId: number): boolean {
    const heardMs = this.#options.lastHeardMs(nodeId);
    return heardMs === undefined || this.#options.monotonicMs() - heardMs > timing.silentMs;
  }

  /** Whether the node has been reachable for some time. */
  isSteady(nodeId: number, msMin: number = timing.steadyMs): boolean {
    const sinceMs = this.#reachableSinceMs.get(nodeId);
    if (sinceMs === undefined || this.isSilent(nodeId)) return false;
    return this.#options.monotonicMs() - sinceMs >= msMin;
  }
}

/** Longer than a restart takes, so that restarting a node causes no warnings on the others. */
const checksUntilDegraded = 5;

/**
 * Logs which partitions this node leads, which have no leader, and which voters are unreachable.
 * Logs one line for all partitions, and only when something changes.
 */
export class HealthLog {
  readonly #log: (message: string, details: object, level?: LogLevel) => void;
  #led = '';
  #leaderless = '';
  #seenLeaderless = '';
  #unreachable = '';
  #seenUnreachable = '';
  #unreachableChecks = 0;

  constructor(log: (message: string, details: object, level?: LogLevel) => void) {
    this.#log = log;
  }

  /** Called about once a second. */
  check(partitions: readonly Partition[], groups: readonly ClusterGroup[]): void {
    const led = rangesOf(partitions.filter(({ ready }) => ready));
    if (led !== this.#led) {
      this.#led = led;
      this.#log('this node leads partitions', { partitions: led === '' ? 'none' : led });
    }
    this.#checkLeaders(partitions, groups);
    this.#checkVoters(groups);
  }

  #checkLeaders(partitions: readonly Partition[], groups: readonly ClusterGroup[]): void {
    const leaderless = rangesOf(partitions.filter(({ raft }) => raft.leader === NO_REPLICA));
    // Every leader change leaves a partition without a leader for a moment, so check twice.
    const lasts = leaderless === this.#seenLeaderless;
    this.#seenLeaderless = leaderless;
    if (!lasts || leaderless === this.#leaderless) return;
    this.#leaderless = leaderless;
    if (leaderless === '') return this.#log('every partition has a leader again', {});
    const self = partitions[0]?.raft.self ?? NO_REPLICA;
    const reason = hasNoData(groups) ? noDataText(nodeOf(self)) : 'partitions have no leader';
    this.#log(reason, { partitions: leaderless }, 'warn');
  }

  #checkVoters(groups: readonly ClusterGroup[]): void {
    const nodeIds = new Set(groups.flatMap(({ unreachable }) => unreachable));
    const unreachable = [...nodeIds].sort((left, right) => left - right).join(',');
    this.#unreachableChecks =
      unreachable === this.#seenUnreachable ? this.#unreachableChecks + 1 : 1;
    this.#seenUnreachable = unreachable;
    if (unreachable === this.#unreachable) return;
    if (unreachable !== '' && this.#unreachableChecks < checksUntilDegraded) return;
    this.#unreachable = unreachable;
    if (unreachable === '') return this.#log('all voters are reachable again', {});
    const { voterCount, reachableCount } = redundancyOf(groups);
    const state = `degraded: ${reachableCount} of ${voterCount} voters reachable`;
    // Without a majority, no other node can join.
    const advice =
      2 * reachableCount > voterCount
        ? 'restart or replace the unreachable nodes'
        : 'restart the unreachable nodes; if they are lost for good, see docs/operate/recover.md';
    this.#log(`${state}; ${advice}`, { unreachable }, 'warn');
  }
}

/** Formats partition ids, given in ascending order, as ranges: `0,2-5`. */
function rangesOf(partitions: readonly Partition[]): string {
  const ranges: { readonly first: number; last: number }[] = [];
  for (const { id } of partitions) {
    const range = ranges.at(-1);
    if (range !== undefined && range.last === id - 1) range.last = id;
    else ranges.push({ first: id, last: id });
  }
  return ranges.map(({ first, last }) => (first === last ? first : `${first}-${last}`)).join(',');
}
