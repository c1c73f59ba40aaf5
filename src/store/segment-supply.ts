import path from 'node:path';
import type { Log } from '../base/log.ts';
import { segmentFileName } from './log-format.ts';
import { type Disk, isDiskFull, systemCode, writeAll, writeAllSync } from './platform.ts';

export interface OpenSegment {
  readonly sequence: number;
  readonly path: string;
  readonly file: number;
  /** The size of the file, which records must not exceed. */
  readonly capacityBytes: number;
  /** Whether the file's directory entry is durable. */
  folderSynced: boolean;
  /** A second descriptor, whose writes need no sync. The writer opens it after its first sync. */
  writeThroughFile: number | undefined;
}

const stepBytes = 1024 * 1024;

const fillBytes = 256 * 1024;

const growth = 4;

const spareName = 'spare';

const zeros = Buffer.alloc(stepBytes);

interface Spare {
  readonly file: number;
  readonly bytes: number;
  filled: number;
  /** How many bytes should be filled by now. */
  due: number;
  filling: boolean;
  ready: boolean;
}

/**
 * Prepares log segments. An fdatasync takes twice as long after a write that extends the file as
 * after one that overwrites existing data (0.23 ms instead of 0.12 ms with ext4 on NVMe). So
 * segments are filled with zeros before they are used. The first segment is small, so that a new
 * node starts quickly. Each later one is up to four times as large, and is filled in the background
 * under a temporary name.
 */
export class SegmentSupply {
  readonly #disk: Disk;
  readonly #folder: string;
  readonly #segmentBytes: number;
  readonly #log: Log;
  #spare: Spare | undefined;
  /** Set when preparing a segment has failed. The next `take` tries again. */
  #failed = false;
  #closed: (() => void) | undefined;

  constructor(options: {
    readonly disk: Disk;
    readonly folder: string;
    readonly segmentBytes: number;
    readonly log: Log;
  }) {
    this.#disk = options.disk;
    this.#folder = options.folder;
    this.#segmentBytes = options.segmentBytes;
    this.#log = options.log;
  }

  get folder(): string {
    return this.#folder;
  }

