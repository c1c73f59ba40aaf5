import type { CommittedState } from '../keyspace/committed-state.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { NEVER } from '../keyspace/lease.ts';
import type { Partition } from '../partition/partition.ts';
import type { ControlMessage } from './control-message.ts';
import { findMember, type Member, memberDb } from './member-record.ts';

/** The `maxmemory` of one member. */
export interface MemberMemory {
  readonly nodeId: number;
  readonly bytesMax: number;
}

interface MemberMemoriesOptions {
  readonly nodeId: number;
  readonly meta: Partition;
  /** This node's own `maxmemory`, which CONFIG SET may change. */
  readonly ownBytesMax: () => number;
  /** Sends a request to the leader of partition 0. */
  readonly pass: (request: ControlMessage) => void;
  /** Called after a proposal. */
  readonly onProgress: () => void;
}

/**
 * Finds the smallest `maxmemory` of all members. Every member stores all data, so a leader must not
 * accept more than the smallest one can hold. Partition 0 stores the values, so that an unreachable
 * or restarting member still counts.
 */
export class MemberMemories {
  readonly #options: MemberMemoriesOptions;
  #smallest: MemberMemory;

  constructor(options: MemberMemoriesOptions) {
    this.#options = options;
    this.#smallest = this.#own;
  }

  /** The member with the smallest `maxmemory`. */
  get smallest(): MemberMemory {
    return this.#own.bytesMax <= this.#smallest.bytesMax ? this.#own : this.#smallest;
  }

  /**
   * Records this node's value if it has changed, and reads those of the other members. Called about
   * once a second.
   */
  check(members: readonly Member[]): void {
    const { meta, pass } = this.#options;
    const own = this.#own;
    const { committed } = meta.keyspace;
    const isMember = members.some(
      ({ nodeId, role }) => nodeId === own.nodeId && role !== 'removed',
    );
    if (isMember && findBytesMax(committed, own.nodeId) !== own.bytesMax) {
      if (meta.ready) this.record(own);
      else pass({ kind: 'maxmemory', ...own });
    }
    this.#smallest = own;
    for (const { nodeId, role } of members) {
      if (role === 'removed' || nodeId === own.nodeId) continue;
      const bytesMax = findBytesMax(committed, nodeId) ?? Infinity;
      if (bytesMax < this.#smallest.bytesMax) this.#smallest = { nodeId, bytesMax };
    }
  }

  /** Stores a member's value if this node leads partition 0. */
  record({ nodeId, bytesMax }: MemberMemory): void {
    const { meta, onProgress } = this.#options;
    const { keyspace } = meta;
    if (!meta.ready || findMember(keyspace, nodeId) === undefined) return;
    if (findBytesMax(keyspace, nodeId) === bytesMax) return;
    keyspace.put(memberDb, keyOf(nodeId), `${bytesMax}`, NEVER);
    onProgress();
  }

  get #own(): MemberMemory {
    const { nodeId, ownBytesMax } = this.#options;
    return { nodeId, bytesMax: ownBytesMax() };
  }
}

function findBytesMax(
  state: Pick<CommittedState | Keyspace, 'find'>,
  nodeId: number,
): number | undefined {
  const value = state.find(memberDb, keyOf(nodeId))?.value;
  return value === undefined ? undefined : Number(value);
}

function keyOf(nodeId: number): string {
  return `maxmemory:${nodeId}`;
}
