import { type BigIntStats, existsSync, readdirSync, statSync } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import path from 'node:path';
import { FencepostError, messageOf } from '../base/errors.ts';
import { findSequence } from '../store/log-format.ts';
import { systemCode } from '../store/platform.ts';
import { folders } from '../store/recover.ts';

/** The time between checks. Each check makes three system calls in the thread pool. */
const checkMsDefault = 1_000;

export interface FolderWatchOptions {
  /** The data folder of an open store. Call `stop` before closing the store. */
  readonly folder: string;
  readonly everyMs?: number;
  /** Called once if the folder is lost. Later writes would not survive a restart. */
  readonly onLost: (failure: FencepostError) => void;
}

/**
 * Checks once a second that the store's open files are still in the data folder. Deleted or moved
 * files accept writes and syncs as long as they are open, so neither the store nor the operating
 * system reports an error. The node would acknowledge writes that are lost after a restart.
 *
 * Checks three things: the identity file must have the same device and inode as at the start, the
 * newest log segment must not be older than before, and LevelDB's `CURRENT` file must exist. Other
 * errors (EACCES, EIO) are left for the store to report.
 */
export class FolderWatch {
  readonly #folder: string;
  readonly #everyMs: number;
  readonly #onLost: (failure: FencepostError) => void;
  readonly #identity: string | undefined;
  #newestSegment: number;
  #timer: NodeJS.Timeout | undefined;
  #stopped = false;

  constructor({ folder, everyMs = checkMsDefault, onLost }: FolderWatchOptions) {
    this.#folder = folder;
    this.#everyMs = everyMs;
    this.#onLost = onLost;
    const file = folders.identity(folder);
    const stats = statSync(file, { bigint: true, throwIfNoEntry: false });
    this.#identity = stats && fileIdOf(stats);
    const log = folders.log(folder);
    this.#newestSegment = existsSync(log) ? newestOf(readdirSync(log)) : 0;
    this.#checkLater();
  }

  stop(): void {
    this.#stopped = true;
    clearTimeout(this.#timer);
  }

  #checkLater(): void {
    // `check` never rejects; it reports failures to `onLost`.
    this.#timer = setTimeout(() => void this.check(), this.#everyMs).unref();
  }

  /** Checks the folder now, without waiting for the timer. */
  async check(): Promise<void> {
    clearTimeout(this.#timer);
    const lost = this.#stopped ? undefined : await this.#findLost();
    if (this.#stopped) return;
    if (lost === undefined) return this.#checkLater();
    this.#stopped = true;
    const what = `the data folder ${this.#folder} was deleted, moved or replaced: ${lost}`;
    this.#onLost(new FencepostError('DATA_FOLDER_UNUSABLE', what));
  }

  /** Returns a description of the missing or replaced file; undefined if all are in place. */
  async #findLost(): Promise<string | undefined> {
    const identity = folders.identity(this.#folder);
    const current = path.join(folders.state(this.#folder), 'CURRENT');
    try {
      if (fileIdOf(await stat(identity, { bigint: true })) !== this.#identity) {
        return `${identity} was replaced after the node started`;
      }
      await stat(current);
      const newest = newestOf(await readdir(folders.log(this.#folder)));
      if (newest < this.#newestSegment) return `log segment ${this.#newestSegment} is missing`;
      this.#newestSegment = newest;
      return undefined;
    } catch (error) {
      return isGone(error) ? messageOf(error) : undefined;
    }
  }
}

/** Returns the number of the newest log segment; 0 if there is none. */
function newestOf(names: readonly string[]): number {
  return names.reduce((most, name) => Math.max(most, findSequence(name) ?? 0), 0);
}

function fileIdOf({ dev, ino }: BigIntStats): string {
  return `${dev}:${ino}`;
}

/** Whether the error means that the file no longer exists. NFS reports ESTALE. */
function isGone(error: unknown): boolean {
  return ['ENOENT', 'ENOTDIR', 'ESTALE'].includes(systemCode(error) ?? '');
}