  /**
   * Prepares the next segment in small steps while the current one fills up, and no faster than
   * necessary, because each step delays concurrent syncs of the log.
   */
  maybePrepare(current: OpenSegment, usedBytes: number): void {
    if (this.#failed || usedBytes * growth < current.capacityBytes) return;
    const spare = this.#spare;
    if (spare !== undefined) {
      // Fill the next segment while the current one goes from a quarter to three quarters full.
      const fraction = (2 * usedBytes) / current.capacityBytes - 0.5;
      spare.due = Math.min(fraction, 1) * spare.bytes;
      if (!spare.filling && spare.filled < spare.due) this.#fill(spare);
      return;
    }
    const bytes = Math.min(this.#segmentBytes, current.capacityBytes * growth);
    try {
      const file = this.#disk.openSync(this.#sparePath, 'w+');
      this.#spare = { file, bytes, filled: 0, due: 0, filling: false, ready: false };
    } catch (error) {
      this.#giveUp(error);
    }
  }

  /** Returns the file for a new segment, with room for at least `bytes`. Throws system errors. */
  take(sequence: number, bytes: number): OpenSegment {
    const spare = this.#spare;
    this.#failed = false;
    if (spare?.ready !== true || spare.bytes < bytes) return this.#create(sequence, bytes);
    const file = path.join(this.#folder, segmentFileName(sequence));
    this.#disk.renameSync(this.#sparePath, file);
    this.#spare = undefined;
    return this.#segment(sequence, { file: spare.file, capacityBytes: spare.bytes });
  }

  /** Opens an existing segment, so that the log can continue in it. */
  reopen(sequence: number): OpenSegment {
    const target = path.join(this.#folder, segmentFileName(sequence));
    const capacityBytes = this.#disk.sizeSync(target);
    const file = this.#disk.openSync(target, 'r+');
    return { ...this.#segment(sequence, { file, capacityBytes }), folderSynced: true };
  }

  /** Waits for the current step and deletes the prepared segment. */
  async close(): Promise<void> {
    const spare = this.#spare;
    if (spare === undefined) return;
    if (!spare.filling) return this.#discard(spare);
    await new Promise<void>((resolve) => {
      this.#closed = resolve;
    });
  }

  get #sparePath(): string {
    return path.join(this.#folder, spareName);
  }

  /** The sync of its first record covers the file. A sync here would block the event loop. */
  #create(sequence: number, bytes: number): OpenSegment {
    const target = path.join(this.#folder, segmentFileName(sequence));
    const capacityBytes = Math.max(bytes, Math.min(stepBytes, this.#segmentBytes));
    const file = this.#disk.openSync(target, 'wx+');
    try {
      for (let at = 0; at < capacityBytes; at += stepBytes) {
        const step = zeros.subarray(0, Math.min(stepBytes, capacityBytes - at));
        writeAllSync(this.#disk, file, step, at);
      }
    } catch (error) {
      // Free the space, because on a full disk, the next start needs it.
      this.#disk.closeSync(file);
      this.#disk.unlinkSync(target);
      throw error;
    }
    return this.#segment(sequence, { file, capacityBytes });
  }

  #segment(
    sequence: number,
    opened: { readonly file: number; readonly capacityBytes: number },
  ): OpenSegment {
    const target = path.join(this.#folder, segmentFileName(sequence));
    return { sequence, path: target, ...opened, folderSynced: false, writeThroughFile: undefined };
  }

  #fill(spare: Spare): void {
    const { file, filled } = spare;
    const bytes = zeros.subarray(0, Math.min(fillBytes, spare.bytes - filled));
    spare.filling = true;
    writeAll(this.#disk, { file, bytes, position: filled }, (error) => {
      if (error !== null) return this.#giveUp(error);
      this.#disk.fdatasync(file, (failed) => {
        if (failed) return this.#giveUp(failed);
        spare.filling = false;
        spare.filled += bytes.length;
        spare.ready = spare.filled >= spare.bytes;
        if (this.#closed !== undefined) this.#discard(spare);
        // A large record can fill much of the current segment at once.
        else if (spare.filled < spare.due) this.#fill(spare);
      });
    });
  }

  /** Not fatal: the current segment has room left, and `take` can still create the next one. */
  #giveUp(error: unknown): void {
    const details = { code: systemCode(error), folder: this.#folder };
    const advice = isDiskFull(error) ? '; free some disk space, or the server will stop' : '';
    this.#log(`could not prepare the next log segment${advice}`, details, 'warn');
    this.#failed = true;
    if (this.#spare !== undefined) this.#discard(this.#spare);
  }

  #discard(spare: Spare): void {
    this.#spare = undefined;
    try {
      this.#disk.closeSync(spare.file);
      this.#disk.unlinkSync(this.#sparePath);
    } catch (error) {
      // The next start deletes the file.
      this.#log('could not remove an unused log segment', { code: systemCode(error) });
    }
    this.#closed?.();
  }
}

/** Deletes a prepared segment that an earlier process left behind. */
export function removeSpare(disk: Disk, folder: string): void {
  try {
    disk.unlinkSync(path.join(folder, spareName));
  } catch (error) {
    if (systemCode(error) !== 'ENOENT') throw error;
  }
}

const fileName = 'ballast';

/**
 * Reserves disk space in a file that is deleted when the disk is full, because the next start has
 * to write to the state and the identity file. Does nothing if the disk is nearly full already.
 */
export function maybeAddBallast(
  disk: Disk,
  folder: string,
  bytes: number,
  log: Log,
): Promise<void> {
  const file = path.join(folder, fileName);
  if (bytes === 0 || hasBallast(disk, file, bytes) || disk.freeBytesSync(folder) < 4 * bytes) {
    return Promise.resolve();
  }
  return new Promise((resolve) => {
    const finish = (descriptor: number, error: Error | null): void => {
      if (error) log('could not reserve emergency disk space', { code: systemCode(error) }, 'warn');
      disk.closeSync(descriptor);
      if (error) dropBallast(disk, folder);
      resolve();
    };
    const descriptor = disk.openSync(file, 'w');
    // Don't use zeros: a file system with compression wouldn't allocate space for them.
    const words = new Int32Array(Math.ceil(bytes / 4));
    for (let at = 0; at < words.length; at += 1) words[at] = Math.imul(4 * at, 0x9e3779b1);
    const filling = Buffer.from(words.buffer, 0, bytes);
    writeAll(disk, { file: descriptor, bytes: filling, position: 0 }, (error) => {
      if (error !== null) return finish(descriptor, error);
      disk.fdatasync(descriptor, (failed) => finish(descriptor, failed));
    });
  });
}

/**
 * Deletes the ballast. Returns whether there was any. Doesn't throw, as the disk may be failing.
 */
export function dropBallast(disk: Disk, folder: string): boolean {
  try {
    disk.unlinkSync(path.join(folder, fileName));
    return true;
  } catch {
    return false;
  }
}

function hasBallast(disk: Disk, file: string, bytes: number): boolean {
  return disk.existsSync(file) && disk.sizeSync(file) >= bytes;
}
