import fs from 'node:fs';
import path from 'node:path';
import { FencepostError, messageOf } from '../base/errors.ts';

/**
 * The interfaces between the store and the operating system: files, an ordered database, and time.
 * The simulator and tests replace `nodeDisk`, `openLevelState` and `nodeTimers` with their own.
 */

/**
 * File operations. Errors have the system's `code`, such as ENOSPC. Asynchronous operations may
 * finish in any order, but never call `done` before they return.
 */
export interface Disk {
  openSync(path: string, flags: string): number;
  /**
   * Opens an existing file so that each completed write is durable, as if `fdatasync` had followed
   * it. That covers only the bytes of this write. Returns undefined if the system can't do it.
   */
  openWriteThroughSync(path: string): number | undefined;
  closeSync(file: number): void;
  /** Returns the number of written bytes, which may be less than the length of `bytes`. */
  writeSync(file: number, bytes: Buffer, position: number): number;
  fdatasyncSync(file: number): void;
  /** For a folder, makes the creation, renaming and deletion of its files durable. */
  fsyncSync(file: number): void;
  write(file: number, bytes: Buffer, position: number, done: DiskCallback): void;
  fdatasync(file: number, done: DiskCallback): void;
  fsync(file: number, done: DiskCallback): void;
  /** Renames a file or a folder. Replaces an existing file. */
  renameSync(from: string, to: string): void;
  unlinkSync(path: string): void;
  truncateSync(file: number, length: number): void;
  existsSync(path: string): boolean;
  /** Returns the file names in a folder, in any order. */
  readdirSync(folder: string): string[];
  readFileSync(path: string): Buffer;
  /** Returns the size of a file. */
  sizeSync(path: string): number;
  /** Creates a folder durably. Its parent must exist. */
  mkdirSync(folder: string): void;
  /** Returns the free space of the file system that contains `folder`. */
  freeBytesSync(folder: string): number;
}

export type DiskCallback = (error: Error | null, count?: number) => void;

export type KeyAndValue = readonly [Buffer, Buffer];

/** The keys from `gte` (inclusive) to `lt` (exclusive), in byte order. */
export interface RowRange {
  readonly gte: Buffer;
  readonly lt: Buffer;
}

/**
 * An ordered key-value database. It locks its folder until it is closed. Neither the caller nor the
 * database modifies a buffer after passing it to the other.
 */
export interface StateBackend {
  /** Iterates over a snapshot of the range, which later writes don't affect. */
  iterate(range: RowRange): StateIterator;
  /**
   * Returns the values in the order of the keys; undefined for missing rows. Always lets the event
   * loop run first, so that a checkpoint doesn't block it.
   */
  getMany(keys: readonly Buffer[]): Promise<readonly (Buffer | undefined)[]>;
  batch(): StateBatch;
  /** Deletes a range. The deletion isn't atomic, and may not be durable when this resolves. */
  clear(range: RowRange): Promise<void>;
  close(): Promise<void>;
}

export interface StateIterator {
  /** Returns up to `count` rows in ascending order, and an empty list at the end. */
  next(count: number): Promise<readonly KeyAndValue[]>;
  close(): Promise<void>;
}

/** A set of changes that are written atomically. */
export interface StateBatch {
  put(key: Buffer, value: Buffer): void;
  delete(key: Buffer): void;
  /** Resolves when the changes are durable. */
  write(): Promise<void>;
}

/** @throws FencepostError DATA_FOLDER_IN_USE, DATA_FOLDER_UNUSABLE, DATA_DAMAGED */
export type OpenState = (folder: string) => Promise<StateBackend>;

export interface StoreTimers {
  /** Returns the monotonic time in milliseconds, with fractions. */
  nowMs(): number;
  /** Returns the Unix time. Without it, the identity file records no time. */
  wallMs?(): number;
  /** Starts a timer that doesn't keep the process alive. Returns a function that cancels it. */
  after(ms: number, act: () => void): () => void;
}

export const nodeDisk: Disk = {
  openSync: (path, flags) => fs.openSync(path, flags, 0o600),
  openWriteThroughSync,
  closeSync: (file) => fs.closeSync(file),
  writeSync: (file, bytes, position) => fs.writeSync(file, bytes, 0, bytes.length, position),
  fdatasyncSync: (file) => fs.fdatasyncSync(file),
  fsyncSync: (file) => fs.fsyncSync(file),
  write: (file, bytes, position, done) => fs.write(file, bytes, 0, bytes.length, position, done),
  fdatasync: (file, done) => fs.fdatasync(file, done),
  fsync: (file, done) => fs.fsync(file, done),
  renameSync: (from, to) => fs.renameSync(from, to),
  unlinkSync: (path) => fs.unlinkSync(path),
  truncateSync: (file, length) => fs.ftruncateSync(file, length),
  existsSync: (path) => fs.existsSync(path),
  readdirSync: (folder) => fs.readdirSync(folder),
  readFileSync: (path) => fs.readFileSync(path),
  sizeSync: (path) => fs.statSync(path).size,
  mkdirSync,
  freeBytesSync: (folder) => {
    // `bsize` is only the best size of a write, which Docker Desktop's folders make much larger.
    const { bavail, frsize } = fs.statfsSync(folder);
    return bavail * frsize;
  },
};

/**
 * Only Linux is known to flush the drive's cache for O_DSYNC. On macOS, that takes F_FULLFSYNC,
 * which Node uses for `fdatasync`.
 */
