import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { checkpointVersions, checkVersion } from '../base/versions.ts';
import { takeCheckpoint } from '../keyspace/checkpoint.ts';
import type { Partition } from '../partition/partition.ts';
import { decodeConfiguration, encodeConfiguration } from '../raft/configuration.ts';
import type { Configuration, Index } from '../raft/types.ts';
import type { Store } from '../store/store.ts';
import type { Checkpoint } from '../store/types.ts';

export type CheckpointStore = Pick<
  Store,
  'checkpoint' | 'logBytesSinceCheckpoint' | 'segmentCount' | 'pinningPartitions'
>;

interface CheckpointerOptions {
  /** Returns the lowest index among the partition's snapshots in flight. */
  readonly streamedIndex?: (partition: number) => Index | undefined;
  /** `maxmemory`. It also covers the in-memory log, which only checkpoints can shorten. */
  readonly memoryBytesMax?: () => number;
  /** Returns a partition that needs a checkpoint to free the old versions of its collections. */
  readonly findRetaining?: () => Partition | undefined;
}

/** The fraction of `maxmemory` that the log may use before a checkpoint is due. */
const logFraction = 1 / 16;

/** Limits the log that a restart has to replay. */
const logFactorMax = 4;

/** A cluster's log grows to this multiple of its data (thesis 5.1.2), within the limits. */
const expansionFactor = 2;
const logFactorMin = 1 / 8;

/**
 * Writes checkpoints, one at a time. A partition needs one if its log has grown long, if many of
 * its keys have changed, or if memory or the oldest log segment can't be freed without one.
 */
export class Checkpointer {
  readonly #store: CheckpointStore;
  readonly #partitions: readonly Partition[];
  #running: Promise<void> | undefined;
  readonly #options: CheckpointerOptions;
  readonly #lastIndexes = new Map<number, Index>();
  #count = 0;
  #isStopped = false;
  /** Continues the running checkpoint, if it waits for the log or its digest. */
  #retry: (() => void) | undefined;
  #isDigesting = false;

  constructor(
    store: CheckpointStore,
    partitions: readonly Partition[],
    options: CheckpointerOptions = {},
  ) {
    this.#store = store;
    this.#partitions = partitions;
    this.#options = options;
  }

  /** The number of checkpoints written since the start. */
  get count(): number {
    return this.#count;
  }

  /**
   * Starts a checkpoint if one is due and none is running. Called after every turn. Returns whether
   * it has work for the next turn.
   */
  maybeBegin(): boolean {
    this.#retry?.();
    if (this.#running === undefined) {
      const partition = this.#findDue() ?? this.#findPinning();
      if (partition !== undefined) void this.#begin(partition);
    }
    return this.#retry !== undefined && this.#isDigesting;
  }

