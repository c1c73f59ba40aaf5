import path from 'node:path';
import { AssertionError, assert, type FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import type { Index } from '../raft/types.ts';
import {
  FloorClock,
  IdentityFile,
  type IdentityRecord,
  identityOf,
  readIdentity,
} from './identity.ts';
import { openLevelState } from './level-state.ts';
import {
  type Append,
  type LogEnd,
  type LoggedAppend,
  RecordEncoder,
  segmentFileName,
} from './log-format.ts';
import { listSegments, SegmentList } from './log-scan.ts';
import { type DiskCounts, LogWriter, type WriteOptions } from './log-writer.ts';
import {
  type Disk,
  diskError,
  nodeDisk,
  nodeTimers,
  type OpenState,
  type StoreTimers,
} from './platform.ts';
import {
  folders,
  PartitionTail,
  type Recovery,
  recover,
  recoverPartitions,
  tailsOf,
} from './recover.ts';
import { setAside } from './repair.ts';
import { dropBallast, maybeAddBallast, SegmentSupply } from './segment-supply.ts';
import { type State, StateWriter } from './state.ts';
import type {
  Checkpoint,
  Identity,
  RecoveredPartition,
  SetAside,
  SnapshotReader,
  SnapshotStage,
  StoreOptions,
} from './types.ts';

const ballastBytesDefault = 8 * 1024 * 1024;

type Defaulted = StoreOptions & {
  readonly disk: Disk;
  readonly openState: OpenState;
  readonly timers: StoreTimers;
  readonly log: Log;
};

/**
 * The persistent data of one node: its identity, and one log and one database for all of its
 * partitions (design/storage.md).
 */
export class Store {
  /** The data recovered at startup, by partition. `forgetRecovered` clears it. */
  readonly recovered: Map<number, RecoveredPartition>;
  readonly #options: Defaulted;
  readonly #state: State;
  /** The content of the identity file at startup. */
  readonly #record: IdentityRecord;
  readonly #tails: Map<number, PartitionTail>;
  readonly #segments: SegmentList;
  readonly #encoder = new RecordEncoder();
  readonly #supply: SegmentSupply;
  readonly #writer: LogWriter;
  readonly #identityFile: IdentityFile | undefined;
  readonly #clock: FloorClock;
  readonly #states: StateWriter;
  /** Called if the store fails, to reject the promises that wait for an append. */
  readonly #waiting = new Set<(failure: FencepostError) => void>();
  #identity: Identity;
  /** The end of the log at `Identity.writtenAtMs`. A start that writes nothing keeps that time. */
  #timedFloor: LogEnd;
  #ballast: Promise<void> = Promise.resolve();
  #failure: FencepostError | undefined;
  #closed: Promise<void> | undefined;

  /**
   * Reads the identity from a data folder, which may be damaged or in use. Returns undefined if
   * there is no identity file.
   *
   * @throws FencepostError DATA_DAMAGED, DATA_FORMAT
   */
  static findIdentity(folder: string, disk: Disk = nodeDisk): Identity | undefined {
    const read = readIdentity(disk, folders.identity(folder));
    return read === undefined ? undefined : identityOf(read.record);
  }

  /**
   * Moves the content of a damaged data folder to a subfolder `damaged-N`, so that the node can
   * start without data under a later incarnation. The folder stays unusable until `open` is called
   * with `create` and an incarnation above the returned one, even after a crash. Call this only
   * after `open` has failed with DATA_DAMAGED, because then no other process uses the folder.
   *
   * @throws FencepostError DISK_FULL, DISK_FAILED
   */
  static setAside(
    folder: string,
    disk: Disk = nodeDisk,
    peers: ReadonlyMap<number, string> = new Map(),
  ): SetAside {
    return setAside({ disk, folder }, peers);
  }

  static hasLog(folder: string, disk: Disk = nodeDisk): boolean {
    return listSegments(disk, folders.log(folder)).length > 0;
  }

  /**
   * Opens or creates a data folder and reads the log. Afterwards, `recovered` contains everything
   * that was ever reported as durable.
   *
   * @throws FencepostError DATA_FOLDER_IN_USE, DATA_FOLDER_UNUSABLE, DATA_DAMAGED, DATA_FORMAT,
   *   DISK_FULL, DISK_FAILED
   */
  static async open(options: StoreOptions): Promise<Store> {
    const below = { disk: nodeDisk, openState: openLevelState, timers: nodeTimers };
    const defaulted = { ...below, log: () => undefined, ...options };
    try {
      return await Store.#open(defaulted);
    } catch (error) {
      if (error instanceof AssertionError) throw error;
      const failure = diskError(error, `opening ${options.folder}`);
      if (failure.code === 'DISK_FULL' && !options.readOnly)
        dropBallast(defaulted.disk, options.folder);
      throw failure;
    }
  }

  static async #open(options: Defaulted): Promise<Store> {
    const recovery = await recover(options);
    try {
      const store = new Store(options, recovery);
      if (options.readOnly !== true) await store.#begin(recovery);
      return store;
    } catch (error) {
      await recovery.state.close();
      throw error;
    }
  }

  private constructor(options: Defaulted, recovery: Recovery) {
    const { disk, timers, folder } = options;
    const { record, generation } = recovery.identity;
    const { segments, end } = recovery.examination.log;
    this.#identity = identityOf(record);
    this.recovered = recoverPartitions(recovery);
    this.#options = options;
    this.#state = recovery.state;
    this.#record = record;
    this.#timedFloor = end;
    this.#tails = tailsOf(recovery);
    this.#segments = new SegmentList(segments);
    const segmentBytes = options.segmentBytes ?? limits.segmentBytes;
    const logFolder = folders.log(folder);
    this.#supply = new SegmentSupply({ disk, folder: logFolder, segmentBytes, log: options.log });
    const readOnly = options.readOnly === true;
    const mode = options.mode ?? 'auto';
    const path = folders.identity(folder);
    this.#identityFile = readOnly ? undefined : new IdentityFile(disk, path, generation);
    this.#clock = new FloorClock(timers, () => this.saveFloor());
    this.#states = new StateWriter({
      state: recovery.state,
      restart: (tail) => this.#restart([tail]),
      onCheckpoint: () => this.#release(),
      fail: (error, what) => this.#fail(error, what),
      failure: () => this.#failure,
    });
    this.#writer = new LogWriter({
      disk,
      timers,
      supply: this.#supply,
      mode: mode === 'auto' && record.peers.size > 0 ? 'asynchronous' : mode,
      identity: record,
      current: readOnly || end.segment === 0 ? undefined : this.#supply.reopen(end.segment),
      end,
      openings: () => [...this.#tails.values()].map((tail) => tail.opening()),
      onRoll: (sequence) => this.#rolled(sequence),
      onFailure: (error) => this.#fail(error, `writing the log in ${logFolder}`),
    });
  }

  get identity(): Identity {
    return this.#identity;
  }

  /** Number of records in flight to the disk. */
  get turnsInFlight(): number {
    return this.#writer.waiting;
  }

  get diskCounts(): DiskCounts {
    return this.#writer.counts;
  }

  get segmentCount(): number {
    return this.#segments.count;
  }

  /** The partitions that need a checkpoint before the oldest segment can be deleted. */
  get pinningPartitions(): readonly number[] {
    return this.#segments.pinning((partition, last) => this.#tailOf(partition).needs(last));
  }

  /** Returns the approximate size of the log that a restart would replay for a partition. */
  logBytesSinceCheckpoint(partition: number): number {
    const tail = this.#tails.get(partition);
    return tail === undefined ? 0 : tail.bytes - tail.checkpointBytes;
  }

  /**
   * Appends the entries of one turn to the log, with one write and one sync for all partitions.
   * Calls `onDurable` after the sync, in the order of the appends, and possibly before this method
   * returns. After a failure, it is never called.
   */
  append(appends: readonly Append[], onDurable: () => void, options: WriteOptions = {}): void {
    this.#assertOpen();
    this.#log(appends, onDurable, options);
  }

  /**
   * Writes a checkpoint of a partition atomically, and then deletes log segments that no partition
   * needs any more. Concurrent calls run one after the other.
   *
   * @throws FencepostError DISK_FULL, DISK_FAILED
   */
  checkpoint(checkpoint: Checkpoint): Promise<void> {
    this.#assertOpen();
    return this.#states.checkpoint(this.#tailOf(checkpoint.partition), checkpoint);
  }

  /**
   * Opens the last checkpoint of a partition for reading, or returns undefined if there is none.
   * Later writes don't affect the reader.
   *
   * @throws FencepostError DISK_FULL, DISK_FAILED
   */
  openSnapshot(partition: number): Promise<SnapshotReader | undefined> {
    this.#assertOpen();
    return this.#states.openSnapshot(this.#tailOf(partition));
  }

  /**
   * Starts to receive a snapshot of a partition (thesis 5.3). If several are staged at the same
   * time, they must be installed in the order in which they were started.
   */
  stageSnapshot(partition: number): Promise<SnapshotStage> {
    this.#assertOpen();
    return Promise.resolve(this.#states.stageSnapshot(this.#tailOf(partition)));
  }

  /**
   * Stores the addresses of the peers, and optionally that of this node.
   *
   * @throws FencepostError DISK_FULL, DISK_FAILED
   */
  setPeers(known: ReadonlyMap<number, string>, address?: string): Promise<void> {
    this.#assertOpen();
    const peerAddress = address ?? this.#identity.peerAddress;
    this.#identity = { ...this.#identity, peers: new Map(known), peerAddress };
    const saved = this.#states.inTurn('writing the identity file', () => this.#saveIdentity());
    // Callers that don't await the result learn of a failure through `onFailure`.
    saved.catch(() => undefined);
    return saved;
  }

  /**
   * Makes tokens start above `token`, unless they already do. Resolves once that is durable.
   *
   * @throws FencepostError DISK_FULL, DISK_FAILED
   */
  raiseLostToken(token: number, hasLostLeases = false): Promise<void> {
    const lostToken = Math.max(this.#identity.lostToken, token);
    this.#identity = { ...this.#identity, lostToken, hasLostLeases };
    this.#noteTime();
    return this.setPeers(this.#identity.peers);
  }

  /** Saves the floor immediately. Reports a failure to `onFailure`. */
  async saveFloor(): Promise<void> {
    if (this.#failure !== undefined) return;
    try {
      await this.#identityFile?.save(() => this.#identityRecord());
    } catch (error) {
      this.#fail(error, 'writing the identity file');
    }
  }

  /** Releases the memory of `recovered`, once the partitions have been started from it. */
  forgetRecovered(): void {
    this.recovered.clear();
  }

  /** Waits for the operations in progress, saves the floor, and unlocks the folder. */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  /** Creates the first log segment if necessary, and completes interrupted operations. */
  async #begin({ state, examination }: Recovery): Promise<void> {
    const { disk, folder, log } = this.#options;
    const { floor } = this.#record;
    if (examination.log.end.segment === 0) {
      this.#encoder.encodeAppends([]);
      this.#writer.makeRoom(this.#encoder.length);
      this.#writer.append(this.#encoder, { onDurable: () => undefined });
      await this.#writer.drain();
      if (this.#failure !== undefined) throw this.#failure;
    }
    const dead = await state.findDead(examination.checkpoints);
    // A crash interrupted the installation of these snapshots.
    const behind = [...this.#tails.values()].filter(
      (tail) => tail.generation < (tail.checkpoint?.generation ?? 0),
    );
    if (behind.length > 0) await this.#restart(behind);
    const { segment, offset } = this.#writer.durable;
    if (segment !== floor.segment || offset !== floor.offset) {
      // Write both slots, so that each of them contains the current floor.
      this.#identityFile?.saveSync(this.#identityRecord());
      this.#identityFile?.saveSync(this.#identityRecord());
    }
    const bytes = this.#options.ballastBytes ?? ballastBytesDefault;
    this.#states.drop(dead);
    this.#ballast = maybeAddBallast(disk, folder, bytes, log);
  }

  #tailOf(partition: number): PartitionTail {
    const known = this.#tails.get(partition);
    if (known !== undefined) return known;
    const created = new PartitionTail(partition);
    this.#tails.set(partition, created);
    return created;
  }

  #log(appends: readonly LoggedAppend[], onDurable: () => void, options: WriteOptions = {}): void {
    if (this.#failure !== undefined) return;
    this.#encoder.encodeAppends(appends);
    this.#writer.makeRoom(this.#encoder.length, options.isEarly);
    const marks = appends.map((append) => {
      const tail = this.#tailOf(append.partition);
      tail.apply(append);
      if (append.entries.length > 0) this.#segments.note(append.partition, tail.lastIndex);
      return tail.mark();
    });
    const complete = (): void => {
      for (const mark of marks) mark.tail.noteDurable(mark);
      this.#clock.touch();
      onDurable();
    };
    const { isEarly, onWritten } = options;
    this.#writer.append(this.#encoder, { isEarly, onWritten, onDurable: complete });
  }

  /** Restarts the log of partitions after their checkpoints, and voids their earlier entries. */
  #restart(tails: readonly PartitionTail[]): Promise<void> {
    const appends = tails.flatMap(({ partition, checkpoint }) => {
      return checkpoint === undefined ? [] : [{ partition, entries: [], restart: checkpoint }];
    });
    return new Promise((resolve, reject) => {
      // After a failure, `#log` never calls back.
      if (this.#failure !== undefined) return reject(this.#failure);
      this.#waiting.add(reject);
      this.#log(appends, () => {
        this.#waiting.delete(reject);
        resolve();
      });
    });
  }

  /** Deletes the segments that are no longer needed after a checkpoint. */
  async #release(): Promise<void> {
    const keep = this.#writer.durable.segment;
    const needs = (partition: number, last: Index): boolean => this.#tailOf(partition).needs(last);
    const released = this.#segments.release(keep, needs);
    await this.#saveIdentity();
    for (const file of released) this.#options.disk.unlinkSync(file);
  }

  /** Writes both slots, so that neither refers to a deleted segment or an older checkpoint. */
  async #saveIdentity(): Promise<void> {
    await this.#identityFile?.save(() => this.#identityRecord());
    await this.#identityFile?.save(() => this.#identityRecord());
  }

  #assertOpen(): void {
    assert(this.#closed === undefined, 'the store is open');
    assert(this.#identityFile !== undefined, 'the store is writable');
  }

  #identityRecord(): IdentityRecord {
    const partitions = [...this.#tails.values()].map((tail) => {
      const floor = { index: tail.reachedIndex, checkpoint: tail.checkpointIndex };
      return [tail.partition, floor] as const;
    });
    const floor = this.#writer.durable;
    const firstSegment = this.#segments.first;
    if (floor !== this.#timedFloor) this.#noteTime();
    const { floors: _, ...identity } = this.#identity;
    return { ...identity, firstSegment, floor, partitions: new Map(partitions) };
  }

  #noteTime(): void {
    this.#timedFloor = this.#writer.durable;
    this.#identity = { ...this.#identity, writtenAtMs: this.#options.timers.wallMs?.() ?? 0 };
  }

  #rolled(sequence: number): void {
    const file = path.join(folders.log(this.#options.folder), segmentFileName(sequence));
    this.#segments.add(sequence, file);
    this.#clock.touch();
  }

  #fail(error: unknown, what: string): FencepostError {
    if (this.#failure !== undefined) return this.#failure;
    const failure = diskError(error, what);
    this.#failure = failure;
    this.#clock.stop();
    if (failure.code === 'DISK_FULL') {
      const freed = dropBallast(this.#options.disk, this.#options.folder);
      this.#options.log('the disk is full', { reservedSpaceFreed: freed });
    }
    for (const reject of this.#waiting) reject(failure);
    this.#waiting.clear();
    this.#options.onFailure(failure);
    return failure;
  }

  async #close(): Promise<void> {
    this.#clock.stop();
    await this.#states.close();
    await this.#writer.drain();
    await this.#supply.close();
    await this.#ballast;
    if (this.#identityFile !== undefined) {
      await this.saveFloor();
      await this.saveFloor();
      this.#writer.close();
      await this.#identityFile.close();
    }
    await this.#state.close();
  }
}
