import { assert } from '../base/errors.ts';
import { Histogram } from '../base/histogram.ts';
import {
  encodeHeader,
  type LogEnd,
  type LogPosition,
  type PartitionOpening,
  RecordEncoder,
  segmentHeaderBytes,
  segmentSalt,
} from './log-format.ts';
import {
  canSyncFolders,
  type Disk,
  type StoreTimers,
  syncFolder,
  writeAll,
  writeAllSync,
} from './platform.ts';
import type { OpenSegment, SegmentSupply } from './segment-supply.ts';
import type { StoreMode } from './types.ts';

interface LogWriterOptions {
  readonly disk: Disk;
  readonly timers: StoreTimers;
  readonly supply: SegmentSupply;
  readonly mode: StoreMode;
  readonly identity: {
    readonly clusterId: string;
    readonly nodeId: number;
    readonly incarnation: number;
  };
  /** The last segment; undefined if the log is empty. */
  readonly current: OpenSegment | undefined;
  readonly end: LogEnd;
  /** Returns the state of each partition before the append that is being written. */
  readonly openings: () => readonly PartitionOpening[];
  /** Called when a new segment has been started. */
  readonly onRoll: (sequence: number) => void;
  readonly onFailure: (error: unknown) => void;
}

export interface WriteOptions {
  /**
   * Whether a client waits only until the record is in the page cache. The record is then written
   * even while the previous one is being synced.
   */
  readonly isEarly?: boolean | undefined;
  /**
   * Called once the record is in the page cache, so that only a power failure can lose it. Not
   * called if the record is written on the event loop, or written and synced in one call.
   */
  readonly onWritten?: (() => void) | undefined;
}

interface Completion extends WriteOptions {
  readonly onDurable: () => void;
}

/** A record that is in flight to the disk. */
interface Turn {
  readonly completion: Completion;
  readonly segment: OpenSegment;
  readonly bytes: Buffer;
  readonly position: number;
  readonly end: LogEnd;
  readonly startMs: number;
}

const nothing = (): void => undefined;

/** The upper bounds of the buckets for the duration of disk writes: 0.25 ms to 8 s. */
const writeMsBounds = Array.from({ length: 16 }, (_, power) => 2 ** (power - 2));

/** Running totals since the start. */
export class DiskCounts {
  writtenBytes = 0;
  /** How long it took to write and sync a record. */
  readonly writeMs = new Histogram(writeMsBounds);
}

/**
 * Appends records to the log and reports when each is durable. It writes and syncs either on the
 * event loop, before `append` returns, or in the thread pool. There, a record is written after the
 * previous one is synced, or during its sync if `isEarly` is set. Where possible, one call both
 * writes and syncs it, which saves two thread switches. The writer stops permanently after the
 * first failure. It never retries a failed sync, because the kernel may have dropped the dirty
 * pages.
 */
export class LogWriter {
  readonly counts = new DiskCounts();
  readonly #options: LogWriterOptions;
  readonly #pace: SyncPace;
  readonly #opening = new RecordEncoder();
  #current: OpenSegment | undefined;
  #salt = 0;
  #end: LogEnd;
  #durable: LogEnd;
  /** Records in flight. */
  readonly #turns: Turn[] = [];
  /** How many of them are written but not yet synced. */
  #writtenCount = 0;
  #writing = false;
  #syncing = false;
  /**
   * False from the first early record on: such a record must not wait for the sync of the previous
   * one, so the end of that write has to be known.
   */
  #mayWriteThrough = true;
  #onLoop = false;
  #rolled = false;
  #startMs = 0;
  #failed = false;
  /** Disk operations in progress. Their files must stay open. */
  #calls = 0;
  #drained: (() => void) | undefined;

  constructor(options: LogWriterOptions) {
    this.#options = options;
    this.#pace = new SyncPace(options.mode);
    this.#end = options.end;
    this.#durable = options.end;
    this.#current = options.current;
    if (options.current === undefined) return;
    this.#salt = segmentSalt(options.identity.clusterId, options.current.sequence);
  }

  get durable(): LogEnd {
    return this.#durable;
  }

  /** Number of records in flight. */
  get waiting(): number {
    return this.#turns.length;
  }

