import { totalmem } from 'node:os';
import type { MemberMemory } from '../cluster/member-memory.ts';
import type { GrowthLimit } from '../keyspace/reserve.ts';
import type { Partition } from '../partition/partition.ts';

/** The memory that `maxmemory` limits. */
export interface MemoryStatus {
  /** The total: data, log entries in memory, and client connections. */
  readonly usedBytes: number;
  /** The part used by leases and scripts. */
  readonly dataBytes: number;
  /** The part used by client connections, mainly buffers. */
  readonly connectionBytes: number;
  /** The smallest `maxmemory` of all members, which applies to the whole cluster. */
  readonly clusterBytesMax: number;
  /** The part of `dataBytes` that is on V8's heap: long values and large collections. */
  readonly heapBytes: number;
  /** The limit for `heapBytes` on this node. */
  readonly heapBytesMax: number;
}

/**
 * Returns the `usedBytes` at which writes are refused if all kinds of data grow in proportion:
 * `maxmemory`, or less if the heap is full first.
 */
export function effectiveBytesMax(status: MemoryStatus): number {
  const { usedBytes, clusterBytesMax, heapBytes, heapBytesMax } = status;
  if (heapBytes === 0) return clusterBytesMax;
  return Math.min(clusterBytesMax, Math.floor((usedBytes / heapBytes) * heapBytesMax));
}

interface MemoryOptions {
  readonly partitions: readonly Partition[];
  /** The member with the smallest `maxmemory`. */
  readonly smallest: () => MemberMemory;
  /** This node's own `maxmemory`. */
  readonly ownBytesMax: () => number;
  readonly connectionBytes: () => number;
  /** V8's heap limit, in bytes; see `heapShare`. */
  readonly heapBytesMax: number;
  readonly log: (message: string, details: object, level?: 'info' | 'warn') => void;
}

/** The memory used and allowed on a member; `nodeId` is 0 for this node. */
interface Usage extends MemberMemory {
  readonly usedBytes: number;
}

/** The fraction of the machine's memory for data. Installing a snapshot needs a second copy. */
const defaultShare = 0.4;

/**
 * The fraction of `maxmemory` reserved for locks once other writes are rejected. With a `maxmemory`
 * of 1 GiB, it holds 200,000 locks.
 */
const reserveShare = 1 / 16;

const reserveBytesMin = 1024 * 1024;

/**
 * The fraction of V8's heap for long values. V8 aborts the process when its heap is full, and
 * installing a snapshot needs room for a second copy.
 */
const heapShare = 0.4;

/** Memory counts as available again below this fraction of `maxmemory`. */
const roomyShare = 0.95;

/** Returns the default `maxmemory` for this machine or container. */
export function defaultMemoryBytesMax(): number {
  const ofContainer = process.constrainedMemory() || Infinity;
  return Math.floor(Math.min(totalmem(), ofContainer) * defaultShare);
}

/**
 * Applies `maxmemory`. Measures memory use every tick and tells the partitions how much they may
 * grow until the next tick, so that a command only has to compare two numbers.
 */
export class Memory {
  readonly #options: MemoryOptions;
  #isFull = false;

  constructor(options: MemoryOptions) {
    this.#options = options;
  }

  get status(): MemoryStatus {
    const { partitions, smallest } = this.#options;
    const dataBytes = sum(partitions, ({ keyspace }) => keyspace.byteCount);
    const logBytes = sum(partitions, ({ raft }) => raft.logBytes);
    const connectionBytes = this.#options.connectionBytes();
    const usedBytes = dataBytes + logBytes + connectionBytes;
    return {
      usedBytes,
      dataBytes,
      connectionBytes,
      clusterBytesMax: smallest().bytesMax,
      heapBytes: sum(partitions, ({ keyspace }) => keyspace.committed.longLeaseBytes),
      heapBytesMax: Math.floor(this.#options.heapBytesMax * heapShare),
    };
  }

  /** Called every tick. */
  update(): void {
    const { partitions } = this.#options;
    const { status } = this;
    const { dataBytes, clusterBytesMax, heapBytes, heapBytesMax } = status;
    const usage = this.#tightestUsage(status);
    const bytes = Math.min(usage.bytesMax - usage.usedBytes, heapBytesMax - heapBytes);
    const isOfHeap = bytes < usage.bytesMax - usage.usedBytes;
    const reserveBytes = Math.max(clusterBytesMax * reserveShare, reserveBytesMin);
    const lockBytes = clusterBytesMax + reserveBytes - dataBytes;
    // Partition 0 is exempt, because the cluster needs its data to run.
    for (const { id, keyspace } of partitions)
      if (id > 0) keyspace.setGrowthLimit({ bytes, lockBytes, isOfHeap });
    this.#report({ bytes, lockBytes, isOfHeap }, usage, status);
  }

  /**
   * Returns the memory usage that is closest to its limit. Every member stores the data and the
   * log, so the smallest `maxmemory` limits them. Connections exist only on this node and count
   * only towards its own limit.
   */
  #tightestUsage({ usedBytes, connectionBytes }: MemoryStatus): Usage {
    const { smallest, ownBytesMax } = this.#options;
    const own = { nodeId: 0, bytesMax: ownBytesMax(), usedBytes };
    const shared = { ...smallest(), usedBytes: usedBytes - connectionBytes };
    return own.bytesMax - own.usedBytes < shared.bytesMax - shared.usedBytes ? own : shared;
  }

  #report(limit: GrowthLimit, usage: Usage, { heapBytes, heapBytesMax }: MemoryStatus): void {
    const { nodeId, bytesMax, usedBytes } = usage;
    const isFull = limit.bytes < 0;
    const isRoomy = usedBytes <= bytesMax * roomyShare && heapBytes <= heapBytesMax * roomyShare;
    if (isFull === this.#isFull || (!isFull && !isRoomy)) return;
    this.#isFull = isFull;
    const details = limit.isOfHeap
      ? { heapBytes, heapBytesMax }
      : { usedBytes, maxmemory: bytesMax, ...(nodeId > 0 && { ofNode: nodeId }) };
    if (isFull) {
      const message = 'memory is full: refusing commands that add data, except for locks';
      const cause = "; long values fill their share of V8's heap, raise --max-old-space-size";
      this.#options.log(limit.isOfHeap ? message + cause : message, details, 'warn');
    } else {
      this.#options.log('memory is available again: accepting all commands', details);
    }
  }
}

function sum(partitions: readonly Partition[], bytesOf: (partition: Partition) => number): number {
  return partitions.reduce((total, partition) => total + bytesOf(partition), 0);
}
