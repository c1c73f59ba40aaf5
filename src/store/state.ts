import { AssertionError, assert, type FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { openLevelState } from './level-state.ts';
import type { KeyAndValue, OpenState, StateBackend, StateBatch } from './platform.ts';
import type { PartitionTail } from './recover.ts';
import {
  damaged,
  decodeMeta,
  encodeMeta,
  encodeRow,
  type Generation,
  generationOfRow,
  metaKey,
  metaRange,
  partitionOfMeta,
  RowDigest,
  RowReader,
  rowKey,
  rowPrefixBytes,
  rowsFrom,
  rowsOf,
  StagedRows,
  type StoredCheckpoint,
  StoredSnapshot,
  StoredStage,
  unreadable,
} from './state-rows.ts';
import type { Checkpoint, RecoveredCheckpoint, SnapshotStage } from './types.ts';

const metasPerRead = 1000;

/** Number of old rows to read at once. This limits the memory used for their values. */
const rowsPerLookup = 250;

/** The database with the checkpoints of all partitions. */
export class State {
  readonly #folder: string;
  readonly #backend: StateBackend;
  /** The highest generation used so far in each partition. Generations aren't reused. */
  readonly #generations = new Map<number, number>();

  private constructor(folder: string, backend: StateBackend) {
    this.#folder = folder;
    this.#backend = backend;
  }

  /**
   * Opens the database, which also locks the data folder.
   *
   * @throws FencepostError DATA_FOLDER_IN_USE, DATA_FOLDER_UNUSABLE, DATA_DAMAGED
   */
  static async open(folder: string, open: OpenState = openLevelState): Promise<State> {
    return new State(folder, await open(folder));
  }

  /** Returns the checkpoint of each partition, without its rows. */
  async checkpoints(): Promise<Map<number, StoredCheckpoint>> {
    const found = new Map<number, StoredCheckpoint>();
    const iterator = this.#backend.iterate(metaRange);
    try {
      for (;;) {
        const rows = await this.#read(() => iterator.next(metasPerRead));
        if (rows.length === 0) return found;
        for (const [key, value] of rows) {
          const partition = partitionOfMeta(key);
          const checkpoint = decodeMeta(key, value);
          if (checkpoint === undefined) {
            const where = `${this.#folder}, the checkpoint of partition ${partition}`;
            throw damaged(where, 'an intact row', 'a CRC mismatch');
          }
          found.set(partition, checkpoint);
        }
      }
    } finally {
      await iterator.close();
    }
  }

  /** Returns a reader for the current rows, which later writes don't affect. */
  openRows(partition: number, checkpoint: StoredCheckpoint): RowReader {
    const { generation, digest, index } = checkpoint;
    const iterator = this.#backend.iterate(rowsOf({ partition, generation }));
    const where = `${this.#folder}, partition ${partition} at index ${index}`;
    return new RowReader({ iterator, digest, prefixBytes: rowPrefixBytes, where });
  }

  /** Reads and verifies the rows of `checkpoint`. */
  async *rows(
    partition: number,
    checkpoint: StoredCheckpoint,
  ): AsyncGenerator<readonly KeyAndValue[]> {
    const reader = this.openRows(partition, checkpoint);
    try {
      for (let rows = await reader.read(); rows.length > 0; rows = await reader.read()) yield rows;
    } finally {
      await reader.close();
    }
  }

  /**
   * Writes a checkpoint in one atomic, synced batch, which is prepared in several turns of the
   * event loop.
   *
   * @param known the previous checkpoint
   * @returns the stored checkpoint; undefined if it was cancelled
   */
  async write(
    checkpoint: Checkpoint,
    known: StoredCheckpoint | undefined,
  ): Promise<StoredCheckpoint | undefined> {
    const { partition, index, term, timeMs, meta } = checkpoint;
    const digest = known?.digest.copy() ?? new RowDigest();
    const generation = known?.generation ?? 0;
    const seen = new Set<string>();
    const batch = this.#backend.batch();
    let slice: Change[] = [];
    let bytes = 0;
    for (const [key, value, isNew = false] of checkpoint.changes) {
      const name = key.toString('latin1');
      assert(!seen.has(name), 'a checkpoint changes each key at most once');
      seen.add(name);
      slice.push({ key: rowKey({ partition, generation }, key), value, isNew });
      bytes += value?.length ?? 0;
      const hasRoom = bytes < limits.checkpointBytesPerTurn;
      if (hasRoom && slice.length < limits.checkpointKeysPerTurn) continue;
      await this.#add(batch, slice, digest);
      if (checkpoint.isCancelled?.() === true) return undefined;
      slice = [];
      bytes = 0;
    }
    await this.#add(batch, slice, digest);
    const stored = { index, term, timeMs, meta, generation, digest };
    batch.put(metaKey(partition), encodeMeta(partition, stored));
    await batch.write();
    return stored;
  }

  /**
   * Checks a limited number of rows and deletes the obsolete ones in one atomic, synced batch.
   *
   * @param from the first row to check; undefined to start at the beginning
   * @returns the updated checkpoint, and the row to continue with, which is undefined at the end
   */
  async deleteObsolete(
    { partition, checkpoint, isObsolete }: ObsoleteRows,
    from: Buffer | undefined,
  ): Promise<{ readonly checkpoint: StoredCheckpoint; readonly next: Buffer | undefined }> {
    const range = rowsOf({ partition, generation: checkpoint.generation });
    const iterator = this.#backend.iterate({ ...range, gte: from ?? range.gte });
    const digest = checkpoint.digest.copy();
    const batch = this.#backend.batch();
    let next = from;
    try {
      for (let count = 0; count < limits.batchRowCount;) {
        const rows = await this.#read(() => iterator.next(limits.checkpointKeysPerTurn));
        next = rows.at(-1)?.[0];
        if (next === undefined) break;
        count += rows.length;
        for (const [key, value] of rows) {
          if (!isObsolete([key.subarray(rowPrefixBytes), value.subarray(4)])) continue;
          digest.remove(value.readUInt32LE(0));
          batch.delete(key);
        }
      }
    } finally {
      await iterator.close();
    }
    if (digest.equals(checkpoint.digest)) return { checkpoint, next };
    const stored = { ...checkpoint, digest };
    batch.put(metaKey(partition), encodeMeta(partition, stored));
    await batch.write();
    return { checkpoint: stored, next };
  }

  /** Returns the generations that a crash left behind without a checkpoint. */
  async findDead(checkpoints: ReadonlyMap<number, StoredCheckpoint>): Promise<Generation[]> {
    const dead: Generation[] = [];
    for (let before: Generation | undefined; ;) {
      const iterator = this.#backend.iterate(rowsFrom(before));
      const [row] = await this.#read(() => iterator.next(1)).finally(() => iterator.close());
      if (row === undefined) return dead;
      const { partition, generation } = generationOfRow(row[0]);
      this.#generations.set(partition, generation);
      if (checkpoints.get(partition)?.generation !== generation) {
        dead.push({ partition, generation });
      }
      before = { partition, generation };
    }
  }

  /** Creates a new generation for the rows of a snapshot. */
  stage(partition: number, live: StoredCheckpoint | undefined): StagedRows {
    const generation = Math.max(this.#generations.get(partition) ?? 0, live?.generation ?? 0) + 1;
    this.#generations.set(partition, generation);
    return new StagedRows(this.#backend, { partition, generation });
  }

  /** Replaces the state of a partition with the staged rows, in one atomic, synced write. */
  async install(staged: StagedRows, checkpoint: RecoveredCheckpoint): Promise<StoredCheckpoint> {
    const { digest } = staged;
    const { partition, generation } = staged.of;
    const { index, term, timeMs, meta } = checkpoint;
    const stored = { index, term, timeMs, meta, generation, digest };
    const batch = this.#backend.batch();
    batch.put(metaKey(partition), encodeMeta(partition, stored));
    await batch.write();
    return stored;
  }

  /** Deletes the rows of an unused generation. */
  async clear(dead: Generation): Promise<void> {
    await this.#backend.clear(rowsOf(dead));
  }

  async close(): Promise<void> {
    await this.#backend.close();
  }

  async #add(batch: StateBatch, changes: readonly Change[], digest: RowDigest): Promise<void> {
    for (let at = 0; at < changes.length; at += rowsPerLookup) {
      const part = changes.slice(at, at + rowsPerLookup);
      const known = part.filter(({ isNew }) => !isNew).map(({ key }) => key);
      const before = await this.#backend.getMany(known);
      for (const value of before) if (value !== undefined) digest.remove(value.readUInt32LE(0));
      for (const { key, value } of part) {
        if (value === undefined) batch.delete(key);
        else batch.put(key, encodeRow(key, value, digest));
      }
    }
  }

  async #read<Result>(read: () => Promise<Result>): Promise<Result> {
    try {
      return await read();
    } catch (error) {
      throw unreadable(this.#folder, error);
    }
  }
}

interface ObsoleteRows {
  readonly partition: number;
  readonly checkpoint: StoredCheckpoint;
  readonly isObsolete: (row: KeyAndValue) => boolean;
}

interface Change {
  readonly key: Buffer;
  readonly value: Buffer | undefined;
  readonly isNew: boolean;
}

interface StateWriterOptions {
  readonly state: State;
  /** Restarts the log of a partition after its checkpoint. Resolves when that is durable. */
  readonly restart: (tail: PartitionTail) => Promise<void>;
  /** Called after a checkpoint has been written, to save the floor and delete unused segments. */
  readonly onCheckpoint: () => Promise<void>;
  /** Stops the store. Returns the error that all later operations throw. */
  readonly fail: (error: unknown, what: string) => FencepostError;
  readonly failure: () => FencepostError | undefined;
}

/** Writes checkpoints and received snapshots to the state, one operation at a time and in order. */
export class StateWriter {
  readonly #options: StateWriterOptions;
  readonly #snapshots = new Set<StoredSnapshot>();
  #turns: Promise<unknown> = Promise.resolve();
  #closing = false;

  constructor(options: StateWriterOptions) {
    this.#options = options;
  }

  /** Runs `work` after all earlier operations. If it fails, the store stops. */
  inTurn<Result>(what: string, work: () => Result | Promise<Result>): Promise<Result> {
    const { fail, failure } = this.#options;
    const done = this.#turns.then(async () => {
      const known = failure();
      if (known !== undefined) throw known;
      try {
        return await work();
      } catch (error) {
        if (error instanceof AssertionError) throw error;
        throw fail(error, what);
      }
    });
    // The caller handles the failure. Later operations check `failure` themselves.
    this.#turns = done.catch(() => undefined);
    return done;
  }

  checkpoint(tail: PartitionTail, checkpoint: Checkpoint): Promise<void> {
    // Skip the checkpoint: the snapshot that is being installed replaces this state.
    if (tail.installing) return Promise.resolve();
    assert(checkpoint.index <= tail.durableIndex, 'a checkpoint only covers durable entries');
    assert(checkpoint.index >= tail.checkpointIndex, 'the index of a checkpoint never decreases');
    const { state, onCheckpoint } = this.#options;
    const { bytes } = tail;
    return this.inTurn('writing a checkpoint', async () => {
      const stored = await state.write(checkpoint, tail.checkpoint);
      if (stored === undefined) return;
      tail.checkpoint = stored;
      tail.checkpointBytes = bytes;
      await onCheckpoint();
      const { isObsolete } = checkpoint;
      if (isObsolete !== undefined) this.#deleteObsolete(tail, isObsolete);
    });
  }

  openSnapshot(tail: PartitionTail): Promise<StoredSnapshot | undefined> {
    const { state, fail } = this.#options;
    return this.inTurn('opening a snapshot', () => {
      const { checkpoint, partition } = tail;
      if (checkpoint === undefined) return undefined;
      const snapshot: StoredSnapshot = new StoredSnapshot(checkpoint, {
        rows: state.openRows(partition, checkpoint),
        onEnd: () => this.#snapshots.delete(snapshot),
        onDamage: (error) => fail(error, 'reading a snapshot'),
      });
      this.#snapshots.add(snapshot);
      return snapshot;
    });
  }

  stageSnapshot(tail: PartitionTail): SnapshotStage {
    const rows = this.#options.state.stage(tail.partition, tail.checkpoint);
    return new StoredStage(rows, {
      run: (work) => this.inTurn('keeping a snapshot', work),
      install: (checkpoint) => this.#install(tail, rows, checkpoint),
      drop: () => this.drop([rows.of]),
    });
  }

  /** Deletes the rows of unused generations in the background. */
  drop(dead: readonly Generation[]): void {
    const { state } = this.#options;
    for (const rows of dead) {
      const cleared = this.inTurn('deleting an old snapshot', () => state.clear(rows));
      // `fail` has already reported the error.
      cleared.catch(() => undefined);
    }
  }

  /** Waits for the operations in progress, and closes all snapshots. */
  async close(): Promise<void> {
    this.#closing = true;
    await this.#turns;
    for (const snapshot of this.#snapshots) await snapshot.close();
  }

  /**
   * Deletes obsolete rows in small batches, so that other operations can run in between. After a
   * crash, the next process deletes the rest.
   */
  #deleteObsolete(
    tail: PartitionTail,
    isObsolete: (row: KeyAndValue) => boolean,
    from?: Buffer,
  ): void {
    const { state } = this.#options;
    const { partition } = tail;
    const generation = tail.checkpoint?.generation;
    const deleted = this.inTurn('deleting flushed leases', async () => {
      const { checkpoint } = tail;
      if (this.#closing || checkpoint === undefined || checkpoint.generation !== generation) return;
      const step = await state.deleteObsolete({ partition, checkpoint, isObsolete }, from);
      tail.checkpoint = step.checkpoint;
      if (step.next !== undefined) this.#deleteObsolete(tail, isObsolete, step.next);
    });
    // `fail` has already reported the error.
    deleted.catch(() => undefined);
  }

  #install(tail: PartitionTail, rows: StagedRows, checkpoint: RecoveredCheckpoint): Promise<void> {
    assert(!tail.installing, 'only one snapshot of a partition is installed at a time');
    tail.installing = true;
    const { state, restart, onCheckpoint } = this.#options;
    const { partition, generation } = rows.of;
    return this.inTurn('installing a snapshot', async () => {
      const before = tail.checkpoint?.generation ?? 0;
      assert(generation > before, 'snapshots are installed in the order in which they were staged');
      assert(
        checkpoint.index > tail.checkpointIndex,
        'a snapshot is newer than the state that it replaces',
      );
      // From here on, the snapshot is valid and the old log is void; see `PartitionLog`.
      tail.checkpoint = await state.install(rows, checkpoint);
      await restart(tail);
      tail.checkpointBytes = tail.bytes;
      // Move the floor past the restart before entries follow it. Otherwise, later damage to the
      // restart would look like an interrupted installation, and the entries after it would be
      // dropped.
      await onCheckpoint();
      tail.installing = false;
      this.drop([{ partition, generation: before }]);
    });
  }
}