  /** Writes a checkpoint of everything that the partition has applied, unless it is stopped. */
  async write(partition: Partition): Promise<void> {
    while (this.#running !== undefined) await this.#running;
    if (this.#isStopped) return;
    if (this.#hasMoved(partition) && isComplete(partition)) await this.#begin(partition);
  }

  /** Resolves when no checkpoint is running. */
  async idle(): Promise<void> {
    await this.#running;
  }

  /** Abandons the running checkpoint. The log still has its changes. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#retry?.();
    await this.idle();
  }

  #begin(partition: Partition): Promise<void> {
    assert(!this.#isStopped, 'no checkpoint follows an abandoned one');
    this.#running = this.#write(partition).finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  #findDue(): Partition | undefined {
    const retaining = this.#options.findRetaining?.();
    return this.#partitions.find((partition) => {
      const isDue =
        partition === retaining ||
        partition.keyspace.committed.changedRowCount >= limits.checkpointRowCount ||
        this.#hasLongLog(partition);
      return isDue && this.#hasMoved(partition) && isComplete(partition);
    });
  }

  /**
   * A checkpoint drops the entries up to the previous one. If a follower still needs them, the log
   * grows to its full limit first, because a snapshot lacks their messages, receipts and history.
   */
  #hasLongLog(partition: Partition): boolean {
    const bytes = this.#store.logBytesSinceCheckpoint(partition.id);
    if (bytes < this.#dueLogBytes(partition, logFactorMin)) return false;
    const previous = this.#lastIndexes.get(partition.id);
    if (previous === undefined || !partition.hasFollowerBefore(previous)) return true;
    return bytes >= this.#dueLogBytes(partition, 1);
  }

  /**
   * Divides the limit among the data partitions, so that their number doesn't increase the total.
   * The more rows a checkpoint would write, the more log it has to save, because most of them
   * change again soon. A cluster keeps its log in memory, so it never exceeds the limit. With
   * little data it stays below, because checkpoints are cheap then.
   */
  #dueLogBytes({ isOnlyReplica, keyspace }: Partition, factorMin: number): number {
    const batchCount = Math.floor(keyspace.committed.changedRowCount / limits.batchRowCount);
    // The log of partition 0 is short.
    const dataCount = Math.max(1, this.#partitions.length - 1);
    const expandedBytes = expansionFactor * keyspace.byteCount * dataCount;
    const factor = isOnlyReplica
      ? Math.min(1 + batchCount, logFactorMax)
      : Math.min(Math.max(expandedBytes / limits.checkpointLogBytes, factorMin), 1);
    const memoryBytesMax = this.#options.memoryBytesMax?.() ?? Infinity;
    const bytes = Math.min(factor * limits.checkpointLogBytes, memoryBytesMax * logFraction);
    return Math.max(limits.checkpointLogBytesMin, bytes / dataCount);
  }

  /** Finds a partition that needs a checkpoint before the oldest log segment can be deleted. */
  #findPinning(): Partition | undefined {
    if (this.#store.segmentCount <= segmentCountKept) return undefined;
    const [id] = this.#store.pinningPartitions;
    const partition = id === undefined ? undefined : this.#partitions[id];
    if (partition === undefined || !this.#hasMoved(partition)) return undefined;
    return isComplete(partition) ? partition : undefined;
  }

  /**
   * Whether the partition has applied entries since its last checkpoint. If not, another checkpoint
   * would free nothing.
   */
  #hasMoved({ id, appliedIndex }: Partition): boolean {
    return appliedIndex !== this.#lastIndexes.get(id);
  }

  async #write(partition: Partition): Promise<void> {
    try {
      const { id, raft, appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = partition;
      const taken = takeCheckpoint(partition.keyspace.committed);
      const { changes, isObsolete } = taken;
      const configuration = raft.configurationAt(index);
      const place = { partition: id, index, term, timeMs };
      const isCancelled = (): boolean => this.#isStopped;
      await this.#storeWhenReady(partition, () => {
        this.#isDigesting = !taken.prepare();
        // A leader may have applied entries that its own log still lacks. The log must come first.
        if (this.#isDigesting || raft.durableIndex < index) return undefined;
        const meta = encodeCheckpointMeta({ configuration, keyspace: taken.meta });
        return { ...place, meta, changes, isObsolete, isCancelled };
      });
      if (this.#isStopped) return;
      // Keep the entries since the previous checkpoint, so that a follower that lags slightly
      // doesn't need a snapshot. Also keep the entries after any snapshot in flight.
      const before = this.#lastIndexes.get(id);
      const streamed = this.#options.streamedIndex?.(id) ?? index;
      if (before !== undefined) partition.compactUpTo(streamed < before ? streamed : before);
      this.#lastIndexes.set(id, index);
      this.#count += 1;
    } catch (failure) {
      // The store's `onFailure` has already stopped the node.
      if (!(failure instanceof FencepostError)) throw failure;
    }
  }

  /** @param prepare called in every turn, until it returns the checkpoint */
  #storeWhenReady(partition: Partition, prepare: () => Checkpoint | undefined): Promise<void> {
    const { keyspace } = partition;
    return new Promise((resolve) => {
      this.#retry = (): void => {
        const isObsolete = this.#isStopped || partition.keyspace !== keyspace;
        const checkpoint = isObsolete ? undefined : prepare();
        if (!isObsolete && checkpoint === undefined) return;
        this.#retry = undefined;
        resolve(checkpoint && this.#store.checkpoint(checkpoint));
      };
      this.#retry();
    });
  }
}

/**
 * Whether a checkpoint would keep all that the applied log says. A replica that has just joined may
 * not know the members yet, and a snapshot without them would be useless to other replicas. The
 * call for a recovery period is only in a no-op, until the period's record follows.
 */
function isComplete({ raft, appliedIndex, policies }: Partition): boolean {
  return raft.configurationAt(appliedIndex).voters.length > 0 && !policies.recovery.isCalledFor;
}

/** The current segment and the previous one. */
const segmentCountKept = 2;

/** The metadata of a checkpoint: the partition's members and its keyspace state. */
interface CheckpointMeta {
  /** The partition's members as of the checkpoint's index. */
  readonly configuration: Configuration;
  /** The metadata from `takeCheckpoint`; undefined in a partition's initial checkpoint. */
  readonly keyspace: Buffer | undefined;
}

export function encodeCheckpointMeta({ configuration, keyspace }: CheckpointMeta): Buffer {
  const writer = new ByteWriter(256);
  const members = encodeConfiguration(configuration);
  writer.u8(checkpointVersions.current);
  writer.varint(members.length);
  writer.bytes(members);
  writer.bytes(keyspace ?? Buffer.alloc(0));
  return writer.take();
}

/** @throws FencepostError `DATA_FORMAT` or `DATA_DAMAGED` */
export function decodeCheckpointMeta(meta: Buffer): CheckpointMeta {
  const reader = new ByteReader(meta);
  checkVersion('the checkpoint', reader.u8(), checkpointVersions);
  const configuration = decodeConfiguration(reader.bytes(reader.varint()));
  const keyspace = meta.subarray(reader.offset);
  return { configuration, keyspace: keyspace.length === 0 ? undefined : keyspace };
}
