import fs from 'node:fs';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { Level } from 'level';
import { FencepostError } from '../base/errors.ts';
import {
  canSyncFolders,
  type Disk,
  diskError,
  findOpenFilesError,
  nodeDisk,
  type RowRange,
  type StateBackend,
  type StateBatch,
  type StateIterator,
  syncFolder,
  syncHandle,
  systemCode,
} from './platform.ts';
import { makePrivate } from './private-folder.ts';

/* The store's ordered database, on LevelDB. */

type Database = Level<Buffer, Buffer>;

/** An iterator returns fewer rows than requested once they reach this size. */
const readBytes = 256 * 1024;

/**
 * The number of tables that LevelDB caches. A 64-bit process maps up to 1,000 tables into memory,
 * and those need no descriptors. The difference is left for tables that only an iterator uses.
 */
const cachedTableCountMax = 800;

/** Returns how many tables LevelDB keeps open, given the process's limit of open files. */
export function stateFileCountMax(openFileLimit: number): number {
  const mapsTables = !['arm', 'ia32'].includes(process.arch);
  // LevelDB itself stays below a fifth of the limit.
  return mapsTables ? 0 : Math.min(cachedTableCountMax, Math.ceil(openFileLimit / 5));
}

/** Opens a LevelDB database, which locks its folder. */
export async function openLevelState(folder: string): Promise<StateBackend> {
  const names = nodeDisk.existsSync(folder) ? nodeDisk.readdirSync(folder) : [];
  if (names.some((name) => /\.(ldb|sst)$/.test(name)) && !names.includes('CURRENT')) {
    // Without this file, LevelDB would create an empty database and delete the existing tables.
    throw new FencepostError('DATA_DAMAGED', `${path.join(folder, 'CURRENT')} is missing`);
  }
  const database: Database = new Level(folder, {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    maxOpenFiles: cachedTableCountMax,
    // Only checkpoints and snapshots read rows, so a larger cache would serve no command.
    cacheSize: 2 * 1024 * 1024,
  });
  try {
    await database.open();
    // LevelDB lets every account read its files.
    makePrivate(folder);
  } catch (error) {
    throw openError(error, folder);
  }
  try {
    // LevelDB has pointed CURRENT at a new manifest, and doesn't sync that renaming.
    syncFolder(nodeDisk, folder);
  } catch (error) {
    await database.close();
    throw diskError(error, `opening ${folder}`);
  }
  return new LevelState(database, folder);
}

/**
 * Makes the next `openLevelState` create the database again, unless a file of it may contain rows.
 *
 * @returns whether the database was discarded
 */
export function discardEmptyLevelState(disk: Disk, folder: string): boolean {
  const current = path.join(folder, 'CURRENT');
  const mayHaveRows = (name: string): boolean =>
    name.endsWith('.ldb') || (name.endsWith('.log') && disk.sizeSync(path.join(folder, name)) > 0);
  if (!disk.existsSync(current) || disk.readdirSync(folder).some(mayHaveRows)) return false;
  disk.unlinkSync(current);
  return true;
}

class LevelState implements StateBackend {
  readonly #database: Database;
  readonly #folder: string;

  constructor(database: Database, folder: string) {
    this.#database = database;
    this.#folder = folder;
  }

  iterate(range: RowRange): StateIterator {
    // LevelDB takes the snapshot when it creates the iterator.
    const iterator = this.#database.iterator({ ...range, highWaterMarkBytes: readBytes });
    return { next: (count) => iterator.nextv(count), close: () => iterator.close() };
  }

  getMany(keys: readonly Buffer[]): Promise<(Buffer | undefined)[]> {
    return keys.length === 0 ? nextTurn([]) : this.#database.getMany([...keys]);
  }

  batch(): StateBatch {
    const batch = this.#database.batch();
    return {
      put: (key, value) => void batch.put(key, value),
      delete: (key) => void batch.del(key),
      write: async () => {
        await batch.write({ sync: true });
        await this.#syncFolder();
      },
    };
  }

  /** LevelDB may have written the batch to a new file, and doesn't sync that file's name. */
  async #syncFolder(): Promise<void> {
    if (!canSyncFolders()) return;
    const folder = await fs.promises.open(this.#folder, 'r');
    try {
      await syncHandle(folder);
    } finally {
      await folder.close();
    }
  }

  clear(range: RowRange): Promise<void> {
    return this.#database.clear(range);
  }

  close(): Promise<void> {
    return this.#database.close();
  }
}

function openError(error: unknown, folder: string): FencepostError {
  const cause = error instanceof Error ? error.cause : undefined;
  const reason = cause instanceof Error ? cause.message : String(error);
  const code = systemCode(cause);
  const parent = path.dirname(folder);
  if (code === 'LEVEL_LOCKED') {
    const what =
      `another process has the data folder ${path.resolve(parent)} open; ` +
      'stop it first; a second server needs its own --data';
    return new FencepostError('DATA_FOLDER_IN_USE', what, cause);
  }
  const exhausted = findOpenFilesError(cause, `opening ${folder}`);
  if (exhausted !== undefined) return exhausted;
  if (/no space left|input\/output error/i.test(reason))
    return diskError(cause, `opening ${folder}`);
  const system = /permission denied|read-only|not a directory|EACCES|EROFS|ENOTDIR|EEXIST/i;
  if (system.test(reason)) {
    const what = `the data folder ${parent} cannot be used: ${reason}`;
    return new FencepostError('DATA_FOLDER_UNUSABLE', what, cause);
  }
  const what = `${folder}: expected a LevelDB database, found: ${reason}`;
  return new FencepostError('DATA_DAMAGED', what, cause);
}