  /**
   * Starts a new segment if the current one has no room for a record of `bytes`. Call this before
   * each `append` and before the partitions are updated, because the opening must not include that
   * append.
   */
  makeRoom(bytes: number, isEarly = false): void {
    if (this.#failed) return;
    this.#startMs = this.#options.timers.nowMs();
    this.#onLoop = this.#pace.onLoop(this.#turns.length, this.#startMs, isEarly);
    this.#rolled = false;
    if (isEarly) this.#mayWriteThrough = false;
    try {
      const current = this.#current;
      const fits = current !== undefined && this.#end.offset + bytes <= current.capacityBytes;
      if (!fits) this.#roll(bytes);
    } catch (error) {
      this.#fail(error);
    }
  }

  /**
   * Writes the encoded record. Calls `onDurable` after the sync, possibly before this method
   * returns.
   */
  append(record: RecordEncoder, completion: Completion): void {
    const segment = this.#current;
    if (this.#failed || segment === undefined) return;
    try {
      const { offset } = this.#end;
      const bytes = this.#seal(record, { segment: segment.sequence, offset });
      this.#options.supply.maybePrepare(segment, this.#end.offset);
      if (!this.#onLoop) {
        // Copy the record, because the encoder reuses its buffer while this write is in flight.
        this.#enqueue(segment, Buffer.from(bytes), offset, completion);
        return;
      }
      writeAllSync(this.#options.disk, segment.file, bytes, offset);
      this.#syncNow(segment);
      this.#durable = this.#end;
    } catch (error) {
      this.#fail(error);
      return;
    }
    const nowMs = this.#options.timers.nowMs();
    const tookMs = nowMs - this.#startMs;
    this.counts.writeMs.add(tookMs);
    // Don't measure turns that start a segment. They take much longer and would distort the
    // average.
    if (!this.#rolled) this.#pace.measured(tookMs, nowMs);
    completion.onDurable();
  }

  /** Resolves when no disk operation is in progress, and all records are durable or have failed. */
  async drain(): Promise<void> {
    if (this.#idle) return;
    await new Promise<void>((resolve) => {
      this.#drained = resolve;
    });
  }

  close(): void {
    const segments = new Set(this.#turns.map((turn) => turn.segment));
    if (this.#current !== undefined) segments.add(this.#current);
    for (const segment of segments) this.#closeSegment(segment);
  }

  #closeSegment({ file, writeThroughFile }: OpenSegment): void {
    this.#options.disk.closeSync(file);
    if (writeThroughFile !== undefined) this.#options.disk.closeSync(writeThroughFile);
  }

  get #idle(): boolean {
    return this.#calls === 0 && (this.#turns.length === 0 || this.#failed);
  }

  /**
   * Wraps the callback of a disk operation. After any operation has failed, no callback is called.
   */
  #call(then: () => void): (error: Error | null) => void {
    this.#calls += 1;
    return (error) => {
      this.#calls -= 1;
      if (error) this.#fail(error);
      if (!this.#failed) then();
      if (this.#drained === undefined || !this.#idle) return;
      this.#drained();
      this.#drained = undefined;
    };
  }

  /** Starts a segment with room for its opening and a record of `bytes`. */
  #roll(bytes: number): void {
    const { disk, supply, openings, identity } = this.#options;
    const current = this.#current;
    const sequence = this.#end.segment + 1;
    this.#opening.encodeOpening(openings());
    const next = supply.take(sequence, segmentHeaderBytes + this.#opening.length + bytes);
    const { crc: previousCrc, offset: previousEnd } = this.#end;
    const header = encodeHeader({ ...identity, sequence, previousCrc, previousEnd });
    this.#salt = segmentSalt(identity.clusterId, sequence);
    this.#end = { ...this.#end, crc: header.readUInt32LE(60) };
    const place = { segment: sequence, offset: segmentHeaderBytes };
    const start = Buffer.concat([header, this.#seal(this.#opening, place)]);
    this.#current = next;
    this.#rolled = true;
    const used = this.#turns.some((turn) => turn.segment === current);
    if (current !== undefined && !used) this.#closeSegment(current);
    if (this.#onLoop) writeAllSync(disk, next.file, start, 0);
    else this.#enqueue(next, start, 0, { onDurable: nothing });
    this.#options.onRoll(sequence);
  }

  /** Completes the record for `position`, and advances the end of the log past it. */
  #seal(record: RecordEncoder, position: LogPosition): Buffer {
    const previousCrc = this.#end.crc;
    const bytes = record.seal({ position, previousCrc, durable: this.#durable, salt: this.#salt });
    const offset = position.offset + bytes.length;
    this.counts.writtenBytes += bytes.length;
    this.#end = { segment: position.segment, offset, crc: bytes.readUInt32LE(4) };
    return bytes;
  }

  #syncNow(segment: OpenSegment): void {
    const { disk, supply } = this.#options;
    disk.fdatasyncSync(segment.file);
    if (segment.folderSynced) return;
    syncFolder(disk, supply.folder);
    segment.folderSynced = true;
  }

  #enqueue(segment: OpenSegment, bytes: Buffer, position: number, completion: Completion): void {
    const end = this.#end;
    const startMs = this.#options.timers.nowMs();
    this.#turns.push({ segment, bytes, position, end, startMs, completion });
    this.#maybeWrite();
  }

  /** Writes the next record, unless it has to wait until the previous ones are synced. */
  #maybeWrite(): void {
    const next = this.#turns[this.#writtenCount];
    if (next === undefined || this.#writing || this.#failed) return;
    const { segment, bytes, position } = next;
    const { isEarly, onWritten } = next.completion;
    // Don't start a segment before the previous one is complete on disk.
    const mayOverlapSync = isEarly === true && segment === this.#turns[0]?.segment;
    if (this.#writtenCount > 0 && !mayOverlapSync) return;
    this.#writing = true;
    const file = this.#mayWriteThrough ? segment.writeThroughFile : undefined;
    if (file !== undefined) return this.#writeThrough(file, next);
    const written = this.#call(() => {
      this.#writing = false;
      this.#writtenCount += 1;
      this.#maybeSync();
      onWritten?.();
      this.#maybeWrite();
    });
    writeAll(this.#options.disk, { file: segment.file, bytes, position }, written);
  }

  /** Writes and syncs a record in one call. All earlier records must be durable. */
  #writeThrough(file: number, { bytes, position }: Turn): void {
    assert(this.#writtenCount === 0, 'a write-through syncs no other record');
    const durable = this.#call(() => {
      this.#writing = false;
      this.#writtenCount = 1;
      this.#complete(1);
    });
    writeAll(this.#options.disk, { file, bytes, position }, durable);
  }

  /** Syncs all records that are written, unless a sync is in progress. */
  #maybeSync(): void {
    const count = this.#writtenCount;
    const segment = this.#turns[0]?.segment;
    if (segment === undefined || count === 0 || this.#syncing || this.#failed) return;
    this.#syncing = true;
    const { disk } = this.#options;
    const complete = (): void => {
      // The segment's name and its zeros are durable now, so later records need only their bytes.
      if (this.#mayWriteThrough)
        segment.writeThroughFile ??= disk.openWriteThroughSync(segment.path);
      this.#complete(count);
    };
    const synced = this.#call(() => this.#syncFolder(segment, complete));
    disk.fdatasync(segment.file, synced);
  }

  #syncFolder(segment: OpenSegment, done: () => void): void {
    if (segment.folderSynced || !canSyncFolders()) return done();
    const { disk, supply } = this.#options;
    let folder: number;
    try {
      folder = disk.openSync(supply.folder, 'r');
    } catch (error) {
      return this.#fail(error);
    }
    const synced = this.#call(() => {
      segment.folderSynced = true;
      done();
    });
    disk.fsync(folder, (error) => {
      disk.closeSync(folder);
      synced(error);
    });
  }

  /** Reports the first `count` records as durable. */
  #complete(count: number): void {
    this.#syncing = false;
    for (const turn of this.#turns.slice(0, count)) {
      this.#durable = turn.end;
      this.counts.writeMs.add(this.#options.timers.nowMs() - turn.startMs);
      // Remove the turn after its callback. Otherwise an append from within the callback could be
      // written on the event loop, ahead of the queue.
      turn.completion.onDurable();
      this.#turns.shift();
      this.#writtenCount -= 1;
      const next = this.#turns[0]?.segment ?? this.#current;
      if (turn.segment !== next) this.#closeSegment(turn.segment);
    }
    this.#maybeSync();
    this.#maybeWrite();
  }

  #fail(error: unknown): void {
    if (this.#failed) return;
    this.#failed = true;
    this.#options.onFailure(error);
  }
}

/**
 * If writing and syncing a record takes longer than this on average, the thread pool takes over.
 */
const quickMs = 1;

/**
 * Longer measurements count as this value, so that a few stalls hardly affect the average. A stall
 * on the event loop makes the next turns larger, which reduces the number of syncs.
 */
const countedMsMax = 2;

/** Weight of the latest measurement in the moving average. */
const weight = 1 / 16;

/**
 * While the disk is slow, one write is tried on the event loop after a pause. The pause doubles
 * from `first` up to `max`.
 */
const probePauseMs = { first: 250, max: 4000 };

/**
 * Decides whether the next record is written on the event loop or in the thread pool. Writing on
 * the event loop saves two context switches, but a slow disk would block the sockets.
 */
export class SyncPace {
  readonly #mode: StoreMode;
  #averageMs = 0;
  #slow = false;
  #pauseMs: number = probePauseMs.first;
  #probeAtMs = 0;

  constructor(mode: StoreMode) {
    this.#mode = mode;
  }

  /**
   * @param waiting number of records in flight, which a write on the event loop must not overtake
   * @param isEarly whether a client waits only for the write, not for the sync
   */
  onLoop(waiting: number, nowMs: number, isEarly = false): boolean {
    if (this.#mode !== 'auto') return this.#mode === 'on-loop';
    if (waiting > 0 || isEarly) return false;
    return !this.#slow || nowMs >= this.#probeAtMs;
  }

  /** Records how long a write on the event loop took. */
  measured(tookMs: number, nowMs: number): void {
    if (this.#slow) {
      if (tookMs <= quickMs) {
        this.#slow = false;
        this.#averageMs = tookMs;
        this.#pauseMs = probePauseMs.first;
        return;
      }
      this.#pauseMs = Math.min(2 * this.#pauseMs, probePauseMs.max);
      this.#probeAtMs = nowMs + this.#pauseMs;
      return;
    }
    this.#averageMs += (Math.min(tookMs, countedMsMax) - this.#averageMs) * weight;
    if (this.#averageMs <= quickMs) return;
    this.#slow = true;
    this.#probeAtMs = nowMs + this.#pauseMs;
  }
}
