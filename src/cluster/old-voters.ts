import type { Partition } from '../partition/partition.ts';
import { nodeOf } from '../raft/types.ts';
import type { LogEnd } from './acceptance.ts';

/*
 * A lease is on a majority of the voters, so it is lost only if a majority has old data: copies of
 * their folders, or none after a start-over. Those nodes say so when they connect, and every node
 * counts them. The leader of each partition then begins a recovery period.
 *
 * The count ends once too many connected voters have current data for the others to be a majority.
 * So an operator can move the folders to other disks one node at a time.
 */

export interface OldVotersOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
}

/** Calls for a recovery period while a majority of the voters has started with old data. */
export class OldVoters {
  readonly #partitions: readonly Partition[];
  /** The nodes that have reported since their link came up. */
  readonly #reported = new Set<number>();
  /** The nodes with old data, and the tokens of their leaps. */
  readonly #leaps = new Map<number, number>();

  constructor({ nodeId, partitions }: OldVotersOptions) {
    this.#partitions = partitions.slice(1);
    this.#reported.add(nodeId);
  }

  report(nodeId: number, ends: readonly LogEnd[]): void {
    const leapToken = ends.find(({ hasLostLeases }) => hasLostLeases)?.copyToken;
    this.#reported.add(nodeId);
    if (leapToken !== undefined) this.#leaps.set(nodeId, leapToken);
    this.count();
  }

  /** The node may come back with other data. */
  linkDown(nodeId: number): void {
    this.#reported.delete(nodeId);
  }

  /** Called every tick, because the voters can change. Must be called during a turn. */
  count(): void {
    if (this.#leaps.size === 0) return;
    const areSettled = this.#partitions.map((partition) => this.#countIn(partition));
    if (!areSettled.includes(false)) this.#leaps.clear();
  }

  /** Returns whether the partition has begun its period, or certainly needs none. */
  #countIn(partition: Partition): boolean {
    const voters = partition.raft.configuration.voters.map(nodeOf);
    const tokens = voters.flatMap((nodeId) => this.#leaps.get(nodeId) ?? []);
    if (2 * tokens.length > voters.length) {
      // The leader may have counted another majority, but the two have a node in common.
      const afterToken = Math.min(...tokens);
      partition.callForRecovery(afterToken);
      return partition.policies.recovery.hasBegun(partition.keyspace, afterToken);
    }
    partition.callForRecovery(undefined);
    const current = voters.filter((id) => this.#reported.has(id) && !this.#leaps.has(id));
    return 2 * current.length >= voters.length;
  }
}