function openWriteThroughSync(path: string): number | undefined {
  if (process.platform !== 'linux') return undefined;
  try {
    return fs.openSync(path, fs.constants.O_WRONLY | fs.constants.O_DSYNC);
  } catch {
    // For example, no descriptor is left. The caller can still write and sync separately.
    return undefined;
  }
}

function mkdirSync(folder: string): void {
  // Other users must not be able to read the clients' data.
  fs.mkdirSync(folder, 0o700);
  try {
    syncFolder(nodeDisk, path.dirname(folder));
  } catch (error) {
    // A process may be allowed to write to the parent of its data folder, but not to open it.
    if (systemCode(error) !== 'EACCES') throw error;
  }
}

/** Writes all of `bytes`, in several calls if necessary. */
export function writeAllSync(disk: Disk, file: number, bytes: Buffer, position: number): void {
  let done = disk.writeSync(file, bytes, position);
  while (done < bytes.length) {
    const count = disk.writeSync(file, bytes.subarray(done), position + done);
    if (count === 0) throw new Error('the system wrote no bytes and reported no error');
    done += count;
  }
}

/** Like `writeAllSync`, but in the thread pool. */
export function writeAll(
  disk: Disk,
  target: { readonly file: number; readonly bytes: Buffer; readonly position: number },
  done: (error: Error | null) => void,
): void {
  const { file, bytes, position } = target;
  disk.write(file, bytes, position, (error, count = 0) => {
    if (error !== null) return done(error);
    if (count >= bytes.length) return done(null);
    if (count === 0) return done(new Error('the system wrote no bytes and reported no error'));
    writeAll(disk, { file, bytes: bytes.subarray(count), position: position + count }, done);
  });
}

/** Writes and syncs a file. Its directory entry is durable only after `syncFolder`. */
export function writeFileSync(disk: Disk, path: string, bytes: Buffer): void {
  const file = disk.openSync(path, 'w');
  try {
    if (bytes.length > 0) writeAllSync(disk, file, bytes, 0);
    disk.fdatasyncSync(file);
  } finally {
    disk.closeSync(file);
  }
}

/**
 * Creates a folder and its missing parents, like `mkdir -p`. Node's own recursive mkdir never
 * returns if the system reports ENOENT below an existing folder, as it does in /proc.
 */
export function makeFolders(disk: Disk, folder: string): void {
  const missing: string[] = [];
  for (let at = path.resolve(folder); !disk.existsSync(at); at = path.dirname(at)) {
    missing.push(at);
  }
  for (const at of missing.reverse()) disk.mkdirSync(at);
}

/** Windows fails with EPERM when a folder is synced, so it is left to the file system there. */
export function canSyncFolders(): boolean {
  return process.platform !== 'win32';
}

/** Use this instead of a handle's `sync`, which throws under Yarn's Plug'n'Play. */
export function syncHandle({ fd }: { readonly fd: number }): Promise<void> {
  return new Promise((resolve, reject) =>
    fs.fsync(fd, (failure) => (failure ? reject(failure) : resolve())),
  );
}

/** Makes the creation, renaming and deletion of files in `folder` durable. */
export function syncFolder(disk: Disk, folder: string): void {
  if (!canSyncFolders()) return;
  const file = disk.openSync(folder, 'r');
  try {
    disk.fsyncSync(file);
  } finally {
    disk.closeSync(file);
  }
}

/** Returns the code of a system error, such as `ENOSPC`. */
export function systemCode(error: unknown): string | undefined {
  if (!(error instanceof Error) || !('code' in error)) return undefined;
  return typeof error.code === 'string' ? error.code : undefined;
}

export function isDiskFull(error: unknown): boolean {
  const code = systemCode(error);
  return code === 'ENOSPC' || code === 'EDQUOT' || /no space left/i.test(String(error));
}

/**
 * Returns an error if the failure is due to a limit of open files, so that neither the disk nor the
 * data gets the blame. LevelDB reports only the text of a system error.
 */
export function findOpenFilesError(error: unknown, what: string): FencepostError | undefined {
  const reason = messageOf(error);
  const [text] =
    /(too many open files|no file descriptors available|file table overflow).*/i.exec(reason) ?? [];
  if (text === undefined) return undefined;
  const advice = /^(too many open files in system|file table overflow)/i.test(text)
    ? "raise the system's limit (fs.file-max)"
    : "raise the process's limit ('ulimit -n', or LimitNOFILE in systemd)";
  const message = `too many open files while ${what}: ${reason}; ${advice}`;
  return new FencepostError('TOO_MANY_OPEN_FILES', message, error);
}

/** Converts the error from a failed disk operation. `what` describes the operation. */
export function diskError(error: unknown, what: string): FencepostError {
  if (error instanceof FencepostError) return error;
  const exhausted = findOpenFilesError(error, what);
  if (exhausted !== undefined) return exhausted;
  const reason = messageOf(error);
  if (isDiskFull(error))
    return new FencepostError(
      'DISK_FULL',
      `no space left on the disk while ${what}: ${reason}`,
      error,
    );
  return new FencepostError('DISK_FAILED', `disk error while ${what}: ${reason}`, error);
}

export const nodeTimers: StoreTimers = {
  nowMs: () => performance.now(),
  wallMs: () => Date.now(),
  after: (ms, act) => {
    const timer = setTimeout(act, ms);
    timer.unref();
    return () => clearTimeout(timer);
  },
};
