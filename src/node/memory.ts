import { totalmem } from 'node:os';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import type { MemberMemory } from '../cluster/member-memory.ts';
import type { GrowthLimit } from '../keyspace/reserve.ts';
import type { Partition } from '../partition/partition.ts';

/** The memory that `maxmemory` limits. */
export interface MemoryStatus {
  /** The total: data, log entries in memory, and client connections. */
  readonly usedBytes: number;
  /** The part used by leases and scripts, and by old versions that a checkpoint is due for. */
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
  /** See `usableHeapBytes` and `heapFraction`. */
  readonly heapBytesMax: number;
  readonly log: Log;
}

/** The memory used and allowed on a member; `nodeId` is 0 for this node. */
interface Usage extends MemberMemory {
  readonly usedBytes: number;
}

/** The fraction of the machine's memory for data. Installing a snapshot needs a second copy. */
const defaultFraction = 0.4;

/**
 * The fraction of `maxmemory` reserved for locks once other writes are rejected. With a `maxmemory`
 * of 1 GiB, it holds 200,000 locks.
 */
const reserveFraction = 1 / 16;

const reserveBytesMin = 1024 * 1024;

/**
 * The fraction of V8's heap for long values. V8 aborts the process when its heap is full, and
 * installing a snapshot needs room for a second copy.
 */
const heapFraction = 0.4;

/** What the process needs on the heap without data: code, buffers and the work of one turn. */
const heapBaseBytes = 32 * 1024 * 1024;

/**
 * Old versions of collections are kept until the next checkpoint. Above this fraction of the limit,
 * that checkpoint is due, and the rest counts as data. So only memory that is about to be freed can
 * cause `OOM`.
 */
const retainedFraction = 1 / 16;

/**
 * Renewals replace elements, so they are allowed above the limit. They are refused only once the
 * old versions that count take this fraction of the heap's limit: checkpoints can't keep up then.
 */
const updateFraction = 1 / 2;

/**
 * Young leases are objects (`LeaseRows`), which take about this much more than `maxmemory` counts.
 * They may take this fraction of it, or of the heap's limit if that is less.
 */
const bytesPerObject = 300;
const objectFraction = 1 / 8;

/** Memory counts as available again below this fraction of `maxmemory`. */
const roomyFraction = 0.95;

/** Returns the default `maxmemory` for this machine or container. */
export function defaultMemoryBytesMax(): number {
  const ofContainer = process.constrainedMemory() || Infinity;
  return Math.floor(Math.min(totalmem(), ofContainer) * defaultFraction);
}

/**
 * Returns the size of V8's heap that data can use. V8 reports its limit including the young
 * generation, which holds no lasting data, and is a large part of a small heap.
 */
export function usableHeapBytes(
  flags: string = `${process.env.NODE_OPTIONS} ${process.execArgv.join(' ')}`,
): number {
  const megabytes = [...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1];
  const oldBytes = Number(megabytes) * 1024 * 1024 || Infinity;
  const bytes = Math.min(oldBytes, getHeapStatistics().heap_size_limit);
  return Math.max(bytes - heapBaseBytes, bytes / 4);
}

/**
 * Makes V8 collect garbage once the heap has grown by half. On a machine with much memory, it would
 * wait until the heap is four times as large as its live objects.
 *
 * V8 ignores a size for the young generation once it runs, so the launcher and `deploy` pass
 * `--max-semi-space-size` to Node.js. `process.execve` could add that flag here, but it closes
 * inherited files, such as a secret that is passed as `/dev/fd/3`.
 */
export function limitHeapGrowth(): void {
  // Bun, in which `startServer` also runs nodes, has no V8.
  if (process.versions.bun !== undefined) return;
  setFlagsFromString('--heap-growing-percent=50');
}

/**
 * Applies `maxmemory`. Measures memory use every tick and tells the partitions how much they may
 * grow until the next tick, so that a command only has to compare two numbers.
 */
export class Memory {
  readonly #options: MemoryOptions;
  #isFull = false;
  #retainsTooMuch = false;

  constructor(options: MemoryOptions) {
    this.#options = options;
  }

  get status(): MemoryStatus {
    const { partitions, smallest } = this.#options;
    const oldBytes = this.#countOldBytes();
    const dataBytes = oldBytes + sum(partitions, ({ keyspace }) => keyspace.byteCount);
    const logBytes = sum(partitions, ({ raft }) => raft.logBytes);
    const connectionBytes = this.#options.connectionBytes();
    const usedBytes = dataBytes + logBytes + connectionBytes;
    return {
      usedBytes,
      dataBytes,
      connectionBytes,
      clusterBytesMax: smallest().bytesMax,
      heapBytes: oldBytes + sum(partitions, ({ keyspace }) => keyspace.committed.longLeaseBytes),
      heapBytesMax: Math.floor(this.#options.heapBytesMax * heapFraction),
    };
  }

  /** Returns the partition whose checkpoint frees the most memory, if that makes one due. */
  findRetaining(): Partition | undefined {
    if (!this.#retainsTooMuch) return undefined;
    const { partitions } = this.#options;
    const bytes = partitions.map(({ keyspace }) => keyspace.committed.retainedBytes);
    this.#retainsTooMuch = false;
    return partitions[bytes.indexOf(Math.max(...bytes))];
  }

  /** Called every tick. */
  update(): void {
    const { partitions } = this.#options;
    const { status } = this;
    const { dataBytes, clusterBytesMax, heapBytes, heapBytesMax } = status;
    const usage = this.#tightestUsage(status);
    const bytes = Math.min(usage.bytesMax - usage.usedBytes, heapBytesMax - heapBytes);
    const isOfHeap = bytes < usage.bytesMax - usage.usedBytes;
    const reserveBytes = Math.max(clusterBytesMax * reserveFraction, reserveBytesMin);
    const lockBytes = clusterBytesMax + reserveBytes - dataBytes;
    const oldBytes = this.#countOldBytes();
    const limit = {
      bytes,
      lockBytes,
      isOfHeap,
      refusesUpdates: oldBytes > heapBytesMax * updateFraction,
    };
    this.#retainsTooMuch = oldBytes > 0;
    // Partition 0 is exempt, because the cluster needs its data to run.
    const objectBytes = Math.min(clusterBytesMax, heapBytesMax) * objectFraction;
    const objectCount = Math.min(limits.leaseObjectCountMax, objectBytes / bytesPerObject);
    for (const { id, keyspace } of partitions) {
      if (id === 0) continue;
      keyspace.setGrowthLimit(limit);
      keyspace.committed.objectCountMax = objectCount / (partitions.length - 1);
    }
    this.#report(limit, usage, status);
  }

  /** Returns the memory of old versions that counts as data; see `retainedFraction`. */
  #countOldBytes(): number {
    const { partitions, smallest, heapBytesMax } = this.#options;
    const bytes = sum(
      partitions,
      ({ keyspace: { committed } }) => committed.retainedBytes + committed.frozenBytes,
    );
    const bytesMax = Math.min(smallest().bytesMax, heapBytesMax * heapFraction);
    return Math.max(0, bytes - Math.floor(bytesMax * retainedFraction));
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
    const isRoomy =
      usedBytes <= bytesMax * roomyFraction && heapBytes <= heapBytesMax * roomyFraction;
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
